//! The record of earlier outages: which peer was not heard, when and why, and when hushwire did not run.
//!
//! A peer that comes and goes for weeks must not displace last night: beyond [`SINGLE`] outages within [`SPAN`], the last
//! entry counts the next ones.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs::File;

use tracing::debug;

use super::outages::{KILLED, Outage, Record, STOPPED};
use super::slots::{self, LIFE, PLACES, REPLACED, RUNNING};
use crate::tunnel::PublicKey;

/// The shortest outage that counts, in seconds. Alertmanager does not notice it.
const SHORTEST: u64 = 3;
/// Interval of signs of life in the file, in seconds.
const LIFE_INTERVAL: u64 = 60;
const SINGLE: usize = 3;
const SPAN: u64 = 1800;
/// The place with the time at which the record begins.
const SINCE: usize = 0;
const FIRST: usize = 2;
/// The most entries.
const MOST: usize = PLACES - FIRST;
/// The longest name in the file. A longer one is cut.
const NAME_MAX: usize = 100;

/// A peer that is not heard.
#[derive(Clone, Debug)]
pub(crate) struct Lost {
    pub(crate) key: PublicKey,
    pub(crate) name: Option<String>,
    /// None if the tunnel to it is up, but no gossip passes.
    pub(crate) since: Option<u64>,
    pub(crate) reason: &'static str,
}

/// An entry whose outage goes on.
#[derive(Debug)]
struct Open {
    number: u64,
    /// The present reason, and its beginning.
    reason: String,
    since: u64,
    /// For how long the reason of the entry has held.
    longest: u64,
}

pub(crate) struct Book {
    file: File,
    since: u64,
    /// The entries with their numbers, the oldest first.
    entries: VecDeque<(u64, Outage)>,
    open: BTreeMap<PublicKey, Open>,
    /// Entries that are not in the file yet, because the disk is full.
    unwritten: BTreeSet<u64>,
    /// The last sign of life in the file.
    life: u64,
    /// True if an entry has changed since somebody has set this to false.
    pub(crate) has_changed: bool,
}

impl Book {
    /// Reads the file. Adds the time in which hushwire did not run.
    pub(crate) fn open(file: File, now: u64) -> Self {
        let (mut since, mut life, mut entries) = (None, None, Vec::new());
        for (place, text) in slots::read(&file) {
            match place {
                SINCE => since = text.parse().ok(),
                LIFE => life = parse_life(&text),
                _ => entries.extend(parse(&text).filter(|(number, _)| place_of(*number) == place)),
            }
        }
        entries.sort_by_key(|(number, _)| *number);
        let oldest = entries.first().map_or(now, |(_, outage)| outage.from);
        let (open, unwritten) = (BTreeMap::new(), BTreeSet::new());
        let entries = entries.into();
        let mut book = Self {
            file,
            since: since.unwrap_or(oldest),
            entries,
            open,
            unwritten,
            life: now,
            has_changed: true,
        };
        if since.is_none() {
            book.write(SINCE, &book.since.to_string());
        }
        book.find_open(now);
        if let Some((reason, last)) = life
            && now >= last + SHORTEST
        {
            book.add_pause(last, now, reason);
        }
        book.show_life(now);
        book
    }

    /// Finds the entries that a former worker has not ended: the last one of each peer.
    fn find_open(&mut self, now: u64) {
        let mut later = BTreeMap::new();
        for (number, outage) in self.entries.iter_mut().rev() {
            let Some(peer) = outage.peer else { continue };
            let next = later.insert(peer, outage.from);
            if outage.to.is_none() && next.is_some() {
                outage.to = next;
            } else if outage.to.is_none() {
                let (reason, since) = (outage.reason.clone(), outage.from);
                let longest = now.saturating_sub(since);
                self.open.insert(peer, Open { number: *number, reason, since, longest });
            }
        }
    }

    /// Adds a time in which hushwire did not run.
    pub(crate) fn add_pause(&mut self, from: u64, to: u64, reason: &str) {
        let reason = reason.to_owned();
        self.add(Outage { peer: None, name: None, from, to: Some(to), times: 1, reason });
    }

    /// Compares the record with the peers that are not heard at this moment.
    pub(crate) fn look(&mut self, now: u64, lost: &[Lost]) {
        let is_lost = |key: &PublicKey| lost.iter().any(|it| it.key == *key);
        let ended = self.open.iter().filter(|(key, _)| !is_lost(key));
        let ended: Vec<_> = ended.map(|(key, open)| (*key, open.number)).collect();
        for (key, number) in ended {
            self.open.remove(&key);
            self.change(number, |outage| outage.to = Some(now.max(outage.from)));
        }
        for Lost { key, name, since, reason } in lost {
            if let Some(open) = self.open.get_mut(key) {
                if open.reason != *reason {
                    (open.reason, open.since) = ((*reason).to_owned(), now);
                }
                let held = now.saturating_sub(open.since);
                if held < open.longest {
                    continue;
                }
                open.longest = held;
                let number = open.number;
                self.change(number, |outage| (*reason).clone_into(&mut outage.reason));
            } else if since.is_none_or(|since| now >= since + SHORTEST) {
                let (peer, name, from) = (Some(*key), name.clone(), since.unwrap_or(now));
                let reason = (*reason).to_owned();
                let outage =
                    Outage { peer, name, from, to: None, times: 1, reason: reason.clone() };
                let number = self.add(outage);
                self.open.insert(*key, Open { number, reason, since: from, longest: 0 });
            }
        }
        if now.abs_diff(self.life) >= LIFE_INTERVAL {
            self.show_life(now);
            let unwritten = std::mem::take(&mut self.unwritten);
            unwritten.into_iter().for_each(|number| self.change_file(number));
        }
    }

