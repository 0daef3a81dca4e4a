//! When an Alertmanager dies and its machine lives, hushwire tells the other members that it has
//! left.
//!
//! The members probe each other once an hour, so only a leave message can remove a name within a
//! test.

use std::time::Instant;

use nix::sys::signal::Signal;
use serde_json::Value;

use crate::daemon::fake_docker::{Answer, Docker, HEAD};
use crate::support::alertmanager::{Alertmanager, CONFIGURATION, members};
use crate::support::lab::{Family, Lab};
use crate::support::machine::Machine;
use crate::support::tunnel::{GOSSIP_ONLY, Identity, Tunnel, shared_file, wait_for_poll};
use crate::support::{http, median_and_worst, millis, seconds, wait_for};

const NO_PROBES: &str = "--cluster.probe-interval=1h";
const FAILED: &str = "alertmanager_cluster_failed_peers";
const LEFT: &str = "alertmanager_cluster_peers_left_total";

fn tunnels(lab: &Lab, count: usize, family: Family) -> Vec<Tunnel<'_>> {
    let head = format!("{GOSSIP_ONLY}strict = \"root\"\n");
    Tunnel::start_all_with(lab, &head, &Identity::all(count, Family::V4, &[family]))
}

fn launch<'lab>(tunnel: &Tunnel<'lab>, options: &[&str], more: &[&str]) -> Alertmanager<'lab> {
    let flags: Vec<_> = [NO_PROBES].iter().chain(more).map(ToString::to_string).collect();
    Alertmanager::start_through(tunnel.machine(), &tunnel.launcher(options), CONFIGURATION, &flags)
}

fn cluster(machine: &Machine) -> Value {
    let web = ([127, 0, 0, 1], 9093).into();
    let (_, body) = http::request(machine, web, "GET", "/api/v2/status", "").expect("it answers");
    serde_json::from_str::<Value>(&body).expect("JSON")["cluster"].take()
}

/// Waits until machines 1 to `count` list each other's present names, and no others.
#[track_caller]
fn wait_for_names(lab: &Lab, count: usize) {
    wait_for("all members to list the same live names", seconds(60), || {
        let views: Vec<_> = (1..=count).map(|number| cluster(lab.machine(number))).collect();
        let is_right = |view: &Value| {
            let listed = view["peers"].as_array().expect("a list");
            let is_listed = |own: &Value| listed.iter().any(|it| it["name"] == own["name"]);
            listed.len() == count && views.iter().all(is_listed)
        };
        views.iter().all(is_right).then_some(())
    });
}

#[test]
fn killed_member_leaves_although_no_start_follows() {
    for family in [Family::V4, Family::V6] {
        let lab = Lab::new(3);
        let tunnels = tunnels(&lab, 3, family);
        let others = [0, 1].map(|index| launch(&tunnels[index], &[], &[]));
        let mut times = Vec::new();
        for _ in 0..5 {
            let mut last = launch(&tunnels[2], &[], &[]);
            wait_for_names(&lab, 3);
            wait_for_poll(&tunnels[2]);
            std::thread::sleep(millis(fastrand::u64(..500)));
            let killed = Instant::now();
            last.process().kill();
            for other in &others {
                other.wait_for_members(&members(2, family), seconds(60));
            }
            times.push(killed.elapsed());
        }
        let (median, worst) = median_and_worst(times);
        println!("{family:?}: both peers know after {median:.0?} (median), {worst:.0?} (worst)");
    }
}

/// Kills the member of machine2 in an outage that outlasts the repeats of its leave, and runs a
/// function before its end.
fn kill_in_a_long_outage(lab: &Lab, member: &mut Alertmanager<'_>, then: impl FnOnce()) {
    let cut =
        "table inet cut { chain out { type filter hook output priority 0; oifname eth0 drop; }; }";
    lab.machine(2).run("nft", &[cut]);
    member.process().kill();
    std::thread::sleep(seconds(13));
    then();
    lab.machine(2).run("nft", &["delete table inet cut"]);
}

#[test]
fn member_that_dies_in_a_long_outage_leaves_after_it() {
    let lab = Lab::new(2);
    let tunnels = tunnels(&lab, 2, Family::V4);
    let [first, mut second] = [0, 1].map(|index| launch(&tunnels[index], &[], &[]));
    wait_for_names(&lab, 2);
    wait_for_poll(&tunnels[1]);
    kill_in_a_long_outage(&lab, &mut second, || assert_eq!(first.cluster().1.len(), 2));
    first.wait_for_members(&members(1, Family::V4), seconds(60));
}

#[test]
fn member_that_is_replaced_in_a_long_outage_leaves_after_it() {
    let lab = Lab::new(2);
    let tunnels = tunnels(&lab, 2, Family::V4);
    let [_first, mut second] = [0, 1].map(|index| launch(&tunnels[index], &[], &[]));
    wait_for_names(&lab, 2);
    wait_for_poll(&tunnels[1]);
    let mut successor = None;
    kill_in_a_long_outage(&lab, &mut second, || successor = Some(launch(&tunnels[1], &[], &[])));
    wait_for_names(&lab, 2);
}

