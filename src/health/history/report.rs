//! What was wrong around an earlier time: joins the records of both ends of each connection.

use std::collections::BTreeMap;

use serde::Serialize;

use super::outages::{KILLED, MachineRecord, Outage, PAUSED, STOPPED};
use crate::health::cause::{Cause, Context, Observation};
use crate::tunnel::PublicKey;

/// The longest time between the ends of one outage, as both machines see it, in seconds.
const SAME: u64 = 10;

/// The state of the network between two Unix times.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Past {
    /// The first time that some machine knows about.
    pub from: u64,
    pub to: u64,
    /// False after an outage, and if nobody knows whether there was one.
    pub whole: bool,
    pub outages: Vec<PastOutage>,
    /// Machines that have not answered.
    pub missing: Vec<String>,
    /// Machines that have recorded more outages than they could tell, and how many.
    pub more: BTreeMap<String, usize>,
    /// Machines whose record begins after `from`, and when.
    pub begins: BTreeMap<String, u64>,
}

/// A time in which two machines did not hear each other, or in which one did not run hushwire.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct PastOutage {
    pub machines: Vec<String>,
    pub from: u64,
    /// None if it has not ended.
    pub to: Option<u64>,
    /// The number of outages in this time.
    pub times: u32,
    pub reason: String,
}

/// An outage as one machine or both have recorded it.
struct Joined<'a> {
    from: u64,
    to: Option<u64>,
    times: u32,
    /// The machine that has recorded it, the other one, and the reason.
    views: Vec<(PublicKey, PublicKey, &'a str)>,
}

impl Past {
    /// Joins the records of all machines, that of this one first.
    pub fn join(records: &[MachineRecord], from: u64, to: u64) -> Self {
        let label = |key: &PublicKey| label(records, key);
        let covers = |it: &&MachineRecord| it.record.as_ref().is_some_and(|it| it.since <= to);
        let all = || records.iter().flat_map(outages);
        let pauses = all().filter(|(_, outage)| outage.peer.is_none());
        // Another machine that ran all the time would have noticed an outage.
        let is_watched = |key: PublicKey, pause: &Outage| {
            let others = records.iter().filter(|it| it.public_key != key);
            let mut others = others.filter(|it| {
                let knows = it.record.as_ref().is_some_and(|it| it.since <= pause.from);
                let own = outages(it).filter(|(_, outage)| outage.peer.is_none());
                knows && !own.map(|it| it.1).any(|it| it.overlaps(pause.from, end(pause)))
            });
            others.next().is_some()
        };
        let pauses = pauses.filter_map(|(key, pause)| {
            // The last sign of life was up to a minute before. Others know better.
            let is_about = |(_, outage): &(_, &Outage)| outage.peer == Some(key);
            let lost = all().filter(is_about).filter(|(_, it)| it.overlaps(pause.from, end(pause)));
            match lost.map(|(_, outage)| outage.from.max(pause.from)).min() {
                _ if pause.reason != KILLED => Some((key, pause, pause.from)),
                None if is_watched(key, pause) => None,
                lost => Some((key, pause, lost.unwrap_or(pause.from))),
            }
        });
        let pauses: Vec<_> = pauses.collect();
        let is_paused = |joined: &Joined<'_>| {
            let [(one, other, _), ..] = &joined.views[..] else { return false };
            pauses.iter().any(|(key, pause, from)| {
                (key == one || key == other)
                    && joined.from + SAME >= *from
                    && joined.to.is_some_and(|to| to <= end(pause) + SAME)
            })
        };
        let pairs = join_ends(all()).into_iter().filter(|joined| !is_paused(joined));
        let pairs = pairs.map(|joined| PastOutage {
            machines: joined.views.first().map_or_else(Vec::new, |(one, other, _)| {
                // The same sentence on every machine.
                let mut both = vec![label(one), label(other)];
                both.sort();
                both
            }),
            from: joined.from,
            to: joined.to,
            times: joined.times,
            reason: why(&joined.views, label),
        });
        let alone = pauses.iter().map(|(key, pause, from)| PastOutage {
            machines: vec![label(key)],
            from: *from,
            to: pause.to,
            times: pause.times,
            reason: match pause.reason.as_str() {
                STOPPED => "it was stopped",
                PAUSED => "the machine was paused, or its clock was set ahead",
                _ => "it was killed, or the machine failed",
            }
            .to_owned(),
        });
        let mut outages: Vec<_> = alone.chain(pairs).collect();
        outages.retain(|outage| outage.from <= to && outage.to.is_none_or(|end| end >= from));
        outages.sort_by_key(|outage| outage.from);
        let unknown = records.iter().filter(|it| !covers(it)).count();
        let missing = records.iter().filter(|it| it.record.is_none());
        let more = records.iter().filter_map(|it| Some((it, it.record.as_ref()?.more)));
        let more = more.filter(|(_, more)| *more > 0);
        let begins = records.iter().filter_map(|it| Some((it, it.record.as_ref()?.since)));
        let begins: Vec<_> = begins.filter(|(_, since)| *since > from).collect();
        // Nobody knows about the time before all records.
        let known = records.iter().filter(|it| it.record.is_some()).count();
        let first = begins.iter().map(|(_, since)| *since).min().filter(|_| begins.len() == known);
        Self {
            from: first.unwrap_or(from).min(to),
            to,
            // Its peers know all about one machine.
            whole: outages.is_empty() && unknown < records.len().min(2),
            outages,
            missing: missing.map(|it| label(&it.public_key)).collect(),
            more: more.map(|(it, more)| (label(&it.public_key), more)).collect(),
            begins: begins.into_iter().map(|(it, since)| (label(&it.public_key), since)).collect(),
        }
    }
}

