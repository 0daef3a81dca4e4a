//! The timers of one peer: which event sets or clears each timer, and all their durations.
//!
//! peer.rs reports each event, and acts on the timers that fire. Nothing here sends a datagram.
//!
//! The schedule follows section 6 of the WireGuard paper and drivers/net/wireguard/timers.c. Two
//! things are faster, because memberlist marks a silent member as failed after 4 s: the first
//! retries of a handshake, and in a device with gossip also keepalives and acknowledgements.

use std::time::{Duration, Instant};

/// A session is not used after this age (section 6.1 of the paper).
pub(super) const REJECT_AFTER_TIME: Duration = Duration::from_mins(3);
/// The initiator of a session starts the next handshake when it sends after this age (section 6.2).
pub(super) const REKEY_AFTER_TIME: Duration = Duration::from_mins(2);
/// An initiator that only receives starts the next handshake after this age, before the session
/// expires (section 6.2).
pub(super) const REKEY_AFTER_TIME_RECEIVING: Duration =
    REJECT_AFTER_TIME.saturating_sub(KEEPALIVE_TIMEOUT).saturating_sub(REKEY_TIMEOUT);
/// The age at which a session is discarded. The extra second is for boringtun, which discards only
/// sessions that are older than 180 s.
const WIPE_AFTER: Duration = REJECT_AFTER_TIME.saturating_add(Duration::from_secs(1));

/// Interval of handshake retries, after the quick first two (section 6.4).
pub(super) const REKEY_TIMEOUT: Duration = Duration::from_secs(5);
/// Random addition to [`REKEY_TIMEOUT`], in milliseconds (section 6.4).
const REKEY_JITTER_MS: u64 = 333;
/// How long a handshake is retried after the last packet that needs it (section 6.4).
const REKEY_ATTEMPT_TIME: Duration = Duration::from_secs(90);
/// How long a bare device retries the handshake at its start: enough for three initiations.
///
/// That handshake makes the peer replace the session that it still has from our previous process.
/// Afterwards, an idle bare device is silent, as any WireGuard is.
const BARE_START_TIME: Duration = Duration::from_secs(5);
/// Delays of the first two handshake retries.
///
/// They are shorter than WireGuard's 5 s, because a cluster of two or three marks a member as
/// failed after 4 s. That is safe, since peers accept an initiation every 20 ms.
const FIRST_RETRY: Duration = Duration::from_secs(1);
const SECOND_RETRY: Duration = Duration::from_secs(2);
/// Interval of retries to a peer with a persistent keepalive. It is short, so that we notice
/// quickly when the peer recovers.
const KEEPALIVE_RETRY: Duration = Duration::from_secs(1);
/// The shortest delay before the next of several addresses is tried (RFC 8305 section 8).
const NEXT_ENDPOINT_DELAY: Duration = Duration::from_millis(250);
/// How long we wait for the response when we test another endpoint.
///
/// It is shorter than [`CONFIRM_TIMEOUT`], so that we retry before the peer starts a handshake too.
const TRIAL_TIMEOUT: Duration = Duration::from_millis(750);
/// The round trip above which a peer counts as slow, and gets more time to respond.
///
/// Otherwise, we would send a new initiation before the response to the previous one arrives.
/// boringtun then rejects that response if the peer has sent an initiation too.
const SLOW_ROUND_TRIP: Duration = Duration::from_millis(900);

/// Minimum time between two initiations of a peer that we respond to (`INITIATIONS_PER_SECOND` in
/// the kernel's messages.h).
const INITIATION_SPACING: Duration = Duration::from_millis(20);
/// How long we wait for the peer to use a session after our handshake response. An initiator uses
/// it at once, so a longer wait means that the response was lost.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);
/// The margin after a handshake, and before a regular rekey, in which an initiation is normal.
///
/// An initiation can arrive just after a handshake if both peers initiated at once. A rekey can
/// seem early, because the initiator counts the age of a session from the moment it sent its
/// initiation.
const HANDSHAKE_MARGIN: Duration = Duration::from_secs(1);
/// The peer's timers start at other moments, so it may discard a session this much earlier.
const EXPIRY_MARGIN: Duration = Duration::from_secs(10);
/// Minimum age of a session that is replaced because the peer reuses its counters.
const REPLACE_AFTER: Duration = Duration::from_secs(10);