/// Waits until the resend to machine2 and its repeat have arrived, and checks that they have
/// revived no name.
#[track_caller]
fn assert_nothing_revived(lab: &Lab, first: &Alertmanager<'_>, successor: &Alertmanager<'_>) {
    wait_for_names(lab, 2);
    std::thread::sleep(seconds(2));
    successor.wait_for_silence(&first.silence("after the resend"), seconds(60));
    wait_for_names(lab, 2);
    successor.assert_calm();
}

/// Both members are replaced, so the gossip to the old one has named both dead names.
#[test]
fn restart_of_hushwire_revives_no_name_in_a_new_member() {
    let lab = Lab::new(2);
    let mut tunnels = tunnels(&lab, 2, Family::V4);
    let mut all = [0, 1].map(|index| launch(&tunnels[index], &[], &[]));
    for index in [0, 1] {
        wait_for_names(&lab, 2);
        all[1].wait_for_silence(&all[0].silence("follows the names"), seconds(60));
        all[index].restart_through(&tunnels[index].launcher(&[]), &[NO_PROBES.to_owned()]);
    }
    wait_for_names(&lab, 2);
    for tunnel in tunnels.iter_mut().rev() {
        tunnel.terminate();
        tunnel.restart();
        tunnel.wait_until_attached();
        assert_nothing_revived(&lab, &all[0], &all[1]);
    }
}

/// The resend precedes the successor's join.
#[test]
fn member_that_starts_before_its_hushwire_gets_no_dead_name() {
    let lab = Lab::new(2);
    lab.machine(2).sysctl("net/ipv4/ip_nonlocal_bind", "1");
    let mut tunnels = tunnels(&lab, 2, Family::V4);
    // A further state exchange would supersede the gossip.
    let rare = ["--cluster.pushpull-interval=1h"];
    let [first, mut second] = [0, 1].map(|index| launch(&tunnels[index], &[], &rare));
    wait_for_names(&lab, 2);
    second.wait_for_silence(&first.silence("follows the names"), seconds(60));
    second.process().terminate(seconds(20));
    wait_for_names(&lab, 1);
    tunnels[1].terminate();
    let successor = launch(&tunnels[1], &["--wait=0"], &rare);
    // A peer's handshake in the first second of a session is no sign of an outage.
    std::thread::sleep(seconds(1));
    tunnels[1].restart();
    assert_nothing_revived(&lab, &first, &successor);
}

/// `scripts/test.sh --all` runs this with an Alertmanager that has the two flags.
#[test]
fn member_with_a_label_and_a_fixed_name_leaves_and_returns_repeatedly() {
    let lab = Lab::new(2);
    let help = lab.machine(1).attempt("prometheus-alertmanager", &["--help"]);
    let help = String::from_utf8_lossy(&[help.stdout, help.stderr].concat()).into_owned();
    let known = |name: &'static str| {
        let mut flags = vec!["--cluster.label=production", name];
        flags.retain(|flag| flag.split_once('=').is_some_and(|(flag, _)| help.contains(flag)));
        // The incarnation must be known without a further state exchange.
        [flags, vec!["--cluster.pushpull-interval=1h", "--cluster.reconnect-interval=1h"]].concat()
    };
    let tunnels = tunnels(&lab, 2, Family::V4);
    let first = launch(&tunnels[0], &[], &known("--cluster.peer-name=first"));
    // Each return refutes the last leave, with a higher incarnation.
    for _ in 0..4 {
        let name = "--cluster.peer-name=alertmanager-kube-prometheus-stack-1";
        let mut second = launch(&tunnels[1], &[], &known(name));
        wait_for_names(&lab, 2);
        wait_for_poll(&tunnels[1]);
        second.process().kill();
        first.wait_for_members(&members(1, Family::V4), seconds(60));
    }
    assert_eq!(first.metric(LEFT), 4.0);
}

#[test]
fn live_member_never_leaves_and_a_new_hushwire_learns_its_name() {
    let lab = Lab::new(2);
    let mut tunnels = tunnels(&lab, 2, Family::V4);
    let [first, mut second] = [0, 1].map(|index| launch(&tunnels[index], &[], &[]));
    wait_for_names(&lab, 2);
    second.process().signal(Signal::SIGSTOP);
    wait_for_poll(&tunnels[1]);
    second.process().signal(Signal::SIGCONT);
    lab.machine(2).ip("link del hush0");
    tunnels[1].wait_until_attached();
    wait_for_poll(&tunnels[1]);
    assert!(!tunnels[1].process().log().contains("has left"));

    tunnels[1].terminate();
    tunnels[1].restart();
    tunnels[1].wait_until_attached();
    let exchanges =
        || first.metric("alertmanager_cluster_messages_received_total{msg_type=\"full_state\"}");
    // Either member may have had an exchange under way.
    let before = exchanges();
    wait_for("a new state exchange", seconds(60), || (exchanges() > before + 2.0).then_some(()));
    assert_eq!(first.metric(LEFT), 0.0);
    second.process().kill();
    first.wait_for_members(&members(1, Family::V4), seconds(60));
}

#[test]
fn member_leaves_although_its_namespace_is_gone() {
    kill_container(Answer::Missing);
}

