//! An Alertmanager that reports to systemd is heard there, also while hushwire is its parent.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use nix::sys::signal::Signal;

use crate::support::lab::{Family, Lab};
use crate::support::manager::Manager;
use crate::support::process::Process;
use crate::support::tunnel::{GOSSIP_ONLY, HUSHWIRE, Identity, Tunnel, shared_file};
use crate::support::{Scratch, seconds};

/// Stands for an Alertmanager with sd_notify(3). Each message names its sender's flags.
const STAND_IN: &str = r#"#!/usr/bin/perl
use Socket;
socket(my $manager, AF_UNIX, SOCK_DGRAM, 0);
sub notify { send($manager, shift, 0, pack_sockaddr_un($ENV{NOTIFY_SOCKET} =~ s/^@/\0/r)) }
$SIG{HUP} = sub { notify("RELOADING=1\nMONOTONIC_USEC=1") };
$SIG{TERM} = sub { notify("STOPPING=1"); exit };
notify("READY=1\nMAINPID=$$\nSTATUS=$ARGV[-1]");
while (1) {
    notify("WATCHDOG=1") if ($ENV{WATCHDOG_PID} // $$) == $$;
    select(undef, undef, undef, 0.2);
}
"#;

/// Starts the stand-in behind a subcommand, as systemd starts a unit with a watchdog.
fn start(tunnel: &Tunnel<'_>, manager: &Manager, files: &Scratch, command: &[&str]) -> Process {
    let program = files.path().join("stand-in");
    fs::write(&program, STAND_IN).expect("cannot write a file");
    fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).expect("it is there");

    let [socket, config, program] =
        [manager.address(), tunnel.config_path(), program].map(|path| path.display().to_string());
    let script = "NOTIFY_SOCKET=$0 WATCHDOG_USEC=9000000 WATCHDOG_PID=$$ exec \"$@\"";
    let options = ["--wait=0", "--config", &config, "--", &program];
    tunnel.machine().start("sh", &[&["-c", script, &socket, HUSHWIRE], command, &options].concat())
}

/// Returns a stopped hushwire, whose firewall table is gone too.
fn stopped(lab: &Lab) -> Tunnel<'_> {
    let identities = Identity::all(1, Family::V4, &[Family::V4]);
    let file = shared_file(GOSSIP_ONLY, &identities);
    let mut tunnel = Tunnel::start(lab.machine(1), &identities[0], &file);
    tunnel.wait_until_attached();
    tunnel.terminate();
    lab.machine(1).run("nft", &["flush ruleset"]);
    tunnel
}

#[test]
fn launcher_relays_all_but_the_stop_of_its_own_restart() {
    let (lab, files, mut manager) = (Lab::new(1), Scratch::new("notify"), Manager::new());
    let mut tunnel = stopped(&lab);
    let mut launcher = start(&tunnel, &manager, &files, &["exec"]);

    // The launcher has removed MAINPID=, which would make systemd follow the child.
    assert_eq!(
        manager.wait_for("READY=1", seconds(30)),
        "READY=1\nSTATUS=--cluster.listen-address="
    );
    manager.wait_for("WATCHDOG=1", seconds(30));
    launcher.signal(Signal::SIGHUP);
    assert_eq!(manager.wait_for("RELOADING=1", seconds(30)), "RELOADING=1\nMONOTONIC_USEC=1");

    tunnel.restart();
    let ready = manager.wait_for("READY=1", seconds(60));
    assert!(ready.contains(&format!("MAINPID={}\n", launcher.id())), "{ready}");
    manager.wait_for("WATCHDOG=1", seconds(30));
    assert!(!manager.messages.contains(&"STOPPING=1".to_owned()), "{:?}", manager.messages);
    launcher.terminate(seconds(30));
}

#[test]
fn stop_is_relayed_but_no_message_of_another_process() {
    for (command, is_tmp_writable) in
        [(&["exec"][..], true), (&["exec"], false), (&["run", "--user=0"], true)]
    {
        let (lab, files, mut manager) = (Lab::new(1), Scratch::new("notify"), Manager::new());
        let tunnel = stopped(&lab);
        // Without the key, `run` starts no tunnel, and so restarts nothing.
        fs::remove_file(tunnel.config_path().with_file_name("private.key")).expect("a file");
        if !is_tmp_writable {
            lab.machine(1).run("mount", &["-o", "bind,ro", "/tmp", "/tmp"]);
        }
        let parent = start(&tunnel, &manager, &files, command);
        assert!(!manager.wait_for("READY=1", seconds(30)).contains("MAINPID"), "{command:?}");

        let intrude = "for name in $(grep -oE '(/tmp/|@)hushwire-notify.*' /proc/net/unix); do
            address=$(echo $name | sed 's/^@/ABSTRACT-SENDTO:/; s#^/#UNIX-SENDTO:/#')
            echo STATUS=intruder | socat - $address && echo sent; done";
        assert!(lab.machine(1).run("sh", &["-ec", intrude]).contains("sent"));
        manager.wait_for("WATCHDOG=1", seconds(30));
        parent.signal(Signal::SIGTERM);
        manager.wait_for("STOPPING=1", seconds(30));
        assert!(
            manager.messages.iter().all(|message| !message.contains("intruder")),
            "{command:?}"
        );
    }
}
