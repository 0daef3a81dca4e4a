//! The pod of config/pod/podman: Alertmanager and hushwire share the pod's network namespace.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use crate::support::alertmanager::{Alertmanager, members};
use crate::support::docker::{ALERTMANAGER, Docker};
use crate::support::lab::{Family, Lab};
use crate::support::machine::Machine;
use crate::support::process::need;
use crate::support::tunnel::{Identity, Tunnel, shared_file};
use crate::support::{Scratch, seconds, wait_for};
use crate::{MissingKey, wait_until_alone};

/// Settings of podman for a namespace without systemd, with limits that every host allows.
const SETTINGS: &str = "[containers]\ndefault_ulimits = [\"nofile=1024:1024\", \"nproc=4096:4096\"]\n\
    [engine]\nruntime = \"runc\"\ncgroup_manager = \"cgroupfs\"\nevents_logger = \"file\"\n";

/// podman with its own data. The shipped script finds a wrapper for it first in `PATH`.
pub(crate) struct Podman<'lab> {
    machine: &'lab Machine,
    scratch: Scratch,
}

impl<'lab> Podman<'lab> {
    fn new(machine: &'lab Machine) -> Self {
        for program in ["podman", "runc", "catatonit"] {
            need(program);
        }
        let this = Self { machine, scratch: Scratch::new("podman") };
        let path = |name: &str| this.path(name);
        fs::write(path("settings"), SETTINGS).expect("cannot write a file");
        // podman allows at most 50 characters for this path. /run belongs to the machine.
        let wrapper = format!(
            "#!/bin/sh\nCONTAINERS_CONF={} exec /usr/bin/podman --root {} --runroot /run/containers --tmpdir {} \"$@\"\n",
            path("settings"),
            path("root"),
            path("tmp"),
        );
        fs::write(path("podman"), wrapper).expect("cannot write a file");
        let executable = fs::Permissions::from_mode(0o755);
        fs::set_permissions(path("podman"), executable).expect("cannot make it executable");
        this
    }

    /// Makes images of these names with Docker, and loads them into podman.
    pub(crate) fn with_images(machine: &'lab Machine, images: &[&str]) -> Self {
        let this = Self::new(machine);
        let docker = Docker::start(machine, &[]);
        docker.alertmanager_image();
        docker.hushwire_image("localhost/hushwire");
        docker.cli(&[&["save", "--output", &this.path("images.tar")][..], images].concat());
        drop(docker);
        this.run(&["load", "--input", &this.path("images.tar")]);
        this
    }

    pub(crate) fn path(&self, name: &str) -> String {
        self.scratch.path().join(name).display().to_string()
    }

    #[track_caller]
    pub(crate) fn run(&self, arguments: &[&str]) -> String {
        self.machine.run(&self.path("podman"), arguments)
    }
}

impl Drop for Podman<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for container in ["hushwire", "alertmanager-app"] {
                let output = self.machine.attempt(&self.path("podman"), &["logs", container]);
                eprintln!("--- {container}:\n{}", String::from_utf8_lossy(&output.stderr));
            }
        }
        self.machine.attempt(&self.path("podman"), &["pod", "rm", "--force", "--all"]);
        self.machine.attempt(&self.path("podman"), &["rm", "--force", "--all"]);
    }
}

#[test]
fn pod_starts_without_a_key_and_rejoins_after_restarts_and_a_boot() {
    let lab = Lab::new(2);
    let machine = lab.machine(1);
    let podman = Podman::with_images(machine, &[ALERTMANAGER, "localhost/hushwire"]);
    podman.run(&["tag", ALERTMANAGER, "docker.io/prom/alertmanager"]);

    let identities = Identity::all(2, Family::V4, &[Family::V4]);
    let file = shared_file("", &identities);
    let files = Tunnel::write_files(&identities[0], &file);
    let mut tunnel = Tunnel::start(lab.machine(2), &identities[1], &file);
    tunnel.wait_until_attached();
    let member = Alertmanager::start(lab.machine(2), &tunnel.alertmanager_flags());

    // Run the shipped script with another directory for key and configuration.
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("config/pod/podman/pod.sh");
    let script = fs::read_to_string(script).expect("it is shipped");
    let (here, there) = ("/etc/hushwire:/etc/hushwire", files.path().display());
    assert!(script.contains(here));
    let script = script.replace(here, &format!("{there}:/etc/hushwire"));
    fs::write(podman.path("pod.sh"), script).expect("cannot write a file");
    let path = format!("PATH={}:/usr/sbin:/usr/bin:/sbin:/bin", podman.scratch.path().display());
    let key = MissingKey::new(files.path());
    machine.run("env", &[&path, "sh", &podman.path("pod.sh")]);
    wait_until_alone(machine);
    key.restore();
    member.wait_for_members(&members(2, Family::V4), seconds(40));

    for container in ["alertmanager-app", "hushwire"] {
        podman.run(&["restart", "--time", "2", container]);
        let ping = ["-n", "-c", "1", "-W", "1", "10.99.0.1"];
        wait_for("an echo", seconds(20), || {
            lab.machine(2).attempt("ping", &ping).status.success().then_some(())
        });
        member.wait_for_members(&members(2, Family::V4), seconds(40));
    }

    let joined = || member.metric("alertmanager_cluster_peers_joined_total");
    let before = joined();
    podman.run(&["pod", "stop", "--time", "2", "alertmanager"]);
    // podman-restart.service runs this at boot.
    podman.run(&["start", "--all", "--filter", "restart-policy=always"]);
    wait_for("a member to join after a boot", seconds(40), || (joined() > before).then_some(()));
}