/// Returns the outages that a machine has recorded, each with the key of the machine.
fn outages(machine: &MachineRecord) -> impl Iterator<Item = (PublicKey, &Outage)> {
    let outages = machine.record.iter().flat_map(|record| &record.outages);
    outages.map(|outage| (machine.public_key, outage))
}

fn end(outage: &Outage) -> u64 {
    outage.to.unwrap_or(u64::MAX - SAME)
}

/// Joins what both machines of a pair have recorded of the same outage.
fn join_ends<'a>(all: impl Iterator<Item = (PublicKey, &'a Outage)>) -> Vec<Joined<'a>> {
    let mut pairs: BTreeMap<[PublicKey; 2], Vec<(PublicKey, &Outage)>> = BTreeMap::new();
    for (key, outage) in all {
        let Some(peer) = outage.peer else { continue };
        pairs.entry([key.min(peer), key.max(peer)]).or_default().push((key, outage));
    }
    let mut joined: Vec<Joined<'_>> = Vec::new();
    for (pair, mut outages) in pairs {
        outages.sort_by_key(|(_, outage)| outage.from);
        let first = joined.len();
        for (key, outage) in outages {
            let [one, other] = pair;
            let view = (key, if key == one { other } else { one }, outage.reason.as_str());
            match joined.get_mut(first..).and_then(<[_]>::last_mut) {
                Some(last) if last.to.is_none_or(|to| outage.from <= to + SAME) => {
                    last.to = last.to.zip(outage.to).map(|(one, other)| one.max(other));
                    last.times = last.times.max(outage.times);
                    last.views.push(view);
                }
                _ => joined.push(Joined {
                    from: outage.from,
                    to: outage.to,
                    times: outage.times,
                    views: vec![view],
                }),
            }
        }
    }
    joined
}

/// Returns the name of a machine, else its public key.
fn label(records: &[MachineRecord], key: &PublicKey) -> String {
    let known = records.iter().filter(|it| it.public_key == *key).find_map(|it| it.name.clone());
    let mut earlier = records.iter().flat_map(outages).map(|(_, outage)| outage);
    let earlier = || earlier.find(|it| it.peer == Some(*key))?.name.clone();
    known.or_else(earlier).unwrap_or_else(|| key.to_string())
}

