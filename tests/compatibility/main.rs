//! Users of earlier versions wrote configuration and chart values, and those versions left files
//! behind. All of it still opens. The commands and names that the manual shows keep working.
//!
//! This folder has them, each with the version that allowed it. `../cli/config_files/` has whole
//! files.
//!
//! A format has one fixture, named for the version that introduced it. So a folder holds only the
//! files that differ from those of the version before, and a release that changes no format adds
//! none.
#![allow(clippy::disallowed_methods, reason = "a test reads the clock and the environment")]
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "tests print measurements")]

mod chart;
mod names;
mod records;
#[expect(dead_code, reason = "other suites use the rest")]
#[path = "../support/mod.rs"]
mod support;

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use hushwire::internals::config::{Environment, load, parse_for_all};
use hushwire::internals::deployment::Deployment;
use hushwire::internals::tunnel::PrivateKey;
use support::lab::{Family, Lab};
use support::machine::Machine;
use support::process::need;
use support::tunnel::{GOSSIP_ONLY, HUSHWIRE, Identity, Tunnel, shared_file};
use support::{manual, seconds, wait_for};

const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/compatibility");
const LINES: &str = include_str!("lines.txt");
const UPGRADING: &str = include_str!("../../config/docs/upgrading.md");
const COMMANDS: &str = include_str!("commands.txt");

#[test]
fn lines_of_earlier_configurations_are_accepted() {
    let identities = Identity::all(2, Family::V4, &[Family::V4]);
    let mut broken = String::new();
    let lines = entries(LINES);
    for &(section, version, line) in &lines {
        let file = file_with(section, line, &identities);
        let directory = Tunnel::write_files(&identities[0], &file);
        let path = |name: &str| directory.path().join(name);
        for name in ["cluster.psk", "machine2.psk"] {
            fs::copy(path("private.key"), path(name)).expect("any key can be a preshared one");
        }
        fs::copy(path("private.key"), path("new.psk")).expect("a file with the mode of a key");
        fs::write(path("new.psk"), identities[1].private_key.to_base64()).expect("another key");
        if let Err(errors) =
            load(&path("hushwire.toml"), &Environment::default(), &Deployment::Host)
        {
            broken += &format!("version {version} accepted {line} in {section}:\n{errors}\n\n");
        }
    }
    assert!(broken.is_empty(), "files of users would be refused:\n{broken}");
    assert!(lines.len() > 30, "only {} lines found", lines.len());
}

/// The example of version 0.5 with keys filled in, and the output of its `init` and `init-site`.
/// Later versions have the same settings in all three files.
#[test]
fn files_of_version_0_5_are_accepted_without_a_warning() {
    for (name, text) in [
        ("example.toml", include_str!("files_of_0_5/example.toml")),
        ("init.toml", include_str!("files_of_0_5/init.toml")),
        ("init_site.toml", include_str!("files_of_0_5/init_site.toml")),
    ] {
        let config = parse_for_all(text, Path::new(name)).unwrap_or_else(|all| panic!("{all}"));
        assert_eq!(config.peers.len(), text.lines().filter(|line| *line == "[[peer]]").count());
        assert_eq!(config.warnings, [""; 0], "{name}");
    }
}

/// Returns each line with the heading above it, and the version.
fn entries(text: &str) -> Vec<(&str, &str, &str)> {
    let (mut heading, mut found) = ("", Vec::new());
    for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        match line.split_once(": ") {
            Some((version, rest)) => found.push((heading, version, rest)),
            None => heading = line,
        }
    }
    found
}

/// Returns a file with one more line. In the block of machine2, it replaces the line with the same
/// key.
fn file_with(section: &str, line: &str, identities: &[Identity]) -> String {
    if section == "[filter]" && !line.starts_with("allow") {
        return shared_file(&format!("{GOSSIP_ONLY}{line}"), identities);
    }
    if section != "[[peer]]" {
        return shared_file(&format!("{section}\n{line}"), identities);
    }
    let file = shared_file("", identities);
    let (before, block) = file.rsplit_once("[[peer]]\n").expect("two blocks");
    let key = line.split_once('=').expect("a key and its value").0;
    let others = block.lines().filter(|other| !other.starts_with(key));
    let block: Vec<_> = others.chain([line]).collect();
    format!("{before}[[peer]]\n{}\n", block.join("\n"))
}

/// The last release refuses a whole file with an unknown key, so operators must know before.
#[test]
fn key_that_the_last_release_lacks_has_an_upgrade_step() {
    for (name, key) in manual::settings() {
        let is_released = entries(LINES)
            .iter()
            .any(|&(section, _, line)| section == name && line.starts_with(&format!("{key} = ")));
        assert!(is_released || UPGRADING.contains(&format!("`{key}`")), "{name} {key}");
    }
}

