//! The metadata of one session, and of the datagrams received in it. This file holds no keys.
//!
//! sessions.rs has the sessions of a peer, and seals and opens packets with them.

use std::time::{Duration, Instant};

use super::timers::{REJECT_AFTER_TIME, REKEY_AFTER_TIME};

/// The number of consecutive rejected datagrams that indicates a desynchronized peer. A single
/// datagram proves nothing, because anyone can replay it.
const DESYNC_THRESHOLD: u32 = 3;

/// The local index and age of a session, and our role in its handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Session {
    pub(super) index: u32,
    /// The time of the handshake. The value may be up to 10 s too early.
    pub(super) at: Instant,
    /// When the session is due for a rekey, and when it expires. Both are computed in advance,
    /// because every packet checks them.
    pub(super) fresh_until: Instant,
    pub(super) usable_until: Instant,
    /// True if we initiated the session, which makes us responsible for its rekey (section 6.2).
    pub(super) initiator: bool,
    /// The counter of the next datagram, if none is lost.
    expected_counter: u64,
}

impl Session {
    pub(super) fn new(index: u32, at: Instant, initiator: bool) -> Self {
        let fresh_until = at + REKEY_AFTER_TIME;
        let usable_until = at + REJECT_AFTER_TIME;
        Self { index, at, fresh_until, usable_until, initiator, expected_counter: 0 }
    }

    pub(super) fn age(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.at)
    }

    /// Records the counter of a datagram, and returns the size of the gap before it.
    ///
    /// Returns -1 for a late datagram, which fills an earlier gap.
    pub(super) fn count(&mut self, counter: u64) -> i64 {
        match counter.checked_sub(self.expected_counter) {
            Some(missing) => {
                self.expected_counter = counter + 1;
                missing as i64
            }
            None => -1,
        }
    }
}

/// The contents of transport data.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Opened {
    Keepalive,
    /// An IP packet of this length, without padding.
    Packet(usize),
    /// Authentic, but not an IP packet.
    Malformed,
}

/// Transport data that was decrypted.
pub(super) struct Received {
    pub(super) opened: Opened,
    /// The size of the counter gap before this datagram, or -1 if it is late and fills a gap.
    pub(super) missing: i64,
    /// True if the datagram belongs to an older session than our current one.
    pub(super) is_older: bool,
    /// True if the datagram belongs to a newer session, which has now become our current one.
    pub(super) is_newer: bool,
}

/// How long the peer took to respond to an initiation.
pub(super) struct RoundTrip {
    pub(super) time: Duration,
    /// False if the initiation was retransmitted, because the response may belong to any copy.
    pub(super) is_exact: bool,
}

/// A run of rejected datagrams with the same session and rising counters.
///
/// Such a run suggests a live but desynchronized peer, rather than a duplicated datagram.
#[derive(Default)]
pub(super) struct RejectedRun {
    receiver: u32,
    counter: u64,
    count: u32,
}

impl RejectedRun {
    pub(super) fn add(&mut self, receiver: u32, counter: u64) {
        let continues_run = self.receiver == receiver && self.counter < counter;
        let count = if continues_run { self.count + 1 } else { 1 };
        *self = Self { receiver, counter, count };
    }

    /// Returns true if enough consecutive datagrams were rejected.
    pub(super) fn is_conclusive(&self) -> bool {
        self.count >= DESYNC_THRESHOLD
    }
}
