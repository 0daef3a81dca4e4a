//! Reload, shutdown, leftovers of a crash, a second hushwire, descriptors, memory.

use std::collections::BTreeSet;

use nix::sys::signal::Signal;

use crate::support::lab::{Family, Lab, overlay};
use crate::support::machine::Machine;
use crate::support::process::memory;
use crate::support::tunnel::{HUSHWIRE, Identity, Tunnel, shared_file};
use crate::support::{millis, seconds, wait_for};

#[test]
fn reload_adds_and_removes_peers_with_their_routes() {
    let lab = Lab::new(3);
    let mut identities = Identity::all(3, Family::V4, &[Family::V4]);
    let tunnels = Tunnel::start_all(&lab, &identities);
    let reload = |identities: &[Identity]| {
        for tunnel in tunnels.iter().take(identities.len()) {
            tunnel.write_config(&shared_file("", identities));
            assert!(tunnel.hushwire("reload", &[]).status.success());
        }
    };
    let routes = || lab.machine(1).ip("route show dev hush0");
    ping(&lab, 3);
    reload(&identities[..2]);
    assert!(!routes().contains(&overlay(3, Family::V4)), "{}", routes());
    assert_eq!(tunnels[0].status().peers.len(), 1);
    ping(&lab, 2);
    // machine3 returns with another address.
    identities[2].allowed_ips = vec!["10.99.0.33/32".to_owned()];
    reload(&identities);
    assert!(routes().contains("10.99.0.33"), "{}", routes());
    lab.machine(1).wait_for_echo("10.99.0.33");
}

/// The firewall of the second overlay would block the gossip of the first.
#[test]
fn second_overlay_with_the_same_addresses_is_refused() {
    let lab = Lab::new(2);
    let identities = Identity::all(2, Family::V4, &[Family::V4]);
    let _tunnels = Tunnel::start_all(&lab, &identities);
    ping(&lab, 2);
    let head = "[interface]\nname = \"office\"\nlisten_port = 51830\n";
    let file = shared_file(head, &identities);
    let mut second = Tunnel::start(lab.machine(1), &identities[0], &file);
    let (ended, _) =
        wait_for("the second hushwire to end", seconds(5), || second.process().ended());
    let log = second.process().log();
    assert_eq!(ended.code(), Some(2), "{log}");
    assert!(log.contains("10.99.0.1, an address of hush0"), "{log}");
    assert!(!lab.machine(1).has_interface("office"));
    ping(&lab, 2);
}

#[test]
fn only_the_firewall_is_left_after_sigterm() {
    let lab = Lab::new(2);
    let machine = lab.machine(1);
    let routes = || machine.ip("route show table all") + &machine.ip("-6 route show table all");
    let before = routes();
    let mut tunnels =
        Tunnel::start_all(&lab, &Identity::all(2, Family::V4, &[Family::V4, Family::V6]));
    ping(&lab, 2);
    let time = tunnels[0].terminate();
    println!("SIGTERM to exit: {time:.0?}");
    assert!(!machine.has_interface("hush0"));
    let sockets = machine.run("find", &["/run", "-type", "s"]);
    assert_eq!(sockets, "", "a socket file is left");
    let lines = |text: &str| text.lines().map(str::to_owned).collect::<BTreeSet<_>>();
    let (before, after) = (lines(&before), lines(&routes()));
    // The kernel checks the link-local address of eth0 for a second or more.
    let left = after.difference(&before).filter(|route| !route.contains("fe80::"));
    let left: Vec<_> = left.collect();
    assert!(left.is_empty(), "routes are left: {left:?}");
    // The firewall stays, or gossip could leave unencrypted. One command removes it.
    let tables = || machine.run("nft", &["list", "tables"]);
    assert_eq!(tables(), "table inet hushwire_hush0\n");
    machine.run(HUSHWIRE, &["firewall", "--remove"]);
    assert_eq!(tables(), "");
}

#[test]
fn descriptors_are_stable_over_100_reloads() {
    let lab = Lab::new(2);
    let identities = Identity::all(2, Family::V4, &[Family::V4]);
    let mut tunnels = Tunnel::start_all(&lab, &identities);
    ping(&lab, 2);
    let mut changed = identities.clone();
    changed[1].extra = "persistent_keepalive = 20".to_owned();
    let files = [shared_file("", &identities), shared_file("", &changed)];
    let tunnel = &mut tunnels[0];
    let before = tunnel.process().descriptors();
    for round in 0..100 {
        let text = &files[(round + 1) % 2];
        tunnel.write_config(text);
        tunnel.reload();
        std::thread::sleep(millis(10));
    }
    ping(&lab, 2);
    wait_for("as many descriptors as before", seconds(5), || {
        (tunnel.process().descriptors() == before).then_some(())
    });
}

#[test]
fn interface_left_by_a_crash_is_adopted() {
    let lab = Lab::new(2);
    // A persistent TUN with another address, which no process has open.
    lab.machine(1).ip("tuntap add dev hush0 mode tun");
    lab.machine(1).ip("addr add 10.99.0.99/32 dev hush0");
    let mut tunnels = Tunnel::start_all(&lab, &Identity::all(2, Family::V4, &[Family::V4]));
    ping(&lab, 2);
    assert!(
        !lab.machine(1).ip("addr show dev hush0").contains("10.99.0.99"),
        "the old address is left"
    );
    // A killed hushwire leaves its socket file, and no worker, even if that was stopped.
    for is_stopped in [false, true] {
        if is_stopped {
            tunnels[0].signal_both(Signal::SIGSTOP);
        }
        tunnels[0].kill();
        tunnels[0].restart();
        tunnels[0].wait_until_attached();
        ping(&lab, 2);
    }
}

