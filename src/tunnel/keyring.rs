//! The keys of one peer, and the sessions under each.
//!
//! During a key rotation a peer has two public keys. The active one is that under which a session was last established.
//! Paths, buffered gossip and counters belong to the peer, and are the same for both.

use std::mem;
use std::time::Instant;

use super::keys::{PresharedKey, PublicKey};
use super::sessions::{Identity, Sessions};

/// One public key, with its sessions.
struct Slot {
    key: PublicKey,
    /// `None` while the device has no private key.
    sessions: Option<Sessions>,
    /// The last initiation that we responded to, and when.
    last_initiation: Option<(Instant, Vec<u8>)>,
}

impl Slot {
    fn new(key: PublicKey) -> Self {
        Self { key, sessions: None, last_initiation: None }
    }
}

/// The active key of a peer, and its standby key during a rotation.
pub(super) struct Keyring {
    active: Slot,
    standby: Option<Slot>,
    /// True while the standby key is active for one message, and no session has resulted from it.
    is_provisional: bool,
    preshared_key: Option<PresharedKey>,
}

impl Keyring {
    pub(super) fn new(key: PublicKey) -> Self {
        Self { active: Slot::new(key), standby: None, is_provisional: false, preshared_key: None }
    }

    /// Sets the preshared key. Returns true if [`Self::renew`] is needed.
    pub(super) fn set_preshared_key(&mut self, key: Option<PresharedKey>) -> bool {
        let is_stale = self.active.sessions.is_none() || self.preshared_key != key;
        self.preshared_key = key;
        is_stale
    }

    /// Sets the second key that the peer may use. Call [`Self::renew`] next.
    pub(super) fn set_standby(&mut self, key: PublicKey) {
        self.standby = Some(Slot::new(key));
    }

    /// Replaces all sessions. `allocate` returns an unused upper part for receiver indices.
    ///
    /// There are no sessions without a private key, or for a public key of low order (kernel: noise.c,
    /// `wg_noise_precompute_static_static`).
    pub(super) fn renew(
        &mut self,
        now: Instant,
        identity: Option<&Identity>,
        mut allocate: impl FnMut() -> u32,
    ) {
        let preshared_key = self.preshared_key.as_ref();
        for slot in std::iter::once(&mut self.active).chain(&mut self.standby) {
            slot.sessions = identity.filter(|_| !slot.key.is_low_order()).map(|identity| {
                let mut sessions =
                    Sessions::new(identity, &slot.key, preshared_key, allocate(), now);
                if let Some((_, initiation)) = &slot.last_initiation {
                    sessions.refuse_older_than(initiation);
                }
                sessions
            });
        }
    }

    /// Wipes the keys of expired sessions. Returns true if a session or an initiation is left.
    pub(super) fn expire(&mut self, now: Instant) -> bool {
        let mut any_left = false;
        for slot in std::iter::once(&mut self.active).chain(&mut self.standby) {
            any_left |= slot.sessions.as_mut().is_some_and(|sessions| sessions.expire(now));
        }
        any_left
    }

    /// Makes the standby key active until [`Self::revert`].
    pub(super) fn try_standby(&mut self) {
        self.swap();
    }

    /// Keeps the active key, because a session under it was established.
    ///
    /// An initiation or a late packet is not enough: anyone can replay an old one.
    pub(super) fn confirm(&mut self) {
        self.is_provisional = false;
    }

    /// Undoes [`Self::try_standby`], unless the key was confirmed meanwhile.
    pub(super) fn revert(&mut self) {
        if self.is_provisional {
            self.swap();
        }
    }

    fn swap(&mut self) {
        if let Some(standby) = &mut self.standby {
            mem::swap(&mut self.active, standby);
            self.is_provisional = !self.is_provisional;
        }
    }

    pub(super) fn has_standby(&self) -> bool {
        self.standby.is_some()
    }

    /// Returns true if this receiver index belongs to a session under the standby key.
    pub(super) fn is_standby_index(&self, index: u32) -> bool {
        let sessions = self.standby.as_ref().and_then(|slot| slot.sessions.as_ref());
        sessions.is_some_and(|sessions| sessions.has_receiver(index))
    }

    /// Returns the active public key.
    pub(super) fn key(&self) -> &PublicKey {
        &self.active.key
    }

    pub(super) fn preshared_key(&self) -> Option<&PresharedKey> {
        self.preshared_key.as_ref()
    }

    /// Returns the sessions under the active key.
    pub(super) fn sessions(&self) -> Option<&Sessions> {
        self.active.sessions.as_ref()
    }

    pub(super) fn sessions_mut(&mut self) -> Option<&mut Sessions> {
        self.active.sessions.as_mut()
    }

    /// Returns the last initiation under the active key that we responded to, and when.
    pub(super) fn last_initiation(&self) -> Option<(Instant, &[u8])> {
        self.active.last_initiation.as_ref().map(|(at, bytes)| (*at, bytes.as_slice()))
    }

    pub(super) fn set_last_initiation(&mut self, now: Instant, initiation: &[u8]) {
        self.active.last_initiation = Some((now, initiation.to_vec()));
    }
}
