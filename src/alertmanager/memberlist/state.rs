//! What an Alertmanager answers at its gossip port: the members that it knows, silences and notifications.

use std::collections::{BTreeSet, HashMap};
use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use super::wire::{Reader, Value, decompress};

/// The greatest length of an answer, compressed or not. Alertmanager refuses silences and notifications of over 20 MiB, and
/// this leaves room for the members.
pub const LIMIT: usize = 24 << 20;

/// Types of messages, and a state of a member, in hashicorp/memberlist (net.go, state.go).
const PUSH_PULL: u8 = 6;
const COMPRESSED: u8 = 9;
const LABEL: u8 = 244;
const ALIVE: u64 = 0;

/// The state of one Alertmanager.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct State {
    /// The gossip addresses and names of the members that it takes for alive. Alertmanager gets a new name at each start.
    pub alive: BTreeSet<(SocketAddr, Vec<u8>)>,
    pub entries: HashMap<Key, Version>,
}

/// A silence or a notification.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Key {
    Silence(Vec<u8>),
    /// The group of alerts, and its receiver.
    Notification(Vec<u8>, Vec<u8>),
}

/// The version of an entry, in Unix time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Version {
    /// Seconds and nanoseconds.
    pub changed: (i64, i64),
    /// The second after which each member deletes the entry, at a time of its own.
    pub expires: i64,
}

/// Returns the question that Alertmanager answers with its [`State`]: a full exchange, to which we bring nothing. `label`
/// is that of its cluster, which may be empty.
pub fn question(label: &str) -> Vec<u8> {
    let mut question = Vec::new();
    if let Ok(length @ 1..) = u8::try_from(label.len()) {
        question.extend([LABEL, length]);
        question.extend(label.as_bytes());
    }
    question.push(PUSH_PULL);
    question.extend(b"\x83\xa5Nodes\x00\xacUserStateLen\x00\xa4Join\xc2");
    question
}

/// Reads an answer. Returns `None` if it is not complete, or not that of an Alertmanager.
pub fn read(answer: &[u8]) -> Option<State> {
    let mut answer = Reader(answer);
    let mut kind = answer.byte()?;
    let plain;
    if kind == COMPRESSED {
        plain = decompress(answer.structure()?.get(&b"Buf"[..])?.bytes()?, LIMIT)?;
        answer = Reader(&plain);
        kind = answer.byte()?;
    }
    if kind != PUSH_PULL {
        return None;
    }
    let header = answer.structure()?;
    let number = |name: &[u8]| header.get(name)?.number();
    let mut state = State::default();
    for _ in 0..number(b"Nodes")? {
        let member = answer.structure()?;
        let field = |name: &[u8]| member.get(name).copied();
        if field(b"State")?.number()? == ALIVE {
            let address = address(field(b"Addr")?.bytes()?)?;
            let port = field(b"Port")?.number()?.try_into().ok()?;
            let name = field(b"Name")?.bytes()?.to_vec();
            state.alive.insert((SocketAddr::new(address, port), name));
        }
    }
    let mut parts = Reader(answer.take(number(b"UserStateLen")?.try_into().ok()?)?);
    while !parts.0.is_empty() {
        let part = Message::read(parts.field()?.1.bytes()?)?;
        let entry = match part.bytes(1) {
            b"sil" => silence,
            b"nfl" => notification,
            _ => continue,
        };
        let mut entries = Reader(part.bytes(2));
        while !entries.0.is_empty() {
            let with_expiry = Message::read(entries.with_length()?)?;
            let (key, changed) = entry(&Message::read(with_expiry.bytes(1))?)?;
            let (expires, _) = with_expiry.time(2)?;
            state.entries.insert(key, Version { changed, expires });
        }
    }
    Some(state)
}

fn silence(silence: &Message<'_>) -> Option<(Key, (i64, i64))> {
    Some((Key::Silence(silence.bytes(1).to_vec()), silence.time(5)?))
}

fn notification(entry: &Message<'_>) -> Option<(Key, (i64, i64))> {
    let (group, receiver) = (entry.bytes(1).to_vec(), entry.bytes(2).to_vec());
    Some((Key::Notification(group, receiver), entry.time(5)?))
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    match <[u8; 4]>::try_from(bytes) {
        Ok(ipv4) => Some(ipv4.into()),
        Err(_) => Some(Ipv6Addr::from(<[u8; 16]>::try_from(bytes).ok()?).to_canonical()),
    }
}

