//! The settings of a device, as the configuration and `wg` change them: its key, its peers and its sockets.

use std::net::SocketAddr;
use std::time::Instant;

use ipnet::IpNet;

use super::Device;
use crate::net::offload::Offload;
use crate::tunnel::PeerId;
use crate::tunnel::key_rotation::OtherKey;
use crate::tunnel::keys::{PresharedKey, PrivateKey, PublicKey};
use crate::tunnel::peer::Peer;
use crate::tunnel::sessions::{Identity, Sessions};

impl Device {
    /// Replaces the private key. Every session ends.
    pub fn set_private_key(&mut self, now: Instant, key: Option<PrivateKey>) {
        if self.private_key == key {
            return;
        }
        self.identity = key.as_ref().map(Identity::new);
        self.private_key = key;
        // A peer with our own public key would be this device.
        if let Some(own) = self.identity.as_ref().map(|identity| identity.public_key()) {
            self.remove_peer(&own);
        }
        for id in self.ids() {
            self.renew_sessions(now, id);
            self.start(now, id);
        }
    }

    /// Adds a peer, or replaces its preshared key. The session ends if the key differs.
    pub fn set_peer(&mut self, now: Instant, key: PublicKey, preshared_key: Option<PresharedKey>) {
        if self.identity.as_ref().is_some_and(|identity| identity.public_key() == key) {
            return;
        }
        let id = *self.by_key.entry(key).or_insert_with(|| {
            let id = PeerId(self.next_id);
            self.next_id += 1;
            self.peers.insert(id, Peer::new(key, now, self.gossip.is_some()));
            id
        });
        let Some(peer) = self.peers.get_mut(&id) else { return };
        if peer.sessions.is_none() || peer.preshared_key != preshared_key {
            peer.preshared_key = preshared_key;
            self.renew_sessions(now, id);
            self.start(now, id);
        }
    }

    /// Adds a key that a peer may use instead of the one that it has.
    pub fn add_key(&mut self, now: Instant, peer: &PublicKey, key: PublicKey) {
        let Some(id) = self.by_key.get(peer).copied() else { return };
        if !self.by_key.contains_key(&key)
            && let Some(peer) = self.peers.get_mut(&id)
        {
            peer.other = Some(OtherKey::new(key));
            self.by_key.insert(key, id);
            self.renew_sessions(now, id);
            self.start(now, id);
        }
    }

    /// Sets that peers may still know another key of this machine, which explains handshakes for that one.
    pub fn set_key_changing(&mut self) {
        self.is_key_changing = true;
    }

    /// Returns true if there is a peer with this key.
    pub fn has_peer(&self, key: &PublicKey) -> bool {
        self.by_key.contains_key(key)
    }

    /// Removes the peer with this key, if there is one.
    pub fn remove_peer(&mut self, key: &PublicKey) {
        if let Some(id) = self.by_key.get(key).copied() {
            self.by_key.retain(|_, owner| *owner != id);
            self.by_index.retain(|_, owner| *owner != id);
            let peer = self.peers.remove(&id);
            peer.iter()
                .flat_map(|peer| &peer.allowed_ips)
                .for_each(|ip| self.allowed_ips.remove(ip));
        }
    }

    /// Removes every peer.
    pub fn remove_peers(&mut self) {
        let keys: Vec<_> = self.by_key.keys().copied().collect();
        keys.iter().for_each(|key| self.remove_peer(key));
    }

    /// Sets the addresses of a peer, which are tried in this order.
    pub fn set_endpoints(&mut self, now: Instant, key: &PublicKey, endpoints: Vec<SocketAddr>) {
        if let Some(id) = self.by_key.get(key).copied() {
            self.with_peer(now, id, |peer, _| peer.addresses.configure(endpoints));
            self.start(now, id);
        }
    }

    /// Sets the seconds between persistent keepalives; 0 turns them off.
    pub fn set_persistent_keepalive(&mut self, now: Instant, key: &PublicKey, seconds: u16) {
        if let Some(id) = self.by_key.get(key).copied() {
            self.with_peer(now, id, |peer, _| peer.timers.keepalive_changed(now, seconds));
        }
    }

