//! A peer that may use two public keys: the one that it has, and the one that it is about to get.
//!
//! Each key has sessions of its own, and those in which the peer was heard last are in use. All the rest is the same for
//! both keys: the addresses, the gossip that waits, and the counters.

use std::mem;
use std::time::Instant;

use super::keys::PublicKey;
use super::peer::Peer;
use super::sessions::Sessions;

/// The key that is not in use.
pub(super) struct OtherKey {
    key: PublicKey,
    pub(super) sessions: Option<Sessions>,
    last_initiation: Option<(Instant, Vec<u8>)>,
}

impl OtherKey {
    pub(super) fn new(key: PublicKey) -> Self {
        Self { key, sessions: None, last_initiation: None }
    }
}

impl Peer {
    /// Puts the other key into use, if there is one.
    pub(super) fn exchange_keys(&mut self) {
        if let Some(other) = &mut self.other {
            mem::swap(&mut self.key, &mut other.key);
            mem::swap(&mut self.sessions, &mut other.sessions);
            mem::swap(&mut self.last_initiation, &mut other.last_initiation);
        }
    }

    /// Runs a method for the sender of an initiation.
    pub(super) fn with_key<T>(&mut self, key: &PublicKey, run: impl FnOnce(&mut Self) -> T) -> T {
        if self.key == *key { run(self) } else { self.with_other_key(run) }
    }

    /// Runs a method for a message to one of our receiver indices.
    pub(super) fn with_receiver<T>(&mut self, index: u32, run: impl FnOnce(&mut Self) -> T) -> T {
        let sessions = self.other.as_ref().and_then(|other| other.sessions.as_ref());
        match sessions.is_some_and(|sessions| sessions.has_receiver(index)) {
            true => self.with_other_key(run),
            false => run(self),
        }
    }

    /// Runs a method with the sessions of the other key. They stay in use if it establishes a new one.
    ///
    /// An initiation is not enough, because anyone can repeat an old one, and neither is a late packet.
    pub(super) fn with_other_key<T>(&mut self, run: impl FnOnce(&mut Self) -> T) -> T {
        self.exchange_keys();
        let before = mem::replace(&mut self.is_other_key, true);
        let result = run(self);
        if mem::replace(&mut self.is_other_key, before) {
            self.exchange_keys();
        }
        result
    }
}
