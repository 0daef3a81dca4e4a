//! The queue of datagrams for the underlay.
//!
//! They are stored back to back in one buffer, so that one system call can send several of the same
//! size.

use std::ops::Range;

use super::PeerId;
use crate::net::datagram::{Endpoint, Transmit};
use crate::net::ip::Ecn;

/// Maximum number of datagrams in one system call (`UDP_MAX_SEGMENTS` in include/linux/udp.h).
const MAX_SEGMENTS: usize = 64;
/// Maximum number of bytes in one system call: the largest payload of an IPv4 datagram.
const MAX_BYTES: usize = 65_507;

/// The destination of a datagram, and the ECN bits of its IP header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Envelope {
    /// The peer; `None` for a cookie reply to an unknown sender.
    pub(super) peer: Option<PeerId>,
    pub(super) to: Endpoint,
    pub(super) ecn: Ecn,
}

/// A queue of datagrams that are written in place.
#[derive(Default)]
pub(super) struct Outbox {
    bytes: Vec<u8>,
    used_len: usize,
    bursts: Vec<Burst>,
    next_burst: usize,
}

/// Datagrams that one system call can send. They have the same envelope and length, and only the
/// last may be shorter.
struct Burst {
    envelope: Envelope,
    bytes: Range<usize>,
    segment_size: usize,
    segments: usize,
    has_gossip: bool,
}

impl Burst {
    fn accepts(&self, envelope: &Envelope, len: usize) -> bool {
        len <= self.segment_size
            && self.bytes.len() == self.segments * self.segment_size
            && self.segments < MAX_SEGMENTS
            && self.bytes.len() + len <= MAX_BYTES
            && self.envelope == *envelope
    }
}

impl Outbox {
    /// Returns a buffer for the next datagram. [`Outbox::push`] queues it.
    #[inline]
    pub(super) fn reserve(&mut self, len: usize) -> &mut [u8] {
        let end = self.used_len + len;
        if self.bytes.len() < end {
            self.bytes.resize(end, 0);
        }
        self.bytes.get_mut(self.used_len..end).unwrap_or_default()
    }

    /// Queues the first `len` bytes of the buffer that [`Outbox::reserve`] returned last.
    #[inline]
    pub(super) fn push(&mut self, envelope: Envelope, len: usize) {
        let bytes = self.used_len..(self.used_len + len).min(self.bytes.len());
        self.used_len = bytes.end;
        match self.bursts.get_mut(self.next_burst..).and_then(<[_]>::last_mut) {
            Some(burst) if burst.accepts(&envelope, bytes.len()) => {
                burst.bytes.end = bytes.end;
                burst.segments += 1;
            }
            _ => {
                self.bursts.push(Burst {
                    envelope,
                    segment_size: bytes.len(),
                    segments: 1,
                    bytes,
                    has_gossip: false,
                });
            }
        }
    }

    /// Marks the datagram that was queued last as gossip.
    pub(super) fn mark_gossip(&mut self) {
        if let Some(burst) = self.bursts.last_mut() {
            burst.has_gossip = true;
        }
    }

    /// Returns true if the datagrams of the next [`Outbox::pop`] include gossip.
    pub(super) fn is_gossip_next(&self) -> bool {
        self.bursts.get(self.next_burst).is_some_and(|burst| burst.has_gossip)
    }

    /// Returns the oldest datagrams that one system call can send. Once the queue is empty, its
    /// buffer is reused.
    pub(super) fn pop(&mut self) -> Option<(Option<PeerId>, Transmit<'_>)> {
        let Some(burst) = self.bursts.get(self.next_burst) else {
            self.next_burst = 0;
            self.used_len = 0;
            self.bursts.clear();
            return None;
        };
        self.next_burst += 1;
        let Envelope { peer, to, ecn } = burst.envelope;
        let contents = self.bytes.get(burst.bytes.clone()).unwrap_or_default();
        Some((peer, Transmit { to, ecn, contents, segment_size: burst.segment_size }))
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use super::*;

    fn push(outbox: &mut Outbox, port: u16, length: usize) {
        let to = SocketAddr::from(([192, 0, 2, 1], port)).into();
        outbox.reserve(length + 32)[..length].fill(port as u8);
        outbox.push(Envelope { peer: None, to, ecn: Ecn::NotCapable }, length);
    }

    fn lengths(outbox: &mut Outbox) -> Vec<(usize, usize)> {
        let next_burst = || outbox.pop().map(|(_, sent)| (sent.contents.len(), sent.segment_size));
        std::iter::from_fn(next_burst).collect()
    }

    #[test]
    fn datagrams_are_sent_together_if_only_the_last_is_shorter() {
        let mut outbox = Outbox::default();
        for _ in 0..2 {
            for (port, length) in [(1, 3), (1, 3), (1, 1), (1, 3), (2, 3), (2, 1), (2, 2)] {
                push(&mut outbox, port, length);
            }
            assert_eq!(lengths(&mut outbox), [(7, 3), (3, 3), (4, 3), (2, 2)]);
        }
        assert_eq!(outbox.bytes.len(), 16 + 32, "the buffer has grown");
    }

    #[test]
    fn datagrams_sent_together_respect_the_limits_of_the_kernel() {
        let mut outbox = Outbox::default();
        (0..65).for_each(|_| push(&mut outbox, 1, 100));
        assert_eq!(lengths(&mut outbox), [(6400, 100), (100, 100)]);
        (0..3).for_each(|_| push(&mut outbox, 1, 30_000));
        assert_eq!(lengths(&mut outbox), [(60_000, 30_000), (30_000, 30_000)]);
    }
}