    /// Gives a prefix to a peer. The previous owner loses it.
    pub fn add_allowed_ip(&mut self, key: &PublicKey, prefix: IpNet) {
        let Some(id) = self.by_key.get(key).copied() else { return };
        let prefix = prefix.trunc();
        let before = self.allowed_ips.insert(prefix, id);
        if let Some(peer) = before.and_then(|id| self.peers.get_mut(&id)) {
            peer.allowed_ips.retain(|ip| *ip != prefix);
        }
        if let Some(peer) = self.peers.get_mut(&id) {
            peer.allowed_ips.push(prefix);
        }
    }

    /// Removes a prefix of a peer.
    pub fn remove_allowed_ip(&mut self, key: &PublicKey, prefix: IpNet) {
        let peer = self.by_key.get(key).and_then(|id| self.peers.get_mut(id));
        for ip in peer
            .into_iter()
            .flat_map(|peer| peer.allowed_ips.extract_if(.., |ip| *ip == prefix.trunc()))
        {
            self.allowed_ips.remove(&ip);
        }
    }

    /// Removes all prefixes of a peer.
    pub fn clear_allowed_ips(&mut self, key: &PublicKey) {
        let peer = self.by_key.get(key).and_then(|id| self.peers.get_mut(id));
        for ip in peer.into_iter().flat_map(|peer| peer.allowed_ips.drain(..)) {
            self.allowed_ips.remove(&ip);
        }
    }

    /// Sets the MTU of the overlay, which limits the padding of packets.
    pub fn set_mtu(&mut self, mtu: u16) {
        self.mtu = mtu.into();
    }

    /// Sets which packets [`Device::poll_packet`] may join. The default is none.
    pub fn set_offload(&mut self, offload: Offload) {
        self.packets.set_offload(offload);
    }

    /// Sets whether this machine has a network. Without one, no peer is to blame for its silence.
    pub fn set_online(&mut self, is_online: bool) {
        self.is_online = is_online;
    }

    /// Announces new sockets on a port, or `None` if they were closed. Waiting handshakes are retried at once.
    ///
    /// New sockets may have other routes, so local addresses are chosen again (kernel: netlink.c, `set_port`).
    pub fn set_underlay(&mut self, now: Instant, port: Option<u16>) {
        self.is_open = port.is_some();
        self.listen_port = port.unwrap_or(0);
        for id in self.ids() {
            self.with_peer(now, id, |peer, cx| {
                peer.addresses.forget_source();
                if port.is_some() {
                    peer.timers.sockets_opened(cx.now);
                }
            });
            self.start(now, id);
        }
    }

    /// Starts a handshake with a peer that has no session, if the device has sockets.
    pub(super) fn start(&mut self, now: Instant, id: PeerId) {
        if self.is_open {
            self.with_peer(now, id, Peer::start);
        }
    }

    /// Gives a peer sessions under the present keys. There are none without a private key, or for a public key
    /// of low order (kernel: noise.c, `wg_noise_precompute_static_static`).
    pub(super) fn renew_sessions(&mut self, now: Instant, id: PeerId) {
        self.by_index.retain(|_, owner| *owner != id);
        let Some(peer) = self.peers.get_mut(&id) else { return };
        // After two exchanges, the same key is in use.
        for _ in 0..=usize::from(peer.other.is_some()) {
            let identity = self.identity.as_ref().filter(|_| !peer.key.is_low_order());
            let sessions = identity.map(|identity| {
                let index = loop {
                    let index = self.rng.u32(..1 << 24);
                    if !self.by_index.contains_key(&index) {
                        break index;
                    }
                };
                self.by_index.insert(index, id);
                let preshared_key = peer.preshared_key.as_ref();
                let mut sessions = Sessions::new(identity, &peer.key, preshared_key, index, now);
                if let Some((_, initiation)) = &peer.last_initiation {
                    sessions.refuse_older_than(initiation);
                }
                sessions
            });
            peer.set_sessions(sessions);
            peer.exchange_keys();
        }
    }
}