/// Data is acknowledged within this time, if necessary by a keepalive (section 6.5).
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(10);
/// The time within which a device with gossip acknowledges data. It is short, because the sender
/// treats unacknowledged gossip as lost.
const ACK_DELAY: Duration = Duration::from_millis(200);
/// Seconds between keepalives to the peers of a device with gossip. They detect a dead peer within
/// seconds, and keep NAT mappings alive.
const HEARTBEAT: u16 = 1;
/// A peer that has sent nothing for this time may be unreachable.
pub(super) const SILENT_AFTER: Duration = Duration::from_millis(1250);
/// Interval of keepalives to a silent peer, in a device with gossip.
///
/// They tell the peer at once that the path has recovered. Gossip cannot do that: Alertmanager
/// sends nothing for up to 10 s to a member that it has marked as failed.
const SILENT_KEEPALIVE: Duration = Duration::from_millis(250);
/// The silence after which at least two of the peer's keepalives, one each second, are missing.
const AWAY_AFTER: Duration = Duration::from_millis(2100);
/// The time without a datagram after which a handshake tests whether the peer is there, in a device
/// with gossip.
pub(super) const SILENCE_TIMEOUT: Duration = Duration::from_secs(3);
/// The silence after which a peer counts as down if there is no path to send a handshake on.
///
/// With a path, three unanswered initiations lead to the same result at about the same time.
pub(super) const NO_PATH_TIMEOUT: Duration = SILENCE_TIMEOUT.saturating_add(SECOND_RETRY);
/// Replaces [`SILENCE_TIMEOUT`] for a passive peer, which only responds to handshakes.
///
/// Other WireGuard implementations are passive when idle: they send no keepalives while they
/// receive ours.
const PASSIVE_SILENCE_TIMEOUT: Duration = Duration::from_secs(30);
/// Consecutive responses without transport data after which a peer counts as passive.
const PASSIVE_THRESHOLD: u32 = 3;

/// Interval of reports on a TCP connection, and of keepalives that probe UDP meanwhile.
const REPORT_INTERVAL: Duration = Duration::from_millis(500);
/// How much earlier than due a report may be sent, to share a wakeup with another datagram. It
/// equals Alertmanager's gossip interval.
const REPORT_LEAD: Duration = Duration::from_millis(200);
/// How much earlier than due a keepalive may be sent, to share a wakeup with a report. If the
/// keepalive is due later than that, the next report is instead sent early, together with the
/// keepalive.
const KEEPALIVE_LEAD: Duration = REPORT_INTERVAL.saturating_sub(REPORT_LEAD);

/// How long we wait for a reordered datagram before it counts as lost.
const REORDER_WINDOW: Duration = Duration::from_millis(100);
/// Delay between a resend of lost gossip and its second copy. After an outage, the kernel may still
/// drop packets to a neighbour that did not answer ARP (net/core/neighbour.c,
/// `neigh_timer_handler`).
const REPEAT_AFTER: Duration = Duration::from_millis(1050);
/// Interval between the batches of a resend. A full buffer takes 150 ms.
const BATCH_INTERVAL: Duration = Duration::from_millis(10);
/// How long the kernel chooses our source address after a change, instead of us replying from the
/// address to which the peer has sent. That is enough for two keepalives, from which the peer
/// learns the new address.
const SOURCE_CHANGE_TIME: Duration = Duration::from_millis(1500);

/// A timer, with the action to take when it fires.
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
    /// Discard expired sessions.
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

/// How long a peer was silent before its latest datagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pause {
    /// Less than [`SILENT_AFTER`], which is normal.
    None,
    /// At least [`SILENT_AFTER`], or the peer was never heard before.
    Silent,
    /// At least [`AWAY_AFTER`].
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
    responses_without_data: u32,
    last_handshake: Option<Instant>,
    /// Initiations sent in the current handshake.
    attempts: u32,
    /// The time at which the current handshake is given up.
    handshake_wanted_until: Option<Instant>,
    unanswered_initiations: u32,
    /// When the first of the unanswered initiations was sent.
    unanswered_since: Instant,
    /// How long the last handshake took; zero before the first one.
    round_trip: Duration,
    /// Until this time, the kernel chooses our source address. Normally, we reply from the address
    /// to which the peer has sent.
    source_changes_until: Option<Instant>,
}

