//! The device: its peers, and the tables that find them.
//!
//! `handle_tun`, `handle_queued`, `handle_udp` and `handle_timeout` are the input. After each, call `poll_transmit`,
//! `poll_packet` and `poll_event` until they return `None`. Call `handle_timeout` at the time that
//! `next_timeout` returns.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::net::IpAddr;
use std::time::{Duration, Instant, SystemTime};

use tracing::debug;

use super::allowed_ips::AllowedIps;
use super::clock::Clock;
use super::drops::{DropReason, Drops};
use super::handshake_limiter::{Load, Verdict};
use super::health::Trouble;
use super::keys::{PrivateKey, PublicKey};
use super::message::{self, COOKIE_REPLY_LEN, Message};
use super::outbox::{Envelope, Outbox};
use super::peer::{Context, Peer};
use super::probe::ingress;
use super::probe::syn_tracker::Step;
use super::query;
use super::session::Opened;
use super::sessions::Identity;
use super::timers::Timer;
use super::{Event, PeerId};
use crate::net::datagram::{Endpoint, Transmit};
use crate::net::ip::{Ecn, Headers};
use crate::net::offload::{Joined, Joiner, Segments, VnetHeader};
use crate::sys::locked::Locked;
use queries::Questions;

mod probes;
mod queries;
mod report;
mod settings;
mod stream;

/// Packets are padded to a multiple of this length (section 5.4.6 of the paper).
const PADDING: usize = 16;
/// The MTU before [`Device::set_mtu`], as for any WireGuard device.
const DEFAULT_MTU: u16 = 1420;
/// A peer whose clock is behind by less has caught up before anybody reads of it, and a datagram may be as late.
const CLOCK_BEHIND: Duration = Duration::from_secs(10);

/// Defines gossip, which is sent again to a peer that has missed it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gossip {
    /// The cluster ports: that of Alertmanager, then those of others with the same gossip. UDP datagrams to them are gossip.
    pub ports: Vec<u16>,
    /// The time for which gossip to a silent peer is kept, to send it again. Zero turns this off.
    pub resend: Duration,
}

/// A WireGuard device without sockets.
pub struct Device {
    gossip: Option<Gossip>,
    /// The cluster label in the last datagram of the local Alertmanager.
    label: Vec<u8>,
    private_key: Option<PrivateKey>,
    identity: Option<Locked<Identity>>,
    mtu: usize,
    /// The source port of our datagrams.
    listen_port: u16,
    /// The source ports of the datagrams that test the way into the tunnel, by IPv4 and IPv6; 0 is none.
    test_ports: [u16; 2],
    /// The test of the way out of the tunnel.
    way_in: ingress::Test,
    /// The overlay addresses of this machine, if they are known.
    own_addresses: Vec<IpAddr>,
    /// True if peers may still know another key of this machine.
    is_key_changing: bool,
    is_online: bool,
    /// False while the device has no sockets, and starts no handshake.
    is_open: bool,
    peers: BTreeMap<PeerId, Peer>,
    next_id: u32,
    by_key: HashMap<PublicKey, PeerId>,
    /// Peers by the upper 24 bits of a receiver index. The session chooses the lower 8.
    by_index: BTreeMap<u32, PeerId>,
    allowed_ips: AllowedIps,
    /// The time at which a timer of a peer may fire.
    due: Option<Instant>,
    datagrams: Outbox,
    packets: Joiner,
    events: VecDeque<Event>,
    rng: fastrand::Rng,
    load: Load,
    clock: Clock,
    questions: Questions,
    drops: Drops,
    /// Buffer for the next packet to seal.
    segment: Vec<u8>,
}

impl Device {
    /// Makes a device without a key or peers. `seed` is for indices and jitter, not for keys.
    pub fn new(seed: u64, gossip: Option<Gossip>) -> Self {
        Self {
            gossip,
            label: Vec::new(),
            private_key: None,
            identity: None,
            mtu: DEFAULT_MTU.into(),
            listen_port: 0,
            test_ports: [0; 2],
            way_in: ingress::Test::default(),
            own_addresses: Vec::new(),
            is_key_changing: false,
            is_online: true,
            is_open: false,
            peers: BTreeMap::new(),
            next_id: 0,
            by_key: HashMap::new(),
            by_index: BTreeMap::new(),
            allowed_ips: AllowedIps::default(),
            due: None,
            datagrams: Outbox::default(),
            packets: Joiner::default(),
            events: VecDeque::new(),
            rng: fastrand::Rng::with_seed(seed),
            load: Load::new(),
            clock: Clock::default(),
            questions: Questions::default(),
            drops: Drops::default(),
            // The largest packet has 64 KiB.
            segment: vec![0; (1 << 16) + PADDING],
        }
    }

