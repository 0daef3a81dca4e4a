//! `hushwire doctor` ends, and says what it has skipped, if a file server or a program hangs.

use std::fs;
use std::path::Path;

use crate::support::doctor::{answer, assert_says, healthy, summarized};
use crate::support::lab::{Family, Lab};
use crate::support::machine::Machine;
use crate::support::process::{Process, fake_program};
use crate::support::tunnel::{HUSHWIRE, Identity, Tunnel, shared_file};
use crate::support::{Scratch, seconds, wait_for};

/// Covers a directory with a FUSE mount that nobody serves, which blocks like a dead file server.
fn hang(machine: &Machine, directory: &Path) -> Process {
    let options = "fd=3,rootmode=40000,user_id=0,group_id=0,allow_other";
    let script =
        format!("exec 3<>/dev/fuse; mount -i -t fuse -o {options} dead \"$0\"; exec sleep 600");
    let server = machine.start("sh", &["-ec", &script, &directory.display().to_string()]);
    wait_for("the mount", seconds(20), || {
        machine.run("cat", &["/proc/self/mounts"]).contains("dead /").then_some(())
    });
    server
}

#[test]
fn storage_on_a_dead_file_server_is_skipped() {
    let lab = Lab::new(2);
    let (tunnels, members) = healthy(&lab, &Identity::all(2, Family::V4, &[Family::V4]));
    let _server = hang(lab.machine(1), &members[0].config_path().with_file_name("data"));

    let said = summarized(&tunnels[0], "next start:", "its storage does not respond");
    assert_says(&said, "- its storage is not checked");
    assert_says(&said, "✓ it listens on 10.99.0.1:9094");
}

#[test]
fn own_state_on_a_dead_file_server_is_named() {
    let lab = Lab::new(1);
    let state = Scratch::new("state");
    let _server = hang(lab.machine(1), state.path());

    let variable = format!("STATE_DIRECTORY={}", state.path().display());
    let output = lab.machine(1).attempt("env", &[&variable, HUSHWIRE, "doctor"]);
    assert_eq!(output.status.code(), Some(1));
    assert_says(
        &String::from_utf8_lossy(&output.stderr),
        &format!("the file system of {}", state.path().display()),
    );
    assert_says(&answer(&String::from_utf8_lossy(&output.stdout), "encrypted:"), "unknown");
}

#[test]
fn key_on_a_dead_file_server_is_named() {
    let lab = Lab::new(1);
    let (files, keys) = (Scratch::new("files"), Scratch::new("keys"));
    let key = keys.path().join("private.key").display().to_string();
    let head = format!("[interface]\nprivate_key_file = {key:?}");
    let config = files.path().join("hushwire.toml");
    fs::write(&config, shared_file(&head, &Identity::all(1, Family::V4, &[Family::V4]))).unwrap();
    let _server = hang(lab.machine(1), keys.path());

    let output =
        lab.machine(1).attempt(HUSHWIRE, &["doctor", "--config", config.to_str().unwrap()]);
    assert_says(&String::from_utf8_lossy(&output.stderr), &format!("the file system of {key}"));
}

#[test]
fn program_that_hangs_is_skipped() {
    let lab = Lab::new(1);
    let tunnels = Tunnel::start_all(&lab, &Identity::all(1, Family::V4, &[Family::V4]));
    let (_directory, path) = fake_program("systemctl", "exec sleep 600");

    let config = tunnels[0].config_path().display().to_string();
    let output = lab.machine(1).attempt("env", &[&path, HUSHWIRE, "doctor", "--config", &config]);
    let said = String::from_utf8_lossy(&output.stdout);
    assert_says(&said, "- `systemctl` does not answer");
    assert_says(&said, "✓ hush0 is up");
}
