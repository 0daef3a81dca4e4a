//! The last configuration that worked: when hushwire starts with it, and how it finds back to the
//! file.

use crate::support::lab::{Family, Lab, overlay};
use crate::support::tunnel::{Identity, Tunnel, shared_file};
use crate::support::{seconds, wait_for};

/// A mistake that hushwire finds in each file.
const MISTAKE: &str = "\nlisten_prot = 51820\n";

/// Starts hushwire on machine1 with a configuration that works, and ends it.
fn run_once<'lab>(lab: &'lab Lab, identities: &[Identity]) -> Tunnel<'lab> {
    let mut tunnel = Tunnel::start(lab.machine(1), &identities[0], &shared_file("", identities));
    wait_for_copy(&mut tunnel);
    tunnel.terminate();
    tunnel
}

#[track_caller]
fn wait_for_copy(tunnel: &mut Tunnel<'_>) {
    tunnel.wait_until_attached();
    // The copy is written when packets can pass, which the status line tells.
    wait_for("the copy", seconds(5), || (!copy(tunnel).is_empty()).then_some(()));
}

/// Returns the text of the copy, or nothing.
fn copy(tunnel: &Tunnel<'_>) -> String {
    tunnel.machine().run("sh", &["-c", "cat /run/state/*.toml 2>/dev/null || true"])
}

fn peers(tunnel: &Tunnel<'_>) -> Vec<String> {
    tunnel.status().peers.into_iter().filter_map(|peer| peer.name).collect()
}

/// The same file works once the port is free.
#[test]
fn taken_port_is_no_error_of_the_file() {
    let lab = Lab::new(1);
    let identities = Identity::all(2, Family::V4, &[Family::V4]);
    let mut tunnel = run_once(&lab, &identities);
    let taken = lab.machine(1).udp("0.0.0.0:51999").unwrap();
    tunnel.write_config(&shared_file("[interface]\nlisten_port = 51999", &identities));
    tunnel.restart();
    let (ended, _) = wait_for("hushwire to end", seconds(10), || tunnel.process().ended());
    let log = tunnel.process().log();
    assert_eq!(ended.code(), Some(1), "{log}");
    assert!(log.contains("UDP port 51999") && !log.contains("has errors"), "{log}");

    drop(taken);
    tunnel.restart();
    tunnel.wait_until_attached();
    let status = tunnel.status();
    assert_eq!(
        (status.interface.listen_port, status.configuration.unwrap().problem),
        (51999, None)
    );
}

/// A restart can be faster than the end of the program before it.
#[test]
fn start_waits_for_a_port_and_a_socket_that_become_free() {
    let lab = Lab::new(1);
    let identities = Identity::all(2, Family::V4, &[Family::V4]);
    let file = shared_file("", &identities);
    let mut first = run_once(&lab, &identities);
    let waits = |tunnel: &mut Tunnel<'_>| {
        let waits = |tunnel: &mut Tunnel<'_>| tunnel.process().log().contains("trying again");
        wait_for("the warning", seconds(60), || waits(tunnel).then_some(()));
    };
    let taken = lab.machine(1).udp("0.0.0.0:51820").unwrap();
    first.restart();
    waits(&mut first);
    drop(taken);
    first.wait_until_attached();

    let mut second = Tunnel::start(lab.machine(1), &identities[0], &file);
    waits(&mut second);
    first.terminate();
    second.wait_until_attached();
}

/// All machines share the file, and another one may have Docker and the rights for it.
#[test]
fn file_that_needs_a_missing_capability_leaves_the_overlay_unchanged() {
    let lab = Lab::new(1);
    let identities = Identity::all(2, Family::V4, &[Family::V4]);
    let mut tunnel = run_once(&lab, &identities);
    let before = ["setpriv", "--bounding-set=-sys_admin"];
    tunnel.restart_through(&before);
    tunnel.wait_until_attached();
    let head = "[interface]\nnetns = \"/run/netns/am\"";
    tunnel.write_config(&shared_file(head, &identities));
    let check = tunnel.hushwire("check", &[]);
    let said = String::from_utf8_lossy(&check.stderr);
    assert!(check.status.success() && said.contains("CAP_SYS_ADMIN"), "{said}");
    assert!(!tunnel.hushwire("reload", &[]).status.success());
    tunnel.restart_through(&before);
    tunnel.wait_until_attached();
    assert!(tunnel.status().configuration.unwrap().problem.is_some());
}

