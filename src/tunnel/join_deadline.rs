//! Keeps an unreachable peer from delaying the start of Alertmanager.
//!
//! Alertmanager joins its peers one by one before it opens its API, and waits 10 s for each that does not respond. So its
//! first connection to each peer is reset after a grace period that all peers share. Later connections are never reset:
//! they survive a short outage by retransmission.

use std::time::{Duration, Instant};

use crate::net::tcp::Segment;

/// The time for machines that boot together to come up. The start is noticed up to half a second late.
const GRACE_PERIOD: Duration = Duration::from_millis(2600);
/// A response up to this long before the notice belongs to the join.
const NOTICE_DELAY: Duration = Duration::from_millis(600);
/// A connection that begins later is not part of the join, even after a slow transfer of the state.
const JOIN_TIMEOUT: Duration = Duration::from_secs(30);
/// The time for a response in addition to the round trip, if the tunnel is up.
const MARGIN: Duration = Duration::from_millis(80);
/// A handshake that took longer has lost a datagram.
const MAX_ROUND_TRIP: Duration = Duration::from_secs(1);

/// The initial join to one peer.
#[derive(Debug, Default)]
pub(super) struct Join {
    /// When Alertmanager's start was noticed; `None` once the join to this peer is over.
    started: Option<Instant>,
    /// The last SYN without a response, and when it was sent.
    pending: Option<(Instant, Segment)>,
    /// The last time at which the peer responded.
    responded: Option<Instant>,
    /// The round trip of the last handshake, whoever began it.
    round_trip: Duration,
}

impl Join {
    /// Handles the start of Alertmanager.
    pub(super) fn begin(&mut self, now: Instant) {
        let is_recent = |at: Instant| now < at + NOTICE_DELAY;
        // An older SYN is that of the previous process.
        self.pending.take_if(|(sent, _)| !is_recent(*sent));
        let has_joined = self.pending.is_none() && self.responded.is_some_and(is_recent);
        self.started = (!has_joined).then_some(now);
    }

    pub(super) fn syn_sent(&mut self, now: Instant, syn: Segment) {
        self.started.take_if(|started| now > *started + JOIN_TIMEOUT);
        // Linux retransmits each second, which would postpone the reset again and again on a slow path.
        let is_late = self.started.is_some_and(|started| now > started + GRACE_PERIOD);
        if !(is_late && self.pending.is_some_and(|(_, pending)| pending == syn)) {
            self.pending = Some((now, syn));
        }
    }

    pub(super) fn responded(&mut self, now: Instant) {
        (self.started, self.pending, self.responded) = (None, None, Some(now));
    }

    pub(super) fn set_round_trip(&mut self, time: Duration) {
        self.round_trip = time.min(MAX_ROUND_TRIP);
    }

    /// Returns when to reset the pending connection. `is_up` tells whether the tunnel to the peer works.
    pub(super) fn deadline(&self, is_up: impl FnOnce() -> bool) -> Option<Instant> {
        let (started, (sent, _)) = (self.started?, self.pending?);
        let timeout = if is_up() { self.round_trip * 3 / 2 + MARGIN } else { Duration::ZERO };
        Some((started + GRACE_PERIOD).max(sent + timeout))
    }

    /// Ends the join, and returns the reset for its connection.
    pub(super) fn reset(&mut self) -> Option<Segment> {
        self.started = None;
        self.pending.take().map(|(_, syn)| syn.reset())
    }
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "any instant will do")]
mod tests {
    use super::*;
    use crate::net::tcp::SYN;

    const SECOND: Duration = Duration::from_secs(1);

    fn syn() -> Segment {
        let [from, to] = ["10.99.0.1:40000", "10.99.0.2:9094"].map(|it| it.parse().unwrap());
        Segment { from, to, sequence: 7, acknowledged: 0, flags: SYN }
    }

    #[test]
    fn peers_share_the_grace_period_and_one_that_is_up_gets_a_round_trip() {
        let (start, mut join) = (Instant::now(), Join::default());
        join.syn_sent(start, syn());
        join.begin(start);
        assert_eq!(join.deadline(|| false), Some(start + GRACE_PERIOD));
        let late = start + 3 * SECOND;
        let next = Segment { sequence: 1000, ..syn() };
        join.syn_sent(late, next);
        assert_eq!(join.deadline(|| false), Some(late));
        join.set_round_trip(SECOND);
        let deadline = join.deadline(|| true);
        assert!(deadline > Some(late + SECOND));
        join.syn_sent(late + SECOND, next);
        assert_eq!(join.deadline(|| true), deadline, "a retransmission has postponed the reset");
    }

    #[test]
    fn only_the_first_connection_after_a_start_is_reset() {
        let start = Instant::now();
        let histories: [fn(&mut Join, Instant); 4] = [
            |_, _| {},
            |join, now| {
                join.responded(now);
                join.begin(now);
            },
            |join, now| {
                join.begin(now);
                join.responded(now);
            },
            |join, now| {
                join.begin(now);
                join.syn_sent(now, syn());
                assert_eq!(join.reset().unwrap().acknowledged, 8);
            },
        ];
        for history in histories {
            let mut join = Join::default();
            history(&mut join, start);
            join.syn_sent(start + 5 * SECOND, syn());
            assert_eq!(join.deadline(|| false), None, "{join:?}");
        }
    }
}
