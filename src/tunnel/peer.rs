//! One peer: its packets, its handshakes and its counters.
//!
//! timers.rs decides when something is due. This file reports events to it, and does what is due.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use ipnet::IpNet;
use tracing::debug;

use super::allowed_ips::AllowedIps;
use super::drops::{DropReason, Drops};
use super::health::{Health, Signs, Trouble};
use super::join::Join;
use super::key_rotation::OtherKey;
use super::keys::{PresharedKey, PublicKey};
use super::message::{DATA_OVERHEAD, INITIATION_LEN};
use super::outbox::{Envelope, Outbox};
use super::path::addresses::Addresses;
use super::path::transport::Way;
use super::probe::syn_tracker::{Connections, Step};
use super::resend::Gossip;
use super::session::{Opened, Received, RoundTrip};
use super::sessions::Sessions;
use super::snapshot::{Counters, PeerSnapshot, SessionState};
use super::timers::{Pause, REKEY_AFTER_TIME, REKEY_AFTER_TIME_RECEIVING, Timer, Timers};
use super::{Event, PeerId};
use crate::net::datagram::Endpoint;
use crate::net::ip::{self, Ecn, Headers};
use crate::net::offload::Joiner;
use crate::net::tcp::Segment;

/// Packets that may wait for a session (`MAX_STAGED_PACKETS` in the kernel's messages.h).
const MAX_STAGED: usize = 128;

/// The parts of the device that a peer's methods use.
pub(super) struct Context<'a> {
    pub(super) now: Instant,
    pub(super) id: PeerId,
    /// How long gossip to a silent peer is kept; `None` in a device without gossip.
    pub(super) resend: Option<Duration>,
    pub(super) allowed_ips: &'a AllowedIps,
    pub(super) datagrams: &'a mut Outbox,
    /// Packets for the TUN.
    pub(super) packets: &'a mut Joiner,
    pub(super) events: &'a mut VecDeque<Event>,
    pub(super) rng: &'a mut fastrand::Rng,
}

pub(super) struct Peer {
    /// The key by which the caller knows the peer.
    pub(super) public_key: PublicKey,
    /// The key in use.
    pub(super) key: PublicKey,
    pub(super) other: Option<OtherKey>,
    /// True while a message under the other key is handled, and no session has followed from it.
    pub(super) is_other_key: bool,
    pub(super) preshared_key: Option<PresharedKey>,
    pub(super) allowed_ips: Vec<IpNet>,
    pub(super) addresses: Addresses,
    pub(super) way: Way,
    /// `None` while the device has no private key.
    pub(super) sessions: Option<Sessions>,
    pub(super) timers: Timers,
    /// The last initiation that was answered, and its time.
    pub(super) last_initiation: Option<(Instant, Vec<u8>)>,
    /// Packets that wait for a session.
    pub(super) staged: VecDeque<Vec<u8>>,
    gossip: Gossip,
    /// Lost gossip that was sent again once, and will be a second time.
    repeated: Vec<Vec<u8>>,
    added: Instant,
    round_trip: Option<Duration>,
    pub(super) signs: Signs,
    pub(super) connections: Connections,
    pub(super) join: Join,
    /// True if neither this machine nor the peer has an endpoint.
    pub(super) has_no_way: bool,
    /// Datagrams of the peer that have not arrived, lost or late.
    missing: i64,
    counters: Counters,
    pub(super) drops: Drops,
}

impl Peer {
    pub(super) fn new(public_key: PublicKey, now: Instant, has_gossip: bool) -> Self {
        Self {
            public_key,
            key: public_key,
            other: None,
            is_other_key: false,
            preshared_key: None,
            allowed_ips: Vec::new(),
            addresses: Addresses::default(),
            way: Way::default(),
            sessions: None,
            timers: Timers::new(now, has_gossip),
            last_initiation: None,
            staged: VecDeque::new(),
            gossip: Gossip::default(),
            repeated: Vec::new(),
            added: now,
            round_trip: None,
            signs: Signs::default(),
            connections: Connections::default(),
            join: Join::default(),
            has_no_way: false,
            missing: 0,
            counters: Counters::default(),
            drops: Drops::default(),
        }
    }

