//! An outsider without a key on the same link: it routes the overlay addresses to the machine's
//! underlay address and sends crafted packets. At the end the test removes tunnel and firewall, and
//! the packets arrive, which proves that they are valid.
//!
//! ```text
//!      machine1                machine2                machine3
//!   10.99.0.1 fd99::1       10.99.0.2 fd99::2        the outsider:
//!        hush0                   hush0               10.99.0.1 via 192.0.2.1
//!   192.0.2.1               192.0.2.2               192.0.2.3
//!        eth0 ------------------ eth0 ------------------ eth0
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use crate::security::crafted::{Scene, Try, all};
use crate::support::alertmanager::{Alertmanager, members};
use crate::support::capture::{Capture, Captured};
use crate::support::frames::{Deliveries, Frames, hardware_address};
use crate::support::lab::{Family, Lab, overlay, underlay, with_port};
use crate::support::machine::Machine;
use crate::support::tunnel::{Identity, Tunnel};
use crate::support::{millis, seconds};

/// Ends a tunnel and adds its addresses to a plain TUN. The firewall stays.
fn replace_by_plain_tun(machine: &Machine, tunnel: &mut Tunnel<'_>) {
    tunnel.terminate();
    machine.ip("tuntap add dev plain0 mode tun");
    machine.ip(&format!("addr add {}/32 dev plain0", overlay(1, Family::V4)));
    machine.ip(&format!("addr add {}/128 dev plain0 nodad", overlay(1, Family::V6)));
    machine.ip("link set plain0 up");
}

fn remove_firewall(machine: &Machine) {
    machine.run("nft", &["flush ruleset"]);
}

