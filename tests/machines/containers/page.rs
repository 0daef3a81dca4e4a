//! The commands and files of the Docker guide, as printed. `attach` needs systemd, and
//! is in tests/boot.

use crate::operator::Operator;
use crate::podman::Podman;
use crate::support::docker::{ALERTMANAGER, Docker};
use crate::support::guides::block;
use crate::support::lab::{Family, Lab};
use crate::support::machine::Machine;
use crate::support::tunnel::{Identity, shared_file};
use crate::{Member, assert_has_timers};

const IMAGE: &str = "prom/alertmanager";
const START: &str = "docker start alertmanager";
/// What `hushwire attach docker:alertmanager` does on a machine with systemd.
const ATTACH_BY_HAND: &str = "hushwire install-launcher /opt/hushwire
echo docker:alertmanager > /etc/hushwire/hushwire.netns
install -D -m 644 -t /etc/systemd/system/hushwire.service.d \\
    /usr/share/hushwire/examples/hushwire.service.d/container.conf
systemctl restart hushwire";

/// Returns the command that creates a container with the launcher.
fn create(image: &str) -> String {
    format!(
        "docker create --name alertmanager --publish 9093:9093 --restart always \
         --stop-signal SIGTERM --stop-timeout 30 \
         --volume /opt/hushwire:/opt/hushwire:ro --volume /var/lib/hushwire:/var/lib/hushwire:ro \
         --entrypoint /opt/hushwire/hushwire {image} exec --wait=30 -- /bin/alertmanager \
         --config.file=/etc/alertmanager/alertmanager.yml --storage.path=/alertmanager\n"
    )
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
fn compose_file_leads_to_a_member_on_the_host_network() {
    let lab = Lab::new(2);
    let identities = Identity::all(2, Family::V4, &[Family::V4]);
    let member = Member::start(&lab, &identities);
    let mut operator = Operator::with_service(lab.machine(1), &identities);
    let docker = docker(lab.machine(1));
    let file = include_str!("../../../config/docker/compose.yml");
    operator.write("compose.yml", file);
    member.sees_joining("docker compose up", || operator.type_in(&commands_in(file)));
    let container = operator.type_in("docker ps --quiet");
    assert_has_timers(docker.pid(container.trim()));
}

#[test]
fn page_leads_to_a_member_in_a_named_container_of_docker() {
    let lab = Lab::new(2);
    let identities = Identity::all(2, Family::V4, &[Family::V4]);
    let member = Member::start(&lab, &identities);
    let mut operator = Operator::with_service(lab.machine(1), &identities);
    let docker = docker(lab.machine(1));
    operator.type_in(ATTACH_BY_HAND);
    let commands = create(IMAGE) + START;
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
    let file = shared_file(&block("block:podman-socket"), &identities);
    operator.write("/etc/hushwire/hushwire.toml", &file);
    operator.type_in(ATTACH_BY_HAND);
    let commands = create("docker.io/prom/alertmanager") + START;
    let commands = commands.replace("docker ", &format!("{} ", podman.path("podman")));
    member.sees_joining("podman start", || operator.type_in(&commands));
    member.sees_joining("podman restart", || podman.run(&["restart", "alertmanager"]));
    assert_has_timers(podman.pid("alertmanager"));
    // This takes podman's report of the container's definition.
    operator
        .retry("hushwire doctor | grep 'container alertmanager has its storage in an anonymous'");
}