    /// Handles a packet from the TUN whose sender need not slow down. `offload` is its virtio header.
    pub fn handle_tun(
        &mut self,
        now: Instant,
        offload: &VnetHeader,
        headers: &Headers,
        packet: &[u8],
    ) {
        self.handle_queued(now, offload, headers, packet, false);
    }

    /// Handles a packet from the TUN that may have waited. If its sender must slow down, it learns that by a congestion mark,
    /// or by the loss of the first segment if it does not support marks.
    pub fn handle_queued(
        &mut self,
        now: Instant,
        offload: &VnetHeader,
        headers: &Headers,
        packet: &[u8],
        must_slow_down: bool,
    ) {
        self.way_in.packets += 1;
        let Some(id) = self.allowed_ips.route(headers.destination) else {
            return self.drops.count(DropReason::NoPeer);
        };
        if self.is_own_datagram(headers) {
            return self.drops.count(DropReason::RoutingLoop);
        }
        let ports = self.gossip.iter().flat_map(|gossip| &gossip.ports);
        let is_gossip = ports.into_iter().any(|port| headers.may_be_udp_to(*port));
        let is_test = |source| source != 0 && self.test_ports.contains(&source);
        if is_gossip && headers.ports.is_some_and(|(source, _)| is_test(source)) {
            return self.with_peer(now, id, |peer, _| peer.connections.test_ends());
        }
        let step = self.gossip_port().and_then(|port| Step::of(headers, packet, port));
        if step.is_some() && self.takes_answer(id, headers, packet) {
            return;
        }
        let step = step.filter(|_| self.is_from_overlay(headers.source));
        let has_left_gossip_port =
            is_gossip && headers.ports.map(|(source, _)| source) == self.gossip_port();
        if has_left_gossip_port {
            self.label.clear();
            self.label.extend(cluster_label(headers, packet).unwrap_or_default());
        }
        let Ok(mut segments) = Segments::new(offload, headers, packet) else {
            return self.drops.count(DropReason::MalformedPacket);
        };
        let mut segment = std::mem::take(&mut self.segment);
        let must_mark = must_slow_down && headers.ecn != Ecn::NotCapable;
        if must_slow_down && !must_mark {
            segments.next(&mut segment);
            self.drops.count(DropReason::Backlog);
        }
        let mtu = self.mtu;
        self.with_peer(now, id, |peer, cx| {
            if has_left_gossip_port {
                peer.connections.way_in.gossips();
            }
            while let Some(length) = segments.next(&mut segment) {
                // Padding must not exceed the path MTU (kernel: send.c, `calculate_skb_padding`).
                let padded = length.next_multiple_of(PADDING).min(mtu.max(length));
                segment.get_mut(length..padded).unwrap_or_default().fill(0);
                let packet = segment.get_mut(..padded).unwrap_or_default();
                if must_mark {
                    Ecn::Congested.write(packet);
                }
                if let Some(step) = step {
                    peer.connection_step_sent(now, step, packet);
                }
                peer.send(cx, packet, is_gossip);
            }
        });
        self.segment = segment;
    }

    /// Handles a datagram from the underlay. `ecn` comes from its IP header.
    pub fn handle_udp(&mut self, now: Instant, from: Endpoint, ecn: Ecn, datagram: &[u8]) {
        if let (Some(stream), [arrives]) = (from.stream, datagram) {
            return self.receive_report(now, stream, *arrives != 0);
        }
        let result = match Message::parse(datagram) {
            None => Err(DropReason::MalformedMessage),
            Some(Message::Data { receiver }) => {
                self.receive_data(now, from, ecn, datagram, receiver)
            }
            Some(Message::Initiation) => self.receive_initiation(now, from, datagram).map(|_| ()),
            Some(Message::Response { receiver }) => {
                self.receive_response(now, from, datagram, receiver)
            }
            Some(Message::CookieReply { receiver }) => self.peer_of(receiver).map(|id| {
                self.count(now, id, |peer, _| {
                    peer.with_receiver(receiver, |peer| peer.receive_cookie_reply(datagram))
                });
            }),
        };
        if let Err(reason) = result {
            debug!(from = %from.address, reason = reason.label(), "datagram dropped");
            self.drops.count(reason);
            match reason {
                DropReason::InvalidMac => {
                    self.note_return(now, datagram)
                        || !self.is_key_changing && self.note(now, from, Trouble::OurKeyChanged)
                }
                DropReason::UnknownIndex => self.note(now, from, Trouble::OurKeyInUse),
                _ => false,
            };
        }
    }

