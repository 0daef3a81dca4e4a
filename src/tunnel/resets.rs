//! Aborts the local Alertmanager's connection attempts to an unreachable peer. Each attempt would
//! otherwise block for 10 s.
//!
//! - At its start, Alertmanager serves no API until it has tried to join each peer. So the first
//!   attempt to each peer is aborted after a grace period, which runs for all peers at once.
//! - Later, large messages and state exchanges for the other members queue behind a stuck attempt.
//!   Aborting the attempt loses its message until the next state exchange. So we abort it only if
//!   the receiver exchanges its state often, and another member is reachable. Otherwise the attempt
//!   stays, and survives a short outage by retransmission.
//! - An open connection is never reset. With TLS, all gossip uses one connection, and memberlist
//!   would not notice a dead member if the dial itself failed.
//!
//! We abort an attempt with ICMP's "host unreachable". A RST would cause "connection refused",
//! which wrongly suggests that the peer's Alertmanager is stopped.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use crate::net::icmp;
use crate::net::tcp::{SYN, Segment};

/// How long the initial join may wait for a peer, so that machines that boot together find each
/// other. It counts from when we notice Alertmanager's start, which is up to half a second late.
const GRACE_PERIOD: Duration = Duration::from_millis(2600);
/// How late we may notice Alertmanager's start. SYNs and responses within this time before we
/// notice it are taken as part of its join.
const NOTICE_DELAY: Duration = Duration::from_millis(600);
/// How long after Alertmanager's start a new connection can still belong to its initial join. This
/// allows for a slow state transfer from an earlier peer.
const JOIN_TIMEOUT: Duration = Duration::from_secs(30);
/// Extra time that a peer gets to respond, on top of the time derived from its round trip.
const MARGIN: Duration = Duration::from_millis(80);
/// Upper limit for the measured round trip. A handshake that took longer has probably lost a
/// datagram.
const MAX_ROUND_TRIP: Duration = Duration::from_secs(1);

/// A peer counts as unreachable after this long without evidence that packets pass.
const UNREACHABLE_AFTER: Duration = Duration::from_secs(3);
/// If one outage cuts off two peers at once, their last keepalives arrive at most this far apart.
const KEEPALIVE_SPREAD: Duration = Duration::from_millis(1500);
/// Minimum age of a SYN before we abort its attempt. Linux ignores an ICMP error that arrives while
/// connect(2) still holds the socket's lock.
const CONNECT_TIME: Duration = Duration::from_millis(5);
/// Interval of checks for another reachable member, while attempts wait.
const RECHECK_INTERVAL: Duration = Duration::from_millis(250);
/// How long an attempt is tracked after its last SYN. By then, Alertmanager has given it up.
const ATTEMPT_TTL: Duration = Duration::from_secs(10);
/// Attempts that are tracked for one peer. A forgotten SYN is tracked again when it is
/// retransmitted.
const MAX_ATTEMPTS: usize = 64;

/// The observed state of the tunnel to a peer.
#[derive(Clone, Copy, Debug)]
pub(super) struct Link {
    /// When the peer was last heard, or when it was added if it has never been heard.
    pub(super) heard: Instant,
    pub(super) state: LinkState,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum LinkState {
    /// Packets have passed in both directions since this time.
    Up(Instant),
    /// The peer has not used the session of its last initiation yet.
    Unconfirmed,
    /// Our initiations have had no response since this time. Silence alone proves nothing: another
    /// WireGuard may be idle.
    Unanswered(Instant),
    /// The peer has sent initiations since this time, and does not receive our responses.
    OneDirection(Instant),
    /// There is nowhere to send an initiation.
    NoPath,
}

impl Link {
    /// Returns true if this tunnel works, although another peer has been unreachable since
    /// `unreachable_since`.
    ///
    /// It is not enough that the tunnel is up. If this host itself is cut off, its peers fall
    /// silent one after the other, and also recover one after the other. So this peer must have
    /// been heard well into the outage, and must have been up for some seconds.
    fn is_unaffected(&self, now: Instant, unreachable_since: Instant) -> bool {
        matches!(self.state, LinkState::Up(since) if now >= since + UNREACHABLE_AFTER)
            && self.heard + KEEPALIVE_SPREAD >= unreachable_since
    }
}

/// The facts about the rest of the cluster that decide whether attempts to one peer are aborted.
#[derive(Debug)]
pub(super) struct Cluster {
    /// The tunnels to the other members.
    pub(super) others: Vec<Link>,
    /// True if the peer's member exchanges its state often enough to repair a lost message before
    /// it would send a duplicate notification.
    pub(super) exchanges_frequently: bool,
}

/// The connection attempts from this host to the gossip port of one peer.
#[derive(Debug, Default)]
pub(super) struct Resets {
    /// The attempts that have had no response, the least recently sent first.
    attempts: VecDeque<Attempt>,
    /// When Alertmanager's start was noticed; `None` once the join to this peer is over.
    join_started: Option<Instant>,
    /// The last time at which the peer responded to a SYN.
    last_response: Option<Instant>,
    /// The round trip of the last handshake, whoever began it.
    round_trip: Duration,
    /// When to check again whether the attempts may be aborted, if the last check decided against
    /// it.
    next_recheck: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
struct Attempt {
    syn: Segment,
    sent_at: Instant,
}

impl Resets {
    /// Handles the start of Alertmanager.
    pub(super) fn begin_join(&mut self, now: Instant) {
        let is_recent = |at: Instant| now < at + NOTICE_DELAY;
        // Older attempts belong to the previous process.
        self.attempts.retain(|attempt| is_recent(attempt.sent_at));
        let has_joined = self.attempts.is_empty() && self.last_response.is_some_and(is_recent);
        self.join_started = (!has_joined).then_some(now);
    }