#[test]
fn outsider_on_the_underlay_cannot_join_the_cluster() {
    let lab = Lab::new(3);
    let mut tunnels = Tunnel::start_all(&lab, &Identity::all(2, Family::V4, &[Family::V4]));
    let ours = members(2, Family::V4);
    let alertmanagers = Alertmanager::start_all(&lab, &tunnels);
    for alertmanager in &alertmanagers {
        alertmanager.wait_until_ready(&ours);
    }
    let secret = alertmanagers[0].silence("not for outsiders");

    let outsider = lab.machine(3);
    let (to, by) = (overlay(1, Family::V4), underlay(1, Family::V4));
    outsider.ip(&format!("route add {to} via {by}"));
    let own = with_port(&underlay(3, Family::V4), 9094);
    let flags = [
        format!("--cluster.listen-address={own}"),
        format!("--cluster.peer={to}:9094"),
        "--cluster.reconnect-interval=500ms".to_owned(),
    ];
    // Alertmanager is ready once its first attempt to join has failed, after 10 s; it tries again
    // every 500 ms.
    let intruder = Alertmanager::start(outsider, &flags);
    std::thread::sleep(seconds(2));
    assert_eq!(intruder.cluster().1, [own], "the outsider is in the cluster");
    assert_eq!(intruder.comment(&secret), None, "the outsider read a silence");
    for alertmanager in &alertmanagers {
        assert_eq!(alertmanager.cluster().1, ours);
    }
    // The machine itself can reach its Alertmanager.
    let gossip = format!("{to}:9094").parse().expect("an address");
    lab.machine(1)
        .connect(gossip, seconds(2))
        .expect("Alertmanager cannot be reached from its machine");

    replace_by_plain_tun(lab.machine(1), &mut tunnels[0]);
    remove_firewall(lab.machine(1));
    let (_, joined) = intruder.wait_for_silence(&secret, seconds(60));
    println!("without the firewall the outsider has the silence after {joined:.1?}");
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Protection {
    /// hushwire runs.
    Running,
    /// hushwire has ended, and its firewall has stayed.
    Ended,
    None,
}

const PROTECTIONS: [Protection; 3] = [Protection::Running, Protection::Ended, Protection::None];

/// The number of packets sent, and the number delivered in each state.
type Count = (usize, [usize; 3]);

#[test]
fn crafted_packets_outside_of_the_tunnel_are_dropped() {
    let lab = Lab::new(3);
    let families = [Family::V4, Family::V6];
    let mut tunnels = Tunnel::start_all(&lab, &Identity::all(2, Family::V4, &families));
    let (target, outsider) = (lab.machine(1), lab.machine(3));
    for conf in ["ipv4/conf/all", "ipv4/conf/eth0", "ipv6/conf/all", "ipv6/conf/eth0"] {
        target.sysctl(&format!("net/{conf}/accept_source_route"), "1");
    }
    let scenes = families.map(|family| scene(&lab, family));

    let mut counts: [BTreeMap<String, Count>; 4] = Default::default();
    let mut answers = [0; 3];
    for (column, protection) in PROTECTIONS.into_iter().enumerate() {
        match protection {
            Protection::Running => {}
            Protection::Ended => replace_by_plain_tun(target, &mut tunnels[0]),
            Protection::None => remove_firewall(target),
        }
        let (tries, delivered, replies) = attempt_all(target, outsider, &scenes);
        for (number, one) in (0..).zip(&tries) {
            for (count, label) in counts.iter_mut().zip(&one.labels) {
                let count = count.entry(label.clone()).or_default();
                count.0 += usize::from(protection == Protection::Running);
                count.1[column] += usize::from(delivered.contains(&number));
            }
        }
        answers[column] = answers_in(&replies, &scenes);
    }

    print(&counts, &answers);
    for (label, (_, passed)) in counts.iter().flatten() {
        assert_eq!(passed[..2], [0; 2], "{label}");
    }
    assert_eq!(answers[..2], [0; 2]);
    // Without the firewall the packets are delivered.
    assert!(answers[2] > 0);
    for protocol in ["TCP SYN", "TCP, other flags", "UDP", "ICMP echo", "ICMP error"] {
        for family in ["IPv4", "IPv6"] {
            let label = format!("{family} {protocol}");
            let (_, passed) = counts[0].get(&label).expect("it was tried");
            assert!(passed[2] > 0, "{label} cannot be seen without a firewall");
        }
    }
}

/// Sends all packets. Returns the attempts, the numbers of those delivered, and the captured
/// replies.
fn attempt_all(
    target: &Machine,
    outsider: &Machine,
    scenes: &[Scene; 2],
) -> (Vec<Try>, BTreeSet<u32>, Captured) {
    let frames = Frames::on(outsider, "eth0");
    let replies = Capture::start(outsider, "eth0");
    let deliveries = Deliveries::start(target);
    let mut tries = Vec::new();
    for scene in scenes {
        let first = u32::try_from(tries.len()).expect("a few thousand");
        tries.extend(all(scene, first));
    }
    for (number, one) in tries.iter().enumerate() {
        one.frames.iter().for_each(|frame| frames.send(frame));
        // Let the receiver empty its queue.
        if number % 64 == 63 {
            std::thread::sleep(millis(2));
        }
    }
    std::thread::sleep(millis(300));
    (tries, deliveries.stop(), replies.stop())
}

/// Returns the number of packets from an overlay address to the outsider.
fn answers_in(replies: &Captured, scenes: &[Scene; 2]) -> usize {
    let targets: BTreeSet<IpAddr> = scenes.iter().map(|scene| scene.target).collect();
    let own: BTreeSet<IpAddr> = scenes.iter().map(|scene| scene.sources[0].1).collect();
    let to_us =
        |packet: &&(IpAddr, IpAddr, u8)| targets.contains(&packet.0) && own.contains(&packet.1);
    replies.packets.iter().filter(to_us).count()
}

fn print(counts: &[BTreeMap<String, Count>; 4], answers: &[usize; 3]) {
    let row = |label: &str, tried: &str, cells: [String; 3]| {
        println!("{label:50} {tried:>6} {}", cells.map(|cell| format!("{cell:>12}")).concat());
    };
    for count in counts {
        row(
            "delivered, hushwire:",
            "tried",
            PROTECTIONS.map(|protection| format!("{protection:?}")),
        );
        for (label, (tried, passed)) in count {
            row(label, &tried.to_string(), passed.map(|number| number.to_string()));
        }
    }
    row("packets from an overlay address on the link", "", answers.map(|count| count.to_string()));
}

fn scene(lab: &Lab, family: Family) -> Scene {
    let address = |text: &str| text.parse::<IpAddr>().expect("an address");
    let others: [&str; 5] = match family {
        Family::V4 => ["127.0.0.1", "0.0.0.0", "255.255.255.255", "224.0.0.1", "198.51.100.7"],
        Family::V6 => ["::1", "::", "ff02::1", "fe80::7", "2001:db8:7::7"],
    };
    let mut sources = vec![
        ("from its own address", address(&underlay(3, family))),
        ("from a peer's overlay address", address(&overlay(2, family))),
        ("from the target's overlay address", address(&overlay(1, family))),
        ("from the target's underlay address", address(&underlay(1, family))),
    ];
    sources.extend(
        others.map(|text| ("from loopback, unspecified, broadcast or other", address(text))),
    );
    let link = |number| hardware_address(lab.machine(number), "eth0");
    Scene {
        outsider_link: link(3),
        target_link: link(1),
        third_link: link(2),
        target: address(&overlay(1, family)),
        target_underlay: address(&underlay(1, family)),
        sources,
    }
}