/// Returns the reason of an outage: the machine that knows more counts.
fn why(views: &[(PublicKey, PublicKey, &str)], label: impl Fn(&PublicKey) -> String) -> String {
    let rank = |reason| Observation::from_label(reason).map(|it| it.cause.rank());
    let best = views.iter().max_by_key(|(_, _, reason)| rank(reason));
    let Some((here, there, reason)) = best else { return String::new() };
    let has_both_ends = views.iter().any(|(one, _, _)| one != here);
    let mut ends = [label(here), label(there)];
    match Observation::from_label(reason) {
        Some(Observation { cause: Cause::Silent, .. }) if has_both_ends => {
            ends.sort();
            Cause::BothDirections.message(Context::between(&ends[0], &ends[1]))
        }
        Some(observation) => observation.message(&ends[0], &ends[1]),
        // A label of a later version.
        None => reason.replace('_', " "),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::history::outages::Record;
    use crate::tunnel::KEY_LEN;

    fn key(number: u8) -> PublicKey {
        PublicKey::from_bytes([number; KEY_LEN])
    }

    /// Returns the record of a machine: peer (0 for hushwire itself), begin, end and reason of each outage.
    fn machine(number: u8, outages: &[(u8, u64, u64, &str)]) -> MachineRecord {
        let outage = |&(peer, from, to, reason): &(u8, u64, u64, &str)| Outage {
            peer: (peer > 0).then(|| key(peer)),
            name: None,
            from,
            to: (to > 0).then_some(to),
            times: 1,
            reason: reason.to_owned(),
        };
        let record = Record { since: 0, outages: outages.iter().map(outage).collect(), more: 0 };
        let name = Some(format!("machine{number}"));
        MachineRecord { name, public_key: key(number), record: Some(record) }
    }

    fn silent(number: u8) -> MachineRecord {
        MachineRecord { record: None, ..machine(number, &[]) }
    }

    /// Returns each outage between 100 and 900 on a line.
    fn join(records: &[MachineRecord]) -> Vec<String> {
        let past = Past::join(records, 100, 900);
        let to = |to: Option<u64>| to.map_or("now".to_owned(), |to| to.to_string());
        let line = |it: &PastOutage| {
            format!("{} {}-{} {}", it.machines.join("+"), it.from, to(it.to), it.reason)
        };
        assert_eq!(past.whole, past.outages.is_empty());
        past.outages.iter().map(line).collect()
    }

    #[test]
    fn both_ends_of_an_outage_make_one_sentence_with_the_better_reason() {
        let others = [silent(2), silent(3)];
        let one = machine(1, &[(2, 150, 190, "silent")]);
        let here = |other| join(&[one.clone(), other, silent(3)]);
        let nothing = "machine1+machine2 150-190 machine2 does not answer";
        assert_eq!(here(others[0].clone()), [nothing]);
        let dropped = "machine1+machine2 150-192 machine2 cannot reach machine1";
        assert_eq!(here(machine(2, &[(1, 155, 192, "deaf")])), [dropped]);
        let both = "machine1+machine2 150-190 machine1 and machine2 cannot reach each other";
        assert_eq!(here(machine(2, &[(1, 152, 189, "silent")])), [both]);
        let route = "machine1+machine2 150-190 machine2 has no route to machine1";
        assert_eq!(here(machine(2, &[(1, 152, 189, "no_route")])), [route]);
        let two = here(machine(2, &[(1, 300, 0, "new_reason")]));
        assert_eq!(two, [nothing, "machine1+machine2 300-now new reason"]);
        // The answer is the same on the other machine.
        let there = [machine(2, &[(1, 155, 192, "deaf")]), one];
        assert_eq!(join(&there), [dropped]);
    }

    #[test]
    fn machine_that_did_not_run_hushwire_explains_the_outages_of_its_peers() {
        let lost = [(3, 150, 400, "silent")];
        let (one, two) = (machine(1, &lost), machine(2, &lost));
        let stopped = machine(3, &[(0, 148, 398, STOPPED)]);
        let expected = ["machine3 148-398 it was stopped"];
        assert_eq!(join(&[one.clone(), two.clone(), stopped]), expected);
        // After a kill, the peers know better when it began.
        let killed = machine(3, &[(0, 100, 398, KILLED)]);
        let expected = ["machine3 150-398 it was killed, or the machine failed"];
        assert_eq!(join(&[one, two, killed.clone()]), expected);
        // It was back before anybody noticed.
        assert_eq!(join(&[machine(1, &[]), killed.clone()]), [""; 0]);
        // All have lost their power, so nobody has noticed anything.
        let both = [machine(1, &[(0, 110, 390, KILLED)]), killed];
        let of =
            |number, time| format!("machine{number} {time} it was killed, or the machine failed");
        assert_eq!(join(&both), [of(3, "100-398"), of(1, "110-390")]);
    }

    #[test]
    fn network_is_whole_only_if_somebody_knows() {
        let is_whole = |records: &[MachineRecord]| Past::join(records, 100, 900).whole;
        assert!(is_whole(&[machine(1, &[]), machine(2, &[]), silent(3)]));
        assert!(!is_whole(&[machine(1, &[]), silent(2), silent(3)]));
        let mut late = machine(1, &[]);
        late.record.as_mut().unwrap().since = 500;
        assert!(is_whole(std::slice::from_ref(&late)));
        let past = Past::join(&[late.clone()], 100, 900);
        assert_eq!((past.from, past.begins["machine1"]), (500, 500));
        assert_eq!(Past::join(&[late.clone(), machine(2, &[])], 100, 900).from, 100);
        assert!(!Past::join(&[late], 100, 400).whole);
    }
}
