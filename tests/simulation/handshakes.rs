//! Handshakes whose messages cross, are lost, or arrive late.

use std::cell::Cell;

use hushwire::internals::tunnel::{DropReason, SessionState};

use crate::net::{Net, Path, millis, seconds, seed};
use crate::wire::{Delivery, PORT, kind};

/// Loses the first datagram of this kind from one device.
fn lose_first(net: &mut Net, a: bool, what: &'static str) {
    let lost = Cell::new(false);
    net.fate = Box::new(move |from_a, datagram| {
        let is_lost = from_a == a && kind(datagram) == what && !lost.replace(true);
        if is_lost { Delivery::Lose } else { Delivery::Deliver }
    });
}

fn initiations(net: &Net) -> u64 {
    net.count(true, "initiation") + net.count(false, "initiation")
}

#[test]
fn simultaneous_initiations_converge_and_lose_no_packet() {
    let first = seed("simultaneous", 1000);
    for number in first..first + 200 {
        let mut net = Net::unconnected(number, Path::GOOD);
        let skew = millis(net.rng.u64(0..=50));
        net.connect(true);
        net.run(skew);
        net.connect(false);
        net.send_every(millis(200));
        net.run(seconds(2));
        assert!(initiations(&net) <= 2, "seed {number}: {}", net.report());
        net.run(seconds(358));
        for flow in &net.flows {
            assert_eq!(flow.twice, 0, "seed {number}: {}", net.report());
            assert!(flow.sent - flow.delivered <= 1, "seed {number}: {flow:?} {}", net.report());
            assert!(flow.silence < millis(300), "seed {number}: {}", net.report());
        }
        // Rekeys at 120 s and at 240 s, by one end or by both at once.
        let made = initiations(&net);
        assert!((3..=6).contains(&made), "seed {number}: {made} {}", net.report());
        assert_eq!(net.drops(), [], "seed {number}: {}", net.report());
    }
}

#[test]
fn lost_handshake_message_delays_packets_by_a_second() {
    // The confirmation is an empty packet, and any later packet of the initiator replaces it.
    for (a, lost, sender, limit) in [
        (true, "initiation", true, 1100),
        (false, "response", true, 1100),
        (true, "keepalive", true, 100),
        (true, "keepalive", false, 1200),
    ] {
        let mut net = Net::unconnected(3, Path::GOOD);
        lose_first(&mut net, a, lost);
        net.connect(true);
        net.run(millis(100));
        net.connect(false);
        net.send(sender);
        let flow = usize::from(!sender);
        let took = net.run_until(seconds(10), |net| net.flows[flow].delivered == 1);
        assert!(took.is_some_and(|took| took < millis(limit)), "{lost}: {took:?} {}", net.report());
    }
}

/// boringtun deletes every session 90 s after an unanswered initiation, so a late response must
/// count as an answer.
#[test]
fn late_response_makes_a_lasting_session() {
    for lost in ["newer response", "none"] {
        let mut net = Net::unconnected(4, Path { delay: (600, 650), ..Path::GOOD });
        let responses = Cell::new(0);
        net.fate = Box::new(move |_, datagram| {
            if kind(datagram) == "response" {
                responses.set(responses.get() + 1);
                if lost == "newer response" && responses.get() == 2 {
                    return Delivery::Lose;
                }
            }
            Delivery::Deliver
        });
        net.connect(true);
        net.send(true);
        let took = net.run_until(seconds(10), |net| net.flows[0].delivered == 1);
        assert!(took.is_some_and(|took| took < millis(2000)), "{took:?} {}", net.report());
        assert_eq!(net.count(true, "initiation"), 2, "{}", net.report());

        net.send_every(millis(200));
        net.run(seconds(115));
        net.path = Path::GOOD;
        net.flows.iter_mut().for_each(|flow| flow.measure_from_here());
        // The next handshake fails for some seconds, while the session continues.
        let before = initiations(&net);
        net.lose_handshakes();
        net.run(seconds(12));
        assert!(initiations(&net) > before, "{}", net.report());
        net.fate = Box::new(|_, _| Delivery::Deliver);
        net.run(seconds(10));
        for flow in &net.flows {
            assert!(flow.silence < millis(1000), "lost {lost}: {flow:?} {}", net.report());
        }
    }
}

#[test]
fn packets_of_the_previous_session_still_arrive() {
    let mut net = Net::connected(5, Path { delay: (1, 400), ..Path::GOOD });
    net.send_every(millis(10));
    net.run(seconds(600));
    net.send_from(None, millis(10));
    net.run(seconds(1));
    for flow in &net.flows {
        assert_eq!((flow.delivered, flow.twice), (flow.sent, 0), "{}", net.report());
    }
    assert!(initiations(&net) >= 5, "{}", net.report());
}

