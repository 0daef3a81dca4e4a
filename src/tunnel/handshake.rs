//! Starts handshakes: at the start, when a packet needs a session, and when a session is old.
//!
//! timers.rs decides when an initiation is repeated. The addresses of a peer are tried in turn.

use std::time::Duration;

use tracing::debug;

use super::Event;
use super::drops::DropReason;
use super::message::INITIATION_LEN;
use super::peer::{Context, Peer};
use super::timers::Timer;
use crate::net::datagram::Endpoint;
use crate::net::ip::Ecn;

impl Peer {
    /// Starts a handshake, unless there is a session.
    pub(super) fn start(&mut self, cx: &mut Context<'_>) {
        if !self.has_session(cx.now) {
            self.timers.start_wanted(cx.now);
            self.begin_handshake(cx);
        }
    }

    /// Starts a handshake, or extends the time for which the present one is retried.
    pub(super) fn want_handshake(&mut self, cx: &mut Context<'_>) {
        self.timers.handshake_wanted(cx.now);
        self.begin_handshake(cx);
    }

    fn begin_handshake(&mut self, cx: &mut Context<'_>) {
        let is_possible = self.sessions.is_some() && self.destination(cx.now).is_some();
        if is_possible && !self.timers.is_set(Timer::Retry) {
            self.timers.handshake_started();
            self.initiate(cx);
        }
    }

    /// Starts a handshake on a TCP connection that this machine has opened. The peer closes it without one.
    pub(super) fn start_on(&mut self, cx: &mut Context<'_>, stream: Endpoint) {
        self.timers.handshake_wanted(cx.now);
        if !self.timers.is_set(Timer::Retry) {
            self.timers.handshake_started();
        }
        self.initiate_at(cx, stream);
    }

    /// Sends an initiation to the next address, or on the connection that is in use.
    fn initiate(&mut self, cx: &mut Context<'_>) {
        let count = self.addresses.all().count().max(1);
        let next = self.timers.attempts() as usize % count;
        let target = self.stream_in_use(cx.now).or_else(|| self.addresses.all().nth(next));
        if let Some(target) = target {
            self.initiate_at(cx, target);
        }
    }

    fn initiate_at(&mut self, cx: &mut Context<'_>, target: Endpoint) {
        let count = self.addresses.all().count().max(1);
        self.send_initiation(cx, target);
        if self.other.is_some() && (self.timers.is_silent(cx.now) || !self.has_session(cx.now)) {
            // The peer may have changed its key, and answers only the initiation that is for the right one.
            self.with_other_key(|peer| peer.send_initiation(cx, target));
        }
        self.addresses.tried();
        self.timers.initiated(cx.now, count, cx.rng);
        // Its name may have another address now: after a second, then about every 5 s.
        if self.timers.attempts() as usize % (4 * count) == 2 * count {
            cx.events.push_back(Event::Unanswered { peer: self.public_key });
        }
    }

    fn send_initiation(&mut self, cx: &mut Context<'_>, target: Endpoint) {
        let Some(sessions) = &mut self.sessions else { return };
        let out = cx.datagrams.reserve(INITIATION_LEN);
        // A connection needs an initiation that the peer has not seen yet.
        let is_patient = target.stream.is_none() && self.timers.is_slow(cx.now);
        if let Some(len) = sessions.initiate(cx.now, out, is_patient) {
            self.queue(cx, target, Ecn::NotCapable, len);
            debug!(peer = %self.key, to = %target.address, "handshake initiation sent");
        }
    }

    /// Sends the next initiation, or gives up if no packet needs the handshake any more.
    pub(super) fn retry(&mut self, cx: &mut Context<'_>) {
        let wanted = self.timers.is_handshake_wanted(cx.now);
        if !wanted {
            self.drops.add(DropReason::StagedExpired, self.staged.drain(..).count());
        }
        if wanted || self.timers.persistent_keepalive() != 0 {
            // The local address may have stopped working (kernel: timers.c, `wg_expired_retransmit_handshake`).
            self.addresses.forget_source();
            self.initiate(cx);
        } else {
            self.timers.gave_up(cx.now);
        }
    }

    /// Starts a handshake if the session is missing, uses former keys, or is older than `age` and was initiated
    /// by us.
    ///
    /// `age` is [`REKEY_AFTER_TIME`](super::timers::REKEY_AFTER_TIME) or more.
    pub(super) fn keep_fresh(&mut self, cx: &mut Context<'_>, age: Duration) {
        let sessions = self.sessions.as_ref();
        if sessions.is_some_and(|sessions| sessions.is_fresh(cx.now)) {
            // Return early, without the search in `current`: this is the case for almost every packet.
            return;
        }
        match sessions.and_then(|sessions| sessions.current(cx.now)) {
            Some(session) if !session.initiator || session.age(cx.now) < age => {}
            _ => self.want_handshake(cx),
        }
    }
}
