//! The pod of config/pod/podman: Alertmanager and hushwire share the pod's network namespace.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use crate::operator::Operator;
use crate::support::alertmanager::members;
use crate::support::docker::{ALERTMANAGER, Docker};
use crate::support::guides::block;
use crate::support::lab::{Family, Lab};
use crate::support::machine::Machine;
use crate::support::process::{Process, need};
use crate::support::tunnel::{Identity, shared_file};
use crate::support::{Scratch, seconds, wait_for};
use crate::{Member, add_silence, assert_has_silence, assert_has_timers, wait_until_alone};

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

    /// Serves podman's API, as podman.socket does.
    pub(crate) fn serve(&self) -> Process {
        self.machine.run("mkdir", &["-p", "/run/podman"]);
        let service = ["system", "service", "--time", "0", "unix:///run/podman/podman.sock"];
        self.machine.start(&self.path("podman"), &service)
    }

    /// Returns the process id of a container's first process; none if the container does not run.
    #[track_caller]
    pub(crate) fn pid(&self, container: &str) -> Option<u32> {
        let pid = self.run(&["container", "inspect", "--format", "{{.State.Pid}}", container]);
        pid.trim().parse().ok().filter(|pid| *pid != 0)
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
    let mut operator = Operator::new(machine);
    let podman = Podman::with_images(machine, &[ALERTMANAGER, "localhost/hushwire"]);
    podman.run(&["tag", ALERTMANAGER, "docker.io/prom/alertmanager"]);

    let other = [Identity::new(2, Family::V4, &[Family::V4])];
    let file = shared_file(&operator.create_sidecar_key(&podman.path("podman")), &other);
    operator.write("/etc/hushwire/hushwire.toml", &file);
    let member = Member::start_with(&lab, &other[0], &file);

    operator.write("pod.sh", include_str!("../../config/pod/podman/pod.sh"));
    operator.type_in("mv /etc/hushwire/private.key .");
    operator.type_in(&format!("PATH={}:$PATH sh pod.sh", podman.scratch.path().display()));
    wait_until_alone(machine);
    member.sees_joining("the key is there", || operator.type_in("mv private.key /etc/hushwire/"));
    assert_has_timers(podman.pid("alertmanager-app"));

    for container in ["alertmanager-app", "hushwire"] {
        podman.run(&["restart", container]);
        let ping = ["-n", "-c", "1", "-W", "1", "10.99.0.1"];
        wait_for("an echo", seconds(20), || {
            lab.machine(2).attempt("ping", &ping).status.success().then_some(())
        });
        member.alertmanager.wait_for_members(&members(2, Family::V4), seconds(40));
    }

    podman.run(&["pod", "stop", "alertmanager"]);
    // podman-restart.service runs this at boot.
    member.sees_joining("a boot", || {
        podman.run(&["start", "--all", "--filter", "restart-policy=always"])
    });
}

#[test]
fn silences_survive_the_replacement_of_a_pod_with_an_anonymous_volume() {
    let lab = Lab::new(1);
    let machine = lab.machine(1);
    let mut operator = Operator::new(machine);
    let podman = Podman::with_images(machine, &[ALERTMANAGER, "localhost/hushwire"]);
    podman.run(&["tag", ALERTMANAGER, "docker.io/prom/alertmanager"]);
    let mut type_in = |commands: &str| {
        let path = podman.scratch.path().display();
        operator.write("commands.sh", commands);
        operator.type_in(&format!("PATH={path}:$PATH sh -e commands.sh"));
    };
    let script = include_str!("../../config/pod/podman/pod.sh");
    let old_script = script.replace("--volume alertmanager:/alertmanager", "");
    assert_ne!(old_script, script);
    type_in("mkdir /etc/hushwire");
    type_in(&old_script);
    add_silence(machine);

    type_in(&block("block:pod-copy-storage"));
    // The second replacement needs no copy.
    for _ in 0..2 {
        podman.run(&["pod", "rm", "--force", "alertmanager"]);
        type_in(script);
        assert_has_silence(machine);
    }
}
