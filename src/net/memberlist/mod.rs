//! The messages of Alertmanager's gossip protocol, hashicorp/memberlist.
//!
//! Their content comes from peers. Nothing here may panic, or allocate by a length that a peer
//! chooses.
#![cfg_attr(
    not(test),
    deny(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, clippy::panic)
)]

pub(crate) mod wire;

use std::io::{self, BufRead, BufReader};
use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use wire::{Decompressor, Reader, Value, malformed};

/// Message types, from memberlist's net.go.
const PING: u8 = 0;
const ALIVE: u8 = 4;
const DEAD: u8 = 5;
pub(crate) const PUSH_PULL: u8 = 6;
const COMPOUND: u8 = 7;
const COMPRESSED: u8 = 9;
const CHECKSUM: u8 = 12;
const LABEL: u8 = 244;

/// Node states, from memberlist's state.go.
const STATE_ALIVE: u64 = 0;
const STATE_SUSPECT: u64 = 1;

/// Returns the header that precedes each datagram and request in a cluster with this label. An
/// empty label has no header.
pub(crate) fn label_header(label: &[u8]) -> Vec<u8> {
    match u8::try_from(label.len()) {
        Ok(length @ 1..) => [&[LABEL, length], label].concat(),
        _ => Vec::new(),
    }
}

/// Splits a datagram or a request into its label, which may be empty, and the rest.
pub(crate) fn split_label(bytes: &[u8]) -> (&[u8], &[u8]) {
    match bytes {
        [LABEL, length, rest @ ..] => rest.split_at_checked((*length).into()).unwrap_or_default(),
        _ => (&[], bytes),
    }
}

/// Returns the datagram by which a member leaves the cluster: it declares itself dead.
pub(crate) fn leave(label: &[u8], name: &[u8], incarnation: u32) -> Vec<u8> {
    let name = encode_string(name);
    let incarnation = [&b"\xabIncarnation\xce"[..], &incarnation.to_be_bytes()].concat();
    [&label_header(label), &[DEAD, 0x83][..], &incarnation, b"\xa4Node", &name, b"\xa4From", &name]
        .concat()
}

/// Returns a memberlist ping, which only the member with this name acknowledges.
pub(crate) fn ping_request(label: &[u8], name: &[u8]) -> Vec<u8> {
    [&label_header(label), &[PING, 0x82][..], b"\xa5SeqNo\x01\xa4Node", &encode_string(name)]
        .concat()
}

/// Encodes a string in its 16-bit form, which every version of MessagePack has.
fn encode_string(text: &[u8]) -> Vec<u8> {
    [&[0xda][..], &(text.len() as u16).to_be_bytes(), text].concat()
}

/// Passes each member that a datagram declares alive to `visit`. The label must have been removed.
pub(crate) fn read_alive(
    datagram: &[u8],
    decompressor: &mut Decompressor,
    mut visit: impl FnMut(Node),
) -> io::Result<()> {
    match open(strip_checksum(datagram), decompressor)? {
        (ALIVE, mut reader) => visit(Node::read(&mut reader)?),
        (COMPOUND, mut reader) => {
            let lengths: io::Result<Vec<_>> =
                (0..reader.byte()?).map(|_| reader.big_endian(2)).collect();
            for length in lengths? {
                let end = reader.end_of(length)?;
                if reader.byte()? == ALIVE {
                    visit(Node::read(&mut reader)?);
                }
                reader.skip_to(end)?;
            }
        }
        _ => {}
    }
    Ok(())
}

/// Returns true if a datagram is a ping, with or without piggybacked messages. The label must have
/// been removed.
pub(crate) fn is_ping(datagram: &[u8], decompressor: &mut Decompressor) -> bool {
    let mut read = || -> io::Result<bool> {
        let (mut kind, mut reader) = open(strip_checksum(datagram), decompressor)?;
        if kind == COMPOUND {
            // A ping is always the first part, and follows the lengths of all parts.
            for _ in 0..reader.byte()? {
                reader.big_endian(2)?;
            }
            kind = reader.byte()?;
        }
        // The type alone is no proof: encrypted gossip, or another protocol, can begin with the
        // same byte.
        let mut has_sequence_number = false;
        if kind == PING {
            reader.map(|_, field, _| {
                has_sequence_number |= field == b"SeqNo";
                Ok(())
            })?;
        }
        Ok(has_sequence_number)
    };
    read().unwrap_or(false)
}

