//! Other programs in front of Alertmanager: plain prefixes keep it on the overlay, and a wrapper that does not is named.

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

fn start<'lab>(tunnel: &Tunnel<'lab>, wrapper: &[&str], flags: &[&str]) -> Alertmanager<'lab> {
    let owned = |words: &[&str]| words.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>();
    let before = [tunnel.launcher(&[]), owned(wrapper)].concat();
    Alertmanager::start_through(tunnel.machine(), &before, CONFIGURATION, &owned(flags))
}

#[test]
fn prefix_keeps_alertmanager_on_the_overlay() {
    let (lab, scratch) = (Lab::new(2), Scratch::new("wrapper"));
    let tunnels = Tunnel::start_all(&lab, &Identity::all(2, Family::V4, &[Family::V4]));
    let script =
        script(&scratch, "[ -z \"$L\" ] || set -- \"$@\" --cluster.listen-address=$L\nexec \"$@\"");
    for prefix in [
        &["env", "GOGC=50", "nice", "-n", "5"][..],
        &["setpriv", "--no-new-privs", "--"],
        &["setpriv", "--no-new-privs", "--", "nice", "--"],
        &["sh", "-c", "exec \"$@\"", "--"],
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
