//! Runs podman on a machine.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use crate::support::Scratch;
use crate::support::docker::Docker;
use crate::support::machine::Machine;
use crate::support::process::{Process, need};

/// Settings of podman for a namespace without systemd, with limits that every host allows.
const SETTINGS: &str = "[containers]\ndefault_ulimits = [\"nofile=1024:1024\", \"nproc=4096:4096\"]\n\
    [engine]\nruntime = \"runc\"\ncgroup_manager = \"cgroupfs\"\nevents_logger = \"file\"\n";

/// podman with its own data. The shipped script finds a wrapper for it first in `PATH`.
pub(crate) struct Podman<'lab> {
    machine: &'lab Machine,
    pub(crate) scratch: Scratch,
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
