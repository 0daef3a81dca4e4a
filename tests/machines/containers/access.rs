//! A service gets the lines of the `run` guide, and its Alertmanager keeps user, flags and files.

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::os::unix::fs::symlink;
use std::sync::mpsc::{self, Receiver};
use std::thread;

use crate::operator::Operator;
use crate::support::docker::{ALERTMANAGER, Docker};
use crate::support::guides::block;
use crate::support::lab::Lab;
use crate::support::{Scratch, seconds};
use crate::{add_silence, assert_has_silence, request};

const RECEIVER: &str = "192.0.2.1:9099";
const CONFIGURATION: &str = "route: {receiver: pager, group_by: [alertname], group_wait: 0s}
receivers:
  - name: pager
    webhook_configs:
      - url: http://192.0.2.1:9099
        http_config: {authorization: {credentials_file: /run/secrets/token}}
";
const DAC_OVERRIDE: u64 = 1 << 1;

#[test]
fn root_keeps_the_files_of_another_user() {
    let service = "user: root, \
        volumes: ['./alertmanager/alertmanager.yml:/etc/alertmanager/alertmanager.yml:ro', './state:/alertmanager', SECRETS]";
    let files = "chown 1000:1000 secrets/token state; chmod 600 secrets/token; chmod 700 state";
    assert_eq!(capabilities_after_move("", service, files), DAC_OVERRIDE);
}

#[test]
fn user_keeps_its_own_and_its_added_groups() {
    let service = "user: '1000:1000', group_add: ['2000'], \
        command: [--config.file=/am.yml, --storage.path=/state], \
        volumes: ['./alertmanager/alertmanager.yml:/am.yml:ro', './state:/state', SECRETS]";
    let files =
        "chown :1000 secrets/token; chmod 640 secrets/token; chown :2000 state; chmod 770 state";
    assert_eq!(capabilities_after_move("", service, files), 0);
}

#[test]
fn read_only_image_keeps_its_user_its_paths_and_its_secrets() {
    let image = r#"COPY --from=alertmanager /bin/alertmanager /opt/am/bin/
        USER 1001
        ENTRYPOINT ["/opt/am/bin/alertmanager"]
        CMD ["--config.file=/opt/am/conf.yml", "--storage.path=/opt/am/data"]"#;
    let service = "read_only: true, cap_drop: [ALL], \
        volumes: ['./alertmanager/alertmanager.yml:/opt/am/conf.yml:ro', './state:/opt/am/data', SECRETS]";
    let files = "chown 1001 secrets/token; chmod 600 secrets/token; chmod 770 state";
    assert_eq!(capabilities_after_move(image, service, files), 0);
}

/// Deploys a service before and after the guide's change, and returns Alertmanager's capabilities
/// afterwards. `image` has lines of a Dockerfile, and the commands `files` protect the token and
/// the storage.
#[track_caller]
fn capabilities_after_move(image: &str, service: &str, files: &str) -> u64 {
    let lab = Lab::new(1);
    let machine = lab.machine(1);
    let mut operator = Operator::new(machine);
    let docker = Docker::start(machine, &[]);
    build_image(&docker, image);
    let token = token_of_first_page(machine.listen(RECEIVER).expect("the port is free"));

    let service = service.replace("SECRETS", "'./secrets:/run/secrets:ro'");
    let file =
        format!("services: {{alertmanager: {{image: service, ports: ['9093:9093'], {service}}}}}");
    operator.write("compose.yml", &file);
    operator.write("alertmanager/alertmanager.yml", CONFIGURATION);
    operator.type_in(&format!("mkdir secrets state; printf made-up >secrets/token; {files}"));
    operator.type_in(&block("block:docker-deploy"));
    add_silence(machine);
    let before = Identity::of(&docker);

    let shared = operator.create_key();
    operator.write("/etc/hushwire/hushwire.toml", &shared);
    let inspected = operator.type_line(&block("block:run-inspect"));
    operator
        .write("compose.override.yml", &printed_change(&inspected, service.contains("command:")));
    operator.type_in(&block("block:docker-deploy"));
    operator.retry("docker compose exec alertmanager hushwire wait");
    operator
        .retry(&format!("{} | grep 'it can write its storage'", block("block:run-doctor").trim()));

    request(machine, "GET", "/-/ready", "");
    let after = Identity::of(&docker);
    assert_eq!(
        (&after.uid, &after.groups, &after.command),
        (&before.uid, &before.groups, &before.command)
    );
    operator.type_in(&block("block:docker-test-alert"));
    assert_eq!(token.recv_timeout(seconds(90)).expect("a page"), "Bearer made-up");

    // The silence of the old container must be there, and the new one must save it again.
    assert_has_silence(machine);
    operator.type_in("rm state/silences; docker compose restart alertmanager");
    request(machine, "GET", "/-/ready", "");
    assert_has_silence(machine);
    after.capabilities
}