fn strip_checksum(datagram: &[u8]) -> &[u8] {
    match datagram {
        [CHECKSUM, _, _, _, _, rest @ ..] => rest,
        _ => datagram,
    }
}

/// Returns the type of a message and a reader of its body. Decompresses the message if necessary.
pub(crate) fn open<'a>(
    mut message: impl BufRead + 'a,
    decompressor: &'a mut Decompressor,
) -> io::Result<(u8, Reader<Box<dyn BufRead + 'a>>)> {
    let is_compressed = message.fill_buf()?.first() == Some(&COMPRESSED);
    let mut reader: Reader<Box<dyn BufRead>> = Reader::new(match is_compressed {
        true => Box::new(BufReader::new(decompressor.decompress(compressed_payload(message)?))),
        false => Box::new(message),
    });
    Ok((reader.byte()?, reader))
}

fn compressed_payload(message: impl BufRead) -> io::Result<impl BufRead> {
    let mut reader = Reader::new(message);
    reader.byte()?;
    for _ in 0..reader.map_len()? {
        match reader.map_field()? {
            (name, Value::Bytes { end }) if name == b"Buf" => return Ok(reader.into_stream(end)),
            (_, value) => reader.skip(value)?,
        }
    }
    Err(malformed())
}

/// The beginning of a push/pull message. The nodes follow it, and then Alertmanager's own state.
pub(crate) struct StateHeader {
    pub(crate) nodes: u64,
    pub(crate) state_len: u64,
    /// True for a join or a reconnect, false for a periodic exchange.
    pub(crate) is_join: bool,
}

impl StateHeader {
    pub(crate) fn read(reader: &mut Reader<impl BufRead>) -> io::Result<Self> {
        let mut nodes = None;
        let mut state_len = None;
        let mut is_join = false;
        reader.map(|_, name, value| {
            match (name, value) {
                (b"Nodes", Value::Number(number)) => nodes = Some(number),
                (b"UserStateLen", Value::Number(number)) => state_len = Some(number),
                (b"Join", Value::Number(number)) => is_join = number != 0,
                _ => {}
            }
            Ok(())
        })?;
        let (nodes, state_len) = nodes.zip(state_len).ok_or_else(malformed)?;
        Ok(Self { nodes, state_len, is_join })
    }
}

/// A member, as a push/pull or an alive message describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Node {
    pub(crate) name: Vec<u8>,
    pub(crate) address: SocketAddr,
    /// The version of the member's state. The member increases this number to refute a report of
    /// its death, and memberlist ignores messages with a lower number.
    pub(crate) incarnation: u32,
    state: u64,
}

impl Node {
    pub(crate) fn read(reader: &mut Reader<impl BufRead>) -> io::Result<Self> {
        let mut name = Vec::new();
        let mut ip = None;
        let mut port = None;
        let mut state = STATE_ALIVE;
        let mut incarnation = 0;
        reader.map(|reader, field, value| {
            match (field, value) {
                (b"Name" | b"Node", Value::Bytes { end }) => name = reader.string(end)?,
                (b"Addr", Value::Bytes { end }) => ip = ip_address(&reader.string(end)?),
                (b"Port", Value::Number(number)) => port = u16::try_from(number).ok(),
                (b"Incarnation", Value::Number(number)) => incarnation = number as u32,
                (b"State", Value::Number(number)) => state = number,
                _ => {}
            }
            Ok(())
        })?;
        Ok(Self { name, address: ip.zip(port).ok_or_else(malformed)?.into(), incarnation, state })
    }

    pub(crate) fn is_alive(&self) -> bool {
        self.state == STATE_ALIVE
    }

    pub(crate) fn is_suspect(&self) -> bool {
        self.state == STATE_SUSPECT
    }
}

