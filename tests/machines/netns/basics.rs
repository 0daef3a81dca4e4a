//! Ping, counters, roaming and allowed IPs of one tunnel, in the topology of `main.rs`.

use std::net::SocketAddr;

use hushwire::internals::tunnel::PrivateKey;

use crate::device::{Device, Topology, connect, ping};
use crate::support::machine::Machine;
use crate::support::{millis, random_bytes, seconds, wait_for};

/// Overlay addresses, with true for those that the left machine pings.
const DIRECTIONS: [(bool, &str); 4] =
    [(true, "10.99.0.2"), (true, "fd00:99::2"), (false, "10.99.0.1"), (false, "fd00:99::1")];

/// Echo requests of a flood.
const FLOOD: u64 = 1000;

/// Returns the packets that each device sent and received.
fn passed(wg1: &Device<'_>, wg2: &Device<'_>) -> [u64; 4] {
    let [one, two] =
        [(wg1, wg2), (wg2, wg1)].map(|(device, peer)| device.peer(&peer.public_key()).counters);
    [one.tx_packets, two.rx_packets, two.tx_packets, one.rx_packets]
}

/// The devices count, not `ping`: after its last request, it waits for twice the longest round trip
/// so far, and calls a later reply lost.
#[test]
fn flood_of_pings_loses_none() {
    let topology = Topology::new();
    let [wg1, wg2] = topology.devices();
    for underlay in ["127.0.0.1", "[::1]"] {
        connect(&wg1, &wg2, underlay);
        for (from_left, to) in DIRECTIONS {
            let from = if from_left { &topology.left } else { &topology.right };
            ping(from, to);
            // Two packets that fit into the tunnel, and one that must be fragmented.
            for (size, fragments) in [("56", 1), ("1372", 1), ("4000", 3)] {
                let before = passed(&wg1, &wg2);
                from.run("ping", &["-q", "-f", &format!("-c{FLOOD}"), "-s", size, to]);
                let all = before.map(|count| count + FLOOD * fragments);
                let what =
                    format!("{FLOOD} requests and replies over {underlay}, {size} B to {to}");
                wait_for(&what, seconds(2), || (passed(&wg1, &wg2) == all).then_some(()));
            }
        }
    }
    topology.end([wg1, wg2]);
}

#[test]
fn counters_of_wg_and_ip_match_the_traffic() {
    let topology = Topology::new();
    let [wg1, wg2] = topology.devices();
    connect(&wg1, &wg2, "127.0.0.1");
    ping(&topology.left, "10.99.0.2");
    ping(&topology.left, "fd00:99::2");

    // An echo of 84 bytes is padded to 96, and one of 104 (IPv6) to 112. Header and tag add 32.
    for (to, inner, message) in [("10.99.0.2", 84, 96 + 32), ("fd00:99::2", 104, 112 + 32)] {
        let before = [&wg1, &wg2].map(|device| (device.transfer(), device.statistics()));
        topology.left.run("ping", &["-q", "-f", "-c100", to]);
        for (device, ((rx, tx), kernel)) in [&wg1, &wg2].into_iter().zip(before) {
            let (now, counted) = (device.transfer(), device.statistics());
            let name = device.interface;
            assert_eq!((now.0 - rx, now.1 - tx), (100 * message, 100 * message), "{name}, {to}");
            assert_eq!(counted.rx_bytes - kernel.rx_bytes, 100 * inner, "{name}, {to}");
            // The kernel sends neighbour discovery as well, which goes to no peer.
            let sent = counted.tx_bytes - kernel.tx_bytes;
            assert!((100 * inner..100 * inner + 1000).contains(&sent), "{name}, {to}: {sent}");
        }
    }
    for (device, other) in [(&wg1, &wg2), (&wg2, &wg1)] {
        let (status, peer) = (device.status(), device.peer(&other.public_key()));
        let passed = peer.counters.tx_packets + status.drops["no_peer"];
        assert_eq!(
            passed,
            device.statistics().tx_packets,
            "each packet is sent or counted as a drop"
        );
        assert_eq!(device.statistics().tx_dropped, 0);
        assert_eq!(peer.drops.values().sum::<u64>(), 0, "{:?}", peer.drops);
    }
    topology.end([wg1, wg2]);
}

