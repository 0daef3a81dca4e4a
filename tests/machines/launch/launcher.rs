//! `hushwire exec`: Alertmanager always starts, on the overlay if possible, and never with an open
//! gossip port.

use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::ExitStatusExt;

use fastrand::Rng;
use nix::sys::signal::Signal;

use crate::support::alertmanager::{Alertmanager, CONFIGURATION, members};
use crate::support::doctor::diagnosed;
use crate::support::lab::{Family, Lab};
use crate::support::machine::Machine;
use crate::support::process::{Process, finish};
use crate::support::tunnel::{GOSSIP_ONLY, HUSHWIRE, Identity, Tunnel, shared_file};
use crate::support::{Scratch, seconds, wait_for};

const OVERLAY: [&str; 2] =
    ["--cluster.listen-address=10.99.0.1:9094", "--cluster.peer=10.99.0.2:9094"];
const TIMERS: [&str; 5] = [
    "--cluster.probe-interval=6s",
    "--cluster.probe-timeout=2s",
    "--cluster.pushpull-interval=5s",
    "--cluster.reconnect-interval=1s",
    "--cluster.reconnect-timeout=300s",
];
const ALONE: &str = "--cluster.listen-address=";

fn pair(lab: &Lab) -> Vec<Tunnel<'_>> {
    Tunnel::start_all(lab, &Identity::all(2, Family::V4, &[Family::V4]))
}

/// Starts an Alertmanager with the flags of a plaintext cluster through the launcher.
fn launch<'lab>(tunnel: &Tunnel<'lab>) -> Alertmanager<'lab> {
    let flags = ["--cluster.listen-address=0.0.0.0:9094", "--cluster.peer=192.0.2.254:9094"];
    Alertmanager::start_through(
        tunnel.machine(),
        &tunnel.launcher(&[]),
        CONFIGURATION,
        &flags.map(String::from),
    )
}

fn gossip_sockets(machine: &Machine) -> String {
    machine.run("ss", &["-Hltun", "sport = 9094"])
}

fn is_alertmanager(process: &Process) -> bool {
    let binary = fs::read_link(format!("/proc/{}/exe", process.id())).expect("it runs");
    binary.ends_with("prometheus-alertmanager")
}

/// A random argument list, and the arguments in it that must survive.
#[derive(Debug, Default)]
struct Case {
    given: Vec<String>,
    passed_on: Vec<String>,
}

impl Case {
    /// Generates a list that Alertmanager accepts. Each `@file` in it has an address flag, so that
    /// it is expanded.
    fn generate(seed: u64, scratch: &Scratch) -> Self {
        let mut random = Rng::with_seed(seed);
        let listen = random.choice(["", ":9094", "0.0.0.0:9094", "[::]:9095"]).expect("a value");
        let mut flags = vec![
            ("--cluster.listen-address", listen, false),
            ("--cluster.advertise-address", "192.0.2.1:9094", false),
            ("--cluster.peer", "192.0.2.2:9094", false),
            ("--cluster.peer", "[2001:db8::2]:9094", false),
            ("--cluster.peer-timeout", "20s", true),
            ("--cluster.tls-config", "", true),
            ("--web.external-url", "http://example.org?--cluster.peer=a 'b' \"$c\" \\ é", true),
            ("--cluster.probe-interval", "10s", true),
            ("--cluster.probe-timeout", "1s", true),
            ("--cluster.pushpull-interval", "1m", true),
            ("--cluster.reconnect-interval", "10s", true),
            ("--cluster.reconnect-timeout", "5m", true),
            ("--data.retention", "1h", true),
        ];
        random.shuffle(&mut flags);
        flags.truncate(random.usize(..=flags.len()));
        let mut case = Self::default();
        for (number, (name, value, is_passed_on)) in flags.into_iter().enumerate() {
            let is_joined = random.bool();
            let words = if is_joined {
                vec![format!("{name}={value}")]
            } else {
                vec![name.into(), value.into()]
            };
            case.passed_on.extend(words.iter().filter(|_| is_passed_on).cloned());
            case.given.extend(words);
            // A file cannot hold an empty argument. It may hold an earlier file.
            let from = random.usize(..case.given.len());
            if !is_passed_on && random.bool() && !case.given[from..].contains(&String::new()) {
                let newline =
                    random.choice(["\n", "\r\n", "\n\n# --cluster.peer\n"]).expect("a value");
                let file = scratch.path().join(format!("flags {number}"));
                fs::write(&file, case.given.split_off(from).join(newline))
                    .expect("cannot write a file");
                case.given.push(format!("@{}", file.display()));
            }
        }
        case
    }
}