#[test]
fn second_hushwire_with_the_same_interface_is_refused() {
    let lab = Lab::new(2);
    let tunnels = Tunnel::start_all(&lab, &Identity::all(2, Family::V4, &[Family::V4]));
    ping(&lab, 2);
    let config = tunnels[0].config_path().display().to_string();
    let second = lab.machine(1).attempt(HUSHWIRE, &["up", "--config", &config]);
    let errors = String::from_utf8_lossy(&second.stderr);
    assert_eq!(second.status.code(), Some(1), "{errors}");
    assert!(errors.contains("hush0"), "the error does not name the interface: {errors}");
    assert!(!errors.contains("has errors"), "the file is right: {errors}");
    ping(&lab, 2);
    assert!(tunnels[0].status().interface.attached);
}

#[test]
fn status_and_wait_fail_if_hushwire_does_not_run() {
    let lab = Lab::new(1);
    let identities = Identity::all(2, Family::V4, &[Family::V4]);
    let file = shared_file("", &identities);
    let mut tunnel = Tunnel::start(lab.machine(1), &identities[0], &file);
    tunnel.wait_until_attached();
    tunnel.terminate();
    for (subcommand, arguments) in [("status", &[][..]), ("wait", &["--timeout", "1"])] {
        let output = tunnel.hushwire(subcommand, arguments);
        let errors = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{subcommand}: {errors}");
        assert!(errors.contains("hush0"), "{subcommand} does not name the interface: {errors}");
    }
}

/// Counts heap, stacks and written data after some traffic, which no other process shares. The rest
/// of the resident memory is code, whose size depends on the build; tests/bench measures the sum
/// for a release.
#[test]
fn private_memory_stays_under_4_mib_with_two_peers() {
    let lab = Lab::new(3);
    let mut tunnels = Tunnel::start_all(&lab, &Identity::all(3, Family::V4, &[Family::V4]));
    for peer in [2, 3] {
        let address = overlay(peer, Family::V4);
        lab.machine(1).run("ping", &["-f", "-c", "2000", "-s", "1300", "-q", &address]);
    }
    for (number, tunnel) in (1..).zip(&mut tunnels) {
        let both = [tunnel.process().id(), tunnel.worker()];
        let used = both.map(|process| memory(process, "smaps_rollup", "Anonymous:"));
        println!("machine{number}: {:?} kB, parent and worker", used.map(|bytes| bytes / 1024));
        assert!(used.iter().sum::<u64>() < 4 << 20, "{used:?} bytes");
    }
}

#[test]
fn silent_peer_is_a_warning_unless_it_may_still_start() {
    let lab = Lab::new(3);
    let identities = Identity::all(3, Family::V4, &[Family::V4]);
    let file = shared_file("", &identities);
    let mut first = Tunnel::start(lab.machine(1), &identities[0], &file);
    let mut wait_for_log = |peer: &str, expected: &[&str]| {
        let (lines, _) = wait_for("the peer's log lines", seconds(90), || {
            let log = first.process().log();
            let lines = log.lines().filter(|line| line.contains(&format!("peer=\"{peer}\"")));
            Some(Vec::from_iter(lines.map(str::to_owned))).filter(|it| it.len() >= expected.len())
        });
        assert!(lines.iter().zip(expected).all(|(line, text)| line.contains(text)), "{lines:#?}");
    };

    wait_for_log("machine2", &["INFO waiting for peer"]);
    let mut second = Tunnel::start(lab.machine(2), &identities[1], &file);
    wait_for_log("machine2", &["INFO waiting for peer", "INFO peer up"]);
    second.terminate();
    wait_for_log("machine2", &["INFO waiting for peer", "INFO peer up", "WARN peer down"]);

    // machine3 never starts.
    wait_for_log("machine3", &["INFO waiting for peer", "WARN peer down"]);
}

/// Scripts send signals to `pid`.
#[test]
fn status_names_the_process_that_takes_signals() {
    let lab = Lab::new(2);
    let mut tunnels = Tunnel::start_all(&lab, &Identity::all(2, Family::V4, &[Family::V4]));
    let status = tunnels[0].status();
    assert_eq!(status.pid, tunnels[0].process().id());
    assert_ne!(status.worker_pid, status.pid);
}

fn ping(lab: &Lab, to: usize) {
    lab.machine(1).wait_for_echo(&overlay(to, Family::V4));
}

/// After the systemd service has run, its user owns the directory of the control socket.
#[test]
fn start_by_hand_names_the_service_that_owns_its_directory() {
    let machine = Machine::new("machine");
    let identities = Identity::all(2, Family::V4, &[Family::V4]);
    let files = Tunnel::write_files(&identities[0], &shared_file("", &identities));
    let config = files.path().join("hushwire.toml").display().to_string();
    for (owner, fix) in [("12345", "`systemctl start hushwire`"), ("0", "`chmod u+rwx /var/run")] {
        let directory = format!("install --directory --owner={owner} --mode=0 /run/wireguard");
        machine.run("sh", &["-c", &directory]);
        let ended = machine.attempt(HUSHWIRE, &["up", "--config", &config]);
        let error = String::from_utf8_lossy(&ended.stderr);
        assert!(ended.status.code() == Some(1) && error.contains(fix), "{error}");
    }
}
