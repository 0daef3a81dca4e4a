//! Blocked UDP, and the TCP connection that replaces it.

use hushwire::internals::tunnel::{Health, Tcp, Trouble};

use crate::net::{Net, Path, ipv6_address, millis, seconds, seed};
use crate::wire::{Delivery, PORT};

/// The time in which memberlist marks a member as failed.
const FAILURE_TIMEOUT: std::time::Duration = seconds(4);

/// Loses UDP from A, from B, or both.
fn lose(net: &mut Net, from_a: bool, from_b: bool) {
    net.fate =
        Box::new(
            move |a, _| {
                if a && from_a || !a && from_b { Delivery::Lose } else { Delivery::Deliver }
            },
        );
}

/// Returns the directions that use TCP, as A sees them.
fn tcp(net: &Net) -> Tcp {
    net.wire.a.peer(net.wire.now, &net.wire.b).tcp
}

#[test]
fn tcp_carries_all_packets_where_udp_never_passes() {
    let mut net = Net::gossiping(1, Path::GOOD);
    lose(&mut net, true, true);
    net.connect(true);
    net.run(millis(700));
    net.open_stream(true);
    net.run(seconds(1));
    assert_eq!(tcp(&net), Tcp { to: true, from: true });
    net.send_every(millis(100));
    // Both sides renew their session on the connection.
    net.run(seconds(600));
    for flow in &net.flows {
        assert!(flow.delivered + 1 >= flow.sent && flow.twice == 0, "{:?}", net.flows);
    }
    assert_eq!(net.drops(), [], "{}", net.report());
}

#[test]
fn udp_dies_for_a_minute_and_no_member_is_lost() {
    for (from_a, from_b) in [(true, true), (true, false), (false, true)] {
        let mut net = Net::gossiping(2, Path::GOOD);
        net.connect(true);
        net.run(seconds(10));
        net.open_stream(true);
        net.send_every(millis(100));
        net.run(seconds(5));
        net.flows.iter_mut().for_each(|flow| flow.measure_from_here());
        assert_eq!(tcp(&net), Tcp::default());

        lose(&mut net, from_a, from_b);
        net.run(seconds(60));
        assert_eq!(tcp(&net), Tcp { to: from_a, from: from_b });
        lose(&mut net, false, false);
        net.run(seconds(5));
        assert_eq!(tcp(&net), Tcp::default());
        for flow in &net.flows {
            assert!(flow.silence < FAILURE_TIMEOUT / 2, "{from_a} {from_b}: {:?}", net.flows);
        }
        let by_tcp = net.by_tcp;
        net.run(seconds(10));
        // Each end reports twice a second.
        assert!(net.by_tcp - by_tcp <= 42, "{} datagrams still take TCP", net.by_tcp - by_tcp);
    }
}

#[test]
fn rekey_takes_one_initiation_while_udp_is_blocked_for_the_responder() {
    let mut net = Net::gossiping(2, Path::GOOD);
    net.connect(true);
    net.run(seconds(1));
    net.open_stream(true);
    net.run(seconds(5));
    lose(&mut net, false, true);
    net.run(seconds(100));

    let last_handshake = |net: &Net| net.wire.a.peer(net.wire.now, &net.wire.b).last_handshake;
    let (before, initiations) = (last_handshake(&net), net.count(true, "initiation"));
    net.run_until(seconds(130), |net| net.count(true, "initiation") > initiations).unwrap();
    net.run(millis(100));
    assert_ne!(last_handshake(&net), before, "{}", net.report());
}

#[test]
fn rekey_over_a_slow_connection_takes_one_initiation_despite_several_udp_endpoints() {
    let mut net = Net::gossiping(2, Path { delay: (500, 500), ..Path::GOOD });
    net.connect(true);
    net.run(seconds(10));
    net.open_stream(true);
    net.run(seconds(10));
    lose(&mut net, true, true);
    net.set_endpoints(true, (1..=3).map(|host| ([203, 0, 113, host], PORT).into()).collect());
    net.run(seconds(20));

    let last_handshake = |net: &Net| net.wire.a.peer(net.wire.now, &net.wire.b).last_handshake;
    let (before, drops) = (last_handshake(&net), net.drops());
    net.run(seconds(125));
    assert_ne!(last_handshake(&net), before, "{}", net.report());
    assert_eq!(net.drops(), drops, "a response came after two newer initiations");
}