    /// Returns all outages.
    pub(crate) fn record(&self) -> Record {
        let outages = self.entries.iter().map(|(_, outage)| outage.clone()).collect();
        let oldest = self.entries.front().filter(|_| self.entries.len() >= MOST);
        let since = oldest.map_or(self.since, |(_, outage)| outage.from.max(self.since));
        Record { since, outages, more: 0 }
    }

    /// Adds an outage, or counts it in the last entry. Returns the number of the entry.
    fn add(&mut self, outage: Outage) -> u64 {
        let same = self.entries.iter().rev().filter(|(_, it)| it.peer == outage.peer);
        let same: Vec<_> = same.take(SINGLE).map(|(number, it)| (*number, it.from)).collect();
        if let ([(last, _), ..], Some((_, first))) = (&same[..], same.get(SINGLE - 1))
            && outage.from < first + SPAN
        {
            self.change(*last, |entry| {
                entry.to = outage.to;
                entry.times = entry.times.saturating_add(1);
            });
            return *last;
        }
        let number = self.entries.back().map_or(0, |(number, _)| number + 1);
        self.entries.push_back((number, outage));
        if self.entries.len() > MOST {
            self.entries.pop_front();
            // `look` adds an outage again that goes on.
            let oldest = self.entries.front().map_or(0, |(number, _)| *number);
            self.open.retain(|_, open| open.number >= oldest);
        }
        self.change_file(number);
        number
    }

    /// Changes an entry, also in the file if it differs then.
    fn change(&mut self, number: u64, change: impl FnOnce(&mut Outage)) {
        let found = self.entries.binary_search_by_key(&number, |(number, _)| *number);
        let Some((_, outage)) = found.ok().and_then(|index| self.entries.get_mut(index)) else {
            return;
        };
        let before = outage.clone();
        change(outage);
        if *outage != before {
            self.change_file(number);
        }
    }

    fn change_file(&mut self, number: u64) {
        self.has_changed = true;
        let found = self.entries.binary_search_by_key(&number, |(number, _)| *number);
        let Some((_, outage)) = found.ok().and_then(|index| self.entries.get(index)) else {
            return;
        };
        if !self.write(place_of(number), &render(number, outage)) {
            self.unwritten.insert(number);
        }
    }

    fn show_life(&mut self, now: u64) {
        self.life = now;
        self.write(LIFE, &format!("{RUNNING} {now}"));
    }

    /// Writes a line. Returns false after an error.
    fn write(&self, place: usize, text: &str) -> bool {
        let written = slots::write(&self.file, place, text);
        written.inspect_err(|error| debug!(%error, "cannot write the record of outages")).is_ok()
    }
}

fn place_of(number: u64) -> usize {
    FIRST + (number % MOST as u64) as usize
}

fn render(number: u64, outage: &Outage) -> String {
    let Outage { peer, name, from, to, times, reason } = outage;
    let or_none = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    let (to, peer) = (or_none(to.map(|to| to.to_string())), or_none(peer.map(|it| it.to_string())));
    let name = name.as_ref().map(|name| name.chars().take(NAME_MAX).collect());
    format!("{number} {from} {to} {times} {reason} {peer} {}", or_none(name))
}

fn parse(text: &str) -> Option<(u64, Outage)> {
    let mut words = text.split(' ');
    let mut next = || words.next();
    let number = next()?.parse().ok()?;
    let from = next()?.parse().ok()?;
    let to = Some(next()?).filter(|to| *to != "-").map(str::parse).transpose().ok()?;
    let (times, reason) = (next()?.parse().ok()?, next()?.to_owned());
    let peer = Some(next()?).filter(|peer| *peer != "-").map(str::parse).transpose().ok()?;
    let name = Some(next()?).filter(|name| *name != "-").map(str::to_owned);
    Some((number, Outage { peer, name, from, to, times, reason }))
}

