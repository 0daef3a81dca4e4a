//! `hushwire doctor --at` reports earlier outages with their true times and causes, and nothing
//! else.

use std::ops::RangeInclusive;
use std::process::Output;
use std::thread::sleep;

use nix::sys::signal::Signal;
use serde::Deserialize;

use crate::support::lab::{Family, Lab};
use crate::support::stopwatch::now;
use crate::support::tunnel::{HUSHWIRE, Identity, Tunnel, shared_file};
use crate::support::{seconds, wait_for};

/// How far a reported time may be from the true one: keepalives, heartbeats and whole seconds add
/// up.
const TOLERANCE: u64 = 6;

/// The output of `hushwire doctor --at TIME --json`.
#[derive(Debug, Deserialize)]
struct Report {
    outages: Vec<Outage>,
    missing: Vec<String>,
}

#[derive(Debug, Deserialize)]
struct Outage {
    machines: Vec<String>,
    from: u64,
    to: Option<u64>,
    cause: Option<String>,
}

impl Report {
    /// Returns the outages that were ongoing at a time.
    fn at(&self, time: u64) -> Vec<&Outage> {
        let is_ongoing = |it: &&Outage| it.from <= time && it.to.is_none_or(|to| time < to);
        self.outages.iter().filter(is_ongoing).collect()
    }

    /// Returns the only outage at a time, which must have this cause.
    #[track_caller]
    fn only(&self, time: u64, cause: &str) -> &Outage {
        match self.at(time)[..] {
            [outage] if outage.cause.as_deref() == Some(cause) => outage,
            _ => panic!("expected only {cause} at {time}: {self:#?}"),
        }
    }
}

/// Returns the exit code and the output of `hushwire doctor --at TIME`.
fn ask(tunnel: &Tunnel<'_>, at: u64) -> (Option<i32>, String) {
    text(tunnel.hushwire("doctor", &["--at", &at.to_string()]))
}

fn text(Output { status, stdout, stderr }: Output) -> (Option<i32>, String) {
    let text = String::from_utf8_lossy(&[stdout, stderr].concat()).into_owned();
    (status.code(), text.replace("\n    ", " ").replace("\n  ", " "))
}

/// Waits for a report that has the logs of all machines, and in which `ongoing` outages have not
/// ended.
#[track_caller]
fn report(tunnel: &Tunnel<'_>, ongoing: usize) -> Report {
    let complete = || {
        let output = tunnel.hushwire("doctor", &["--json", "--at", &now().to_string()]);
        let report: Report = serde_json::from_slice(&output.stdout).ok()?;
        let count = report.outages.iter().filter(|it| it.to.is_none()).count();
        (report.missing.is_empty() && count == ongoing).then_some(report)
    };
    let (report, _) = wait_for("the logs of all machines", seconds(30), complete);
    println!("{}", ask(tunnel, now()).1);
    report
}

/// Runs an action, and returns the times that a report may give for it.
fn timed(action: impl FnOnce()) -> RangeInclusive<u64> {
    let start = now();
    action();
    start - TOLERANCE..=now() + TOLERANCE
}

fn start(lab: &Lab, count: usize) -> Vec<Tunnel<'_>> {
    let tunnels = Tunnel::start_all(lab, &Identity::all(count, Family::V4, &[Family::V4]));
    wait_until_link_is(true, &tunnels);
    tunnels
}