#[test]
#[ignore = "needs namespaces and /dev/net/tun: scripts/test.sh runs it"]
fn commands_of_earlier_versions_do_the_same() {
    for program in ["jq", "curl", "wg"] {
        need(program);
    }
    let lab = Lab::new(2);
    let identities = Identity::all(2, Family::V4, &[Family::V4]);
    let head = format!("{GOSSIP_ONLY}[metrics]\nlisten = \":9586\"\n");
    let tunnels = Tunnel::start_all_with(&lab, &head, &identities);
    let machine = lab.machine(1);
    install(machine, tunnels[0].config_path().parent().expect("a directory"));
    machine.run(HUSHWIRE, &["wait", "--peers", "1", "--timeout", "20"]);

    let mut broken = String::new();
    let (mut promise, mut count) = ("", 0);
    let mut lines = COMMANDS.lines().peekable();
    while let Some(line) = lines.next() {
        let Some(command) = line.strip_prefix("  $ ") else {
            promise = line;
            continue;
        };
        let is_expected = |line: &&str| line.starts_with("  ") && !line.starts_with("  $ ");
        let mut expected = Vec::new();
        while let Some(line) = lines.next_if(is_expected) {
            expected.push(line.trim_start());
        }
        if let Err(found) = run(machine, command, &expected) {
            broken += &format!("{promise}\n  $ {command}\n{found}\n");
        }
        count += 1;
    }
    assert!(broken.is_empty(), "scripts of users would break:\n\n{broken}");
    assert!(count > 20, "only {count} commands found");
}

/// Version 0.3 wrote these files for /run/hushwire.toml. It was stopped once, and machine3 was
/// removed meanwhile.
#[test]
#[ignore = "needs namespaces and /dev/net/tun: scripts/test.sh runs it"]
fn state_of_version_0_3_is_read() {
    let machine = Machine::new("machine1");
    let state = &format!("{FIXTURES}/state_of_0_3");
    let script = "cd /run; cp -r \"$0\" state; (cat state/*.toml; echo broken) >hushwire.toml
        umask 077; echo \"$1\" >private.key";
    machine.run("sh", &["-ec", script, state, &PrivateKey::from_random([1; 32]).to_base64()]);
    let _hushwire = machine.start(HUSHWIRE, &["up", "--config", "/run/hushwire.toml"]);
    machine.run(HUSHWIRE, &["wait", "--interface", "hush0", "--timeout", "60"]);

    let exec = ["exec", "--no-timers", "--config", "/run/hushwire.toml", "--", "echo"];
    let flags = machine.run(HUSHWIRE, &exec);
    assert_eq!(flags, "--cluster.listen-address=10.99.0.1:9094 --cluster.peer=10.99.0.2:9094\n");
    assert!(machine.run("nft", &["list chain inet hushwire_hush0 exit"]).contains("10.99.0.3"));
    let history =
        ["TZ=UTC", HUSHWIRE, "doctor", "--interface", "hush0", "--at", "2026-12-25T13:52:25Z"];
    let history = String::from_utf8(machine.attempt("env", &history).stdout).expect("text");
    for part in ["13:52:09", "no route", "13:52:15", "13:52:20", "stopped"] {
        assert!(history.contains(part), "no {part} in:\n{history}");
    }
}

/// Version 0.3 ran with `DynamicUser=`, for which systemd keeps the state behind a link.
#[test]
#[ignore = "needs namespaces: scripts/test.sh runs it"]
fn installation_moves_the_state_of_version_0_3_out_of_the_private_directory() {
    let machine = Machine::new("machine1");
    let script = "for it in /var/lib /etc/systemd; do mount -t tmpfs empty $it; done
        mkdir -m 700 /var/lib/private; cp -r \"$1\" /var/lib/private/hushwire
        ln -s private/hushwire /var/lib/hushwire
        \"$0\" maintainer-script post-install
        diff --recursive \"$1\" /var/lib/hushwire; stat --format %F /var/lib/hushwire; ls /var/lib/private";
    let state = &format!("{FIXTURES}/state_of_0_3");
    let left = machine.run("unshare", &["--mount", "sh", "-ec", script, HUSHWIRE, state]);
    assert_eq!(left, "directory\n");
}

#[test]
#[ignore = "needs namespaces and /dev/net/tun: scripts/test.sh runs it"]
fn state_of_version_0_4_is_read() {
    assert_state_is_read(4);
}

/// It added the `.verbatim` copy.
#[test]
#[ignore = "needs namespaces and /dev/net/tun: scripts/test.sh runs it"]
fn state_of_version_0_5_is_read() {
    assert_state_is_read(5);
}