#[test]
fn rewriting_replaces_the_address_flags_adds_unset_timers_and_keeps_all_others() {
    let (lab, scratch) = (Lab::new(2), Scratch::new("flags"));
    let tunnels = pair(&lab);
    let print = |options: &[&str], given: &[String]| {
        let mut command = lab.machine(1).command(HUSHWIRE);
        let output = finish(
            command.args(&tunnels[0].launcher(options)[1..]).args(["printf", "%s\\n"]).args(given),
        );
        String::from_utf8(output.stdout).expect("text")
    };
    for seed in 0..300 {
        let case = Case::generate(seed, &scratch);
        let is_given = |timer: &str| {
            case.passed_on.iter().any(|word| word.split('=').next() == timer.split('=').next())
        };
        let added = TIMERS.into_iter().filter(|timer| !is_given(timer)).chain(OVERLAY);
        let expected: Vec<_> =
            case.passed_on.iter().cloned().chain(added.map(String::from)).collect();
        let text = expected.join("\n") + "\n";
        assert_eq!(print(&[], &case.given), text, "seed {seed}: {case:?}");
        if seed < 30 {
            assert_eq!(print(&[], &expected), text, "seed {seed}: not idempotent");
            let without =
                [&case.passed_on[..], &OVERLAY.map(String::from)].concat().join("\n") + "\n";
            assert_eq!(print(&["--no-timers"], &case.given), without, "seed {seed}");
            let line = print(&["--dry-run"], &case.given);
            assert_eq!(lab.machine(1).run("sh", &["-c", &line]), text, "seed {seed}: {line}");
        }
    }
    let unusual = ["--cluster.peer-name", "pod-0", "--"].map(String::from);
    let flags = [&TIMERS[..], &OVERLAY].concat().join("\n");
    assert_eq!(print(&[], &unusual), format!("--cluster.peer-name\npod-0\n{flags}\n--\n"));
    let renamed = print(&["--replace-peer-name"], &unusual);
    assert_eq!(renamed, format!("--cluster.peer-name=machine1\n{flags}\n--\n"));
    let file = scratch.path().join("timers");
    fs::write(&file, TIMERS.join("\n")).expect("cannot write a file");
    let file = format!("@{}", file.display());
    let only_addresses = format!("{file}\n{}\n", OVERLAY.join("\n"));
    assert_eq!(print(&[], &[file]), only_addresses);

    let mut command = lab.machine(1).command(HUSHWIRE);
    command
        .args(&tunnels[0].launcher(&[])[1..])
        .arg("echo")
        .arg(std::ffi::OsStr::from_bytes(b"\xff"));
    assert!(finish(&mut command).stdout.starts_with(b"\xff --cluster"));
}

/// `scripts/test.sh --all` runs this with the Alertmanager of Debian's unstable release, too.
#[test]
fn alertmanager_accepts_the_rewritten_arguments() {
    let (lab, scratch) = (Lab::new(2), Scratch::new("flags"));
    let tunnels = pair(&lab);
    for seed in 0..20 {
        let case = Case::generate(seed, &scratch);
        let launcher = tunnels[0].launcher(&[]);
        let mut started =
            Alertmanager::start_through(lab.machine(1), &launcher, CONFIGURATION, &case.given);
        assert_eq!(started.cluster().1, ["10.99.0.1:9094"], "seed {seed}: {case:?}");
        assert!(is_alertmanager(started.process()));
        assert_eq!(started.process().log().matches("hushwire: ").count(), 1);
    }
}

