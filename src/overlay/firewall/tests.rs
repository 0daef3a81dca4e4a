mod host;
mod rules;

use std::collections::BTreeSet;
use std::net::UdpSocket;
use std::process::Command;
use std::time::Duration;

use nix::sched::{CloneFlags, unshare};

use super::allowed::UdpReplies;
use super::*;
use crate::config::Rule;
use crate::overlay::group;

fn run(command: &str) {
    assert!(Command::new("sh").args(["-ec", command]).status().unwrap().success(), "{command}");
}

fn overlay() -> Overlay {
    Overlay {
        interface: "hush0".to_owned(),
        mtu: 1420,
        addresses: ["10.99.0.1/32".parse().unwrap()].into(),
        routes: ["10.99.0.2/32".parse().unwrap()].into(),
        closed: BTreeSet::new(),
        behind: BTreeSet::new(),
        networks: BTreeSet::new(),
        gossip_ports: vec![9094],
        allow: Some(vec![Rule::Udp(53..=53)]),
        exceptions: Vec::new(),
    }
}

/// Installs the table as on a kernel that lacks some features.
///
/// Returns whether a reply passes, and whether an unsolicited datagram with the same source port
/// does.
fn udp_replies_without(refused: &[UdpReplies]) -> (bool, bool) {
    let overlay = overlay();
    unshare(CloneFlags::CLONE_NEWNET).unwrap();
    let own = rustix::thread::gettid().as_raw_nonzero();
    let server = std::thread::spawn(move || {
        unshare(CloneFlags::CLONE_NEWNET).unwrap();
        run(&format!(
            "ip link add peer up type veth peer name hush0 netns {own}; ip address add 10.99.0.2/24 dev peer"
        ));
        UdpSocket::bind("10.99.0.2:53").unwrap()
    });
    let server = server.join().unwrap();
    run(&format!(
        "ip link set hush0 up group {}; ip address add 10.99.0.1/24 dev hush0",
        group("hush0")
    ));

    let mut firewall = Firewall::new("hush0");
    let name = firewall.table.clone();
    let build = |features: Features| {
        let mut table = table(&name, &overlay, &[], None, features);
        if refused.contains(&features.udp_replies) {
            // No such hook exists, so the kernel returns EOPNOTSUPP, as an old kernel does for a
            // dynamic set.
            table.chain("refused", Some(31));
        }
        table
    };
    firewall.install(&Netlink::netfilter().unwrap(), build).unwrap();

    let [client, other] = [1, 2].map(|port| UdpSocket::bind(("10.99.0.1", 4000 + port)).unwrap());
    let receives = |socket: &UdpSocket, seconds| {
        socket.set_read_timeout(Some(Duration::from_secs(seconds))).unwrap();
        socket.recv(&mut [0]).is_ok()
    };
    client.send_to(b"?", "10.99.0.2:53").unwrap();
    assert!(receives(&server, 30), "the request is dropped");
    for socket in [&other, &client] {
        server.send_to(b"!", socket.local_addr().unwrap()).unwrap();
    }
    (receives(&client, 3), receives(&other, 1))
}

#[test]
#[ignore = "needs namespaces: scripts/test.sh runs it"]
fn table_does_without_a_set_that_the_kernel_refuses() {
    use UdpReplies::{Conntrack, Set};
    for (refused, replies_pass) in [(&[][..], true), (&[Set], true), (&[Set, Conntrack], false)] {
        let passed = std::thread::spawn(move || udp_replies_without(refused)).join().unwrap();
        assert_eq!(passed, (replies_pass, false), "without {refused:?}");
    }
}

#[test]
#[ignore = "needs namespaces: scripts/test.sh runs it"]
fn table_with_strict_needs_no_optional_feature() {
    let check = || {
        unshare(CloneFlags::CLONE_NEWNET).unwrap();
        run("ip link set lo up");
        let users = strict::Users::Only([7].into());
        let confined = StrictRules {
            is_dry_run: false,
            users: users.clone(),
            exposed: BTreeSet::new(),
            foreign: BTreeSet::new(),
            blocks_tls: true,
        };
        let kernel = Netlink::netfilter().unwrap();
        for features in Features::all() {
            nftables::delete(&kernel, "t").unwrap();
            table("t", &overlay(), &[], Some(&confined), features).install(&kernel).unwrap();
            assert_eq!(strict::read(&kernel, "t").unwrap(), Some(users.clone()));
            assert!(probe::protects([[10, 99, 0, 2].into()]));
            assert!(!probe::protects([[10, 99, 0, 3].into()]));
        }
        // The table that was installed last is for the oldest kernel, and must use no optional
        // feature.
        run("! nft list ruleset | grep -wE 'reject|fib|update|ct|socket'");
    };
    std::thread::spawn(check).join().unwrap();
}
