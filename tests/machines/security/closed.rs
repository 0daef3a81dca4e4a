//! hushwire ends while Alertmanager runs, and the default gateway answers for the peer's overlay
//! address, where it waits for plaintext gossip. None arrives, because the firewall stays. At the
//! end the test removes the firewall and gossip does arrive, which proves that the gateway would
//! see it.
//!
//! ```text
//!      machine1               machine2             switch, the gateway of machine1
//!   10.99.0.1 fd99::1      10.99.0.2 fd99::2       192.0.2.254 2001:db8::fe, and
//!        hush0                  hush0              10.99.0.2:9094 [fd99::2]:9094
//!        eth0 ----------------- eth0 ----------------- br0
//! ```
//!
//! The other cases of the security page have their captures in [`crate::security::strict`] (no
//! launcher, a late user, the copy put back), in the boot steps `own_faults`, `missing_binary`,
//! `own_unit` (prefix, wrapper) and `dynamic_user`, and in the operators' mistakes (a missing file
//! at boot).

use std::net::{IpAddr, TcpListener};
use std::thread::sleep;

use nix::sys::signal::Signal;

use crate::support::alertmanager::{Alertmanager, CONFIGURATION, members};
use crate::support::capture::Capture;
use crate::support::lab::{Family, Lab, overlay, with_port};
use crate::support::tunnel::{HUSHWIRE, Identity, Tunnel};
use crate::support::{seconds, wait_for};

#[test]
fn no_plaintext_gossip_leaves_while_hushwire_is_down_in_ipv4() {
    nothing_leaves(Family::V4);
}

#[test]
fn no_plaintext_gossip_leaves_while_hushwire_is_down_in_ipv6() {
    nothing_leaves(Family::V6);
}

/// A boot keeps the published addresses, and loses the table.
#[test]
fn launcher_binds_an_unassigned_address_only_behind_the_table() {
    for family in [Family::V4, Family::V6] {
        let lab = Lab::new(2);
        let machine = lab.machine(1);
        let mut tunnels = Tunnel::start_all(&lab, &Identity::all(2, Family::V4, &[family]));
        let gateway = play_the_gateway(&lab, family);
        for version in ["ipv4", "ipv6"] {
            machine.sysctl(&format!("net/{version}/ip_nonlocal_bind"), "1");
        }
        tunnels[0].terminate();
        std::fs::remove_file(tunnels[0].config_path()).expect("it exists");
        let launcher = tunnels[0].launcher(&["--wait=0"]);
        let start =
            || Alertmanager::start_through(machine, &launcher, CONFIGURATION, &[]).cluster();

        let capture = Capture::start(machine, "eth0");
        machine.run("nft", &["flush ruleset"]);
        assert_eq!(start().0, "disabled");
        assert!(tunnels[0].hushwire("firewall", &[]).status.success());
        assert_eq!(start().1, members(1, family));
        assert!(gateway.accept().is_err(), "{family:?}: gossip reached the gateway");
        assert_eq!(packets_to_the_peer(capture, family), 0, "{family:?}");
    }
}

#[test]
fn removal_drops_only_gossip_to_the_overlay_while_an_alertmanager_runs() {
    for family in [Family::V4, Family::V6] {
        let lab = Lab::new(2);
        let machine = lab.machine(1);
        let mut tunnels = Tunnel::start_all(&lab, &Identity::all(2, Family::V4, &[family]));
        let _gateway = play_the_gateway(&lab, family);
        let peer = overlay(2, family);
        let _other = lab.switch.listen(&with_port(&peer, 443)).expect("cannot listen");
        let connects = |port, patience| {
            let address = with_port(&peer, port).parse().expect("an address");
            machine.connect(address, seconds(patience)).is_ok()
        };
        let remove = || machine.run(HUSHWIRE, &["firewall", "--remove"]);

        // As after a rollback, its flags have no overlay address.
        let alertmanager =
            Alertmanager::start(machine, &["--cluster.listen-address=127.0.0.1:6783".to_owned()]);
        tunnels[0].terminate();
        std::fs::remove_file(tunnels[0].config_path()).expect("it exists");
        for _ in 0..2 {
            let said = remove();
            assert!(said.starts_with("left: hushwire_hush0"), "{said}");
            assert!(connects(443, 30) && !connects(9094, 1), "{family:?}");
            let datagram = format!("echo >/dev/udp/{peer}/9094");
            assert!(!machine.attempt("bash", &["-c", &datagram]).status.success(), "{family:?}");
        }
        machine.run("sh", &["-ec", "(echo flush ruleset; nft list ruleset) | nft -f -"]);

        // A cable stands for another tunnel, which takes over the addresses.
        let (prefix, nodad) = if family == Family::V4 { (24, "") } else { (64, " nodad") };
        machine.ip(&format!("link add wg0 type veth peer name wg0 netns {}", lab.switch.pid()));
        machine.ip(&format!("addr add {}/{prefix} dev wg0{nodad}", overlay(1, family)));
        lab.switch.ip(&format!("addr add {peer}/{prefix} dev wg0{nodad}"));
        machine.ip("link set wg0 up");
        lab.switch.ip("link set wg0 up");
        assert!(connects(9094, 30), "{family:?}");
        machine.ip("link del wg0");
        assert!(!connects(9094, 1), "{family:?}");

        drop(alertmanager);
        let _alone = Alertmanager::start(machine, &["--cluster.listen-address=".to_owned()]);
        assert_eq!(remove(), "removed: hushwire_hush0\n");
        assert!(connects(9094, 30), "{family:?}");
    }
}

