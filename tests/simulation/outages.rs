//! Killed peers and interrupted links: the time until packets pass again.

use std::cell::Cell;
use std::time::Duration;

use crate::net::{Net, Path, ipv6_address, millis, seconds, seed};
use crate::wire::{Delivery, kind};

fn cut(net: &mut Net) {
    net.fate = Box::new(|_, _| Delivery::Lose);
}

fn restore(net: &mut Net) {
    net.fate = Box::new(|_, _| Delivery::Deliver);
}

/// Returns the time until a packet has arrived at both ends.
fn heals(net: &mut Net) -> Duration {
    let before = [net.flows[0].delivered, net.flows[1].delivered];
    let took = net.run_until(seconds(60), |net| {
        net.flows[0].delivered > before[0] && net.flows[1].delivered > before[1]
    });
    took.unwrap_or_else(|| panic!("silence: {}", net.report()))
}

/// Loses the first datagram of this kind from now on.
fn lose_once(net: &mut Net, kind_of_lost: Option<&'static str>) {
    let once = Cell::new(false);
    net.fate = Box::new(move |_, datagram| {
        let is_lost = kind_of_lost == Some(kind(datagram)) && !once.replace(true);
        if is_lost { Delivery::Lose } else { Delivery::Deliver }
    });
}

/// Restarts one end under traffic, and returns the longest silence.
fn restart(number: u64, lost: Option<&'static str>) -> Duration {
    let mut net = Net::gossiping(number, Path::GOOD);
    net.connect(true);
    net.send_every(millis(200));
    // Rekeys are at 120 s and 240 s: half of the restarts are within a second of one.
    let at = match net.rng.bool() {
        true => net.rng.u64(10_000..300_000),
        false => 118_500 + 120_000 * net.rng.u64(0..2) + net.rng.u64(0..2000),
    };
    net.run(millis(at));
    net.flows.iter_mut().for_each(|flow| flow.measure_from_here());
    lose_once(&mut net, lost);
    let a = net.rng.bool();
    net.restart(a, Duration::ZERO);
    net.run(seconds(100));
    for flow in &net.flows {
        assert!(net.now() - flow.last().unwrap() < seconds(1), "seed {number}: {}", net.report());
    }
    net.flows[0].silence.max(net.flows[1].silence)
}

#[test]
fn restart_interrupts_traffic_for_half_a_second() {
    let first = seed("restart", 4000);
    for (lost, limit) in [
        (None, millis(500)),
        (Some("keepalive"), millis(500)),
        (Some("initiation"), millis(1500)),
        (Some("response"), millis(1500)),
    ] {
        let longest = (first..first + 200).map(|number| restart(number, lost)).max().unwrap();
        println!("restart, lost {lost:?}: {longest:?} at most");
        assert!(longest < limit, "lost {lost:?}: {longest:?}");
    }
}

/// NTP sets the clock of a running machine, too.
#[test]
fn clock_set_ahead_interrupts_traffic_for_a_round_trip() {
    let first = seed("clock", 1);
    for lost in [None, Some("initiation"), Some("response")] {
        for number in first..first + 50 {
            let mut net = Net::gossiping(number, Path::GOOD);
            net.connect(true);
            net.send_every(millis(200));
            let before = net.rng.u64(10_000..300_000);
            net.run(millis(before));
            net.flows.iter_mut().for_each(|flow| flow.measure_from_here());
            lose_once(&mut net, lost);
            net.correct_clock(true, seconds(2));
            net.run(seconds(10));
            net.send_from(None, millis(200));
            net.run(seconds(1));
            let limit = if lost.is_none() { millis(500) } else { millis(1500) };
            for flow in &net.flows {
                assert!(flow.silence < limit, "seed {number}: {flow:?} {}", net.report());
                // A datagram that was in flight at that moment is lost.
                assert!(flow.sent - flow.delivered <= 1, "seed {number}: {}", net.report());
            }
        }
    }
}

#[test]
fn packets_find_another_endpoint_before_a_handshake_does() {
    let mut net = Net::gossiping(1, Path::GOOD);
    net.set_endpoints(true, vec![net.wire.b.address, ipv6_address(&net.wire.b)]);
    net.send_every(millis(200));
    net.run(seconds(10));
    net.udp_blocks[0] = [true; 2];
    net.run(seconds(10));
    // The peer is silent after 1.25 s, and gets a handshake after 3 s.
    for flow in &net.flows {
        assert!(net.now() - flow.last().unwrap() < seconds(1), "{}", net.report());
        assert!(flow.silence < seconds(2), "{flow:?}: {}", net.report());
    }
}

#[test]
fn first_handshake_tries_the_next_endpoint_after_250_ms() {
    let mut net = Net::gossiping(1, Path::GOOD);
    net.udp_blocks[0] = [true; 2];
    net.set_endpoints(true, vec![net.wire.b.address, ipv6_address(&net.wire.b)]);
    let number = net.send_other(true);
    // The initiation, the response and the packet each take up to 30 ms.
    net.run(millis(250 + 3 * 30));
    assert!(net.other_flows[0].has_arrived(number), "{}", net.report());
}

#[test]
fn peer_that_was_dead_for_an_hour_reconnects_at_once() {
    let first = seed("dead for an hour", 2);
    for number in first..first + 50 {
        let mut net = Net::connected(number, Path::GOOD);
        net.send_from(Some(true), millis(200));
        cut(&mut net);
        let time = millis(3_600_000 + net.rng.u64(0..6000));
        net.run(time);
        restore(&mut net);
        net.restart(false, Duration::ZERO);
        net.send_every(millis(200));
        let took = heals(&mut net);
        assert!(took < millis(400), "seed {number}: {took:?} {}", net.report());
    }
}

#[test]
fn packets_pass_within_one_retry_after_any_outage() {
    let first = seed("any outage", 5000);
    let mut longest = Duration::ZERO;
    for number in first..first + 200 {
        let mut net = Net::connected(number, Path { loss: 0.05, ..Path::GOOD });
        net.send_every(millis(200));
        let (before, outage) = (net.rng.u64(1..400_000), net.rng.u64(1..1_200_000));
        net.run(millis(before));
        cut(&mut net);
        net.run(millis(outage));
        restore(&mut net);
        net.path.loss = 0.0;
        longest = longest.max(heals(&mut net));
        // The first rekey may lose a packet.
        net.run(seconds(1));
        net.flows.iter_mut().for_each(|flow| flow.measure_from_here());
        net.run(seconds(700));
        for flow in &net.flows {
            assert!(flow.silence < millis(300), "seed {number}: {flow:?}");
        }
        let expired = net.drops().iter().any(|(reason, _)| *reason == "session_expired");
        assert!(!expired, "seed {number}: {}", net.report());
    }
    println!("any outage: healed after {longest:?} at most");
    // Retries are 5 to 5.333 s apart.
    assert!(longest < millis(5333 + 500), "{longest:?}");
}
