//! A whole state of Alertmanager, as one member can push it to another.
//!
//! Alertmanager trusts the lengths in a state, and allocates what they claim. So a state that was
//! read is checked and encoded again, and never passed on as it came.

use std::io::{self, BufRead, Write};
use std::time::Duration;

use jiff::Timestamp;

use super::state::{Kind, read_entry};
use crate::alertmanager::silence::Silence;
use crate::net::memberlist::wire::{Decompressor, Reader, Value, malformed};
use crate::net::memberlist::{self, Node, PUSH_PULL, StateHeader};

/// memberlist refuses a larger state.
const MAX_LEN: u64 = 20 << 20;
const SILENCES: &[u8] = b"sil";
const NOTIFICATIONS: &[u8] = b"nfl";

/// Silences and entries of the notification log.
#[derive(Default)]
pub(crate) struct State {
    /// A `FullState` of Alertmanager's cluster.proto.
    encoded: Vec<u8>,
    silence_count: usize,
}

impl State {
    /// Returns a state with the silences of an API, which keep their ids.
    ///
    /// `retention` is how long a member keeps a silence after its end.
    pub(crate) fn of_silences(silences: &[Silence], retention: Duration) -> Self {
        let entries: Vec<_> =
            silences.iter().filter_map(|silence| encode_silence(silence, retention)).collect();
        Self { encoded: part(SILENCES, &entries.concat()), silence_count: entries.len() }
    }

    pub(crate) fn silence_count(&self) -> usize {
        self.silence_count
    }

    /// Writes a push/pull request with this state, and with no member.
    ///
    /// It is not compressed, unlike Alertmanager's own, so `strict` lets it pass.
    pub(super) fn push(&self, label: &str, stream: &mut impl Write) -> io::Result<()> {
        let mut head = memberlist::label_header(label.as_bytes());
        head.push(PUSH_PULL);
        head.extend(b"\x83\xa5Nodes\x00\xa4Join\xc2\xacUserStateLen\xce");
        head.extend(u32::try_from(self.encoded.len()).map_err(|_| malformed())?.to_be_bytes());
        stream.write_all(&head)?;
        stream.write_all(&self.encoded)
    }

    /// Parses a push/pull response.
    pub(super) fn read(response: impl BufRead) -> io::Result<Self> {
        let mut decompressor = Decompressor::default();
        let (message_type, mut reader) = memberlist::open(response, &mut decompressor)?;
        let StateHeader { nodes, state_len, .. } = StateHeader::read(&mut reader)?;
        if message_type != PUSH_PULL || state_len > MAX_LEN {
            return Err(malformed());
        }
        for _ in 0..nodes {
            Node::read(&mut reader)?;
        }

        let mut state = Self::default();
        let end = reader.end_of(state_len)?;
        reader.message(end, |reader, field, value| match (field, value) {
            (1, Value::Bytes { end }) => state.read_part(reader, end),
            _ => Ok(()),
        })?;
        Ok(state)
    }

    /// Reads a `Part` of cluster.proto, and keeps it if it is of a known kind.
    fn read_part(&mut self, reader: &mut Reader<impl BufRead>, end: u64) -> io::Result<()> {
        let (mut name, mut entries) = (Vec::new(), Vec::new());
        reader.message(end, |reader, field, value| match (field, value) {
            (1, Value::Bytes { end }) => reader.string(end).map(|string| name = string),
            (2, Value::Bytes { end }) => reader.chunks(end, |chunk| entries.extend(chunk)),
            _ => Ok(()),
        })?;
        let kind = match name.as_slice() {
            SILENCES => Kind::Silence,
            NOTIFICATIONS => Kind::Notification,
            _ => return Ok(()),
        };

        let (mut reader, end) = (Reader::new(entries.as_slice()), entries.len() as u64);
        while reader.is_before(end) {
            let end = reader.delimited(end)?;
            read_entry(&mut reader, end, kind)?;
            self.silence_count += usize::from(kind == Kind::Silence);
        }
        self.encoded.extend(part(&name, &entries));
        Ok(())
    }
}