impl Timers {
    pub(super) fn new(now: Instant, has_gossip: bool) -> Self {
        let mut timers = Self {
            due: [None; TIMERS.len()],
            has_gossip,
            persistent_keepalive: 0,
            last_heard: None,
            responses_without_data: 0,
            last_handshake: None,
            attempts: 0,
            handshake_wanted_until: None,
            unanswered_initiations: 0,
            unanswered_since: now,
            round_trip: Duration::ZERO,
            source_changes_until: None,
        };
        if has_gossip {
            timers.keepalive_changed(now, HEARTBEAT);
        }
        timers
    }

    // Events. Each one sets or clears timers.

    /// Handles a new interval of persistent keepalives, in seconds; 0 turns them off. The first one
    /// is sent at once.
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

    /// Handles new sockets: a waiting handshake and a keepalive are due at once (kernel: device.c,
    /// `wg_open`).
    pub(super) fn sockets_opened(&mut self, now: Instant) {
        if self.persistent_keepalive != 0 {
            self.set(Timer::PersistentKeepalive, now);
        }
        if self.is_set(Timer::Retry) {
            self.attempts = 0;
            self.set(Timer::Retry, now);
        }
    }

    /// Handles a reset of the source address, which the kernel chooses again. The next keepalives
    /// tell the peer.
    pub(super) fn source_changed(&mut self, now: Instant) {
        self.source_changes_until = Some(now + SOURCE_CHANGE_TIME);
    }

    /// Extends the time for which a handshake is retried.
    pub(super) fn handshake_wanted(&mut self, now: Instant) {
        self.handshake_wanted_until =
            self.handshake_wanted_until.max(Some(now + REKEY_ATTEMPT_TIME));
    }

    /// Handles the start of the device, which needs a handshake although no packet is waiting.
    pub(super) fn start_wanted(&mut self, now: Instant) {
        let time = if self.has_gossip { REKEY_ATTEMPT_TIME } else { BARE_START_TIME };
        self.handshake_wanted_until = self.handshake_wanted_until.max(Some(now + time));
    }

    /// Handles the start of a handshake.
    pub(super) fn handshake_started(&mut self) {
        self.attempts = 0;
    }

    /// Handles an initiation that tries another endpoint. If that initiation is lost, it does not
    /// count as unanswered.
    pub(super) fn trial_started(&mut self, now: Instant) {
        self.handshake_wanted(now);
        self.handshake_started();
        self.set(Timer::Retry, now + TRIAL_TIMEOUT);
    }

