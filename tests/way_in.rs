//! The test whether connections that come out of the tunnel reach Alertmanager, by a device in memory.

#[path = "support/wire.rs"]
mod wire;

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use hushwire::net::ip::Headers;
use hushwire::net::tcp::{ACK, RST, SYN, Segment};
use hushwire::tunnel::{GossipPort, Trouble};
use wire::{GOSSIP, Wire, udp};

const SECOND: Duration = Duration::from_secs(1);

/// Returns two devices with a session. The first one tests its own gossip port.
fn testing() -> Wire {
    let mut wire = Wire::gossiping();
    let [own, peer] = ["10.99.0.1", "10.99.0.2"].map(|it| it.parse::<IpAddr>().unwrap());
    wire.a.device.set_members(&wire.b.public_key(), peer, own);
    wire
}

/// Lets time pass as the worker does, and returns the requests of the tests.
fn requests(wire: &mut Wire, time: Duration, is_present: bool) -> Vec<Segment> {
    let end = wire.now + time;
    while wire.now < end {
        wire.pass(SECOND / 2);
        wire.a.device.test_way_in(wire.now, |_, _| is_present);
        wire.a.collect();
    }
    wire.a.received.drain(..).filter_map(|packet| segment(&packet)).collect()
}

fn segment(packet: &[u8]) -> Option<Segment> {
    Segment::of(&Headers::of(packet)?, packet)
}

/// Sends the answer to a request from the TUN.
fn answer(wire: &mut Wire, request: &Segment, flags: u8) {
    let Segment { from, to, sequence, .. } = *request;
    let acknowledged = sequence.wrapping_add(1);
    let answer = Segment { from: to, to: from, sequence: 7, acknowledged, flags };
    wire.a.send(wire.now, &answer.to_packet().unwrap());
}

fn found(wire: &Wire) -> (GossipPort, Option<Trouble>) {
    let peer = wire.a.peer(wire.now, &wire.b);
    (wire.a.device.snapshot(wire.now).gossip_port, peer.health.trouble)
}

#[test]
fn answered_test_ends_before_alertmanager_has_a_connection() {
    let mut wire = testing();
    let request = requests(&mut wire, SECOND / 2, true)[0];
    assert_eq!(request.flags, SYN);
    assert_eq!(request.from.ip(), "10.99.0.2".parse::<IpAddr>().unwrap());
    assert_eq!(request.to, SocketAddr::from(([10, 99, 0, 1], GOSSIP)));
    answer(&mut wire, &request, SYN | ACK);
    assert_eq!(wire.a.sent, [], "the answer stays on this machine");
    let refusal = segment(&wire.a.received.pop().unwrap()).unwrap();
    let sequence = request.sequence.wrapping_add(1);
    assert_eq!(refusal, Segment { sequence, flags: RST, ..request });
    assert_eq!(found(&wire), (GossipPort::Open, None));
    assert_eq!(requests(&mut wire, 6 * SECOND, true), [], "one test is enough for a while");

    let request = requests(&mut wire, SECOND, true)[0];
    answer(&mut wire, &request, RST | ACK);
    assert_eq!(found(&wire), (GossipPort::Closed, None));
    assert_eq!((wire.a.sent.len(), wire.a.received.len()), (0, 0));
    assert_eq!(wire.a.all_drops(wire.now), 0);
    // Alertmanager starts before the next test.
    wire.a.send(wire.now, &udp("10.99.0.1", "10.99.0.2", b"gossip"));
    assert_eq!(found(&wire), (GossipPort::Open, None));
    wire.a.sent.clear();

    // The same answer to a connection of the peer itself.
    let own = Segment { sequence: request.sequence.wrapping_add(1), ..request };
    answer(&mut wire, &own, SYN | ACK);
    assert_eq!(wire.a.sent.len(), 1);
}

#[test]
fn three_tests_without_an_answer_are_a_firewall_until_one_has_it() {
    let mut wire = testing();
    assert_eq!(requests(&mut wire, 3 * SECOND, true).len(), 3);
    assert_eq!(found(&wire), (GossipPort::Unknown, None));
    let last = requests(&mut wire, SECOND, true)[0];
    assert_eq!(found(&wire), (GossipPort::Dropped, Some(Trouble::FirewallIn)));
    // "Host prohibited", with the request in it.
    let quoted = last.to_packet().unwrap();
    let mut rejection = udp("10.99.0.1", "10.99.0.2", &quoted);
    (rejection[9], rejection[20], rejection[21]) = (1, 3, 10);
    wire.a.send(wire.now, &rejection);
    assert_eq!(wire.a.sent, [], "the rejection stays on this machine");
    assert_eq!(found(&wire), (GossipPort::Dropped, Some(Trouble::FirewallIn)));
    answer(&mut wire, &last, RST | ACK);
    assert_eq!(found(&wire), (GossipPort::Closed, None));
}

#[test]
fn silence_of_a_busy_or_missing_interface_is_no_firewall() {
    let mut wire = testing();
    for _ in 0..9 {
        requests(&mut wire, SECOND, true);
        (0..500).for_each(|_| wire.a.send(wire.now, &udp("10.99.0.1", "10.99.0.2", b"much")));
        wire.settle();
    }
    assert_eq!(found(&wire), (GossipPort::Unknown, None));
    requests(&mut wire, 2 * SECOND, true);
    assert_eq!(requests(&mut wire, 9 * SECOND, false), []);
    assert_eq!(found(&wire), (GossipPort::Unknown, None));
    // Connections of the peer are lost as well, while a container starts slowly.
    let peer = Segment {
        from: "10.99.0.2:40000".parse().unwrap(),
        to: "10.99.0.1:9094".parse().unwrap(),
        sequence: 1,
        acknowledged: 0,
        flags: SYN,
    };
    for _ in 0..9 {
        wire.b.send(wire.now, &peer.to_packet().unwrap());
        requests(&mut wire, SECOND, false);
    }
    assert_eq!(found(&wire), (GossipPort::Unknown, None));
}