    /// Replaces the sessions, because the keys have changed.
    pub(super) fn set_sessions(&mut self, sessions: Option<Sessions>) {
        self.sessions = sessions;
        self.timers.keys_changed();
    }

    /// Seals a padded packet and queues it. Without a session, the packet waits for one.
    pub(super) fn send(&mut self, cx: &mut Context<'_>, packet: &[u8], is_gossip: bool) {
        if self.destination(cx.now).is_none() {
            return self.drops.count(DropReason::NoEndpoint);
        }
        let is_sent = self.seal_data(cx, packet);
        if is_gossip {
            self.gossip.keep(cx.now, packet);
        }
        if is_sent {
            return;
        }
        if is_gossip {
            self.gossip.lost();
        } else {
            if self.staged.len() == MAX_STAGED {
                self.staged.pop_front();
                self.drops.count(DropReason::StagedOverflow);
            }
            self.staged.push_back(packet.to_vec());
        }
        self.want_handshake(cx);
    }

    /// Answers a handshake initiation of this peer.
    pub(super) fn receive_initiation(
        &mut self,
        cx: &mut Context<'_>,
        from: Endpoint,
        initiation: &[u8],
    ) -> Result<(), DropReason> {
        let sessions = self.sessions.as_mut().ok_or(DropReason::UnknownPeer)?;
        let last = self.last_initiation.as_ref().map(|(at, _)| *at);
        if last.is_some_and(|last| Timers::is_too_soon(cx.now, last)) {
            return Err(DropReason::UnderLoad);
        }
        let out = cx.datagrams.reserve(INITIATION_LEN);
        let len = sessions.respond(cx.now, initiation, out)?;
        self.last_initiation = Some((cx.now, initiation.to_vec()));
        self.signs.initiation_answered(cx.now);
        let is_unheard = self.timers.is_handshake_early(cx.now);
        if is_unheard {
            self.gossip.unheard(cx.now);
            self.connections.forget();
        }
        // Keep the endpoint until data arrives: just after a start of ours, an attacker can replay an old
        // initiation.
        self.received(cx, self.addresses.endpoint.unwrap_or(from), initiation.len());
        self.queue(cx, from, Ecn::NotCapable, len);
        debug!(peer = %self.public_key, from = %from.address, "handshake initiation answered");
        self.timers.initiation_answered(cx.now);
        if is_unheard {
            // It may hear us at another address, and then answers from there.
            let others: Vec<_> = self.addresses.all().skip(1).collect();
            for other in others {
                self.seal_to(cx, Some(other), &[]);
            }
        }
        Ok(())
    }

    /// Handles a handshake response, which establishes the session.
    pub(super) fn receive_response(
        &mut self,
        cx: &mut Context<'_>,
        from: Endpoint,
        response: &[u8],
    ) -> Result<(), DropReason> {
        let sessions = self.sessions.as_mut().ok_or(DropReason::UnknownIndex)?;
        let out = cx.datagrams.reserve(INITIATION_LEN);
        let (len, round_trip) = sessions.finish(cx.now, response, out).inspect_err(|reason| {
            if *reason == DropReason::InvalidHandshake {
                self.signs.note(cx.now, Trouble::PresharedKey);
            }
        })?;
        self.timers.response_received(cx.now, round_trip.as_ref().map(|it| it.time));
        round_trip.iter().for_each(|it| self.join.set_round_trip(it.time));
        if let Some(RoundTrip { time, is_exact: true }) = round_trip {
            self.round_trip = Some(time);
        }
        self.heard_on(cx, &from);
        self.received(cx, from, response.len());
        self.queue(cx, from, Ecn::NotCapable, len);
        debug!(peer = %self.public_key, from = %from.address, "handshake response received");
        self.established(cx);
        Ok(())
    }

