//! Other programs in front of Alertmanager: plain prefixes keep it on the overlay, and a wrapper
//! that does not is named.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use crate::support::alertmanager::{Alertmanager, CONFIGURATION};
use crate::support::lab::{Family, Lab};
use crate::support::machine::Machine;
use crate::support::process::need;
use crate::support::tunnel::{HUSHWIRE, Identity, Tunnel};
use crate::support::{Scratch, seconds, wait_for};

const LAUNCH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/alertmanager/systemd/launch.sh");

fn gossip_address(machine: &Machine) -> String {
    machine.run("ss", &["-Hltn", "sport = 9094"]).split_whitespace().nth(3).unwrap_or("").to_owned()
}

fn script(scratch: &Scratch, text: &str) -> String {
    let path = scratch.path().join("start");
    fs::write(&path, format!("#!/bin/sh\n{text}\n")).expect("cannot write a file");
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).expect("cannot change a mode");
    path.display().to_string()
}

/// Installs the launch script, with the record of a detached unit named `unit`.
fn detached_launch_script(machine: &Machine, scratch: &Scratch) -> String {
    let launch = scratch.path().join("launch").display().to_string();
    let text = fs::read_to_string(LAUNCH).expect("cannot read a file");
    fs::write(&launch, text.replace("/etc/systemd/hushwire", "/run")).expect("cannot write a file");
    machine.run("sh", &["-c", "echo mode=alone >/run/unit"]);
    launch
}

fn owned(words: &[&str]) -> Vec<String> {
    words.iter().map(|word| (*word).to_owned()).collect()
}

fn start<'lab>(tunnel: &Tunnel<'lab>, wrapper: &[&str], flags: &[&str]) -> Alertmanager<'lab> {
    let before = [tunnel.launcher(&[]), owned(wrapper)].concat();
    Alertmanager::start_through(tunnel.machine(), &before, CONFIGURATION, &owned(flags))
}

#[test]
fn prefix_keeps_alertmanager_on_the_overlay() {
    let (lab, scratch) = (Lab::new(2), Scratch::new("wrapper"));
    let tunnels = Tunnel::start_all(&lab, &Identity::all(2, Family::V4, &[Family::V4]));
    // Neither the web address nor the flags of its last start are a listen address of its own.
    let script = script(
        &scratch,
        "cd \"${0%/*}\"\n{ cat /dev/null; echo --web.listen-address \"$@\"; } >>start.log\nexec \"$@\"",
    );
    for prefix in [
        &["env", "GOGC=50", "nice", "-n", "5"][..],
        &["setpriv", "--no-new-privs", "--"],
        &["setpriv", "--no-new-privs", "--", "nice", "--"],
        &["sh", "-c", "exec \"$@\"", "--"],
        &[&script],
        &[&script],
    ] {
        let mut alertmanager = start(&tunnels[0], prefix, &["--cluster.listen-address", ":9094"]);
        assert_eq!(gossip_address(lab.machine(1)), "10.99.0.1:9094", "{prefix:?}");
        let log = alertmanager.process().log();
        let is_plain = !["sh", &script].contains(&prefix[0]);
        assert_eq!(log.contains("joins the overlay"), is_plain, "{log}");
        assert_eq!(log.contains("--cluster.probe-interval=6s"), is_plain, "{log}");
    }
}

