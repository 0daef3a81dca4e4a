//! The queue of datagrams for the underlay.
//!
//! They are stored back to back in one buffer, so that one system call can send several of the same size.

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
    used: usize,
    entries: Vec<(Envelope, Range<usize>)>,
    next: usize,
}

impl Outbox {
    /// Returns a buffer for the next datagram. [`Outbox::push`] queues it.
    pub(super) fn reserve(&mut self, len: usize) -> &mut [u8] {
        let end = self.used + len;
        if self.bytes.len() < end {
            self.bytes.resize(end, 0);
        }
        self.bytes.get_mut(self.used..end).unwrap_or_default()
    }

    /// Queues the first `len` bytes of the buffer that [`Outbox::reserve`] returned last.
    pub(super) fn push(&mut self, envelope: Envelope, len: usize) {
        let end = (self.used + len).min(self.bytes.len());
        self.entries.push((envelope, self.used..end));
        self.used = end;
    }

    /// Returns the oldest datagram, with the next ones if one system call can send them together.
    ///
    /// They have the same envelope and length, and only the last may be shorter. An empty queue reuses its buffer.
    pub(super) fn pop(&mut self) -> Option<(Option<PeerId>, Transmit<'_>)> {
        let unread = self.entries.get(self.next..).unwrap_or_default();
        let Some(((envelope, first), rest)) = unread.split_first() else {
            (self.next, self.used) = (0, 0);
            self.entries.clear();
            return None;
        };
        let mut end = first.end;
        self.next += 1;
        for (other, range) in rest.iter().take(MAX_SEGMENTS - 1) {
            let fits = range.len() <= first.len() && range.end - first.start <= MAX_BYTES;
            if !fits || other != envelope {
                break;
            }
            end = range.end;
            self.next += 1;
            if range.len() < first.len() {
                break;
            }
        }
        let Envelope { peer, to, ecn } = *envelope;
        let contents = self.bytes.get(first.start..end).unwrap_or_default();
        Some((peer, Transmit { to, ecn, contents, segment_size: first.len() }))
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
        let next = || outbox.pop().map(|(_, sent)| (sent.contents.len(), sent.segment_size));
        std::iter::from_fn(next).collect()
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