    /// Stores the cookie of a reply, which proves our address in the next initiation.
    pub(super) fn receive_cookie_reply(&mut self, reply: &[u8]) -> Result<(), DropReason> {
        self.sessions.as_mut().ok_or(DropReason::UnknownIndex)?.store_cookie(reply)
    }

    /// Decrypts transport data into the buffer for the next packet, and does not queue it.
    pub(super) fn receive_data(
        &mut self,
        cx: &mut Context<'_>,
        from: Endpoint,
        data: &[u8],
    ) -> Result<Opened, DropReason> {
        let sessions = self.sessions.as_mut().ok_or(DropReason::UnknownIndex)?;
        let received = sessions.open(cx.now, data, cx.packets.reserve(data.len()));
        if sessions.is_out_of_place() {
            self.replace_session(cx);
        }
        let Received { opened, missing, is_older, is_newer } = received?;
        self.heard_on(cx, &from);
        let missing = if self.way.is_mixed(cx.now) { 0 } else { missing };
        if missing != 0 {
            self.missing += missing;
            let is_missing = self.missing.unsigned_abs() > self.counters.rx_lost;
            self.timers.missing_changed(cx.now, is_missing);
        }
        if is_older
            && from.stream.is_none()
            && let Some(other) = self.addresses.endpoint.filter(|it| it.address != from.address)
        {
            // The newer session belongs to a machine at another address, or the peer uses all of its endpoints.
            let [is_here, is_there] =
                [from, other].map(|it| self.addresses.is_configured(&it.address));
            let other = if is_there { from } else { other };
            if !(is_here && is_there) {
                self.signs.note(cx.now, Trouble::KeyInUseAt(other.address));
            }
        }
        let pause = self.timers.heard(cx.now);
        self.received(cx, from, data.len());
        if is_newer {
            // The peer has used the session as soon as it had our response.
            let answered = self.last_initiation.as_ref().map(|(at, _)| *at);
            self.timers.confirmed(cx.now, answered);
            answered.iter().for_each(|at| self.join.set_round_trip(cx.now - *at));
            self.established(cx);
        }
        self.send_lost_gossip(cx);
        if pause == Pause::Away && !is_newer && missing > 0 && cx.resend.is_some() {
            // Datagrams of the peer were lost, while ours may have arrived. The peer learns of it by a handshake.
            self.want_handshake(cx);
        }
        if matches!(opened, Opened::Packet(_)) || cx.resend.is_some() && pause != Pause::None {
            self.timers.answer_wanted(cx.now);
        }
        self.keep_fresh(cx, REKEY_AFTER_TIME_RECEIVING);
        Ok(opened)
    }

    /// Starts a handshake, because the peer uses counters again. Each one endangers what both datagrams contain.
    ///
    /// Anyone can make us believe that by copies of old datagrams. So the present session stays in use until then.
    #[cold]
    fn replace_session(&mut self, cx: &mut Context<'_>) {
        if self.timers.is_session_replaceable(cx.now) {
            self.want_handshake(cx);
        }
    }

    /// Counts a packet that was delivered, and a congestion mark that it could not carry on.
    pub(super) fn delivered(&mut self, inner: Ecn, outer: Ecn) {
        self.counters.rx_packets += 1;
        if (inner, outer) == (Ecn::NotCapable, Ecn::Congested) {
            self.drops.count(DropReason::CongestionMarked);
        }
    }

    /// Handles a packet whose source is not in the allowed IPs of the peer.
    ///
    /// While its overlay is away, an Alertmanager connects from another address of its machine, and repeats that packet for
    /// up to a minute. Its next connections are right, so TCP needs no advice.
    pub(super) fn refuse_source(&mut self, now: Instant, inner: &Headers) {
        self.drops.count(DropReason::DisallowedSource);
        let is_endpoint = self.addresses.have(inner.source);
        if !is_endpoint && inner.protocol != ip::TCP {
            self.signs.note(now, Trouble::DisallowedSource(inner.source));
        }
    }

