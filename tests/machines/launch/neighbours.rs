//! Commands neither query the Alertmanagers of other teams, nor take one for the member. A reload
//! waits for none.
//!
//! hushwire runs on machine1, and its member is stopped. machine3 is the network namespace of a
//! container there.

use nix::sys::signal::Signal;

use crate::support::alertmanager::{Alertmanager, CONFIGURATION};
use crate::support::capture::Capture;
use crate::support::doctor::assert_says;
use crate::support::lab::{Family, Lab};
use crate::support::tunnel::{GOSSIP_ONLY, HUSHWIRE, Identity, Tunnel, shared_file};
use crate::support::{seconds, wait_for};

fn start_tunnel(lab: &Lab) -> Tunnel<'_> {
    let identities = [1, 9].map(|number| Identity::new(number, Family::V4, &[Family::V4]));
    let file = shared_file(&format!("{GOSSIP_ONLY}strict = \"root\""), &identities);
    let mut tunnel = Tunnel::start(lab.machine(1), &identities[0], &file);
    tunnel.wait_until_attached();
    tunnel
}

/// Starts a cluster of machine2 and a container of machine1, which has the network of machine
/// `network`.
fn start_cluster<'lab>(lab: &'lab Lab, network: usize, flag: &str) -> [Alertmanager<'lab>; 2] {
    // Neither gives up on the other during a test, even if the advertised address leads nowhere.
    let patient = "--cluster.probe-interval=10m";
    let flags = ["--cluster.listen-address=192.0.2.2:9095", patient];
    let peer = Alertmanager::start(lab.machine(2), &flags.map(String::from));

    // A container has a parent on the host, and its id in its control group.
    let [host, own] = [1, network].map(|number| lab.machine(number).pid());
    let runtime =
        format!("nsenter -n -t {host} timeout 900 nsenter -n -t {own} setpriv --pdeathsig KILL");
    let runtime: Vec<_> = runtime.split(' ').map(String::from).collect();
    let flags = [flag, "--cluster.peer=192.0.2.2:9095", patient].map(String::from);
    let mut container =
        Alertmanager::start_through(lab.machine(network), &runtime, CONFIGURATION, &flags);
    put_into_container(lab, container.process().with_children()[1]);

    wait_for("the cluster", seconds(20), || (container.cluster().1.len() == 2).then_some(()));
    [peer, container]
}

/// Gives a process the control group of a container, as machine1 sees it.
fn put_into_container(lab: &Lab, pid: u32) {
    let id = "c".repeat(64);
    let script =
        format!("echo 0::/docker/{id} >/run/cgroup; mount --bind /run/cgroup /proc/{pid}/cgroup");
    lab.machine(1).run("sh", &["-ec", &script]);
}

/// Asserts that the commands send no request into the container, and mention no other cluster.
#[track_caller]
fn assert_left_alone(lab: &Lab, tunnel: &Tunnel<'_>, commands: &[&str]) {
    for command in commands {
        let capture = Capture::start(lab.machine(3), "lo");
        let output = tunnel.hushwire(command, &[]);
        let said = String::from_utf8([output.stdout, output.stderr].concat()).expect("text");
        assert_eq!(capture.stop().count("GET /"), 0, "requests of {command}: {said}");
        assert!(!said.contains("192.0.2.2") && !said.contains("container"), "{command}: {said}");
    }
}

#[test]
fn cluster_within_the_network_of_its_containers_gets_no_request() {
    let lab = Lab::new(3);
    let tunnel = start_tunnel(&lab);
    let _cluster = start_cluster(&lab, 3, "--cluster.advertise-address=192.0.2.3:9094");
    assert_left_alone(&lab, &tunnel, &["reload", "check", "status", "doctor"]);
}

#[test]
fn container_on_the_host_network_gets_no_request_beside_an_attached_unit() {
    let lab = Lab::new(2);
    let tunnel = start_tunnel(&lab);
    let _cluster = start_cluster(&lab, 1, "--cluster.listen-address=192.0.2.1:9095");
    let record = "mount -t tmpfs records /etc/systemd; mkdir /etc/systemd/hushwire
        printf '#\\nmode=overlay\\nconfig=%s\\n' \"$0\" >/etc/systemd/hushwire/a.service";
    lab.machine(1).run("sh", &["-ec", record, &tunnel.config_path().display().to_string()]);
    let capture = Capture::start(lab.machine(1), "lo");

    for command in ["reload", "check", "status"] {
        tunnel.hushwire(command, &[]);
    }
    assert_says(&tunnel.said("doctor"), "run `hushwire attach");
    assert_eq!(capture.stop().count("GET /"), 0);
}

#[test]
fn guess_about_a_container_follows_the_true_finding() {
    let lab = Lab::new(3);
    let tunnel = start_tunnel(&lab);
    let _cluster = start_cluster(&lab, 3, "--cluster.advertise-address=192.0.2.1:9094");

    let doctor = tunnel.said("doctor");
    assert_says(&doctor, "run `hushwire attach");
    assert_says(&doctor, "container cccccccccccc is in a live cluster with 192.0.2.2:9095");
    assert_left_alone(&lab, &tunnel, &["reload"]);
}

/// No runtime of machine1 has started this container, as with the pods of a guest system.
#[test]
fn refused_migration_in_a_foreign_container_is_not_reported() {
    let lab = Lab::new(2);
    let tunnel = start_tunnel(&lab);
    let launcher = [HUSHWIRE, "exec", "--wait=0", "--migrate=listen", "--config=/missing", "--"];
    let flags = ["--cluster.listen-address=192.0.2.2:9094".to_owned()];
    let mut foreign = Alertmanager::start_through(
        lab.machine(2),
        &launcher.map(String::from),
        CONFIGURATION,
        &flags,
    );
    for pid in foreign.process().with_children() {
        put_into_container(&lab, pid);
    }

    assert_says(&tunnel.said("doctor"), "run `hushwire attach");
}

mod timed {
    use super::*;

    #[test]
    fn frozen_alertmanager_does_not_hold_up_a_reload() {
        let lab = Lab::new(1);
        let tunnel = start_tunnel(&lab);
        let flags = ["--cluster.listen-address=192.0.2.1:9094".to_owned()];
        let mut frozen = Alertmanager::start(lab.machine(1), &flags);
        frozen.process().signal(Signal::SIGSTOP);

        // systemd sets this variable, and allows 10 s.
        let config = tunnel.config_path().display().to_string();
        lab.machine(1)
            .run("timeout", &["8", "env", "MAINPID=1", HUSHWIRE, "reload", "--config", &config]);
    }
}
