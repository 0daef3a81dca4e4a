//! The device: routes packets and datagrams to its peers, and holds their shared state.
//!
//! `handle_tun`, `handle_queued`, `handle_udp`, `handle_burst` and `handle_timeout` are the input.
//! After each, call `poll_transmit`, `poll_packet` and `poll_event` until they return `None`. Call
//! `handle_timeout` at the time that `next_timeout` returns.

use std::collections::VecDeque;
use std::iter::Peekable;
use std::net::{IpAddr, SocketAddr};
use std::slice::Chunks;
use std::time::{Duration, Instant, SystemTime};

use ipnet::IpNet;
use tracing::debug;

use super::allowed_ips::AllowedIps;
use super::clock::Clock;
use super::drops::{DropReason, Drops};
use super::handshake_limiter::{HandshakeLimiter, Verdict};
use super::health::{Condition, Health, Trouble};
use super::keys::{PresharedKey, PrivateKey, PublicKey};
use super::leave::{LocalMember, SegmentVerdict};
use super::message::{self, COOKIE_REPLY_LEN, Message, PADDING};
use super::outbox::{Envelope, Outbox};
use super::path::{Candidate, Failing, Origin};
use super::peer::{Context, Peer};
use super::peer_table::PeerTable;
use super::probe::{GossipPort, Probes, TcpHandshakeStep};
use super::query::{self, Incoming, Outgoing, Queries};
use super::resend::{Gossip, PendingGossip};
use super::resets;
use super::session::Opened;
use super::sessions::Identity;
use super::snapshot::Snapshot;
use super::symptom::Symptom;
use super::{Event, PeerId};
use crate::cause::Cause;
use crate::net::datagram::{Endpoint, Stream, Transmit};
use crate::net::ip::{self, Ecn, Headers};
use crate::net::offload::{Joined, Joiner, Offload, Segments, VnetHeader};
use crate::net::tcp::Segment;
use crate::sys::locked::Locked;

/// The MTU until [`Device::set_mtu`] is called. It is WireGuard's usual default.
const DEFAULT_MTU: u16 = 1420;

/// A WireGuard device without sockets.
pub struct Device {
    private_key: Option<PrivateKey>,
    identity: Option<Locked<Identity>>,
    /// True during a rotation of our private key, when peers may send handshakes for our other key.
    is_key_changing: bool,
    mtu: usize,
    /// The source port of our datagrams. `None` while there are no UDP sockets to start a handshake
    /// on.
    listen_port: Option<u16>,
    is_online: bool,
    /// The overlay addresses of this host, if they are known.
    own_addresses: Vec<IpAddr>,
    gossip: Option<Gossip>,
    member: LocalMember,
    /// True if the local Alertmanager has sent a SYN since the last [`Device::take_dialed`].
    has_dialed: bool,

    peers: PeerTable,
    allowed_ips: AllowedIps,
    limiter: HandshakeLimiter,
    clock: Clock,
    queries: Queries,
    probes: Probes,
    rng: fastrand::Rng,

    /// The earliest time at which a timer of a peer may fire.
    next_peer_timeout: Option<Instant>,
    datagrams: Outbox,
    packets: Joiner,
    events: VecDeque<Event>,
    drops: Drops,
    /// Buffer for the next packet to seal.
    segment_buffer: Vec<u8>,
}

/// The role of a packet from the TUN in Alertmanager's cluster.
struct GossipRole {
    /// True for a gossip datagram, which is kept for a resend.
    is_gossip: bool,
    /// Set if the packet is part of a TCP handshake between two members.
    step: Option<TcpHandshakeStep>,
}

impl Device {
    /// Creates a device without a key or peers. `seed` is for indices and jitter, not for keys.
    pub fn new(seed: u64, gossip: Option<Gossip>) -> Self {
        Self {
            private_key: None,
            identity: None,
            is_key_changing: false,
            mtu: DEFAULT_MTU.into(),
            listen_port: None,
            is_online: true,
            own_addresses: Vec::new(),
            gossip,
            member: LocalMember::default(),
            has_dialed: false,
            peers: PeerTable::default(),
            allowed_ips: AllowedIps::default(),
            limiter: HandshakeLimiter::new(),
            clock: Clock::default(),
            queries: Queries::default(),
            probes: Probes::default(),
            rng: fastrand::Rng::with_seed(seed),
            next_peer_timeout: None,
            datagrams: Outbox::default(),
            packets: Joiner::default(),
            events: VecDeque::new(),
            drops: Drops::default(),
            // The largest packet has 64 KiB.
            segment_buffer: vec![0; (1 << 16) + PADDING],
        }
    }

    // Packets from the TUN.

    /// Handles a packet from the TUN, without a congestion signal. `offload` is its virtio header.
    pub fn handle_tun(
        &mut self,
        now: Instant,
        offload: &VnetHeader,
        headers: &Headers,
        packet: &[u8],
    ) {
        self.handle_queued(now, offload, headers, packet, false);
    }

    /// Handles a packet from the TUN that may have waited in a queue.
    ///
    /// `must_slow_down` signals congestion to the sender: the packet gets an ECN mark, or loses its
    /// first segment if the sender does not support ECN.
    pub fn handle_queued(
        &mut self,
        now: Instant,
        offload: &VnetHeader,
        headers: &Headers,
        packet: &[u8],
        must_slow_down: bool,
    ) {
        self.probes.tun_packet_read();
        let Some(id) = self.allowed_ips.route(headers.destination) else {
            self.drops.count(DropReason::NoPeer);
            return;
        };
        if self.is_own_datagram(headers) {
            self.drops.count(DropReason::RoutingLoop);
            return;
        }
        let Some(GossipRole { is_gossip, step }) =
            self.inspect_outgoing(now, id, offload, headers, packet)
        else {
            return;
        };
        let Ok(mut segments) = Segments::new(offload, headers, packet) else {
            self.drops.count(DropReason::MalformedPacket);
            return;
        };
        let mut segment = std::mem::take(&mut self.segment_buffer);
        let must_mark = must_slow_down && headers.ecn != Ecn::NotCapable;
        if must_slow_down && !must_mark {
            segments.next(&mut segment);
            self.drops.count(DropReason::Backlog);
        }
        let mtu = self.mtu;
        self.with_peer(now, id, |peer, cx| {
            while let Some(length) = segments.next(&mut segment) {
                let padded = message::padded_len(length, mtu);
                segment.get_mut(length..padded).unwrap_or_default().fill(0);
                let packet = segment.get_mut(..padded).unwrap_or_default();
                if must_mark {
                    Ecn::Congested.write(packet);
                }
                if let Some(step) = step {
                    cx.probes.step_sent(now, id, peer.last_heard(), step, packet);
                }
                let can_skip_timers = !is_gossip && !segments.is_done();
                if can_skip_timers && peer.send_segment(cx, packet) {
                    continue;
                }
                peer.send(cx, packet, is_gossip);
            }
        });
        self.segment_buffer = segment;
    }

