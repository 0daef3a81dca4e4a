//! The interface in the network namespace of a container that the configuration names. The test
//! answers in place of Docker.
//!
//! `tests/machines/containers/` has the same with Docker and podman.

use std::assert_matches;
use std::sync::atomic::Ordering;

use crate::daemon::fake_docker::{Answer, Docker, HEAD};
use crate::support::alertmanager::Alertmanager;
use crate::support::lab::{Family, Lab, overlay};
use crate::support::machine::Machine;
use crate::support::manager::Manager;
use crate::support::process::{Process, fake_program};
use crate::support::tunnel::{Identity, Tunnel, shared_file};
use crate::support::{seconds, wait_for};

#[track_caller]
fn waits_for(tunnel: &Tunnel<'_>, reason: &str) {
    wait_for(&format!("status to say: {reason}"), seconds(30), || {
        let interface = tunnel.try_status()?.interface;
        (!interface.attached && interface.detail.contains(reason)).then_some(())
    });
}

#[track_caller]
fn ping(machine: &Machine, container: &Process) {
    let namespace = format!("--net=/proc/{}/ns/net", container.id());
    let ping = ["ping", "-c", "1", "-W", "1", &overlay(2, Family::V4)];
    wait_for("an answer in the container", seconds(10), || {
        let output = machine.attempt("nsenter", &[&[namespace.as_str()], &ping[..]].concat());
        output.status.success().then_some(())
    });
}

#[test]
fn disabled_ipv6_is_named_as_a_setting_of_the_container() {
    let machine = Machine::new("machine1");
    let identities = Identity::all(1, Family::V4, &[Family::V6]);
    let docker = Docker::start(&machine);
    let container = docker.run(&machine);
    let set = |value| {
        let script = format!("echo {value} >/proc/sys/net/ipv6/conf/all/disable_ipv6");
        let namespace = format!("--net=/proc/{}/ns/net", container.id());
        machine.run("nsenter", &[&namespace, "sh", "-c", &script]);
    };

    set(1);
    let mut tunnel = Tunnel::start(&machine, &identities[0], &shared_file(HEAD, &identities));
    waits_for(&tunnel, "a setting of the container: create that with `--sysctl`");
    set(0);
    tunnel.wait_until_attached();
}

#[test]
fn interface_is_in_each_container_of_that_name() {
    let lab = Lab::new(2);
    let machine = lab.machine(1);
    let identities = Identity::all(2, Family::V4, &[Family::V4]);
    let _second = Tunnel::start(lab.machine(2), &identities[1], &shared_file("", &identities));
    let mut first = Tunnel::start(machine, &identities[0], &shared_file(HEAD, &identities));
    waits_for(&first, "Docker is not running (/run/docker.sock: ");
    let docker = Docker::start(machine);
    waits_for(&first, "there is no container am; create it");
    let check = first.hushwire("check", &[]);
    let warning = String::from_utf8_lossy(&check.stderr).into_owned();
    assert!(
        check.status.success() && warning.contains("warning: there is no container am"),
        "{warning}"
    );

    for _ in 0..2 {
        let mut container = docker.run(machine);
        first.wait_until_attached();
        ping(machine, &container);
        assert!(!machine.has_interface("hush0"), "the interface is outside");
        first.reload();
        ping(machine, &container);
        container.kill();
        docker.says(Answer::Missing);
        waits_for(&first, "there is no container am");
    }
    let log = first.process().log();
    assert!(!log.contains("another program"), "{log}");
}

#[test]
fn missing_container_is_a_warning_only_if_it_stays_missing() {
    let machine = Machine::new("machine1");
    let identities = Identity::all(1, Family::V4, &[Family::V4]);
    let _docker = Docker::start(&machine);
    let mut tunnel = Tunnel::start(&machine, &identities[0], &shared_file(HEAD, &identities));
    let (log, _) = wait_for("a warning", seconds(60), || {
        Some(tunnel.process().log()).filter(|log| log.contains("WARN detached"))
    });
    let lines: Vec<_> = log.lines().filter(|line| line.contains("no container am")).collect();
    assert_matches!(lines[..], [info, _] if info.contains("INFO"), "{log}");
}

#[test]
fn missing_container_is_awaited_by_events() {
    let machine = Machine::new("machine1");
    let identities = Identity::all(2, Family::V4, &[Family::V4]);
    let docker = Docker::start(&machine);
    let mut tunnel = Tunnel::start(&machine, &identities[0], &shared_file(HEAD, &identities));
    waits_for(&tunnel, "there is no container am");
    wait_for("three seconds without a request", seconds(20), || {
        (docker.connections_in(seconds(3)) == 0).then_some(())
    });
    assert_eq!(docker.subscribers.lock().expect("no panic").len(), 1);
    let _container = docker.run(&machine);
    tunnel.wait_until_attached();
}

