//! The state that a device reports of its peer when packets no longer pass, and how soon it does.

use std::assert_matches;
use std::time::Duration;

use hushwire::internals::tunnel::{Health, PrivateKey, Trouble};
use mock_instant::MockClock;

use crate::net::{Net, Path, seconds};
use crate::wire::{Delivery, Wire, kind, preshared, udp};

/// Within this time, both devices know that the link is cut.
const KNOWN: Duration = seconds(8);
/// Within this time, both devices know that it is back.
const BACK: Duration = seconds(2);

fn health(wire: &Wire) -> [Health; 2] {
    let (a, b, now) = (&wire.a, &wire.b, wire.now);
    [a.peer(now, b).health, b.peer(now, a).health]
}

/// Returns the trouble that A has with B, then that of B with A.
fn trouble(net: &Net) -> [Option<Trouble>; 2] {
    health(&net.wire).map(|health| health.trouble)
}

fn assert_up(net: &Net) {
    assert_eq!(health(&net.wire), [Health::default(); 2], "{}", net.report());
}

/// Returns two devices with gossip that are up.
fn connected(seed: u64) -> Net {
    let mut net = Net::gossiping(seed, Path::GOOD);
    net.connect(true);
    net.connect(false);
    net.run(seconds(1));
    assert_up(&net);
    net
}

#[test]
fn cut_link_is_known_with_its_direction() {
    const SILENT: Option<Trouble> = Some(Trouble::Silent);
    const DEAF: Option<Trouble> = Some(Trouble::Deaf);
    for seed in 0..50 {
        for (lost, expected) in [
            ([true, true], [SILENT, SILENT]),
            ([true, false], [DEAF, SILENT]),
            ([false, true], [SILENT, DEAF]),
        ] {
            let mut net = connected(seed);
            let before = net.rng.u64(1..200);
            let outage = net.rng.u64(0..400);
            net.run(seconds(before));
            assert_up(&net);
            net.fate = Box::new(move |from_a, _| match lost[usize::from(!from_a)] {
                true => Delivery::Lose,
                false => Delivery::Deliver,
            });
            net.run(KNOWN);
            assert_eq!(trouble(&net), expected, "seed {seed}: {}", net.report());
            net.run(seconds(outage));
            assert_eq!(trouble(&net), expected, "seed {seed}: {}", net.report());
            assert!(health(&net.wire).iter().all(|health| health.down_since.is_some()));
            net.fate = Box::new(|_, _| Delivery::Deliver);
            net.run(BACK);
            assert_up(&net);
        }
    }
}

#[test]
fn peer_stays_up_on_a_link_that_loses_a_tenth() {
    let mut net = connected(1);
    net.path.loss = 0.1;
    for second in 0..3600 {
        net.run(seconds(1));
        let down = health(&net.wire).map(|health| health.down_since.is_some());
        assert_eq!(down, [false; 2], "after {second} s: {}", net.report());
    }
    let lost = net.wire.a.peer(net.wire.now, &net.wire.b).counters.rx_lost;
    let sent = net.wire.b.peer(net.wire.now, &net.wire.a).counters.tx_bytes / 32;
    assert!((sent / 20..sent / 5).contains(&lost), "{lost} of {sent}");
}

#[test]
fn different_preshared_keys_are_recognised() {
    let mut net = connected(2);
    let (now, b) = (net.wire.now, net.wire.b.public_key());
    net.wire.a.device.set_peer(now, b, Some(preshared(1)));
    net.run(KNOWN);
    assert_eq!(trouble(&net), [Some(Trouble::PresharedKey); 2], "{}", net.report());
}

#[test]
fn new_key_of_a_peer_is_recognised_by_both() {
    let mut net = connected(3);
    let (now, a) = (net.wire.now, net.wire.a.public_key());
    let old = net.wire.b.public_key();
    net.wire.b.key = PrivateKey::from_random([99; 32]);
    net.wire.b.device.set_private_key(now, Some(net.wire.b.key.clone()));
    net.run(KNOWN);
    let new = net.wire.b.public_key();
    let seen = |device: &hushwire::internals::tunnel::Device, key| {
        let health = device.health(net.wire.now);
        health.into_iter().find(|(peer, _)| *peer == key).and_then(|(_, health)| health.trouble)
    };
    let found = [seen(&net.wire.a.device, old), seen(&net.wire.b.device, a)];
    let expected = [Some(Trouble::TheirKeyChanged(new)), Some(Trouble::OurKeyChanged)];
    assert_eq!(found, expected, "{}", net.report());
}

/// Returns two devices, of which B has restarted with a clock that is an hour behind.
fn with_clock_set_back(reaches_b: bool) -> Net {
    let mut net = connected(4);
    net.run(seconds(4000));
    // The last initiation of B had the right time.
    net.restart(false, Duration::ZERO);
    net.run(seconds(100));
    net.fate = Box::new(move |from_a, _| match from_a && !reaches_b {
        true => Delivery::Lose,
        false => Delivery::Deliver,
    });
    net.restart(false, seconds(3600));
    net.run(KNOWN);
    net
}

#[test]
fn peer_whose_clock_was_set_back_reconnects() {
    assert_up(&with_clock_set_back(true));
}