    /// Compares the system clock with the time that has passed. Call this before packets are sealed.
    ///
    /// If the clock was set ahead, every session ends, and gossip waits for a new one: a virtual machine may have started
    /// from a snapshot of its memory, whose counters are used up. Handshakes have the new time.
    pub fn handle_clock(&mut self, now: Instant, wall: SystemTime) {
        if self.clock.was_set_ahead(now, wall) {
            debug!("the system clock was set ahead: starting new sessions");
            for id in self.ids() {
                let is_used =
                    |peer: &Peer| peer.has_session(now) || peer.timers.is_set(Timer::Retry);
                let was_used = self.peers.get(&id).is_some_and(is_used);
                self.renew_sessions(now, id);
                if was_used {
                    self.start(now, id);
                }
            }
        }
    }

    /// Runs the timers that are due.
    pub fn handle_timeout(&mut self, now: Instant) {
        if self.due.take_if(|due| *due <= now).is_some() {
            self.ids().into_iter().for_each(|id| self.with_peer(now, id, Peer::handle_timeout));
        }
    }

    /// Returns the time of the next [`Device::handle_timeout`].
    pub fn next_timeout(&self) -> Option<Instant> {
        self.due
    }

    /// Returns the next datagrams to send on the underlay, and their peer, which a cookie reply does not have.
    pub fn poll_transmit(&mut self) -> Option<(Option<PeerId>, Transmit<'_>)> {
        self.datagrams.pop()
    }