/// Returns the last sign of life, and why hushwire has not run since. `None` if this worker replaces another one.
fn parse_life(text: &str) -> Option<(&'static str, u64)> {
    let (life, at) = text.split_once(' ')?;
    let reason = match life {
        REPLACED => return None,
        RUNNING => KILLED,
        _ => STOPPED,
    };
    Some((reason, at.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;

    use super::*;
    use crate::tunnel::KEY_LEN;

    fn lost(number: u8, since: u64) -> Lost {
        let key = PublicKey::from_bytes([number; KEY_LEN]);
        Lost { key, name: Some(format!("machine{number}")), since: Some(since), reason: "silent" }
    }

    fn book() -> Book {
        Book::open(tempfile::tempfile().unwrap(), 1000)
    }

    /// Opens the file again, as another worker does.
    fn again(book: &Book, now: u64) -> Book {
        Book::open(book.file.try_clone().unwrap(), now)
    }

    /// Returns the first letter of the subject, the begin and the end of each outage.
    fn outages(book: &Book) -> Vec<String> {
        let to = |to: Option<u64>| to.map_or(String::new(), |to| to.to_string());
        let all = book.record().outages.into_iter();
        let line =
            |it: Outage| format!("{} {}-{}", it.name.unwrap_or(it.reason), it.from, to(it.to));
        all.map(line).collect()
    }

    #[test]
    fn outage_goes_on_over_another_worker_and_a_restart() {
        let mut book = book();
        book.look(1002, &[lost(1, 1000)]);
        book.look(1003, &[lost(1, 1000), lost(2, 1000)]);
        slots::write(&book.file, LIFE, "replaced 1004").unwrap();
        let mut book = again(&book, 1010);
        // The new worker has no session yet.
        book.look(1011, &[lost(1, 1010), lost(2, 1010), lost(3, 1010)]);
        book.look(1012, &[lost(2, 1010)]);
        assert_eq!(outages(&book), ["machine1 1000-1012", "machine2 1000-"]);
        slots::write(&book.file, LIFE, "stopped 1050").unwrap();
        let mut book = again(&book, 1070);
        book.look(1071, &[]);
        let expected = ["machine1 1000-1012", "machine2 1000-1071", "stopped 1050-1070"];
        assert_eq!(outages(&book), expected);
        assert_eq!(outages(&again(&book, 1072)), expected);
        assert_eq!(outages(&again(&book, 1100))[3], "killed 1072-1100");
        assert_eq!(again(&book, 1101).record().since, 1000);
    }

    #[test]
    fn damaged_line_costs_one_outage() {
        let mut book = book();
        for number in 1..=3 {
            book.look(1001, &[lost(number, 998)]);
            book.look(1002, &[]);
        }
        let (at, mut line) = (256 * 3, [0; 256]);
        book.file.read_exact_at(&mut line, at).unwrap();
        for length in [1, 5, 40, 100, 250] {
            book.file.write_all_at(&vec![b'7'; length], at).unwrap();
            assert_eq!(outages(&again(&book, 1002)), ["machine1 998-1002", "machine3 998-1002"]);
            // A part of the next line.
            book.file.write_all_at(&line, at).unwrap();
            assert_eq!(outages(&again(&book, 1002)).len(), 3);
        }
        book.file.set_len(at + 100).unwrap();
        assert_eq!(outages(&again(&book, 1002)), ["machine1 998-1002"]);
        book.file.write_all_at(&[0xff; 2000], 0).unwrap();
        let mut book = again(&book, 2000);
        book.look(2001, &[lost(1, 1998)]);
        assert_eq!(outages(&again(&book, 2002)), ["machine1 1998-"]);
    }

    #[test]
    fn full_disk_delays_what_is_written() {
        let mut book = book();
        let file = std::mem::replace(
            &mut book.file,
            File::options().write(true).open("/dev/full").unwrap(),
        );
        book.look(1010, &[lost(1, 1000)]);
        book.look(1020, &[]);
        assert_eq!(outages(&book), ["machine1 1000-1020"]);
        book.file = file;
        assert_eq!(outages(&again(&book, 1001)), [""; 0]);
        book.look(1100, &[]);
        assert_eq!(outages(&again(&book, 1101)), ["machine1 1000-1020"]);
    }

    #[test]
    fn peers_that_come_and_go_displace_neither_last_night_nor_the_disk() {
        let mut book = book();
        book.look(1010, &[lost(1, 1000)]);
        let mut now = 1020;
        while now < 1000 + 86_400 {
            let all: Vec<_> = (2..10).map(|number| lost(number, now)).collect();
            book.look(now + 5, &all);
            book.look(now + 10, &[]);
            now += 120;
        }
        assert_eq!(outages(&book)[0], "machine1 1000-1025");
        let at_noon = book.record().between(43_200, 43_320).outages;
        assert!(at_noon.len() >= 8, "{at_noon:?}");
        assert!(at_noon.iter().all(|it| it.to.unwrap() - it.from <= SPAN), "{at_noon:?}");
        for day in 2..=MOST as u64 {
            book.add_pause(day * 86_400, day * 86_400 + 60, STOPPED);
        }
        let book = again(&book, MOST as u64 * 86_400 + 61);
        assert_eq!(book.entries.len(), MOST);
        assert!(book.record().since > 1000);
        assert!(book.file.metadata().unwrap().len() <= 512 << 10);
    }
}
