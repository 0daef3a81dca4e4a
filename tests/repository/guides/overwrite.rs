//! The guides' commands overwrite nothing of the operator's. They run against shell functions.

use std::fs;
use std::process::Command;

use tempfile::TempDir;

use super::blocks::block;

/// Runs a script in a directory, and returns true if it succeeds.
fn run(directory: &TempDir, script: &str) -> bool {
    let mut shell = Command::new("sh");
    shell.args(["-c", script]).current_dir(directory.path()).status().unwrap().success()
}

#[test]
fn export_of_silences_keeps_the_earlier_ones() {
    for name in ["block:export-silences", "block:kubernetes-export"] {
        let directory = TempDir::new().unwrap();
        // `date` prints another time for each export.
        let export = |answer: &str| {
            let stand_ins = format!(
                "hushwire() {{ :; }}; date() {{ echo $$; }}
                 curl() {{ {answer}; }}; am() {{ curl; }}"
            );
            run(&directory, &format!("{stand_ins}\n{}", block(name)))
        };
        let latest = || fs::read_to_string(directory.path().join("silences.json")).unwrap();

        assert!(export("echo first"), "{name}");
        assert!(!export("false"), "{name}");
        assert_eq!(latest(), "first\n", "{name}");
        assert!(export("echo second") && export("echo third"), "{name}");
        assert_eq!(latest(), "third\n", "{name}");
        assert!(run(&directory, "grep -q first silences* && grep -q second silences*"), "{name}");
    }
}

#[test]
fn reservation_of_the_port_keeps_the_other_ports() {
    let directory = TempDir::new().unwrap();
    let commands = block("block:run-reserve-port").replace("/etc/sysctl.d/", "");
    let sysctl = "sysctl() { if [ $1 = -n ]; then echo 8000,30000-32767; else cp $2 loaded; fi; }";
    assert!(run(&directory, &format!("{sysctl}\n{commands}")));
    let loaded = fs::read_to_string(directory.path().join("loaded")).unwrap();
    assert_eq!(loaded, "net.ipv4.ip_local_reserved_ports = 51820,8000,30000-32767\n");
}