/// Wrappers that give Alertmanager a listen address, each with the place that names it. `$ARGS` and
/// the files `flags` and `conf.d/10-gossip.env` have that flag, and the script `inner` adds it.
const LISTENING: [(&str, &str); 21] = [
    (": \"$(: \"a # b\")\"; exec \"$@\" --cluster.listen-address=127.0.0.1:9094", "start, line 2"),
    ("exec \"$@\" ` # gossip` --cluster.listen-address=127.0.0.1:9094", "start, line 2"),
    ("exec \"$@\" ${NONE%% #*} --cluster.listen-address=127.0.0.1:9094", "start, line 2"),
    (
        ": \"it's\" ' # '; exec \"$@\" --cluster.listen-address=127.0.0.1:9094 # old",
        "start, line 2",
    ),
    (
        "[ -n \"$L\" ] || set -- \"$@\" --cluster.listen-address=127.0.0.1:9094\nexec \"$@\"",
        "start, line 2",
    ),
    (
        "if true; then\n  set -- \"$@\" --cluster.listen-address 127.0.0.1:9094\nfi\nexec \"$@\"",
        "start, line 3",
    ),
    ("exec \"$@\" --cluster.'listen'-\"address\"=127.0.0.1:9094", "start, line 2"),
    ("exec \"$@\" --cluster.listen-\\\naddress=127.0.0.1:9094", "start, line 2"),
    ("name=listen-address\nexec \"$@\" --cluster.$name=127.0.0.1:9094", "start, line 2"),
    ("exec \"$@\" ${ARGS:-}", "the variable ARGS"),
    ("exec \"$@\" \"@${0%/*}/flags\"", "flags, line 1"),
    ("exec \"$@\" $(cat \"$(dirname \"$0\")/flags\")", "flags, line 1"),
    (". \"${0%/*}/inner\"", "inner, line 2"),
    ("exec \"${0%/*}/inner\" \"$@\"", "inner, line 2"),
    ("for f in HERE/conf.d/*.env; do . $f; done\nexec \"$@\" $X", "gossip.env, line 1"),
    ("for f in \"${0%/*}\"/conf.d/10-*; do . $f; done\nexec \"$@\" $X", "gossip.env, line 1"),
    (
        "D=HERE/conf.d\nfor f in $D/*.env\ndo\n  . \"$f\"\ndone\nexec \"$@\" $X",
        "gossip.env, line 1",
    ),
    ("cd / 2>&-; for f in HERE/conf.d/*.env; do . $f; done; exec \"$@\" $X", "gossip.env, line 1"),
    ("D=${D:-HERE/conf.d}; for f in $D/*.env; do . $f; done; exec \"$@\" $X", "gossip.env, line 1"),
    ("eval \"$(cat HERE/conf.d/*.env)\"\nexec \"$@\" $X", "gossip.env, line 1"),
    ("D=HERE/conf.d\n. \"${D}/10-gossip.env\"\nexec \"$@\" $X", "gossip.env, line 1"),
];

/// Both the launcher and the launch script of a detached unit would add a second one.
#[test]
fn wrapper_that_names_a_listen_address_in_its_code_gets_no_flag() {
    const FLAG: &str = "--cluster.listen-address=127.0.0.1:9094";
    let (lab, scratch) = (Lab::new(2), Scratch::new("wrapper"));
    let tunnels = Tunnel::start_all(&lab, &Identity::all(2, Family::V4, &[Family::V4]));
    let (machine, directory) = (lab.machine(1), scratch.path());
    fs::write(directory.join("flags"), FLAG).expect("cannot write a file");
    fs::create_dir(directory.join("conf.d")).expect("cannot make a directory");
    fs::write(directory.join("conf.d/10-gossip.env"), format!("X={FLAG}"))
        .expect("cannot write a file");
    let inner = script(&scratch, &format!("exec \"$@\" {FLAG}"));
    fs::rename(inner, directory.join("inner")).expect("cannot rename a file");
    let launch = detached_launch_script(machine, &scratch);

    let check = |wrapper: &[&str], place: &str| {
        let start = |launcher: &[String]| {
            let before =
                [&owned(&["env", &format!("ARGS={FLAG}")]), launcher, &owned(wrapper)].concat();
            let mut alertmanager =
                Alertmanager::start_through(machine, &before, CONFIGURATION, &[]);
            assert_eq!(alertmanager.cluster().1, ["127.0.0.1:9094"], "{before:?}");
            alertmanager.process().log()
        };
        let log = start(&tunnels[0].launcher(&[]));
        assert!(log.contains(&format!("{place} names a listen address")), "{log}");
        let log = start(&owned(&["sh", &launch, "unit"]));
        assert!(log.contains("the cluster flags are unchanged"), "{log}");
    };
    for (text, place) in LISTENING {
        check(&[&script(&scratch, &text.replace("HERE", &directory.to_string_lossy()))], place);
    }
    check(&["bash", "-c", &format!("true; exec \"$@\" {FLAG}"), "-"], "the shell command");
    let perl = directory.join("start.pl").display().to_string();
    fs::write(&perl, format!("exec @ARGV, '{FLAG}';")).expect("cannot write a file");
    check(&["perl", &perl], "start.pl, line 1");
    check(&[&compiled(machine, &scratch, FLAG)], "compiled");
}

