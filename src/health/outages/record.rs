//! Earlier outages, as each machine has recorded them, for `hushwire doctor --at`.
//!
//! All times are Unix times in seconds. On the wire they are seconds before the present, because clocks differ.
#![cfg_attr(
    not(test),
    deny(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, clippy::panic)
)]

use serde::{Deserialize, Serialize};

use crate::cause::Cause;
use crate::health::wire::SHORT;
use crate::tunnel::PublicKey;

/// hushwire was stopped, and started again later.
pub const STOPPED: &str = Cause::Stopped.label();
/// hushwire was killed, or its machine has failed. The outage begins with its last heartbeat.
pub const KILLED: &str = Cause::Killed.label();
/// The whole machine has paused, or its clock was set ahead.
pub const PAUSED: &str = Cause::Paused.label();

/// A time in which a machine could not gossip with a peer, or in which its hushwire did not run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outage {
    /// None if hushwire itself did not run.
    pub peer: Option<PublicKey>,
    /// The name that the peer had in the configuration.
    pub name: Option<String>,
    pub from: u64,
    /// None if it has not ended.
    pub to: Option<u64>,
    /// The number of outages in this time. Only version 0.3 records several as one, without their times.
    pub times: u32,
    /// The label of a [`Trouble`](crate::tunnel::Trouble), of another cause, or one of the constants above.
    pub reason: String,
}

impl Outage {
    /// Returns true if a part of the outage was between these times.
    pub fn overlaps(&self, from: u64, to: u64) -> bool {
        self.from <= to && self.to.is_none_or(|end| end >= from)
    }
}

/// The record of one machine about some time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The record is complete from this time on.
    pub since: u64,
    /// The oldest first.
    pub outages: Vec<Outage>,
    /// The number of outages that did not fit into the response of a peer.
    #[serde(default)]
    pub more: usize,
}

impl Record {
    /// Returns the outages between two times.
    pub fn between(&self, from: u64, to: u64) -> Self {
        let outages = self.outages.iter().filter(|outage| outage.overlaps(from, to));
        Self { outages: outages.cloned().collect(), ..*self }
    }
}

/// One machine, and its record if it has answered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MachineRecord {
    /// The name in the configuration of the querying machine.
    pub name: Option<String>,
    pub public_key: PublicKey,
    pub record: Option<Record>,
}

/// The maximum length of a reason.
const MAX_REASON_LEN: usize = 24;
/// The bytes of the shortest outage on the wire.
const MIN_OUTAGE_LEN: usize = r#"["",0,0,1,""],"#.len();

/// A [`Record`] on the wire.
#[derive(Serialize, Deserialize)]
struct WireRecord {
    /// The times of the request.
    asked: (u64, u64),
    since: u64,
    /// For each outage the prefix of the peer's key, its times, their number and the reason.
    outages: Vec<(String, u64, Option<u64>, u32, String)>,
    more: usize,
}

/// Returns a record of at most `max_len` bytes. The last outages that do not fit are only counted.
pub fn write_record(
    record: &Record,
    asked: (u64, u64),
    now: u64,
    max_len: usize,
) -> Option<Vec<u8>> {
    let ago = |time: u64| now.saturating_sub(time);
    let outages = record.outages.iter().map(|it| {
        let peer = it.peer.map(|key| key.to_string().chars().take(SHORT).collect());
        (peer.unwrap_or_default(), ago(it.from), it.to.map(ago), it.times, it.reason.clone())
    });
    let (outages, since) = (outages.collect(), ago(record.since));
    let mut wire = WireRecord { asked, since, outages, more: 0 };
    // Each attempt is linear in the number of outages, and a peer can request thousands.
    wire.more = wire.outages.drain(wire.outages.len().min(max_len / MIN_OUTAGE_LEN)..).count();
    loop {
        let text = serde_json::to_vec(&wire).ok()?;
        if text.len() <= max_len {
            return Some(text);
        }
        wire.outages.pop()?;
        wire.more += 1;
    }
}

/// Parses the record of a peer, and the requested time range. Outages with peers that are not in `machines` are omitted.
pub fn read_record(text: &[u8], machines: &[PublicKey], now: u64) -> Option<((u64, u64), Record)> {
    let wire: WireRecord = serde_json::from_slice(text).ok()?;
    let at = |ago| now.saturating_sub(ago);
    let outage = |(short, from, to, times, reason): (String, u64, Option<u64>, u32, String)| {
        let is_it = |key: &&PublicKey| key.to_string().get(..SHORT) == Some(&short);
        let peer = machines.iter().find(is_it).copied();
        // The text is shown on a terminal.
        let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte == b'_';
        let is_valid = reason.len() <= MAX_REASON_LEN && reason.bytes().all(is_plain);
        let is_valid = is_valid && to.is_none_or(|to| to <= from);
        let (from, to) = (at(from), to.map(at));
        let outage = Outage { peer, name: None, from, to, times, reason };
        (is_valid && (peer.is_some() || short.is_empty())).then_some(outage)
    };
    let outages = wire.outages.into_iter().filter_map(outage).collect();
    Some((wire.asked, Record { since: at(wire.since), outages, more: wire.more }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tunnel::KEY_LEN;

    const NOW: u64 = 1_000_000;

    fn keys() -> Vec<PublicKey> {
        (0..9).map(|number| PublicKey::from_bytes([number; KEY_LEN])).collect()
    }

    fn record(count: u64) -> Record {
        let outage = |number: u64| Outage {
            peer: keys().get(number as usize % 10).copied(),
            name: None,
            from: NOW - 500 + number,
            to: (number != 3).then_some(NOW - 400 + number),
            times: 1,
            reason: "silent".to_owned(),
        };
        Record { since: 7, outages: (0..count).map(outage).collect(), more: 0 }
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
            let Some((_, record)) = read_record(&text, &keys(), NOW) else { continue };
            read += 1;
            for outage in record.outages {
                assert!(outage.to.is_none_or(|to| to >= outage.from), "{outage:?}");
                assert!(!outage.reason.contains(|c: char| !c.is_ascii_lowercase() && c != '_'));
            }
        }
        assert!(read > 1000, "{read}");
    }
}
