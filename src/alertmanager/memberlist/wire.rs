//! The encodings in an answer of Alertmanager: LZW, MessagePack and Protocol Buffers, as far as it uses them.
//!
//! The bytes come from a peer: nothing here may panic, or use more memory than its limit.

use std::collections::HashMap;

use weezl::decode::Decoder;
use weezl::{BitOrder, LzwStatus};

/// Decompresses `bytes`. Returns `None` if they are damaged, or longer than `limit` afterwards.
pub(super) fn decompress(mut bytes: &[u8], limit: usize) -> Option<Vec<u8>> {
    let mut decoder = Decoder::new(BitOrder::Lsb, 8);
    let (mut plain, mut buffer) = (Vec::new(), vec![0; 1 << 16]);
    loop {
        let done = decoder.decode_bytes(bytes, &mut buffer);
        plain.extend_from_slice(buffer.get(..done.consumed_out)?);
        bytes = bytes.get(done.consumed_in..)?;
        match done.status {
            _ if plain.len() > limit => return None,
            Ok(LzwStatus::Done) => return Some(plain),
            Ok(LzwStatus::Ok) => {}
            _ => return None,
        }
    }
}

/// A value of a field. Strings count as bytes, false and nothing as 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Value<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

impl<'a> Value<'a> {
    pub(super) fn number(self) -> Option<u64> {
        if let Self::Number(number) = self { Some(number) } else { None }
    }

    pub(super) fn bytes(self) -> Option<&'a [u8]> {
        if let Self::Bytes(bytes) = self { Some(bytes) } else { None }
    }
}

/// Bytes that are read from their beginning. Each function returns `None` if too few are left, or others are expected.
pub(super) struct Reader<'a>(pub(super) &'a [u8]);

impl<'a> Reader<'a> {
    pub(super) fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(count)?;
        self.0 = rest;
        Some(taken)
    }

    pub(super) fn byte(&mut self) -> Option<u8> {
        self.take(1)?.first().copied()
    }

    /// Reads a number of some bytes, the most significant one first.
    fn number(&mut self, length: usize) -> Option<u64> {
        Some(self.take(length)?.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    /// Reads a structure in MessagePack, which is a map with the names of its fields.
    pub(super) fn structure(&mut self) -> Option<HashMap<&'a [u8], Value<'a>>> {
        let count = self.byte().filter(|first| first & 0xf0 == 0x80)? & 0x0f;
        (0..count).map(|_| Some((self.value()?.bytes()?, self.value()?))).collect()
    }

    /// Reads a value in MessagePack.
    fn value(&mut self) -> Option<Value<'a>> {
        let length = match self.byte()? {
            small @ ..0x80 => return Some(Value::Number(small.into())),
            0xc0 | 0xc2 => return Some(Value::Number(0)),
            0xc3 => return Some(Value::Number(1)),
            // With and without a sign: a negative number would be refused as too large.
            number @ 0xcc..=0xd3 => {
                return self.number(1 << (number & 3)).map(Value::Number);
            }
            short @ 0xa0..0xc0 => u64::from(short & 0x1f),
            0xc4 | 0xd9 => self.number(1)?,
            0xc5 | 0xda => self.number(2)?,
            0xc6 | 0xdb => self.number(4)?,
            _ => return None,
        };
        self.take(length.try_into().ok()?).map(Value::Bytes)
    }

    /// Reads the field of a message in Protocol Buffers, with its number.
    pub(super) fn field(&mut self) -> Option<(u64, Value<'a>)> {
        let key = self.varint()?;
        let value = match key & 7 {
            0 => Value::Number(self.varint()?),
            1 => Value::Bytes(self.take(8)?),
            2 => Value::Bytes(self.with_length()?),
            5 => Value::Bytes(self.take(4)?),
            _ => return None,
        };
        Some((key >> 3, value))
    }

    /// Reads bytes in Protocol Buffers, behind their length.
    pub(super) fn with_length(&mut self) -> Option<&'a [u8]> {
        let length = self.varint()?.try_into().ok()?;
        self.take(length)
    }

    fn varint(&mut self) -> Option<u64> {
        let mut number = 0;
        for shift in (0..64).step_by(7) {
            let byte = self.byte()?;
            number |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(number);
            }
        }
        None
    }
}
