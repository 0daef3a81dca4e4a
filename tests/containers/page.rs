//! The commands and files of config/docker/README.md, as printed.

use crate::operator::{Operator, block_after};
use crate::pod::Podman;
use crate::support::docker::{ALERTMANAGER, Docker};
use crate::support::lab::{Family, Lab};
use crate::support::machine::Machine;
use crate::support::tunnel::{Identity, shared_file};
use crate::{Member, add_silence, assert_has_silence, assert_has_timers, wait_until_alone};

const PAGE: &str = include_str!("../../config/docker/README.md");
const IMAGE: &str = "prom/alertmanager";
const PUBLISHED: &str = "--publish 9093:9093 --restart always";

fn block(after: &str) -> &'static str {
    block_after(PAGE, after)
}

/// Returns the page's commands that create the successor of the container `alertmanager`, with these options of the reader.
fn create(options: &str, image: &str) -> String {
    let flags = "--config.file=/etc/alertmanager/alertmanager.yml --storage.path=/alertmanager";
    let commands = block("create the successor").replace("OPTIONS", options);
    commands.replace("IMAGE", image).replace("FLAGS", flags)
}

/// Returns the page's commands for a first container.
fn first_container(options: &str, image: &str) -> String {
    let (_, start) = block("swap them").split_once("docker rm alertmanager\n").expect("it removes");
    let create = create(options, image);
    let lines = create.split_inclusive('\n').filter(|line| !line.contains("--volumes-from"));
    lines.chain([start]).collect()
}

/// Returns the same with the page's commands that create and connect the driver's network.
fn on_the_driver(commands: &str) -> String {
    commands
        .replace("docker rename", &format!("{}docker rename", block("create the network yourself")))
}

/// Returns the commands in the header of a Compose file.
fn commands_in(file: &str) -> String {
    Vec::from_iter(file.lines().filter_map(|line| line.strip_prefix("#   "))).join("\n")
}

fn docker(machine: &Machine) -> Docker<'_> {
    let docker = Docker::start(machine, &[]);
    docker.alertmanager_image();
    docker.cli(&["tag", ALERTMANAGER, IMAGE]);
    docker
}

#[test]
fn page_and_compose_file_lead_to_a_member_on_the_host_network() {
    let lab = Lab::new(2);
    let identities = Identity::all(2, Family::V4, &[Family::V4]);
    let member = Member::start(&lab, &identities);
    let mut operator = Operator::with_service(lab.machine(1), &identities);
    let docker = docker(lab.machine(1));
    operator.type_in("hushwire install-launcher /opt/hushwire");
    let commands = first_container("--network host", IMAGE);
    member.sees_joining("docker start", || operator.type_in(&commands));
    assert_has_timers(docker.pid("alertmanager"));
    operator.type_in("docker stop alertmanager");

    let file = include_str!("../../config/docker/launcher.yml");
    operator.write("launcher.yml", file);
    member.sees_joining("docker compose up", || operator.type_in(&commands_in(file)));
    let container = operator.type_in("docker ps --quiet");
    assert_has_timers(docker.pid(container.trim()));
}

#[test]
fn drop_in_makes_hushwire_the_driver_with_the_file_of_all_machines() {
    let machine = Machine::new("machine1");
    let identities = Identity::all(2, Family::V4, &[Family::V4]);
    let mut operator = Operator::with_service(&machine, &identities);
    let has_driver = || machine.attempt("test", &["-S", "/run/docker/plugins/hushwire.sock"]);
    assert!(!has_driver().status.success());
    let _docker = docker(&machine);
    operator.type_in(block("## The network driver"));
    assert!(has_driver().status.success());
}

#[test]
fn page_leads_to_a_member_on_the_driver() {
    let lab = Lab::new(2);
    let identities = Identity::all(2, Family::V4, &[Family::V4]);
    let member = Member::start(&lab, &identities);
    let mut operator = Operator::with_service(lab.machine(1), &identities);
    let docker = docker(lab.machine(1));
    operator.type_in(block("## The network driver"));
    let commands = on_the_driver(&first_container(PUBLISHED, IMAGE));
    member.sees_joining("docker start", || operator.type_in(&commands));
    assert_has_timers(docker.pid("alertmanager"));
    operator.retry("hushwire doctor");
}