#[test]
fn repaired_file_takes_effect_by_itself() {
    let lab = Lab::new(1);
    let mut identities = Identity::all(2, Family::V4, &[Family::V4]);
    let mut tunnel = run_once(&lab, &identities);
    identities.push(Identity::new(3, Family::V4, &[Family::V4]));
    tunnel.write_config(&(shared_file("", &identities) + MISTAKE));
    tunnel.restart();
    tunnel.wait_until_attached();
    assert!(tunnel.status().configuration.unwrap().problem.is_some());
    assert_eq!(peers(&tunnel), ["machine2"]);

    tunnel.write_config(&shared_file("", &identities));
    wait_for("the repaired file", seconds(60), || {
        let running = tunnel.try_status()?.configuration?;
        (running.problem.is_none() && running.reload_successful).then_some(())
    });
    assert_eq!(peers(&tunnel), ["machine2", "machine3"]);
}

/// The copy still has its key.
#[test]
fn machine_that_an_invalid_file_no_longer_has_stays_out() {
    let lab = Lab::new(3);
    let identities = Identity::all(3, Family::V4, &[Family::V4]);
    let _others: Vec<_> = (2..=3)
        .map(|number| {
            let file = shared_file("", &identities);
            Tunnel::start(lab.machine(number), &identities[number - 1], &file)
        })
        .collect();
    let mut tunnel = run_once(&lab, &identities);
    tunnel.write_config(&(shared_file("", &identities[..2]) + MISTAKE));
    tunnel.restart();
    tunnel.wait_until_attached();
    lab.machine(2).wait_for_echo(&overlay(1, Family::V4));
    assert_eq!(peers(&tunnel), ["machine2"]);
    let address = overlay(1, Family::V4);
    let ping = lab.machine(3).attempt("ping", &["-c", "1", "-W", "2", &address]);
    assert!(!ping.status.success(), "the removed machine is in again");
}

#[test]
fn unreadable_netns_file_lets_no_removed_machine_back_in() {
    let lab = Lab::new(1);
    let identities = Identity::all(3, Family::V4, &[Family::V4]);
    let mut tunnel = run_once(&lab, &identities);
    tunnel.write_config(&shared_file("", &identities[..2]));
    std::os::unix::fs::symlink("missing", tunnel.config_path().with_extension("netns")).unwrap();
    tunnel.restart();
    let (keys, _) = wait_for("the peers", seconds(10), || {
        let shown = lab.machine(1).attempt("wg", &["show", "hush0", "peers"]);
        shown.status.success().then(|| String::from_utf8_lossy(&shown.stdout).into_owned())
    });
    assert_eq!(keys.trim(), identities[1].public_key());
    assert!(tunnel.process().log().contains("runs with the last good configuration"));
}

#[test]
fn full_disk_keeps_no_removed_machine() {
    let lab = Lab::new(1);
    let machine = lab.machine(1);
    let identities = Identity::all(4, Family::V4, &[Family::V4]);
    let disk = "mkdir /run/state && mount -t tmpfs -o size=64k disk /run/state";
    machine.run("sh", &["-c", disk]);
    let mut tunnel = Tunnel::start(machine, &identities[0], &shared_file("", &identities[..3]));
    wait_for_copy(&mut tunnel);
    machine.run("sh", &["-c", "cat /dev/zero >/run/state/log 2>/dev/null || true"]);

    tunnel.write_config(&shared_file("", &identities[..2]));
    let reload = tunnel.hushwire("reload", &[]);
    assert!(reload.status.success() && reload.stderr.is_empty(), "{reload:?}");
    assert!(copy(&tunnel).contains("machine2") && !copy(&tunnel).contains("machine3"));
    // An editor leaves this on a full disk.
    tunnel.write_config("");
    tunnel.terminate();
    tunnel.restart();
    tunnel.wait_until_attached();
    assert_eq!(peers(&tunnel), ["machine2"]);

    // A longer configuration has no room either. The older copy goes, and everybody is told.
    let long = format!("{}{}", shared_file("", &identities[..2]), "# a comment\n".repeat(1000));
    tunnel.write_config(&long);
    let reload = tunnel.hushwire("reload", &[]);
    let said = String::from_utf8_lossy(&reload.stderr).into_owned();
    assert!(reload.status.success() && said.contains("No space left on device"), "{said}");
    assert_eq!(copy(&tunnel), "");
    for command in ["status", "doctor"] {
        let said = tunnel.said(command);
        assert!(said.contains("No space left on device"), "{command}: {said}");
    }
    machine.run("rm", &["/run/state/log"]);
    wait_for("the copy", seconds(60), || (copy(&tunnel) == long).then_some(()));
    wait_for("the warning to end", seconds(5), || {
        tunnel.status().configuration.unwrap().unsaved.is_none().then_some(())
    });
}
