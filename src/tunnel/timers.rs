//! The schedule of one peer: after which event something is due, and when.
//!
//! peer.rs reports each event, and does what is due. Nothing here sends a datagram.
//!
//! The schedule follows section 6 of the WireGuard paper and drivers/net/wireguard/timers.c. Two things are faster,
//! because memberlist marks a silent member as failed after 4 s: the first retries of a handshake, and in a device with
//! gossip also keepalives and acknowledgements.

use std::time::{Duration, Instant};

/// A session is not used after this age (section 6.1 of the paper).
pub(super) const REJECT_AFTER_TIME: Duration = Duration::from_secs(180);
/// The initiator of a session starts the next handshake when it sends after this age (section 6.2).
pub(super) const REKEY_AFTER_TIME: Duration = Duration::from_secs(120);
/// An initiator that only receives starts the next handshake after this age, before the session expires (section 6.2).
pub(super) const REKEY_AFTER_TIME_RECEIVING: Duration =
    REJECT_AFTER_TIME.saturating_sub(KEEPALIVE_TIMEOUT).saturating_sub(REKEY_TIMEOUT);
/// Keys are wiped at this age. The extra second is for boringtun, which wipes only keys that are older than 180 s.
const WIPE_AFTER: Duration = REJECT_AFTER_TIME.saturating_add(Duration::from_secs(1));

/// Interval of retries after the first ones (section 6.4).
pub(super) const REKEY_TIMEOUT: Duration = Duration::from_secs(5);
/// Random addition to [`REKEY_TIMEOUT`], in milliseconds (section 6.4).
const REKEY_JITTER_MS: u64 = 333;
/// How long a handshake is retried after the last packet that needs it (section 6.4).
const REKEY_ATTEMPT_TIME: Duration = Duration::from_secs(90);
/// The same for the first handshake in a device without gossip: three initiations. They make the peer replace a session
/// with the previous process. After that, an idle device is silent, as any WireGuard is.
const BARE_START_TIME: Duration = Duration::from_secs(5);
/// Delays of the first retries. Every implementation answers initiations that are 20 ms apart, and a cluster of two or
/// three marks a member as failed after 4 s.
const FIRST_RETRY: Duration = Duration::from_secs(1);
const SECOND_RETRY: Duration = Duration::from_secs(2);
/// Interval of retries to a peer with a persistent keepalive, whose return must be noticed soon.
const KEEPALIVE_RETRY: Duration = Duration::from_secs(1);
/// Delay before the next of several addresses is tried (RFC 8305 section 8).
const NEXT_ENDPOINT_DELAY: Duration = Duration::from_millis(250);
/// Time for the response to a trial of another endpoint. It ends before the responder's [`CONFIRM_TIMEOUT`].
const TRIAL_TIMEOUT: Duration = Duration::from_millis(750);
/// With a longer round trip, the next initiation is sent before the response to this one arrives. boringtun then refuses
/// the response if the peer has sent an initiation, too.
const SLOW_ROUND_TRIP: Duration = Duration::from_millis(900);

/// Minimum interval of answered initiations of one peer (`INITIATIONS_PER_SECOND` in the kernel's messages.h).
const INITIATION_SPACING: Duration = Duration::from_millis(20);
/// The initiator uses a new session at once. If it has not after this time, our response was lost.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);
/// Tolerance for initiations that arrive just after a new session, because both peers sent one, or a little early,
/// because the initiator counts the age of a session from its own initiation.
const IN_FLIGHT: Duration = Duration::from_secs(1);
/// Minimum age of a session that is replaced because the peer reuses its counters.
const REPLACE_AFTER: Duration = Duration::from_secs(10);

