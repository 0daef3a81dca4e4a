//! The commands of config/docker/README.md, as typed. scripts/boot_attach.sh types its first block, which needs the static
//! binary.

use std::net::SocketAddr;

use crate::Member;
use crate::support::docker::{ALERTMANAGER, Docker};
use crate::support::lab::{Family, Lab};
use crate::support::machine::Machine;
use crate::support::process::Process;
use crate::support::tunnel::{HUSHWIRE, Identity, Tunnel, shared_file};
use crate::support::{http, seconds, wait_for};

const PAGE: &str = include_str!("../../config/docker/README.md");

/// Installs hushwire. The machine sees the files below /etc and /usr, and the host does not.
const INSTALL: &str = r#"
for directory in etc usr; do
  mkdir -p /run/files/$directory /run/scratch/$directory
  mount -t overlay "$directory" -o \
    "lowerdir=/$directory,upperdir=/run/files/$directory,workdir=/run/scratch/$directory" "/$directory"
done
PREFIX=/usr BINARY=$1 "$2/scripts/install.sh"
# The host may have files of its own there.
rm -rf /etc/hushwire
cp -r "$3" /etc/hushwire
"#;

/// Prints the command of the service.
const COMMAND: &str = "cat /usr/lib/systemd/system/hushwire.service /etc/systemd/system/hushwire.service.d/*.conf \
                       2>/dev/null | sed -n 's/^ExecStart=//p' | tail -n 1";

/// A machine with hushwire and Docker, on which an operator follows the page.
struct Operator<'lab> {
    machine: &'lab Machine,
    service: Option<Process>,
}

impl<'lab> Operator<'lab> {
    fn new(machine: &'lab Machine, identities: &[Identity]) -> Self {
        let files = Tunnel::write_files(&identities[0], &shared_file("", identities));
        let (source, files) = (env!("CARGO_MANIFEST_DIR"), files.path().display().to_string());
        machine.run("sh", &["-ec", INSTALL, "sh", HUSHWIRE, source, &files]);
        let mut this = Self { machine, service: None };
        this.type_in("systemctl restart hushwire");
        this
    }

    /// Runs the commands of a code block. systemd does not run here, so hushwire starts as its unit says.
    #[track_caller]
    fn type_in(&mut self, block: &str) {
        for command in block.replace("\\\n", " ").lines() {
            match command {
                "systemctl daemon-reload" => {}
                "systemctl restart hushwire" => {
                    if let Some(mut service) = self.service.take() {
                        service.terminate(seconds(20));
                    }
                    let command = self.machine.run("sh", &["-c", COMMAND]);
                    let command = format!("exec {command}");
                    self.service = Some(self.machine.start("sh", &["-c", &command]));
                    wait_for("hushwire to answer", seconds(20), || {
                        let status = self.machine.attempt("sh", &["-c", "hushwire status"]);
                        status.status.success().then_some(())
                    });
                }
                _ => drop(self.machine.run("sh", &["-ec", command])),
            }
        }
    }
}

/// Returns the code block after this text of the page.
fn block_after(text: &str) -> &'static str {
    let (_, rest) = PAGE.split_once(text).unwrap_or_else(|| panic!("the page has no {text:?}"));
    let (_, rest) = rest.split_once("\n```sh\n").expect("a code block follows");
    rest.split_once("```").expect("it ends").0
}

fn docker(machine: &Machine) -> Docker<'_> {
    let docker = Docker::start(machine, &[]);
    docker.alertmanager_image();
    docker.cli(&["tag", ALERTMANAGER, "prom/alertmanager"]);
    docker
}

#[test]
fn drop_in_makes_hushwire_the_driver_with_the_file_of_all_machines() {
    let machine = Machine::new("machine1");
    let mut operator = Operator::new(&machine, &Identity::all(2, Family::V4, &[Family::V4]));
    let has_driver = || machine.attempt("test", &["-S", "/run/docker/plugins/hushwire.sock"]);
    assert!(!has_driver().status.success());
    operator.type_in(block_after("Enable the driver first."));
    assert!(has_driver().status.success());
}

#[test]
fn page_leads_to_a_member_on_the_driver() {
    let lab = Lab::new(2);
    let identities = Identity::all(2, Family::V4, &[Family::V4]);
    let member = Member::start(&lab, &identities);
    let mut operator = Operator::new(lab.machine(1), &identities);
    let _docker = docker(lab.machine(1));
    operator.type_in(block_after("Enable the driver first."));
    member.sees_joining("docker run --network gossip", || {
        operator.type_in(block_after("Then create the network once"));
    });
}

#[test]
fn running_container_is_connected_or_replaced() {
    let lab = Lab::new(2);
    let identities = Identity::all(2, Family::V4, &[Family::V4]);
    let member = Member::start(&lab, &identities);
    let mut operator = Operator::new(lab.machine(1), &identities);
    let docker = docker(lab.machine(1));
    operator.type_in(block_after("Enable the driver first."));
    operator.type_in("docker network create -d hushwire --ipam-driver hushwire gossip");

    let nonlocal = "--sysctl net.ipv4.ip_nonlocal_bind=1";
    operator.type_in(&format!(
        "docker run --detach --name alertmanager {nonlocal} prom/alertmanager \
         --config.file=/etc/alertmanager/alertmanager.yml $(hushwire alertmanager-flags)"
    ));
    let pid = docker.pid("alertmanager");
    member.sees_joining("docker network connect", || {
        operator.type_in(block_after("## An existing container"));
    });
    assert_eq!(docker.pid("alertmanager"), pid);
    member.sees_joining("docker restart", || operator.type_in("docker restart alertmanager"));
    docker.cli(&["rm", "--force", "alertmanager"]);

    operator
        .type_in("docker run --detach --name alertmanager --publish 9093:9093 prom/alertmanager");
    let web = SocketAddr::from(([127, 0, 0, 1], 9093));
    let request = |method, body| {
        let answer = http::request(lab.machine(1), web, method, "/api/v2/silences", body).ok();
        answer.filter(|(code, _)| *code == 200).map(|(_, text)| text)
    };
    let silence = r#"{"matchers": [{"name": "a", "value": "b", "isRegex": false}], "createdBy": "t",
        "startsAt": "2020-01-01T00:00:00Z", "endsAt": "2100-01-01T00:00:00Z", "comment": "preserved"}"#;
    wait_for("a silence", seconds(20), || request("POST", silence));
    member.sees_joining("a replacement", || {
        operator.type_in(block_after("Without these flags"));
    });
    let (silences, _) = wait_for("an answer", seconds(20), || request("GET", ""));
    assert!(silences.contains("preserved"), "{silences}");
}
