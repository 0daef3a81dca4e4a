//! The resend buffer: gossip of the last 30 s arrives after any kind of outage, and what does not
//! is counted. Of the pings, only the newest one is resent.

use std::time::Duration;

use hushwire::internals::tunnel::Gossip;
use mock_instant::MockClock;

use crate::net::{Net, Path, millis, seconds};
use crate::wire::{Delivery, GOSSIP, Wire, gossip, udp};

const INTERVAL: Duration = millis(200);

fn connected(seed: u64) -> Net {
    let mut net = Net::gossiping(seed, Path::GOOD);
    net.connect(true);
    net.run(seconds(5));
    net
}

/// Loses UDP from A, from B, or both.
fn lose(net: &mut Net, from_a: bool, from_b: bool) {
    net.fate = Box::new(move |a, _| match if a { from_a } else { from_b } {
        true => Delivery::Lose,
        false => Delivery::Deliver,
    });
}

/// Lets A gossip for a time.
fn gossip_for(net: &mut Net, time: Duration) {
    net.send_from(Some(true), INTERVAL);
    net.run(time);
    net.send_from(None, INTERVAL);
}

/// Returns the number of A's packets that have not arrived, and the number that A has counted as
/// expired.
fn missing_and_expired(net: &Net) -> (u64, u64) {
    let expired = net.wire.a.peer(net.wire.now, &net.wire.b).drops.gossip_expired();
    (net.flows[0].sent - net.flows[0].delivered, expired)
}

#[test]
fn gossip_survives_a_long_outage_in_one_direction() {
    for seed in 0..20 {
        // The last one begins just before a rekey.
        for (before, outage) in [(0, 4), (0, 12), (0, 25), (112, 12)] {
            let mut net = connected(seed);
            net.run(seconds(before) + millis(50 * seed));
            lose(&mut net, true, false);
            gossip_for(&mut net, seconds(outage));
            lose(&mut net, false, false);
            net.run(seconds(2));
            let context = format!("{outage} s after {before} s, seed {seed}");
            assert_eq!(missing_and_expired(&net), (0, 0), "{context}: {}", net.report());
        }
    }
}

#[test]
fn gossip_survives_an_outage_that_ends_in_one_direction_first() {
    for seed in 0..20 {
        let mut net = connected(seed);
        lose(&mut net, true, true);
        gossip_for(&mut net, seconds(15));
        lose(&mut net, true, false);
        gossip_for(&mut net, seconds(8));
        lose(&mut net, false, false);
        net.run(seconds(2));
        assert_eq!(missing_and_expired(&net), (0, 0), "seed {seed}: {}", net.report());
    }
}

#[test]
fn gossip_that_is_given_up_is_counted() {
    // Too old, then too many.
    for (outage, interval) in [(seconds(40), INTERVAL), (seconds(10), millis(10))] {
        let mut net = connected(1);
        lose(&mut net, true, true);
        net.run(millis(100));
        net.send_from(Some(true), interval);
        net.run(outage);
        net.send_from(None, interval);
        assert_ne!(missing_and_expired(&net).1, 0, "it is counted during the outage");
        lose(&mut net, false, false);
        net.run(seconds(3));
        let (missing, expired) = missing_and_expired(&net);
        assert_eq!(expired, missing, "{}", net.report());
    }
}

#[test]
fn gossip_waits_while_the_only_tcp_connection_is_replaced() {
    for dialer in [true, false] {
        let mut net = Net::gossiping(2, Path::GOOD);
        net.open_stream(dialer);
        gossip_for(&mut net, seconds(5));
        net.run(millis(100));
        net.close_stream();
        gossip_for(&mut net, seconds(2));
        net.open_stream(dialer);
        net.run(seconds(1));
        assert_eq!(missing_and_expired(&net), (0, 0), "{}", net.report());
    }
}

#[test]
fn full_buffer_is_resent_in_batches_by_either_transport() {
    for by_tcp in [false, true] {
        let mut net = connected(5);
        lose(&mut net, true, true);
        net.run(seconds(2));
        (0..512).for_each(|_| _ = net.send(true));
        net.run(seconds(5));
        if by_tcp {
            net.open_stream(true)
        } else {
            lose(&mut net, false, false)
        }
        let arrivals = (0..3000).map(|_| {
            let arrived = |net: &Net| net.flows[0].delivered + net.flows[0].twice;
            let before = arrived(&net);
            net.run(millis(1));
            arrived(&net) - before
        });
        let burst = arrivals.max();
        assert!(burst <= Some(64), "{burst:?} packets at once");
        assert_eq!(missing_and_expired(&net), (0, 0), "{}", net.report());
        assert!(!by_tcp || net.flows[0].twice <= 64, "TCP needs no repeats: {:?}", net.flows);
    }
}

#[test]
fn resend_goes_on_after_its_connection_was_replaced() {
    let mut net = Net::gossiping(6, Path::GOOD);
    (0..512).for_each(|_| _ = net.send(true));
    net.open_stream(true);
    net.run_until(seconds(1), |net| net.flows[0].delivered > 0).expect("the resend begins");
    net.tcp_stalls = [true; 2];
    net.run(millis(50));
    net.close_stream();
    net.run(seconds(15));
    net.tcp_stalls = [false; 2];
    net.open_stream(true);
    net.run(seconds(1));
    assert_eq!(missing_and_expired(&net), (0, 0), "{}", net.report());
}

