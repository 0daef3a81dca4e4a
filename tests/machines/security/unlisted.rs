//! Alertmanagers tell each other about members, so they know machines that the file here does not
//! have: one that was removed, or one that is new. Nothing for them leaves unencrypted.
//!
//! All machines have a default gateway, which would forward whatever arrives. At the end of each
//! trial the firewall is removed and gossip does arrive there, which proves that the gateway would
//! see it.

use std::io::ErrorKind;
use std::net::IpAddr;
use std::thread::sleep;

use crate::support::alertmanager::{Alertmanager, members};
use crate::support::capture::Capture;
use crate::support::lab::{Family, Lab, overlay};
use crate::support::machine::Machine;
use crate::support::tunnel::{GOSSIP_ONLY, HUSHWIRE, Identity, Tunnel, shared_file};
use crate::support::{seconds, wait_for};

/// The line that `hushwire init` writes below `[filter]`.
const NETWORK: &str = "network = [\"10.99.0.0/24\", \"fd99::/64\"]\n";

/// Returns a lab whose machines send everything else to the switch.
fn lab_with_a_gateway() -> Lab {
    let lab = Lab::new(3);
    for number in 1..=3 {
        lab.machine(number).ip("route add default via 192.0.2.254");
        lab.machine(number).ip("-6 route add default via 2001:db8::fe");
    }
    lab
}

/// Starts an Alertmanager whose members connect to each other by TCP every second, also to a lost
/// member.
fn start<'lab>(machine: &'lab Machine, tunnel: &Tunnel<'_>) -> Alertmanager<'lab> {
    let hurry = ["--cluster.pushpull-interval=1s", "--cluster.reconnect-interval=1s"];
    let flags = tunnel.alertmanager_flags().into_iter().chain(hurry.map(str::to_owned));
    Alertmanager::start(machine, &flags.collect::<Vec<_>>())
}

/// Runs `action` and ten more seconds, in which no packet for machine3 may leave a machine
/// unencrypted.
fn assert_nothing_leaves(machine: &Machine, action: impl FnOnce()) {
    let capture = Capture::start(machine, "eth0");
    action();
    sleep(seconds(10));
    let third =
        [Family::V4, Family::V6].map(|family| overlay(3, family).parse::<IpAddr>().unwrap());
    let packets = capture.stop().packets;
    let plaintext: Vec<_> = packets.iter().filter(|(_, to, _)| third.contains(to)).collect();
    assert!(plaintext.is_empty(), "{}: {plaintext:?}", machine.name);
}

/// Removes the firewall, and waits until Alertmanager's packets to machine3 leave unencrypted.
fn assert_gossip_was_waiting(machine: &Machine) {
    let third: IpAddr = overlay(3, Family::V4).parse().unwrap();
    machine.run("nft", &["flush ruleset"]);
    wait_for("plaintext gossip, without the firewall", seconds(60), || {
        let capture = Capture::start(machine, "eth0");
        sleep(seconds(1));
        capture.stop().packets.iter().any(|(_, to, _)| *to == third).then_some(())
    });
}

#[test]
fn nothing_leaves_for_a_removed_machine() {
    let lab = lab_with_a_gateway();
    let machine = lab.machine(1);
    let identities = Identity::all(3, Family::V4, &[Family::V4]);
    let mut tunnels = Tunnel::start_all(&lab, &identities);
    let alertmanagers: Vec<_> =
        (1..).zip(&tunnels).map(|(number, tunnel)| start(lab.machine(number), tunnel)).collect();
    for alertmanager in &alertmanagers {
        alertmanager.wait_until_ready(&members(3, Family::V4));
    }

    let without_third = shared_file(GOSSIP_ONLY, &identities[..2]);
    tunnels[..2].iter().for_each(|tunnel| tunnel.write_config(&without_third));
    assert_nothing_leaves(machine, || tunnels[..2].iter().for_each(Tunnel::reload));
    // The list outlives hushwire, and its firewall table.
    tunnels[0].terminate();
    machine.run("nft", &["flush ruleset"]);
    let config = tunnels[0].config_path().display().to_string();
    // Plaintext may leave until the table is back, so the capture begins after that.
    machine.run(HUSHWIRE, &["firewall", "--config", &config]);
    assert_nothing_leaves(machine, || {});
    assert_nothing_leaves(machine, || tunnels[0].restart());
    tunnels[0].wait_until_attached();
    tunnels[0].terminate();
    assert_gossip_was_waiting(machine);
}