/// It may have moved: then only it can start a handshake.
#[test]
fn peer_whose_clock_was_set_back_is_named_until_it_is_right() {
    let mut net = with_clock_set_back(false);
    let found = health(&net.wire)[0].trouble;
    assert_matches!(found, Some(Trouble::ClockSetBack(3599..=3606)));
    net.fate = Box::new(|from_a, datagram| match (from_a, kind(datagram)) {
        (true, "initiation") => Delivery::Lose,
        _ => Delivery::Deliver,
    });
    net.correct_clock(false, seconds(3600));
    net.run(BACK);
    assert_up(&net);
}

/// While the kernel waits for an answer to ARP, later datagrams may overtake.
#[test]
fn late_initiation_is_no_sign_of_a_wrong_clock() {
    let mut net = Net::gossiping(4, Path::GOOD);
    let now = net.wire.now;
    net.wire.b.add_peer(now, &net.wire.a, true);
    (1..=4).for_each(|second| net.wire.b.timeout(now + seconds(second)));
    let sent = std::mem::take(&mut net.wire.b.sent);
    assert!(sent.iter().all(|(_, datagram)| kind(datagram) == "initiation") && sent.len() > 2);
    net.fate = Box::new(|_, _| Delivery::Lose);
    net.run(seconds(5));
    for (_, initiation) in sent.iter().rev() {
        net.wire.a.receive(net.wire.now, net.wire.b.address, initiation);
        net.run(seconds(1));
        let trouble = health(&net.wire)[0].trouble;
        assert!(!matches!(trouble, Some(Trouble::ClockSetBack(_))), "{}", net.report());
    }
}

#[test]
fn packets_from_a_foreign_address_are_named() {
    let mut net = connected(5);
    for _ in 0..3 {
        net.wire.b.send(net.wire.now, &udp("10.99.0.77", "10.99.0.1", b"from where?"));
        net.connect(true);
        net.run(seconds(1));
    }
    let expected = Some(Trouble::DisallowedSource("10.99.0.77".parse().unwrap()));
    assert_eq!(trouble(&net), [expected, None], "{}", net.report());
    net.run(seconds(20));
    assert_up(&net);
}

/// An Alertmanager that has started before the overlay repeats the first packet of a connection,
/// from another address of its machine.
#[test]
fn connection_from_before_the_overlay_is_no_trouble() {
    let mut net = connected(5);
    for (source, port) in [("192.168.1.2", 0), ("192.168.1.2", 1), ("192.0.2.2", 1)] {
        for number in 0..5 {
            let mut packet = udp(source, "10.99.0.1", &[0; 12]);
            packet[9] = 6;
            packet[20] = port * number;
            net.wire.b.send(net.wire.now, &packet);
            net.connect(true);
            net.run(seconds(1));
            assert_up(&net);
        }
    }
}

#[test]
fn forged_datagrams_cause_no_trouble_while_the_peer_is_up() {
    // Transport data and initiations of unknown senders, with the address of B.
    for (kind, length) in [(4, 48), (1, 148)] {
        let mut net = connected(6);
        net.run(seconds(5));
        let from = net.wire.b.address;
        for index in 0..20 {
            let datagram = [&[kind, 0, 0, 0][..], &vec![index; length - 4]].concat();
            net.wire.a.receive(net.wire.now, from, &datagram);
            net.run(Duration::from_millis(500));
            assert_up(&net);
        }
    }
}

/// Another WireGuard sends no keepalives while it receives ours.
#[test]
fn idle_peer_with_another_wireguard_gets_few_handshakes() {
    let mut net = Net::with_a_bare_peer(7, Path::GOOD);
    net.run(seconds(60));
    let before = net.count(true, "initiation");
    for _ in 0..3600 {
        net.run(seconds(1));
        assert_up(&net);
    }
    let asked = net.count(true, "initiation") - before;
    assert!(asked <= 3600 / 25, "{asked} {}", net.report());
    // If somebody needs it, its end is known as soon as that of any other.
    net.fate = Box::new(|_, _| Delivery::Lose);
    net.send_from(Some(true), seconds(1));
    net.run(KNOWN);
    assert_eq!(trouble(&net)[0], Some(Trouble::Silent), "{}", net.report());
}

#[test]
fn polling_the_status_causes_no_handshakes_with_an_idle_peer_of_another_kind() {
    for interval in [1, 5, 15] {
        let mut net = Net::with_a_bare_peer(8, Path::GOOD);
        net.run(seconds(60));
        let (wire, mut initiations) = (&mut net.wire, 0);
        wire.a.device.set_own_addresses(vec![wire.a.overlay.parse().unwrap()]);
        for _ in 0..600 / interval {
            wire.a.device.send_request(wire.now, &wire.b.public_key(), None, b"status", 100);
            wire.a.collect();
            for _ in 0..interval {
                MockClock::advance(seconds(1));
                wire.pass_with(seconds(1), |_, datagram| {
                    initiations += u64::from(kind(datagram) == "initiation");
                    Delivery::Deliver
                });
            }
            assert_eq!(health(wire)[0], Health::default());
        }
        assert_eq!(wire.b.received.len() as u64, 600 / interval, "the requests were sent");
        assert!(initiations <= 600 / 25, "every {interval} s: {initiations} in 10 minutes");
    }
}