    /// Returns true if the packet is one of our own datagrams, which the routing table has sent
    /// back into the tunnel.
    ///
    /// The packet would be encapsulated in an endless loop (kernel: socket.c, `send4`, `ELOOP`).
    fn is_own_datagram(&self, headers: &Headers) -> bool {
        if headers.protocol != ip::UDP {
            return false;
        }
        let is_endpoint = |port: Option<u16>| {
            let mut endpoints = self.peers.iter().flat_map(|(_, peer)| peer.path().rotation());
            endpoints.any(|Endpoint { address, .. }| {
                address.ip() == headers.destination
                    && port.is_none_or(|port| port == address.port())
            })
        };
        match headers.ports {
            Some((source, destination)) => {
                Some(source) == self.listen_port && is_endpoint(Some(destination))
            }
            None => is_endpoint(None),
        }
    }

    // Datagrams from the underlay.

    /// Handles a datagram from the underlay. `ecn` comes from its IP header.
    pub fn handle_udp(&mut self, now: Instant, from: Endpoint, ecn: Ecn, datagram: &[u8]) {
        match (from.stream, datagram) {
            (Some(stream), [receives_udp]) => self.receive_report(now, stream, *receives_udp != 0),
            _ => self.handle_burst(now, from, ecn, datagram, datagram.len()),
        }
    }

    /// Handles UDP datagrams that the kernel has coalesced: all have `size` bytes, but the last may
    /// be shorter.
    ///
    /// This is equivalent to calling [`Device::handle_udp`] for each datagram, but faster.
    pub fn handle_burst(
        &mut self,
        now: Instant,
        from: Endpoint,
        ecn: Ecn,
        bytes: &[u8],
        size: usize,
    ) {
        let mut rest = bytes.chunks(size.max(1)).peekable();
        // An empty datagram yields no chunk, but must still be counted as malformed.
        let mut next = rest.next().or(Some(bytes));
        while let Some(datagram) = next {
            let result = match Message::parse(datagram) {
                None => Err(DropReason::MalformedMessage),
                Some(Message::Data { receiver }) => {
                    self.receive_data(now, from, ecn, receiver, datagram, &mut rest)
                }
                Some(Message::Initiation) => {
                    self.receive_initiation(now, from, datagram).map(|_| ())
                }
                Some(Message::Response { receiver }) => {
                    self.receive_response(now, from, datagram, receiver)
                }
                Some(Message::CookieReply { receiver }) => {
                    self.receive_cookie_reply(now, datagram, receiver)
                }
            };
            if let Err(reason) = result {
                debug!(from = %from.address, reason = reason.label(), "datagram dropped");
                self.drops.count(reason);
                self.collect_evidence(now, from, datagram, reason);
            }
            next = rest.next();
        }
    }