/// B's reports say that A's probes arrive, but not at which endpoint.
#[test]
fn tcp_stays_in_use_while_no_reply_shows_which_udp_endpoint_works() {
    let mut net = Net::gossiping(2, Path::GOOD);
    lose(&mut net, false, true);
    net.set_endpoints(true, vec![([203, 0, 113, 1], PORT).into(), net.wire.b.address]);
    net.run(millis(100));
    net.open_stream(true);
    net.run(seconds(5));
    for _ in 0..300 {
        let number = net.send_other(true);
        net.run(millis(100));
        assert!(net.other_flows[0].has_arrived(number), "{}", net.report());
    }

    lose(&mut net, false, false);
    net.run(seconds(5));
    let by_tcp = net.by_tcp;
    net.send_every(millis(100));
    net.run(seconds(10));
    assert!(net.by_tcp - by_tcp <= 42, "{} datagrams still take TCP", net.by_tcp - by_tcp);
}

/// Returns devices with an IPv4 endpoint, an IPv6 endpoint and a standby. Odd seeds have traffic.
fn dual_stack(seed: u64, delay: u64) -> Net {
    let mut net = Net::gossiping(seed, Path { delay: (delay, delay * 5 / 4), ..Path::GOOD });
    for a in [true, false] {
        let (_, peer) = net.pair(a);
        let endpoints = vec![peer.address, ipv6_address(peer)];
        net.set_endpoints(a, endpoints);
    }
    net.run(seconds(5));
    net.open_stream(true);
    if seed % 2 == 1 {
        net.send_every(millis(200));
    }
    let time = millis(net.rng.u64(10_000..11_000));
    net.run(time);
    net
}

/// Each end is heard only on the path on which it cannot be reached.
#[test]
fn crossed_blocks_of_two_udp_paths_lose_no_packet_beside_a_standby() {
    let first = seed("crossed blocks", 1);
    for delay in [1, 70, 400] {
        for seed in first..first + 20 {
            let mut net = dual_stack(seed, delay);
            net.udp_blocks[0] = [true, false];
            let time = millis(net.rng.u64(..8000));
            net.run(time);
            net.udp_blocks[1] = [false, true];
            net.run(seconds(10));
            for _ in 0..200 {
                let a = net.rng.bool();
                net.send_other(a);
                let pause = millis(net.rng.u64(..1500));
                net.run(pause);
            }
            net.run(seconds(1));
            for flow in &net.other_flows {
                assert_eq!(flow.delivered, flow.sent, "{delay} ms, seed {seed}: {}", net.report());
            }
        }
    }
}

#[test]
fn block_of_the_first_endpoint_ends_on_the_second_and_not_on_tcp() {
    let first = seed("first endpoint", 1);
    for block in [[true, true], [true, false], [false, true]] {
        for delay in [1, 70, 400] {
            for seed in first..first + 10 {
                let mut net = dual_stack(seed, delay);
                net.udp_blocks[0] = block;
                net.run(seconds(15));
                let by_tcp = net.by_tcp;
                net.run(seconds(10));
                let what = format!("{block:?}, {delay} ms, seed {seed}: {}", net.report());
                assert!(net.by_tcp - by_tcp <= 42, "TCP is still in use: {what}");
                let (a, b, now) = (&net.wire.a, &net.wire.b, net.wire.now);
                let endpoints = [a.peer(now, b).endpoint, b.peer(now, a).endpoint];
                assert_eq!(endpoints, [b, a].map(ipv6_address).map(Some), "{what}");
            }
        }
    }
}

#[test]
fn connection_that_ends_leaves_udp_in_use() {
    let mut net = Net::gossiping(3, Path::GOOD);
    net.connect(true);
    net.open_stream(false);
    net.run(seconds(3));
    net.close_stream();
    net.send_every(millis(100));
    net.run(seconds(10));
    assert_eq!(net.drops(), [], "{}", net.report());
    assert!(net.flows.iter().all(|flow| flow.delivered + 1 >= flow.sent), "{:?}", net.flows);
}

#[test]
fn peer_without_udp_is_down_five_seconds_after_it_was_last_heard() {
    let health = |net: &Net| {
        let (a, b, now) = (&net.wire.a, &net.wire.b, net.wire.now);
        [a.peer(now, b).health, b.peer(now, a).health]
    };
    let mut net = Net::gossiping(4, Path::GOOD);
    net.open_stream(true);
    net.run(seconds(10));
    // A connection that is replaced in time is no outage.
    for (outage, is_down) in [(3, false), (5, true), (400, true)] {
        net.run(millis(100));
        let cut = net.wire.now;
        net.tcp_stalls = [true; 2];
        net.run(millis(1500));
        net.close_stream();
        net.run(seconds(outage) - millis(1400));
        for Health { down_since, trouble } in health(&net) {
            assert_eq!(trouble, is_down.then_some(Trouble::Silent), "after {outage} s");
            assert_eq!(down_since.is_some_and(|since| cut - since <= seconds(1)), is_down);
        }
        net.tcp_stalls = [false; 2];
        net.open_stream(true);
        net.run(seconds(1));
        assert_eq!(health(&net), [Health::default(); 2], "{}", net.report());
    }
}