#[test]
fn wrapper_gets_no_timers_because_it_may_set_them() {
    let (lab, scratch) = (Lab::new(2), Scratch::new("wrapper"));
    let tunnels = pair(&lab);
    let script = scratch.path().join("start");
    fs::write(&script, "#!/bin/sh\n").expect("cannot write a file");
    for program in ["sh", &script.display().to_string()] {
        let mut command = lab.machine(1).command(HUSHWIRE);
        let output = finish(command.args(&tunnels[0].launcher(&["--dry-run"])[1..]).arg(program));
        let line = String::from_utf8(output.stdout).expect("text");
        assert!(line.ends_with(&format!("{}\n", OVERLAY.join(" "))), "{line}");
        assert!(!line.contains("interval"), "{line}");
    }
}

#[test]
fn first_migration_step_keeps_the_plaintext_cluster_without_the_overlay() {
    let flags = ["--cluster.listen-address=0.0.0.0:9094", "--cluster.peer=old:9094"];
    let launcher = ["exec", "--wait=0", "--migrate=listen", "--config=/missing", "--", "echo"];
    let output = Machine::new("machine").run(HUSHWIRE, &[&launcher[..], &flags].concat());
    assert_eq!(output.trim(), flags.join(" "));
}

#[test]
fn published_flags_outlive_the_daemon_the_key_and_the_file() {
    let lab = Lab::new(2);
    let mut tunnels = pair(&lab);
    tunnels[0].terminate();
    tunnels[0].write_config("broken");
    tunnels[0].write_secret("private.key", "gone");
    lab.machine(1).sysctl("net/ipv4/ip_nonlocal_bind", "1");
    let alertmanager = launch(&tunnels[0]);
    assert_eq!(alertmanager.cluster().1, ["10.99.0.1:9094"]);
    assert_eq!(
        lab.machine(1).run("sh", &["-c", "stat -c %a /run/state /run/state/*.member"]),
        "755\n644\n"
    );
}

#[test]
fn alertmanager_runs_alone_and_is_restarted_once_when_the_overlay_is_there() {
    let lab = Lab::new(2);
    let mut tunnels = pair(&lab);
    let other = launch(&tunnels[1]);
    tunnels[0].terminate();
    let mut alertmanager = launch(&tunnels[0]);
    assert_eq!(alertmanager.cluster().0, "disabled");
    assert_eq!(gossip_sockets(lab.machine(1)), "");
    diagnosed(&tunnels[0], "alone", &["this machine: Not running", "Alertmanager: Running alone"]);
    let id = alertmanager.silence("made alone");

    let process = alertmanager.process();
    let log = process.log();
    assert!(log.contains("for the overlay (hushwire has yet to add its interface"), "{log}");
    let loads = |process: &Process| process.log().matches("Completed loading").count();
    // Newer versions do not log the first load.
    let before = loads(process);
    process.signal(Signal::SIGHUP);
    wait_for("a reload", seconds(10), || (loads(process) == before + 1).then_some(()));

    tunnels[0].restart();
    other.wait_for_members(&members(2, Family::V4), seconds(20));
    other.wait_for_silence(&id, seconds(10));
    diagnosed(&tunnels[0], "joined", &[]);
    assert!(is_alertmanager(process));
    let log = process.log();
    assert!(log.contains("runs alone") && log.contains("cannot bind 10.99.0.1:9094"), "{log}");
    assert_eq!(log.matches("Starting Alertmanager").count(), 2);
    assert!(process.terminate(seconds(20)).0.success());
}

