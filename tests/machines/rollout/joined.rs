//! A live cluster moves by a rolling restart: what `hushwire wait --joined`, `doctor` and the log
//! say on the way.
//!
//! `attach` needs systemd, so tests/boot/steps/systemd.sh tests it, and counts the notifications.

use nix::sys::signal::Signal;

use crate::rollout::old_cluster::{behind_forwarders, forwarders, old_flags, tls_flag};
use crate::support::alertmanager::{Alertmanager, CONFIGURATION, labels, members};
use crate::support::doctor::assert_says;
use crate::support::lab::{Family, Lab};
use crate::support::machine::filter;
use crate::support::tunnel::{GOSSIP_ONLY, Identity, Tunnel, shared_file};
use crate::support::{Scratch, seconds, wait_for};
use crate::wireguard::wg_quick;

#[test]
fn doctor_sends_proxied_members_on_all_addresses_to_the_rolling_restart() {
    let lab = Lab::new(2);
    let _proxies = [(1, 2), (2, 1)].map(|(own, peer)| forwarders(lab.machine(own), peer));
    let [mut flags, _] = behind_forwarders();
    flags.retain(|flag| !flag.starts_with("--cluster.listen-address"));
    let _members = [1, 2].map(|number| Alertmanager::start(lab.machine(number), &flags));
    let tunnels = start_tunnels(&lab, 2);

    let doctor = doctor_says(&tunnels[0], "keep the proxies");
    assert!(!doctor.contains("quick") && !doctor.contains("plaintext"), "{doctor}");
}

#[test]
fn check_passes_before_and_after_each_move_and_the_rest_is_named() {
    let lab = Lab::new(3);
    let label = labels(lab.machine(1)).pop().expect("one is empty");
    let flags =
        |number| [old_flags(number), label.iter().map(ToString::to_string).collect()].concat();
    let mut members =
        [1, 2, 3].map(|number| Alertmanager::start(lab.machine(number), &flags(number)));
    let mut tunnels = start_tunnels(&lab, 3);
    // `doctor` comes first, because the check would show the label to the daemon.
    let doctor = doctor_says(&tunnels[0], "still in plaintext: machine1, machine2 and machine3");
    assert_says(&doctor, "Here, run `hushwire attach");
    assert_says(&joined(&tunnels[0]), "still to move: machine1, machine2 and machine3");

    members[0].restart_through(&tunnels[0].launcher(&[]), &flags(1));
    for tunnel in &tunnels {
        assert_says(&joined(tunnel), "still to move: machine2 and machine3");
    }
    let doctor = doctor_says(&tunnels[0], "on machine3, run `hushwire attach");
    assert_says(&doctor, "strict is off: it waits for machine2 and machine3 to move");
    wait_for("the log to name the others", seconds(60), || {
        tunnels[0]
            .process()
            .log()
            .contains("still in plaintext: machine2 and machine3")
            .then_some(())
    });

    members[1].restart_through(&tunnels[1].launcher(&[]), &flags(2));
    assert_says(&joined(&tunnels[1]), "joined: machine1 and machine3 still to move: machine3");
    members[2].restart_through(&tunnels[2].launcher(&[]), &flags(3));
    assert!(joined(&tunnels[2]).ends_with("\njoined: machine1 and machine2\n"));
    doctor_says(&tunnels[0], "encrypted: yes");
}

#[test]
fn machine_without_a_member_and_listed_member_that_is_gone_block_nothing() {
    let lab = Lab::new(3);
    let mut members = with_slow_probes(&lab);
    let mut tunnels = start_tunnels(&lab, 3);
    assert_says(&joined(&tunnels[0]), "joined: machine2 and machine3");

    members[2].process().kill();
    assert_says(&joined(&tunnels[0]), "no member: on machine3, nothing listens on 10.99.0.3:9094");
    tunnels[2].terminate();
    assert_says(&joined(&tunnels[0]), "no member: the tunnel to machine3 is down");
    assert_eq!(members[0].cluster().1.len(), 3);
}

