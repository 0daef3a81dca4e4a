//! The device's work for the local Alertmanager: packet inspection, connection resets, leave
//! messages, and the handover of gossip to the next device.

use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use ipnet::IpNet;

use super::Device;
use crate::net::ip::{self, Headers};
use crate::net::offload::VnetHeader;
use crate::net::tcp::Segment;
use crate::tunnel::keys::PublicKey;
use crate::tunnel::leave::SegmentVerdict;
use crate::tunnel::peer::Peer;
use crate::tunnel::probe::TcpHandshakeStep;
use crate::tunnel::resend::PendingGossip;
use crate::tunnel::{PeerId, message, resets};

/// The role of a packet from the TUN in Alertmanager's cluster.
pub(super) struct GossipRole {
    /// True for a gossip datagram, which is kept for a resend.
    pub(super) is_gossip: bool,
    /// Set if the packet is part of a TCP handshake between two members.
    pub(super) step: Option<TcpHandshakeStep>,
}

impl Device {
    /// Inspects an outgoing packet for firewall probes, the local member's name, and TCP
    /// connections that may need a reset.
    ///
    /// Returns `None` if the packet must not be sent now: it belongs to a probe, or is held back
    /// until the peers have received the leave message for the previous Alertmanager.
    #[inline(always)]
    pub(super) fn inspect_outgoing(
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
            self.probes.gossip_sent(now, id);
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
    pub(super) fn reset_connections(&mut self, now: Instant) {
        for id in self.peers.ids() {
            let Some(peer) = self.peers.get(id) else { continue };
            if peer.reset_deadline(now).is_some_and(|deadline| deadline <= now) {
                let others = self.member.peers().filter(|other| *other != id);
                let others = others.filter_map(|other| Some(self.peers.get(other)?.link(now)));
                let cluster = resets::Cluster {
                    others: others.collect(),
                    // No exchange can renew the evidence during an outage, so it must not age.
                    exchanges_frequently: self.member.exchanges_frequently(peer.last_heard(), id),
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
    pub(super) fn send_leaves(&mut self, now: Instant) {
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
}
