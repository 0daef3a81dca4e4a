//! An operator who types the commands of a page on a machine. The files that they write never reach
//! the host.

use std::fs;
use std::path::Path;

use crate::support::alertmanager::CONFIGURATION;
use crate::support::docker::static_binary;
use crate::support::guides::block;
use crate::support::machine::Machine;
use crate::support::process::Process;
use crate::support::tunnel::{Identity, Tunnel, shared_file};
use crate::support::{seconds, wait_for};

/// The working directory, whose name Compose gives to its project.
const HOME: &str = "/run/monitoring";

/// Gives the machine its own files, without those of a hushwire on the host.
const ISOLATE: &str = r#"
for directory in etc usr opt var/lib; do
  mkdir -p /run/files/$directory /run/scratch/$directory
  mount -t overlay "$directory" -o \
    "lowerdir=/$directory,upperdir=/run/files/$directory,workdir=/run/scratch/$directory" "/$directory"
done
rm -rf /etc/hushwire /opt/hushwire /var/lib/hushwire /usr/bin/hushwire /usr/local/bin/hushwire
mkdir "$0"
"#;

/// Installs hushwire, with a key and a configuration.
const INSTALL: &str = r#"
PREFIX=/usr BINARY=$1 "$2/scripts/install.sh"
rm -rf /etc/hushwire
cp -r "$3" /etc/hushwire
"#;

/// Prints the command of the service.
const COMMAND: &str = "cat /usr/lib/systemd/system/hushwire.service /etc/systemd/system/hushwire.service.d/*.conf \
                       2>/dev/null | sed -n 's/^ExecStart=//p' | tail -n 1";

pub(crate) struct Operator<'lab> {
    machine: &'lab Machine,
    service: Option<Process>,
}

impl<'lab> Operator<'lab> {
    /// Prepares a machine that has no hushwire. Start Docker afterwards.
    pub(crate) fn new(machine: &'lab Machine) -> Self {
        machine.run("sh", &["-ec", ISOLATE, HOME]);
        let this = Self { machine, service: None };
        // The Compose files mount it.
        this.type_line(&block("block:config-directory"));
        this.write("alertmanager/alertmanager.yml", CONFIGURATION);
        this.type_line("chmod 644 alertmanager/alertmanager.yml");
        this
    }

    /// Prepares a machine on which hushwire runs as the first of these identities.
    pub(crate) fn with_service(machine: &'lab Machine, identities: &[Identity]) -> Self {
        let mut this = Self::new(machine);
        let files = Tunnel::write_files(&identities[0], &shared_file("", identities));
        let (source, files) = (env!("CARGO_MANIFEST_DIR"), files.path().display().to_string());
        machine.run("sh", &["-ec", INSTALL, "sh", static_binary(), source, &files]);
        this.restart_service();
        this
    }

    /// Runs the commands of a code block, and returns their output. systemd does not run here.
    #[track_caller]
    pub(crate) fn type_in(&mut self, block: &str) -> String {
        let mut output = String::new();
        for command in block.replace("\\\n", " ").replace("&&\n", "&& ").lines() {
            if command == "systemctl restart hushwire" {
                self.restart_service();
            } else {
                output += &self.type_line(command);
            }
        }
        output
    }

    /// Runs one command, which may have several lines, and returns its output.
    #[track_caller]
    pub(crate) fn type_line(&self, command: &str) -> String {
        self.machine.run("sh", &["-ec", &script(command)])
    }

    /// Creates this machine's key as the guide does for machine1, and returns what that prints.
    #[track_caller]
    pub(crate) fn create_key(&self) -> String {
        self.machine.run("install", &[static_binary(), "/usr/local/bin/hushwire"]);
        self.type_line(&block("block:init-first"))
    }

    /// Repeats a command until it succeeds.
    #[track_caller]
    pub(crate) fn retry(&self, command: &str) {
        wait_for(&format!("`{}` to succeed", command.trim()), seconds(60), || {
            let output = self.machine.attempt("sh", &["-ec", &script(command)]);
            println!("{}", String::from_utf8_lossy(&output.stdout));
            output.status.success().then_some(())
        });
    }

    /// Writes a file. A relative path is in the working directory.
    #[track_caller]
    pub(crate) fn write(&self, path: &str, text: &str) {
        let path = Path::new(HOME).join(path);
        let path = format!("/proc/{}/root{}", self.machine.pid(), path.display());
        fs::write(path, text).expect("cannot write a file");
    }

    /// Starts hushwire as its unit says.
    fn restart_service(&mut self) {
        if let Some(mut service) = self.service.take() {
            service.terminate(seconds(20));
        }
        let command = self.machine.run("sh", &["-c", COMMAND]);
        self.service = Some(self.machine.start("sh", &["-c", &script(&format!("exec {command}"))]));
        wait_for("hushwire to answer", seconds(20), || {
            let status = self.machine.attempt("sh", &["-c", &script("hushwire status")]);
            status.status.success().then_some(())
        });
    }
}

/// Adapts a command to Debian's Compose and to a shell without a terminal.
fn script(command: &str) -> String {
    let command = command.replace("docker compose exec", "docker compose exec -T");
    let command = command.replace("docker compose", "docker-compose");
    format!(
        "cd {HOME}; HOME={HOME}; unset STATE_DIRECTORY; export DOCKER_HOST=unix:///run/docker.sock; {command}"
    )
}
