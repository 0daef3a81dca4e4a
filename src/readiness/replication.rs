//! Checks that every member has every silence and notification, in bounded memory.
//!
//! New entries are always in flight to some member, so the states may never be equal at one moment.
//! Instead, a first pass records a baseline, and later passes check that each member has caught up
//! with it. A state that exceeds [`MAX_ENTRIES`] is compared one key range at a time.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::ops::RangeInclusive;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use crate::alertmanager::memberlist::{self, Alive, Entry, Error, Kind, Member};
use crate::text;

/// The maximum number of entries in one baseline. Each takes about 40 bytes.
const MAX_ENTRIES: usize = 200_000;
/// Entries that expire within this many seconds are ignored: each member deletes them by its own
/// clock.
const CLOCK_MARGIN: i64 = 60;

/// Receives an entry and the index of the member that has it.
type Visit<'a> = &'a (dyn Fn(usize, Entry) + Sync);

/// The comparison of the members' states, across polls.
#[derive(Default)]
pub(super) struct Replication {
    /// The baseline from an earlier poll, kept while some member has not caught up with it.
    baseline: Option<Baseline>,
}

impl Replication {
    /// Requests the state of all members, and repeats that if the comparison takes several passes.
    /// Returns the list of each member, and the result of [`Self::missing`].
    pub(super) fn exchange(
        &mut self,
        members: &[Member],
        label: Option<&str>,
        timeout: Duration,
        now: f64,
    ) -> (Vec<Result<Alive, Error>>, Option<Vec<String>>) {
        let mut lists = Vec::new();
        let missing = self.missing(members, now as i64, |visit| {
            lists = memberlist::fetch_states(members, label.unwrap_or_default(), timeout, visit);
            lists.iter().all(Result::is_ok)
        });
        (lists, missing)
    }