/// Data is acknowledged within this time, if necessary by a keepalive (section 6.5).
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(10);
/// The same in a device with gossip, which learns from it that nothing was lost.
const ACK_DELAY: Duration = Duration::from_millis(200);
/// Seconds between keepalives to the peers of a device with gossip. They show within seconds that a peer is gone, and
/// NAT does not forget its mappings.
const HEARTBEAT: u16 = 1;
/// A peer that has sent nothing for this time may be unreachable.
pub(super) const SILENT_AFTER: Duration = Duration::from_millis(1250);
/// Interval of keepalives to such a peer, in a device with gossip. It learns by them that we are back: Alertmanager
/// sends nothing for up to 10 s to a member that it has marked as failed.
const SILENT_KEEPALIVE: Duration = Duration::from_millis(250);
/// A peer that was silent for this time has lost more than one of its keepalives, which it sends each second.
const AWAY_AFTER: Duration = Duration::from_millis(2100);
/// The time without a datagram after which a handshake tests whether the peer is there, in a device with gossip.
pub(super) const SILENCE_TIMEOUT: Duration = Duration::from_secs(3);
/// The time without a datagram after which a peer is down although no handshake could test it. A path would have had
/// three initiations by then.
pub(super) const NO_PATH_TIMEOUT: Duration = SILENCE_TIMEOUT.saturating_add(SECOND_RETRY);
/// The same for a passive peer, which only responds to handshakes. Another WireGuard has no keepalives of its own while
/// it receives ours.
const PASSIVE_SILENCE_TIMEOUT: Duration = Duration::from_secs(30);
/// Consecutive responses without transport data after which a peer counts as passive.
const PASSIVE_THRESHOLD: u32 = 3;

/// Interval of reports on a TCP connection, and of keepalives that probe UDP meanwhile.
const REPORT_INTERVAL: Duration = Duration::from_millis(500);
/// How much earlier a report may be sent with another datagram: Alertmanager's gossip interval.
const REPORT_LEAD: Duration = Duration::from_millis(200);

/// A datagram that other ones have overtaken by this time was lost.
const REORDER_WINDOW: Duration = Duration::from_millis(100);
/// Delay between the first and second repetition of lost gossip. After an outage, the kernel may still drop
/// packets to a neighbour that did not answer ARP (net/core/neighbour.c, `neigh_timer_handler`).
const REPEAT_AFTER: Duration = Duration::from_millis(1050);
/// Interval between the batches of a resend. A full buffer takes 150 ms.
const BATCH_INTERVAL: Duration = Duration::from_millis(10);
/// Time for the peer to learn our new address by two keepalives. Until then, it sends to the old one.
const SOURCE_CHANGE: Duration = Duration::from_millis(1500);

/// Something that is due at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Timer {
    /// Send the next handshake initiation, or give up: the last one is unanswered.
    Retry,
    /// Acknowledge a packet with a keepalive, because no other packet was sent since.
    Ack,
    /// Start a handshake, because our packets are unanswered: the peer may have lost the session.
    Unanswered,
    /// Send the next batch of lost gossip.
    Batch,
    /// Send lost gossip a second time.
    Repeat,
    /// Count missing datagrams of the peer as lost.
    Missing,
    /// Report on a connection whether the peer's datagrams arrive by UDP.
    Report,
    /// Send the persistent keepalive.
    PersistentKeepalive,
    /// Start a handshake, because the peer has not used the new session: our response may be lost.
    Unconfirmed,
    /// Wipe the keys of old sessions.
    Expire,
}

const TIMERS: [Timer; 10] = [
    Timer::Retry,
    Timer::Ack,
    Timer::Unanswered,
    Timer::Batch,
    Timer::Repeat,
    Timer::Missing,
    Timer::Report,
    Timer::PersistentKeepalive,
    Timer::Unconfirmed,
    Timer::Expire,
];

/// How long a peer had sent nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pause {
    /// Not longer than usual.
    None,
    /// For [`SILENT_AFTER`], or it was never heard.
    Silent,
    /// For [`AWAY_AFTER`].
    Away,
}

/// The schedule of one peer, and the times on which it depends.
#[derive(Debug)]
pub(super) struct Timers {
    /// The time of each timer that is set.
    due: [Option<Instant>; TIMERS.len()],
    has_gossip: bool,
    /// Seconds between persistent keepalives; 0 is off.
    persistent_keepalive: u16,
    /// The time of the last datagram in a session.
    last_heard: Option<Instant>,
    /// Handshake responses of the peer since its last transport data.
    only_responses: u32,
    last_handshake: Option<Instant>,
    /// Initiations sent in the current handshake.
    attempts: u32,
    /// The time at which the current handshake is given up.
    wanted_until: Option<Instant>,
    unanswered_initiations: u32,
    /// The time of the first of them.
    unanswered_since: Instant,
    /// True if the last handshake took longer than [`SLOW_ROUND_TRIP`].
    responds_slowly: bool,
    /// Until then, the kernel chooses the local address, and not the peer.
    source_changes_until: Option<Instant>,
}

