//! The form of questions from one hushwire to another, and of the answers.
//!
//! They are ICMP echo messages in the tunnel that only hushwire accepts. Every other machine must discard them without an
//! answer: in IPv4 because of a wrong header checksum (RFC 1122 section 3.2.1.2), in IPv6 because of an unknown option
//! that asks for it (RFC 8200 section 4.2). Linux does so before its firewall counts them. So nobody notices them on a peer
//! with another WireGuard or an earlier version.

use std::net::IpAddr;

use super::keys::PublicKey;
use crate::net::ip::{Headers, checksum};

const ICMP: u8 = 1;
const ICMPV6: u8 = 58;
/// Types of ICMP and ICMPv6 messages.
const REQUEST: u8 = 8;
const REPLY: u8 = 0;
const REQUEST_V6: u8 = 128;
const REPLY_V6: u8 = 129;

/// The beginning of the payload. An ordinary ping has other bytes there.
const WORD: [u8; 8] = *b"hushwire";
/// The header of an echo message, the word, the number, the key and the length of the text.
const OVERHEAD: usize = 8 + 8 + 8 + 8 + 2;
/// The headers of IPv4, and of IPv6 with an option.
const HEADERS_V4: usize = 20;
const HEADERS_V6: usize = 40 + 8;

/// Eight bytes of hop-by-hop options. Bits 01 at the beginning of the experimental option 0x5e (RFC 4727) mean "discard".
const DISCARD: [u8; 8] = [ICMPV6, 0, 0x5e, 4, 0, 0, 0, 0];

/// A question or an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Echo<'a> {
    pub(super) is_answer: bool,
    /// The number that a question and its answer share.
    pub(super) number: u64,
    /// The [`short`] key of the machine to which the receiver passes the question on. 0 if it is for the receiver.
    pub(super) about: u64,
    pub(super) text: &'a [u8],
}

/// Returns the beginning of a key, which tells the machines of a cluster apart.
pub(super) fn short(key: &PublicKey) -> u64 {
    key.as_bytes().first_chunk().copied().map_or(0, u64::from_be_bytes)
}

/// Returns the length of a packet to this address whose text has `room` bytes.
pub(super) fn length(to: IpAddr, room: usize) -> usize {
    OVERHEAD + room + if to.is_ipv4() { HEADERS_V4 } else { HEADERS_V6 }
}

/// Returns the bytes for text in a packet of this length.
pub(super) fn room(to: IpAddr, packet: usize) -> usize {
    packet.saturating_sub(length(to, 0))
}

/// Returns a copy of a packet if it is a question or an answer, valid or not.
pub(super) fn copy_of(headers: &Headers, packet: &[u8]) -> Option<Vec<u8>> {
    if !matches!(headers.protocol, ICMP | ICMPV6) || headers.is_fragment {
        return None;
    }
    let message = packet.get(headers.transport..headers.length)?;
    let is_echo = matches!(message.first(), Some(&(REQUEST | REPLY | REQUEST_V6 | REPLY_V6)));
    (is_echo && message.get(8..)?.starts_with(&WORD)).then(|| packet.to_vec())
}

impl<'a> Echo<'a> {
    /// Reads a packet of [`copy_of`]. Returns none if it is truncated.
    pub(super) fn read(headers: &Headers, packet: &'a [u8]) -> Option<Self> {
        let message = packet.get(headers.transport..headers.length)?;
        let number = |at: usize| message.get(at..)?.first_chunk().copied().map(u64::from_be_bytes);
        let length = u16::from_be_bytes(*message.get(32..)?.first_chunk()?);
        Some(Self {
            is_answer: matches!(message.first(), Some(&(REPLY | REPLY_V6))),
            number: number(16)?,
            about: number(24)?,
            text: message.get(OVERHEAD..)?.get(..length.into())?,
        })
    }

    /// Returns the packet from one overlay address to another. `length` is at least that of its contents.
    pub(super) fn write(&self, from: IpAddr, to: IpAddr, length: usize) -> Option<Vec<u8>> {
        let total = u16::try_from(length).ok()?;
        let (mut packet, kind) = match (from, to) {
            (IpAddr::V4(from), IpAddr::V4(to)) => {
                let [high, low] = total.to_be_bytes();
                let header = [0x45, 0, high, low, 0, 0, 0x40, 0, 64, ICMP, 0, 0];
                let mut header = [&header[..], &from.octets(), &to.octets()].concat();
                let wrong = (checksum(&header) ^ 1).to_be_bytes();
                header.get_mut(10..12)?.copy_from_slice(&wrong);
                (header, if self.is_answer { REPLY } else { REQUEST })
            }
            (IpAddr::V6(from), IpAddr::V6(to)) => {
                let [high, low] = total.checked_sub(40)?.to_be_bytes();
                let header = [0x60, 0, 0, 0, high, low, 0, 64];
                let header = [&header[..], &from.octets(), &to.octets(), &DISCARD].concat();
                (header, if self.is_answer { REPLY_V6 } else { REQUEST_V6 })
            }
            _ => return None,
        };
        packet.extend([kind, 0, 0, 0, 0, 0, 0, 0]);
        packet.extend(WORD);
        packet.extend(self.number.to_be_bytes());
        packet.extend(self.about.to_be_bytes());
        packet.extend(u16::try_from(self.text.len()).ok()?.to_be_bytes());
        packet.extend(self.text);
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
            for is_answer in [true, false] {
                let echo = Echo { is_answer, number: 7, about: u64::MAX, text: b"text" };
                assert_eq!((length(to, 4), room(to, 100)), (overhead + 4, 100 - overhead));
                assert_eq!(echo.write(from, to, length(to, 3)), None, "too short");
                for length in [length(to, 4), 300] {
                    let packet = echo.write(from, to, length).unwrap();
                    let headers = Headers::of(&packet).unwrap();
                    assert_eq!((headers.source, headers.destination), (from, to));
                    assert_eq!((headers.length, packet.len()), (length, length));
                    assert_eq!(copy_of(&headers, &packet).as_ref(), Some(&packet));
                    assert_eq!(Echo::read(&headers, &packet), Some(echo));
                }
            }
        }
    }

    /// A checksum has two representations of zero, so a changed one could be right as well.
    #[test]
    fn checksum_is_wrong_for_every_address() {
        for last in 0..=u16::MAX {
            let [high, low] = last.to_be_bytes();
            let (from, to) = ([10, 99, 0, 1].into(), [10, 99, high, low].into());
            let echo = Echo { is_answer: false, number: 0, about: 0, text: b"" };
            let packet = echo.write(from, to, length(to, 0)).unwrap();
            assert_ne!(checksum(&packet[..20]), 0, "{to}");
        }
    }
}