/// It added `strict` to the `.member` file.
#[test]
#[ignore = "needs namespaces and /dev/net/tun: scripts/test.sh runs it"]
fn state_of_version_0_6_is_read() {
    assert_state_is_read(6);
}

/// Its `.member` file has the latch, and its configuration no `strict`.
#[test]
#[ignore = "needs namespaces and /dev/net/tun: scripts/test.sh runs it"]
fn state_of_version_0_22_is_read() {
    assert_state_is_read(22);
}

#[test]
#[ignore = "needs namespaces and /dev/net/tun: scripts/test.sh runs it"]
fn own_namespace_of_version_0_7_is_read() {
    assert_own_namespace_is_read("netns_of_0_7");
}

/// Version 0.8 also allows quotes, and a comment after the value.
#[test]
#[ignore = "needs namespaces and /dev/net/tun: scripts/test.sh runs it"]
fn own_namespace_of_version_0_8_is_read() {
    assert_own_namespace_is_read("netns_of_0_8");
}

/// An earlier version ran with this `hushwire.netns`, and kept its value in the last good
/// configuration.
fn assert_own_namespace_is_read(folder: &str) {
    let files = &format!("{FIXTURES}/netns_of_0_7");
    let netns = &format!("{FIXTURES}/{folder}/hushwire.netns");
    let key = PrivateKey::from_random([1; 32]).to_base64();
    let from_file = "cp \"$2\" .; grep -v '^#' \"$0\"/*.verbatim >hushwire.toml";
    let from_copy =
        "mkdir state; cp \"$0\"/run-* state; (cat state/*.toml; echo broken) >hushwire.toml";
    for setup in [from_file, from_copy] {
        let machine = Machine::new("machine1");
        machine.ip("netns add alertmanager");
        let script = format!("cd /run; {setup}; umask 077; echo \"$1\" >private.key");
        machine.run("sh", &["-ec", &script, files, &key, netns]);
        let _hushwire = machine.start(HUSHWIRE, &["up", "--config", "/run/hushwire.toml"]);
        machine.run(HUSHWIRE, &["wait", "--interface", "hush0", "--timeout", "60"]);
        let addresses = machine.ip("-netns alertmanager address show hush0");
        assert!(addresses.contains("10.99.0.1/32"), "{setup}: {addresses}");
    }
}

/// Starts with the files that version 0.`minor` wrote for /run/hushwire.toml, with `strict` for
/// root.
///
/// machine3 was removed, then the link went down, and hushwire was stopped.
fn assert_state_is_read(minor: u8) {
    let lab = Lab::new(2);
    let machine = lab.machine(1);
    machine.ip("route replace default via 192.0.2.2");
    machine.run("mkdir", &["/run/state"]);
    for minor in [3, 4, 5, 6, 22].into_iter().filter(|older| *older <= minor) {
        machine.run("cp", &["-r", &format!("{FIXTURES}/state_of_0_{minor}/."), "/run/state"]);
    }
    let script = "cd /run; (cat state/*.toml; echo broken) >hushwire.toml
        umask 077; echo \"$0\" >private.key";
    machine.run("sh", &["-ec", script, &PrivateKey::from_random([1; 32]).to_base64()]);
    let send = |to| {
        let socket = machine.udp("0.0.0.0:0").expect("a free port");
        socket.send_to(b"gossip", to).map(drop).map_err(|error| error.kind())
    };
    let stray = "192.0.2.2:9094";
    assert_eq!(send(stray), Ok(()));

    // Before hushwire has started, the launcher has nothing but the `.member` file.
    let exec = ["exec", "--dry-run", "--no-timers", "--config", "/run/hushwire.toml", "--", "echo"];
    let flags = "--cluster.listen-address=10.99.0.1:9094 --cluster.peer=10.99.0.2:9094";
    assert_eq!(machine.run(HUSHWIRE, &exec), format!("echo {flags}\n"));

    let _hushwire = machine.start(HUSHWIRE, &["up", "--config", "/run/hushwire.toml"]);
    machine.run(HUSHWIRE, &["wait", "--interface", "hush0", "--timeout", "60"]);
    assert_eq!(send(stray), Err(ErrorKind::PermissionDenied), "strict is off");
    let closed = machine.run("nft", &["list chain inet hushwire_hush0 exit"]);
    assert!(closed.contains("10.99.0.3"), "gossip to the removed machine leaves unencrypted");
    let history =
        ["TZ=UTC", HUSHWIRE, "doctor", "--interface", "hush0", "--at", "2026-12-26T10:43:00Z"];
    let history = String::from_utf8(machine.attempt("env", &history).stdout).expect("text");
    for part in ["machine3", "no route", "stopped", "10:42:35", "10:42:54", "10:43:12"] {
        assert!(history.contains(part), "no {part} in:\n{history}");
    }
}