/// systemd keeps listening on the socket of a stopped Docker, and a connection would start it.
#[test]
fn stopped_docker_gets_no_connection() {
    let machine = Machine::new("machine1");
    let identities = Identity::all(2, Family::V4, &[Family::V4]);
    let (_directory, path) = fake_program("systemctl", "echo active; cat /run/docker-state");
    let set_state = |state| {
        let script =
            "mkdir -p /run/systemd/system; echo $0 >/run/new; mv /run/new /run/docker-state";
        machine.run("sh", &["-ec", script, state])
    };
    set_state("active");
    let docker = Docker::start(&machine);
    let mut container = docker.run(&machine);
    let file = shared_file(HEAD, &identities);
    let mut tunnel = Tunnel::start_through(&machine, &identities[0], &file, &["env", &path]);
    tunnel.wait_until_attached();
    let before = docker.connections.load(Ordering::Relaxed);
    set_state("deactivating");
    container.kill();
    waits_for(&tunnel, "Docker is stopped; run `systemctl start docker`");
    set_state("inactive");
    std::thread::sleep(seconds(2));
    assert_eq!(docker.connections.load(Ordering::Relaxed), before);
    let _container = docker.run(&machine);
    set_state("activating");
    tunnel.wait_until_attached();
}

#[test]
fn silent_docker_delays_neither_packets_nor_status() {
    let lab = Lab::new(2);
    let machine = lab.machine(1);
    let identities = Identity::all(2, Family::V4, &[Family::V4]);
    let _second = Tunnel::start(lab.machine(2), &identities[1], &shared_file("", &identities));
    let docker = Docker::start(machine);
    let mut container = docker.run(machine);
    let mut first = Tunnel::start(machine, &identities[0], &shared_file(HEAD, &identities));
    first.wait_until_attached();
    docker.says(Answer::None);
    ping(machine, &container);
    container.kill();
    waits_for(&first, "container am is not running; start it");
    waits_for(&first, "Docker does not answer");
    let container = docker.run(machine);
    first.wait_until_attached();
    ping(machine, &container);
}

/// The service manager has the interface meanwhile, and the container may still run.
#[test]
fn interface_stays_in_its_container_when_hushwire_restarts_without_docker() {
    let lab = Lab::new(2);
    let machine = lab.machine(1);
    let identities = Identity::all(2, Family::V4, &[Family::V4]);
    let _second = Tunnel::start(lab.machine(2), &identities[1], &shared_file("", &identities));
    let docker = Docker::start(machine);
    let container = docker.run(machine);
    let files = Tunnel::write_files(&identities[0], &shared_file(HEAD, &identities));
    let config = files.path().join("hushwire.toml").display().to_string();
    let mut manager = Manager::new();
    let mut first = manager.start(machine, &config);
    manager.wait_for("READY=1", seconds(10));
    ping(machine, &container);
    docker.says(Answer::None);
    first.terminate(seconds(5));
    let _first = manager.start(machine, &config);
    manager.wait_for("READY=1", seconds(10));
    ping(machine, &container);
}

#[test]
fn commands_find_the_member_while_docker_is_silent() {
    let (lab, container) = (Lab::new(2), Machine::new("container"));
    let identities = Identity::all(2, Family::V4, &[Family::V4]);
    let docker = Docker::start(lab.machine(1));
    docker.says(Answer::Runs(container.pid()));
    let mut first = Tunnel::start(lab.machine(1), &identities[0], &shared_file(HEAD, &identities));
    let mut second = Tunnel::start(lab.machine(2), &identities[1], &shared_file("", &identities));
    first.wait_until_attached();
    second.wait_until_attached();
    let _member = Alertmanager::start(&container, &first.alertmanager_flags());
    let _peer = Alertmanager::start(lab.machine(2), &second.alertmanager_flags());

    docker.says(Answer::None);
    let waited = first.hushwire("wait", &["--cluster", "--timeout", "90"]);
    assert!(waited.status.success(), "{waited:?}");
    let doctor = first.said("doctor");
    assert!(doctor.contains("it listens on 10.99.0.1:9094"), "{doctor}");
}

/// The number of a process can get another owner, so a process that has ended is not looked for
/// again.
#[test]
fn interface_is_with_a_process_until_that_ends() {
    let lab = Lab::new(2);
    let machine = lab.machine(1);
    let identities = Identity::all(2, Family::V4, &[Family::V4]);
    let _second = Tunnel::start(lab.machine(2), &identities[1], &shared_file("", &identities));
    let docker = Docker::start(machine);
    let mut process = docker.run(machine);
    let head = format!("[interface]\nnetns = \"pid:{}\"", process.id());
    let mut first = Tunnel::start(machine, &identities[0], &shared_file(&head, &identities));
    first.wait_until_attached();
    ping(machine, &process);
    process.kill();
    waits_for(&first, "has exited; name another one in netns, then run `hushwire reload`");
}
