//! The wire format of queries: requests from one hushwire to another, and their responses.
//!
//! They are ICMP echo messages in the tunnel that only hushwire accepts. Every other host must
//! discard them silently: in IPv4 because of a wrong header checksum (RFC 1122 section 3.2.1.2), in
//! IPv6 because of an unknown option whose action is "discard" (RFC 8200 section 4.2). Linux does
//! so before its firewall counts them, so queries are invisible on a peer that runs another
//! WireGuard.

use std::net::IpAddr;

use crate::net::ip::{Headers, ICMP, ICMPV6, checksum};
use crate::tunnel::keys::PublicKey;

/// Types of ICMP and ICMPv6 messages.
const REQUEST: u8 = 8;
const REPLY: u8 = 0;
const REQUEST_V6: u8 = 128;
const REPLY_V6: u8 = 129;

/// The first bytes of the echo data. An ordinary ping has other bytes there.
const MAGIC: [u8; 8] = *b"hushwire";
/// The bytes between the IP headers and the payload: echo header, magic, request number, key prefix
/// and payload length.
const OVERHEAD: usize = 8 + 8 + 8 + 8 + 2;
/// The length of the IP headers. For IPv6, it includes the hop-by-hop options.
const HEADERS_V4: usize = 20;
const HEADERS_V6: usize = 40 + 8;

/// Eight bytes of hop-by-hop options. Bits 01 at the beginning of the experimental option 0x5e
/// (RFC 4727) mean "discard".
const DISCARD_OPTION_HEADER: [u8; 8] = [ICMPV6, 0, 0x5e, 4, 0, 0, 0, 0];

/// A request or a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::tunnel) struct Message<'a> {
    pub(super) is_response: bool,
    /// The number that a request and its response share.
    pub(super) number: u64,
    /// The [`key_prefix`] of the host to which the receiver forwards the request; 0 if the request
    /// is for the receiver itself.
    pub(super) about: u64,
    pub(super) payload: &'a [u8],
}

/// Returns the first bytes of a key, which tell the hosts of a cluster apart.
pub(super) fn key_prefix(key: &PublicKey) -> u64 {
    key.as_bytes().first_chunk().copied().map_or(0, u64::from_be_bytes)
}

/// Returns the length of a packet to this address with a payload of this length.
pub(super) fn packet_len(to: IpAddr, payload_len: usize) -> usize {
    OVERHEAD + payload_len + if to.is_ipv4() { HEADERS_V4 } else { HEADERS_V6 }
}

/// Returns the longest payload that fits into a packet of this length.
pub(super) fn max_payload_len(to: IpAddr, length: usize) -> usize {
    length.saturating_sub(packet_len(to, 0))
}

/// Returns true if a packet is a request or a response, valid or not.
pub(in crate::tunnel) fn is_message(headers: &Headers, packet: &[u8]) -> bool {
    if !matches!(headers.protocol, ICMP | ICMPV6) || headers.is_fragment {
        return false;
    }
    let message = packet.get(headers.transport..headers.length).unwrap_or_default();
    let is_echo = matches!(message.first(), Some(&(REQUEST | REPLY | REQUEST_V6 | REPLY_V6)));
    is_echo && message.get(8..).is_some_and(|data| data.starts_with(&MAGIC))
}

impl<'a> Message<'a> {
    /// Parses a packet for which [`is_message`] is true. Returns `None` if it is truncated.
    pub(in crate::tunnel) fn parse(headers: &Headers, packet: &'a [u8]) -> Option<Self> {
        let message = packet.get(headers.transport..headers.length)?;
        let number = |at: usize| message.get(at..)?.first_chunk().copied().map(u64::from_be_bytes);
        let length = u16::from_be_bytes(*message.get(32..)?.first_chunk()?);
        Some(Self {
            is_response: matches!(message.first(), Some(&(REPLY | REPLY_V6))),
            number: number(16)?,
            about: number(24)?,
            payload: message.get(OVERHEAD..)?.get(..length.into())?,
        })
    }

    /// Encodes the message as an IP packet, padded to `length`. Returns `None` if it does not fit.
    pub(super) fn to_packet(self, from: IpAddr, to: IpAddr, length: usize) -> Option<Vec<u8>> {
        let total = u16::try_from(length).ok()?;
        let (mut packet, kind) = match (from, to) {
            (IpAddr::V4(from), IpAddr::V4(to)) => {
                let [high, low] = total.to_be_bytes();
                let header = [0x45, 0, high, low, 0, 0, 0x40, 0, 64, ICMP, 0, 0];
                let mut header = [&header[..], &from.octets(), &to.octets()].concat();
                let wrong = (checksum(&header) ^ 1).to_be_bytes();
                header.get_mut(10..12)?.copy_from_slice(&wrong);
                (header, if self.is_response { REPLY } else { REQUEST })
            }
            (IpAddr::V6(from), IpAddr::V6(to)) => {
                let [high, low] = total.checked_sub(40)?.to_be_bytes();
                let header = [0x60, 0, 0, 0, high, low, 0, 64];
                let header =
                    [&header[..], &from.octets(), &to.octets(), &DISCARD_OPTION_HEADER].concat();
                (header, if self.is_response { REPLY_V6 } else { REQUEST_V6 })
            }
            _ => return None,
        };

        packet.extend([kind, 0, 0, 0, 0, 0, 0, 0]);
        packet.extend(MAGIC);
        packet.extend(self.number.to_be_bytes());
        packet.extend(self.about.to_be_bytes());
        packet.extend(u16::try_from(self.payload.len()).ok()?.to_be_bytes());
        packet.extend(self.payload);

        if packet.len() > length {
            return None;
        }
        packet.resize(length, 0);
        Some(packet)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_is_read_as_it_was_written() {
        for (from, to, overhead) in [("10.99.0.1", "10.99.0.2", 54), ("fd99::1", "fd99::2", 82)] {
            let (from, to): (IpAddr, IpAddr) = (from.parse().unwrap(), to.parse().unwrap());
            for is_response in [true, false] {
                let message = Message { is_response, number: 7, about: u64::MAX, payload: b"text" };
                assert_eq!(
                    (packet_len(to, 4), max_payload_len(to, 100)),
                    (overhead + 4, 100 - overhead)
                );
                assert_eq!(message.to_packet(from, to, packet_len(to, 3)), None, "too short");
                for length in [packet_len(to, 4), 300] {
                    let packet = message.to_packet(from, to, length).unwrap();
                    let headers = Headers::of(&packet).unwrap();
                    assert_eq!((headers.source, headers.destination), (from, to));
                    assert_eq!((headers.length, packet.len()), (length, length));
                    assert!(is_message(&headers, &packet));
                    assert_eq!(Message::parse(&headers, &packet), Some(message));
                }
            }
        }
    }

    /// Zero has two representations in a checksum, so a checksum could stay valid although we alter
    /// it.
    #[test]
    fn checksum_is_wrong_for_every_address() {
        for last in 0..=u16::MAX {
            let [high, low] = last.to_be_bytes();
            let (from, to) = ([10, 99, 0, 1].into(), [10, 99, high, low].into());
            let message = Message { is_response: false, number: 0, about: 0, payload: b"" };
            let packet = message.to_packet(from, to, packet_len(to, 0)).unwrap();
            assert_ne!(checksum(&packet[..20]), 0, "{to}");
        }
    }
}
