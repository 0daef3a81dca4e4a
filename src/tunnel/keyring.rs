//! The keys of one peer, and the sessions under each.
//!
//! During a rotation, a peer has two public keys or two preshared keys. The key of the last
//! established session is the active key, and the other is the standby key. Paths, buffered gossip
//! and counters belong to the peer, and are the same for both keys.

use std::mem;
use std::time::Instant;

use super::keys::{PresharedKey, PublicKey};
use super::sessions::{Identity, Sessions};

/// One public key, with its sessions.
struct Slot {
    key: PublicKey,
    /// True if this slot uses [`Keyring::second_preshared_key`].
    uses_second_preshared_key: bool,
    /// `None` while the device has no private key.
    sessions: Option<Sessions>,
    /// The last initiation that we responded to, and when.
    last_initiation: Option<(Instant, Vec<u8>)>,
}

impl Slot {
    fn new(key: PublicKey) -> Self {
        Self { key, uses_second_preshared_key: false, sessions: None, last_initiation: None }
    }
}

/// The active key of a peer, and its standby key during a rotation.
pub(super) struct Keyring {
    active: Slot,
    standby: Option<Slot>,
    /// True while the standby key is swapped in to handle one message. That key is swapped out
    /// again afterwards, unless that message establishes a session.
    is_swap_provisional: bool,
    preshared_key: Option<PresharedKey>,
    second_preshared_key: Option<PresharedKey>,
    /// The slot, identified by its [`Slot::uses_second_preshared_key`], whose preshared key failed
    /// to authenticate the last handshake response.
    mismatched_slot: Option<bool>,
}

impl Keyring {
    pub(super) fn new(key: PublicKey) -> Self {
        Self {
            active: Slot::new(key),
            standby: None,
            is_swap_provisional: false,
            preshared_key: None,
            second_preshared_key: None,
            mismatched_slot: None,
        }
    }

    /// Sets the only preshared key. Returns true if [`Self::renew`] is needed.
    pub(super) fn set_preshared_key(&mut self, key: Option<PresharedKey>) -> bool {
        let is_stale = self.active.sessions.is_none() || self.preshared_key != key;
        self.preshared_key = key;
        if !self.has_two_preshared_keys() {
            return is_stale;
        }
        self.standby = None;
        self.second_preshared_key = None;
        self.active.uses_second_preshared_key = false;
        true
    }

    /// Sets a second preshared key that the peer may use; `None` stands for no key. Call
    /// [`Self::renew`] next.
    pub(super) fn set_second_preshared_key(&mut self, key: Option<PresharedKey>) {
        self.active.uses_second_preshared_key = false;
        self.standby = Some(Slot { uses_second_preshared_key: true, ..Slot::new(self.active.key) });
        self.second_preshared_key = key;
    }

    /// Sets the second key that the peer may use. Call [`Self::renew`] next.
    pub(super) fn set_standby(&mut self, key: PublicKey) {
        self.standby = Some(Slot::new(key));
    }

    /// Replaces all sessions. `allocate` returns unused upper 24 bits for receiver indices.
    ///
    /// There are no sessions without a private key, or for a public key of low order (kernel:
    /// noise.c, `wg_noise_precompute_static_static`).
    pub(super) fn renew(
        &mut self,
        now: Instant,
        identity: Option<&Identity>,
        mut allocate: impl FnMut() -> u32,
    ) {
        for slot in std::iter::once(&mut self.active).chain(&mut self.standby) {
            let preshared_key = if slot.uses_second_preshared_key {
                self.second_preshared_key.as_ref()
            } else {
                self.preshared_key.as_ref()
            };
            slot.sessions = identity.filter(|_| !slot.key.is_low_order()).map(|identity| {
                let mut sessions =
                    Sessions::new(identity, &slot.key, preshared_key, allocate(), now);
                if let Some((_, initiation)) = &slot.last_initiation {
                    sessions.restore_replay_protection(initiation);
                }
                sessions
            });
        }
    }

    /// Discards expired sessions. Returns true if a session or an initiation is left.
    pub(super) fn expire(&mut self, now: Instant) -> bool {
        let mut any_left = false;
        for slot in std::iter::once(&mut self.active).chain(&mut self.standby) {
            if let Some(sessions) = &mut slot.sessions {
                any_left |= sessions.expire(now);
            }
        }
        any_left
    }

    /// Makes the standby key active until [`Self::revert`].
    pub(super) fn try_standby(&mut self) {
        self.swap();
    }

    /// Keeps the active key, because a session under it was established.
    ///
    /// An initiation or a late packet does not confirm a key, because anyone can replay an old
    /// datagram.
    pub(super) fn confirm(&mut self) {
        self.is_swap_provisional = false;
        self.mismatched_slot = None;
    }

    /// Records a handshake response that fails to authenticate under the active preshared key.
    pub(super) fn note_mismatch(&mut self) {
        self.mismatched_slot = Some(self.active.uses_second_preshared_key);
    }

    /// Returns true if the last response showed that the peer does not have the active preshared
    /// key.
    pub(super) fn is_mismatched(&self) -> bool {
        self.mismatched_slot == Some(self.active.uses_second_preshared_key)
    }

    /// Undoes [`Self::try_standby`], unless the key was confirmed meanwhile.
    pub(super) fn revert(&mut self) {
        if self.is_swap_provisional {
            self.swap();
        }
    }

    fn swap(&mut self) {
        if let Some(standby) = &mut self.standby {
            mem::swap(&mut self.active, standby);
            self.is_swap_provisional = !self.is_swap_provisional;
        }
    }

    pub(super) fn has_two_public_keys(&self) -> bool {
        self.standby.as_ref().is_some_and(|standby| standby.key != self.active.key)
    }

    pub(super) fn has_two_preshared_keys(&self) -> bool {
        self.standby.as_ref().is_some_and(|standby| {
            standby.uses_second_preshared_key != self.active.uses_second_preshared_key
        })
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

    /// Returns the first preshared key, even while the second one is active.
    pub(super) fn preshared_key(&self) -> Option<&PresharedKey> {
        self.preshared_key.as_ref()
    }

    /// Returns the second preshared key of a rotation, if there is one.
    pub(super) fn second_preshared_key(&self) -> Option<&PresharedKey> {
        self.second_preshared_key.as_ref()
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