impl Timers {
    pub(super) fn new(now: Instant, has_gossip: bool) -> Self {
        let mut timers = Self {
            due: [None; TIMERS.len()],
            has_gossip,
            persistent_keepalive: 0,
            last_heard: None,
            only_responses: 0,
            last_handshake: None,
            attempts: 0,
            wanted_until: None,
            unanswered_initiations: 0,
            unanswered_since: now,
            responds_slowly: false,
            source_changes_until: None,
        };
        if has_gossip {
            timers.keepalive_changed(now, HEARTBEAT);
        }
        timers
    }

    // Events. Each one sets or clears timers.

    /// Handles a new interval of persistent keepalives, in seconds; 0 turns them off. The first one is sent at once.
    pub(super) fn keepalive_changed(&mut self, now: Instant, seconds: u16) {
        let was_off = self.persistent_keepalive == 0;
        self.persistent_keepalive = seconds;
        if seconds == 0 {
            self.clear(Timer::PersistentKeepalive);
        } else if was_off {
            self.set(Timer::PersistentKeepalive, now);
        } else {
            self.set(Timer::PersistentKeepalive, now + Duration::from_secs(seconds.into()));
        }
    }

    /// Handles new keys, which end every session and handshake.
    pub(super) fn keys_changed(&mut self) {
        self.clear(Timer::Retry);
        self.clear(Timer::Unconfirmed);
    }

    /// Handles new sockets: a waiting handshake and a keepalive are due at once (kernel: device.c, `wg_open`).
    pub(super) fn sockets_opened(&mut self, now: Instant) {
        if self.persistent_keepalive != 0 {
            self.set(Timer::PersistentKeepalive, now);
        }
        if self.is_set(Timer::Retry) {
            self.attempts = 0;
            self.set(Timer::Retry, now);
        }
    }

    /// Handles a reset of the source address, which the kernel chooses again. The next keepalives tell the peer.
    pub(super) fn source_changed(&mut self, now: Instant) {
        self.source_changes_until = Some(now + SOURCE_CHANGE);
    }

    /// Handles the need for a handshake.
    pub(super) fn handshake_wanted(&mut self, now: Instant) {
        self.wanted_until = self.wanted_until.max(Some(now + REKEY_ATTEMPT_TIME));
    }

    /// Handles a start of the device, which wants a handshake without a packet.
    pub(super) fn start_wanted(&mut self, now: Instant) {
        let time = if self.has_gossip { REKEY_ATTEMPT_TIME } else { BARE_START_TIME };
        self.wanted_until = self.wanted_until.max(Some(now + time));
    }

    /// Handles the start of a handshake.
    pub(super) fn handshake_started(&mut self) {
        self.attempts = 0;
    }

    /// Handles an initiation that tries another endpoint. Its loss is no sign of trouble.
    pub(super) fn trial_started(&mut self, now: Instant) {
        self.handshake_wanted(now);
        self.handshake_started();
        self.set(Timer::Retry, now + TRIAL_TIMEOUT);
    }

    /// Handles an initiation that was sent to one of several addresses, which are tried in turn.
    pub(super) fn initiated(&mut self, now: Instant, addresses: usize, rng: &mut fastrand::Rng) {
        let tried = self.attempts as usize + 1;
        let delay = if !tried.is_multiple_of(addresses.max(1)) {
            NEXT_ENDPOINT_DELAY
        } else if self.responds_slowly && !self.is_silent(now) {
            // The session still works, so there is time to measure how long the response takes.
            REKEY_TIMEOUT
        } else {
            let rounds = tried / addresses.max(1);
            match rounds {
                1 => FIRST_RETRY,
                2 if self.persistent_keepalive == 0 => SECOND_RETRY,
                _ if self.persistent_keepalive == 0 => REKEY_TIMEOUT + jitter(rng),
                _ => KEEPALIVE_RETRY + jitter(rng),
            }
        };
        self.set(Timer::Retry, now + delay);
        self.attempts = self.attempts.saturating_add(1);
        if self.unanswered_initiations == 0 {
            self.unanswered_since = now;
        }
        self.unanswered_initiations = self.unanswered_initiations.saturating_add(1);
    }

