//! The queue of large packets to seal.
//!
//! Sealing a large packet takes up to 60 µs, and a TCP stream may have hundreds in flight. So the
//! packet loop reads all packets from the TUN, seals small ones at once, and large ones one or a
//! few at a time. The order within a flow is kept.
//!
//! A TUN cannot apply backpressure, and a TCP stream fills any queue. So a stream whose packets
//! wait for too long gets a congestion signal, as from a router: an ECN mark if the stream supports
//! ECN, or else the loss of one segment.
//!
//! Linux 7.3 can apply backpressure to the senders of a TUN (`IFF_BACKPRESSURE`), but only while
//! the TUN's own queue is full. Gossip would wait in that queue too, behind thousands of large
//! packets.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use crate::net::ip::Headers;
use crate::net::offload::VnetHeader;

/// The longest wait before a stream is told to slow down. This trades throughput for latency: with
/// twice this limit, a stream on two CPUs is about a tenth faster, but gossip waits a third longer
/// behind that stream in the peer's socket.
const MAX_WAIT: Duration = Duration::from_millis(4);
/// How many bytes a stream may have in the queue without being told to slow down.
///
/// A stream with fewer queued bytes has not caused the delay: there are many streams, or the packet
/// loop had to wait for a CPU.
const FAIR_SHARE: usize = 192 << 10;
/// Minimum time between two congestion signals. More would not help, because a TCP stream slows
/// down only once per round trip.
const SIGNAL_INTERVAL: Duration = Duration::from_millis(1);
/// Maximum total size of the buffers in the queue. It leaves room for 64 streams in slow start,
/// each of which can overshoot [`FAIR_SHARE`] before it slows down.
const MAX_BYTES: usize = 32 << 20;
/// Maximum number of packets in the queue. It bounds the search in [`Bulk::must_wait`], which runs
/// for each small packet.
const MAX_PACKETS: usize = 1024;

/// A packet from the TUN.
#[derive(Debug)]
pub(super) struct Packet {
    pub(super) offload: VnetHeader,
    pub(super) headers: Headers,
    /// The buffer with the bytes of the packet.
    pub(super) buffer: Vec<u8>,
}

/// Waiting packets, the oldest first.
#[derive(Debug, Default)]
pub(super) struct Bulk {
    /// Each packet with the time at which it was read.
    waiting: VecDeque<(Instant, Packet)>,
    bytes: usize,
    /// The time of the last congestion signal.
    last_signal: Option<Instant>,
}

impl Bulk {
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Returns true if a packet has to wait: it is large, or an earlier packet of its flow waits.
    pub(super) fn must_wait(&self, offload: &VnetHeader, headers: &Headers) -> bool {
        let mut waiting = self.waiting.iter();
        offload.is_large() || waiting.any(|(_, packet)| packet.headers.may_share_flow(headers))
    }

    /// Queues a packet. Returns the packet as an error if the queue is full.
    pub(super) fn push(&mut self, now: Instant, packet: Packet) -> Result<(), Packet> {
        let bytes = self.bytes + packet.buffer.len();
        if bytes > MAX_BYTES || self.waiting.len() == MAX_PACKETS {
            return Err(packet);
        }
        self.bytes = bytes;
        self.waiting.push_back((now, packet));
        Ok(())
    }

    /// Removes and returns the oldest packet. The boolean is true if the packet's sender must slow
    /// down.
    pub(super) fn pop(&mut self, now: Instant) -> Option<(Packet, bool)> {
        let (queued_at, packet) = self.waiting.pop_front()?;
        self.bytes -= packet.buffer.len();
        let must_slow_down = packet.offload.is_large()
            && now.saturating_duration_since(queued_at) >= MAX_WAIT
            && self.last_signal.is_none_or(|last| now >= last + SIGNAL_INTERVAL)
            && self.bytes_of_flow(&packet.headers) > FAIR_SHARE;
        if must_slow_down {
            self.last_signal = Some(now);
        }
        Some((packet, must_slow_down))
    }

    fn bytes_of_flow(&self, headers: &Headers) -> usize {
        let waiting = self.waiting.iter().map(|(_, packet)| packet.headers);
        waiting.filter(|queued| queued.may_share_flow(headers)).map(|queued| queued.length).sum()
    }
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "the start of the test")]
mod tests {
    use super::*;
    use crate::net::offload::{GSO_TCPV4, NEEDS_CSUM};

    fn packet(port: u16, length: usize, is_large: bool) -> Packet {
        let mut bytes = vec![0; length];
        (bytes[0], bytes[9]) = (0x45, crate::net::ip::TCP);
        bytes[2..4].copy_from_slice(&(length as u16).to_be_bytes());
        bytes[20..22].copy_from_slice(&port.to_be_bytes());
        let headers = Headers::of(&bytes).unwrap();
        let large = VnetHeader { flags: NEEDS_CSUM, gso_type: GSO_TCPV4, ..VnetHeader::default() };
        let offload = if is_large { large } else { VnetHeader::default() };
        Packet { offload, headers, buffer: bytes }
    }

    #[test]
    fn small_packet_overtakes_large_ones_of_other_flows() {
        let (mut bulk, now) = (Bulk::default(), Instant::now());
        let must_wait =
            |bulk: &Bulk, packet: &Packet| bulk.must_wait(&packet.offload, &packet.headers);
        assert!(!must_wait(&bulk, &packet(1, 40, false)));
        assert!(must_wait(&bulk, &packet(1, 60_000, true)));
        bulk.push(now, packet(1, 60_000, true)).unwrap();
        assert!(must_wait(&bulk, &packet(1, 40, false)), "a packet overtook its own flow");
        assert!(!must_wait(&bulk, &packet(2, 40, false)));
        bulk.pop(now).unwrap();
        assert!(!must_wait(&bulk, &packet(1, 40, false)));
    }

    #[test]
    fn queue_is_limited_in_bytes_and_packets() {
        let now = Instant::now();
        for (length, limit) in [(60_000, MAX_BYTES / 60_000), (3_000, MAX_PACKETS)] {
            let mut bulk = Bulk::default();
            let waiting =
                (0..2000).take_while(|_| bulk.push(now, packet(1, length, true)).is_ok()).count();
            assert_eq!(waiting, limit);
            bulk.pop(now).unwrap();
            bulk.push(now, packet(1, length, true)).unwrap();
        }
    }

    #[test]
    fn stream_slows_down_while_its_packets_wait_for_too_long() {
        let (mut bulk, start) = (Bulk::default(), Instant::now());
        // The streams 1 and 2 take turns, and stream 3 has one packet.
        for port in [1, 2, 3, 1, 2, 1, 2, 1, 2, 1, 2, 1, 2] {
            bulk.push(start, packet(port, 60_000, true)).unwrap();
        }
        let mut pop = |wait| bulk.pop(start + wait).unwrap().1;
        assert!(!pop(MAX_WAIT / 2));
        assert!(pop(MAX_WAIT));
        assert!(!pop(MAX_WAIT + SIGNAL_INTERVAL * 2), "it is not the cause");
        assert!(pop(MAX_WAIT + SIGNAL_INTERVAL * 2));
        assert!(!pop(MAX_WAIT + SIGNAL_INTERVAL * 5 / 2), "the last signal was just before");
        let last: Vec<_> = (4..12).map(|turn| pop(MAX_WAIT + SIGNAL_INTERVAL * turn)).collect();
        assert_eq!(last, [false; 8], "few are left");
    }
}
