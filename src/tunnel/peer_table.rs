//! The peers of a device, found by ID, public key or receiver index.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::time::Instant;

use super::PeerId;
use super::drops::DropReason;
use super::keys::PublicKey;
use super::peer::Peer;
use super::sessions::Identity;

/// The peers, in the order in which they were added.
#[derive(Default)]
pub(super) struct PeerTable {
    peers: BTreeMap<PeerId, Peer>,
    next_id: u32,
    /// A peer has two entries during a key rotation.
    by_key: HashMap<PublicKey, PeerId>,
    /// Maps the upper 24 bits of a receiver index to its peer. The lower 8 bits select the session.
    by_index: BTreeMap<u32, PeerId>,
}

impl PeerTable {
    /// Returns the ID of the peer with this key. If there is none, inserts the result of `create`.
    pub(super) fn get_or_insert(
        &mut self,
        key: PublicKey,
        create: impl FnOnce() -> Peer,
    ) -> PeerId {
        *self.by_key.entry(key).or_insert_with(|| {
            let id = PeerId(self.next_id);
            self.next_id += 1;
            self.peers.insert(id, create());
            id
        })
    }

    /// Gives a peer a second key. Returns false if that key is taken.
    pub(super) fn add_key(&mut self, id: PeerId, key: PublicKey) -> bool {
        if self.by_key.contains_key(&key) {
            return false;
        }
        let Some(peer) = self.peers.get_mut(&id) else {
            return false;
        };
        peer.set_standby_key(key);
        self.by_key.insert(key, id);
        true
    }

    pub(super) fn remove(&mut self, id: PeerId) {
        self.by_key.retain(|_, owner| *owner != id);
        self.by_index.retain(|_, owner| *owner != id);
        self.peers.remove(&id);
    }

    /// Ends the sessions of a peer, and gives it new receiver indices.
    pub(super) fn renew_sessions(
        &mut self,
        now: Instant,
        id: PeerId,
        identity: Option<&Identity>,
        rng: &mut fastrand::Rng,
    ) {
        self.by_index.retain(|_, owner| *owner != id);
        let Some(peer) = self.peers.get_mut(&id) else { return };
        peer.renew_sessions(now, identity, || {
            loop {
                let index = rng.u32(..1 << 24);
                if let Entry::Vacant(entry) = self.by_index.entry(index) {
                    entry.insert(id);
                    break index;
                }
            }
        });
    }

    pub(super) fn id_of(&self, key: &PublicKey) -> Option<PeerId> {
        self.by_key.get(key).copied()
    }

    /// Returns the peer that owns a receiver index.
    pub(super) fn id_of_receiver(&self, receiver: u32) -> Result<PeerId, DropReason> {
        self.by_index.get(&(receiver >> 8)).copied().ok_or(DropReason::UnknownIndex)
    }

    pub(super) fn get(&self, id: PeerId) -> Option<&Peer> {
        self.peers.get(&id)
    }

    pub(super) fn get_mut(&mut self, id: PeerId) -> Option<&mut Peer> {
        self.peers.get_mut(&id)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (PeerId, &Peer)> {
        self.peers.iter().map(|(id, peer)| (*id, peer))
    }

    /// Returns every public key with its peer.
    pub(super) fn keys(&self) -> impl Iterator<Item = (&PublicKey, PeerId)> {
        self.by_key.iter().map(|(key, id)| (key, *id))
    }

    pub(super) fn ids(&self) -> Vec<PeerId> {
        self.peers.keys().copied().collect()
    }
}