/// boringtun computes a session's age from its last timestamp, which must not be that of an
/// abandoned handshake.
#[test]
fn session_after_an_abandoned_handshake_lasts_180_s() {
    for (talk, quiet) in [(1, 2), (30, 100), (30, 7200), (100, 2)] {
        let mut net = Net::unconnected(8, Path::GOOD);
        net.fate = Box::new(|_, _| Delivery::Lose);
        net.connect(true);
        net.send_from(Some(true), millis(200));
        net.run(seconds(talk));
        net.send_from(None, millis(200));
        net.run(seconds(96 + quiet));
        let idle = net.wire.a.peer(net.wire.now, &net.wire.b).session;
        assert_eq!(idle, SessionState::Idle, "{}", net.report());
        net.fate = Box::new(|_, _| Delivery::Deliver);
        net.connect(false);
        // Only B sends, so that A cannot repair the session by an initiation.
        net.send_from(Some(false), millis(200));
        net.run(seconds(720));
        let flow = &net.flows[1];
        assert!(flow.sent - flow.delivered <= 1, "{talk} s, {quiet} s: {}", net.report());
        assert!(flow.silence < millis(300), "{talk} s, {quiet} s: {}", net.report());
        let refused = net.wire.a.dropped(net.wire.now, DropReason::SessionExpired);
        assert_eq!(refused, 0, "{talk} s, {quiet} s: {}", net.report());
    }
}

/// The same after a lost handshake that crossed one of the peer.
#[test]
fn lost_crossing_handshake_does_not_age_later_sessions() {
    for lost in ["initiation", "response"] {
        let mut net = Net::unconnected(9, Path { delay: (20, 20), ..Path::GOOD });
        lose_first(&mut net, lost == "initiation", lost);
        net.connect(true);
        net.connect(false);
        net.send_from(Some(false), millis(200));
        net.run(seconds(900));
        let flow = &net.flows[1];
        assert!(flow.silence < millis(1300), "lost {lost}: {:?} {}", flow.silence, net.report());
        assert!(flow.sent - flow.delivered <= 1, "lost {lost}: {}", net.report());
        assert_eq!(net.drops(), [], "lost {lost}: {}", net.report());
    }
}

/// boringtun has places for eight sessions, and each handshake message takes the next one.
#[test]
fn session_in_use_outlives_lost_handshakes() {
    for lost in ["initiation", "response"] {
        for count in 1..=12 {
            let mut net = Net::gossiping(10, Path::GOOD);
            net.connect(true);
            net.run(seconds(100));
            net.send_every(millis(50));
            let seen = Cell::new(0);
            net.fate = Box::new(move |_, datagram| {
                seen.set(seen.get() + u32::from(kind(datagram) == lost));
                let is_lost = kind(datagram) == lost && seen.get() <= count;
                if is_lost { Delivery::Lose } else { Delivery::Deliver }
            });
            net.run(seconds(60));
            net.send_from(None, seconds(1));
            net.run(seconds(1));
            for flow in &net.flows {
                assert_eq!(flow.sent, flow.delivered, "{count} lost: {flow:?} {}", net.report());
            }
        }
    }
}

/// Every eighth handshake skips the slot of the current session. If the peer's initiation is then
/// rejected, boringtun waits for a response to a message that was never sent.
#[test]
fn rekey_after_an_outage_in_one_direction_loses_no_packet() {
    for outage in (15..25).chain(115..125) {
        let mut net = Net::gossiping(outage, Path::GOOD);
        net.connect(true);
        net.run(seconds(5));
        net.fate = Box::new(|from_a, _| if from_a { Delivery::Lose } else { Delivery::Deliver });
        net.run(seconds(outage));
        net.fate = Box::new(|_, _| Delivery::Deliver);
        net.run(seconds(110));

        let (drops, before) = (net.drops(), initiations(&net));
        net.send_every(millis(10));
        net.run(seconds(25));
        assert_eq!(net.drops(), drops, "after {outage} s: {}", net.report());
        assert!(initiations(&net) > before, "after {outage} s: {}", net.report());
    }
}

#[test]
fn trial_of_a_dead_endpoint_delays_no_keepalive_of_either_end() {
    for seed in 0..20 {
        let mut net = Net::gossiping(seed, Path::GOOD);
        net.connect(true);
        net.run(seconds(5) + millis(50 * seed));
        let before = net.count(true, "initiation");
        net.set_endpoints(true, vec![([192, 0, 2, 99], PORT).into(), net.wire.b.address]);
        net.run(seconds(10));

        assert!(net.count(true, "initiation") > before, "seed {seed}: {}", net.report());
        for a in [true, false] {
            let times = net.times(a, "keepalive");
            let longest = times.windows(2).map(|pair| pair[1] - pair[0]).max();
            assert!(longest <= Some(seconds(1)), "seed {seed}: {}", net.report());
        }
    }
}

/// The initiation to the next endpoint must not overtake the response from the first.
#[test]
fn dead_endpoints_cause_no_further_handshakes_on_a_long_path() {
    for (delay, dead) in [(150, 1), (400, 1), (400, 2)] {
        let mut net = Net::gossiping(1, Path { delay: (delay, delay), ..Path::GOOD });
        let dead = (0..dead).map(|host| ([203, 0, 113, host], PORT).into());
        net.set_endpoints(true, std::iter::once(net.wire.b.address).chain(dead).collect());
        net.run(seconds(20));

        let before = initiations(&net);
        net.run(seconds(240));
        assert_eq!(initiations(&net) - before, 2, "{delay} ms: {}", net.report());
    }
}
