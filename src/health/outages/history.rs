//! Earlier outages, as each machine has recorded them, for `hushwire doctor --at`.
//!
//! All times are Unix times in seconds. On the wire they are seconds before the present, because
//! clocks differ.
#![cfg_attr(
    not(test),
    deny(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, clippy::panic)
)]

use serde::{Deserialize, Serialize};

use crate::health::cause::Cause;
use crate::health::wire::KEY_PREFIX_LEN;
use crate::tunnel::PublicKey;

/// The reason for an outage in which hushwire was stopped, and later started again.
pub(crate) const STOPPED: &str = Cause::Stopped.label();
/// The reason for an outage in which hushwire was killed or its machine failed. Such an outage
/// begins at the last heartbeat.
pub(crate) const KILLED: &str = Cause::Killed.label();
/// The reason for an outage in which the whole machine was paused, or its clock was set ahead.
pub(crate) const PAUSED: &str = Cause::Paused.label();

/// A period in which a machine could not gossip with a peer, or in which its hushwire did not run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outage {
    /// The peer that could not be reached; `None` if hushwire itself did not run.
    pub peer: Option<PublicKey>,
    /// The name that the peer had in the configuration.
    pub name: Option<String>,
    pub from: u64,
    /// The end of the outage; `None` if it is ongoing.
    pub to: Option<u64>,
    /// The number of outages between `from` and `to`. It exceeds 1 only for a series that was
    /// recorded without the individual times.
    pub times: u32,
    /// The label of a [`Trouble`](crate::tunnel::Trouble), of another cause, or [`STOPPED`],
    /// [`KILLED`] or [`PAUSED`].
    pub reason: String,
}

impl Outage {
    /// Returns true if a part of the outage was between these times.
    pub(crate) fn overlaps(&self, from: u64, to: u64) -> bool {
        self.from <= to && self.to.is_none_or(|end| end >= from)
    }
}

/// The outages that one machine has recorded within a time range.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    /// The history is complete from this time on.
    pub since: u64,
    /// The outages, oldest first.
    pub outages: Vec<Outage>,
    /// The number of outages that did not fit into the response of a peer.
    #[serde(default)]
    pub more: usize,
}

#[cfg(test)]
impl History {
    /// Returns the outages between two times.
    pub(super) fn between(&self, from: u64, to: u64) -> Self {
        let outages = self.outages.iter().filter(|outage| outage.overlaps(from, to));
        Self { outages: outages.cloned().collect(), ..*self }
    }
}

/// One machine, and its history if it has answered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MachineHistory {
    /// The name in the configuration of the querying machine.
    pub name: Option<String>,
    pub public_key: PublicKey,
    #[serde(rename = "record")]
    pub history: Option<History>,
}

/// The maximum length of a reason.
const MAX_REASON_LEN: usize = 24;
/// The minimum length of an encoded outage, in bytes.
const MIN_OUTAGE_LEN: usize = r#"["",0,0,1,""],"#.len();

/// A [`History`] on the wire.
#[derive(Serialize, Deserialize)]
struct WireHistory {
    /// The time range of the request that this history responds to.
    asked: (u64, u64),
    since: u64,
    outages: Vec<WireOutage>,
    more: usize,
}

/// An [`Outage`] on the wire: the prefix of the peer's key, the start, the end, the number of
/// outages and the reason.
#[derive(Serialize, Deserialize)]
struct WireOutage(String, u64, Option<u64>, u32, String);

impl WireOutage {
    fn new(outage: &Outage, now: u64) -> Self {
        let ago = |time: u64| now.saturating_sub(time);
        let prefix = match outage.peer {
            Some(key) => key.to_string().chars().take(KEY_PREFIX_LEN).collect(),
            None => String::new(),
        };
        Self(prefix, ago(outage.from), outage.to.map(ago), outage.times, outage.reason.clone())
    }

    /// Returns the outage; `None` if it is invalid, or its peer is not among `machines`.
    fn into_outage(self, machines: &[PublicKey], now: u64) -> Option<Outage> {
        let Self(prefix, started_ago, ended_ago, times, reason) = self;

        // The reason comes from a peer and is printed on a terminal, so allow only harmless
        // characters.
        let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte == b'_';
        if reason.len() > MAX_REASON_LEN
            || !reason.bytes().all(is_plain)
            || ended_ago.is_some_and(|ended_ago| ended_ago > started_ago)
        {
            return None;
        }

        let has_prefix = |key: &PublicKey| key.to_string().get(..KEY_PREFIX_LEN) == Some(&prefix);
        let peer = machines.iter().copied().find(has_prefix);
        if peer.is_none() && !prefix.is_empty() {
            return None;
        }

        let at = |ago| now.saturating_sub(ago);
        let (from, to) = (at(started_ago), ended_ago.map(at));
        Some(Outage { peer, name: None, from, to, times, reason })
    }
}

