//! The Compose files in `config/`: containers join the cluster, and stay in it over restarts.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;

use crate::driver::driver;
use crate::support::docker::{ALERTMANAGER, Docker};
use crate::support::lab::{Family, Lab};
use crate::support::machine::Machine;
use crate::support::tunnel::{Identity, Tunnel, shared_file};
use crate::support::{Scratch, http, seconds, wait_for};
use crate::{Member, MissingKey, wait_until_alone};

/// A Compose file of `config/`, with another directory for hushwire's key and configuration.
struct Project<'lab> {
    machine: &'lab Machine,
    files: Scratch,
}

impl<'lab> Project<'lab> {
    fn new(docker: &Docker<'lab>, name: &str, identities: &[Identity]) -> Self {
        docker.cli(&["tag", ALERTMANAGER, "prom/alertmanager"]);
        let shipped = Path::new(env!("CARGO_MANIFEST_DIR")).join("config").join(name);
        let shipped = fs::read_to_string(shipped).expect("it is shipped");
        let files = Tunnel::write_files(&identities[0], &shared_file("", identities));
        let volume = format!("{}:/etc/hushwire:", files.path().display());
        let text = shipped.replace("/etc/hushwire:/etc/hushwire:", &volume);
        fs::write(files.path().join("compose.yml"), text).expect("cannot write a file");
        Self { machine: docker.machine(), files }
    }

    #[track_caller]
    fn compose(&self, arguments: &[&str]) -> String {
        let file = self.files.path().join("compose.yml").display().to_string();
        let fixed = ["--host", "unix:///run/docker.sock", "--project-name", "t", "--file", &file];
        self.machine.run("docker-compose", &[&fixed[..], arguments].concat())
    }

    #[track_caller]
    fn up(&self) {
        self.compose(&["up", "--detach"]);
    }

    /// Restarts only the container of this service.
    #[track_caller]
    fn restart(&self, docker: &Docker<'_>, service: &str) {
        docker.cli(&["restart", self.compose(&["ps", "--quiet", service]).trim()]);
    }
}

/// Starts Docker on machine1, with both images.
fn docker(lab: &Lab) -> Docker<'_> {
    let docker = Docker::start(lab.machine(1), &[]);
    docker.alertmanager_image();
    docker.hushwire_image("hushwire");
    docker
}

#[test]
fn network_driver_serves_a_service_beside_a_bridge() {
    let lab = Lab::new(2);
    let identities = Identity::all(2, Family::V4, &[Family::V4]);
    let member = Member::start(&lab, &identities);
    let (_tunnel, docker) = driver(lab.machine(1), &identities, &[]);
    let project = Project::new(&docker, "docker/network-driver.yml", &identities);
    member.sees_joining("docker-compose up", || project.up());
    let web = SocketAddr::from(([127, 0, 0, 1], 9093));
    wait_for("the published port to answer", seconds(10), || {
        let answer = http::request(lab.machine(1), web, "GET", "/-/ready", "").ok();
        answer.filter(|(code, _)| *code == 200)
    });
    member.sees_joining("docker-compose restart", || drop(project.compose(&["restart"])));
}

#[test]
fn sidecar_follows_its_alertmanager_into_a_new_namespace() {
    let lab = Lab::new(2);
    let identities = Identity::all(2, Family::V4, &[Family::V4]);
    let member = Member::start(&lab, &identities);
    let docker = docker(&lab);
    let project = Project::new(&docker, "pod/alertmanager-owns.yml", &identities);
    member.sees_joining("docker-compose up", || project.up());
    member.sees_joining("docker restart of the Alertmanager", || {
        project.restart(&docker, "alertmanager");
    });

    let before = member.losses();
    member.sees_staying(&lab, "docker restart of the sidecar", || {
        project.restart(&docker, "hushwire");
    });
    // Longer than memberlist needs to declare a silent member dead.
    std::thread::sleep(seconds(5));
    assert_eq!(member.losses(), before);
}

#[test]
fn alertmanager_starts_without_a_key_and_joins_after_the_fix() {
    let lab = Lab::new(2);
    let identities = Identity::all(2, Family::V4, &[Family::V4]);
    let member = Member::start(&lab, &identities);
    let docker = docker(&lab);
    let project = Project::new(&docker, "pod/alertmanager-owns.yml", &identities);
    let key = MissingKey::new(project.files.path());
    project.up();
    wait_until_alone(lab.machine(1));
    // The waiting sidecar must follow it into the new namespace.
    project.restart(&docker, "alertmanager");
    wait_until_alone(lab.machine(1));
    member.sees_joining("the key is there", || key.restore());
}

#[test]
fn missing_device_or_capability_is_one_clear_error() {
    let lab = Lab::new(1);
    let identities = Identity::all(1, Family::V4, &[Family::V4]);
    let files = Tunnel::write_files(&identities[0], &shared_file("", &identities));
    let docker = docker(&lab);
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