/// A message of Protocol Buffers. A field that is missing has the value 0, or no bytes.
struct Message<'a>(Vec<(u64, Value<'a>)>);

impl<'a> Message<'a> {
    fn read(bytes: &'a [u8]) -> Option<Self> {
        let (mut message, mut fields) = (Reader(bytes), Vec::new());
        while !message.0.is_empty() {
            fields.push(message.field()?);
        }
        Some(Self(fields))
    }

    fn get(&self, number: u64) -> Option<Value<'a>> {
        self.0.iter().find(|(it, _)| *it == number).map(|(_, value)| *value)
    }

    fn bytes(&self, number: u64) -> &'a [u8] {
        self.get(number).and_then(Value::bytes).unwrap_or_default()
    }

    /// Returns seconds and nanoseconds.
    fn time(&self, number: u64) -> Option<(i64, i64)> {
        let time = Message::read(self.bytes(number))?;
        let part = |number| time.get(number).and_then(Value::number).unwrap_or_default();
        Some((part(1).cast_signed(), part(2).cast_signed()))
    }
}

#[cfg(test)]
mod tests {
    use base64ct::{Base64, Encoding};

    use super::*;

    /// The answer of Alertmanager 0.25 on 127.0.0.1, with one silence.
    const ANSWER: &str = "\
    CYKkQWxnbwCjQnVm2gDxAA0MIqXkTRo3wko5eUOmzJwArKrMKSNnCp0wdMowKeMmziFSQciQkUPqDwAAAVYlcTMmjBw3GNO8cROA\
    VJMyF0GRchKmTRldMGI0CaLkiJEaNYzgqDHECZYgOaLAaEJEiRQoSGiQgvJGDp1mIwyVsoixDIBRVua4MRWggICTABQUUDDAjRk2\
    CtDQnZOGjYQwYBRYUUDCjJkaOGgcHtNCRpgZNVrQCDPGTAvKOGK0gAFDBgwyY0DLyFFjjAQDEgKE0RBAjIYFCFpdipXNAARn0VI1\
    EWEAASBXmUg9UAFbNm3buHULCUBHSQDTvQF1myU8IA==";

    #[test]
    fn answer_of_alertmanager_is_read() {
        let state = read(&Base64::decode_vec(ANSWER).unwrap()).unwrap();
        let alive: Vec<_> = state.alive.iter().map(|(address, _)| address.to_string()).collect();
        assert_eq!(alive, ["127.0.0.1:9094"]);
        let silence = Key::Silence(b"ff584f5c-2a35-4acf-ac81-0020dcdc295c".to_vec());
        // It ends in the year 2100, and is deleted after five days more.
        assert_eq!(state.entries[&silence].expires, 4_102_444_800 + 5 * 86_400);
    }

    #[test]
    fn damaged_answer_does_no_harm() {
        let compressed = Base64::decode_vec(ANSWER).unwrap();
        let fields = Reader(&compressed[1..]).structure().unwrap();
        let plain = decompress(fields[&b"Buf"[..]].bytes().unwrap(), LIMIT).unwrap();
        let mut random = fastrand::Rng::with_seed(1);
        for whole in [compressed, plain] {
            for _ in 0..20_000 {
                let mut damaged = whole.clone();
                for _ in 0..random.usize(1..4) {
                    let at = random.usize(..damaged.len());
                    damaged[at] = random.u8(..);
                }
                damaged.truncate(random.usize(1..=2 * whole.len()));
                let members = read(&damaged).map_or(0, |state| state.alive.len());
                assert!(members <= 1, "{damaged:02x?}");
            }
        }
    }

    #[test]
    fn small_answer_with_a_large_content_is_refused() {
        let zeros = vec![0; LIMIT + 1];
        let compressed =
            weezl::encode::Encoder::new(weezl::BitOrder::Lsb, 8).encode(&zeros).unwrap();
        assert!(compressed.len() < 100_000);
        assert_eq!(decompress(&compressed, LIMIT), None);
        assert_eq!(decompress(&compressed, LIMIT + 1), Some(zeros));
    }
}