fn ip_address(bytes: &[u8]) -> Option<IpAddr> {
    match <[u8; 4]>::try_from(bytes) {
        Ok(ipv4) => Some(ipv4.into()),
        Err(_) => Some(Ipv6Addr::from(<[u8; 16]>::try_from(bytes).ok()?).to_canonical()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BARE_PING: &[u8] = b"\x00\x82\xa4Node\xa1b\xa5SeqNo\x07";
    const ACK: &[u8] = b"\x02\x82\xa7Payload\xa0\xa5SeqNo\x07";
    const INDIRECT_PING: &[u8] = b"\x01\x82\xa4Node\xa1b\xa5SeqNo\x07";
    const SILENCE: &[u8] = b"\x08\x0a\x03sil";
    /// A ping with two piggybacked silences, captured from Alertmanager 0.25.
    const COMPRESSED_PING: &str = "\
        0982a4416c676f00a3427566da0148000f0c00d006c01e83000a9172f2864c195d30623411726308952c528e\
        5c9171c388911b33644ca1126409961845a4949a52260e4317aaa6bca923674c992064c8c821a5600c000131\
        67d62cc3d0214489142d66b162a3891324546e383932648610194ba128a11194a64d286fe4d06936c2100205\
        03e6a46123618e1c056814909021c60c991930c4d06841c3cc8d317cc3e090d102879830655ac0b85166cc5f\
        1c61720cae21418184006134148831a306480d0c1000dab72d9b0108bcdc455b25408401d1ae32917aa022f4\
        e8d2a753af1620a4001d3969c2b0519240ce4c37775be47021e135a06eb3669f4dbbb6eddbb8246890199323\
        4698183114872113be6f19c26272d0d82ba6069930336e8491d13d878cca973317085923c70cd0a291661a04\
        f1d4b34f2f01b8069b6cb4d926e069051e18406fbf05375c71c725870373ce41375b40";

    fn compound(first: &[u8], second: &[u8]) -> Vec<u8> {
        [&[COMPOUND, 2, 0, first.len() as u8, 0, second.len() as u8], first, second].concat()
    }

    fn compressed_ping() -> Vec<u8> {
        let byte = |at| u8::from_str_radix(&COMPRESSED_PING[at..at + 2], 16).unwrap();
        (0..COMPRESSED_PING.len()).step_by(2).map(byte).collect()
    }

    fn is_ping(datagram: &[u8]) -> bool {
        super::is_ping(datagram, &mut Decompressor::default())
    }

    #[test]
    fn ping_is_recognised_in_each_encoding() {
        for ping in [BARE_PING.to_vec(), compound(BARE_PING, SILENCE), compressed_ping()] {
            assert!(is_ping(&ping), "{ping:x?}");
            assert!(is_ping(&[&[CHECKSUM, 1, 2, 3, 4], &ping[..]].concat()), "{ping:x?}");
        }
    }

    #[test]
    fn damaged_message_does_not_affect_the_next_one() {
        let decompress = |message: &[u8], decompressor: &mut Decompressor| {
            let mut plain = Vec::new();
            let (_, reader) = open(message, decompressor)?;
            io::copy(&mut reader.into_stream(u64::MAX), &mut plain).map(|_| plain)
        };
        let (ping, mut decompressor) = (compressed_ping(), Decompressor::default());
        let plain = decompress(&ping, &mut decompressor).unwrap();
        for at in 0..ping.len() {
            for damaged in [ping[..at].to_vec(), [&ping[..at], &[0xff; 400]].concat()] {
                let _ = decompress(&damaged, &mut decompressor);
                let next = decompress(&ping, &mut decompressor);
                assert_eq!(next.ok().as_ref(), Some(&plain), "after {damaged:x?}");
            }
        }
    }

    #[test]
    fn other_datagrams_are_not_pings() {
        for message in [ACK, INDIRECT_PING, SILENCE] {
            assert!(!is_ping(message), "{message:x?}");
            assert!(!is_ping(&compound(message, SILENCE)), "{message:x?}");
        }
        // Encrypted gossip begins with a version, which can be 0, and goes on with random bytes.
        for second in 0..=u8::MAX {
            assert!(!is_ping(&[PING, second, 0xa1, b'x', 1]), "{second}");
        }
        for length in 0..BARE_PING.len() {
            assert!(!is_ping(&BARE_PING[..length]), "{length}");
        }
    }
}
