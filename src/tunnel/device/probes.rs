//! Finds host firewalls that drop gossip on its way into the tunnel or out of it. connections.rs and way_in.rs have the signs.

use std::net::IpAddr;
use std::time::Instant;

use super::Device;
use crate::net::ip::Headers;
use crate::net::tcp::{ACK, RST, SYN, Segment};
use crate::tunnel::PeerId;
use crate::tunnel::keys::PublicKey;
use crate::tunnel::peer::{Peer, deliver};
use crate::tunnel::probe::ingress::{GossipPort, Test};

impl Device {
    /// Sets the overlay addresses of this machine.
    pub fn set_own_addresses(&mut self, addresses: Vec<IpAddr>) {
        self.own_addresses = addresses;
    }

    /// Returns true if a packet is from the overlay address of this machine. A connection that began before the interface had
    /// it comes from another one, and the peer drops that without an answer.
    pub(super) fn is_from_overlay(&self, source: IpAddr) -> bool {
        self.own_addresses.is_empty() || self.own_addresses.contains(&source)
    }

    /// Ignores lost connections with a peer, because there is no gossip with it.
    pub fn ignore_connections(&mut self, key: &PublicKey) {
        let id = self.by_key.get(key);
        if let Some(peer) = id.and_then(|id| self.peers.get_mut(id)) {
            peer.connections.ignore();
        }
    }

    /// Begins a test whether gossip to these peers reaches the tunnel. The caller sends a datagram from `port` to the gossip
    /// port of each, which the device does not pass on. IPv4 and IPv6 have a test each.
    pub fn begin_test(&mut self, port: u16, is_ipv4: bool, peers: &[PublicKey]) {
        let [v4, v6] = &mut self.test_ports;
        *(if is_ipv4 { v4 } else { v6 }) = port;
        let tested = self.peers.values_mut().filter(|peer| peers.contains(&peer.public_key));
        tested.for_each(|peer| peer.connections.test_begins());
    }

    /// Tries connections again that the firewall of a peer has dropped.
    pub fn repeat_lost_requests(&mut self, now: Instant) {
        self.ids().into_iter().for_each(|id| self.with_peer(now, id, Peer::repeat_lost_request));
    }

    /// Handles that a test could not be sent, for another reason than a firewall.
    pub fn cancel_test(&mut self, key: &PublicKey) {
        let id = self.by_key.get(key);
        if let Some(peer) = id.and_then(|id| self.peers.get_mut(id)) {
            peer.connections.test_ends();
        }
    }

    /// Sets the overlay addresses at which the Alertmanagers of a peer and of this machine listen.
    pub fn set_members(&mut self, key: &PublicKey, peer: IpAddr, own: IpAddr) {
        let id = self.by_key.get(key);
        if let Some(it) = id.and_then(|id| self.peers.get_mut(id)) {
            it.connections.way_in.members = Some((peer, own));
        }
    }

    /// Tests whether connections that come out of the tunnel reach this machine's gossip port, if it is time for that. Call
    /// this at least once a second.
    ///
    /// `can_answer` gets the overlay addresses of a peer and of this machine. It returns false if an answer cannot come through
    /// the interface, whatever a firewall does.
    pub fn test_way_in(&mut self, now: Instant, can_answer: impl Fn(IpAddr, IpAddr) -> bool) {
        let Some(port) = self.gossip_port() else { return };
        let mut is_uncertain = false;
        for Peer { connections, .. } in self.peers.values_mut() {
            if connections.way_in.members.is_some_and(|(peer, own)| !can_answer(peer, own)) {
                connections.cannot_answer();
            }
            is_uncertain |= connections.way_in.is_uncertain();
        }
        if !self.way_in.is_over(now, is_uncertain) {
            return;
        }
        let is_reliable = self.way_in.is_reliable();
        self.way_in = Test::begin(now, &mut self.rng);
        for Peer { connections, .. } in self.peers.values_mut() {
            let way_in = &mut connections.way_in;
            if way_in.members.is_some_and(|(peer, own)| can_answer(peer, own))
                && let Some(request) = way_in.request(&self.way_in, port, is_reliable)
            {
                deliver(&mut self.packets, &request);
            }
        }
    }

    /// Takes the answer to a test out of the packets from the TUN. Returns false for any other packet.
    pub(super) fn takes_answer(&mut self, id: PeerId, headers: &Headers, packet: &[u8]) -> bool {
        let Some(answer) = self.way_in.answer(headers, packet) else { return false };
        let Some(peer) = self.peers.get_mut(&id) else { return false };
        if answer.flags == SYN | ACK {
            peer.connections.way_in_answered(GossipPort::Open);
            // Alertmanager gets a connection only after another packet.
            let refusal = Segment {
                from: answer.to,
                to: answer.from,
                sequence: answer.acknowledged,
                acknowledged: 0,
                flags: RST,
            };
            refusal.to_packet().iter().for_each(|refusal| deliver(&mut self.packets, refusal));
        } else if answer.flags & RST != 0 {
            peer.connections.way_in_answered(GossipPort::Closed);
        }
        // Else a firewall rejects the request, which is then lost.
        true
    }

    /// Returns what the tests have found for any peer: a firewall can let some of them in.
    pub fn gossip_port_state(&self) -> GossipPort {
        let found = self.peers.values().map(|peer| peer.connections.gossip_port());
        found.max().unwrap_or_default()
    }
}