#[test]
fn compose_file_leads_to_a_member_on_the_driver_and_a_bridge() {
    let lab = Lab::new(2);
    let identities = Identity::all(2, Family::V4, &[Family::V4]);
    let member = Member::start(&lab, &identities);
    let mut operator = Operator::with_service(lab.machine(1), &identities);
    let docker = docker(lab.machine(1));
    operator.type_in(block("## The network driver"));
    // The file of version 0.6 needed this network, which is still there.
    operator.type_in("docker network create -d hushwire --ipam-driver hushwire gossip");
    let file = include_str!("../../config/docker/network-driver.yml");
    operator.write("network-driver.yml", file);
    member.sees_joining("docker compose up", || operator.type_in(&commands_in(file)));
    add_silence(lab.machine(1));
    member.sees_joining("docker compose restart", || {
        operator.type_in("docker compose -f network-driver.yml restart")
    });
    operator.type_in("docker compose -f network-driver.yml stop\ndocker system prune --force");
    member.sees_joining("a prune", || operator.type_in(&commands_in(file)));
    let container = operator.type_in("docker ps --quiet");
    assert_has_timers(docker.pid(container.trim()));
}

#[test]
fn running_container_is_replaced_or_connected() {
    let lab = Lab::new(2);
    let identities = Identity::all(2, Family::V4, &[Family::V4]);
    let member = Member::start(&lab, &identities);
    let mut operator = Operator::with_service(lab.machine(1), &identities);
    let docker = docker(lab.machine(1));
    operator.type_in(block("## The network driver"));

    operator
        .type_in("docker run --detach --name alertmanager --publish 9093:9093 prom/alertmanager");
    add_silence(lab.machine(1));
    operator.type_in(&create(PUBLISHED, IMAGE));
    operator.type_in(block("create the network yourself"));
    member.sees_joining("a replacement", || operator.type_in(block("swap them")));
    assert_has_timers(docker.pid("alertmanager"));
    assert_has_silence(lab.machine(1));
    let sources = operator.type_in("docker inspect -f '{{.HostConfig.VolumesFrom}}' alertmanager");
    assert!(!sources.contains("alertmanager"), "Docker 20.10 would hang at its next start");
    operator.type_in("docker stop alertmanager; docker rm alertmanager");

    operator.type_in(&first_container(PUBLISHED, IMAGE).replace("--wait=30 ", ""));
    wait_until_alone(lab.machine(1));
    let pid = docker.pid("alertmanager");
    member.sees_joining("docker network connect", || {
        operator.type_in("docker network connect gossip alertmanager")
    });
    assert_eq!(docker.pid("alertmanager"), pid);
    assert_has_timers(pid);
    member.sees_joining("docker restart", || operator.type_in("docker restart alertmanager"));
}

#[test]
fn page_leads_to_a_member_in_a_named_container_of_docker() {
    let lab = Lab::new(2);
    let identities = Identity::all(2, Family::V4, &[Family::V4]);
    let member = Member::start(&lab, &identities);
    let mut operator = Operator::with_service(lab.machine(1), &identities);
    let docker = docker(lab.machine(1));
    operator.type_in(block("## 4. Move each member"));
    operator.type_in(block("### Tell hushwire the container"));
    let commands = first_container(PUBLISHED, IMAGE);
    member.sees_joining("docker start", || operator.type_in(&commands));
    member.sees_joining("docker restart", || operator.type_in("docker restart alertmanager"));
    assert_has_timers(docker.pid("alertmanager"));
}

#[test]
fn page_leads_to_a_member_in_a_named_container_of_podman() {
    let lab = Lab::new(2);
    let machine = lab.machine(1);
    let identities = Identity::all(2, Family::V4, &[Family::V4]);
    let member = Member::start(&lab, &identities);
    let mut operator = Operator::with_service(machine, &identities);
    let podman = Podman::with_images(machine, &[ALERTMANAGER]);
    podman.run(&["tag", ALERTMANAGER, "docker.io/prom/alertmanager"]);
    let _socket = podman.serve();
    let file = shared_file(block("## podman and Swarm"), &identities);
    operator.write("/etc/hushwire/hushwire.toml", &file);
    operator.type_in(block("## 4. Move each member"));
    operator.type_in(block("### Tell hushwire the container"));
    let commands = first_container(PUBLISHED, "docker.io/prom/alertmanager");
    let commands = commands.replace("docker ", &format!("{} ", podman.path("podman")));
    member.sees_joining("podman start", || operator.type_in(&commands));
    member.sees_joining("podman restart", || podman.run(&["restart", "alertmanager"]));
    assert_has_timers(podman.pid("alertmanager"));
}