#[test]
fn text_that_never_runs_keeps_a_wrapper_on_the_overlay() {
    const FLAG: &str = "--cluster.listen-address=0.0.0.0:9094";
    let (lab, scratch) = (Lab::new(2), Scratch::new("wrapper"));
    let tunnels = Tunnel::start_all(&lab, &Identity::all(2, Family::V4, &[Family::V4]));
    let log = start(&tunnels[0], &[], &[]).process().log();
    for (name, text) in [
        ("last.log", format!("Jan 1 00:00:00 {log}")),
        ("large", format!("{FLAG}{}", "\n".repeat(256 << 10))),
        ("settings", format!("A='b' # {FLAG}")),
        ("start.bak", format!("exec \"$@\" {FLAG}")),
        ("compose.yml", format!("command: [{FLAG}]")),
    ] {
        fs::write(scratch.path().join(name), text).expect("cannot write a file");
    }

    let launch = detached_launch_script(lab.machine(1), &scratch);
    let (directory, mut refused) = (scratch.path().display(), Vec::new());
    for line in [
        format!("  # before hushwire: {FLAG}"),
        format!("cd \"/\" # it's been {FLAG} # once"),
        format!("cd / #old: {FLAG}"),
        format!("cd / ##\t{FLAG}"),
        format!(". {directory}/settings"),
        format!("wc -l <{directory}/last.log"),
        format!("cat {directory}/large >/dev/null"),
        format!("for f in {directory}/*.bak; do [ -r $f ] && touch $f; done"),
        format!("for f in {directory}/*.yml; do sed s/A/b/ $f >/dev/null; done"),
    ] {
        let text = format!("{line}\nexec \"$@\"");
        for wrapper in [&[&script(&scratch, &text)[..]][..], &["sh", "-c", &text, "sh"]] {
            let command = [wrapper, &["prometheus-alertmanager", "--log.level=info"]].concat();
            let output =
                tunnels[0].hushwire("exec", &[&["--dry-run", "--"], &command[..]].concat());
            if !String::from_utf8_lossy(&output.stdout).contains("listen-address=10.99.0.1:9094") {
                refused.push(format!("the launcher: {line}"));
            }
            let detached = [&[&launch, "unit"], &command[..], &["--version"]].concat();
            let output = lab.machine(1).attempt("sh", &detached);
            if !String::from_utf8_lossy(&output.stderr).contains("runs alone") {
                refused.push(format!("the launch script: {line}"));
            }
        }
    }
    assert!(refused.is_empty(), "{refused:#?}");

    let script = script(&scratch, &format!("# {FLAG}\nexec \"$@\""));
    assert_eq!(start(&tunnels[0], &[&script], &[]).cluster().1, ["10.99.0.1:9094"]);
}

