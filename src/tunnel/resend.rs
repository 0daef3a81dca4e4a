//! Keeps gossip that a peer may have missed.
//!
//! memberlist sends each message about three times within half a second, and then relies on the next full exchange,
//! up to 60 s later. So gossip that is lost in an outage would be late. It is kept here, and sent again when
//! the peer is back.
//!
//! hushwire answers each packet within 200 ms, if necessary by an empty one. Gossip without an answer was
//! therefore lost. The end of a short outage shows earlier, by datagrams of the peer that are missing. On a healthy
//! link, nothing is sent twice.
//!
//! A peer that hears nothing for a moment still sends, and its datagrams look like answers. When it hears us again, it
//! starts a handshake, and gets the gossip of the last seconds once more.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// A packet without an answer after this time was lost: answers can take 300 ms on the way.
const LOST: Duration = Duration::from_millis(500);
/// How long gossip is kept after its answer: for an outage in one direction that is long enough to lose a member.
const ANSWERED: Duration = Duration::from_secs(10);
/// Packets kept for one peer: more than a cluster sends in 30 s of gossip at full rate, every 200 ms.
const MAX_KEPT: usize = 512;
/// How often a packet can be taken as lost. The path may fail again just after it healed.
const MAX_LOST: u8 = 2;

/// A packet that the peer may have missed.
struct Kept {
    sent: Instant,
    packet: Vec<u8>,
    /// How often it was taken as lost.
    times_lost: u8,
}

/// Gossip to one peer that it has not answered yet, the oldest first.
#[derive(Default)]
pub(super) struct Gossip {
    kept: VecDeque<Kept>,
    /// Older gossip with an answer.
    answered: VecDeque<Kept>,
    /// True if the peer has missed this gossip.
    is_lost: bool,
}

impl Gossip {
    /// Keeps a packet until it is answered.
    pub(super) fn keep(&mut self, now: Instant, packet: &[u8]) {
        if self.kept.len() >= MAX_KEPT {
            self.kept.pop_front();
        }
        self.kept.push_back(Kept { sent: now, packet: packet.to_vec(), times_lost: 0 });
    }

    /// Handles a datagram of the peer: it has either received all kept packets or missed them. While earlier
    /// datagrams of the peer are missing, young packets are kept, because both may have been lost.
    pub(super) fn answered(&mut self, now: Instant, is_missing: bool) {
        let Some(oldest) = self.kept.front() else { return };
        if now.saturating_duration_since(oldest.sent) > LOST {
            self.is_lost = true;
        } else if !self.is_lost && !is_missing {
            self.answered.append(&mut self.kept);
            self.forget_answered(now);
        }
    }

    /// Handles the sign that the peer has not heard us for a while, although it has sent datagrams.
    pub(super) fn unheard(&mut self, now: Instant) {
        self.forget_answered(now);
        self.answered.append(&mut self.kept);
        std::mem::swap(&mut self.answered, &mut self.kept);
        self.lost();
    }

    fn forget_answered(&mut self, now: Instant) {
        let is_old = |kept: &Kept| now.saturating_duration_since(kept.sent) > ANSWERED;
        while self.answered.len() > MAX_KEPT || self.answered.front().is_some_and(is_old) {
            self.answered.pop_front();
        }
    }

    /// Marks the kept packets as lost.
    pub(super) fn lost(&mut self) {
        self.is_lost = !self.kept.is_empty();
    }

    /// Removes and returns lost packets that are not older than `age`.
    pub(super) fn take_lost(&mut self, now: Instant, age: Duration) -> Vec<Vec<u8>> {
        if !std::mem::take(&mut self.is_lost) {
            return Vec::new();
        }
        let mut lost = Vec::new();
        for mut kept in std::mem::take(&mut self.kept) {
            if now.saturating_duration_since(kept.sent) <= age {
                lost.push(kept.packet.clone());
                kept.times_lost += 1;
                if kept.times_lost < MAX_LOST {
                    // The peer may still hear nothing.
                    self.answered.push_back(kept);
                }
            }
        }
        self.forget_answered(now);
        lost
    }
}
