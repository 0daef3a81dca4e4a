//! The TCP standby of idle devices: its reports and the keepalives share wakeups, at the same
//! rates, and without delaying the slowest failover.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::mesh::{Datagram, Mesh};
use crate::net::{millis, seconds, seed};

/// Numbers of peers, each with the delay of one direction in milliseconds.
const CLUSTERS: [(u8, u64); 4] = [(1, 1), (1, 70), (10, 1), (10, 70)];

/// Returns the datagrams of an idle cluster in one minute.
fn idle_minute(seed: u64, peers: u8, delay: u64) -> Vec<Datagram> {
    let mut mesh = Mesh::connected(seed, peers + 1, millis(delay));
    mesh.run(seconds(60));
    mesh.log
}

/// Returns how often the first device wakes up only to send: no datagram arrives at that time.
fn timer_wakeups(log: &[Datagram], delay: u64) -> usize {
    let sends: BTreeSet<_> = log.iter().filter(|it| it.from == 0).map(|it| it.sent).collect();
    let arrivals = log.iter().filter(|it| it.to == 0).map(|it| it.sent + millis(delay)).collect();
    sends.difference(&arrivals).count()
}

#[test]
fn reports_and_keepalives_share_wakeups_and_keep_their_rates() {
    let first = seed("shared wakeups", 1);
    for (peers, delay) in CLUSTERS {
        let mut most = 0;
        for seed in first..first + 30 / u64::from(peers) {
            let log = idle_minute(seed, peers, delay);
            for peer in 1..=peers.into() {
                let count = |is_tcp| {
                    log.iter().filter(|it| (it.from, it.to, it.is_tcp) == (0, peer, is_tcp)).count()
                };
                let (reports, keepalives) = (count(true), count(false));
                assert!(
                    reports.abs_diff(120) <= 1 && keepalives.abs_diff(60) <= 1,
                    "seed {seed}, {peers} peers, {delay} ms: {reports} and {keepalives}"
                );
            }
            most = most.max(timer_wakeups(&log, delay));
        }
        println!("{peers} peers, {delay} ms: up to {most} timer wakeups a minute");
        // Each peer gets 120 reports and 60 keepalives a minute.
        assert!(most <= if peers == 1 { 90 } else { 480 }, "{peers} peers, {delay} ms: {most}");
    }
}

/// Cuts UDP from the first device of an idle cluster, or in both directions. Returns how long a
/// packet that it sends at that moment takes to each peer.
fn failovers(seed: u64, peers: u8, delay: u64, is_both_ways: bool) -> Vec<Duration> {
    let mut mesh = Mesh::connected(seed, peers + 1, millis(delay));
    mesh.run_up_to(seconds(1));
    mesh.loses_udp =
        if is_both_ways { |from, to| from == 0 || to == 0 } else { |from, _| from == 0 };
    let cut = mesh.now();
    (1..=peers.into()).for_each(|peer| mesh.send(0, peer, b"lost"));
    mesh.run(seconds(4));
    let arrival = |peer| {
        let first =
            mesh.delivered.iter().find(|(_, to, payload)| *to == peer && payload == b"lost");
        first.unwrap_or_else(|| panic!("seed {seed}: no failover to peer {peer}")).0 - cut
    };
    (1..=peers.into()).map(arrival).collect()
}

#[test]
fn failover_takes_at_most_the_silence_and_one_report_interval() {
    let first = seed("failover", 1);
    for (peers, delay) in CLUSTERS {
        for is_both_ways in [false, true] {
            let seeds = first..first + 200 / u64::from(peers);
            let mut times: Vec<_> =
                seeds.flat_map(|seed| failovers(seed, peers, delay, is_both_ways)).collect();
            times.sort();
            let (median, slowest) = (times[times.len() / 2], times[times.len() - 1]);
            let what = format!("{peers} peers, {delay} ms, both ways {is_both_ways}");
            println!("{what}: median {median:.3?}, slowest {slowest:.3?}");
            // The last datagram by UDP, the report and the resent packet each take one delay.
            assert!(slowest <= millis(1250 + 500 + 3 * delay), "{what}: {slowest:?}");
        }
    }
}