    /// Handles a packet to the peer that begins, answers or rejects a connection for gossip.
    pub(super) fn connection_step_sent(&mut self, now: Instant, step: Step, packet: &[u8]) {
        // Behind the peer can be whole networks, in which machines are off.
        let is_peer = |address| self.allowed_ips.contains(&IpNet::from(address));
        if !matches!(step, Step::Request(address) if !is_peer(address)) {
            self.connections.sent(now, self.heard(), step, packet);
            let segment = Headers::of(packet).and_then(|headers| Segment::of(&headers, packet));
            if let (Step::Request(_), Some(syn)) = (step, segment) {
                self.join.syn_sent(now, syn);
            }
        }
    }

    /// Handles the same from the peer.
    pub(super) fn connection_step_received(&mut self, now: Instant, step: Step) {
        self.connections.received(now, step);
        if !matches!(step, Step::Request(_)) {
            self.join.answered(now);
        }
    }

    /// Returns when to reset the connection of Alertmanager's initial join.
    pub(super) fn join_deadline(&self, now: Instant) -> Option<Instant> {
        self.join.deadline(|| self.health(now).down_since.is_none())
    }

    /// Repeats a request for a connection that the peer's firewall has dropped.
    pub(super) fn repeat_lost_request(&mut self, cx: &mut Context<'_>) {
        if let Some(request) = self.connections.lost_request(cx.now, self.heard()) {
            self.seal_data(cx, &request);
        }
    }

    /// Handles a failure to send datagrams. In a handshake, the next address is tried at once, if one is left.
    pub(super) fn send_failed(&mut self, now: Instant, datagrams: usize, bytes: usize) {
        self.counters.tx_bytes = self.counters.tx_bytes.saturating_sub(bytes as u64);
        self.drops.add(DropReason::SendFailed, datagrams);
        let addresses = self.addresses.all().count();
        self.timers.send_failed(now, addresses);
    }

    /// Makes the kernel choose the local address again, and tells the peer.
    pub(super) fn change_source(&mut self, cx: &mut Context<'_>) {
        self.addresses.forget_source();
        self.timers.source_changed(cx.now);
        self.seal(cx, &[]);
    }

    /// Runs the timers that are due.
    pub(super) fn handle_timeout(&mut self, cx: &mut Context<'_>) {
        if self.join_deadline(cx.now).is_some_and(|deadline| deadline <= cx.now)
            && let Some(reset) = self.join.reset().and_then(|reset| reset.to_packet())
        {
            debug!(peer = %self.public_key, "no response to Alertmanager's initial join: reset");
            deliver(cx.packets, &reset);
        }
        while let Some(timer) = self.timers.take_due(cx.now) {
            match timer {
                Timer::Retry => self.retry(cx),
                Timer::Answer => {
                    self.seal(cx, &[]);
                }
                Timer::Unanswered => {
                    // As in `retry`; kernel: wg_expired_new_handshake.
                    self.addresses.forget_source();
                    self.want_handshake(cx);
                }
                Timer::Repeat => {
                    for packet in std::mem::take(&mut self.repeated) {
                        self.seal_data(cx, &packet);
                    }
                }
                Timer::Missing => {
                    self.counters.rx_lost = self.missing.unsigned_abs();
                    // Where datagrams of the peer were lost, ours probably were, too.
                    self.gossip.lost();
                    self.send_lost_gossip(cx);
                }
                Timer::Report => self.report(cx),
                Timer::PersistentKeepalive => {
                    if self.seal(cx, &[]) {
                        // As after any packet (kernel: send.c, `keep_key_fresh`).
                        self.keep_fresh(cx, REKEY_AFTER_TIME);
                    } else {
                        self.want_handshake(cx);
                        self.timers.restart_keepalive(cx.now, self.has_session(cx.now));
                    }
                }
                Timer::Unconfirmed => {
                    if !self.staged.is_empty() || self.timers.is_set(Timer::Unanswered) {
                        self.want_handshake(cx);
                    }
                }
                Timer::Expire => {
                    let other = self.other.as_mut().and_then(|other| other.sessions.as_mut());
                    let mut are_left = false;
                    for sessions in self.sessions.iter_mut().chain(other) {
                        are_left |= sessions.expire(cx.now);
                    }
                    if are_left {
                        self.timers.keys_left(cx.now);
                    }
                }
            }
        }
    }