/// Applies the guide's rules to its lines, and returns them for Compose to merge into the service.
fn printed_change(inspected: &str, has_command: bool) -> String {
    let field = |name| inspected.lines().find_map(|line| line.strip_prefix(name)).expect(name);
    let user = Some(field("user: ").trim_matches('"')).filter(|user| !user.is_empty());

    let mut lines = String::new();
    for line in block("block:run-change").lines() {
        lines += &format!("{}\n", &line[1..]);
        if line.ends_with("  alertmanager:") && !has_command {
            lines += &format!("    command: {}\n", field("command: "));
        }
    }
    let binary = field("entrypoint: ").trim_matches(['[', ']']);
    lines.replace("nobody", user.unwrap_or("root")).replace("/bin/alertmanager", binary)
}

/// Builds the image `service` from the stock one. It has root's account, and `/var/run` as a link.
fn build_image(docker: &Docker<'_>, changes: &str) {
    let scratch = Scratch::new("context");
    let path = |name| scratch.path().join(name);
    for directory in ["root/etc", "root/run", "root/var"] {
        fs::create_dir_all(path(directory)).expect("cannot make a directory");
    }
    symlink("/run", path("root/var/run")).expect("cannot make a link");
    for (name, text) in [
        ("root/etc/passwd", "root:x:0:0::/root:\n"),
        ("root/etc/group", "root:x:0:\nwheel:x:10:root\n"),
        ("Dockerfile", &format!("FROM {ALERTMANAGER}\nCOPY root/ /\n{changes}")),
    ] {
        fs::write(path(name), text).expect("cannot write a file");
    }
    docker.alertmanager_image();
    docker.cli(&["build", "--tag", "service", &scratch.path().display().to_string()]);
}

/// The ids and the command of the container's Alertmanager, as the kernel shows them.
struct Identity {
    uid: String,
    groups: BTreeSet<String>,
    /// The binary and its flags, without the cluster flags that the launcher adds.
    command: Vec<String>,
    capabilities: u64,
}

impl Identity {
    #[track_caller]
    fn of(docker: &Docker<'_>) -> Self {
        let processes = docker.cli(&["top", &docker.cli(&["ps", "--quiet"]), "-eo", "pid,comm"]);
        let pid = processes.lines().find_map(|line| line.strip_suffix("alertmanager"));
        let pid = pid.expect("Alertmanager runs").trim();
        let read = |name| fs::read_to_string(format!("/proc/{pid}/{name}")).expect("it still runs");

        let status = read("status");
        let field = |name| status.lines().find_map(|line| line.strip_prefix(name)).expect(name);
        let groups = field("Gid:").split_whitespace().chain(field("Groups:").split_whitespace());
        let command = read("cmdline");
        let command = command.split('\0').filter(|word| !word.starts_with("--cluster."));
        Self {
            uid: field("Uid:").to_owned(),
            groups: groups.map(String::from).collect(),
            command: command.map(String::from).collect(),
            capabilities: u64::from_str_radix(field("CapPrm:").trim(), 16).expect("a bit mask"),
        }
    }
}

/// Returns the header `Authorization` of the first page.
fn token_of_first_page(listener: TcpListener) -> Receiver<String> {
    let (sender, receiver) = mpsc::channel();
    thread::spawn(move || {
        let (client, _) = listener.accept().expect("a connection");
        let mut lines = BufReader::new(client).lines().map_while(Result::ok);
        let token = lines.find_map(|line| Some(line.strip_prefix("Authorization: ")?.to_owned()));
        sender.send(token.unwrap_or_default())
    });
    receiver
}