    /// Handles a segment to the gossip port. Any segment other than a SYN shows that its connection
    /// attempt is over.
    pub(super) fn segment_sent(&mut self, now: Instant, segment: Segment) {
        self.join_started.take_if(|started| now > *started + JOIN_TIMEOUT);
        let previous = self.attempts.iter().position(|attempt| attempt.syn.from == segment.from);
        let previous = previous.and_then(|index| self.attempts.remove(index));
        if segment.flags != SYN {
            return;
        }

        // After the grace period, a retransmitted SYN keeps the time of the previous one.
        // Otherwise, on a slow path, each retransmission (Linux sends one a second) would postpone
        // the join's deadline before it is reached.
        let is_late = self.join_started.is_some_and(|started| now > started + GRACE_PERIOD);
        let retransmitted = previous.filter(|previous| is_late && previous.syn == segment);
        if self.attempts.len() == MAX_ATTEMPTS {
            self.attempts.pop_front();
        }
        self.attempts.push_back(retransmitted.unwrap_or(Attempt { syn: segment, sent_at: now }));
    }

    /// Handles the peer's response to a SYN. `response` is `None` for an ICMP error.
    pub(super) fn responded(&mut self, now: Instant, response: Option<Segment>) {
        self.join_started = None;
        self.last_response = Some(now);
        self.attempts
            .retain(|attempt| response.is_some_and(|segment| segment.to != attempt.syn.from));
    }

    pub(super) fn set_round_trip(&mut self, time: Duration) {
        self.round_trip = time.min(MAX_ROUND_TRIP);
    }

    /// Returns the time of the next [`Self::poll`].
    pub(super) fn deadline(&self, link: impl FnOnce() -> Link) -> Option<Instant> {
        let oldest = self.attempts.front()?.sent_at + CONNECT_TIME;
        let link = link();
        let outage =
            self.unreachable_at(link).and_then(|at| self.next_recheck.max(Some(at.max(oldest))));
        outage.into_iter().chain(self.join_deadline(link)).min()
    }

    /// Returns the packets that abort the attempts that are due.
    pub(super) fn poll(&mut self, now: Instant, link: Link, cluster: &Cluster) -> Vec<Vec<u8>> {
        let Cluster { others, exchanges_frequently } = cluster;
        self.attempts.retain(|attempt| now < attempt.sent_at + ATTEMPT_TTL);
        let unreachable_since = self.unreachable_at(link).filter(|at| *at <= now);
        let stalls_others = unreachable_since
            .is_some_and(|at| others.iter().any(|other| other.is_unaffected(now, at)));
        let must_abort_early = stalls_others && *exchanges_frequently;
        self.next_recheck = (!must_abort_early).then_some(now + RECHECK_INTERVAL);

        let is_join_over = self.join_deadline(link).is_some_and(|deadline| deadline <= now);
        let is_joining = self.join_started.is_some();
        let mut packets = Vec::new();
        self.attempts.retain(|&Attempt { syn, sent_at }| {
            let must_abort = is_join_over || (must_abort_early && now >= sent_at + CONNECT_TIME);
            if !must_abort {
                return true;
            }
            // With only a RST, checks such as `hushwire wait` would assume that the member is
            // stopped, and pass without that member. A cluster of two needs no ICMP error, because
            // there those checks fail on any error.
            if !others.is_empty() {
                packets.extend(icmp::host_unreachable(&syn));
            }
            // A join also gets a RST, in case a host firewall drops the ICMP error. If the ICMP
            // error does arrive, the kernel ignores the RST.
            if is_joining {
                packets.extend(syn.reset().to_packet());
            }
            self.join_started = None;
            false
        });
        packets
    }

    /// Returns when to abort the initial join to this peer.
    ///
    /// That is after the grace period, and after a reachable peer could have answered the last SYN.
    fn join_deadline(&self, link: Link) -> Option<Instant> {
        let started = self.join_started?;
        let sent_at = self.attempts.back()?.sent_at;
        let is_unreachable = self.unreachable_at(link).is_some_and(|at| at <= sent_at);
        let timeout = if is_unreachable { CONNECT_TIME } else { self.response_timeout() };
        Some((started + GRACE_PERIOD).max(sent_at + timeout))
    }

    /// Returns the time from which the peer counts as unreachable, unless it responds.
    fn unreachable_at(&self, link: Link) -> Option<Instant> {
        let silence_deadline = link.heard + UNREACHABLE_AFTER;
        match link.state {
            LinkState::Up(_) | LinkState::Unconfirmed => None,
            LinkState::Unanswered(since) => {
                Some(silence_deadline.max(since + self.response_timeout()))
            }
            // A later response to a SYN proves that the outage is over, seconds before the next
            // handshake would.
            LinkState::OneDirection(since) => (self.last_response < Some(since)).then_some(since),
            LinkState::NoPath => Some(silence_deadline),
        }
    }

    fn response_timeout(&self) -> Duration {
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

    #[test]
    fn only_the_newest_64_attempts_are_remembered() {
        let mut resets = Resets::default();
        for port in 0..100 {
            let from = ([10, 99, 0, 1], port).into();
            resets.segment_sent(Instant::now(), Segment { from, ..syn() });
        }
        assert!(resets.attempts.iter().map(|it| it.syn.from.port()).eq(36..100));
    }
}