/// Behind `sudo`, such a script runs, and may add a listen address. `echo` stands for `sudo` here.
#[test]
fn unreadable_script_gets_no_flag_and_is_named() {
    let (machine, scratch) = (Machine::new("machine"), Scratch::new("wrapper"));
    let script = script(&scratch, "exec \"$@\" --cluster.listen-address=:9094");
    let run = |launcher: &[&str]| {
        let command = ["/bin/echo", &script, "prometheus-alertmanager"];
        let unprivileged = ["--bounding-set=-all", "--inh-caps=-all"];
        machine.attempt("setpriv", &[&unprivileged, launcher, &command].concat())
    };

    // Red Hat's `sudo` has the second mode, and another user's lock file may look like the third.
    for (mode, is_script) in [(0o111, true), (0o4111, false), (0o200, false)] {
        fs::set_permissions(&script, fs::Permissions::from_mode(mode))
            .expect("cannot change a mode");
        let output = run(&[HUSHWIRE, "exec", "--wait=0", "--config=/missing", "--"]);
        let [flags, log] =
            [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
        assert_eq!(flags.contains("--cluster."), !is_script, "{mode:o}: {output:?}");
        assert_eq!(log.contains("start cannot be read (Permission denied"), is_script, "{log}");
        assert_eq!(run(&["sh", LAUNCH, "--find"]).status.success(), !is_script, "{mode:o}");
    }
}

/// Builds a program that runs its arguments with one more.
fn compiled(machine: &Machine, scratch: &Scratch, flag: &str) -> String {
    let path = scratch.path().join("compiled").display().to_string();
    let source = format!(
        "#include <unistd.h>
        int main(int count, char **given) {{
            char *all[99] = {{0}};
            for (int at = 1; at < count; at++) all[at - 1] = given[at];
            all[count - 1] = \"{flag}\";
            return execvp(all[0], all);
        }}"
    );
    fs::write(format!("{path}.c"), source).expect("cannot write a file");
    machine.run("cc", &["-o", &path, &format!("{path}.c")]);
    path
}

#[test]
fn wrapper_with_a_timer_of_its_own_starts_on_the_overlay() {
    const FLAG: &str = "--cluster.probe-interval=3s";
    let (lab, scratch) = (Lab::new(2), Scratch::new("wrapper"));
    let tunnels = Tunnel::start_all(&lab, &Identity::all(2, Family::V4, &[Family::V4]));
    let (code, perl) = (format!("exec @ARGV, '{FLAG}'"), scratch.path().join("start.pl"));
    fs::write(&perl, &code).expect("cannot write a file");
    let (compiled, perl) = (compiled(lab.machine(1), &scratch, FLAG), perl.display().to_string());
    for wrapper in [&["perl", &perl][..], &["perl", "-e", &code], &["nice", &compiled]] {
        assert_eq!(start(&tunnels[0], wrapper, &[]).cluster().1, ["10.99.0.1:9094"], "{wrapper:?}");
    }
}

#[test]
fn program_that_would_take_the_flags_as_its_own_gets_none() {
    let (lab, scratch) = (Lab::new(2), Scratch::new("wrapper"));
    let tunnels = Tunnel::start_all(&lab, &Identity::all(2, Family::V4, &[Family::V4]));
    let directory = scratch.path().display();
    fs::write(format!("{directory}/am.yml"), CONFIGURATION).expect("cannot write a file");
    let line = format!(
        "exec prometheus-alertmanager --config.file={directory}/am.yml --storage.path={directory} \
         --cluster.advertise-address=192.0.2.1:9094"
    );
    let words =
        [tunnels[0].launcher(&[]), owned(&["flock", "-F", "/run/lock", "-c", &line])].concat();
    let words: Vec<_> = words.iter().map(String::as_str).collect();
    let process = lab.machine(1).start(HUSHWIRE, &words[1..]);
    wait_for("its own port", seconds(20), || {
        (gossip_address(lab.machine(1)) == "*:9094").then_some(())
    });
    assert!(process.log().contains("it takes no further flags"), "{}", process.log());
}

/// In Alpine, `nice` and `sh` are links to one binary. Red Hat's minimal images have files of one
/// line instead.
#[test]
fn prefix_gets_the_timers_in_a_minimal_image() {
    let (lab, scratch) = (Lab::new(2), Scratch::new("image"));
    let tunnels = Tunnel::start_all(&lab, &Identity::all(2, Family::V4, &[Family::V4]));
    let directory = scratch.path().display().to_string();
    let build =
        "cd \"$0\"; cp /usr/bin/nice busybox; ln -s busybox nice; echo \"$0/busybox\" >shells
        echo '#!/usr/bin/tini --' >link; chmod +x link; mount --bind shells /etc/shells";
    lab.machine(1).run("sh", &["-ec", build, &directory]);
    let (nice, link) = (format!("{directory}/nice"), format!("{directory}/link"));
    let mut alertmanager = start(&tunnels[0], &[&nice], &[]);
    let log = alertmanager.process().log();
    assert!(log.contains("joins the overlay: set --cluster.probe-interval=6s"), "{log}");
    let output =
        tunnels[0].hushwire("exec", &["--dry-run", "--", &link, "prometheus-alertmanager"]);
    assert!(String::from_utf8_lossy(&output.stdout).contains("--cluster.probe-interval=6s"));
}

#[test]
fn wrapper_that_drops_the_flags_is_named_with_the_line_to_change() {
    let (lab, scratch) = (Lab::new(2), Scratch::new("wrapper"));
    let mut tunnels = Tunnel::start_all(&lab, &Identity::all(2, Family::V4, &[Family::V4]));
    let machine = lab.machine(1);
    let directory = scratch.path().display();
    fs::write(format!("{directory}/am.yml"), CONFIGURATION).expect("cannot write a file");
    let command = format!(
        "prometheus-alertmanager --config.file={directory}/am.yml --storage.path={directory} \
         --cluster.advertise-address=192.0.2.1:9094"
    );
    let line = format!("exec {command}");
    // With a second listen address, this one would not start.
    let script = script(&scratch, &format!("{line} --cluster.listen-address=:9094 \"$@\""));
    let launcher = tunnels[0].launcher(&[]);
    let changed = format!("with `exec {} {command}", launcher.join(" "));
    for (wrapper, place) in
        [(&["sh", "-c", &line][..], "shell command"), (&[&script], "start, line 2")]
    {
        let words = launcher[1..].iter().map(String::as_str).chain(wrapper.iter().copied());
        let process = machine.start(HUSHWIRE, &words.collect::<Vec<_>>());
        wait_for("an open port", seconds(20), || {
            (gossip_address(machine) == "*:9094").then_some(())
        });
        assert!(!process.log().contains("joins the overlay"), "{}", process.log());
        // Long words are wrapped.
        let has_advice = |text: String| {
            let squeeze = |text: &str| text.split_whitespace().collect::<String>();
            [place, &changed]
                .iter()
                .all(|part| squeeze(&text).contains(&squeeze(part)))
                .then_some(())
        };
        assert!(has_advice(process.log()).is_some(), "{}", process.log());
        for command in ["status", "doctor"] {
            wait_for(command, seconds(20), || has_advice(tunnels[0].said(command)));
        }
        assert!(tunnels[0].process().log().contains("open outside the overlay"));
    }

    // The advice works.
    let advised = format!("exec {} {command}", launcher.join(" "));
    let _process = machine.start("sh", &["-c", &advised]);
    wait_for("the overlay", seconds(20), || {
        (gossip_address(machine) == "10.99.0.1:9094").then_some(())
    });
}

/// The launch script of attached units has a search of its own, which must work without hushwire.
#[test]
fn launcher_and_launch_script_find_the_same_binary() {
    let (machine, scratch) = (Machine::new("machine"), Scratch::new("names"));
    let directory = scratch.path().display().to_string();
    let binary = need("prometheus-alertmanager");
    for name in ["alertmanager", "am"] {
        std::os::unix::fs::symlink(&binary, scratch.path().join(name)).expect("cannot link");
    }
    script(&scratch, "");
    // Grafana has Alertmanager's cluster code, and so its metrics.
    let grafana = "cp /bin/true \"$0\"; echo alertmanager_cluster_members >>\"$0\"";
    machine.run("sh", &["-ec", grafana, &format!("{directory}/grafana")]);
    let path = format!("PATH={directory}:/usr/bin:/bin");
    for (command, is_found) in [
        ("alertmanager", true),
        ("am|--log.level|debug", true),
        ("env|A=b|alertmanager", true),
        ("nice|-n|5|alertmanager|@flags", true),
        ("tini|--|alertmanager", true),
        ("setpriv|--reuid|alertmanager|--|am|--config.file=a", true),
        ("sudo|-u|alertmanager|alertmanager|--config.file=a|--", true),
        ("sudo|-u|alertmanager|start|--config.file=a", false),
        ("docker|start|-a|alertmanager", false),
        ("docker|run|--name|alertmanager|prom/alertmanager|--config.file=a", false),
        ("su|-c|exec am|alertmanager", false),
        ("sh|-c|alertmanager --config.file=a", false),
        ("start|--storage.path|/tmp", false),
        ("grafana|server", false),
        (HUSHWIRE, false),
    ] {
        let words: Vec<_> = command.split('|').collect();
        let run =
            |before: &[&str]| machine.attempt("env", &[&[&path[..]], before, &words].concat());
        assert_eq!(run(&["sh", LAUNCH, "--find"]).status.success(), is_found, "{command}");
        let remark = run(&[HUSHWIRE, "exec", "--dry-run", "--config=/missing", "--"]).stderr;
        assert_eq!(!String::from_utf8_lossy(&remark).contains("wrapper"), is_found, "{command}");
    }
}
