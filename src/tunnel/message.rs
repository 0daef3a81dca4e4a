//! Checks type and length of WireGuard messages, and reads their indices (section 5.4 of the
//! paper).

/// Length of a handshake initiation (section 5.4.2).
pub(super) const INITIATION_LEN: usize = 148;
/// Length of a handshake response (section 5.4.3).
pub(super) const RESPONSE_LEN: usize = 92;
/// Length of a cookie reply (section 5.4.7).
pub(super) const COOKIE_REPLY_LEN: usize = 64;
/// Bytes that transport data adds to a packet: a header of 16 and an authentication tag of 16
/// (section 5.4.6).
pub(super) const DATA_OVERHEAD: usize = 32;
/// Packets are padded to a multiple of this length (section 5.4.6).
pub(super) const PADDING: usize = 16;
/// The first counter that is never used (section 6.5).
const REJECT_AFTER_MESSAGES: u64 = u64::MAX - (1 << 13);

/// The type of a datagram, with the index that identifies the session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Message {
    Initiation,
    Response { receiver: u32 },
    CookieReply { receiver: u32 },
    Data { receiver: u32 },
}

impl Message {
    /// Returns the type of a datagram; `None` if it is not a WireGuard message.
    #[inline]
    pub(super) fn parse(datagram: &[u8]) -> Option<Self> {
        match (u32_at(datagram, 0)?, datagram.len()) {
            (1, INITIATION_LEN) => Some(Message::Initiation),
            (2, RESPONSE_LEN) => Some(Message::Response { receiver: u32_at(datagram, 8)? }),
            (3, COOKIE_REPLY_LEN) => Some(Message::CookieReply { receiver: u32_at(datagram, 4)? }),
            (4, DATA_OVERHEAD..) => Some(Message::Data { receiver: u32_at(datagram, 4)? }),
            _ => None,
        }
    }
}

/// Returns the length of a packet with padding, which must not exceed the MTU (kernel: send.c,
/// `calculate_skb_padding`).
pub(super) fn padded_len(length: usize, mtu: usize) -> usize {
    length.next_multiple_of(PADDING).min(mtu.max(length))
}

/// Returns the sender index of a handshake message.
pub(super) fn sender_index(message: &[u8]) -> Option<u32> {
    u32_at(message, 4)
}

/// Returns the counter of transport data; `None` if the counter has reached
/// [`REJECT_AFTER_MESSAGES`].
pub(super) fn counter(data: &[u8]) -> Option<u64> {
    let counter = u64::from_le_bytes(data.get(8..16)?.try_into().ok()?);
    (counter < REJECT_AFTER_MESSAGES).then_some(counter)
}

fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_le_bytes(bytes.get(at..at + 4)?.try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(kind: u32, len: usize) -> Vec<u8> {
        let mut bytes: Vec<u8> = (0..len).map(|i| i as u8).collect();
        bytes[..4].copy_from_slice(&kind.to_le_bytes());
        bytes
    }

    #[test]
    fn messages_of_other_lengths_are_refused() {
        for (kind, len) in [(1, INITIATION_LEN), (2, RESPONSE_LEN), (3, COOKIE_REPLY_LEN)] {
            assert!(Message::parse(&message(kind, len)).is_some());
            assert_eq!(Message::parse(&message(kind, len - 1)), None);
            assert_eq!(Message::parse(&message(kind, len + 1)), None);
        }
        assert_eq!(Message::parse(&message(4, DATA_OVERHEAD - 1)), None);
        assert_eq!(
            Message::parse(&message(4, 2000)),
            Some(Message::Data { receiver: 0x0706_0504 })
        );
    }

    #[test]
    fn unknown_types_and_nonzero_reserved_bytes_are_refused() {
        assert_eq!(Message::parse(&[]), None);
        assert_eq!(Message::parse(&[1, 0, 0]), None);
        assert_eq!(Message::parse(&message(0, INITIATION_LEN)), None);
        assert_eq!(Message::parse(&message(5, DATA_OVERHEAD)), None);
        assert_eq!(Message::parse(&message(1 | 1 << 8, INITIATION_LEN)), None);
    }

    #[test]
    fn counter_past_the_limit_is_refused() {
        let mut data = message(4, DATA_OVERHEAD);
        data[8..16].copy_from_slice(&(REJECT_AFTER_MESSAGES - 1).to_le_bytes());
        assert_eq!(counter(&data), Some(REJECT_AFTER_MESSAGES - 1));
        data[8..16].copy_from_slice(&u64::MAX.to_le_bytes());
        assert_eq!(counter(&data), None);
    }
}
