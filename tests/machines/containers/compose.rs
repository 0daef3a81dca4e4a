//! The sidecar's Compose file and its guide's commands, on a machine without the package.

use crate::operator::Operator;
use crate::support::docker::{ALERTMANAGER, Docker};
use crate::support::guides::block;
use crate::support::lab::{Family, Lab};
use crate::support::seconds;
use crate::support::tunnel::{Identity, Tunnel, shared_file};
use crate::{Member, add_silence, assert_has_silence, assert_has_timers, wait_until_alone};

const ISOLATED: &str = include_str!("../../../config/pod/alertmanager-owns.yml");

/// The command that starts a new project.
const UP: &str = "docker compose up --detach";

/// machine1 with a key and a configuration, with a Compose file.
struct Host<'lab> {
    docker: Docker<'lab>,
    operator: Operator<'lab>,
}

impl<'lab> Host<'lab> {
    /// Returns the host, and the member on machine2 that has the same configuration.
    fn prepare(lab: &'lab Lab, compose_file: &str) -> (Self, Member<'lab>) {
        let operator = Operator::new(lab.machine(1));
        let docker = Docker::start(lab.machine(1), &[]);
        docker.alertmanager_image();
        docker.cli(&["tag", ALERTMANAGER, "prom/alertmanager"]);
        let context = concat!(env!("CARGO_MANIFEST_DIR"), "/target/image");
        docker.cli(&["build", "--tag", "hushwire", context]);

        let printed = operator.create_key();
        let other = [Identity::new(2, Family::V4, &[Family::V4])];
        let file = shared_file(&printed, &other);
        operator.write("/etc/hushwire/hushwire.toml", &file);
        operator.write("compose.yml", compose_file);
        (Self { docker, operator }, Member::start_with(lab, &other[0], &file))
    }

    #[track_caller]
    fn up(&mut self) {
        self.operator.type_in(UP);
    }

    /// Types the guide's commands that deploy a change.
    #[track_caller]
    fn deploy(&mut self) {
        self.operator.type_in(&block("block:sidecar-deploy"));
    }

    /// Runs a command of Docker, such as `restart`, for the container of one service.
    #[track_caller]
    fn run(&self, command: &str, service: &str) {
        self.docker.cli(&[command, &self.container(service)]);
    }

    #[track_caller]
    fn pid(&self, service: &str) -> Option<u32> {
        self.docker.pid(&self.container(service))
    }

    #[track_caller]
    fn container(&self, service: &str) -> String {
        let label = format!("label=com.docker.compose.service={service}");
        self.docker.cli(&["ps", "--all", "--quiet", "--filter", &label])
    }

    /// Gives Alertmanager's image another id, as a pull does.
    fn pull_alertmanager(&self) {
        self.docker.alertmanager_image();
        self.docker.cli(&["tag", ALERTMANAGER, "prom/alertmanager"]);
    }
}

#[test]
fn sidecar_follows_its_alertmanager_into_a_new_namespace() {
    let lab = Lab::new(2);
    let (mut host, member) = Host::prepare(&lab, ISOLATED);
    member.sees_joining("docker compose up", || host.up());
    member.sees_joining("a restart of Alertmanager", || host.run("restart", "alertmanager"));
    assert_has_timers(host.pid("alertmanager"));

    let before = member.losses();
    member.sees_staying(&lab, "a restart of the sidecar", || host.run("restart", "hushwire"));
    // Longer than memberlist needs to declare a silent member dead.
    std::thread::sleep(seconds(5));
    assert_eq!(member.losses(), before);
}

#[test]
fn page_upgrades_and_repairs_the_sidecar() {
    let lab = Lab::new(2);
    let (mut host, member) = Host::prepare(&lab, ISOLATED);
    member.sees_joining("docker compose up", || host.up());
    add_silence(lab.machine(1));
    host.pull_alertmanager();
    member.sees_joining("an upgrade", || host.deploy());

    host.operator.type_in("docker compose up --detach --force-recreate --no-deps alertmanager");
    wait_until_alone(lab.machine(1));
    member.sees_joining("a new container of Alertmanager", || host.deploy());

    member.sees_joining("a reboot", || {
        host.docker.stop();
        host.docker.start_again();
        host.deploy();
    });
    assert_has_timers(host.pid("alertmanager"));

    // Without a peer, the silence can come only from the volume.
    drop(member);
    host.operator.type_in("docker compose down");
    host.up();
    assert_has_silence(lab.machine(1));
}

/// Without a data volume, the storage is in the image's anonymous volume.
#[test]
fn silences_survive_the_replacement_of_a_file_without_a_data_volume() {
    let lab = Lab::new(2);
    let old_file = ISOLATED.replace("      - data:/alertmanager\n", "");
    assert_ne!(old_file, ISOLATED);
    let (mut host, member) = Host::prepare(&lab, &old_file);
    // Without a peer, the silence can come only from the volume.
    drop(member);
    host.deploy();
    add_silence(lab.machine(1));
    let before = host.container("alertmanager");
    host.operator.write("compose.yml", &ISOLATED.replace("data:/alertmanager", "/alertmanager"));
    host.deploy();
    assert_ne!(host.container("alertmanager"), before);
    assert_has_silence(lab.machine(1));
}

#[test]
fn alertmanager_starts_without_a_key_and_joins_after_the_fix() {
    let lab = Lab::new(2);
    let (mut host, member) = Host::prepare(&lab, ISOLATED);
    host.operator.type_in("mv /etc/hushwire/private.key .");
    host.up();
    wait_until_alone(lab.machine(1));
    // A waiting sidecar must follow it into the new namespace.
    host.run("restart", "alertmanager");
    wait_until_alone(lab.machine(1));
    member.sees_joining("the key is there", || {
        host.operator.type_in("mv private.key /etc/hushwire/")
    });
}

#[test]
fn missing_device_or_capability_is_one_clear_error() {
    let lab = Lab::new(1);
    let identities = Identity::all(1, Family::V4, &[Family::V4]);
    let files = Tunnel::write_files(&identities[0], &shared_file("", &identities));
    let docker = Docker::start(lab.machine(1), &[]);
    docker.hushwire_image("hushwire");
    let volume = format!("{}:/etc/hushwire:ro", files.path().display());
    let tun: &[&str] = &["--device", "/dev/net/tun"];
    let right: &[&str] = &["--cap-add", "NET_ADMIN"];
    for (given, expected) in [(tun, "NET_ADMIN"), (right, "/dev/net/tun")] {
        let common = ["run", "--rm", "--cap-drop", "ALL", "--volume", &volume];
        let ended = docker.attempt(&[&common[..], given, &["hushwire"]].concat());
        let said = String::from_utf8_lossy(&ended.stderr).into_owned();
        let errors: Vec<_> = said.lines().filter(|line| line.starts_with("hushwire: ")).collect();
        assert_eq!((ended.status.code(), errors.len()), (Some(1), 1), "{said}");
        assert!(errors[0].contains(expected), "{said}");
    }
}
