//! `netns = "docker:NAME"`: hushwire on the machine follows a container of Docker or podman over
//! its restarts.

use crate::Member;
use crate::operator::Operator;
use crate::podman::Podman;
use crate::support::docker::{ALERTMANAGER, Docker};
use crate::support::lab::{Family, Lab};
use crate::support::tunnel::{Identity, Tunnel, shared_file};
use crate::support::{seconds, wait_for};

/// Alertmanager starts before its interface is there.
const NONLOCAL: [&str; 2] = ["--sysctl", "net.ipv4.ip_nonlocal_bind=1"];

#[track_caller]
fn waits_for(tunnel: &Tunnel<'_>, reason: &str) {
    wait_for(&format!("status to say: {reason}"), seconds(20), || {
        tunnel.try_status()?.interface.detail.contains(reason).then_some(())
    });
}

#[test]
fn container_of_docker_joins_on_every_start() {
    let lab = Lab::new(2);
    let identities = Identity::all(2, Family::V4, &[Family::V4]);
    let member = Member::start(&lab, &identities);
    let head = "[interface]\nnetns = \"docker:am\"";
    let mut tunnel = Tunnel::start(lab.machine(1), &identities[0], &shared_file(head, &identities));
    waits_for(&tunnel, "Docker is not running");
    let mut docker = Docker::start(lab.machine(1), &["--live-restore"]);
    docker.alertmanager_image();
    waits_for(&tunnel, "there is no container am; create it");

    let flags = tunnel.alertmanager_flags();
    let options = [&NONLOCAL[..], &["--restart", "always"]].concat();
    member.sees_joining("docker run", || docker.run_alertmanager("am", &options, &flags));
    member.sees_joining("docker restart", || drop(docker.cli(&["restart", "am"])));
    docker.cli(&["stop", "am"]);
    waits_for(&tunnel, "container am is not running; start it");
    member.sees_joining("docker start", || drop(docker.cli(&["start", "am"])));

    member.sees_staying(&lab, "kill -9 of Docker", || docker.kill());
    docker.start_again();
    member.sees_staying(&lab, "a restart of hushwire", || {
        tunnel.terminate();
        tunnel.restart();
    });
    let log = tunnel.process().log();
    assert!(!log.contains("another program"), "{log}");
}

#[test]
fn label_names_the_one_container_that_runs() {
    let lab = Lab::new(2);
    let identities = Identity::all(2, Family::V4, &[Family::V4]);
    let _other = Tunnel::start(lab.machine(2), &identities[1], &shared_file("", &identities));
    let docker = Docker::start(lab.machine(1), &[]);
    docker.alertmanager_image();
    let head = "[interface]\nnetns = \"docker:label=role=am\"";
    let mut tunnel = Tunnel::start(lab.machine(1), &identities[0], &shared_file(head, &identities));
    waits_for(&tunnel, "no running container has the label role=am; start one");
    let run = |name, label| {
        docker.run_alertmanager(name, &["--label", label], &["--cluster.listen-address=".into()]);
    };
    let has_interface = |name| docker.inside(name, "ip", &["-brief", "link"]).contains("hush0");
    run("other", "role=db");
    run("blue", "role=am");
    tunnel.wait_until_attached();
    // The next version starts while this one runs.
    run("green", "role=am");
    assert_eq!(["other", "blue", "green"].map(has_interface), [false, true, false]);
    docker.cli(&["stop", "blue"]);
    wait_for("the interface in the other container", seconds(10), || {
        has_interface("green").then_some(())
    });
}

#[test]
fn compose_service_is_neither_a_one_off_nor_that_of_another_project() {
    let lab = Lab::new(1);
    let mut operator = Operator::new(lab.machine(1));
    let docker = Docker::start(lab.machine(1), &[]);
    docker.alertmanager_image();
    let file = format!("services: {{am: {{image: '{ALERTMANAGER}', labels: [team=$TEAM]}}}}");
    operator.write("docker-compose.yml", &file);
    let mut compose = |project: &str, command: &str| {
        let output =
            operator.type_in(&format!("TEAM={project} docker compose -p {project} {command}"));
        output.trim().to_owned()
    };
    compose("theirs", "up --detach");
    compose("ours", "run --detach --name one-off am");

    let identities = Identity::all(2, Family::V4, &[Family::V4]);
    let mut tunnel = Tunnel::start(lab.machine(1), &identities[0], &shared_file("", &identities));
    tunnel.wait_until_attached();
    for (netns, absent) in [
        ("docker:ours/am", "service am of the Compose project ours is not running"),
        ("docker:label=team=ours", "no running container has the label team=ours"),
    ] {
        std::fs::write(tunnel.config_path().with_extension("netns"), netns).expect("a directory");
        assert!(tunnel.said("status").contains("reload"), "the change is not reported");
        tunnel.terminate();
        tunnel.restart();
        waits_for(&tunnel, absent);

        for _ in 0..2 {
            compose("ours", "up --detach --force-recreate");
            let ours = docker.cli(&["ps", "--latest", "--quiet"]);
            wait_for("the interface in the new container", seconds(20), || {
                docker.inside(&ours, "ip", &["-brief", "link"]).contains("hush0").then_some(())
            });
        }
        tunnel.terminate();
        tunnel.restart();
        tunnel.wait_until_attached();
        docker.cli(&["stop", &docker.cli(&["ps", "--latest", "--quiet"])]);
        waits_for(&tunnel, absent);
        assert!(!docker.inside("one-off", "ip", &["-brief", "link"]).contains("hush0"));
    }
}

#[test]
fn container_of_podman_joins_on_every_start() {
    let lab = Lab::new(2);
    let machine = lab.machine(1);
    let podman = Podman::with_images(machine, &[ALERTMANAGER]);
    let _socket = podman.serve();

    let identities = Identity::all(2, Family::V4, &[Family::V4]);
    let member = Member::start(&lab, &identities);
    let head = "[interface]\nnetns = \"docker:am\"\n[docker]\nsocket = \"/run/podman/podman.sock\"";
    let tunnel = Tunnel::start(machine, &identities[0], &shared_file(head, &identities));
    waits_for(&tunnel, "there is no container am; create it");
    member.sees_joining("podman run", || {
        let run = ["run", "--detach", "--name", "am", "--network", "none"];
        let config =
            ["--config.file=/etc/alertmanager/alertmanager.yml", "--storage.path=/alertmanager"];
        let flags = tunnel.alertmanager_flags();
        let flags: Vec<_> = flags.iter().map(String::as_str).collect();
        podman.run(&[&run[..], &NONLOCAL, &[ALERTMANAGER], &config, &flags].concat());
    });
    member.sees_joining("podman restart", || {
        podman.run(&["restart", "--time", "2", "am"]);
    });
}
