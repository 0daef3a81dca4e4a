//! `hushwire run` starts and stops the tunnel together with Alertmanager.
//!
//! It runs with only the capabilities of the shipped Compose file, and so do the commands beside
//! it.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, chown};
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;

use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::Pid;

use crate::support::alertmanager::{Alertmanager, CONFIGURATION, members};
use crate::support::doctor::gossip_flows;
use crate::support::lab::{Family, Lab};
use crate::support::machine::Machine;
use crate::support::process::Process;
use crate::support::tunnel::{GOSSIP_ONLY, HUSHWIRE, Identity, Tunnel, shared_file};
use crate::support::{Scratch, seconds, wait_for};

const CAPABILITIES: &str = "--bounding-set=-all,+net_admin,+setuid,+setgid,+kill";
const NOBODY: u32 = 65534;
/// Gives Alertmanager's storage to its user, and runs the command.
const OWN_STORAGE: &str = r#"for word; do
    case $word in --storage.path=*) install -d -o nobody "${word#*=}" ;; esac
done
exec "$@""#;
const AS_PROCESS_1: &[&str] = &["unshare", "--pid", "--kill-child", "--mount-proc"];
const WITHOUT_NET_ADMIN: &[&str] = &["setpriv", "--bounding-set=-net_admin"];
const WITHOUT_DEVICE: &[&str] =
    &["unshare", "--mount", "sh", "-c", "mount -t tmpfs none /dev/net && exec \"$@\"", "sh"];