#[test]
fn nothing_leaves_for_a_machine_that_only_others_have() {
    let lab = lab_with_a_gateway();
    let identities = Identity::all(3, Family::V4, &[Family::V4]);
    let head = format!("{GOSSIP_ONLY}{NETWORK}");
    let (all, old) = (shared_file(&head, &identities), shared_file(&head, &identities[..2]));
    let files = [&all, &old, &all];
    let mut tunnels: Vec<_> = (1..)
        .zip(identities.iter().zip(files))
        .map(|(number, (identity, file))| Tunnel::start(lab.machine(number), identity, file))
        .collect();
    tunnels.iter_mut().for_each(Tunnel::wait_until_attached);
    let machine = lab.machine(2);
    let mut alertmanagers = Vec::new();
    assert_nothing_leaves(machine, || {
        let pairs = (1..).zip(&tunnels);
        alertmanagers.extend(pairs.map(|(number, tunnel)| start(lab.machine(number), tunnel)));
        alertmanagers[0].wait_until_ready(&members(3, Family::V4));
    });
    tunnels[1].terminate();
    // Alertmanager needs its address to probe each member in turn. Without it, it only dials a
    // random one every 11 s.
    machine.ip("addr add 10.99.0.2/32 dev lo");
    assert_gossip_was_waiting(machine);
}

/// Returns the outcome of a datagram to an address.
fn send(machine: &Machine, to: &str) -> Result<usize, ErrorKind> {
    let any = if to.contains(':') { "[::]:0" } else { "0.0.0.0:0" };
    let socket = machine.udp(any).expect("a socket");
    socket.send_to(b"gossip", (to, 9094)).map_err(|error| error.kind())
}

#[test]
fn addresses_that_another_interface_has_are_open() {
    let lab = lab_with_a_gateway();
    let machine = lab.machine(1);
    let identities = Identity::all(3, Family::V4, &[Family::V4, Family::V6]);
    let files = |head| [&identities[..], &identities[..2]].map(|some| shared_file(head, some));
    let [all, without_third] = files(GOSSIP_ONLY);
    let mut tunnel = Tunnel::start(machine, &identities[0], &all);
    tunnel.wait_until_attached();
    let reload = |file: &str| {
        tunnel.write_config(file);
        assert!(tunnel.hushwire("reload", &[]).status.success());
    };
    let wait_until = |to: &str, outcome| {
        wait_for(&format!("{outcome:?} for {to}"), seconds(10), || {
            (send(machine, to) == outcome).then_some(())
        });
    };
    let (open, closed) = (Ok(6), Err(ErrorKind::PermissionDenied));

    reload(&without_third);
    for (removed, unknown, wide, gateway) in [
        ("10.99.0.3", "10.99.0.4", "10.0.0.0/8", "192.0.2.254"),
        ("fd99::3", "fd99::4", "fd00::/8", "2001:db8::fe"),
    ] {
        assert_eq!(send(machine, removed), closed);
        assert_eq!(send(machine, unknown), open);
        // A wide route leads to a gateway, as the default route does.
        machine.ip(&format!("route add {wide} via {gateway}"));
        sleep(seconds(1));
        assert_eq!(send(machine, removed), closed);
        machine.ip(&format!("route add {removed} via {gateway}"));
        wait_until(removed, open);
        machine.ip(&format!("route del {removed}"));
    }

    // Whoever deletes the list opens its addresses.
    reload(&all);
    reload(&without_third);
    assert_eq!(send(machine, "10.99.0.3"), closed);
    machine.run("sh", &["-c", "rm /run/state/*.removed"]);
    reload(&without_third);
    assert_eq!(send(machine, "10.99.0.3"), open);

    let [all, _] = files(&format!("{GOSSIP_ONLY}{NETWORK}"));
    reload(&all);
    assert_eq!(send(machine, "10.99.0.4"), closed);
    let check = || {
        let said = String::from_utf8(tunnel.hushwire("check", &[]).stderr).expect("text");
        said.split_whitespace().collect::<Vec<_>>().join(" ")
    };
    assert!(!check().contains("not blocked"), "{}", check());
    machine.ip("addr add 10.99.0.77/24 dev eth0");
    wait_until("10.99.0.4", open);
    assert!(check().contains("not blocked"), "{}", check());
    machine.ip("addr del 10.99.0.77/24 dev eth0");
    wait_until("10.99.0.4", closed);
}