    /// Handles an initiation that was sent to one of several addresses, which are tried in turn.
    pub(super) fn initiation_sent(
        &mut self,
        now: Instant,
        endpoint_count: usize,
        rng: &mut fastrand::Rng,
    ) {
        let tried = self.attempts as usize + 1;
        let delay = if !tried.is_multiple_of(endpoint_count.max(1)) {
            self.next_endpoint_delay()
        } else if self.responds_slowly() && !self.is_silent(now) {
            // The current session still works, so we can wait for a slow response before we retry.
            REKEY_TIMEOUT
        } else {
            let rounds = tried / endpoint_count.max(1);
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

    /// Returns how long an initiation may be unanswered before the next address is tried.
    ///
    /// On a long path, wait for the response. If each handshake were overtaken by a new initiation
    /// to a dead address, boringtun would count it as failed, and discard every session after 90 s.
    /// A slow peer gets the same initiation at all its addresses, so nothing is overtaken.
    fn next_endpoint_delay(&self) -> Duration {
        if self.responds_slowly() {
            NEXT_ENDPOINT_DELAY
        } else {
            NEXT_ENDPOINT_DELAY.max(self.round_trip * 3 / 2)
        }
    }

    /// Handles a datagram that was not sent. In a handshake, the next address is tried at once, if
    /// one is left.
    pub(super) fn send_failed(&mut self, now: Instant, endpoint_count: usize) {
        if self.is_set(Timer::Retry) && (self.attempts as usize) < endpoint_count {
            self.set(Timer::Retry, now);
        }
    }

    /// Handles a handshake that was abandoned, because no packet needs it any more.
    pub(super) fn handshake_abandoned(&mut self, now: Instant) {
        self.set_once(Timer::Expire, now);
    }

    /// Handles a handshake response that we have sent.
    pub(super) fn response_sent(&mut self, now: Instant) {
        let confirm_timeout =
            if self.is_handshake_slow(now) { REKEY_TIMEOUT } else { CONFIRM_TIMEOUT };
        self.set(Timer::Unconfirmed, now + confirm_timeout);
        self.set(Timer::Expire, now + WIPE_AFTER);
    }

    /// Handles a handshake response. `round_trip` is the time since its initiation, if that is
    /// known.
    pub(super) fn response_received(&mut self, now: Instant, round_trip: Option<Duration>) {
        self.round_trip = round_trip.unwrap_or(self.round_trip);
        self.last_heard = Some(now);
        self.responses_without_data = self.responses_without_data.saturating_add(1);
    }

    /// Handles the peer's first use of a session. `responded_at` is when we sent the handshake
    /// response.
    pub(super) fn session_confirmed(&mut self, now: Instant, responded_at: Option<Instant>) {
        self.round_trip = responded_at.map_or(Duration::ZERO, |at| now - at);
    }

    /// Handles a session that is ready for packets.
    ///
    /// `at` is the time of its handshake. `awaits_response` is true if we have sent a later
    /// initiation that is still unanswered.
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
            // The later initiation must be retried, because boringtun discards every session 90 s
            // after an unanswered one. Wait the full timeout first, since the response may be slow.
            self.handshake_wanted_until = Some(now + REKEY_ATTEMPT_TIME);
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

    /// Restarts [`Timer::Expire`], because a session or an initiation was still left when it fired.
    pub(super) fn expire_again(&mut self, now: Instant) {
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
            // Unlike WireGuard, do not postpone our next keepalive: the peer expects one each
            // second.
            let silence = if self.is_passive() { PASSIVE_SILENCE_TIMEOUT } else { SILENCE_TIMEOUT };
            self.set(Timer::Unanswered, now + silence);
        } else {
            self.clear(Timer::Unanswered);
            self.restart_keepalive(now, false);
        }
    }

    /// Handles transport data of the peer: a packet or a keepalive. Returns how long the peer was
    /// silent before.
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
        // An isolated keepalive does not make a passive peer active. Any WireGuard sends one 10 s
        // after a packet that it has not replied to.
        if !(self.is_passive() && is_keepalive && pause != Pause::None) {
            self.responses_without_data = 0;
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

    /// Schedules the next report after one was sent. If that report was sent early, the interval
    /// counts from the time at which it was due.
    pub(super) fn report_sent(&mut self, now: Instant) {
        self.set(
            Timer::Report,
            self.report_due_soon(now).unwrap_or(now).max(now) + REPORT_INTERVAL,
        );
    }

    /// Makes the persistent keepalive due now, if it is due within [`KEEPALIVE_LEAD`].
    pub(super) fn advance_keepalive(&mut self, now: Instant) {
        let due = self.due.get(Timer::PersistentKeepalive as usize).copied().flatten();
        if due.is_some_and(|due| due <= now + KEEPALIVE_LEAD) {
            self.set(Timer::PersistentKeepalive, now);
        }
    }

    /// Handles a resend of lost gossip.
    pub(super) fn gossip_resent(&mut self, now: Instant) {
        self.set_once(Timer::Repeat, now + REPEAT_AFTER);
    }

    /// Schedules the next batch of resent gossip.
    pub(super) fn batch_wanted(&mut self, now: Instant) {
        self.set(Timer::Batch, now + BATCH_INTERVAL);
    }

    /// Restarts the interval of the persistent keepalive. A device with gossip sends keepalives
    /// more often to a silent peer.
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

    /// Returns true if the peer is expected to send regular keepalives, as in a device with gossip.
    pub(super) fn has_heartbeat(&self) -> bool {
        self.has_gossip
    }

    pub(super) fn persistent_keepalive(&self) -> u16 {
        self.persistent_keepalive
    }

    /// Returns when the peer's last transport data or handshake response arrived.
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

    /// Returns when the first unanswered initiation was sent; `None` if there is none.
    pub(super) fn unanswered_since(&self) -> Option<Instant> {
        (self.unanswered_initiations > 0).then_some(self.unanswered_since)
    }

    /// Returns true if a packet still needs the current handshake.
    pub(super) fn is_handshake_wanted(&self, now: Instant) -> bool {
        self.handshake_wanted_until.is_some_and(|until| now < until)
    }

    /// Returns true if the peer has not been heard for [`SILENT_AFTER`].
    pub(super) fn is_silent(&self, now: Instant) -> bool {
        self.last_heard.is_none_or(|at| now >= at + SILENT_AFTER)
    }

    /// Returns true if the keepalives that the peer sends each second have stopped arriving.
    pub(super) fn is_overdue(&self, now: Instant) -> bool {
        self.has_gossip && self.is_silent(now) && !self.is_passive()
    }

    /// Returns true if the peer sends nothing by itself, like other WireGuard implementations when
    /// idle.
    fn is_passive(&self) -> bool {
        self.responses_without_data >= PASSIVE_THRESHOLD
    }

    fn responds_slowly(&self) -> bool {
        self.round_trip > SLOW_ROUND_TRIP
    }

    /// Returns true if the last handshake was slow, or our initiations have been unanswered for
    /// 5 s.
    ///
    /// We then retransmit the same initiation instead of creating a new one, so that a late
    /// response is still valid. The price is that the peer answers each initiation only once: a
    /// lost response then costs [`REKEY_TIMEOUT`] instead of [`FIRST_RETRY`].
    pub(super) fn is_handshake_slow(&self, now: Instant) -> bool {
        let is_unanswered = self.unanswered_initiations > 0;
        self.responds_slowly() || (is_unanswered && now >= self.unanswered_since + REKEY_TIMEOUT)
    }

    /// Returns true if an initiation exceeds the rate limit. `last` is when we answered the
    /// previous one.
    pub(super) fn is_initiation_too_soon(now: Instant, last: Instant) -> bool {
        now < last + INITIATION_SPACING
    }

    /// Returns true if an initiation from the peer would now be too early for a regular rekey.
    ///
    /// Such a peer has lost its session, or does not receive our datagrams.
    pub(super) fn is_handshake_early(&self, now: Instant) -> bool {
        let age = self.last_handshake.map(|at| now.saturating_duration_since(at));
        age.is_some_and(|age| age > HANDSHAKE_MARGIN && age < REKEY_AFTER_TIME - HANDSHAKE_MARGIN)
    }

    /// Returns true if the peer may have discarded the newest session.
    ///
    /// A session ends at [`REJECT_AFTER_TIME`], and boringtun also discards it when a handshake
    /// has been unanswered for [`REKEY_ATTEMPT_TIME`].
    pub(super) fn may_session_have_ended(&self, now: Instant) -> bool {
        let expires = self.last_handshake.map(|at| at + REJECT_AFTER_TIME);
        let given_up = self.unanswered_since().map(|at| at + REKEY_ATTEMPT_TIME);
        [expires, given_up].into_iter().flatten().any(|end| now + EXPIRY_MARGIN >= end)
    }

    /// Returns true if the peer has had time to switch to the newest session.
    pub(super) fn is_session_settled(&self, now: Instant) -> bool {
        self.last_handshake.is_some_and(|at| now >= at + HANDSHAKE_MARGIN)
    }

    /// Returns true if the newest session is old enough to be replaced ahead of its regular rekey.
    pub(super) fn is_session_replaceable(&self, now: Instant) -> bool {
        self.last_handshake.is_none_or(|at| now >= at + REPLACE_AFTER)
    }

    /// Returns true while the kernel chooses the local address.
    pub(super) fn is_source_changing(&self, now: Instant) -> bool {
        self.source_changes_until.is_some_and(|until| now < until)
    }

    /// Returns when the next report is due, if that is within [`REPORT_LEAD`].
    pub(super) fn report_due_soon(&self, now: Instant) -> Option<Instant> {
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