/// Gives the command podman's mark of a container.
const IN_CONTAINER: &[&str] = &["sh", "-c", "touch /run/.containerenv && exec \"$@\"", "sh"];
/// Hides `/.dockerenv`, in case the tests themselves run in a container.
const ON_HOST: &[&str] = &["unshare", "--mount", "sh", "-ec", WITHOUT_FILES_IN_ROOT, "sh"];
const WITHOUT_FILES_IN_ROOT: &str = r#"mount -t tmpfs -o mode=755 root /mnt
for directory in /*/; do
    [ "$directory" = /mnt/ ] || { mkdir "/mnt$directory"; mount --rbind "$directory" "/mnt$directory"; }
done
exec chroot /mnt "$@""#;
/// Prints the uid, the groups, `HOME` and the permitted capabilities.
const SHOW_ACCESS: &str =
    "echo access: $(id -u; id -G; echo $HOME; grep CapPrm /proc/self/status | cut -f 2)";

/// machine1, with its key and the shared file of two machines.
struct Host<'lab> {
    machine: &'lab Machine,
    files: Scratch,
    identities: Vec<Identity>,
    /// The words in front of each command. They end with `setpriv` and its options.
    prefix: Vec<&'static str>,
}

impl<'lab> Host<'lab> {
    fn new(lab: &'lab Lab) -> Self {
        let identities = Identity::all(2, Family::V4, &[Family::V4]);
        let file = shared_file(&format!("{GOSSIP_ONLY}strict = {NOBODY}\n"), &identities);
        let files = Tunnel::write_files(&identities[0], &file);
        lab.machine(1).run("chmod", &["755", "/run"]);
        Self { machine: lab.machine(1), files, identities, prefix: vec!["setpriv", CAPABILITIES] }
    }

    fn behind(mut self, words: &[&'static str]) -> Self {
        self.prefix.splice(..0, words.iter().copied());
        self
    }

    /// Deletes `strict` from the shared file, as in a live cluster.
    fn without_strict(self) -> Self {
        self.write_file(&shared_file(GOSSIP_ONLY, &self.identities));
        self
    }

    fn write_file(&self, text: &str) {
        fs::write(self.path("hushwire.toml"), text).expect("cannot write a file");
    }

    fn without_root(mut self) -> Self {
        self.prefix.extend(["--reuid=65534", "--regid=65534", "--clear-groups"]);
        self
    }

    fn path(&self, name: &str) -> PathBuf {
        self.files.path().join(name)
    }

    fn words(&self, subcommand: &str, arguments: &[&str]) -> Vec<String> {
        let config = self.path("hushwire.toml").display().to_string();
        let words = [&self.prefix[..], &[HUSHWIRE, subcommand, "--config", &config], arguments];
        words.concat().into_iter().map(String::from).collect()
    }

    /// Runs a subcommand, and returns its exit code and all its output in one line.
    fn hushwire(&self, subcommand: &str, arguments: &[&str]) -> (Option<i32>, String) {
        let words = self.words(subcommand, arguments);
        let output = self.machine.attempt("env", &Vec::from_iter(words.iter().map(String::as_str)));
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        println!("{subcommand}:\n{text}");
        assert_fits_layout(&text);
        (output.status.code(), text.split_whitespace().collect::<Vec<_>>().join(" "))
    }

    #[track_caller]
    fn doctor_says(&self, text: &str) -> String {
        let finds = || Some(self.hushwire("doctor", &[]).1).filter(|said| said.contains(text));
        wait_for(text, seconds(40), finds).0
    }

    #[track_caller]
    fn start(&self) -> Alertmanager<'lab> {
        self.start_with(&[], &[])
    }

    /// Starts Alertmanager with these options of `run`, and flags of its own.
    #[track_caller]
    fn start_with(&self, options: &[&str], flags: &[&str]) -> Alertmanager<'lab> {
        let mut words = ["sh", "-c", OWN_STORAGE, "sh"].map(String::from).to_vec();
        words.extend(self.words("run", &[options, &["--user", "nobody", "--"]].concat()));
        let flags: Vec<_> = flags.iter().map(|flag| (*flag).to_owned()).collect();
        Alertmanager::start_through(self.machine, &words, CONFIGURATION, &flags)
    }

    /// Checks what [`SHOW_ACCESS`] prints as the command of `run`.
    #[track_caller]
    fn assert_access(&self, user: &str, ids_and_home: &str, capabilities: u64) {
        let ended = self.hushwire("run", &["--user", user, "--", "sh", "-c", SHOW_ACCESS]);
        assert_ends(ended, 0, &format!("access: {ids_and_home} {capabilities:016x}"));
    }

    /// Starts a shell script in Alertmanager's place, once the tunnel is up.
    #[track_caller]
    fn start_script(&self, script: &str) -> Process {
        let script = format!("{script}; echo RUN''NING; while :; do sleep 0.1 & wait; done");
        let words = self.words("run", &["--user=nobody", "--wait=60", "--", "sh", "-c", &script]);
        let run = Process::start("run", self.machine.command("env").args(words));
        logs(&run, "RUNNING");
        logs(&run, "overlay up");
        run
    }

    fn start_tunnel_of_peer(&self, lab: &'lab Lab) -> Tunnel<'lab> {
        let file = fs::read_to_string(self.path("hushwire.toml")).expect("cannot read a file");
        let mut tunnel = Tunnel::start(lab.machine(2), &self.identities[1], &file);
        tunnel.wait_until_attached();
        tunnel
    }

    fn start_peer(&self, lab: &'lab Lab) -> (Tunnel<'lab>, Alertmanager<'lab>) {
        let tunnel = self.start_tunnel_of_peer(lab);
        let launcher = tunnel.launcher(&[]);
        (tunnel, Alertmanager::start_through(lab.machine(2), &launcher, CONFIGURATION, &[]))
    }

    fn trial(&self, user: &str) -> (Option<i32>, String) {
        self.hushwire("run", &["--user", user, "--", "prometheus-alertmanager", "--version"])
    }
}

#[track_caller]
fn assert_fits_layout(text: &str) {
    let advice =
        ["hushwire attach", "hushwire up`", "systemctl", "sidecar", ":ro", "not published"];
    assert_eq!(advice.iter().find(|it| text.contains(*it)), None, "{text}");
}

#[track_caller]
fn assert_ends((code, said): (Option<i32>, String), expected: i32, text: &str) {
    assert!(code == Some(expected) && said.contains(text), "{code:?}: {said}");
}

#[track_caller]
fn logs(process: &Process, text: &str) {
    wait_for(text, seconds(30), || process.log().contains(text).then_some(()));
}

fn proc_file(pid: Pid, name: &str) -> String {
    fs::read_to_string(format!("/proc/{pid}/{name}")).unwrap_or_default()
}

fn pid_of(process: &Process) -> Pid {
    Pid::from_raw(process.id().cast_signed())
}

fn children(parent: Pid) -> Vec<Pid> {
    let list = proc_file(parent, &format!("task/{parent}/children"));
    list.split_whitespace().flat_map(str::parse).map(Pid::from_raw).collect()
}

/// Returns the supervisor's child that has this text in its command line.
#[track_caller]
fn child(run: &Process, text: &str) -> Pid {
    let has_text = |pid: &Pid| proc_file(*pid, "cmdline").contains(text);
    wait_for(text, seconds(10), || children(pid_of(run)).into_iter().find(has_text)).0
}

#[track_caller]
fn wait_for_exit(pid: Pid) {
    wait_for("an exit", seconds(30), || proc_file(pid, "cmdline").is_empty().then_some(()));
}

/// Checks that the peer has got a leave message, and has not just stopped hearing machine1.
#[track_caller]
fn assert_has_left(peer: &mut Alertmanager<'_>) {
    peer.wait_for_members(&members(2, Family::V4)[1..], seconds(60));
    let log = peer.process().log();
    assert!(!log.contains("suspect timeout reached"), "{log}");
}

#[test]
fn member_joins_and_the_commands_work_beside_it() {
    let lab = Lab::new(2);
    let host = Host::new(&lab);
    let (_tunnel, mut peer) = host.start_peer(&lab);
    let mut member = host.start();
    assert_ends(host.hushwire("wait", &["--joined", "--timeout=90"]), 0, "joined: machine2");
    let said = host.doctor_says("its cluster has every healthy peer: machine2");
    assert!(!said.contains("can read the key") && !said.contains("not visible"), "{said}");
    assert_ends(host.hushwire("status", &[]), 0, "machine2");
    assert_ends(host.hushwire("reload", &[]), 0, "hush0 reloaded");

    peer.process().terminate(seconds(20));
    host.doctor_says("no Alertmanager listens on the gossip port of machine2");
    chown(host.path("private.key"), Some(NOBODY), None).unwrap();
    host.doctor_says("! its user can read the key");
    assert_fits_layout(&member.process().log());
}

#[test]
fn command_has_its_user_and_no_privilege_or_descriptor_of_ours() {
    let lab = Lab::new(1);
    let inherited = lab.machine(1).run("ls", &["/proc/self/fd"]).replace('\n', " ");
    // The second host has all of root's capabilities, and would pass one on.
    let prefix = vec!["setpriv", "--inh-caps=+net_raw", "--ambient-caps=+net_raw", "--groups=6"];
    for host in [Host::new(&lab), Host { prefix, ..Host::new(&lab) }] {
        let host = host.behind(ON_HOST);
        for (user, ids) in [
            ("nobody", "65534 65534 /nonexistent"),
            ("4711:815", "4711 815 /"),
            ("root:root", "0 0 /root"),
        ] {
            let script = "said=$(id -u; id -G; echo $HOME; ls /proc/self/fd; \
                grep -E 'Cap(Inh|Prm|Amb)|NoNew' /proc/self/status | cut -f 2); echo $said; exit 7";
            let ended = host.hushwire("run", &["--user", user, "--", "sh", "-c", script]);
            let none = "0000000000000000";
            assert_ends(ended, 7, &format!("{ids} {inherited}{none} {none} {none} 1"));
        }
    }
}

#[test]
fn command_in_a_container_keeps_the_added_groups_and_as_root_dac_override() {
    const DAC_OVERRIDE: u64 = 1 << 1;
    let lab = Lab::new(1);
    let container = |prefix| Host { prefix, ..Host::new(&lab) }.behind(IN_CONTAINER);
    // Root is also in the group 10 there, as in the stock image.
    let with_wheel = "echo wheel:x:10:root >/run/group && mount --bind /run/group /etc/group";
    lab.machine(1).run("sh", &["-c", with_wheel]);

    let host = container(vec!["env", "HOME=/root", "setpriv", "--groups=0,10,4712"]);
    host.assert_access("nobody", "65534 65534 4712 /nonexistent", 0);
    host.assert_access("4711:815", "4711 815 4712 /", 0);
    host.assert_access("4711:0", "4711 0 4712 /", 0);
    host.assert_access("root", "0 0 10 4712 /root", DAC_OVERRIDE);

    // These have `cap_drop`, and a HOME of their own.
    let host = container(vec!["env", "HOME=/srv", "setpriv", "--clear-groups", CAPABILITIES]);
    host.assert_access("nobody", "65534 65534 /srv", 0);
    host.assert_access("0:0", "0 0 /srv", 0);
}

#[test]
fn group_that_the_user_namespace_does_not_map_does_not_prevent_the_start() {
    // The command waits for its maps, which only a process outside may write.
    const MAP_1000_IDS: &str = r#"unshare --user sh -c 'until grep -q . /proc/self/uid_map; do sleep 0.1; done
        exec "$@"' sh "$@" &
    until [ "$(readlink /proc/$!/ns/user)" != "$(readlink /proc/$$/ns/user)" ]; do sleep 0.1; done
    for map in gid_map uid_map; do echo 0 0 1000 >/proc/$!/$map; done
    wait $!"#;
    let lab = Lab::new(1);
    let container = |namespace: &[&'static str]| {
        let prefix = [&["env", "HOME=/srv", "setpriv", "--groups=6,4712"], namespace].concat();
        Host { prefix, ..Host::new(&lab) }.behind(IN_CONTAINER)
    };
    container(&["sh", "-c", MAP_1000_IDS, "sh"]).assert_access("7:8", "7 8 6 /srv", 0);
    // This namespace maps only root, and forbids any change of the groups.
    container(&["unshare", "--map-root-user"]).assert_access("0:0", "0 0 65534 /srv", 1 << 1);
}

#[test]
fn tunnel_gets_its_own_variables_and_none_of_alertmanager() {
    let lab = Lab::new(1);
    let ours = ["LOG_LEVEL=debug", "RES_OPTIONS=ndots:2", "HOSTALIASES=/run/aliases"];
    let host = Host::new(&lab).behind(&ours).behind(&["env", "PAGER_TOKEN=made-up"]);
    let run = host.start_script("echo token: $PAGER_TOKEN");
    logs(&run, "token: made-up");

    let parent = child(&run, "--watch");
    for pid in [parent, children(parent)[0]] {
        let variables = proc_file(pid, "environ");
        assert!(ours.iter().all(|it| variables.contains(it)), "{variables}");
        assert!(!variables.contains("PAGER_TOKEN"), "{variables}");
    }
}

#[test]
fn advice_for_a_wrapper_ends_its_warning() {
    let lab = Lab::new(1);
    let host = Host::new(&lab);
    let script = host.path("start.sh").display().to_string();
    let write_script = |before: &str| {
        fs::write(&script, format!("#!/bin/sh\nexec {before} /run/alertmanager \"$@\"\n")).unwrap();
        fs::set_permissions(&script, Permissions::from_mode(0o755)).unwrap();
    };
    host.machine.run("install", &["/bin/echo", "/run/alertmanager"]);
    let options = ["--user=nobody", "--wait=60", "--"];

    write_script("");
    let (_, said) = host.hushwire("run", &[&options[..], &[&script, "--log.level=info"]].concat());
    assert!(said.contains("because a wrapper starts Alertmanager"), "{said}");
    assert!(said.contains("let it end in `exec hushwire run`"), "{said}");

    write_script(&host.words("run", &options).join(" "));
    let output = host.machine.attempt(&script, &["--log.level=info"]);
    let log = String::from_utf8_lossy(&output.stderr);
    assert!(log.contains("Alertmanager joins the overlay") && !log.contains("wrapper"), "{log}");
}

#[test]
fn options_reach_the_launcher_and_the_tunnel() {
    let lab = Lab::new(1);
    let host = Host::new(&lab);
    // Debian 12's Alertmanager has no --cluster.peer-name, so another binary gets its name.
    host.machine.run("install", &["/bin/echo", "/run/alertmanager"]);
    let flags_with = |options: &[&str]| {
        let command = ["--", "/run/alertmanager", "FLAGS:", "--cluster.peer-name=old"];
        let (_, said) =
            host.hushwire("run", &[&["--user=nobody", "--wait=60"], options, &command].concat());
        said.split_once("FLAGS:").expect("the command has run").1.to_owned()
    };

    // Only the tunnel can tell the launcher its address, and only through this directory.
    fs::set_permissions(host.path("hushwire.toml"), Permissions::from_mode(0o600)).unwrap();
    let flags = flags_with(&["--state-directory=/run/other"]);
    assert!(flags.contains("--cluster.listen-address=10.99.0.1:9094"), "{flags}");
    assert!(host.machine.run("ls", &["/run/other"]).contains(".member"));
    assert!(flags.contains("--cluster.probe-interval") && flags.contains("name=old"), "{flags}");

    let flags = flags_with(&["--no-timers"]);
    assert!(flags.contains("10.99.0.1") && !flags.contains("--cluster.probe-interval"), "{flags}");
    let flags = flags_with(&["--replace-peer-name"]);
    assert!(flags.contains("--cluster.peer-name=machine1"), "{flags}");
}

#[test]
fn doctor_checks_the_storage_with_the_access_that_alertmanager_has() {
    const DEBIAN: &str = "/var/lib/prometheus/alertmanager/";
    let lab = Lab::new(1);
    let machine = lab.machine(1);
    machine.run("mount", &["-t", "tmpfs", "empty", "/var/lib/prometheus"]);
    machine.run("install", &["-d", "-o", "4711", "/run/home", "/run/home/data", DEBIAN]);
    fs::write(format!("/proc/{}/root/run/home/am.yml", machine.pid()), CONFIGURATION).unwrap();

    let with_dac_override = "--bounding-set=-all,+net_admin,+setuid,+setgid,+kill,+dac_override";
    for (capabilities, user, flag, expected) in [
        (CAPABILITIES, "4711", "=/run/home/data", "✓ it can write its storage, /run/home/data"),
        (
            CAPABILITIES,
            "nobody",
            "=/run/home/data",
            "✗ it cannot write its storage, /run/home/data",
        ),
        (CAPABILITIES, "nobody", "=data", "✗ it cannot write its storage, data"),
        (CAPABILITIES, "nobody", "", &format!("✗ it cannot write its storage, {DEBIAN}")),
        (CAPABILITIES, "root", "=data", "it needs the capability DAC_OVERRIDE"),
        (with_dac_override, "root", "=data", "✓ it can write its storage, data"),
    ] {
        let prefix = vec!["setpriv", capabilities];
        let host = Host { prefix, ..Host::new(&lab) }.behind(IN_CONTAINER);
        let storage = format!("--storage.path{flag}");
        let mut command =
            vec!["--user", user, "--", "prometheus-alertmanager", "--config.file=am.yml"];
        command.extend((!flag.is_empty()).then_some(storage.as_str()));
        let mut env = machine.command("env");
        let mut run =
            Process::start("run", env.arg("--chdir=/run/home").args(host.words("run", &command)));
        host.doctor_says(expected);

        if user == "4711" {
            // A directory that is not there is no fault. Alertmanager creates it while it starts.
            host.doctor_says("✓ version");
            machine.run("mv", &["/run/home/data", "/run/home/gone"]);
            assert!(!host.hushwire("doctor", &[]).1.contains("write its storage"));
            machine.run("mv", &["/run/home/gone", "/run/home/data"]);
        }
        run.terminate(seconds(20));
    }
}

#[test]
fn doctor_warns_of_a_replaced_configuration_and_a_default_timer_until_a_restart() {
    /// Mounts a file of the host over Alertmanager's configuration, as a new container does.
    const MOUNT: &str = r#"for word; do
        case $word in --config.file=*) mount --bind /run/am.yml "${word#*=}" ;; esac
    done
    exec "$@""#;
    let lab = Lab::new(2);
    let host = Host::new(&lab).behind(&["sh", "-ec", MOUNT, "sh"]);
    host.machine
        .run("sh", &["-c", "echo \"$0\" >/run/am.yml; chmod 644 /run/am.yml", CONFIGURATION]);
    let (_tunnel, peer) = host.start_peer(&lab);
    let mut member = host.start_with(&[], &["--cluster.pushpull-interval=60s"]);
    assert!(!host.doctor_says("! --cluster.pushpull-interval=60s").contains("was replaced"));

    host.machine.run("sed", &["-i", "s/nobody/team/", "/run/am.yml"]);
    host.doctor_says("was replaced on the host, and Alertmanager still sees the old one");
    member.process().terminate(seconds(20));
    let pair = [host.start(), peer];
    gossip_flows(&pair);
    let said = host.doctor_says("✓ UDP gossip reaches machine2");
    assert!(!said.contains(" ! "), "{said}");
}

#[test]
fn first_deploy_fails_only_with_its_next_step_until_something_is_wrong() {
    let lab = Lab::new(2);
    let host = Host::new(&lab).without_strict();
    let _member =
        host.start_with(&["--migrate", "listen"], &["--cluster.advertise-address=192.0.2.1:9094"]);
    let said = host.doctor_says("both machines must publish the tunnel's port");
    assert!(said.contains("machine2 ! UDP 192.0.2.2:51820 answers with"), "{said}");
    assert!(said.matches('✗').count() == 1 && !said.contains(" log "), "{said}");
    assert!(said.contains("✗ it runs with --migrate=listen"), "{said}");
    assert_ends(host.hushwire("doctor", &[]), 1, "Then delete --migrate=listen, on one machine");
    for check in ["--joined", "--tunnels"] {
        assert_eq!(host.hushwire("wait", &[check, "--timeout=1"]).0, Some(1), "{check}");
    }

    // A peer that has answered has had its first deploy, so its silence is a failure.
    let mut peer = host.start_tunnel_of_peer(&lab);
    assert_ends(host.hushwire("wait", &["--peers=1", "--timeout=60"]), 0, "");
    peer.terminate();
    host.doctor_says("machine2 ✗");

    host.write_file(&shared_file(&format!("{GOSSIP_ONLY}strict = {NOBODY}\n"), &host.identities));
    host.doctor_says(
        "✗ it gossips outside the overlay, and strict blocks that set `strict = false`",
    );
}

#[test]
fn first_deploy_keeps_the_old_flags_while_a_proxy_has_the_gossip_port() {
    for address in ["192.0.2.1:9094", "[2001:db8::1]:9094"] {
        let lab = Lab::new(1);
        let host = Host::new(&lab).without_strict();
        let _proxy = host.machine.listen(address).unwrap();
        let mut member =
            host.start_with(&["--migrate=listen"], &["--cluster.listen-address=127.0.0.1:9094"]);
        logs(member.process(), "another program has port 9094");
        host.doctor_says("and then a quick restart, which needs persistent storage");
    }
}

#[test]
fn doctor_names_the_proxy_whose_port_a_first_deploy_may_have_taken() {
    let lab = Lab::new(1);
    let host = Host::new(&lab).without_strict();
    let _member =
        host.start_with(&["--migrate=listen"], &["--cluster.listen-address=127.0.0.1:9094"]);
    host.doctor_says("because port 9094 was free. If that port is a proxy's, stop the container");
}

#[test]
fn doctor_names_the_setting_for_a_taken_gossip_port_and_then_the_restart() {
    let lab = Lab::new(1);
    let host = Host::new(&lab);
    let neighbour = host.machine.udp("0.0.0.0:9094").unwrap();
    let _member = host.start();
    let said = host.doctor_says("set `[gossip] port` to a port that is free");
    assert!(said.contains("✗ it runs alone, because another program listens on"), "{said}");

    drop(neighbour);
    host.doctor_says("✓ it listens on 10.99.0.1:9094");
    let head = GOSSIP_ONLY.replace("9094", "9095") + "[gossip]\nport = 9095\n";
    host.write_file(&shared_file(&head, &host.identities));
    host.doctor_says("[gossip] port is now 9095 restart `hushwire run`");
}

#[test]
fn neither_the_supervisor_nor_the_launcher_opens_the_key() {
    let lab = Lab::new(1);
    // Without -f, strace follows no child, such as the tunnel.
    let host = Host::new(&lab).behind(&["strace", "--output=/run/opened", "--trace=%file"]);
    let opens_key = |subcommand, arguments: &[&str]| {
        let words = host.words(subcommand, arguments);
        host.machine.run("env", &Vec::from_iter(words.iter().map(String::as_str)));
        host.machine.run("cat", &["/run/opened"]).contains("private.key")
    };
    assert!(opens_key("alertmanager-flags", &[]));
    assert!(!opens_key("exec", &["--", "true"]));
    assert!(!opens_key("run", &["--user=nobody", "--wait=60", "--", "true"]));
}

#[test]
fn nothing_starts_unless_the_user_can_be_changed() {
    let lab = Lab::new(1);
    let host = Host::new(&lab);
    host.machine.run("chmod", &["1777", "/run"]);
    let touch = |host: &Host<'_>, options: &[&str]| {
        host.hushwire("run", &[options, &["--", "touch", "/run/started"]].concat())
    };
    assert_ends(touch(&host, &[]), 2, "--user is missing");
    assert_ends(touch(&host, &["--user=nobdy"]), 2, "there is no user \"nobdy\"");
    assert_ends(host.trial("nobdy"), 2, "there is no user");

    let host = host.behind(&["setpriv", "--bounding-set=-setuid"]);
    assert_ends(touch(&host, &["--user=nobody"]), 2, "NET_ADMIN, SETUID, SETGID and KILL");
    assert_ends(host.trial("nobody"), 2, "SETUID");
    assert_eq!(host.machine.run("find", &["/run", "-name", "sta*"]), "");
}

#[test]
fn signals_reach_only_the_command_and_ctrl_c_does_so_once() {
    let lab = Lab::new(1);
    // A background job inherits SIGINT as ignored, and with nohup also SIGHUP. A shell could not
    // trap them then.
    let host = Host::new(&lab).behind(&["setsid", "env", "--default-signal=INT,HUP"]);
    let mut run =
        host.start_script("for s in INT HUP USR1 ALRM; do trap \"echo got SIG$s\" $s; done");
    let tunnel = child(&run, "--watch");
    for signal in [Signal::SIGINT, Signal::SIGHUP, Signal::SIGUSR1, Signal::SIGALRM] {
        // A terminal signals the whole process group.
        killpg(pid_of(&run), signal).unwrap();
        logs(&run, &format!("got {signal}"));
    }
    assert_eq!(child(&run, "--watch"), tunnel);

    assert_eq!(run.terminate(seconds(20)).0.signal(), Some(libc::SIGTERM));
    let log = run.log();
    assert!(log.matches("got SIGINT").count() == 1 && !log.contains("reloaded"), "{log}");
}

#[test]
fn killed_tunnel_is_restarted_and_a_hung_one_is_killed_at_the_stop() {
    let lab = Lab::new(2);
    let host = Host::new(&lab);
    let (_tunnel, peer) = host.start_peer(&lab);
    let mut member = host.start();
    peer.wait_for_members(&members(2, Family::V4), seconds(40));
    member.wait_until_it_answers();
    let alertmanager = child(member.process(), "--storage.path");

    kill(child(member.process(), "--watch"), Signal::SIGKILL).unwrap();
    logs(member.process(), "restarting it in 0.1 s");
    peer.wait_for_silence(&member.silence("after the restart"), seconds(60));
    assert_eq!(peer.metric("alertmanager_cluster_peers_left_total"), 0.0);
    assert_eq!(child(member.process(), "--storage.path"), alertmanager);

    let tunnel = child(member.process(), "--watch");
    kill(tunnel, Signal::SIGSTOP).unwrap();
    assert!(member.process().terminate(seconds(30)).0.success());
    logs(member.process(), "the tunnel did not stop, and was killed");
    wait_for_exit(tunnel);
}

#[test]
fn process_1_reaps_orphans() {
    let lab = Lab::new(1);
    let host = Host::new(&lab).behind(AS_PROCESS_1);
    let unshare = host.start_script("(sleep 600 &)");
    let run = child(&unshare, "run");
    let is_orphan = |pid: &Pid| proc_file(*pid, "comm") == "sleep\n";
    let (orphan, _) =
        wait_for("an orphan", seconds(10), || children(run).into_iter().find(is_orphan));

    kill(orphan, Signal::SIGKILL).unwrap();
    wait_for("no zombie", seconds(10), || (!children(run).contains(&orphan)).then_some(()));
    assert_eq!(children(run).len(), 2);
}

#[test]
fn tunnel_behaves_as_on_a_host() {
    let lab = Lab::new(1);
    let host = Host::new(&lab);
    let run = host.start_script("true");
    // A sidecar's rules name no user, and it exits 2 s after the loss of the last interface.
    let rules = host.machine.run("nft", &["list", "ruleset"]);
    assert!(rules.contains("skuid != 65534 accept"), "{rules}");
    let tunnel = child(&run, "--watch");
    host.machine.ip("link delete eth0");
    std::thread::sleep(seconds(4));
    assert_eq!(child(&run, "--watch"), tunnel);
}

#[test]
fn member_runs_alone_and_joins_once_the_key_the_file_and_the_port_are_fixed() {
    let lab = Lab::new(2);
    let host = Host::new(&lab);
    let (_tunnel, peer) = host.start_peer(&lab);
    let rename = |from, to| fs::rename(host.path(from), host.path(to)).unwrap();
    rename("private.key", "hidden.key");
    rename("hushwire.toml", "hidden.toml");
    fs::write(host.path("hushwire.toml"), "broken").unwrap();
    let port = host.machine.udp("0.0.0.0:51820").unwrap();

    let mut member = host.start();
    assert_runs_alone(&host, &mut member, "hushwire.toml:1");
    rename("hidden.toml", "hushwire.toml");
    assert_runs_alone(&host, &mut member, "private.key does not exist");
    rename("hidden.key", "private.key");
    assert_runs_alone(&host, &mut member, "port 51820");
    drop(port);
    peer.wait_for_members(&members(2, Family::V4), seconds(60));
    assert!(!member.process().log().contains("the tunnel has exited"));
}

#[test]
fn member_runs_alone_and_the_trial_fails_without_the_capability_the_device_or_root() {
    let labs = [(); 3].map(|()| Lab::new(1));
    for (host, reason) in [
        (Host::new(&labs[0]).behind(WITHOUT_NET_ADMIN), "CAP_NET_ADMIN"),
        (Host::new(&labs[1]).behind(WITHOUT_DEVICE), "cannot open /dev/net/tun"),
        (Host::new(&labs[2]).without_root(), "start it as root"),
    ] {
        assert_ends(host.trial("nobody"), 1, reason);
        assert_runs_alone(&host, &mut host.start(), reason);
    }
}

/// Checks that the gossip port is closed, and that the log and `doctor` both give the reason.
#[track_caller]
fn assert_runs_alone(host: &Host<'_>, member: &mut Alertmanager<'_>, reason: &str) {
    assert_eq!(member.cluster().0, "disabled");
    logs(member.process(), reason);
    assert_fits_layout(&member.process().log());
    let said = host.doctor_says(reason);
    assert!(said.contains("✗ it runs alone, with its gossip port closed"), "{said}");
    // During each retry, the tunnel briefly has its control socket.
    wait_for("the advice of status", seconds(20), || {
        host.hushwire("status", &["--interface=hush0"])
            .1
            .contains("`hushwire run` has not started")
            .then_some(())
    });
}

#[test]
fn trial_leaves_no_trace_and_names_what_is_missing() {
    let lab = Lab::new(1);
    let host = Host::new(&lab);
    // The live member has the port.
    let _port = host.machine.udp("0.0.0.0:51820").unwrap();
    let traces = || host.machine.run("sh", &["-c", "find /run; nft list ruleset; ip -brief link"]);
    let before = traces();
    assert_ends(host.trial("nobody"), 0, "alertmanager, version");
    assert_eq!(traces(), before);

    assert_ends(host.trial("4711"), 1, "uid 4711, but strict names only 65534");
    let without_kill = Host::new(&lab).behind(&["setpriv", "--bounding-set=-kill"]);
    assert_ends(without_kill.trial("nobody"), 1, "without CAP_KILL");
    let file = fs::read_to_string(host.path("hushwire.toml")).unwrap();
    fs::write(host.path("hushwire.toml"), file.replace(":51820", ":443")).unwrap();
    assert_ends(host.trial("nobody"), 1, "port 443 needs the capability");
    host.machine.run("install", &["-d", "-m", "1777", "/run/wireguard"]);
    assert_ends(host.trial("nobody"), 1, "give a container's tmpfs a mode");
    host.machine.run("rmdir", &["/run/wireguard"]);
    host.machine.run("chmod", &["555", "/run"]);
    assert_ends(host.trial("nobody"), 1, "mount the tmpfs /var/run/wireguard:mode=700");
    assert_ends(host.trial("nobody"), 1, "mount a writable volume there");
    for file in ["private.key", "hushwire.toml"] {
        fs::remove_file(host.path(file)).unwrap();
        assert_ends(host.trial("nobody"), 2, file);
    }
}

#[test]
fn second_supervisor_with_the_same_state_starts_no_tunnel_until_the_first_exits() {
    let lab = Lab::new(1);
    let host = Host::new(&lab);
    let mut first = host.start_script("true");
    // Like the container of `compose run`, it has the same files and another network.
    let host = host.behind(&["unshare", "--net"]);
    let words = host.words("run", &["--user=nobody", "--wait=0", "--", "sh", "-c", "sleep 600"]);
    let mut second = Process::start("second run", host.machine.command("env").args(words));
    logs(&second, "another `hushwire run` uses the same state directory");
    assert_eq!(children(pid_of(&second)), [child(&second, "sleep")]);

    first.terminate(seconds(20));
    logs(&second, "overlay up");
    second.terminate(seconds(20));
}

#[test]
fn child_of_a_shell_without_exec_gets_the_time_to_save() {
    let lab = Lab::new(1);
    let host = Host::new(&lab).behind(AS_PROCESS_1);
    let slow = "(trap 'sleep 3; echo SAV''ED; exit' TERM; echo WAIT''ING; sleep 600 & wait) & true";
    let mut unshare = host.start_script(slow);
    logs(&unshare, "WAITING");
    kill(child(&unshare, "run"), Signal::SIGTERM).unwrap();
    wait_for("the supervisor's exit", seconds(30), || unshare.ended());
    assert!(unshare.log().contains("SAVED"));
}

/// Starts two socats, one of them in a subshell, and a child that ignores SIGTERM.
const START_SCRIPT: &str = r#"socat UNIX-LISTEN:/run/direct.socat,fork /dev/null &
(socat UNIX-LISTEN:/run/nested.socat,fork /dev/null; true) &
(trap '' TERM; exec sleep 60) &
until [ -S /run/direct.socat ] && [ -S /run/nested.socat ]; do sleep 0.1; done
exec "$@""#;

#[test]
fn children_of_a_start_script_are_stopped_in_a_container_and_the_caller_lives() {
    // The caller shares its process group with the supervisor, and a signal would kill it.
    const CALLER: &str = r#""$@"; echo status $?; find /run -name '*.socat'; echo caller lives"#;
    for (place, has_sockets) in [(IN_CONTAINER, false), (ON_HOST, true)] {
        let lab = Lab::new(1);
        let host = Host::new(&lab).behind(&["sh", "-c", START_SCRIPT, "sh"]);
        let host = host.behind(&["sh", "-c", CALLER, "sh"]).behind(place).behind(AS_PROCESS_1);
        let mut unshare = host.start_script("trap 'exit 7' TERM");

        let caller = child(&unshare, "caller lives");
        kill(children(caller)[0], Signal::SIGTERM).unwrap();
        wait_for("the caller's exit", seconds(30), || unshare.ended());
        let log = unshare.log();
        assert!(log.contains("status 7") && log.contains("caller lives"), "{log}");
        for socket in ["/run/direct.socat", "/run/nested.socat"] {
            assert_eq!(log.lines().any(|line| line == socket), has_sockets, "{log}");
        }
    }
}

#[test]
fn lost_key_and_missing_capability_are_named_after_a_good_start() {
    let lab = Lab::new(1);
    let host = Host::new(&lab);
    let mut run = host.start_script("true");
    assert_ends(host.hushwire("reload", &[]), 0, "reloaded");
    run.terminate(seconds(20));

    fs::remove_file(host.path("private.key")).unwrap();
    let host = host.behind(&["setpriv", "--bounding-set=-kill"]).behind(AS_PROCESS_1);
    let mut member = host.start();
    logs(member.process(), "waiting for a fix");
    assert!(!member.process().log().contains("last good"));
    Host { prefix: vec![], ..host }.doctor_says("without CAP_KILL");
}

/// The tunnel stays for only a second or two to send the leave, which a busy machine can miss.
mod timed {
    use super::*;

    /// The last deploy in step 2 of a rollback: the firewall drops Alertmanager's own leave.
    #[test]
    fn peer_outside_the_overlay_gets_the_leave_after_each_clean_stop() {
        let lab = Lab::new(2);
        let host = Host::new(&lab).without_strict().behind(AS_PROCESS_1);
        let tunnel = host.start_tunnel_of_peer(&lab);
        let mut peer = Alertmanager::start_through(
            lab.machine(2),
            &tunnel.launcher(&["--migrate=listen"]),
            CONFIGURATION,
            &["--cluster.advertise-address=192.0.2.2:9094".to_owned()],
        );
        for _ in 0..8 {
            let mut member = host.start();
            let both = ["10.99.0.1:9094", "192.0.2.2:9094"].map(String::from);
            peer.wait_for_members(&both, seconds(40));
            peer.wait_for_silence(&member.silence("after the join"), seconds(40));
            std::thread::sleep(seconds(3));

            let unshare = member.process();
            kill(child(unshare, "run"), Signal::SIGTERM).unwrap();
            wait_for("the supervisor's exit", seconds(30), || unshare.ended());
            assert_eq!(peer.cluster().1, both[1..], "{}", peer.process().log());
        }
    }

    #[test]
    fn peer_gets_the_leave_after_a_stop_a_crash_and_the_death_of_the_supervisor() {
        let lab = Lab::new(2);
        let host = Host::new(&lab);
        let (_tunnel, mut peer) = host.start_peer(&lab);
        for event in ["stop", "crash", "death"] {
            let mut member = host.start();
            peer.wait_for_members(&members(2, Family::V4), seconds(40));
            member.wait_until_it_answers();
            // The tunnel learns the member's name from its gossip.
            member.wait_for_answered_probe();
            let run = member.process();
            let (tunnel, alertmanager) = (child(run, "--watch"), child(run, "--storage.path"));

            match event {
                "stop" => run.signal(Signal::SIGINT),
                "crash" => kill(alertmanager, Signal::SIGKILL).unwrap(),
                _ => run.signal(Signal::SIGKILL),
            }
            let (status, _) = wait_for("the supervisor's exit", seconds(30), || run.ended());
            assert_eq!(
                status.into_raw(),
                if event == "stop" { 0 } else { libc::SIGKILL },
                "{event}"
            );
            wait_for_exit(alertmanager);
            wait_for_exit(tunnel);
            assert_eq!(run.log().contains("exiting gracefully"), event != "crash", "{event}");
            assert_has_left(&mut peer);
        }
    }
}