#[test]
fn live_member_that_the_tunnel_does_not_reach_fails_the_check() {
    let lab = Lab::new(3);
    let mut members = with_slow_probes(&lab);
    let mut tunnels = start_tunnels(&lab, 2);
    wait_for_refusal(&tunnels[0], "the live member 192.0.2.3:9094 is on no machine of");
    // It stalls while the command waits, and is still listed.
    std::thread::scope(|scope| {
        let wait = scope.spawn(|| tunnels[0].hushwire("wait", &["--joined", "--timeout", "12"]));
        let pings = |member: &mut Alertmanager<'_>| {
            member.process().log().matches("Stream connection").count()
        };
        let before = pings(&mut members[2]);
        wait_for("two pings", seconds(30), || (pings(&mut members[2]) >= before + 2).then_some(()));
        members[2].process().signal(Signal::SIGSTOP);
        assert_eq!(wait.join().expect("no panic").status.code(), Some(1));
        members[2].process().signal(Signal::SIGCONT);
    });
    members[2].process().terminate(seconds(20));
    joined(&tunnels[0]);

    let one_address = vec!["--cluster.listen-address=192.0.2.2:9094".to_owned()];
    members[1].restart(&[old_flags(2), one_address].concat());
    wait_for_refusal(&tunnels[0], "the live member 192.0.2.2:9094 does not answer on the overlay");
    wait_for_refusal(&tunnels[1], "nothing listens on 10.99.0.2:9094");
    let doctor = doctor_says(&tunnels[1], "So it needs the quick restart");
    assert_says(&doctor, "first run `hushwire attach UNIT --migrate listen`");

    members[1].restart(&old_flags(2));
    joined(&tunnels[0]);
    tunnels[1].terminate();
    wait_for_refusal(&tunnels[0], "does not answer on the overlay; the tunnel to machine2 is down");
}

/// The third machine has another WireGuard, which has the same effect as the loss of every report.
#[test]
fn blocked_tunnel_fails_the_check_although_no_report_arrives() {
    let lab = Lab::new(3);
    let identities = Identity::all(3, Family::V4, &[Family::V4]);
    let file = shared_file(GOSSIP_ONLY, &identities);
    let mut tunnels =
        [1, 2].map(|number| Tunnel::start(lab.machine(number), &identities[number - 1], &file));
    tunnels.iter_mut().for_each(Tunnel::wait_until_attached);
    let _interface = wg_quick::up(lab.machine(3), &identities);
    let mut members = [1, 2, 3].map(|number| {
        let listen = format!("--cluster.listen-address=10.99.0.{number}:9094");
        let peers = (1..number).map(|peer| format!("--cluster.peer=10.99.0.{peer}:9094"));
        // These are the launcher's timers for probes.
        let timers =
            ["--cluster.probe-interval=6s", "--cluster.probe-timeout=2s"].map(String::from);
        Alertmanager::start(
            lab.machine(number),
            &Vec::from_iter(peers.chain([listen]).chain(timers)),
        )
    });
    assert_says(&joined(&tunnels[0]), "joined: machine2 and machine3");

    filter(lab.machine(1), "input", "ip saddr 192.0.2.2 drop");
    filter(lab.machine(2), "input", "ip saddr 192.0.2.1 drop");
    wait_for("the check to name the cut", seconds(120), || {
        let output = tunnels[0].hushwire("wait", &["--joined", "--timeout", "20"]);
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        let said = String::from_utf8_lossy(&output.stderr);
        said.contains("but machine3 still lists its member as alive").then_some(())
    });

    tunnels[1].kill();
    members[1].process().kill();
    assert_says(&joined(&tunnels[0]), "no member: the tunnel to machine2 is down");
}

#[test]
fn firewall_on_either_interface_fails_the_check() {
    let lab = Lab::new(2);
    let _members =
        [1, 2].map(|number| Alertmanager::start(lab.machine(number), &old_flags(number)));
    // It lets the responses to this machine's own connections in.
    let block = |number| filter(lab.machine(number), "input", "iifname hush0 tcp dport 9094 drop");
    block(1);
    let tunnels = start_tunnels(&lab, 2);
    let at_once = tunnels[0].hushwire("wait", &["--joined", "--timeout", "5"]);
    assert_eq!(at_once.status.code(), Some(1));
    wait_for_refusal(&tunnels[0], "a host firewall drops gossip");

    lab.machine(1).run("nft", &["delete table inet host"]);
    joined(&tunnels[0]);
    block(2);
    wait_for_refusal(&tunnels[0], "a host firewall drops gossip");
}

#[test]
fn member_that_strict_blocks_fails_the_check_until_it_has_the_launcher_again() {
    let lab = Lab::new(3);
    let identities = Identity::all(3, Family::V4, &[Family::V4]);
    let tunnels =
        Tunnel::start_all_with(&lab, &format!("{GOSSIP_ONLY}strict = \"root\"\n"), &identities);
    let mut members = [1, 2, 3].map(|number| {
        let launcher = tunnels[number - 1].launcher(&[]);
        Alertmanager::start_through(lab.machine(number), &launcher, CONFIGURATION, &[])
    });
    joined(&tunnels[1]);

    members[1].restart(&old_flags(2));
    members[2].restart(&old_flags(3));
    // The first member finds both through the tunnel, so their lists look like those of a cluster.
    assert_says(&joined(&tunnels[0]), "still to move: machine2 and machine3");
    wait_for_refusal(&tunnels[1], "machine2: Alertmanager runs without the launcher, and strict");

    // The repair of one member passes, although the other still waits for its own.
    members[1].restart_through(&tunnels[1].launcher(&[]), &old_flags(2));
    let output = tunnels[1].hushwire("wait", &["--joined", "--timeout", "120"]);
    assert!(output.status.success(), "{output:?}");
    assert_says(&String::from_utf8_lossy(&output.stderr), "starts Alertmanager on machine3");
    wait_for_refusal(&tunnels[2], "run `hushwire attach UNIT`");
}