    /// Decrypts the transport data `first`, and the datagrams of the same session that follow it.
    fn receive_data<'a>(
        &mut self,
        now: Instant,
        from: Endpoint,
        ecn: Ecn,
        receiver: u32,
        first: &'a [u8],
        rest: &mut Peekable<Chunks<'a, u8>>,
    ) -> Result<(), DropReason> {
        let id = self.peers.id_of_receiver(receiver)?;
        let gossip_port = self.gossip_port();
        let is_same_session =
            |next: &&[u8]| Message::parse(next) == Some(Message::Data { receiver });
        let mut queries = Vec::new();
        self.with_peer(now, id, |peer, cx| {
            // The source of the last packet that was accepted.
            let mut accepted_source = None;
            let mut next = Some(first);
            while let Some(data) = next {
                next = rest.next_if(is_same_session);
                let result = peer.with_key_for_index(receiver, |peer| {
                    peer.receive_data(cx, from, data, accepted_source.is_some())
                });
                let packet = match result {
                    Ok(Opened::Packet(length)) => cx.packets.reserve(length),
                    Ok(Opened::Keepalive) => continue,
                    Ok(Opened::Malformed) => &mut [],
                    Err(reason) => {
                        count_drop(peer, reason);
                        continue;
                    }
                };
                let Some(headers) = Headers::of(packet) else {
                    count_drop(peer, DropReason::MalformedInner);
                    continue;
                };
                // Cryptokey routing: the source must belong to the peer.
                if accepted_source != Some(headers.source)
                    && cx.allowed_ips.route(headers.source) != Some(id)
                {
                    peer.refuse_source(now, &headers);
                    continue;
                }
                accepted_source = Some(headers.source);
                let mark = headers.ecn.after_tunnel(ecn);
                if mark != headers.ecn {
                    mark.write(packet);
                }
                peer.count_delivered(headers.ecn, ecn);
                if let Some(step) =
                    gossip_port.and_then(|port| TcpHandshakeStep::of(&headers, packet, port))
                {
                    cx.probes.step_received(now, id, step);
                    if !matches!(step, TcpHandshakeStep::Syn(_)) {
                        peer.resets_mut().responded(now, Segment::of(&headers, packet));
                    }
                }
                if headers.protocol == ip::TCP
                    && headers.ports.is_some_and(|(_, port)| Some(port) == gossip_port)
                {
                    cx.member.segment_received(&headers, packet);
                }
                // Only a device with gossip handles queries. A bare device delivers them to the TUN
                // like any other packet.
                if gossip_port.is_some() && query::is_message(&headers, packet) {
                    queries.push((headers, packet.to_vec()));
                } else {
                    cx.packets.push(&headers);
                }
            }
        });
        for (headers, packet) in queries {
            self.receive_query(now, id, &headers, &packet);
        }
        Ok(())
    }

    /// Responds to a handshake initiation. Returns the peer's key if the initiation was authentic
    /// and not a replay.
    #[cold]
    fn receive_initiation(
        &mut self,
        now: Instant,
        from: Endpoint,
        initiation: &[u8],
    ) -> Result<Option<PublicKey>, DropReason> {
        self.admit_handshake(now, from, initiation)?;
        let identity = self.identity.as_ref().ok_or(DropReason::UnknownPeer)?;
        let key = identity.initiator(initiation)?;
        let Some(id) = self.peers.id_of(&key) else {
            match self.peer_at(from.address) {
                Some(peer) => peer.record_evidence(now, Trouble::TheirKeyChanged(key)),
                None => self.events.push_back(Event::UnknownPeer { key, from: from.address }),
            }
            return Err(DropReason::UnknownPeer);
        };
        let mut initiator = None;
        self.with_peer(now, id, |peer, cx| {
            match peer.receive_initiation(cx, &key, from, initiation) {
                Ok(()) => initiator = Some(peer.public_key()),
                Err(reason) => count_drop(peer, reason),
            }
        });
        Ok(initiator)
    }

    #[cold]
    fn receive_response(
        &mut self,
        now: Instant,
        from: Endpoint,
        response: &[u8],
        receiver: u32,
    ) -> Result<(), DropReason> {
        let id = self.peers.id_of_receiver(receiver)?;
        self.admit_handshake(now, from, response)?;
        self.with_peer(now, id, |peer, cx| {
            let result =
                peer.with_key_for_index(receiver, |peer| peer.receive_response(cx, from, response));
            if let Err(reason) = result {
                count_drop(peer, reason);
            }
        });
        Ok(())
    }

    #[cold]
    fn receive_cookie_reply(
        &mut self,
        now: Instant,
        reply: &[u8],
        receiver: u32,
    ) -> Result<(), DropReason> {
        self.with_peer(now, self.peers.id_of_receiver(receiver)?, |peer, _| {
            let result = peer.with_key_for_index(receiver, |peer| peer.receive_cookie_reply(reply));
            if let Err(reason) = result {
                count_drop(peer, reason);
            }
        });
        Ok(())
    }

    /// Checks mac1 and, under load, the cookie of a handshake message.
    fn admit_handshake(
        &mut self,
        now: Instant,
        from: Endpoint,
        message: &[u8],
    ) -> Result<(), DropReason> {
        let identity = self.identity.as_ref().ok_or(DropReason::InvalidMac)?;
        identity.check_mac1(message)?;
        let source = from.address.ip();
        if from.stream.is_some() {
            // The TCP handshake has proved the source address, so no cookie is needed.
            return self.limiter.check_proven(now, source);
        }
        if self.limiter.check(now, source) == Verdict::Pass {
            return Ok(());
        }
        let mut reply = [0; COOKIE_REPLY_LEN];
        if identity.check_mac2(source, message, &mut reply).is_ok() {
            return self.limiter.check_proven(now, source);
        }
        self.datagrams.reserve(reply.len()).copy_from_slice(&reply);
        let envelope = Envelope { peer: None, to: from, ecn: Ecn::NotCapable };
        self.datagrams.push(envelope, reply.len());
        Err(DropReason::UnderLoad)
    }

    /// Records a dropped datagram as evidence for the health of its apparent sender.
    fn collect_evidence(&mut self, now: Instant, from: Endpoint, bytes: &[u8], reason: DropReason) {
        if reason == DropReason::UnknownIndex {
            // The port must match too, because other machines may share the peer's NAT address.
            if let Some(peer) = self.peer_at(from.address)
                && peer.path().has_endpoint(from.address)
            {
                peer.unknown_session_used(now);
            }
            return;
        }
        let index_owner =
            message::sender_index(bytes).and_then(|index| self.peers.id_of_receiver(index).ok());
        let (peer, trouble) = match (reason, index_owner) {
            // One of our own initiations has come back.
            (DropReason::InvalidMac, Some(id)) => (self.peers.get_mut(id), Trouble::LeadsHere),
            (DropReason::InvalidMac, None) if !self.is_key_changing => {
                (self.peer_at(from.address), Trouble::OurKeyChanged)
            }
            _ => return,
        };
        if let Some(peer) = peer {
            peer.record_evidence(now, trouble);
        }
    }

    /// Returns the peer whose endpoint is `address`, or else a peer with the same IP address.
    fn peer_at(&mut self, address: SocketAddr) -> Option<&mut Peer> {
        let is_exact = |peer: &Peer| peer.path().address() == Some(address);
        let peers = self.peers.iter().filter(|(_, peer)| peer.path().has_ip(address.ip()));
        let (id, _) = peers.max_by_key(|(_, peer)| is_exact(peer))?;
        self.peers.get_mut(id)
    }

    // Time.

    /// Checks whether the system clock has jumped ahead. Call this before packets are sealed.
    ///
    /// After a jump, every session ends, and gossip waits for a new session. The reason is that a
    /// virtual machine may have resumed from a memory snapshot, and would reuse the nonces of its
    /// old sessions. The new handshakes carry the corrected time.
    pub fn handle_clock(&mut self, now: Instant, wall: SystemTime) {
        if self.clock.was_set_ahead(now, wall) {
            debug!("the system clock was set ahead: starting new sessions");
            for id in self.peers.ids() {
                let was_active = self.peers.get(id).is_some_and(|peer| peer.is_active(now));
                self.renew_sessions(now, id);
                if was_active {
                    self.start_handshake(now, id);
                }
            }
        }
    }

    /// Runs the timers that are due.
    pub fn handle_timeout(&mut self, now: Instant) {
        if self.next_peer_timeout.is_some_and(|due| due <= now) {
            self.reset_connections(now);
            self.next_peer_timeout = None;
            self.with_each_peer(now, Peer::handle_timeout);
        }
        if self.member.deadline().is_some_and(|deadline| deadline <= now) {
            // Send the leave again before the held packets, in case its first copy was lost.
            self.send_leaves(now);
            for (offload, headers, packet) in self.member.release() {
                self.handle_tun(now, &offload, &headers, &packet);
            }
        }
    }

    /// Returns the time of the next [`Device::handle_timeout`].
    pub fn next_timeout(&self) -> Option<Instant> {
        self.next_peer_timeout.into_iter().chain(self.member.deadline()).min()
    }

    /// Recomputes [`Device::next_timeout`] from the timers of all peers.
    ///
    /// Without this call, the cached timeout may belong to a canceled timer, and cause a needless
    /// wakeup.
    pub(crate) fn refresh_timeout(&mut self, now: Instant) {
        self.next_peer_timeout =
            self.peers.iter().filter_map(|(_, peer)| peer.next_timeout(now)).min();
    }

    // Output, and failures to send it.

    /// Returns the next datagrams to send, and their peer. The peer is `None` for a cookie reply.
    pub fn poll_transmit(&mut self) -> Option<(Option<PeerId>, Transmit<'_>)> {
        self.datagrams.pop()
    }

    /// Returns true if the datagrams of the next [`Device::poll_transmit`] include gossip.
    pub(crate) fn is_gossip_next(&self) -> bool {
        self.datagrams.is_gossip_next()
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

    /// Records that the host had no route for a datagram.
    #[cold]
    pub fn no_route(&mut self, peer: Option<PeerId>) {
        if let Some(peer) = peer.and_then(|id| self.peers.get_mut(id)) {
            peer.path_mut().no_route();
        }
    }

    /// Lets the kernel choose a new source address for a peer, because this host no longer has the
    /// previous source address.
    #[cold]
    pub fn source_gone(&mut self, peer: Option<PeerId>) {
        if let Some(peer) = peer.and_then(|id| self.peers.get_mut(id)) {
            peer.path_mut().forget_source();
        }
    }

    /// Counts packets that the packet loop has dropped.
    pub fn dropped(&mut self, reason: DropReason, packets: usize) {
        self.drops.add(reason, packets);
    }

    // Settings of the device.

    /// Replaces the private key. Every session ends.
    pub fn set_private_key(&mut self, now: Instant, key: Option<PrivateKey>) {
        if self.private_key == key {
            return;
        }
        self.identity = key.as_ref().map(Identity::new);
        self.private_key = key;
        // Remove any peer that has our new public key, because the device cannot be its own peer.
        if let Some(own) = self.identity.as_ref().map(|identity| identity.public_key()) {
            self.remove_peer(&own);
        }
        for id in self.peers.ids() {
            self.renew_sessions(now, id);
            self.start_handshake(now, id);
        }
    }

    /// Records that our key is being rotated, so that handshakes for our other key raise no
    /// warning.
    pub fn set_key_changing(&mut self) {
        self.is_key_changing = true;
    }

    /// Sets the overlay addresses of this host.
    pub fn set_own_addresses(&mut self, addresses: Vec<IpAddr>) {
        self.own_addresses = addresses;
    }

    /// Sets the MTU of the overlay, which limits the padding of packets.
    pub fn set_mtu(&mut self, mtu: u16) {
        self.mtu = mtu.into();
    }

    /// Sets which kinds of packets [`Device::poll_packet`] may coalesce. By default, it coalesces
    /// none.
    pub fn set_offload(&mut self, offload: Offload) {
        self.packets.set_offload(offload);
    }

    /// Sets whether this host has a network. While it is offline, a peer's silence is attributed to
    /// this host.
    pub fn set_online(&mut self, is_online: bool) {
        self.is_online = is_online;
    }

    /// Sets the port of new UDP sockets; `None` if the sockets were closed. Pending handshakes are
    /// retried at once.
    pub fn set_underlay(&mut self, now: Instant, port: Option<u16>) {
        self.listen_port = port;
        for id in self.peers.ids() {
            self.with_peer(now, id, |peer, _| peer.sockets_changed(now, port.is_some()));
            self.start_handshake(now, id);
        }
    }

    // Settings of a peer.

    /// Adds a peer, or replaces its preshared key. The peer's sessions end if the preshared key
    /// changes.
    pub fn set_peer(&mut self, now: Instant, key: PublicKey, preshared_key: Option<PresharedKey>) {
        if self.identity.as_ref().is_some_and(|identity| identity.public_key() == key) {
            return;
        }
        let id = self.peers.get_or_insert(key, || Peer::new(key, now, self.gossip.as_ref()));
        let Some(peer) = self.peers.get_mut(id) else { return };
        let must_renew = peer.set_preshared_key(preshared_key);
        if must_renew {
            self.renew_sessions(now, id);
            self.start_handshake(now, id);
        }
    }

    /// Adds a second key that a peer may use during a key rotation.
    pub fn add_key(&mut self, now: Instant, peer: &PublicKey, key: PublicKey) {
        if let Some(id) = self.peers.id_of(peer)
            && self.peers.add_key(id, key)
        {
            self.renew_sessions(now, id);
            self.start_handshake(now, id);
        }
    }

    /// Adds a second preshared key that a peer may use during a rotation; `None` stands for no key.
    ///
    /// A peer has only one standby key, so this replaces a second public key from
    /// [`Device::add_key`]. [`Device::set_peer`] removes the second preshared key again.
    pub fn add_preshared_key(&mut self, now: Instant, peer: &PublicKey, key: Option<PresharedKey>) {
        if let Some(id) = self.peers.id_of(peer)
            && let Some(peer) = self.peers.get_mut(id)
        {
            peer.set_second_preshared_key(key);
            self.renew_sessions(now, id);
            self.start_handshake(now, id);
        }
    }

    /// Returns the second preshared key of each peer that has one.
    pub(crate) fn second_preshared_keys(&self) -> Vec<(PublicKey, PresharedKey)> {
        let entry = |peer: &Peer| Some((peer.public_key(), peer.second_preshared_key()?.clone()));
        self.peers.iter().filter_map(|(_, peer)| entry(peer)).collect()
    }

    /// Returns true if there is a peer with this key.
    pub fn has_peer(&self, key: &PublicKey) -> bool {
        self.peers.id_of(key).is_some()
    }

    /// Removes the peer with this key, if there is one.
    pub fn remove_peer(&mut self, key: &PublicKey) {
        if let Some(id) = self.peers.id_of(key) {
            self.peers.remove(id);
            self.allowed_ips.clear(id);
            self.probes.remove(id);
        }
    }

    /// Removes every peer.
    pub fn remove_peers(&mut self) {
        let keys: Vec<_> = self.peers.iter().map(|(_, peer)| peer.public_key()).collect();
        for key in &keys {
            self.remove_peer(key);
        }
    }

    /// Sets the configured UDP addresses of a peer, in order of preference.
    pub fn set_endpoints(&mut self, now: Instant, key: &PublicKey, endpoints: Vec<SocketAddr>) {
        let candidate = |address| Candidate { address, origin: Origin::Configured };
        self.set_candidates(now, key, endpoints.into_iter().map(candidate).collect());
    }

    /// Sets the UDP addresses of a peer, each with its origin, in order of preference.
    pub fn set_candidates(&mut self, now: Instant, key: &PublicKey, candidates: Vec<Candidate>) {
        if let Some(id) = self.peers.id_of(key) {
            self.with_peer(now, id, |peer, _| peer.path_mut().set_candidates(candidates));
            self.start_handshake(now, id);
        }
    }

    /// Records that neither this host nor the peer has an endpoint, so that health can report it.
    pub fn set_no_endpoint(&mut self, key: &PublicKey) {
        if let Some(peer) = self.peers.id_of(key).and_then(|id| self.peers.get_mut(id)) {
            peer.path_mut().set_no_endpoint();
        }
    }

    /// Lets the kernel choose a new source address for a peer, after the route to that peer has
    /// moved to another uplink.
    pub fn change_source(&mut self, now: Instant, key: &PublicKey) {
        if let Some(id) = self.peers.id_of(key) {
            self.with_peer(now, id, Peer::change_source);
        }
    }

    /// Sets the seconds between persistent keepalives; 0 turns them off.
    pub fn set_persistent_keepalive(&mut self, now: Instant, key: &PublicKey, seconds: u16) {
        if let Some(id) = self.peers.id_of(key) {
            self.with_peer(now, id, |peer, _| peer.set_persistent_keepalive(now, seconds));
        }
    }

    /// Assigns a prefix to a peer. The previous owner loses it.
    pub fn add_allowed_ip(&mut self, key: &PublicKey, prefix: IpNet) {
        if let Some(id) = self.peers.id_of(key) {
            self.allowed_ips.insert(prefix, id);
        }
    }

    /// Removes a prefix of a peer.
    pub fn remove_allowed_ip(&mut self, key: &PublicKey, prefix: IpNet) {
        if let Some(id) = self.peers.id_of(key) {
            self.allowed_ips.remove(prefix, id);
        }
    }

    /// Removes all prefixes of a peer.
    pub fn clear_allowed_ips(&mut self, key: &PublicKey) {
        if let Some(id) = self.peers.id_of(key) {
            self.allowed_ips.clear(id);
        }
    }

    // TCP connections. path.rs decides which datagrams are sent over TCP.

    /// Sets the TCP endpoints of a peer, so that rejected handshakes from those addresses are
    /// attributed to the peer.
    pub(crate) fn set_tcp_endpoints(&mut self, key: &PublicKey, endpoints: Vec<SocketAddr>) {
        if let Some(peer) = self.peers.id_of(key).and_then(|id| self.peers.get_mut(id)) {
            peer.path_mut().set_tcp_endpoints(endpoints);
        }
    }

    /// Records whether this host had a route to any of the peer's TCP endpoints when it last dialed
    /// them.
    pub(crate) fn set_tcp_route(&mut self, key: &PublicKey, has_route: bool) {
        if let Some(peer) = self.peers.id_of(key).and_then(|id| self.peers.get_mut(id)) {
            peer.path_mut().set_tcp_route(has_route);
        }
    }

    /// Starts a handshake with a peer on a connection that this host has dialed.
    pub fn stream_dialed(&mut self, now: Instant, key: &PublicKey, connection: Endpoint) {
        if let Some(id) = self.peers.id_of(key) {
            self.with_peer(now, id, |peer, cx| peer.start_on_connection(cx, connection));
        }
    }

    /// Responds to the first datagram on an accepted connection, and returns its peer.
    ///
    /// Returns `None` if the datagram is not an authentic handshake initiation. The caller must
    /// then close the connection.
    pub fn stream_accepted(
        &mut self,
        now: Instant,
        connection: Endpoint,
        datagram: &[u8],
    ) -> Option<PublicKey> {
        if Message::parse(datagram) != Some(Message::Initiation) {
            return None;
        }
        self.receive_initiation(now, connection, datagram).unwrap_or_else(|reason| {
            self.drops.count(reason);
            self.collect_evidence(now, connection, datagram, reason);
            None
        })
    }

    /// Returns the peers without a TCP connection, and for how long each has lacked one.
    pub(crate) fn unconnected(&self, now: Instant) -> Vec<(PublicKey, Duration)> {
        let unconnected_for = |id| self.peers.get(id)?.unconnected_for(now);
        self.peers.keys().filter_map(|(key, id)| Some((*key, unconnected_for(id)?))).collect()
    }

    /// Returns true if there is a connection with the peer, in use or as a standby.
    pub fn has_stream(&self, key: &PublicKey) -> bool {
        let peer = self.peers.id_of(key).and_then(|id| self.peers.get(id));
        peer.is_some_and(|peer| peer.path().connection().is_some())
    }

    /// Returns true if the peer is up, and its UDP datagrams arrive.
    pub(crate) fn is_up_by_udp(&self, now: Instant, key: &PublicKey) -> bool {
        let peer = self.peers.id_of(key).and_then(|id| self.peers.get(id));
        peer.is_some_and(|peer| {
            peer.path().receives_udp(now) && peer.health(now).down_since.is_none()
        })
    }

    /// Returns the transports that do not reach a peer; `None` if there is no such peer.
    pub(crate) fn failing(&self, now: Instant, key: &PublicKey) -> Option<Failing> {
        Some(self.peers.get(self.peers.id_of(key)?)?.failing(now))
    }

    /// Handles a closed TCP connection.
    pub fn close_stream(&mut self, stream: Stream) {
        while let Some(peer) = self.stream_owner(stream).and_then(|id| self.peers.get_mut(id)) {
            peer.connection_closed();
        }
    }

    /// Handles a peer's report, sent over TCP, of whether it receives our UDP datagrams.
    ///
    /// Reports are not authenticated. An attacker who can inject one into the connection is on the
    /// path, and could drop all datagrams anyway.
    fn receive_report(&mut self, now: Instant, stream: Stream, receives_udp: bool) {
        if let Some(id) = self.stream_owner(stream) {
            self.with_peer(now, id, |peer, cx| peer.receive_report(cx, receives_udp));
        }
    }

    fn stream_owner(&self, stream: Stream) -> Option<PeerId> {
        self.peers.iter().find(|(_, peer)| peer.path().owns_stream(stream)).map(|(id, _)| id)
    }

    // Queries between peers.

    /// Sends a request to the peer `to`. If `about` is set, that peer forwards the request to the
    /// host `about`. Nothing is sent without a session.
    ///
    /// The response can have `max_len` bytes, or fewer if the MTU is too small. It arrives as
    /// [`Event::Answer`], if the peer responds within a second.
    pub fn send_request(
        &mut self,
        now: Instant,
        to: &PublicKey,
        about: Option<&PublicKey>,
        payload: &[u8],
        max_len: usize,
    ) {
        let Some(id) = self.peers.id_of(to) else { return };
        self.with_queries(now, |queries, cx| queries.request(cx, id, about, payload, max_len));
    }

    /// Responds to the request of [`Event::Question`] that has this number.
    pub fn send_response(&mut self, now: Instant, to: &PublicKey, number: u64, payload: &[u8]) {
        let Some(id) = self.peers.id_of(to) else { return };
        self.with_queries(now, |queries, _| queries.respond(id, number, payload));
    }

    #[cold]
    fn receive_query(&mut self, now: Instant, id: PeerId, headers: &Headers, packet: &[u8]) {
        match query::Message::parse(headers, packet) {
            Some(message) => {
                let incoming = Incoming { from: id, headers, message: &message };
                self.with_queries(now, |queries, cx| queries.receive(cx, incoming));
            }
            None => self.with_peer(now, id, |peer, _| peer.dropped(DropReason::MalformedInner)),
        }
    }

    /// Runs a method of [`Queries`], and sends the packet that it returns.
    fn with_queries(
        &mut self,
        now: Instant,
        run: impl FnOnce(&mut Queries, &mut query::Context<'_>) -> Option<Outgoing>,
    ) {
        let mut cx = query::Context {
            now,
            mtu: self.mtu,
            own_addresses: &self.own_addresses,
            peers: &self.peers,
            allowed_ips: &self.allowed_ips,
            events: &mut self.events,
            rng: &mut self.rng,
        };
        if let Some(Outgoing { to, mut packet }) = run(&mut self.queries, &mut cx) {
            packet.resize(message::padded_len(packet.len(), self.mtu), 0);
            self.with_peer(now, to, |peer, cx| peer.send_query(cx, &packet));
        }
    }

    // The local Alertmanager, and probes for host firewalls.

    /// Inspects an outgoing packet for firewall probes, the local member's name, and TCP
    /// connections that may need a reset.
    ///
    /// Returns `None` if the packet must not be sent now: it belongs to a probe, or is held back
    /// until the peers have received the leave message for the previous Alertmanager.
    #[inline(always)]
    fn inspect_outgoing(
        &mut self,
        now: Instant,
        id: PeerId,
        offload: &VnetHeader,
        headers: &Headers,
        packet: &[u8],
    ) -> Option<GossipRole> {
        let mut ports = self.gossip.iter().flat_map(|gossip| &gossip.ports);
        let is_gossip = ports.any(|port| headers.may_be_udp_to(*port));
        let step = self.gossip_port().and_then(|port| TcpHandshakeStep::of(headers, packet, port));
        if is_gossip && self.probes.intercept_egress(id, headers) {
            return None;
        }
        if step.is_some() && self.probes.intercept_ingress(id, headers, packet, &mut self.packets) {
            return None;
        }
        let step = step.filter(|step| self.is_between_members(id, headers.source, *step));
        self.has_dialed |= matches!(step, Some(TcpHandshakeStep::Syn(_)));
        if is_gossip && headers.ports.map(|(source, _)| source) == self.gossip_port() {
            self.member.datagram_sent(now, headers.payload(packet));
            self.probes.gossip_sent(id);
        }
        if let Some(port) = self.gossip_port()
            && headers.protocol == ip::TCP
        {
            match self.member.segment_sent(now, port, offload, headers, packet) {
                SegmentVerdict::Pass => {}
                SegmentVerdict::BeginsState => {
                    self.state_exchange_started(id, (headers.destination, port).into())
                }
                SegmentVerdict::Held => return None,
                SegmentVerdict::HeldForLeave => {
                    self.send_leaves(now);
                    return None;
                }
            }
            if headers.ports.is_some_and(|(_, destination)| destination == port) {
                self.track_connection(now, id, headers, packet);
            }
        }
        Some(GossipRole { is_gossip, step })
    }

    /// Returns true if a segment of a TCP handshake goes from our overlay address to the peer
    /// itself.
    ///
    /// Only those handshakes are tracked, because others can fail without any firewall or outage:
    /// the peer silently drops packets from other sources, and a host in a subnet behind the peer
    /// may be switched off.
    fn is_between_members(&self, id: PeerId, source: IpAddr, step: TcpHandshakeStep) -> bool {
        let is_peer = |address| self.allowed_ips.of(id).contains(&IpNet::from(address));
        (self.own_addresses.is_empty() || self.own_addresses.contains(&source))
            && !matches!(step, TcpHandshakeStep::Syn(address) if !is_peer(address))
    }

    /// Tracks a TCP segment to a peer's gossip port, so that a stuck connection attempt can be
    /// aborted.
    fn track_connection(&mut self, now: Instant, id: PeerId, headers: &Headers, packet: &[u8]) {
        if self.is_between_members(id, headers.source, TcpHandshakeStep::Syn(headers.destination))
            && let Some(segment) = Segment::of(headers, packet)
            && let Some(peer) = self.peers.get_mut(id)
        {
            peer.resets_mut().segment_sent(now, segment);
        }
    }

    /// Aborts Alertmanager's connection attempts to each unreachable peer whose deadline has
    /// passed.
    fn reset_connections(&mut self, now: Instant) {
        for id in self.peers.ids() {
            let deadline = self.peers.get(id).and_then(|peer| peer.reset_deadline(now));
            if deadline.is_some_and(|deadline| deadline <= now) {
                let others = self.member.peers().filter(|other| *other != id);
                let others = others.filter_map(|other| Some(self.peers.get(other)?.link(now)));
                let cluster = resets::Cluster {
                    others: others.collect(),
                    exchanges_frequently: self.member.exchanges_frequently(now, id),
                };
                self.with_peer(now, id, |peer, cx| peer.reset_connections(cx, &cluster));
            }
        }
    }

    /// Handles the start of a state exchange with a member.
    ///
    /// The full state supersedes acknowledged gossip, which therefore need not be resent.
    #[cold]
    fn state_exchange_started(&mut self, id: PeerId, member: SocketAddr) {
        if let Some(peer) = self.peers.get_mut(id) {
            peer.resend_mut().forget_sent(member);
        }
    }

    /// Records that the local Alertmanager started `ago` before `now`, and is joining its peers.
    pub(crate) fn begin_join(&mut self, now: Instant, ago: Duration) {
        let started = now.checked_sub(ago).unwrap_or(now);
        self.with_each_peer(now, |peer, _| peer.resets_mut().begin_join(started));
    }

    /// Returns true if the local Alertmanager has begun a connection to a peer since the last call.
    pub(crate) fn take_dialed(&mut self) -> bool {
        std::mem::take(&mut self.has_dialed)
    }

    /// Sets whether the peers are told when the local Alertmanager has gone.
    pub(crate) fn set_sends_leave(&mut self, sends_leave: bool) {
        self.member.set_enabled(sends_leave);
    }

    /// Sends leave messages, because no process had the gossip port open at the time `observed`.
    ///
    /// Call this after every check that finds the port closed, so that lost messages are repeated.
    pub(crate) fn gossip_port_closed(&mut self, now: Instant, observed: Instant) {
        if self.member.port_closed(observed) {
            self.send_leaves(now);
        }
    }

    /// Sends the local Alertmanager's leave messages to each member that may not have received
    /// them.
    ///
    /// The messages bypass the resend buffer: by the time of a resend, a new Alertmanager may use
    /// the same member name, and the leave would declare it dead.
    #[cold]
    fn send_leaves(&mut self, now: Instant) {
        let Some(port) = self.gossip_port() else { return };
        for (id, mut packet) in self.member.leaves(port) {
            if self.member.is_leave_due(now, self.peers.get(id).and_then(Peer::up_since)) {
                packet.resize(message::padded_len(packet.len(), self.mtu), 0);
                self.with_peer(now, id, |peer, cx| _ = peer.send_gossip(cx, &packet));
            }
        }
    }

    /// Returns the gossip that peers may have missed, for [`Device::restore_gossip`] on the next
    /// device.
    pub fn pending_gossip(&self, now: Instant) -> Vec<PendingGossip> {
        self.gossip_where(now, |_| true)
    }

    /// Like [`Device::pending_gossip`], but only for peers that are known to have missed gossip.
    /// Without an outage, the result is empty.
    pub(crate) fn lost_gossip(&self, now: Instant) -> Vec<PendingGossip> {
        self.gossip_where(now, |peer| peer.resend().has_lost(now))
    }

    fn gossip_where(&self, now: Instant, is_wanted: impl Fn(&Peer) -> bool) -> Vec<PendingGossip> {
        let pending =
            self.peers.iter().filter(|(_, peer)| is_wanted(peer)).flat_map(|(_, peer)| {
                peer.resend().recent().map(move |(created, packet)| PendingGossip {
                    peer: peer.public_key(),
                    age: now.saturating_duration_since(created),
                    packet: packet.to_vec(),
                })
            });
        pending.collect()
    }

    /// Takes over a gossip packet from a previous device. Drops the packet if its peer was removed,
    /// or no longer owns the packet's destination address.
    pub fn restore_gossip(&mut self, now: Instant, gossip: PendingGossip) {
        let owner = Headers::of(&gossip.packet)
            .and_then(|headers| self.allowed_ips.route(headers.destination));
        let id = self.peers.id_of(&gossip.peer).filter(|id| owner == Some(*id));
        if let Some(peer) = id.and_then(|id| self.peers.get_mut(id))
            && let Some(created) = now.checked_sub(gossip.age)
        {
            peer.restore_gossip(created, gossip.packet);
        }
    }

    /// Sets the overlay addresses at which the Alertmanagers of a peer and of this host listen.
    pub fn set_members(&mut self, key: &PublicKey, peer: IpAddr, own: IpAddr) {
        if let Some(id) = self.peers.id_of(key) {
            self.probes.set_members(id, peer, own);
            self.member.set_members(id, peer, own);
        }
    }

    /// Disables firewall detection for a peer that does not take part in gossip.
    pub fn ignore_connections(&mut self, key: &PublicKey) {
        if let Some(id) = self.peers.id_of(key) {
            self.probes.ignore(id);
        }
    }

    /// Sends ingress probes to the local gossip port, if they are due.
    ///
    /// `can_respond` is called with the overlay addresses of a peer and of this host. It must
    /// return false if the kernel's response would miss the interface for a reason other than a
    /// firewall, such as a wrong route. In that case, no probe is sent for the peer.
    pub fn probe_ingress(&mut self, now: Instant, can_respond: impl Fn(IpAddr, IpAddr) -> bool) {
        self.probes.set_can_respond(can_respond);
        self.probe_ingress_again(now);
    }

    /// Like [`Device::probe_ingress`], but reuses the results of `can_respond` from the last call
    /// of that method.
    pub(crate) fn probe_ingress_again(&mut self, now: Instant) {
        if let Some(port) = self.gossip_port() {
            self.probes.poll_ingress(now, port, &mut self.rng, &mut self.packets);
        }
    }

    /// Expects an egress probe to each of these peers: a datagram that the caller sends from `port`
    /// to the peer's gossip port.
    ///
    /// The device consumes each probe, so none reaches a peer. Call this once for each IP version.
    pub fn begin_egress_probe(&mut self, port: u16, is_ipv4: bool, peers: &[PublicKey]) {
        let peers = peers.iter().filter_map(|key| self.peers.id_of(key));
        self.probes.begin_egress(port, is_ipv4, peers);
    }

    /// Cancels an egress probe whose sending failed for a reason other than a firewall.
    pub fn cancel_egress_probe(&mut self, key: &PublicKey) {
        if let Some(id) = self.peers.id_of(key) {
            self.probes.end_egress(id);
        }
    }

    /// Retransmits the last SYN to each peer whose firewall drops our SYNs.
    pub fn retransmit_lost_syns(&mut self, now: Instant) {
        self.with_each_peer(now, |peer, cx| {
            if let Some(syn) = cx.probes.lost_syn(now, cx.id, peer.last_heard()) {
                peer.send_data(cx, &syn);
            }
        });
    }

    // State, for `hushwire status`, `wg` and the metrics.

    /// Returns the current state of the device.
    pub fn snapshot(&self, now: Instant) -> Snapshot {
        let peers = self.peers.iter().map(|(id, peer)| {
            peer.snapshot(now, self.health_of(now, id, peer).into(), self.allowed_ips.of(id))
        });
        Snapshot {
            private_key: self.private_key.clone(),
            drops: self.drops.clone(),
            gossip_port: self.gossip_port_state(),
            peers: peers.collect(),
        }
    }

    /// Returns the UDP endpoint of each peer that has one.
    pub fn endpoints(&self) -> Vec<(PublicKey, Endpoint)> {
        let endpoint = |peer: &Peer| Some((peer.public_key(), peer.path().udp_endpoint()?));
        self.peers.iter().filter_map(|(_, peer)| endpoint(peer)).collect()
    }

    /// Returns the health of each peer.
    pub fn health(&self, now: Instant) -> Vec<(PublicKey, Health)> {
        self.conditions(now).into_iter().map(|(key, condition)| (key, condition.into())).collect()
    }

    /// Returns the condition of each peer.
    pub(crate) fn conditions(&self, now: Instant) -> Vec<(PublicKey, Condition)> {
        let peers = self.peers.iter();
        peers.map(|(id, peer)| (peer.public_key(), self.health_of(now, id, peer))).collect()
    }

    /// Returns true if nothing needs attention.
    ///
    /// All peers are then up, none has a symptom or lost gossip, and no ingress probe is undecided.
    pub(crate) fn is_calm(&self, now: Instant) -> bool {
        let is_healthy = |(id, peer): (PeerId, &Peer)| {
            let Condition { down_since, symptom } = self.health_of(now, id, peer);
            down_since.is_none() && symptom.is_none() && !peer.resend().has_lost(now)
        };
        !self.probes.is_undecided() && self.peers.iter().all(is_healthy)
    }

    fn health_of(&self, now: Instant, id: PeerId, peer: &Peer) -> Condition {
        let health = peer.health(now);
        let observed = match health.down_since {
            None => self.probes.trouble(now, id, peer.last_heard()),
            // The peer's initiations arrive, so this host has a network.
            Some(_) if health.has(Cause::OneDirection) => None,
            Some(_) => (!self.is_online).then_some(Trouble::NoRoute.into()),
        };
        Condition { symptom: Symptom::most_significant([health.symptom, observed]), ..health }
    }

    /// Returns the state of the local gossip port, as the ingress probes have found it.
    ///
    /// A firewall may admit only some peers, so this is the most open result of any peer's probe.
    pub fn gossip_port_state(&self) -> GossipPort {
        self.probes.gossip_port()
    }

    /// Returns the cluster label of the local Alertmanager. The result is empty if the cluster has
    /// no label, or no gossip has been seen yet.
    pub(crate) fn label(&self) -> Vec<u8> {
        self.member.label().to_vec()
    }

    // Helpers.

    /// Returns the port to which Alertmanagers connect.
    fn gossip_port(&self) -> Option<u16> {
        self.gossip.as_ref()?.ports.first().copied()
    }

    /// Starts a handshake with a peer that has no session, if the device has sockets.
    fn start_handshake(&mut self, now: Instant, id: PeerId) {
        if self.listen_port.is_some() {
            self.with_peer(now, id, Peer::start);
        }
    }

    fn renew_sessions(&mut self, now: Instant, id: PeerId) {
        self.peers.renew_sessions(now, id, self.identity.as_deref(), &mut self.rng);
    }

    fn with_each_peer(&mut self, now: Instant, run: impl Fn(&mut Peer, &mut Context<'_>)) {
        for id in self.peers.ids() {
            self.with_peer(now, id, &run);
        }
    }

    /// Runs a method of a peer, and updates the time of the next timer.
    fn with_peer(
        &mut self,
        now: Instant,
        id: PeerId,
        run: impl FnOnce(&mut Peer, &mut Context<'_>),
    ) {
        let Some(peer) = self.peers.get_mut(id) else { return };
        let mut cx = Context {
            now,
            id,
            has_gossip: self.gossip.is_some(),
            identity: self.identity.as_ref(),
            allowed_ips: &self.allowed_ips,
            datagrams: &mut self.datagrams,
            packets: &mut self.packets,
            events: &mut self.events,
            probes: &mut self.probes,
            member: &mut self.member,
            rng: &mut self.rng,
        };
        run(peer, &mut cx);
        self.next_peer_timeout =
            self.next_peer_timeout.into_iter().chain(peer.next_timeout(now)).min();
    }
}

#[cold]
fn count_drop(peer: &mut Peer, reason: DropReason) {
    debug!(peer = %peer.public_key(), reason = reason.label(), "datagram dropped");
    peer.dropped(reason);
}