fn nothing_leaves(family: Family) {
    let lab = Lab::new(2);
    let machine = lab.machine(1);
    let mut tunnels = Tunnel::start_all(&lab, &Identity::all(2, Family::V4, &[family]));
    let gateway = play_the_gateway(&lab, family);
    let ours = members(2, family);
    let start = |(number, tunnel): (usize, &Tunnel<'_>)| {
        // Members connect to each other by TCP every second, also to a lost member.
        let hurry = ["--cluster.pushpull-interval=1s", "--cluster.reconnect-interval=1s"];
        let mut flags = tunnel.alertmanager_flags();
        flags.extend(hurry.map(str::to_owned));
        Alertmanager::start(lab.machine(number), &flags)
    };
    let alertmanagers: Vec<_> = (1..).zip(&tunnels).map(start).collect();
    for alertmanager in &alertmanagers {
        alertmanager.wait_until_ready(&ours);
    }

    let capture = Capture::start(machine, "eth0");
    tunnels[0].signal_both(Signal::SIGSTOP);
    sleep(seconds(3));
    tunnels[0].signal_both(Signal::SIGCONT);
    assert_eq!(packets_to_the_peer(capture, family), 0, "frozen");

    for is_killed in [false, true] {
        let capture = Capture::start(machine, "eth0");
        if is_killed {
            tunnels[0].kill();
        } else {
            tunnels[0].terminate();
        }
        wait_for("the interface to go", seconds(5), || {
            (!machine.has_interface("hush0")).then_some(())
        });
        sleep(seconds(5));
        assert_eq!(packets_to_the_peer(capture, family), 0, "killed: {is_killed}");
        assert!(gateway.accept().is_err(), "killed: {is_killed}: gossip reached the gateway");
        tunnels[0].restart();
        tunnels[0].wait_until_attached();
        for alertmanager in &alertmanagers {
            alertmanager.wait_for_members(&ours, seconds(60));
        }
    }

    tunnels[0].terminate();
    machine.run("nft", &["flush ruleset"]);
    let what = "plaintext gossip, without the firewall";
    let (_, time) = wait_for(what, seconds(60), || gateway.accept().ok());
    println!("{family:?}: without the firewall, gossip reaches the gateway after {time:.1?}");
}

/// Returns how many captured packets were addressed to machine2's overlay address.
fn packets_to_the_peer(capture: Capture, family: Family) -> usize {
    let peer: IpAddr = overlay(2, family).parse().expect("an address");
    capture.stop().packets.iter().filter(|packet| packet.1 == peer).count()
}

/// Makes the switch the default gateway of machine1, with machine2's overlay address.
fn play_the_gateway(lab: &Lab, family: Family) -> TcpListener {
    let peer = overlay(2, family);
    let (flag, gateway, nodad) = match family {
        Family::V4 => ("-4", "192.0.2.254", ""),
        Family::V6 => ("-6", "2001:db8::fe", " nodad"),
    };
    lab.switch.ip(&format!("addr add {peer} dev br0{nodad}"));
    lab.machine(1).ip(&format!("{flag} route add default via {gateway}"));
    let listener = lab.switch.listen(&with_port(&peer, 9094)).expect("cannot listen");
    listener.set_nonblocking(true).expect("an option of sockets");
    listener
}