#[test]
fn checks_wait_for_a_slow_hushwire_but_not_for_a_missing_one() {
    let lab = Lab::new(2);
    let mut tunnels = start_tunnels(&lab, 2);
    let alertmanagers = Alertmanager::start_all(&lab, &tunnels);
    alertmanagers.iter().for_each(|it| _ = it.wait_until_ready(&members(2, Family::V4)));
    assert!(tunnels[0].hushwire("wait", &["--cluster", "--timeout", "120"]).status.success());

    let tunnel = &tunnels[0];
    tunnel.signal_both(Signal::SIGSTOP);
    std::thread::scope(|scope| {
        let checks = ["--joined", "--cluster"]
            .map(|option| scope.spawn(move || tunnel.hushwire("wait", &[option])));
        // Each of these health checks gives up after 2 s.
        for _ in 0..2 {
            assert_eq!(tunnel.hushwire("wait", &[]).status.code(), Some(1));
        }
        tunnel.signal_both(Signal::SIGCONT);
        for output in checks.map(|check| check.join().expect("no panic")) {
            assert!(output.status.success(), "{output:?}");
        }
    });

    tunnels[0].terminate();
    for options in [&["--joined"][..], &["--cluster", "--alert-resend=86400"]] {
        // The deadline of the second one is a day away.
        let output = tunnels[0].hushwire("wait", options);
        assert_says(&String::from_utf8_lossy(&output.stderr), "no hushwire runs");
    }
}

#[test]
fn separate_members_run_alone() {
    let lab = Lab::new(2);
    let _members =
        [1, 2].map(|number| Alertmanager::start(lab.machine(number), &old_flags(number)[..1]));
    let tunnels = start_tunnels(&lab, 2);
    wait_for_refusal(&tunnels[0], "machine1's Alertmanager runs alone");
    let doctor = doctor_says(&tunnels[0], "(machine2) is outside the overlay: it runs alone");
    assert_says(&doctor, "! it runs alone");
}

#[test]
fn member_with_tls_is_refused_without_a_wait() {
    let (lab, scratch) = (Lab::new(1), Scratch::new("tls"));
    let _member =
        Alertmanager::start(lab.machine(1), &[old_flags(1).remove(0), tls_flag(&scratch)]);
    let output = start_tunnels(&lab, 1)[0].hushwire("wait", &["--joined"]);
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(said.starts_with("hushwire: Alertmanager has --cluster.tls-config"), "{said}");
}

/// Starts three members that go on listing one that no longer answers.
fn with_slow_probes(lab: &Lab) -> [Alertmanager<'_>; 3] {
    [1, 2, 3].map(|number| {
        let slow = vec!["--cluster.probe-interval=1h".to_owned()];
        Alertmanager::start(lab.machine(number), &[old_flags(number), slow].concat())
    })
}

fn start_tunnels(lab: &Lab, count: usize) -> Vec<Tunnel<'_>> {
    Tunnel::start_all(lab, &Identity::all(count, Family::V4, &[Family::V4]))
}

/// Waits as a script does, and returns the output.
#[track_caller]
fn joined(tunnel: &Tunnel<'_>) -> String {
    let output = tunnel.hushwire("wait", &["--joined", "--timeout", "120"]);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[track_caller]
fn wait_for_refusal(tunnel: &Tunnel<'_>, reason: &str) {
    wait_for(reason, seconds(60), || {
        let output = tunnel.hushwire("wait", &["--joined", "--timeout", "1"]);
        let said = String::from_utf8_lossy(&output.stderr);
        println!("{said}");
        (said.contains(reason) && output.status.code() == Some(1)).then_some(())
    });
}

/// Waits until `doctor` prints these words, and returns its text.
#[track_caller]
fn doctor_says(tunnel: &Tunnel<'_>, words: &str) -> String {
    let (said, _) = wait_for(words, seconds(60), || {
        let said = tunnel.said("doctor");
        println!("{said}");
        said.split_whitespace().collect::<Vec<_>>().join(" ").contains(words).then_some(said)
    });
    said
}