/// Waits until machine1 and machine2 both find each other up, or down.
#[track_caller]
fn wait_until_link_is(up: bool, tunnels: &[Tunnel<'_>]) {
    wait_for(&format!("both ends to report up = {up}"), seconds(30), || {
        (tunnels[0].peer("machine2").up == up && tunnels[1].peer("machine1").up == up).then_some(())
    });
}

/// Makes a machine drop the datagrams of another.
fn cut(lab: &Lab, from: usize, to: usize) {
    let rule = format!("ip saddr 192.0.2.{from} udp dport 51820 drop");
    let table =
        format!("table inet cut {{ chain in {{ type filter hook input priority 0; {rule}; }}; }}");
    lab.machine(to).run("nft", &[&table]);
}

fn heal(lab: &Lab, number: usize) {
    lab.machine(number).run("nft", &["delete table inet cut"]);
}

/// Kills parent and worker at once, so that neither can write to the log.
fn crash(tunnel: &mut Tunnel<'_>) {
    tunnel.signal_both(Signal::SIGSTOP);
    tunnel.signal_both(Signal::SIGKILL);
    tunnel.kill();
}

/// Restarts all machines with logs that begin a day ago.
fn restart_with_older_logs(tunnels: &mut [Tunnel<'_>]) {
    let since = (now() - 86_400).to_string();
    let hash = |hash: u32, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
    let checksum = since.bytes().fold(0x811c_9dc5, hash);
    let write = format!(
        "printf '%-246s %08x\\n' {since} {checksum} | dd conv=notrunc of=$(ls /run/state/*.record)"
    );
    for tunnel in tunnels.iter_mut() {
        tunnel.terminate();
        tunnel.machine().run("sh", &["-c", &write]);
    }
    tunnels.iter_mut().for_each(Tunnel::restart);
    tunnels.iter_mut().for_each(Tunnel::wait_until_attached);
}

#[test]
fn every_machine_reports_an_outage_also_after_all_were_restarted() {
    let lab = Lab::new(3);
    let mut tunnels = start(&lab, 3);
    cut(&lab, 1, 2);
    wait_until_link_is(false, &tunnels);
    sleep(seconds(5));
    let at = now();
    // machine3 relays the log of machine2.
    report(&tunnels[0], 1).only(at, "one_direction");
    heal(&lab, 2);
    wait_until_link_is(true, &tunnels);
    let expect = |tunnels: &[Tunnel<'_>], at: u64, code: i32, parts: [&str; 2]| {
        for tunnel in tunnels {
            wait_for(&format!("{parts:?} on {}", tunnel.machine().name), seconds(30), || {
                let (found, text) = ask(tunnel, at);
                println!("{}: {text}", tunnel.machine().name);
                let has_all = parts.iter().all(|part| text.contains(part));
                (found == Some(code) && has_all && !text.contains("did not answer")).then_some(())
            });
        }
    };
    let outage =
        ["\noutage between machine1 and machine2 from ", ": machine1 cannot reach machine2\n"];
    expect(&tunnels, at, 1, outage);
    // Nothing is known about the time before the first start.
    expect(&tunnels, at - 3600, 1, ["window: ", "whether there was an outage is unknown"]);
    restart_with_older_logs(&mut tunnels);
    expect(&tunnels, at, 1, outage);
    // An alert that joins a group is notified up to 5 min after its startsAt, and by the next
    // member 15 s later.
    expect(&tunnels, at - 315, 1, outage);
    expect(&tunnels, at - 3600, 0, ["window: ", "\nno outage between "]);
}

#[test]
fn time_without_an_interface_is_an_outage() {
    let lab = Lab::new(2);
    let (machine, identities) = (lab.machine(1), Identity::all(2, Family::V4, &[Family::V4]));
    machine.ip("netns add am");
    let heads = ["[interface]\nnetns = \"/run/netns/am\"", ""];
    let start = |index: usize| {
        let file = shared_file(heads[index], &identities);
        Tunnel::start(lab.machine(index + 1), &identities[index], &file)
    };
    let mut tunnels = [start(0), start(1)];
    tunnels.iter_mut().for_each(Tunnel::wait_until_attached);
    wait_until_link_is(true, &tunnels);
    let began = timed(|| {
        machine.ip("netns del am");
        wait_for("the interface to go", seconds(20), || {
            tunnels[0].try_status().filter(|status| !status.interface.attached)
        });
    });
    sleep(seconds(8));
    let during = now() - 2;
    let ended = timed(|| {
        machine.ip("netns add am");
        tunnels[0].wait_until_attached();
    });
    for tunnel in &tunnels {
        let report = report(tunnel, 0);
        let outage = report.only(during, "no_interface");
        assert_eq!(outage.machines, ["machine1"]);
        assert!(began.contains(&outage.from) && ended.contains(&outage.to.unwrap()), "{outage:?}");
    }
}

/// A rule beside that of the machine's own addresses comes before those of the overlay.
#[test]
fn time_with_a_route_around_the_tunnel_is_an_outage() {
    let lab = Lab::new(2);
    let (machine, tunnels) = (lab.machine(1), start(&lab, 2));
    machine.ip("link add vpn0 type bridge");
    machine.ip("link set vpn0 up");
    machine.ip("route add 10.0.0.0/8 dev vpn0 table 52");
    let began = timed(|| {
        machine.ip("rule add pref 0 lookup 52");
        report(&tunnels[0], 1);
    });
    let during = now();
    sleep(seconds(2));
    let ended = timed(|| {
        machine.ip("rule del pref 0 lookup 52");
        report(&tunnels[0], 0);
    });
    for tunnel in &tunnels {
        let report = report(tunnel, 0);
        let outage = report.only(during, "misrouted");
        assert!(began.contains(&outage.from) && ended.contains(&outage.to.unwrap()), "{outage:?}");
    }
}

#[test]
fn quiet_time_between_repeated_outages_is_no_outage() {
    let lab = Lab::new(2);
    let tunnels = start(&lab, 2);
    let (mut down, mut quiet) = (Vec::new(), 0);
    // From the third on, they share one entry of the log.
    for round in 0..4 {
        if round == 3 {
            quiet = now() + TOLERANCE;
            sleep(seconds(2 * TOLERANCE));
        }
        cut(&lab, 1, 2);
        cut(&lab, 2, 1);
        wait_until_link_is(false, &tunnels);
        down.push(now() - 1);
        sleep(seconds(1));
        heal(&lab, 1);
        heal(&lab, 2);
        wait_until_link_is(true, &tunnels);
        sleep(seconds(4));
    }
    for tunnel in &tunnels {
        let report = report(tunnel, 0);
        assert!(report.at(quiet).is_empty(), "{quiet}: {report:#?}");
        let starts = down.iter().map(|time| report.only(*time, "both_directions").from);
        assert!(starts.is_sorted_by(|one, next| one < next), "{report:#?}");
    }
}

#[test]
fn power_cut_is_not_blamed_on_the_firewall_before_it() {
    let lab = Lab::new(2);
    let mut tunnels = start(&lab, 2);
    let firewall =
        "table inet cut { chain out { type filter hook output priority 0; oifname hush0 drop; }; }";
    lab.machine(2).run("nft", &[firewall]);
    wait_for("the probe to find the firewall", seconds(60), || tunnels[1].peer("machine1").trouble);
    let blocked = now() + 2;
    sleep(seconds(2 + TOLERANCE));
    let began = timed(|| crash(&mut tunnels[1]));
    heal(&lab, 2);
    sleep(seconds(2 * TOLERANCE));
    let during = now() - TOLERANCE / 2;
    tunnels[1].restart();
    for tunnel in &tunnels {
        let report = report(tunnel, 0);
        assert!(began.contains(&report.only(blocked, "firewall_out").to.unwrap()), "{report:#?}");
        assert!(began.contains(&report.only(during, "killed").from), "{began:?}: {report:#?}");
    }
}

#[test]
fn crash_of_all_machines_is_dated_by_their_heartbeats() {
    let lab = Lab::new(2);
    let mut tunnels = start(&lab, 2);
    sleep(seconds(3 * TOLERANCE));
    let began = timed(|| tunnels.iter_mut().for_each(crash));
    sleep(seconds(TOLERANCE));
    tunnels.iter_mut().for_each(Tunnel::restart);
    let report = report(&tunnels[0], 0);
    let crashes = report.outages.iter().filter(|it| it.cause.as_deref() == Some("killed"));
    let crashes = crashes.filter(|crash| began.contains(&crash.from));
    assert_eq!(crashes.count(), 2, "{began:?}: {report:#?}");
}

#[test]
fn window_and_time_zone_are_printed() {
    let lab = Lab::new(2);
    let tunnels = start(&lab, 2);
    let config = tunnels[0].config_path().display().to_string();
    let window = |zone: &str, time: &str| {
        let zone = format!("TZ={zone}");
        let command = [&zone, HUSHWIRE, "doctor", "--at"].into_iter().chain(time.split(' '));
        let command: Vec<_> = command.chain(["--config", &config]).collect();
        let (_, text) = text(lab.machine(1).attempt("env", &command));
        text.lines().next().unwrap_or_default().to_owned()
    };
    let berlin = "window: 2025-01-22 03:07:31 to 03:18:31 CET (UTC+01:00)";
    for time in [
        "2025-01-22 03:12:31",
        "2025-01-22 03:12:31 CET",
        "ts=2025-01-22T02:12:31.123Z",
        "2025-01-21 21:12:31.123 -0500 EST",
        "Wed 2025-01-22 11:12:31 JST",
        "2025-01-22 07:42:31 Asia/Kolkata",
        "2025-01-21 23:12:31 America/Argentina/Buenos_Aires",
    ] {
        assert_eq!(window("CET-1CEST,M3.5.0,M10.5.0/3", time), berlin, "{time}");
    }
    assert_eq!(window("Europe/Berlin", "2025-01-22 03:12:31"), berlin);
    let unknown = window("UTC", "2025-01-22 03:12 Europe/Atlantis");
    assert!(unknown.contains("\"Europe/Atlantis\" is unknown"), "{unknown}");
    let utc = "window: 2025-01-22 03:07:00 to 03:18:00 UTC";
    assert_eq!(window("Not/Installed", "2025-01-22 03:12 UTC"), utc);
}