    /// Returns the next packet to write to the TUN.
    pub fn poll_packet(&mut self) -> Option<Joined<'_>> {
        self.packets.poll()
    }

    /// Returns the next event.
    pub fn poll_event(&mut self) -> Option<Event> {
        self.events.pop_front()
    }

    /// Handles a failure to send datagrams of [`Device::poll_transmit`].
    #[cold]
    pub fn send_failed(
        &mut self,
        now: Instant,
        peer: Option<PeerId>,
        datagrams: usize,
        bytes: usize,
    ) {
        match peer {
            Some(id) => self.with_peer(now, id, |peer, _| peer.send_failed(now, datagrams, bytes)),
            None => self.drops.add(DropReason::SendFailed, datagrams),
        }
    }

    /// Handles that the machine has no route to the destination of a datagram.
    #[cold]
    pub fn no_route(&mut self, peer: Option<PeerId>) {
        if let Some(peer) = peer.and_then(|id| self.peers.get_mut(&id)) {
            peer.addresses.no_route();
        }
    }

    /// Makes the kernel choose a peer's local address again, because the last one is gone.
    #[cold]
    pub fn source_gone(&mut self, peer: Option<PeerId>) {
        if let Some(peer) = peer.and_then(|id| self.peers.get_mut(&id)) {
            peer.addresses.forget_source();
        }
    }

    /// Makes the kernel choose the local address for a peer again, because the last one belongs to another uplink.
    pub fn change_source(&mut self, now: Instant, key: &PublicKey) {
        if let Some(id) = self.by_key.get(key).copied() {
            self.with_peer(now, id, Peer::change_source);
        }
    }

    /// Sets that neither this machine nor a peer has an endpoint, so that its silence has a known reason.
    pub fn set_no_way(&mut self, key: &PublicKey) {
        let id = self.by_key.get(key);
        if let Some(peer) = id.and_then(|id| self.peers.get_mut(id)) {
            peer.has_no_way = true;
        }
    }

    /// Handles the start of the local Alertmanager, which now connects to each peer.
    pub(crate) fn begin_join(&mut self, now: Instant) {
        self.ids()
            .into_iter()
            .for_each(|id| self.with_peer(now, id, |peer, _| peer.join.begin(now)));
    }

    /// Returns the cluster label of the local Alertmanager. It is empty if there is none, or no gossip yet.
    pub(crate) fn label(&self) -> Vec<u8> {
        self.label.clone()
    }

    /// Counts packets that the packet loop has dropped.
    pub fn dropped(&mut self, reason: DropReason, packets: usize) {
        self.drops.add(reason, packets);
    }

    /// Answers a handshake initiation. Returns the peer if it was authentic and new.
    #[cold]
    fn receive_initiation(
        &mut self,
        now: Instant,
        from: Endpoint,
        initiation: &[u8],
    ) -> Result<Option<PublicKey>, DropReason> {
        self.admit(now, from, initiation)?;
        let identity = self.identity.as_ref().ok_or(DropReason::UnknownPeer)?;
        let key = identity.initiator(initiation)?;
        let Some(id) = self.by_key.get(&key).copied() else {
            if !self.note(now, from, Trouble::TheirKeyChanged(key)) {
                self.events.push_back(Event::UnknownPeer { key, from: from.address });
            }
            return Err(DropReason::UnknownPeer);
        };
        let (mut is_refused, mut answered) = (false, None);
        self.count(now, id, |peer, cx| {
            let result = peer.with_key(&key, |peer| peer.receive_initiation(cx, from, initiation));
            is_refused = result == Err(DropReason::ReplayedHandshake) && peer.timers.is_silent(now);
            answered = result.is_ok().then_some(peer.public_key);
            result
        });
        if is_refused {
            self.handle_old_initiation(now, id, initiation);
        }
        Ok(answered)
    }

    /// Handles an initiation of a silent peer that is older than its last one: its clock was probably set back, and
    /// it cannot start a session. So we do.
    fn handle_old_initiation(&mut self, now: Instant, id: PeerId, initiation: &[u8]) {
        let (Some(peer), Some(identity)) = (self.peers.get(&id), &self.identity) else { return };
        let Some((at, last)) = &peer.last_initiation else { return };
        let time_of = |initiation| identity.time_of(initiation, &peer.key);
        let (Some(before), Some(given)) = (time_of(last), time_of(initiation)) else { return };
        let expected = before + now.saturating_duration_since(*at);
        let behind = expected.saturating_sub(given);
        if last != initiation {
            self.with_peer(now, id, |peer, cx| {
                if behind > CLOCK_BEHIND {
                    peer.signs.note(now, Trouble::ClockSetBack(behind.as_secs()));
                }
                peer.want_handshake(cx);
            });
        }
    }

    /// Notes that an initiation of our own has come back. Returns false if it is another datagram.
    fn note_return(&mut self, now: Instant, initiation: &[u8]) -> bool {
        let index = message::sender_index(initiation);
        let id = index.and_then(|index| self.peer_of(index).ok());
        let peer = id.and_then(|id| self.peers.get_mut(&id));
        peer.map(|peer| peer.signs.note(now, Trouble::LeadsHere)).is_some()
    }

    /// Notes a sign of trouble for the peer at an address. Returns false if there is none.
    fn note(&mut self, now: Instant, from: Endpoint, trouble: Trouble) -> bool {
        let is_there = |peer: &&mut Peer| peer.addresses.have(from.address.ip());
        let is_exact = |peer: &&mut Peer| {
            peer.addresses.endpoint.is_some_and(|endpoint| endpoint.address == from.address)
        };
        let Some(peer) = self.peers.values_mut().filter(is_there).max_by_key(is_exact) else {
            return false;
        };
        // Anyone can send such datagrams, but a machine with our key also takes those of the peer away. Just after a
        // handshake, datagrams of the last session may still arrive.
        let is_taken_away = peer.timers.is_silent(now) && peer.has_settled_session(now);
        if trouble != Trouble::OurKeyInUse || is_taken_away {
            peer.signs.note(now, trouble);
        }
        true
    }

    #[cold]
    fn receive_response(
        &mut self,
        now: Instant,
        from: Endpoint,
        response: &[u8],
        receiver: u32,
    ) -> Result<(), DropReason> {
        let id = self.peer_of(receiver)?;
        self.admit(now, from, response)?;
        self.count(now, id, |peer, cx| {
            peer.with_receiver(receiver, |peer| peer.receive_response(cx, from, response))
        });
        Ok(())
    }

    fn receive_data(
        &mut self,
        now: Instant,
        from: Endpoint,
        ecn: Ecn,
        data: &[u8],
        receiver: u32,
    ) -> Result<(), DropReason> {
        let id = self.peer_of(receiver)?;
        let gossip_port = self.gossip_port();
        let mut echo = None;
        self.count(now, id, |peer, cx| {
            let opened = peer.with_receiver(receiver, |peer| peer.receive_data(cx, from, data))?;
            let length = match opened {
                Opened::Keepalive => return Ok(()),
                Opened::Malformed => return Err(DropReason::MalformedInner),
                Opened::Packet(length) => length,
            };
            let packet = cx.packets.reserve(length);
            let headers = Headers::of(packet).ok_or(DropReason::MalformedInner)?;
            // Cryptokey routing: the source must belong to the peer.
            if cx.allowed_ips.route(headers.source) != Some(id) {
                peer.refuse_source(now, &headers);
                return Ok(());
            }
            let mark = headers.ecn.after_tunnel(ecn);
            if mark != headers.ecn {
                mark.write(packet);
            }
            peer.delivered(headers.ecn, ecn);
            if let Some(step) = gossip_port.and_then(|port| Step::of(&headers, packet, port)) {
                peer.connection_step_received(now, step);
            }
            // A bare device answers no questions.
            echo =
                gossip_port.and_then(|_| query::copy_of(&headers, packet)).map(|it| (headers, it));
            if echo.is_none() {
                cx.packets.push(&headers);
            }
            Ok(())
        });
        if let Some((headers, echo)) = echo {
            self.receive_echo(now, id, &headers, &echo);
        }
        Ok(())
    }

    /// Checks mac1 and, under load, the cookie of a handshake message.
    fn admit(&mut self, now: Instant, from: Endpoint, message: &[u8]) -> Result<(), DropReason> {
        let identity = self.identity.as_ref().ok_or(DropReason::InvalidMac)?;
        identity.check_mac1(message)?;
        let source = from.address.ip();
        if from.stream.is_some() {
            // A connection proves the address as a cookie does.
            return self.load.pass_proven(now, source);
        }
        if self.load.judge(now, source) == Verdict::Pass {
            return Ok(());
        }
        let mut reply = [0; COOKIE_REPLY_LEN];
        if identity.check_mac2(source, message, &mut reply).is_ok() {
            return self.load.pass_proven(now, source);
        }
        self.datagrams.reserve(reply.len()).copy_from_slice(&reply);
        let envelope = Envelope { peer: None, to: from, ecn: Ecn::NotCapable };
        self.datagrams.push(envelope, reply.len());
        Err(DropReason::UnderLoad)
    }

    /// Returns true if the packet is one of our own datagrams, which the routing table has sent back into the
    /// tunnel. It would be sealed again and again (kernel: socket.c, `send4`, `ELOOP`).
    fn is_own_datagram(&self, headers: &Headers) -> bool {
        let is_endpoint = |port: Option<u16>| {
            self.peers.values().flat_map(|peer| peer.addresses.all()).any(
                |Endpoint { address, .. }| {
                    address.ip() == headers.destination
                        && port.is_none_or(|port| port == address.port())
                },
            )
        };
        match headers.ports {
            _ if headers.protocol != crate::net::ip::UDP => false,
            Some((source, destination)) => {
                source == self.listen_port && is_endpoint(Some(destination))
            }
            None => is_endpoint(None),
        }
    }

    /// Returns the port to which Alertmanagers connect.
    fn gossip_port(&self) -> Option<u16> {
        self.gossip.as_ref()?.ports.first().copied()
    }

    fn peer_of(&self, receiver: u32) -> Result<PeerId, DropReason> {
        self.by_index.get(&(receiver >> 8)).copied().ok_or(DropReason::UnknownIndex)
    }

    fn ids(&self) -> Vec<PeerId> {
        self.peers.keys().copied().collect()
    }

    /// Runs a method of a peer. If it drops a packet, counts that for the peer.
    fn count(
        &mut self,
        now: Instant,
        id: PeerId,
        run: impl FnOnce(&mut Peer, &mut Context<'_>) -> Result<(), DropReason>,
    ) {
        self.with_peer(now, id, |peer, cx| {
            if let Err(reason) = run(peer, cx) {
                debug!(peer = %peer.public_key, reason = reason.label(), "datagram dropped");
                peer.drops.count(reason);
            }
        });
    }

    /// Runs a method of a peer, and updates the time of the next timer.
    fn with_peer(
        &mut self,
        now: Instant,
        id: PeerId,
        run: impl FnOnce(&mut Peer, &mut Context<'_>),
    ) {
        let Some(peer) = self.peers.get_mut(&id) else { return };
        let mut cx = Context {
            now,
            id,
            resend: self.gossip.as_ref().map(|gossip| gossip.resend),
            allowed_ips: &self.allowed_ips,
            datagrams: &mut self.datagrams,
            packets: &mut self.packets,
            events: &mut self.events,
            rng: &mut self.rng,
        };
        run(peer, &mut cx);
        self.due =
            self.due.into_iter().chain(peer.timers.next()).chain(peer.join_deadline(now)).min();
    }
}

/// Returns the label at the beginning of a gossip datagram: type 244, a length, and the text (memberlist, label.go).
fn cluster_label<'a>(headers: &Headers, packet: &'a [u8]) -> Option<&'a [u8]> {
    match packet.get(headers.transport + 8..)? {
        [244, length, rest @ ..] => rest.get(..usize::from(*length)),
        _ => None,
    }
}