    /// Handles a datagram that was not sent. In a handshake, the next address is tried at once, if one is left.
    pub(super) fn send_failed(&mut self, now: Instant, addresses: usize) {
        if self.is_set(Timer::Retry) && (self.attempts as usize) < addresses {
            self.set(Timer::Retry, now);
        }
    }

    /// Handles the end of a handshake that no packet needs any more.
    pub(super) fn gave_up(&mut self, now: Instant) {
        self.set_once(Timer::Expire, now);
    }

    /// Handles a handshake response that we have sent.
    pub(super) fn response_sent(&mut self, now: Instant) {
        let confirm = if self.is_slow(now) { REKEY_TIMEOUT } else { CONFIRM_TIMEOUT };
        self.set(Timer::Unconfirmed, now + confirm);
        self.set(Timer::Expire, now + WIPE_AFTER);
    }

    /// Handles a handshake response, which has taken this time if that is known.
    pub(super) fn response_received(&mut self, now: Instant, round_trip: Option<Duration>) {
        self.responds_slowly =
            round_trip.map_or(self.responds_slowly, |time| time > SLOW_ROUND_TRIP);
        self.last_heard = Some(now);
        self.only_responses = self.only_responses.saturating_add(1);
    }

    /// Handles the first use of a session by the peer, whose initiation was answered at this time.
    pub(super) fn confirmed(&mut self, now: Instant, answered: Option<Instant>) {
        self.responds_slowly = answered.is_some_and(|at| now > at + SLOW_ROUND_TRIP);
    }

    /// Handles a session that is ready for packets. `at` is the time of its handshake; a newer one may be unfinished.
    ///
    /// Returns true if the peer was down before.
    pub(super) fn established(
        &mut self,
        now: Instant,
        at: Option<Instant>,
        awaits_response: bool,
    ) -> bool {
        let was_down = self.last_handshake.is_none_or(|at| now >= at + REJECT_AFTER_TIME)
            || self.unanswered_initiations > 1;
        if awaits_response {
            // Retry the newer initiation: 90 s after an unanswered one, boringtun wipes every session. Its response
            // may take as long as this one.
            self.wanted_until = Some(now + REKEY_ATTEMPT_TIME);
            self.set(Timer::Retry, now + REKEY_TIMEOUT);
        } else {
            self.clear(Timer::Retry);
        }
        self.clear(Timer::Unconfirmed);
        self.set(Timer::Expire, now + WIPE_AFTER);
        self.unanswered_initiations = 0;
        self.last_handshake = self.last_handshake.max(at);
        was_down
    }

    /// Handles a wipe of old keys after which some remain.
    pub(super) fn keys_left(&mut self, now: Instant) {
        self.set(Timer::Expire, now + WIPE_AFTER);
    }

    /// Handles any authenticated message to the peer.
    pub(super) fn sent(&mut self, now: Instant, has_session: bool) {
        self.clear(Timer::Ack);
        self.restart_keepalive(now, has_session);
    }

    /// Handles a packet to the peer, which it must acknowledge.
    pub(super) fn data_sent(&mut self, now: Instant, rng: &mut fastrand::Rng) {
        if self.has_gossip {
            self.set_earlier(Timer::Unanswered, now + SILENCE_TIMEOUT);
        } else if !self.is_set(Timer::Unanswered) {
            self.set(Timer::Unanswered, now + KEEPALIVE_TIMEOUT + REKEY_TIMEOUT + jitter(rng));
        }
    }

    /// Handles any authenticated message of the peer.
    pub(super) fn received(&mut self, now: Instant) {
        if self.has_gossip {
            // Keep the time of the next keepalive: the peer must receive from us, too.
            let silence = if self.is_passive() { PASSIVE_SILENCE_TIMEOUT } else { SILENCE_TIMEOUT };
            self.set(Timer::Unanswered, now + silence);
        } else {
            self.clear(Timer::Unanswered);
            self.restart_keepalive(now, false);
        }
    }