/// Encodes a history in at most `max_len` bytes. If not all outages fit, the newest are omitted and
/// counted in `more`.
pub(crate) fn write_record(
    history: &History,
    asked: (u64, u64),
    now: u64,
    max_len: usize,
) -> Option<Vec<u8>> {
    // Start with no more outages than could possibly fit. The loop below encodes the whole history
    // again for each outage that it removes, and a peer can request thousands of outages.
    let candidates = history.outages.iter().take(max_len / MIN_OUTAGE_LEN);
    let outages: Vec<_> = candidates.map(|outage| WireOutage::new(outage, now)).collect();
    let more = history.outages.len() - outages.len();
    let mut wire = WireHistory { asked, since: now.saturating_sub(history.since), outages, more };

    loop {
        let text = serde_json::to_vec(&wire).ok()?;
        if text.len() <= max_len {
            return Some(text);
        }
        wire.outages.pop()?;
        wire.more += 1;
    }
}

/// Parses a peer's response into the time range that was requested and the peer's history. Omits
/// outages whose peer is not in `machines`.
pub(crate) fn read_record(
    text: &[u8],
    machines: &[PublicKey],
    now: u64,
) -> Option<((u64, u64), History)> {
    let wire: WireHistory = serde_json::from_slice(text).ok()?;
    let outages = wire.outages.into_iter().filter_map(|outage| outage.into_outage(machines, now));
    let since = now.saturating_sub(wire.since);
    Some((wire.asked, History { since, outages: outages.collect(), more: wire.more }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tunnel::KEY_LEN;

    const NOW: u64 = 1_000_000;

    fn keys() -> Vec<PublicKey> {
        (0..9).map(|number| PublicKey::from_bytes([number; KEY_LEN])).collect()
    }

    fn record(count: u64) -> History {
        let outage = |number: u64| Outage {
            peer: keys().get(number as usize % 10).copied(),
            name: None,
            from: NOW - 500 + number,
            to: (number != 3).then_some(NOW - 400 + number),
            times: 1,
            reason: "silent".to_owned(),
        };
        History { since: 7, outages: (0..count).map(outage).collect(), more: 0 }
    }

    #[test]
    fn record_is_converted_to_the_clock_of_the_receiver() {
        let text = write_record(&record(12), (500, 0), NOW, 1000).unwrap();
        assert_eq!(read_record(&text, &keys(), NOW), Some(((500, 0), record(12))));
        let (_, later) = read_record(&text, &keys(), NOW + 60).unwrap();
        assert_eq!(later.outages[0].from, NOW - 440);
        let (_, fewer) = read_record(&text, &keys()[..1], NOW).unwrap();
        assert_eq!(fewer.outages.len(), 3, "unknown machines are left out");
    }

    #[test]
    fn outages_that_do_not_fit_are_counted() {
        let text = write_record(&record(100), (500, 0), NOW, 1000).unwrap();
        assert!(text.len() <= 1000);
        let (_, read) = read_record(&text, &keys(), NOW).unwrap();
        assert!(read.outages.len() > 20, "{}", read.outages.len());
        assert_eq!(read.outages.len() + read.more, 100);
        assert_eq!(write_record(&record(1), (500, 0), NOW, 10), None);
    }

    #[test]
    fn outage_with_a_reason_beyond_24_bytes_is_left_out() {
        for (length, count) in [(24, 1), (25, 0)] {
            let mut history = record(1);
            history.outages[0].reason = "a".repeat(length);
            let text = write_record(&history, (500, 0), NOW, 1000).unwrap();
            assert_eq!(read_record(&text, &keys(), NOW).unwrap().1.outages.len(), count);
        }
    }

    #[test]
    fn changed_records_never_panic_and_have_plain_reasons() {
        let mut random = fastrand::Rng::with_seed(1);
        let original = write_record(&record(12), (500, 0), NOW, 1000).unwrap();
        let mut read = 0;
        for _ in 0..20_000 {
            let mut text = original.clone();
            for _ in 0..random.usize(1..4) {
                let at = random.usize(..text.len());
                text[at] = random.u8(..);
            }
            let Some((_, history)) = read_record(&text, &keys(), NOW) else { continue };
            read += 1;
            for outage in history.outages {
                assert!(outage.to.is_none_or(|to| to >= outage.from), "{outage:?}");
                assert!(!outage.reason.contains(|c: char| !c.is_ascii_lowercase() && c != '_'));
            }
        }
        assert!(read > 1000, "{read}");
    }
}
