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

use wire::{Lzw, Reader, Value, malformed};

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
    let name = string(name);
    let incarnation = [&b"\xabIncarnation\xce"[..], &incarnation.to_be_bytes()].concat();
    [&label_header(label), &[DEAD, 0x83][..], &incarnation, b"\xa4Node", &name, b"\xa4From", &name]
        .concat()
}

/// Returns a memberlist ping, which only the member with this name acknowledges.
pub(crate) fn ping_request(label: &[u8], name: &[u8]) -> Vec<u8> {
    [&label_header(label), &[PING, 0x82][..], b"\xa5SeqNo\x01\xa4Node", &string(name)].concat()
}

/// Encodes a string in its 16-bit form, which every version of MessagePack has.
fn string(text: &[u8]) -> Vec<u8> {
    [&[0xda][..], &(text.len() as u16).to_be_bytes(), text].concat()
}

/// Passes each member that a datagram declares alive to `visit`. The label must have been removed.
pub(crate) fn read_alive(datagram: &[u8], mut visit: impl FnMut(Node)) -> io::Result<()> {
    let message = match datagram {
        [CHECKSUM, _, _, _, _, rest @ ..] => rest,
        _ => datagram,
    };
    match open(message)? {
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

/// Returns the type of a message and a reader of its body, which it decompresses if necessary.
pub(crate) fn open<'a>(
    mut message: impl BufRead + 'a,
) -> io::Result<(u8, Reader<Box<dyn BufRead + 'a>>)> {
    let is_compressed = message.fill_buf()?.first() == Some(&COMPRESSED);
    let mut reader: Reader<Box<dyn BufRead>> = Reader::new(match is_compressed {
        true => Box::new(BufReader::new(Lzw::new(compressed_payload(message)?))),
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
        let (mut nodes, mut state_len, mut is_join) = (None, None, false);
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
    /// The version of the member's state. The member increases it to refute a report of its death,
    /// and memberlist ignores messages with a lower number.
    pub(crate) incarnation: u32,
    state: u64,
}

impl Node {
    pub(crate) fn read(reader: &mut Reader<impl BufRead>) -> io::Result<Self> {
        let (mut name, mut ip, mut port, mut state) = (Vec::new(), None, None, STATE_ALIVE);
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