    /// Returns the time at which the peer was heard; before that, the time at which it was added.
    fn heard(&self) -> Instant {
        self.timers.last_heard().unwrap_or(self.added)
    }

    pub(super) fn health(&self, now: Instant) -> Health {
        let heard = self.heard();
        let unanswered = self.timers.unanswered_initiations();
        let health = self.signs.health(now, heard, unanswered, self.has_session(now));
        match health.trouble {
            Some(Trouble::Silent) if !self.addresses.have_route() => {
                Health { trouble: Some(Trouble::NoRoute), ..health }
            }
            None | Some(Trouble::Silent) if health.down_since.is_some() && self.has_no_way => {
                Health { trouble: Some(Trouble::NoEndpoint), ..health }
            }
            None if health.down_since.is_none() => {
                Health { trouble: self.connections.trouble(now, heard), ..health }
            }
            _ => health,
        }
    }

    pub(super) fn snapshot(&self, now: Instant) -> PeerSnapshot {
        let session = if self.has_session(now) {
            SessionState::Established
        } else if self.timers.is_set(Timer::Retry) {
            SessionState::Handshaking
        } else {
            SessionState::Idle
        };
        PeerSnapshot {
            public_key: self.key,
            preshared_key: self.preshared_key.clone(),
            endpoint: self.address().map(|endpoint| endpoint.address),
            silent_endpoints: self.addresses.silent.clone(),
            persistent_keepalive: self.timers.persistent_keepalive(),
            allowed_ips: self.allowed_ips.clone(),
            session,
            unanswered_initiations: self.timers.unanswered_initiations(),
            health: self.health(now),
            tcp: self.way.tcp(now),
            last_handshake: self.timers.last_handshake(),
            round_trip: self.round_trip,
            last_heard: self.timers.last_heard(),
            counters: self.counters,
            drops: self.drops.clone(),
        }
    }

    /// Returns true if the peer had time to use the session that we use.
    pub(super) fn has_settled_session(&self, now: Instant) -> bool {
        self.has_session(now) && self.timers.is_session_settled(now)
    }

    pub(super) fn has_session(&self, now: Instant) -> bool {
        self.sessions.as_ref().is_some_and(|sessions| sessions.is_usable(now))
    }

    /// Handles a session that is ready for packets: a new one, or one that the peer has begun to use.
    fn established(&mut self, cx: &mut Context<'_>) {
        self.is_other_key = false;
        let sessions = self.sessions.as_ref();
        let at = sessions.and_then(|sessions| sessions.current(cx.now)).map(|session| session.at);
        let awaits_response = sessions.is_some_and(Sessions::awaits_response);
        let was_away = self.timers.established(cx.now, at, awaits_response);
        self.signs.session_established();
        if was_away {
            self.connections.forget();
        }
        if let Some(endpoint) = self.addresses.endpoint.filter(|_| was_away) {
            let (peer, endpoint) = (self.public_key, endpoint.address);
            cx.events.push_back(Event::Established { peer, endpoint });
        }
        while let Some(packet) = self.staged.pop_front() {
            self.seal_data(cx, &packet);
        }
        self.send_lost_gossip(cx);
    }

