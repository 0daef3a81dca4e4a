//! The buffers for packets from the TUN.
//!
//! musl's allocator returns large blocks to the kernel at once, so a new buffer costs system calls
//! and page faults. So buffers are reused during a bulk transfer, and are freed only when the
//! transfer has ended.

use std::time::{Duration, Instant};

use crate::sys::tun;

/// Size of the largest packet with its virtio header. Coalesced datagrams fit into this size too.
pub(super) const BUFFER_LEN: usize = tun::HEADROOM + (1 << 16);
/// Maximum number of spare buffers, which is more than one TCP stream needs.
///
/// Once the bulk queue holds this many packets, further short packets are copied into smaller
/// buffers.
const MAX_SPARE: usize = 128;
/// The spare buffers are freed when no packet has had to wait behind another for this time.
const IDLE_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Buffers {
    /// Unused buffers, as a stack: the most recently used one may still be in the CPU's cache.
    spare: Vec<Vec<u8>>,
    /// When a packet last had to wait behind another; `None` if the spare buffers were freed since.
    last_busy: Option<Instant>,
}

impl Buffers {
    pub(super) fn take(&mut self) -> Vec<u8> {
        self.spare.pop().unwrap_or_else(|| vec![0; BUFFER_LEN])
    }

    pub(super) fn recycle(&mut self, buffer: Vec<u8>) {
        if buffer.len() == BUFFER_LEN && self.spare.len() < MAX_SPARE {
            self.spare.push(buffer);
        }
    }

    /// Records that a packet of `used_len` bytes is queued behind `packets_ahead` others.
    ///
    /// If the queue is long, a short packet is moved to a buffer of its own size, to save memory.
    pub(super) fn packet_queued(
        &mut self,
        now: Instant,
        buffer: &mut Vec<u8>,
        used_len: usize,
        packets_ahead: usize,
    ) {
        if packets_ahead > 0 {
            self.last_busy = Some(now);
        }
        if packets_ahead >= MAX_SPARE
            && used_len < BUFFER_LEN / 2
            && let Some(short_buffer) = buffer.get(..used_len).map(<[u8]>::to_vec)
        {
            self.recycle(std::mem::replace(buffer, short_buffer));
        }
    }

    /// Frees all spare buffers but one if no packet has had to wait for [`IDLE_TIMEOUT`].
    pub(super) fn free_if_idle(&mut self, now: Instant) {
        if self.last_busy.take_if(|busy| now >= *busy + IDLE_TIMEOUT).is_some() {
            self.spare.truncate(1);
        }
    }
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "the start of the test")]
mod tests {
    use super::*;

    #[test]
    fn buffers_of_a_stream_are_kept_until_it_has_ended() {
        let (mut buffers, now) = (Buffers::default(), Instant::now());
        let mut taken: Vec<_> = (0..2 * MAX_SPARE).map(|_| buffers.take()).collect();
        for (packets_ahead, buffer) in taken.iter_mut().enumerate() {
            buffers.packet_queued(now, buffer, BUFFER_LEN, packets_ahead);
        }
        taken.into_iter().for_each(|buffer| buffers.recycle(buffer));
        // A lone large packet needs no spare buffers.
        buffers.packet_queued(now + IDLE_TIMEOUT / 2, &mut Vec::new(), 0, 0);
        buffers.free_if_idle(now + IDLE_TIMEOUT / 2);
        assert_eq!(buffers.spare.len(), MAX_SPARE);
        buffers.free_if_idle(now + IDLE_TIMEOUT);
        assert_eq!(buffers.spare.len(), 1);
    }

    #[test]
    fn short_packet_in_a_long_queue_gets_a_buffer_of_its_size() {
        let mut buffers = Buffers::default();
        let mut buffer = vec![7; BUFFER_LEN];
        buffers.packet_queued(Instant::now(), &mut buffer, 3000, MAX_SPARE);
        assert_eq!(buffer, [7; 3000]);
        buffers.recycle(buffer);
        assert_eq!(buffers.spare.iter().map(Vec::len).collect::<Vec<_>>(), [BUFFER_LEN]);
    }
}
