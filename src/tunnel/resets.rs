//! Ends the local Alertmanager's connection attempts to an unreachable peer, for each of which it would wait 10 s.
//!
//! - Its initial join delays its API. So the first attempt to each peer ends after a grace period that all peers share.
//! - Later, large messages and state exchanges for the other members queue behind an attempt. Ending it loses its message
//!   until the next exchange. So attempts end only if exchanges are frequent, and another member is reachable. Otherwise
//!   they stay, and survive a short outage by retransmission.
//! - An open connection is never reset. With TLS it is the only one, and memberlist suspects no member that it cannot dial.
//!
//! A SYN gets ICMP's "host unreachable". A RST would read as "connection refused", which says that Alertmanager is stopped.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use crate::net::icmp;
use crate::net::tcp::{SYN, Segment};

/// The time for machines that boot together to come up. The start is noticed up to half a second late.
const GRACE_PERIOD: Duration = Duration::from_millis(2600);
/// A response up to this long before the notice belongs to the join.
const NOTICE_DELAY: Duration = Duration::from_millis(600);
/// A connection that begins later is not part of the join, even after a slow transfer of the state.
const JOIN_TIMEOUT: Duration = Duration::from_secs(30);
/// The time for a response in addition to the round trip.
const MARGIN: Duration = Duration::from_millis(80);
/// A handshake that took longer has lost a datagram.
const MAX_ROUND_TRIP: Duration = Duration::from_secs(1);

/// The time without a sign that packets pass, after which a peer is unreachable.
const UNREACHABLE_AFTER: Duration = Duration::from_secs(3);
/// How far apart the last keepalives of two peers can be if one outage cuts off both.
const KEEPALIVE_SPREAD: Duration = Duration::from_millis(1500);
/// Linux ignores an ICMP error while connect(2) still holds the socket's lock.
const CONNECT_TIME: Duration = Duration::from_millis(5);
/// Interval of checks for another reachable member, while attempts wait.
const RECHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Alertmanager has given up an attempt that has sent nothing for this long.
const ATTEMPT_TTL: Duration = Duration::from_secs(10);
/// Attempts that are tracked for one peer. A forgotten SYN is tracked again when it is retransmitted.
const MAX_ATTEMPTS: usize = 64;

/// What is known about the tunnel to a peer.
#[derive(Clone, Copy, Debug)]
pub(super) struct Link {
    /// The last datagram in a session; before the first, when the peer was added.
    pub(super) heard: Instant,
    pub(super) state: LinkState,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum LinkState {
    /// Packets have passed in both directions since this time.
    Up(Instant),
    /// The peer has not used the session of its last initiation yet.
    Unconfirmed,
    /// Our initiations have had no response since this time. Silence alone proves nothing: another WireGuard may be idle.
    Unanswered(Instant),
    /// The peer has sent initiations since this time, and does not receive our responses.
    OneDirection(Instant),
    /// There is nowhere to send an initiation.
    NoPath,
}

impl Link {
    /// Returns true if this tunnel has no part in the outage that made another peer unreachable at a time.
    ///
    /// When this host itself is cut off, its peers fall silent and return one after the other.
    fn is_unaffected(&self, now: Instant, unreachable: Instant) -> bool {
        matches!(self.state, LinkState::Up(since) if now >= since + UNREACHABLE_AFTER)
            && self.heard + KEEPALIVE_SPREAD >= unreachable
    }
}

/// What the decision about one peer depends on, apart from its own tunnel.
#[derive(Debug)]
pub(super) struct Cluster {
    /// The tunnels to the other members.
    pub(super) others: Vec<Link>,
    /// True if the local member's state exchanges repair a lost message before another member would notify.
    pub(super) exchanges_frequently: bool,
}

/// The connection attempts from this host to the gossip port of one peer.
#[derive(Debug, Default)]
pub(super) struct Resets {
    /// Those without a response, the least recently sent first.
    attempts: VecDeque<Attempt>,
    /// When Alertmanager's start was noticed; `None` once the join to this peer is over.
    join_started: Option<Instant>,
    /// The last time at which the peer responded to a SYN.
    responded: Option<Instant>,
    /// The round trip of the last handshake, whoever began it.
    round_trip: Duration,
    /// The next check for another reachable member, if the last one found none.
    recheck: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
struct Attempt {
    syn: Segment,
    sent: Instant,
}

impl Resets {
    /// Handles the start of Alertmanager.
    pub(super) fn begin_join(&mut self, now: Instant) {
        let is_recent = |at: Instant| now < at + NOTICE_DELAY;
        // Older attempts are those of the previous process.
        self.attempts.retain(|attempt| is_recent(attempt.sent));
        let has_joined = self.attempts.is_empty() && self.responded.is_some_and(is_recent);
        self.join_started = (!has_joined).then_some(now);
    }

