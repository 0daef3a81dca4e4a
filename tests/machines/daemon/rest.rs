//! Beside an idle Alertmanager, hushwire wakes up for packets and events, and seldom to look for
//! them.

use std::fs;
use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::daemon::fake_docker::{Answer, Docker, HEAD};
use crate::support::alertmanager::{Alertmanager, CONFIGURATION, members};
use crate::support::lab::{Family, Lab};
use crate::support::machine::Machine;
use crate::support::tunnel::{GOSSIP_ONLY, Identity, Tunnel, shared_file};
use crate::support::{millis, seconds, wait_for};

/// Starts two tunnels as in the quick start, and an Alertmanager on each through the launcher.
fn cluster(lab: &Lab) -> (Vec<Tunnel<'_>>, Vec<Alertmanager<'_>>) {
    let head = format!("{GOSSIP_ONLY}strict = \"root\"\n");
    let identities =
        [1, 2].map(|number| Identity::new(number, Family::V4, &[Family::V4]).with_tcp());
    let tunnels = Tunnel::start_all_with(lab, &head, &identities);
    let launch = |number: usize| {
        let launcher = tunnels[number - 1].launcher(&[]);
        Alertmanager::start_through(lab.machine(number), &launcher, CONFIGURATION, &[])
    };
    let alertmanagers = vec![launch(1), launch(2)];
    for alertmanager in &alertmanagers {
        alertmanager.wait_for_members(&members(2, Family::V4), seconds(60));
    }
    (tunnels, alertmanagers)
}