/// The datagrams of B arrive all the time, and look like its return.
#[test]
fn no_resend_is_wasted_on_udp_that_is_blocked_in_one_direction() {
    for dialer in [true, false] {
        let mut net = connected(7);
        // The report on this connection, that A's datagrams arrive, must end with it.
        net.open_stream(dialer);
        net.run(seconds(1));
        net.close_stream();
        lose(&mut net, true, false);
        net.run(seconds(5));
        (0..500).for_each(|_| _ = net.send(true));
        let by_udp = net.count(true, "data");
        net.open_stream(dialer);
        net.run_until(seconds(1), |net| net.flows[0].delivered > 0).expect("the resend begins");
        net.tcp_stalls = [true; 2];
        net.run(seconds(2));
        net.close_stream();
        net.run(seconds(2));
        net.tcp_stalls = [false; 2];
        net.open_stream(dialer);
        net.run(seconds(2));
        assert_eq!(missing_and_expired(&net), (0, 0), "{}", net.report());
        // If B dials, its UDP can confirm the session some batches before the connection does.
        let wasted = net.count(true, "data") - by_udp;
        assert!(wasted <= if dialer { 0 } else { 250 }, "{wasted} resent by UDP, {dialer}");
    }
}

#[test]
fn gossip_leaves_a_stalled_tcp_connection() {
    // A stall in both directions ends the reports. After one from A alone, B closes the connection.
    for stalls in [[true, true], [true, false]] {
        let mut net = connected(3);
        net.open_stream(true);
        lose(&mut net, true, false);
        net.run(seconds(5));
        net.tcp_stalls = stalls;
        gossip_for(&mut net, seconds(1));
        lose(&mut net, false, false);
        net.run(seconds(2));
        assert_eq!(missing_and_expired(&net), (0, 0), "{stalls:?}: {}", net.report());
    }
}

#[test]
fn successor_resends_the_gossip_of_a_replaced_device() {
    let mut net = connected(4);
    lose(&mut net, true, true);
    net.run(millis(100));
    net.send(true);
    net.run(gossip().resend - seconds(5));
    gossip_for(&mut net, seconds(4));
    let pending = net.wire.a.device.pending_gossip(net.wire.now);
    net.restart(true, Duration::ZERO);
    pending.into_iter().for_each(|it| net.wire.a.device.restore_gossip(net.wire.now, it));
    net.run(seconds(2));
    lose(&mut net, false, false);
    net.run(seconds(3));
    assert!(!net.flows[0].has_arrived(0), "the first packet has kept its age");
    assert_eq!(missing_and_expired(&net), (1, 1), "{}", net.report());
}

/// B's member would answer each ping with an ack that uses up a transmission of its queued
/// messages. After three, it would have none left for a third member.
#[test]
fn only_the_newest_ping_is_resent_with_the_other_gossip() {
    type Encoding = fn(Vec<u8>) -> Vec<u8>;
    let encodings: [(&str, Encoding); 3] = [
        ("bare", |ping| ping),
        ("with a label", |ping| [b"\xf4\x02eu", &ping[..]].concat()),
        ("with a message", |ping| {
            [&[7, 2, 0, ping.len() as u8, 0, 2], &ping[..], &message(0)].concat()
        }),
    ];
    for (name, encode) in encodings {
        for is_one_way in [true, false] {
            let sent = (1..=8).map(|n| [(GOSSIP, encode(ping(n))), (GOSSIP, message(n))]);
            let mut expected: Vec<_> = (1..=8).map(|n| (GOSSIP, message(n))).collect();
            expected.insert(7, (GOSSIP, encode(ping(8))));
            assert_eq!(resent_after_outage(sent, is_one_way), expected, "{name}, {is_one_way}");
        }
    }
}

#[test]
fn each_cluster_keeps_its_newest_ping() {
    let sent = (1..=8).map(|n| [(GOSSIP, ping(n)), (OTHER_CLUSTER, ping(n))]);
    assert_eq!(resent_after_outage(sent, false), [(GOSSIP, ping(8)), (OTHER_CLUSTER, ping(8))]);
}

/// The gossip port of a second memberlist cluster.
const OTHER_CLUSTER: u16 = 7946;

/// The destination port and the payload of a gossip datagram.
type Datagram = (u16, Vec<u8>);

fn ping(number: u8) -> Vec<u8> {
    [&b"\x00\x82\xa4Node\xa1b\xa5SeqNo"[..], &[number]].concat()
}

/// Returns a message of Alertmanager's own, such as a silence.
fn message(number: u8) -> Vec<u8> {
    vec![8, number]
}

/// Lets A send two datagrams in each second of an outage. Returns the datagrams that B receives
/// afterwards, without their repeats.
fn resent_after_outage(
    sent: impl Iterator<Item = [Datagram; 2]>,
    is_one_way: bool,
) -> Vec<Datagram> {
    const STEP: Duration = millis(10);
    let run = |wire: &mut Wire, time: Duration, is_cut: bool| {
        for _ in 0..time.as_millis() / STEP.as_millis() {
            MockClock::advance(STEP);
            wire.pass_with(STEP, |from_a, _| match is_cut && (from_a || !is_one_way) {
                true => Delivery::Lose,
                false => Delivery::Deliver,
            });
        }
    };
    let ports = vec![GOSSIP, OTHER_CLUSTER];
    let mut wire = Wire::with(Some(Gossip { ports, ..gossip() })).connect();
    run(&mut wire, seconds(5), false);
    for datagrams in sent {
        for (port, payload) in datagrams {
            let mut packet = udp(&wire.a.overlay, &wire.b.overlay, &payload);
            packet[22..24].copy_from_slice(&port.to_be_bytes());
            wire.a.send(wire.now, &packet);
        }
        run(&mut wire, seconds(1), true);
    }
    run(&mut wire, seconds(5), false);

    let mut received = Vec::new();
    for packet in &wire.b.received {
        let datagram = (u16::from_be_bytes([packet[22], packet[23]]), packet[28..].to_vec());
        if !received.contains(&datagram) {
            received.push(datagram);
        }
    }
    received
}