    /// Handles a segment to the gossip port. Anything but a SYN shows that its attempt is over.
    pub(super) fn segment_sent(&mut self, now: Instant, segment: Segment) {
        self.join_started.take_if(|started| now > *started + JOIN_TIMEOUT);
        let previous = self.attempts.iter().position(|it| it.syn.from == segment.from);
        let previous = previous.and_then(|index| self.attempts.remove(index));
        if segment.flags != SYN {
            return;
        }

        // Linux retransmits each second, which would postpone the end of a join again and again on a slow path.
        let is_late = self.join_started.is_some_and(|started| now > started + GRACE_PERIOD);
        let retransmitted = previous.filter(|previous| is_late && previous.syn == segment);
        if self.attempts.len() == MAX_ATTEMPTS {
            self.attempts.pop_front();
        }
        self.attempts.push_back(retransmitted.unwrap_or(Attempt { syn: segment, sent: now }));
    }

    /// Handles the peer's response to a SYN: a segment, or else an ICMP error.
    pub(super) fn responded(&mut self, now: Instant, response: Option<Segment>) {
        (self.join_started, self.responded) = (None, Some(now));
        self.attempts.retain(|attempt| response.is_some_and(|it| it.to != attempt.syn.from));
    }

    pub(super) fn set_round_trip(&mut self, time: Duration) {
        self.round_trip = time.min(MAX_ROUND_TRIP);
    }

    /// Returns the time of the next [`Self::poll`].
    pub(super) fn deadline(&self, link: impl FnOnce() -> Link) -> Option<Instant> {
        let oldest = self.attempts.front()?.sent + CONNECT_TIME;
        let link = link();
        let outage =
            self.unreachable_at(link).and_then(|at| self.recheck.max(Some(at.max(oldest))));
        outage.into_iter().chain(self.join_deadline(link)).min()
    }

    /// Returns the packets that end attempts now.
    pub(super) fn poll(&mut self, now: Instant, link: Link, cluster: &Cluster) -> Vec<Vec<u8>> {
        let Cluster { others, exchanges_frequently } = cluster;
        self.attempts.retain(|attempt| now < attempt.sent + ATTEMPT_TTL);
        let unreachable = self.unreachable_at(link).filter(|at| *at <= now);
        let stalls_others =
            unreachable.is_some_and(|at| others.iter().any(|other| other.is_unaffected(now, at)));
        let ends_early = stalls_others && *exchanges_frequently;
        self.recheck = (!ends_early).then_some(now + RECHECK_INTERVAL);

        let is_join_over = self.join_deadline(link).is_some_and(|deadline| deadline <= now);
        let is_joining = self.join_started.is_some();
        let mut packets = Vec::new();
        self.attempts.retain(|&Attempt { syn, sent }| {
            let must_end = is_join_over || (ends_early && now >= sent + CONNECT_TIME);
            if !must_end {
                return true;
            }
            // In a cluster of two, no check passes without this member, whatever the error.
            if !others.is_empty() {
                packets.extend(icmp::host_unreachable(&syn));
            }
            // A join must also end behind a firewall that drops ICMP. Elsewhere, its RST finds no connection any more.
            if is_joining {
                packets.extend(syn.reset().to_packet());
            }
            self.join_started = None;
            false
        });
        packets
    }

