//! Situations in which random faults have once broken a promise.
//!
//! Each needs a coincidence of timers. So a test plays its script with many offsets, checks the
//! promises in all of them, and fails if the situation has arisen in none.

use std::ops::Range;
use std::time::Duration;

use super::{Broken, Change, Direction, ENDS, End, Link, RECOVERY, Setup, Simulation, TICK};
use crate::net::{Line, millis, seconds};

const PLAIN: Setup = Setup {
    delay: 20,
    packet_interval: None,
    is_a_behind_nat: true,
    has_standby: false,
    has_ipv6: false,
};
const CUT: Change = Change::Link(Link::Cut(Direction::Both));
const HEALTHY: Change = Change::Link(Link::Healthy);

/// B's UDP is blocked on both paths, so A can use TCP although B reports that A's datagrams arrive.
/// Then a cut stalls TCP.
#[test]
fn gossip_is_not_resent_into_a_cut_because_of_an_old_report() {
    let setup = Setup { has_standby: true, has_ipv6: true, ..PLAIN };
    sweep(setup, 0..10_000, |simulation, offset| {
        simulation.apply(Change::Blocks([Some(Direction::FromB); 2]));
        simulation.gossip_for(RECOVERY)?;
        simulation.apply(Change::NewSourceAddress);
        simulation.gossip_for(RECOVERY + offset)?;
        let is_on_tcp = simulation.gossip_by_udp(End::A).is_none();
        simulation.apply(CUT);
        simulation.gossip_for(seconds(20))?;
        simulation.apply(HEALTHY);
        Ok(is_on_tcp)
    });
}

/// A cut of about 90 s ends, and both ends use the old session until boringtun discards it.
#[test]
fn gossip_in_a_session_that_ends_just_after_a_cut_is_resent() {
    sweep(Setup { delay: 400, ..PLAIN }, 0..6000, |simulation, offset| {
        simulation.run(seconds(66))?;
        let session = simulation.last_handshake();
        simulation.apply(CUT);
        simulation.run(seconds(88) + offset)?;
        simulation.apply(HEALTHY);

        let mut has_used_old_session = false;
        let delivered = simulation.net.flows[0].delivered;
        for _ in 0..50 {
            simulation.gossip_for(TICK)?;
            has_used_old_session |= simulation.net.flows[0].delivered > delivered
                && simulation.last_handshake() == session;
        }
        Ok(has_used_old_session && simulation.last_handshake() != session)
    });
}

/// A's only gossip of a cut is sent just before the handshake that ends it.
#[test]
fn handshake_after_a_cut_does_not_acknowledge_its_last_gossip() {
    sweep(Setup { delay: 1, ..PLAIN }, 0..6000, |simulation, offset| {
        let session = simulation.last_handshake();
        simulation.apply(CUT);
        simulation.run(seconds(15) + offset)?;
        simulation.send_packet(End::A, true);
        simulation.apply(HEALTHY);
        simulation.run(millis(300))?;
        Ok(simulation.last_handshake() != session)
    });
}

/// Each UDP path works in one direction. An end is on TCP, and probes its other endpoint after a
/// handshake.
#[test]
fn report_about_a_probe_to_another_endpoint_does_not_end_the_fallback() {
    let setup =
        Setup { delay: 370, is_a_behind_nat: false, has_standby: true, has_ipv6: true, ..PLAIN };
    sweep(setup, 0..6000, |simulation, offset| {
        simulation.apply(Change::Blocks([Some(Direction::FromA), Some(Direction::FromB)]));
        simulation.run(RECOVERY + offset)?;
        simulation.apply(Change::Restart(End::A));
        simulation.run(seconds(3))?;
        simulation.apply(Change::Link(Link::Cut(Direction::FromB)));
        simulation.run(seconds(24))?;
        simulation.apply(HEALTHY);
        let healed_at = simulation.net.now();
        simulation.gossip_for(2 * RECOVERY)?;

        let log = &simulation.net.log;
        Ok(log.iter().zip(log.iter().skip(1)).any(|(response, probe)| {
            let is_lost = response.kind == "response" && response.arrives.is_empty();
            is_lost && probe.at == response.at && probe.at > healed_at && !probe.arrives.is_empty()
        }))
    });
}

/// B's UDP is blocked, so A tries its dead endpoint, just before B fails over to TCP.
#[test]
fn gossip_that_went_to_a_dead_endpoint_is_resent() {
    sweep(Setup { delay: 150, has_standby: true, ..PLAIN }, 0..4000, |simulation, offset| {
        simulation.apply(Change::DeadFirstEndpoint(End::A));
        simulation.run(RECOVERY)?;
        simulation.apply(Change::Link(Link::UdpBlocked(Direction::FromB)));
        simulation.run(offset)?;
        let dead = simulation.endpoints[End::A as usize][0];
        Ok(simulation.gossip_by_udp(End::A).is_some_and(|datagram| datagram.to == dead))
    });
}

/// Plays a script on a working tunnel, for offsets of these milliseconds, and checks the recovery.
/// The script returns true if its situation has arisen.
fn sweep(
    setup: Setup,
    offsets: Range<u64>,
    script: impl Fn(&mut Simulation, Duration) -> Result<bool, Broken>,
) {
    let mut has_arisen = false;
    for offset in offsets.step_by(70) {
        let mut simulation = Simulation::new(setup, fastrand::Rng::with_seed(offset));
        let mut play = || {
            simulation.run(2 * RECOVERY)?;
            has_arisen |= script(&mut simulation, millis(offset))?;
            simulation.run(2 * RECOVERY)
        };
        if let Err(broken) = play() {
            panic!("{}\nwith an offset of {offset} ms", simulation.report(&broken));
        }
    }
    assert!(has_arisen, "the situation no longer arises, so adapt the script");
}

impl Simulation {
    /// Lets both ends send gossip at each tick.
    fn gossip_for(&mut self, duration: Duration) -> Result<(), Broken> {
        let end = self.net.now() + duration;
        while self.net.now() < end {
            ENDS.into_iter().for_each(|from| _ = self.send_packet(from, true));
            self.run(TICK.min(end - self.net.now()))?;
        }
        Ok(())
    }

    /// Sends gossip, and returns its datagram unless it has gone by TCP.
    fn gossip_by_udp(&mut self, from: End) -> Option<Line> {
        let logged = self.net.log.len();
        self.send_packet(from, true);
        self.net.log.iter().skip(logged).find(|line| line.kind == "data").cloned()
    }
}