/// Returns a `MeshSilence` of silence.proto, behind its length.
fn encode_silence(silence: &Silence, retention: Duration) -> Option<Vec<u8>> {
    // Without a matcher, a silence would mute every alert.
    silence.matchers.first()?;
    let ends_at: Timestamp = silence.ends_at.parse().ok()?;
    let expires_at = ends_at.checked_add(retention).unwrap_or(Timestamp::MAX);

    let mut fields = bytes(1, &silence.id);
    for matcher in &silence.matchers {
        // EQUAL, REGEXP, NOT_EQUAL and NOT_REGEXP, in this order.
        let kind = u64::from(matcher.is_regex) + 2 * u64::from(!matcher.is_equal);
        let matcher = [number(1, kind), bytes(2, &matcher.name), bytes(3, &matcher.value)];
        fields.extend(bytes(2, matcher.concat()));
    }
    fields.extend(time(3, silence.starts_at.parse().ok()?));
    fields.extend(time(4, ends_at));
    fields.extend(time(5, silence.updated_at.parse().ok()?));
    fields.extend(bytes(8, &silence.created_by));
    fields.extend(bytes(9, &silence.comment));
    for (name, value) in silence.annotations.iter().flatten() {
        fields.extend(bytes(10, [bytes(1, name), bytes(2, value)].concat()));
    }

    let entry = [bytes(1, fields), time(2, expires_at)].concat();
    Some([varint(entry.len() as u64), entry].concat())
}

/// Returns a `Part`, as a field of `FullState`.
fn part(name: &[u8], entries: &[u8]) -> Vec<u8> {
    bytes(1, [bytes(1, name), bytes(2, entries)].concat())
}

fn time(field: u8, time: Timestamp) -> Vec<u8> {
    let seconds = number(1, time.as_second().cast_unsigned());
    bytes(field, [seconds, number(2, time.subsec_nanosecond().unsigned_abs().into())].concat())
}

fn bytes(field: u8, value: impl AsRef<[u8]>) -> Vec<u8> {
    let value = value.as_ref();
    [&[field << 3 | 2][..], &varint(value.len() as u64), value].concat()
}

fn number(field: u8, value: u64) -> Vec<u8> {
    [vec![field << 3], varint(value)].concat()
}

fn varint(value: u64) -> Vec<u8> {
    match value >> 7 {
        0 => vec![value as u8],
        rest => [vec![value as u8 | 0x80], varint(rest)].concat(),
    }
}

#[cfg(test)]
mod tests {
    use super::super::state::tests::recorded_response;
    use super::super::{Entry, read_state};
    use super::*;

    /// A request has the form of a response.
    fn pushed(state: &State) -> Vec<u8> {
        let mut request = Vec::new();
        state.push("", &mut request).unwrap();
        request
    }

    fn entries(response: &[u8]) -> Vec<Entry> {
        let mut entries = Vec::new();
        read_state(response, &mut |entry| entries.push(entry)).unwrap();
        entries
    }

    #[test]
    fn state_is_pushed_with_the_entries_that_were_read() {
        let response = recorded_response();
        let state = State::read(&response[..]).unwrap();
        assert_eq!(state.silence_count(), 1);
        assert_eq!(entries(&pushed(&state)), entries(&response));
    }

    #[test]
    fn entry_that_is_longer_than_its_part_is_refused() {
        let is_accepted =
            |encoded| State::read(&pushed(&State { encoded, silence_count: 0 })[..]).is_ok();
        assert!(is_accepted(part(SILENCES, &varint(0))));
        assert!(!is_accepted(part(SILENCES, &varint(1 << 40))));
        assert!(!is_accepted(part(NOTIFICATIONS, &varint(1 << 40))));
        let name_last = [bytes(2, varint(1 << 40)), bytes(1, SILENCES)].concat();
        assert!(!is_accepted(bytes(1, name_last)));
    }

    #[test]
    fn state_that_memberlist_would_refuse_is_not_read() {
        let state = State { encoded: part(b"new", &vec![0; 20 << 20]), silence_count: 0 };
        assert!(State::read(&pushed(&state)[..]).is_err());
    }

    #[test]
    fn silence_needs_a_matcher_and_outlives_its_end() {
        let silence = |matchers: &str| {
            format!(
                r#"{{"id": "a", "matchers": [{matchers}], "createdBy": "", "comment": "",
                "startsAt": "2020-01-01T00:00:00.000Z", "endsAt": "2100-01-01T00:00:00.000Z",
                "updatedAt": "1970-01-01T00:00:01.002Z"}}"#
            )
        };
        let matcher = r#"{"name": "a", "value": "b", "isRegex": false, "isEqual": true}"#;
        let silences = [matcher, ""].map(|it| serde_json::from_str(&silence(it)).unwrap());
        let state = State::of_silences(&silences, Duration::from_secs(7));
        let [Entry { updated, expires, .. }] = entries(&pushed(&state))[..] else { panic!() };
        assert_eq!((updated, expires), (1_002_000_000, 4_102_444_807));
    }
}