    /// Returns when the initial join ends. A peer that may still respond gets the time for that.
    fn join_deadline(&self, link: Link) -> Option<Instant> {
        let (started, sent) = (self.join_started?, self.attempts.back()?.sent);
        let is_unreachable = self.unreachable_at(link).is_some_and(|at| at <= sent);
        let timeout = if is_unreachable { CONNECT_TIME } else { self.response_time() };
        Some((started + GRACE_PERIOD).max(sent + timeout))
    }

    /// Returns the time from which the peer counts as unreachable, unless it responds.
    fn unreachable_at(&self, link: Link) -> Option<Instant> {
        let silent = link.heard + UNREACHABLE_AFTER;
        match link.state {
            LinkState::Up(_) | LinkState::Unconfirmed => None,
            LinkState::Unanswered(since) => Some(silent.max(since + self.response_time())),
            // The next handshake can take seconds, while any response to a SYN shows that the outage is over.
            LinkState::OneDirection(since) => (self.responded < Some(since)).then_some(since),
            LinkState::NoPath => Some(silent),
        }
    }

    fn response_time(&self) -> Duration {
        self.round_trip * 3 / 2 + MARGIN
    }
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "any instant will do")]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn syn() -> Segment {
        let [from, to] = ["10.99.0.1:40000", "10.99.0.2:9094"].map(|it| it.parse().unwrap());
        Segment { from, to, sequence: 7, acknowledged: 0, flags: SYN }
    }

    fn down(since: Instant) -> Link {
        Link { heard: since, state: LinkState::Unanswered(since) }
    }

    /// The member's exchanges are unknown, as after each start.
    fn beside(others: Vec<Link>) -> Cluster {
        Cluster { others, exchanges_frequently: false }
    }

    #[test]
    fn peers_share_the_grace_period_and_one_that_is_up_gets_a_round_trip() {
        let (start, mut resets) = (Instant::now(), Resets::default());
        resets.segment_sent(start, syn());
        resets.begin_join(start);
        assert_eq!(resets.deadline(|| down(start)), Some(start + GRACE_PERIOD));

        let late = start + 3 * SECOND;
        let next = Segment { sequence: 1000, ..syn() };
        resets.segment_sent(late, next);
        resets.set_round_trip(SECOND);
        assert_eq!(resets.join_deadline(down(start)), Some(late + CONNECT_TIME));

        let up = || Link { heard: late, state: LinkState::Up(start) };
        let deadline = resets.deadline(up);
        assert!(deadline > Some(late + SECOND));
        resets.segment_sent(late + SECOND, next);
        assert_eq!(resets.deadline(up), deadline, "a retransmission has postponed the reset");
    }

    #[test]
    fn without_a_reachable_member_only_the_first_connection_after_a_start_ends() {
        let start = Instant::now();
        let histories: [fn(&mut Resets, Instant); 4] = [
            |_, _| {},
            |resets, now| {
                resets.responded(now, None);
                resets.begin_join(now);
            },
            |resets, now| {
                resets.begin_join(now);
                resets.responded(now, None);
            },
            |resets, now| {
                resets.begin_join(now);
                resets.segment_sent(now, syn());
                let expected = [icmp::host_unreachable(&syn()), syn().reset().to_packet()];
                let packets = resets.poll(now + GRACE_PERIOD, down(now), &beside(vec![down(now)]));
                assert_eq!(packets, expected.map(Option::unwrap));
            },
        ];
        for history in histories {
            let mut resets = Resets::default();
            history(&mut resets, start);
            resets.segment_sent(start + 5 * SECOND, syn());
            let packets = resets.poll(start + 9 * SECOND, down(start), &beside(Vec::new()));
            assert!(packets.is_empty(), "{resets:?}");
        }
    }
}