#[test]
fn parent_passes_on_signals_sockets_and_the_exit_status() {
    let machine = Machine::new("machine");
    let alone = ["exec", "--config", "/missing", "--wait", "0", "--", "sh", "-c"];
    let run = |script| finish(machine.command(HUSHWIRE).args(alone).arg(script));
    assert_eq!(run("exit 7").status.code(), Some(7));
    assert_eq!(run("kill -KILL $$").status.signal(), Some(9));
    assert_eq!(
        run("trap 'exit 5' TERM; kill $PPID; while sleep 0.01; do :; done").status.code(),
        Some(5)
    );
    let activated = ["-c", "LISTEN_PID=$$ exec \"$0\" \"$@\"", HUSHWIRE];
    machine.run("sh", &[&activated[..], &alone, &["[ $LISTEN_PID = $$ ]"]].concat());

    // An image without a shell.
    let hidden = ["-c", "mount --bind /dev/null /bin/sh; exec \"$@\"", "-", "bash"];
    let words = [&hidden[..], &activated, &alone[..6], &["bash", "-c", "[ $LISTEN_PID = $$ ]"]];
    machine.run("unshare", &[&["--mount", "bash"][..], &words.concat()].concat());

    let missing = machine.attempt(HUSHWIRE, &[&alone[..6], &["/no/alertmanager"]].concat());
    assert_eq!(missing.status.code(), Some(1));
    assert!(
        String::from_utf8_lossy(&missing.stderr)
            .contains("cannot run /no/alertmanager: No such file")
    );
}

#[test]
fn member_is_found_in_the_file_by_name_host_name_or_address() {
    let machine = Machine::new("machine");
    let identities = Identity::all(2, Family::V4, &[Family::V4]);
    let files = Tunnel::write_files(&identities[0], &shared_file(GOSSIP_ONLY, &identities));
    let config = files.path().join("hushwire.toml").display().to_string();
    let flags = |host: &str, options: &str| {
        let script = format!(
            "hostname {host}; \"$0\" exec --config \"$1\" --wait 0 --no-timers {options} -- echo"
        );
        let printed = machine.run("unshare", &["--uts", "sh", "-c", &script, HUSHWIRE, &config]);
        printed.trim().trim_start_matches("echo ").to_owned()
    };
    assert_eq!(flags("machine2", "--dry-run --name machine1"), OVERLAY.join(" "));
    assert_eq!(flags("Machine1.example.org", "--dry-run"), OVERLAY.join(" "));
    assert_eq!(flags("other", "--dry-run"), ALONE);
    assert_eq!(flags("machine1", "--dry-run --name other"), ALONE);
    // hushwire has never run here, so no firewall would stop the gossip.
    machine.sysctl("net/ipv4/ip_nonlocal_bind", "1");
    assert_eq!(flags("machine1", ""), ALONE);
    machine.ip("tuntap add tun0 mode tun");
    machine.ip("address add 10.99.0.1/32 dev tun0");
    machine.ip("link set tun0 up");
    assert_eq!(flags("machine2", ""), OVERLAY.join(" "));
}

#[test]
fn trial_and_missing_program_do_not_wait_for_the_overlay() {
    let lab = Lab::new(1);
    let exec = |command: &[&str]| {
        let launcher = ["30", HUSHWIRE, "exec", "--wait=600", "--"];
        let output = lab.machine(1).attempt("timeout", &[&launcher, command].concat());
        (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    };
    let (code, said) = exec(&["prometheus-alertmanager", "--storage.path=/no", "--version"]);
    assert!(code == Some(0) && said.starts_with("alertmanager, version"), "{said}");
    for program in ["/no/alertmanager", "no-alertmanager"] {
        let expected =
            format!("hushwire: cannot run {program}: No such file or directory (os error 2)\n");
        assert_eq!(exec(&[program]), (Some(1), expected));
    }
}

#[test]
fn advice_for_a_shell_includes_exec() {
    let lab = Lab::new(1);
    for (script, expected) in [
        (
            "true\n/bin/alertmanager $ARGS",
            format!("with `exec {HUSHWIRE} exec -- /bin/alertmanager $ARGS`"),
        ),
        ("true && /bin/alertmanager $ARGS", "must start it with `exec`".to_owned()),
    ] {
        let output =
            lab.machine(1).attempt(HUSHWIRE, &["exec", "--dry-run", "--", "sh", "-c", script]);
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(said.contains(&expected), "{said}");
    }
}
