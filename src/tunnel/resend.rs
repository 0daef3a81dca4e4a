//! The resend buffer: keeps gossip that a peer may have missed, and releases it when the peer is back.
//!
//! memberlist sends each message about three times within half a second, and then relies on the next push/pull, up to 60 s
//! later. hushwire acknowledges each packet within 200 ms, if necessary by a keepalive, so unacknowledged gossip was lost.
//! On a healthy link, nothing is sent twice.
//!
//! A peer that receives nothing still sends, and its datagrams look like acknowledgements. It then starts a handshake, which
//! makes the gossip of the last seconds count as lost.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// A packet that is unacknowledged after this time was lost: the acknowledgement can be 300 ms in transit.
const ACK_TIMEOUT: Duration = Duration::from_millis(500);
/// How long acknowledged gossip is kept: enough for a one-way outage that gets a member marked as failed.
const HISTORY_TTL: Duration = Duration::from_secs(10);
/// Packets kept for one peer: more than a cluster sends in 30 s of gossip at full rate, every 200 ms.
const MAX_PACKETS: usize = 512;
/// How often a packet is resent. The path may fail again just after it has recovered.
const MAX_RESENDS: u8 = 2;

/// Defines gossip, which is resent to a peer that has missed it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gossip {
    /// The cluster ports: that of Alertmanager, then those of others with the same gossip. UDP datagrams to them are gossip.
    pub ports: Vec<u16>,
    /// How long gossip to a silent peer is kept for a resend. Zero turns this off.
    pub resend: Duration,
}

struct Entry {
    sent: Instant,
    packet: Vec<u8>,
    resends: u8,
}

/// Recent gossip to one peer, the oldest first.
#[derive(Default)]
pub(super) struct ResendBuffer {
    /// Unacknowledged packets.
    pending: VecDeque<Entry>,
    /// Packets that seem to have arrived.
    history: VecDeque<Entry>,
    /// True if the peer has missed the pending packets.
    is_lost: bool,
    /// Packets that were resent and are due to be repeated.
    repeats: Vec<Vec<u8>>,
}

impl ResendBuffer {
    /// Keeps a packet until it is acknowledged.
    pub(super) fn push(&mut self, now: Instant, packet: &[u8]) {
        if self.pending.len() >= MAX_PACKETS {
            self.pending.pop_front();
        }
        self.pending.push_back(Entry { sent: now, packet: packet.to_vec(), resends: 0 });
    }

    /// Handles a datagram of the peer, which has either received all pending packets or missed them.
    ///
    /// `has_gap` is true while earlier datagrams of the peer are missing: ours may have been lost with them.
    pub(super) fn acknowledge(&mut self, now: Instant, has_gap: bool) {
        let Some(oldest) = self.pending.front() else { return };
        if now.saturating_duration_since(oldest.sent) > ACK_TIMEOUT {
            self.is_lost = true;
        } else if !self.is_lost && !has_gap {
            self.history.append(&mut self.pending);
            self.trim_history(now);
        }
    }

    /// Marks the pending packets as lost.
    pub(super) fn mark_lost(&mut self) {
        self.is_lost = !self.pending.is_empty();
    }

    /// Marks all recent packets as lost, because the peer kept sending while it received nothing.
    pub(super) fn rewind(&mut self, now: Instant) {
        self.trim_history(now);
        self.history.append(&mut self.pending);
        std::mem::swap(&mut self.history, &mut self.pending);
        self.mark_lost();
    }

    /// Returns the lost packets that are not older than `max_age`. [`Self::take_repeats`] returns them once more.
    pub(super) fn take_lost(&mut self, now: Instant, max_age: Duration) -> Vec<Vec<u8>> {
        if !std::mem::take(&mut self.is_lost) {
            return Vec::new();
        }
        let mut lost = Vec::new();
        for mut entry in std::mem::take(&mut self.pending) {
            if now.saturating_duration_since(entry.sent) <= max_age {
                lost.push(entry.packet.clone());
                entry.resends += 1;
                if entry.resends < MAX_RESENDS {
                    // The peer may still receive nothing.
                    self.history.push_back(entry);
                }
            }
        }
        self.trim_history(now);
        self.repeats.extend_from_slice(&lost);
        lost
    }

    /// Returns the packets that were resent since the last call.
    pub(super) fn take_repeats(&mut self) -> Vec<Vec<u8>> {
        std::mem::take(&mut self.repeats)
    }

    fn trim_history(&mut self, now: Instant) {
        let is_old = |entry: &Entry| now.saturating_duration_since(entry.sent) > HISTORY_TTL;
        while self.history.len() > MAX_PACKETS || self.history.front().is_some_and(is_old) {
            self.history.pop_front();
        }
    }
}
