//! Segments a large packet from the TUN into packets for the network.
//!
//! Each segment gets its own headers and a complete checksum, as in net/ipv4/tcp_offload.c and
//! udp_offload.c.

use super::checksum::{fold, sum};
use crate::net::ip::{Headers, TCP, UDP};
use crate::net::vnet::{
    GSO_ECN, GSO_NONE, GSO_TCPV4, GSO_TCPV6, GSO_UDP_L4, NEEDS_CSUM, VnetHeader,
};

const FIN: u8 = 0x01;
const PSH: u8 = 0x08;
const CWR: u8 = 0x80;

/// The error for a packet that does not match its virtio header.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the packet does not match its virtio header")]
pub struct Unusable;

/// The segments of a large packet, or the packet itself if it is not large.
#[derive(Debug)]
pub struct Segments<'a> {
    packet: &'a [u8],
    protocol: u8,
    /// Offset of the transport header.
    transport_offset: usize,
    /// Offset of the payload.
    payload_offset: usize,
    /// Payload length of each segment but the last, which may be shorter.
    segment_size: usize,
    /// Offset of the checksum field that must be completed; `None` if the kernel has already
    /// computed the checksum.
    checksum: Option<usize>,
    /// The number of payload bytes that earlier segments have carried; `None` after the last
    /// segment.
    consumed_len: Option<usize>,
}

impl<'a> Segments<'a> {
    /// Checks that a packet matches its virtio header.
    ///
    /// # Errors
    /// [`Unusable`].
    pub fn new(
        offload: &VnetHeader,
        headers: &Headers,
        packet: &'a [u8],
    ) -> Result<Self, Unusable> {
        let packet = packet.get(..headers.length).ok_or(Unusable)?;
        let transport = usize::from(offload.csum_start);
        let checksum = (offload.flags & NEEDS_CSUM != 0)
            .then_some(transport + usize::from(offload.csum_offset));
        if checksum.is_some_and(|at| read_u16(packet, at).is_none()) {
            return Err(Unusable);
        }

        let unsegmented = Self {
            packet,
            protocol: headers.protocol,
            transport_offset: transport,
            payload_offset: 0,
            segment_size: packet.len(),
            checksum,
            consumed_len: Some(0),
        };
        if offload.gso_type == GSO_NONE {
            return Ok(unsegmented);
        }

        let (length, checksum_offset) = match (offload.gso_type & !GSO_ECN, headers.protocol) {
            (GSO_TCPV4, TCP) if headers.source.is_ipv4() => (tcp_header_len(packet, transport), 16),
            (GSO_TCPV6, TCP) if headers.source.is_ipv6() => (tcp_header_len(packet, transport), 16),
            (GSO_UDP_L4, UDP) => (Some(8), 6),
            _ => return Err(Unusable),
        };
        let payload_offset = transport + length.ok_or(Unusable)?;
        let is_consistent = headers.transport == transport
            && !headers.is_fragment
            && checksum == Some(transport + checksum_offset)
            && offload.gso_size > 0
            && payload_offset <= packet.len();
        let large = Self { payload_offset, segment_size: offload.gso_size.into(), ..unsegmented };
        is_consistent.then_some(large).ok_or(Unusable)
    }

    /// Writes the next segment to `out`, and returns its length. Returns `None` after the last one,
    /// or if `out` is too short.
    pub fn next(&mut self, out: &mut [u8]) -> Option<usize> {
        let begin = self.consumed_len.take()?;
        let rest = self.packet.get(self.payload_offset + begin..)?;
        let payload = rest.get(..self.segment_size).unwrap_or(rest);
        let length = self.payload_offset + payload.len();
        let segment = out.get_mut(..length)?;

        // Sum the payload before copying it. A packet that was queued is no longer in the CPU
        // cache, and the additions can run while the CPU waits for memory.
        let checksummed_payload =
            payload.get(self.transport_offset.saturating_sub(self.payload_offset)..);
        let payload_sum = self.checksum.and(checksummed_payload).map_or(0, sum);
        let (headers, payload_out) = segment.split_at_mut_checked(self.payload_offset)?;
        headers.copy_from_slice(self.packet.get(..self.payload_offset)?);
        payload_out.copy_from_slice(payload);

        let is_last = payload.len() == rest.len();
        if !is_last {
            self.consumed_len = Some(begin + self.segment_size);
        }
        if self.payload_offset > 0 {
            self.write_headers(segment, begin, is_last)?;
        }

        if let Some(at) = self.checksum {
            // The kernel has put the sum of the pseudo-header into the checksum field. That sum
            // includes the length of the unsegmented packet, so subtract that length and add this
            // segment's.
            let (before, after) = (self.packet.len(), segment.len());
            let length = u64::from(!fold((before - self.transport_offset) as u64))
                + (after - self.transport_offset) as u64;
            let length = if self.payload_offset > 0 { length } else { 0 };
            let header_sum = segment.get(self.transport_offset..self.payload_offset).map_or(0, sum);
            let checksum = !fold(length + header_sum + payload_sum);
            // Write a checksum of 0 as 0xffff, because in UDP 0 means "no checksum" (RFC 768).
            // Other protocols treat the two values as equal.
            let checksum = if checksum == 0 { 0xffff } else { checksum };
            segment.get_mut(at..at + 2)?.copy_from_slice(&checksum.to_be_bytes());
        }
        Some(length)
    }

    /// Returns true after the last segment.
    pub(crate) fn is_done(&self) -> bool {
        self.consumed_len.is_none()
    }

    /// Updates lengths, identification, sequence number and flags in the headers of a segment.
    fn write_headers(&self, segment: &mut [u8], begin: usize, is_last: bool) -> Option<()> {
        let length = segment.len();
        let (ip, transport) = segment.split_at_mut_checked(self.transport_offset)?;
        if ip.first()? >> 4 == 4 {
            let index = (begin / self.segment_size) as u16;
            let id = read_u16(ip, 4)? as u16;
            write_u16(ip, 2, length as u16)?;
            write_u16(ip, 4, id.wrapping_add(index))?;
            write_u16(ip, 10, 0)?;
            let checksum = !fold(sum(ip));
            write_u16(ip, 10, checksum)?;
        } else {
            write_u16(ip, 4, (length - 40) as u16)?;
        }

        if self.protocol == UDP {
            return write_u16(transport, 4, (length - self.transport_offset) as u16);
        }
        let [_, _, _, _, s0, s1, s2, s3, _, _, _, _, _, flags, ..] = transport else { return None };
        let sequence = u32::from_be_bytes([*s0, *s1, *s2, *s3]).wrapping_add(begin as u32);
        [*s0, *s1, *s2, *s3] = sequence.to_be_bytes();

        if begin > 0 {
            // The receiver must see CWR only once (RFC 3168 section 6.1.2).
            *flags &= !CWR;
        }
        if !is_last {
            *flags &= !(FIN | PSH);
        }
        Some(())
    }
}

/// Returns the length of a TCP header.
fn tcp_header_len(packet: &[u8], transport: usize) -> Option<usize> {
    let length = usize::from(packet.get(transport + 12)? >> 4) * 4;
    (length >= 20).then_some(length)
}

fn read_u16(bytes: &[u8], at: usize) -> Option<u64> {
    let bytes = bytes.get(at..)?.first_chunk()?;
    Some(u16::from_be_bytes(*bytes).into())
}

fn write_u16(bytes: &mut [u8], at: usize, value: u16) -> Option<()> {
    *bytes.get_mut(at..)?.first_chunk_mut()? = value.to_be_bytes();
    Some(())
}