    /// Describes the entries that each member lacks at the Unix time `now`.
    ///
    /// `pass` streams the entries of all members, and returns false if a request has failed. In
    /// that case, this function returns `None`.
    fn missing(
        &mut self,
        members: &[Member],
        now: i64,
        mut pass: impl FnMut(Visit<'_>) -> bool,
    ) -> Option<Vec<String>> {
        let expiry_cutoff = now + CLOCK_MARGIN;
        // A failed pass drops the baseline: a member that was unreachable may return with other
        // entries.
        let mut baseline = self.baseline.take();
        let mut first_key = 0;

        loop {
            let current = match baseline.take() {
                Some(baseline) => baseline,
                None => match Baseline::record(members.len(), first_key, expiry_cutoff, &mut pass)?
                {
                    (_, Checksums::Equal) => return Some(Vec::new()),
                    (baseline, Checksums::Different) => baseline,
                },
            };

            let missing = current.compare(members, expiry_cutoff, &mut pass)?;
            if !missing.is_empty() {
                self.baseline = Some(current);
                return Some(missing);
            }

            let Some(next) = current.keys.end().checked_add(1) else { return Some(Vec::new()) };
            first_key = next;
        }
    }
}

/// The newest version of each entry in a range of keys.
struct Baseline {
    keys: RangeInclusive<u64>,
    entries: BTreeMap<u64, NewestVersion>,
}

struct NewestVersion {
    updated: i64,
    expires: u32,
    /// The index of a member that has this version.
    holder: u16,
    kind: Kind,
}

/// Whether all members had identical entries in the first pass. If so, no second pass is needed.
enum Checksums {
    Equal,
    Different,
}

/// Numbers of entries, by their kind and by the index of a member that has their newest version.
type Counts = BTreeMap<(Kind, u16), usize>;

impl Baseline {
    fn record(
        members: usize,
        first_key: u64,
        expiry_cutoff: i64,
        pass: &mut impl FnMut(Visit<'_>) -> bool,
    ) -> Option<(Self, Checksums)> {
        let empty = Self { keys: first_key..=u64::MAX, entries: BTreeMap::new() };
        let (baseline, sums) =
            fold(pass, (empty, vec![0_u64; members]), |(baseline, sums), member, entry| {
                if entry.expires > expiry_cutoff {
                    let digest = BuildHasherDefault::<DefaultHasher>::new().hash_one(entry);
                    sums[member] = sums[member].wrapping_add(digest);
                    baseline.insert(member as u16, entry);
                }
            })?;

        let are_equal = sums.iter().all(|sum| *sum == sums[0]);
        Some((baseline, if are_equal { Checksums::Equal } else { Checksums::Different }))
    }

    fn insert(&mut self, holder: u16, Entry { kind, key, updated, expires }: Entry) {
        // Break ties by the member's index, so that the order of arrival does not matter.
        let is_newer = |old: &NewestVersion| (updated, holder) > (old.updated, old.holder);
        if !self.keys.contains(&key) || !self.entries.get(&key).is_none_or(is_newer) {
            return;
        }

        let expires = expires.try_into().unwrap_or(u32::MAX);
        self.entries.insert(key, NewestVersion { updated, expires, holder, kind });
        if self.entries.len() > MAX_ENTRIES
            && let Some((evicted, _)) = self.entries.pop_last()
        {
            self.keys = *self.keys.start()..=evicted - 1;
        }
    }

    fn compare(
        &self,
        members: &[Member],
        expiry_cutoff: i64,
        pass: &mut impl FnMut(Visit<'_>) -> bool,
    ) -> Option<Vec<String>> {
        let is_unexpired = |newest: &&NewestVersion| i64::from(newest.expires) > expiry_cutoff;
        let mut all = Counts::new();
        for newest in self.entries.values().filter(is_unexpired) {
            *all.entry((newest.kind, newest.holder)).or_default() += 1;
        }

        let missing_counts =
            fold(pass, vec![all; members.len()], |missing_counts, member, entry| {
                if let Some(newest) = self.entries.get(&entry.key).filter(is_unexpired)
                    && entry.updated >= newest.updated
                    && let Some(count) =
                        missing_counts[member].get_mut(&(newest.kind, newest.holder))
                {
                    *count = count.saturating_sub(1);
                }
            })?;

        let mut missing = Vec::new();
        for (member, counts) in members.iter().zip(&missing_counts) {
            for kind in [Kind::Silence, Kind::Notification] {
                missing.extend(describe(member, kind, counts, members));
            }
        }
        Some(missing)
    }
}

/// Runs one pass, and accumulates its entries in `state`.
fn fold<T: Send>(
    pass: &mut impl FnMut(Visit<'_>) -> bool,
    state: T,
    step: impl Fn(&mut T, usize, Entry) + Sync,
) -> Option<T> {
    let state = Mutex::new(state);
    let is_complete = pass(&|member, entry| {
        step(&mut state.lock().unwrap_or_else(PoisonError::into_inner), member, entry);
    });
    state.into_inner().ok().filter(|_| is_complete)
}

fn describe(
    member: &Member,
    kind: Kind,
    missing_counts: &Counts,
    members: &[Member],
) -> Option<String> {
    let mut total = 0;
    let mut holders = Vec::new();
    for (&(of_kind, holder), &count) in missing_counts {
        if of_kind == kind && count > 0 {
            total += count;
            holders.push(members.get(usize::from(holder))?.name.as_str());
        }
    }
    if total == 0 {
        return None;
    }

    let noun = if kind == Kind::Silence { "silence" } else { "notification" };
    let plural = if total == 1 { "" } else { "s" };
    let verb = if holders.len() == 1 { "has" } else { "have" };
    let holders = text::list(holders);
    Some(format!("{} lacks {total} {noun}{plural} that {holders} {verb}", member.name))
}

#[cfg(test)]
mod tests {
    use super::super::tests::members;
    use super::*;

    fn silence(key: u64, updated: i64, expires: i64) -> Entry {
        Entry { kind: Kind::Silence, key, updated, expires }
    }

    /// Returns what is missing at time 500, and the number of passes.
    fn poll(replication: &mut Replication, states: &[&[Entry]]) -> (Vec<String>, usize) {
        let mut passes = 0;
        let missing = replication.missing(&members(states.len()), 500, |visit| {
            for (member, state) in states.iter().enumerate() {
                state.iter().for_each(|entry| visit(member, *entry));
            }
            passes += 1;
            true
        });
        (missing.unwrap(), passes)
    }

    #[test]
    fn new_and_expiring_entries_may_differ() {
        let [one, two, new] = [1, 2, 4].map(|key| silence(key, 1, 1000));
        let replication = &mut Replication::default();
        assert_eq!(
            poll(replication, &[&[one], &[two, silence(3, 1, 500)]]).0,
            [
                "machine1 lacks 1 silence that machine2 has",
                "machine2 lacks 1 silence that machine1 has"
            ]
        );
        assert_eq!(poll(replication, &[&[one, two], &[one, two, new]]), (vec![], 1));
    }

    #[test]
    fn outdated_version_counts_as_missing() {
        let notification = Entry { kind: Kind::Notification, ..silence(2, 1, 1000) };
        let states: [&[_]; 2] = [&[silence(1, 1, 1000)], &[silence(1, 2, 1000), notification]];
        assert_eq!(
            poll(&mut Replication::default(), &states).0,
            [
                "machine1 lacks 1 silence that machine2 has",
                "machine1 lacks 1 notification that machine2 has"
            ]
        );
    }

    #[test]
    fn state_beyond_the_limit_is_compared_completely() {
        let all: Vec<_> = (0..MAX_ENTRIES as u64 + 10).map(|key| silence(key, 1, 1000)).collect();
        let replication = &mut Replication::default();
        let (missing, _) = poll(replication, &[&all, &all[..all.len() - 1]]);
        assert_eq!(missing, ["machine2 lacks 1 silence that machine1 has"]);
        assert_eq!(replication.baseline.take().unwrap().entries.len(), 10);
        assert_eq!(poll(replication, &[&all, &all]), (vec![], 1));
    }
}