#[test]
fn member_of_a_container_leaves_although_docker_no_longer_answers() {
    kill_container(Answer::None);
}

fn kill_container(afterwards: Answer) {
    let (lab, identities) = (Lab::new(2), Identity::all(2, Family::V4, &[Family::V4]));
    let mut tunnels = [(0, ""), (1, HEAD)].map(|(index, head)| {
        Tunnel::start(lab.machine(index + 1), &identities[index], &shared_file(head, &identities))
    });
    let (machine, docker) = (lab.machine(2), Docker::start(lab.machine(2)));
    let mut container = docker.run(machine);
    tunnels.iter_mut().for_each(Tunnel::wait_until_attached);
    let first = launch(&tunnels[0], &[], &[]);
    let script = format!(
        "cd /run; echo '{CONFIGURATION}' >alertmanager.yml; exec nsenter --net=/proc/{}/ns/net prometheus-alertmanager \
         --config.file=alertmanager.yml --storage.path=data {NO_PROBES} {}",
        container.id(),
        tunnels[1].alertmanager_flags().join(" ")
    );
    let mut second = machine.start("sh", &["-c", &script]);
    first.wait_for_members(&members(2, Family::V4), seconds(60));
    // The parent has seen the listener once it has corrected the interface twice.
    let inside = format!("nsenter --net=/proc/{}/ns/net ip link", container.id());
    let poll = format!(
        "{inside} set hush0 txqueuelen 4000; while {inside} show hush0 | grep -q 'qlen 4000'; do sleep 0.1; done"
    );
    (0..2).for_each(|_| drop(machine.run("sh", &["-c", &poll])));

    tunnels[1].process().signal(Signal::SIGSTOP);
    second.kill();
    container.kill();
    docker.says(afterwards);
    tunnels[1].process().signal(Signal::SIGCONT);
    first.wait_for_members(&members(1, Family::V4), seconds(60));
}

#[test]
fn no_timers_turns_the_leave_off_for_one_process() {
    let lab = Lab::new(2);
    let mut tunnels = tunnels(&lab, 2, Family::V4);
    let first = launch(&tunnels[0], &[], &[]);
    let mut second = launch(&tunnels[1], &["--no-timers"], &[]);
    wait_for_names(&lab, 2);
    wait_for_poll(&tunnels[1]);
    second.process().kill();
    wait_for_poll(&tunnels[1]);
    assert!(!tunnels[1].process().log().contains("has left"));
    assert_eq!(first.cluster().1, members(2, Family::V4));

    second = launch(&tunnels[1], &[], &[]);
    let name = cluster(lab.machine(2))["name"].to_string();
    let is_listed = || cluster(lab.machine(1)).to_string().contains(&name);
    wait_for("the next process to join", seconds(60), || is_listed().then_some(()));
    wait_for_poll(&tunnels[1]);
    second.process().kill();
    wait_for("it to leave", seconds(60), || (!is_listed()).then_some(()));
}

/// A container engine stops all containers at once.
#[test]
fn member_that_is_stopped_together_with_hushwire_leaves() {
    let lab = Lab::new(2);
    let mut tunnels = tunnels(&lab, 2, Family::V4);
    tunnels[1].terminate();
    // A stand-in for the container's command, which adds the option.
    tunnels[1].restart_through(&["sh", "-c", "exec \"$@\" --watch", "sh"]);
    tunnels[1].wait_until_attached();
    let mut all = [0, 1].map(|index| launch(&tunnels[index], &[], &[]));
    wait_for_names(&lab, 2);
    wait_for_poll(&tunnels[1]);
    tunnels[1].process().signal(Signal::SIGTERM);
    all[1].process().terminate(seconds(20));
    wait_for_names(&lab, 1);
    wait_for("hushwire to exit", seconds(10), || tunnels[1].process().ended());
}

mod timed {
    use super::*;

    /// The parent is stopped, so it never sees the port closed, as with a restart between two of
    /// its polls.
    #[test]
    fn old_name_leaves_before_the_successor_joins() {
        let lab = Lab::new(3);
        let mut tunnels = tunnels(&lab, 3, Family::V4);
        let mut all: Vec<_> = tunnels.iter().map(|tunnel| launch(tunnel, &[], &[])).collect();
        wait_for_names(&lab, 3);
        let mut failed = Vec::new();
        for _ in 0..3 {
            // Let the gossip about the last join end. A successor that hears it first cannot be
            // told from its predecessor.
            std::thread::sleep(seconds(2));
            tunnels[0].process().signal(Signal::SIGSTOP);
            all[0].process().kill();
            all[0] = launch(&tunnels[0], &[], &[]);
            tunnels[0].process().signal(Signal::SIGCONT);
            wait_for_names(&lab, 3);
            failed.push(all.iter().map(|member| member.metric(FAILED)).sum::<f64>());
        }
        // The leave has a lead of 100 ms. A peer that handles the join first counts the address as
        // failed.
        assert_eq!(failed, [0.0; 3], "failed peers after each crash");
        assert_eq!(tunnels[0].process().log().matches("its old name has left").count(), 3);
    }
}