/// Version 0.5 was stopped during an outage, and left this memory file with systemd. Its monotonic
/// clock was set ahead by 30 years, so the gossip never expires. Later versions have the same
/// format.
#[test]
#[ignore = "needs namespaces and /dev/net/tun: scripts/test.sh runs it"]
fn gossip_and_endpoints_that_version_0_5_handed_over_are_used() {
    let lab = Lab::new(2);
    let mut identities = Identity::all(2, Family::V4, &[Family::V4]);
    for (byte, identity) in (1..).zip(&mut identities) {
        identity.private_key = PrivateKey::from_random([byte; 32]);
    }
    // Neither file has an endpoint of the other machine, so only the stored one connects them.
    let file = |own: usize| {
        let mut identities = identities.clone();
        identities[1 - own].endpoint = None;
        shared_file(GOSSIP_ONLY, &identities)
    };
    let mut peer = Tunnel::start(lab.machine(2), &identities[1], &file(1));
    peer.wait_until_attached();
    let member = lab.machine(2).udp("10.99.0.2:9094").expect("a free port");
    member.set_nonblocking(true).expect("a socket");

    let parts = &format!("{FIXTURES}/handover_of_0_5");
    let script = "cat \"$0/endpoints\" >/run/stored; truncate --size 512K /run/stored
        cat \"$0/gossip\" >>/run/stored
        LISTEN_PID=$$ LISTEN_FDS=1 LISTEN_FDNAMES=endpoints exec \"$@\" 3<>/run/stored";
    let manager = ["sh", "-ec", script, parts];
    let _successor = Tunnel::start_through(lab.machine(1), &identities[0], &file(0), &manager);
    let mut buffer = [0; 100];
    wait_for("the gossip", seconds(30), || {
        member.recv(&mut buffer).ok().filter(|length| buffer[..*length] == *b"gossip of an outage")
    });
}

/// `init-site` of version 0.4 wrote these keys and blocks, at the start of a key rotation.
#[test]
#[ignore = "needs namespaces: scripts/test.sh runs it"]
fn site_of_version_0_4_keeps_its_keys() {
    let machine = Machine::new("machine1");
    let site = &format!("{FIXTURES}/site_of_0_4");
    let script = "cd /run; cp -r \"$1\"/* .; chmod -R go= west
        \"$0\" init-site west --address 172.29.94.10 west.example.org:31820 west.example.org:31821";
    let blocks = machine.run("sh", &["-ec", script, HUSHWIRE, site]);
    assert_eq!(blocks, include_str!("site_of_0_4/west.toml"));

    // The directory is a Secret, in which each pod finds its key by its host name.
    let script = "hostname alertmanager-main-1
        CREDENTIALS_DIRECTORY=/run/west \"$0\" alertmanager-flags --config /run/west.toml";
    let flags = machine.run("unshare", &["--uts", "sh", "-ec", script, HUSHWIRE]);
    assert_eq!(
        flags,
        "--cluster.listen-address=172.29.94.11:9094 --cluster.peer=172.29.94.10:9094\n"
    );
}

/// Installs hushwire and the files in a directory where users have them.
fn install(machine: &Machine, files: &Path) {
    let script = "
        mkdir /run/bin && ln -s \"$0\" /run/bin/hushwire
        # Without root, some files cannot be copied.
        cp --archive /etc /run/etc 2>/dev/null
        rm -rf /run/etc/hushwire && ln -s \"$1\" /run/etc/hushwire && mount --bind /run/etc /etc";
    machine.run("sh", &["-c", script, HUSHWIRE, &files.display().to_string()]);
}

/// Runs a command in a shell. Returns what it did if an expected line is missing; without an exit
/// status, expects 0.
fn run(machine: &Machine, command: &str, expected: &[&str]) -> Result<(), String> {
    let output = machine.attempt("sh", &["-c", &format!("PATH=/run/bin:$PATH\n{command}")]);
    let (out, err) =
        (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    let printed = format!("{out}\n[{}]", output.status.code().unwrap_or(-1));
    let has_status = expected.last().is_some_and(|last| is_status(last));
    let status = if has_status { None } else { Some("[0]") };
    let mut lines = printed.lines();
    let missing = expected.iter().copied().chain(status).find(|line| !lines.any(|it| it == *line));
    missing.map_or(Ok(()), |line| Err(format!("missing: {line}\n{printed}\n{err}")))
}

/// Returns true for a line such as `[1]`.
fn is_status(line: &str) -> bool {
    let number = line.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    number.is_some_and(|number| number.parse::<i32>().is_ok())
}