/// Starts a tunnel on machine1 whose interface is in a container, and one on machine2.
fn with_container<'lab>(lab: &'lab Lab, container: &Machine) -> ([Tunnel<'lab>; 2], Docker) {
    let docker = Docker::start(lab.machine(1));
    docker.says(Answer::Runs(container.pid()));
    let identities = Identity::all(2, Family::V4, &[Family::V4]);
    let tunnels = [(1, HEAD), (2, "")].map(|(number, head)| {
        // Under `strict`, the parent does not rest while the member is down.
        let head = format!("{head}\n[filter]\nallow = [\"all\"]\nstrict = false\n");
        let file = shared_file(&head, &identities);
        let mut tunnel = Tunnel::start(lab.machine(number), &identities[number - 1], &file);
        tunnel.wait_until_attached();
        tunnel
    });
    (tunnels, docker)
}

/// Returns how often the main thread of a process has gone to sleep.
fn wakeups(pid: u32) -> u64 {
    let status = fs::read_to_string(format!("/proc/{pid}/task/{pid}/status")).expect("it runs");
    let count = status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"));
    count.and_then(|count| count.trim().parse().ok()).expect("a number")
}

/// Returns when a check has ended that followed a long sleep. Without an event, the next one is 5 s
/// away.
fn wait_for_rest(parent: u32) {
    wait_for("a parent at rest", seconds(60), || {
        let before = wakeups(parent);
        sleep(seconds(3));
        (wakeups(parent) == before).then_some(())
    });
    let before = wakeups(parent);
    wait_for("its periodic check", seconds(30), || (wakeups(parent) != before).then_some(()));
    sleep(millis(600));
}

#[test]
fn parent_and_main_thread_of_the_worker_sleep_between_events() {
    let lab = Lab::new(2);
    let (tunnels, _alertmanagers) = cluster(&lab);
    wait_for("the TCP standby", seconds(60), || {
        lab.machine(1).run("ss", &["-Htn", "state", "established"]).contains(":51820").then_some(())
    });
    wait_for_few_wakeups(&tunnels[0]);
}

#[test]
fn they_also_sleep_while_a_firewall_refuses_the_tcp_standby() {
    let lab = Lab::new(2);
    let closed = "table inet closed { chain in { type filter hook input priority 0; tcp dport 51820 reject with tcp reset; }; }";
    for number in [1, 2] {
        lab.machine(number).run("nft", &[closed]);
    }
    let (tunnels, _alertmanagers) = cluster(&lab);
    wait_for_few_wakeups(&tunnels[0]);
}

#[test]
fn parent_also_sleeps_while_the_interface_is_in_a_container() {
    let (lab, container) = (Lab::new(2), Machine::new("container"));
    let (mut tunnels, _docker) = with_container(&lab, &container);
    wait_for_rest(tunnels[0].process().id());
}

/// The parent checks twice in a window. Polling twice a second exceeds both limits.
#[track_caller]
fn wait_for_few_wakeups(tunnel: &Tunnel<'_>) {
    const WINDOW: Duration = seconds(10);
    let processes = <[u32; 2]>::try_from(tunnel.processes()).expect("parent and worker");
    // A lock that another test holds in the kernel counts too, so one quiet window is enough.
    wait_for("a window with few wakeups", seconds(120), || {
        let before = processes.map(wakeups);
        sleep(WINDOW);
        let [parent, worker] = [0, 1].map(|index| wakeups(processes[index]) - before[index]);
        println!("wakeups in {WINDOW:?}: parent {parent}, main thread of the worker {worker}");
        (parent <= 4 && worker <= 30).then_some(())
    });
}

#[test]
fn changes_without_an_event_are_corrected_at_rest() {
    const SETTING: &str = "/proc/sys/net/ipv4/conf/hush0/disable_xfrm";
    let lab = Lab::new(2);
    let (tunnels, _alertmanagers) = cluster(&lab);
    let machine = lab.machine(1);
    wait_for_rest(tunnels[0].processes()[0]);
    machine.run("sh", &["-c", &format!("echo 0 >{SETTING} && rm /run/state/*.member")]);
    wait_for("the setting and the file", seconds(120), || {
        let has_file = machine.run("ls", &["/run/state"]).contains(".member");
        (has_file && machine.run("cat", &[SETTING]).trim() == "1").then_some(())
    });
}

mod timed {
    use super::*;

    #[test]
    fn events_end_the_rest_before_the_next_periodic_check() {
        let lab = Lab::new(2);
        let (mut tunnels, mut alertmanagers) = cluster(&lab);
        let (tunnel, machine) = (&mut tunnels[0], lab.machine(1));
        logs_at_once(tunnel, "another program had changed", || machine.ip("route flush dev hush0"));
        logs_at_once(tunnel, "another program had removed", || {
            machine.run("rm", &["/run/wireguard/hush0.sock"])
        });
        logs_at_once(tunnel, "Alertmanager has exited", || alertmanagers[0].process().kill());
    }

    #[test]
    fn events_in_a_container_end_the_rest_too() {
        let (lab, container) = (Lab::new(2), Machine::new("container"));
        let ([mut tunnel, other], docker) = with_container(&lab, &container);
        let peer = Alertmanager::start(lab.machine(2), &other.alertmanager_flags());
        let mut member = Alertmanager::start(&container, &tunnel.alertmanager_flags());
        peer.wait_for_members(&members(2, Family::V4), seconds(60));
        logs_at_once(&mut tunnel, "routes", || container.ip("route flush dev hush0"));
        logs_at_once(&mut tunnel, "firewall table", || container.run("nft", &["flush ruleset"]));
        logs_at_once(&mut tunnel, "Alertmanager has exited", || member.process().kill());

        drop(member);
        docker.says(Answer::None);
        logs_at_once(&mut tunnel, "is not running", || drop(container));
    }

    /// Causes an accident just after a periodic check, and expects a line in the log long before
    /// the next one.
    #[track_caller]
    fn logs_at_once<T>(tunnel: &mut Tunnel<'_>, line: &str, accident: impl FnOnce() -> T) {
        wait_for_rest(tunnel.process().id());
        let seen = tunnel.process().log().len();
        let start = Instant::now();
        accident();
        while !tunnel.process().log()[seen..].contains(line) {
            assert!(start.elapsed() < millis(1500), "no {line:?} in the log after 1.5 s");
            sleep(millis(20));
        }
        println!("{line:?} after {:.0?}", start.elapsed());
    }
}