    /// Handles transport data of the peer: a packet or a keepalive. Returns how long it had sent nothing.
    pub(super) fn heard(&mut self, now: Instant, is_keepalive: bool) -> Pause {
        let is_away = self.last_heard.is_some_and(|at| now >= at + AWAY_AFTER);
        let pause = if is_away {
            Pause::Away
        } else if self.is_silent(now) {
            Pause::Silent
        } else {
            Pause::None
        };
        self.last_heard = Some(now);
        // A passive peer sends single keepalives, too: 10 s after a packet that it has not responded to.
        if !(self.is_passive() && is_keepalive && pause != Pause::None) {
            self.only_responses = 0;
        }
        pause
    }

    /// Handles transport data that we must acknowledge.
    pub(super) fn ack_wanted(&mut self, now: Instant) {
        let delay = if self.has_gossip { ACK_DELAY } else { KEEPALIVE_TIMEOUT };
        self.set_once(Timer::Ack, now + delay);
    }

    /// Handles a gap in the peer's counters, or the arrival of the last missing datagram.
    pub(super) fn missing_changed(&mut self, now: Instant, is_missing: bool) {
        if is_missing {
            self.set_once(Timer::Missing, now + REORDER_WINDOW);
        } else {
            self.clear(Timer::Missing);
        }
    }

    /// Handles a new TCP connection with the peer.
    pub(super) fn report_wanted(&mut self, now: Instant) {
        self.set(Timer::Report, now);
    }

    /// Handles a report that was sent. An early one does not move the next.
    pub(super) fn reported(&mut self, now: Instant) {
        self.set(Timer::Report, self.report_near(now).unwrap_or(now).max(now) + REPORT_INTERVAL);
    }

    /// Handles a resend of lost gossip.
    pub(super) fn gossip_resent(&mut self, now: Instant) {
        self.set_once(Timer::Repeat, now + REPEAT_AFTER);
    }

    /// Handles a batch of gossip after which more is due.
    pub(super) fn batch_wanted(&mut self, now: Instant) {
        self.set(Timer::Batch, now + BATCH_INTERVAL);
    }

    /// Restarts the interval of the persistent keepalive. A device with gossip sends more of them to a silent peer.
    pub(super) fn restart_keepalive(&mut self, now: Instant, has_session: bool) {
        if self.persistent_keepalive == 0 {
            return;
        }
        let interval = if has_session && self.is_overdue(now) {
            SILENT_KEEPALIVE
        } else {
            Duration::from_secs(self.persistent_keepalive.into())
        };
        self.set(Timer::PersistentKeepalive, now + interval);
    }

    // State.

    /// Returns true if the peer is expected to be heard all the time, as in a device with gossip.
    pub(super) fn has_heartbeat(&self) -> bool {
        self.has_gossip
    }

    pub(super) fn persistent_keepalive(&self) -> u16 {
        self.persistent_keepalive
    }

    /// Returns the time of the last authenticated message of the peer.
    pub(super) fn last_heard(&self) -> Option<Instant> {
        self.last_heard
    }

    pub(super) fn last_handshake(&self) -> Option<Instant> {
        self.last_handshake
    }

    /// Returns the number of initiations in the current handshake.
    pub(super) fn attempts(&self) -> u32 {
        self.attempts
    }

    /// Returns the number of our initiations since the last session was established.
    pub(super) fn unanswered_initiations(&self) -> u32 {
        self.unanswered_initiations
    }

    /// Returns the time of the first of those initiations.
    pub(super) fn unanswered_since(&self) -> Option<Instant> {
        (self.unanswered_initiations > 0).then_some(self.unanswered_since)
    }

    /// Returns true if a packet still needs the current handshake.
    pub(super) fn is_handshake_wanted(&self, now: Instant) -> bool {
        self.wanted_until.is_some_and(|until| now < until)
    }

    /// Returns true if the peer has sent nothing for a moment.
    pub(super) fn is_silent(&self, now: Instant) -> bool {
        self.last_heard.is_none_or(|at| now >= at + SILENT_AFTER)
    }