#[test]
fn peer_roams_when_local_address_or_port_changes() {
    let topology = Topology::new();
    let [wg1, wg2] = topology.devices();
    connect(&wg1, &wg2, "127.0.0.1");
    ping(&topology.left, "10.99.0.2");
    assert_eq!(wg2.endpoint(), address("127.0.0.1:10000"));
    let session = wg2.peer(&wg1.public_key()).last_handshake;

    // No interface has 127.0.0.1 any more, but all of 127.0.0.0/8 is local, so the kernel would
    // still accept the old source.
    topology.underlay.ip("addr del 127.0.0.1/8 dev lo");
    topology.underlay.ip("addr add 127.212.121.99/8 dev lo");
    wg1.wg_set("listen-port 9999");
    ping(&topology.left, "fd00:99::2");
    assert_eq!(wg2.endpoint(), address("127.212.121.99:9999"));
    ping(&topology.right, "10.99.0.1");

    // Change the address family and the port.
    wg1.wg_set("listen-port 9998");
    wg1.wg_set_peer(&wg2, "endpoint [::1]:20000");
    ping(&topology.left, "10.99.0.2");
    assert_eq!(wg2.endpoint(), address("[::1]:9998"));
    ping(&topology.right, "10.99.0.1");
    let later = wg2.peer(&wg1.public_key()).last_handshake;
    assert!(
        session.is_some() && later == session,
        "the session must survive: {session:?}, {later:?}"
    );
    topology.end([wg1, wg2]);
}

fn address(text: &str) -> SocketAddr {
    text.parse().expect("an address and a port")
}

#[test]
fn longer_allowed_ip_takes_traffic_from_another_peer() {
    let topology = Topology::new();
    let [wg1, wg2] = topology.devices();
    connect(&wg1, &wg2, "127.0.0.1");
    let peer = wg2.public_key();
    wg1.wg_set_peer(&wg2, "allowed-ips 10.99.0.0/24");
    let inbox = topology.left.udp("10.99.0.1:1111").expect("cannot bind");
    inbox.set_read_timeout(Some(millis(1000))).unwrap();
    let mut buffer = [0; 9];
    send(&topology.right, b"one");
    assert_eq!(inbox.recv(&mut buffer).ok(), Some(3), "the wide prefix must accept the source");

    let third = PrivateKey::from_random(random_bytes()).public_key().to_string();
    wg1.wg_set(&format!("peer {third} allowed-ips 10.99.0.2/32"));
    // Sent from a new port: a packet with a disallowed inner source is still authentic, so the peer
    // roams (kernel: receive.c, wg_packet_consume_data_done).
    wg2.wg_set("listen-port 9997");
    send(&topology.right, b"two");
    wait_for("a counted drop", seconds(2), || {
        (wg1.peer(&peer).drops["disallowed_source"] == 1).then_some(())
    });
    inbox.set_read_timeout(Some(millis(100))).unwrap();
    assert!(inbox.recv(&mut buffer).is_err(), "the source belongs to another peer");
    assert_eq!(wg1.peer(&peer).endpoint, Some(address("127.0.0.1:9997")));

    // Replies go to the third peer, which has no endpoint.
    let before = wg1.peer(&peer).counters.tx_packets;
    let _ = inbox.send_to(b"lost", "10.99.0.2:1111");
    wait_for("a packet for the third peer", seconds(2), || {
        (wg1.peer(&third).drops["no_endpoint"] == 1).then_some(())
    });
    assert_eq!(wg1.peer(&peer).counters.tx_packets, before);

    wg1.wg_set(&format!("peer {third} remove"));
    send(&topology.right, b"three");
    inbox.set_read_timeout(Some(millis(1000))).unwrap();
    assert_eq!(inbox.recv(&mut buffer).ok(), Some(5), "only the wide prefix is left");
    drop(inbox);
    topology.end([wg1, wg2]);
}

fn send(from: &Machine, bytes: &[u8]) {
    let socket = from.udp("10.99.0.2:0").expect("cannot bind");
    socket.send_to(bytes, "10.99.0.1:1111").expect("cannot send");
}