    /// Sends the gossip of the last seconds again, because the peer has not heard us.
    pub(super) fn send_unheard_gossip(&mut self, cx: &mut Context<'_>) {
        self.gossip.unheard(cx.now);
        self.send_lost_gossip(cx);
    }

    /// Sends the gossip that the peer has missed. The session must be known to work in both directions.
    fn send_lost_gossip(&mut self, cx: &mut Context<'_>) {
        let Some(age) = cx.resend else { return };
        let lost = self.gossip.take_lost(cx.now, age);
        if !lost.is_empty() {
            debug!(peer = %self.public_key, packets = lost.len(), "lost gossip sent again");
        }
        for packet in lost {
            if self.seal_data(cx, &packet) {
                self.counters.gossip_resent += 1;
            }
            self.repeated.push(packet);
            self.timers.gossip_resent(cx.now);
        }
    }

    /// Seals a packet that needs an answer. Returns false without a session.
    pub(super) fn seal_data(&mut self, cx: &mut Context<'_>, packet: &[u8]) -> bool {
        if !self.seal(cx, packet) {
            return false;
        }
        self.counters.tx_packets += 1;
        self.timers.data_sent(cx.now, cx.rng);
        self.keep_fresh(cx, REKEY_AFTER_TIME);
        true
    }

    /// Seals a packet, or a keepalive if it is empty. Returns false without a session.
    fn seal(&mut self, cx: &mut Context<'_>, packet: &[u8]) -> bool {
        let to = match self.stream_in_use(cx.now) {
            None if self.timers.is_missed(cx.now) => self.addresses.next_to_try(),
            None => self.addresses.endpoint,
            stream => stream,
        };
        self.seal_to(cx, to, packet)
    }

    fn seal_to(&mut self, cx: &mut Context<'_>, to: Option<Endpoint>, packet: &[u8]) -> bool {
        let Some(to) = to else { return false };
        let Some(len) = self.seal_into(cx, packet) else { return false };
        self.queue(cx, to, Ecn::of(packet), len);
        true
    }

    /// Writes a sealed packet to the buffer for the next datagram. Returns its length.
    pub(super) fn seal_into(&mut self, cx: &mut Context<'_>, packet: &[u8]) -> Option<usize> {
        let out = cx.datagrams.reserve((packet.len() + DATA_OVERHEAD).max(INITIATION_LEN));
        self.sessions.as_mut()?.seal(cx.now, packet, out)
    }

    /// Queues the authenticated message that was written last.
    pub(super) fn queue(&mut self, cx: &mut Context<'_>, to: Endpoint, ecn: Ecn, len: usize) {
        self.push(cx, to, ecn, len);
        self.timers.sent(cx.now, self.has_session(cx.now));
    }

    /// Queues the message that was written last, without an influence on the schedule.
    pub(super) fn push(&mut self, cx: &mut Context<'_>, to: Endpoint, ecn: Ecn, len: usize) {
        cx.datagrams.push(Envelope { peer: Some(cx.id), to, ecn }, len);
        self.counters.tx_bytes += len as u64;
    }

    /// Handles an authenticated message from the peer at this address.
    fn received(&mut self, cx: &mut Context<'_>, from: Endpoint, len: usize) {
        self.counters.rx_bytes += len as u64;
        if from.stream.is_none() {
            let source = from.source.filter(|_| !self.timers.is_source_changing(cx.now));
            self.addresses.heard_at(Endpoint { source, ..from });
        }
        self.gossip.answered(cx.now, self.timers.is_set(Timer::Missing));
        self.timers.received(cx.now);
    }
}

/// Queues a packet for the TUN, as if it had come out of the tunnel.
pub(super) fn deliver(packets: &mut Joiner, packet: &[u8]) {
    if let Some(headers) = Headers::of(packet) {
        packets.reserve(packet.len()).copy_from_slice(packet);
        packets.push(&headers);
    }
}