    /// Returns true if the keepalives that the peer sends each second have stopped arriving.
    pub(super) fn is_overdue(&self, now: Instant) -> bool {
        self.has_gossip && self.is_silent(now) && !self.is_passive()
    }

    /// Returns true if the peer sends nothing by itself, like other WireGuard implementations when idle.
    fn is_passive(&self) -> bool {
        self.only_responses >= PASSIVE_THRESHOLD
    }

    /// Returns true if the responses of the peer take long, or if that may be the reason why none has arrived.
    ///
    /// Its initiations are then retransmitted, so that there is time for the response. The peer answers each one only once:
    /// after a lost response, this takes [`REKEY_TIMEOUT`] instead of [`FIRST_RETRY`].
    pub(super) fn is_slow(&self, now: Instant) -> bool {
        let is_unanswered = self.unanswered_initiations > 0;
        self.responds_slowly || (is_unanswered && now >= self.unanswered_since + REKEY_TIMEOUT)
    }

    /// Returns true if an initiation comes too soon after one that was answered at `last`.
    pub(super) fn is_too_soon(now: Instant, last: Instant) -> bool {
        now < last + INITIATION_SPACING
    }

    /// Returns true if a peer that had the session and received our datagrams would not start a handshake yet.
    pub(super) fn is_handshake_early(&self, now: Instant) -> bool {
        let age = self.last_handshake.map(|at| now.saturating_duration_since(at));
        age.is_some_and(|age| age > IN_FLIGHT && age < REKEY_AFTER_TIME - IN_FLIGHT)
    }

    /// Returns true if the peer had time to use the last session.
    pub(super) fn is_session_settled(&self, now: Instant) -> bool {
        self.last_handshake.is_some_and(|at| now >= at + IN_FLIGHT)
    }

    /// Returns true if the last session is old enough to replace it before its time.
    pub(super) fn is_session_replaceable(&self, now: Instant) -> bool {
        self.last_handshake.is_none_or(|at| now >= at + REPLACE_AFTER)
    }

    /// Returns true while the kernel chooses the local address.
    pub(super) fn is_source_changing(&self, now: Instant) -> bool {
        self.source_changes_until.is_some_and(|until| now < until)
    }

    /// Returns the time of the next report, if it may be sent now.
    pub(super) fn report_near(&self, now: Instant) -> Option<Instant> {
        self.due.get(Timer::Report as usize)?.filter(|due| *due <= now + REPORT_LEAD)
    }

    pub(super) fn is_set(&self, timer: Timer) -> bool {
        self.due.get(timer as usize).is_some_and(Option::is_some)
    }

    /// Returns the time of the next timer.
    pub(super) fn next(&self) -> Option<Instant> {
        self.due.iter().flatten().min().copied()
    }

    /// Clears a timer that is due, and returns it.
    pub(super) fn take_due(&mut self, now: Instant) -> Option<Timer> {
        let mut timers = TIMERS.iter().zip(&mut self.due);
        let (timer, slot) = timers.find(|(_, at)| at.is_some_and(|at| at <= now))?;
        *slot = None;
        Some(*timer)
    }

    fn set(&mut self, timer: Timer, at: Instant) {
        if let Some(slot) = self.due.get_mut(timer as usize) {
            *slot = Some(at);
        }
    }

    /// Sets a timer unless it is set already.
    fn set_once(&mut self, timer: Timer, at: Instant) {
        if !self.is_set(timer) {
            self.set(timer, at);
        }
    }

    /// Sets a timer, or changes its time to an earlier one.
    fn set_earlier(&mut self, timer: Timer, at: Instant) {
        if let Some(slot) = self.due.get_mut(timer as usize) {
            *slot = Some(slot.map_or(at, |before| before.min(at)));
        }
    }

    fn clear(&mut self, timer: Timer) {
        if let Some(slot) = self.due.get_mut(timer as usize) {
            *slot = None;
        }
    }
}

fn jitter(rng: &mut fastrand::Rng) -> Duration {
    Duration::from_millis(rng.u64(0..=REKEY_JITTER_MS))
}
