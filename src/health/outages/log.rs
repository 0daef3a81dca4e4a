//! The outage log of this machine: when gossip with a peer failed and why, and when hushwire did
//! not run.
//!
//! The log records only what was observed, with exact times. A change of reason starts a new
//! outage, and nothing is recorded about the peers for a time in which hushwire did not run. A
//! separate thread does all file I/O, because a disk that hangs must not stop gossip.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs::File;
use std::io;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;

use tracing::debug;

use super::entry::{Entry, MAX_ENTRIES};
use super::history::{History, KILLED, Outage, PAUSED, STOPPED};
use super::log_file::{self, HEARTBEAT_SLOT, Heartbeat, RunState, SINCE_SLOT};
use crate::tunnel::{PublicKey, Trouble};

// All times are in seconds.

/// The shortest outage that is recorded. Alertmanager does not notice a shorter one.
pub(super) const MIN_OUTAGE: u64 = 3;
/// How often the current time is written to the file as a heartbeat. After a crash, the last
/// heartbeat tells when hushwire stopped running.
const HEARTBEAT_INTERVAL: u64 = 2;
/// If two samples are further apart than this, the machine is considered to have been paused.
const PAUSE_THRESHOLD: u64 = 5;
/// The time that the tunnel may need to find out why a peer is silent.
const DIAGNOSIS_DELAY: u64 = 10;
/// How long to wait for NTP after a start, if the clock is earlier than the log's last heartbeat.
const CLOCK_SYNC_TIMEOUT: u64 = 300;
/// A peer with this many entries within [`FLAP_WINDOW`] is flapping. The peer's further outages are
/// packed into its latest entry, so that they do not evict older outages from the log.
const FLAP_THRESHOLD: usize = 3;
const FLAP_WINDOW: u64 = 1800;

/// The state of the peers at one moment.
pub(crate) struct Sample {
    /// The Unix time.
    pub(crate) now: u64,
    /// The time since [`OutageLog::start`], on a monotonic clock.
    pub(crate) uptime: u64,
    pub(crate) faults: Vec<Fault>,
}

/// A peer with which gossip fails.
#[derive(Clone, Debug)]
pub(crate) struct Fault {
    pub(crate) peer: PublicKey,
    pub(crate) name: Option<String>,
    /// The Unix time at which the fault began; `None` if the start is unknown, as for a fault that
    /// a probe has found.
    pub(crate) since: Option<u64>,
    pub(crate) reason: &'static str,
}

pub(crate) struct OutageLog {
    /// `None` until the thread has read the file.
    entries: Arc<Mutex<Option<Entries>>>,
    wake_writer: SyncSender<()>,
}

impl OutageLog {
    /// Starts the thread that reads the file, and then keeps it up to date. `now` is the Unix time.
    pub(crate) fn start(file: File, now: u64) -> io::Result<Self> {
        let (wake_writer, wakeups) = sync_channel(1);
        let entries = Arc::new(Mutex::new(None));
        let shared = entries.clone();

        thread::Builder::new().name("outages".to_owned()).spawn(move || {
            let loaded = Entries::load(log_file::read(&file), now);
            *lock(&shared) = Some(loaded);
            flush(&shared, &file);
            for () in wakeups {
                flush(&shared, &file);
            }
        })?;

        Ok(Self { entries, wake_writer })
    }

    /// Starts and ends outages. Must be called at least every [`HEARTBEAT_INTERVAL`].
    pub(crate) fn record(&self, sample: &Sample) {
        let mut guard = lock(&self.entries);
        let Some(entries) = guard.as_mut() else { return };
        entries.record(sample);
        let is_dirty = !entries.dirty_slots.is_empty();
        drop(guard);

        if is_dirty {
            // Wake the writer thread only after releasing the lock. If the channel is full, a
            // wakeup is already pending.
            let _ = self.wake_writer.try_send(());
        }
    }

    /// Returns the outages between two Unix times; `None` while the log is not recording yet.
    pub(crate) fn between(&self, from: u64, to: u64) -> Option<History> {
        lock(&self.entries).as_ref()?.between(from, to)
    }
}

fn lock(entries: &Mutex<Option<Entries>>) -> MutexGuard<'_, Option<Entries>> {
    entries.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Writes the changed slots, without holding the lock. A failed write, as on a full disk, is
/// retried with the next heartbeat.
fn flush(entries: &Mutex<Option<Entries>>, file: &File) {
    let changes = lock(entries).as_mut().map(Entries::take_changes).unwrap_or_default();
    for (slot, text) in changes {
        if let Err(error) = log_file::write(file, slot, &text) {
            debug!(%error, "cannot write the outage log");
            if let Some(entries) = lock(entries).as_mut() {
                entries.failed_slots.push(slot);
            }
        }
    }
}

/// The content of the log, in memory.
#[derive(Default)]
struct Entries {
    /// The log is complete from this time on.
    since: u64,
    /// The entries, oldest first.
    entries: VecDeque<Entry>,
    /// For each peer with an ongoing outage, the number of the entry that holds the outage.
    ongoing: BTreeMap<PublicKey, u64>,
    /// The last heartbeat of the previous worker, until [`Self::resume`] takes it. Nothing is
    /// recorded before that, because the wall clock is still earlier than this heartbeat.
    previous_heartbeat: Option<Heartbeat>,
    heartbeat: u64,
    last_sample: SampleTime,
    /// The time since which the clock has run without jumping.
    clock_steady_since: u64,
    /// Slots that differ from the file.
    dirty_slots: BTreeSet<usize>,
    /// Slots that could not be written.
    failed_slots: Vec<usize>,
}

/// The time of a [`Sample`] on the wall clock and on the monotonic clock. The two clocks diverge
/// when the wall clock is set.
#[derive(Clone, Copy, Default)]
struct SampleTime {
    now: u64,
    uptime: u64,
}

impl Entries {
    fn load(slots: Vec<(usize, String)>, now: u64) -> Self {
        let mut since = None;
        let mut previous_heartbeat = None;
        let mut entries = Vec::new();
        // A slot that cannot be parsed counts as damaged.
        for (slot, text) in slots {
            match slot {
                SINCE_SLOT => since = text.parse().ok(),
                HEARTBEAT_SLOT => previous_heartbeat = Heartbeat::parse(&text),
                _ => entries.extend(Entry::parse(&text).filter(|entry| entry.slot() == slot)),
            }
        }
        entries.sort_by_key(|entry| entry.number);

        let first_start = entries.first().map(|entry| entry.summary.from);
        let mut since = since.or(first_start).unwrap_or(now);
        // A gap in the sequence numbers means that an entry was evicted, damaged or never written.
        // The log is complete only after the last gap.
        let mut expected = 0;
        for entry in &entries {
            if entry.number != expected {
                since = since.max(entry.summary.from);
            }
            expected = entry.number.saturating_add(1);
        }

        let mut log = Self {
            since,
            entries: entries.into(),
            previous_heartbeat,
            dirty_slots: [SINCE_SLOT].into(),
            ..Self::default()
        };
        log.find_ongoing();
        if previous_heartbeat.is_none_or(|heartbeat| heartbeat.at <= now) {
            log.resume(now, 0);
        }
        log
    }

    /// Finds the outages that the previous worker has left open.
    fn find_ongoing(&mut self) {
        let open = self.entries.iter().filter(|entry| entry.summary.to.is_none());
        let open: Vec<_> = open.map(|entry| (entry.number, entry.summary.peer)).collect();
        for (number, peer) in open {
            // Only a peer's last outage can be ongoing, so `insert` returns any earlier entry that
            // was left open. Downtime of hushwire itself, which has no peer, is never ongoing.
            let ended_entry = match peer {
                Some(peer) => self.ongoing.insert(peer, number),
                None => Some(number),
            };
            if let Some(ended_entry) = ended_entry {
                // This outage is over, but its end was never written. An end time of 0 gives the
                // outage the minimum length of one second.
                self.end(ended_entry, 0);
            }
        }
    }

    /// Starts recording, and accounts for the time between the previous worker's last heartbeat and
    /// this worker's start.
    fn resume(&mut self, now: u64, uptime: u64) {
        let start = now.saturating_sub(uptime);
        self.last_sample = SampleTime { now, uptime };
        self.clock_steady_since = now;

        match self.previous_heartbeat.take() {
            None => self.end_all(0),
            Some(previous_heartbeat) if previous_heartbeat.at > now => {
                self.correct_clock_step(now, previous_heartbeat.at - start)
            }
            Some(previous_heartbeat) => self.record_gap(previous_heartbeat, start),
        }
        self.update_heartbeat(now);
    }

    /// Records downtime from the previous worker's last recorded activity to `start`, unless the
    /// gap is too short to count.
    fn record_gap(&mut self, previous_heartbeat: Heartbeat, start: u64) {
        let (min_gap, reason) = match previous_heartbeat.state {
            RunState::Stopped => (MIN_OUTAGE, STOPPED),
            RunState::Running => (MIN_OUTAGE, KILLED),
            RunState::Replaced => (PAUSE_THRESHOLD, KILLED),
        };

        // An entry that is newer than the last heartbeat proves that hushwire was still running at
        // that later time.
        let times = self.entries.iter().map(|entry| entry.summary.to.unwrap_or(entry.summary.from));
        let last_alive = times.filter(|time| *time <= start).fold(previous_heartbeat.at, u64::max);
        if start >= last_alive.saturating_add(min_gap) {
            self.add_downtime(last_alive, start, reason);
        }
    }

    fn record(&mut self, sample: &Sample) {
        let Sample { now, uptime, ref faults } = *sample;
        if let Some(previous_heartbeat) = self.previous_heartbeat {
            // A machine without a hardware clock boots with a time in the past. Record nothing
            // until NTP has corrected the clock, or the timeout has passed.
            if now < previous_heartbeat.at && uptime < CLOCK_SYNC_TIMEOUT {
                return;
            }
            self.resume(now, uptime);
        }
        self.handle_clock_jump(now, uptime);

        let has_recovered = |peer: &PublicKey| faults.iter().all(|fault| fault.peer != *peer);
        let recovered: Vec<_> = self.ongoing.keys().copied().filter(has_recovered).collect();
        for peer in recovered {
            if let Some(number) = self.ongoing.remove(&peer) {
                self.end(number, now);
            }
        }
        for fault in faults {
            self.record_fault(fault, now);
        }

        if now.abs_diff(self.heartbeat) >= HEARTBEAT_INTERVAL {
            self.update_heartbeat(now);
        }
    }

    /// Records a pause of the machine since the last sample, or corrects the log after the clock
    /// was set back.
    fn handle_clock_jump(&mut self, now: u64, uptime: u64) {
        let last = std::mem::replace(&mut self.last_sample, SampleTime { now, uptime });
        if now > last.now + PAUSE_THRESHOLD {
            self.add_downtime(last.now, now, PAUSED);
            self.clock_steady_since = now;
        } else if now + 1 < last.now {
            self.correct_clock_step(now, last.now - now + uptime.saturating_sub(last.uptime));
        }
    }

    fn record_fault(&mut self, fault: &Fault, now: u64) {
        // Ignore a fault that is still too short to count. A new worker finds every peer down for a
        // moment, and that must neither start nor change an outage.
        if fault.since.is_some_and(|since| now < since + MIN_OUTAGE) {
            return;
        }

        let mut from = fault.since.unwrap_or(now);
        if let Some(&number) = self.ongoing.get(&fault.peer)
            && let Some(ongoing) = self.entry(number).and_then(|entry| entry.outages().pop())
        {
            if ongoing.reason == fault.reason && ongoing.times == 1 {
                return;
            }

            // If the tunnel has just identified the cause of a recent silence, relabel the ongoing
            // outage instead of starting a new one.
            if ongoing.reason == Trouble::Silent.label()
                && fault.since.is_some_and(|since| since <= ongoing.from + 1)
                && now <= ongoing.from + DIAGNOSIS_DELAY
            {
                self.edit_last(number, |outage| fault.reason.clone_into(&mut outage.reason));
                return;
            }

            if from <= ongoing.from {
                from = now;
            }
            self.end(number, from);
        }

        let peer = Some(fault.peer);
        let last_entry = self.entries.iter().rfind(|entry| entry.summary.peer == peer);
        let last_end = last_entry.and_then(|entry| entry.summary.to).unwrap_or_default();
        let number = self.add(Outage {
            peer,
            name: fault.name.clone(),
            from: from.max(last_end).min(now),
            to: None,
            times: 1,
            reason: fault.reason.to_owned(),
        });
        self.ongoing.insert(fault.peer, number);
    }

    /// Records a time in which hushwire did not run. Ongoing outages end when the downtime starts,
    /// because it is unknown whether they continued.
    fn add_downtime(&mut self, from: u64, to: u64, reason: &str) {
        self.end_all(from);
        let reason = reason.to_owned();
        self.add(Outage { peer: None, name: None, from, to: Some(to), times: 1, reason });
    }

    /// Corrects the recorded times after the wall clock was set back by `step` seconds.
    fn correct_clock_step(&mut self, now: u64, step: u64) {
        let wrong_from = self.clock_steady_since.min(now + 1);
        let correct = |time: u64| if time >= wrong_from { time.saturating_sub(step) } else { time };

        for number in self.entries.iter().map(|entry| entry.number).collect::<Vec<_>>() {
            self.edit(number, |outages| {
                for outage in outages {
                    outage.from = correct(outage.from);
                    outage.to = outage.to.map(|to| correct(to).max(outage.from));
                }
            });
        }

        self.since = correct(self.since);
        self.clock_steady_since = now;
        self.dirty_slots.insert(SINCE_SLOT);
    }

    /// Adds an outage, and returns the number of its entry.
    fn add(&mut self, outage: Outage) -> u64 {
        if let Some(entry) = self.flapping_entry(&outage).and_then(|last| last.with_outage(&outage))
        {
            let number = entry.number;
            self.replace(entry);
            return number;
        }

        self.make_room();
        self.push(&[outage])
    }

    /// Returns the latest entry for the outage's peer, if that peer is flapping.
    fn flapping_entry(&self, outage: &Outage) -> Option<&Entry> {
        let peer_entries =
            self.entries.iter().rev().filter(|entry| entry.summary.peer == outage.peer);
        let mut recent =
            peer_entries.take_while(|entry| outage.from < entry.summary.from + FLAP_WINDOW);
        let is_flapping = recent.clone().take(FLAP_THRESHOLD).count() == FLAP_THRESHOLD;
        if is_flapping { recent.next() } else { None }
    }

    /// Evicts the oldest entry of a full log. An entry with an ongoing outage is not evicted, but
    /// moved to the end of the log.
    fn make_room(&mut self) {
        for _ in 0..MAX_ENTRIES {
            let next = self.next_number();
            let must_evict = |oldest: &&Entry| oldest.number + MAX_ENTRIES as u64 <= next;
            let Some(oldest) = self.entries.front().filter(must_evict).cloned() else { return };
            self.entries.pop_front();

            match (oldest.summary.to, oldest.summary.peer) {
                (None, Some(peer)) => {
                    let number = self.push(&oldest.outages());
                    self.ongoing.insert(peer, number);
                }
                (end, _) => {
                    self.since = self.since.max(end.unwrap_or_default());
                    self.dirty_slots.insert(SINCE_SLOT);
                }
            }
        }
    }

    fn push(&mut self, outages: &[Outage]) -> u64 {
        let number = self.next_number();
        if let Some(entry) = Entry::pack(number, outages) {
            self.dirty_slots.insert(entry.slot());
            self.entries.push_back(entry);
        }
        number
    }

    fn next_number(&self) -> u64 {
        self.entries.back().map_or(0, |entry| entry.number + 1)
    }

    fn end_all(&mut self, to: u64) {
        for number in std::mem::take(&mut self.ongoing).into_values() {
            self.end(number, to);
        }
    }

    /// Ends the last outage of an entry at `to`, but at least one second after its start.
    fn end(&mut self, number: u64, to: u64) {
        self.edit_last(number, |outage| outage.to = Some(to.max(outage.from + 1)));
    }

    fn edit_last(&mut self, number: u64, edit: impl FnOnce(&mut Outage)) {
        self.edit(number, |outages| {
            if let Some(last) = outages.last_mut() {
                edit(last);
            }
        });
    }

    fn edit(&mut self, number: u64, edit: impl FnOnce(&mut [Outage])) {
        let mut outages = self.entry(number).map(Entry::outages).unwrap_or_default();
        edit(&mut outages);
        if let Some(entry) = Entry::pack(number, &outages) {
            self.replace(entry);
        }
    }

    fn replace(&mut self, entry: Entry) {
        if let Some(index) = self.index_of(entry.number)
            && let Some(stored) = self.entries.get_mut(index)
            && *stored != entry
        {
            self.dirty_slots.insert(entry.slot());
            *stored = entry;
        }
    }

    fn entry(&self, number: u64) -> Option<&Entry> {
        self.entries.get(self.index_of(number)?)
    }

    fn index_of(&self, number: u64) -> Option<usize> {
        self.entries.binary_search_by_key(&number, |entry| entry.number).ok()
    }

    fn update_heartbeat(&mut self, now: u64) {
        self.heartbeat = now;
        self.dirty_slots.extend(self.failed_slots.drain(..).chain([HEARTBEAT_SLOT]));
    }

    /// Returns the new text of each changed slot.
    fn take_changes(&mut self) -> Vec<(usize, String)> {
        let dirty_slots = std::mem::take(&mut self.dirty_slots);
        let mut changes = Vec::new();

        if dirty_slots.contains(&SINCE_SLOT) {
            changes.push((SINCE_SLOT, self.since.to_string()));
        }
        if dirty_slots.contains(&HEARTBEAT_SLOT) {
            let heartbeat = Heartbeat { state: RunState::Running, at: self.heartbeat };
            changes.push((HEARTBEAT_SLOT, heartbeat.text()));
        }
        for entry in self.entries.iter().filter(|entry| dirty_slots.contains(&entry.slot())) {
            changes.push((entry.slot(), entry.text()));
        }
        changes
    }

    fn between(&self, from: u64, to: u64) -> Option<History> {
        if self.previous_heartbeat.is_some() {
            return None;
        }

        let entries = self.entries.iter().filter(|entry| entry.summary.overlaps(from, to));
        // Skip outages of zero length, which [`Self::correct_clock_step`] can leave behind.
        let is_wanted =
            |outage: &Outage| outage.overlaps(from, to) && outage.to != Some(outage.from);
        let mut outages: Vec<_> = entries.flat_map(Entry::outages).filter(is_wanted).collect();
        outages.sort_by_key(|outage| outage.from);
        Some(History { since: self.since, outages, more: 0 })
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;

    use super::*;
    use crate::tunnel::KEY_LEN;

    /// A worker in virtual time, with a real file.
    struct Worker {
        file: File,
        entries: Mutex<Option<Entries>>,
        now: u64,
        uptime: u64,
    }

    impl Worker {
        fn new() -> Self {
            Self::open(tempfile::tempfile().unwrap(), 1000)
        }

        fn open(file: File, now: u64) -> Self {
            let entries = Mutex::new(Some(Entries::load(log_file::read(&file), now)));
            flush(&entries, &file);
            Self { file, entries, now, uptime: 0 }
        }

        /// Simulates a restart, and returns the new worker. A `state` of `None` simulates a crash.
        fn restart(&self, state: Option<RunState>, now: u64) -> Self {
            if let Some(state) = state {
                Heartbeat { state, at: self.now }.write(&self.file).unwrap();
            }
            Self::open(self.file.try_clone().unwrap(), now)
        }

        /// Records the same faults each second, up to and including `until`.
        fn run(&mut self, until: u64, faults: &[Fault]) {
            while self.now < until {
                (self.now, self.uptime) = (self.now + 1, self.uptime + 1);
                let sample = Sample { now: self.now, uptime: self.uptime, faults: faults.to_vec() };
                lock(&self.entries).as_mut().unwrap().record(&sample);
            }
            flush(&self.entries, &self.file);
        }

        fn between(&self, from: u64, to: u64) -> History {
            lock(&self.entries).as_ref().unwrap().between(from, to).unwrap()
        }

        fn since(&self) -> u64 {
            self.between(0, 0).since
        }

        /// Returns the reason and the times of each outage.
        fn outages(&self) -> Vec<String> {
            let to = |to: Option<u64>| to.map_or(String::new(), |to| to.to_string());
            let line = |it: &Outage| format!("{} {}-{}", it.reason, it.from, to(it.to));
            self.between(0, u64::MAX).outages.iter().map(line).collect()
        }
    }

    fn fault(peer: u8, since: Option<u64>, reason: &'static str) -> Fault {
        let name = Some(format!("machine{peer}"));
        Fault { peer: PublicKey::from_bytes([peer; KEY_LEN]), name, since, reason }
    }

    fn silent(peer: u8, since: u64) -> Fault {
        fault(peer, Some(since), "silent")
    }

    #[test]
    fn outage_continues_over_a_reload_but_not_over_downtime() {
        let mut worker = Worker::new();
        worker.run(1004, &[silent(1, 1000), silent(2, 1000)]);
        let mut worker = worker.restart(Some(RunState::Replaced), 1005);
        // The new worker has no session yet.
        worker.run(1006, &[silent(1, 1005), silent(2, 1005), silent(3, 1005)]);
        worker.run(1050, &[silent(2, 1005)]);
        assert_eq!(worker.outages(), ["silent 1000-1007", "silent 1000-"]);
        let mut worker = worker.restart(Some(RunState::Stopped), 1070);
        worker.run(1080, &[silent(2, 1070)]);
        let expected =
            ["silent 1000-1007", "silent 1000-1050", "stopped 1050-1070", "silent 1070-"];
        assert_eq!(worker.outages(), expected);
        assert_eq!(worker.since(), 1000);
    }

    #[test]
    fn crash_is_dated_by_a_recent_heartbeat_and_ends_the_ongoing_reason() {
        let mut worker = Worker::new();
        worker.run(1047, &[fault(1, None, "firewall_in")]);
        let mut worker = worker.restart(None, 1600);
        worker.run(1610, &[]);
        assert_eq!(worker.outages(), ["firewall_in 1001-1046", "killed 1046-1600"]);
    }

    #[test]
    fn another_reason_starts_another_outage() {
        let mut worker = Worker::new();
        worker.run(1064, &[fault(1, None, "firewall_there")]);
        // The peer's last datagram arrived at 1060.
        worker.run(1080, &[silent(1, 1060)]);
        worker.run(1090, &[fault(1, Some(1060), "no_route")]);
        let expected = ["firewall_there 1001-1060", "silent 1060-1081", "no_route 1081-"];
        assert_eq!(worker.outages(), expected);
    }

    #[test]
    fn early_diagnosis_explains_the_silence_but_a_later_firewall_does_not() {
        let mut worker = Worker::new();
        worker.run(1005, &[silent(1, 1000), silent(2, 1000)]);
        worker.run(1020, &[fault(1, Some(1000), "preshared_key"), fault(2, None, "firewall_in")]);
        let expected = ["preshared_key 1000-", "silent 1000-1006", "firewall_in 1006-"];
        assert_eq!(worker.outages(), expected);
    }

    #[test]
    fn repeated_outages_keep_the_quiet_time_between_them() {
        let mut worker = Worker::new();
        let starts = [1010, 1030, 1050, 1070, 1620];
        for start in starts {
            worker.run(start, &[]);
            worker.run(start + 9, &[silent(1, start)]);
        }
        worker.run(1640, &[]);
        let worker = worker.restart(None, 1641);
        assert_eq!(worker.outages(), starts.map(|start| format!("silent {start}-{}", start + 10)));
        assert_eq!(worker.between(1090, 1610).outages, []);
        assert_eq!(log_file::read(&worker.file).len(), 2 + FLAP_THRESHOLD);
    }

    #[test]
    fn flapping_peers_do_not_evict_last_night() {
        let mut worker = Worker::new();
        worker.run(1024, &[silent(1, 1000)]);
        for start in (1080..1080 + 86_400).step_by(120) {
            worker.run(start, &[]);
            worker.run(start + 9, &(2..10).map(|peer| silent(peer, start)).collect::<Vec<_>>());
        }
        assert_eq!((worker.outages()[0].as_str(), worker.since()), ("silent 1000-1025", 1000));
        let at_noon = worker.between(43_200, 43_300).outages;
        assert_eq!(at_noon.len(), 8);
        assert!(at_noon.iter().all(|it| (it.from, it.to) == (43_200, Some(43_210))), "{at_noon:?}");
    }

    #[test]
    fn full_log_keeps_ongoing_outages_and_claims_nothing_about_evicted_ones() {
        let mut worker = Worker::new();
        worker.run(1010, &[silent(1, 1000)]);
        for hour in 1..=MAX_ENTRIES as u64 + 1 {
            let (from, reason) = (hour * 3600, STOPPED.to_owned());
            let outage =
                Outage { peer: None, name: None, from, to: Some(from + 60), times: 1, reason };
            lock(&worker.entries).as_mut().unwrap().add(outage);
        }
        assert_eq!(worker.since(), 2 * 3600 + 60);
        worker.run(1011, &[silent(1, 1000)]);
        let worker = worker.restart(Some(RunState::Replaced), 1012);
        let outages = worker.outages();
        assert_eq!((outages.len(), outages[0].as_str()), (MAX_ENTRIES, "silent 1000-"));
        assert!(worker.since() >= 2 * 3600 + 60);
        assert!(worker.file.metadata().unwrap().len() <= 512 << 10);
    }

    #[test]
    fn damaged_line_costs_one_outage_and_the_claim_to_be_complete() {
        let mut worker = Worker::new();
        for (peer, start) in [(1, 1000), (2, 1010), (3, 1020)] {
            worker.run(start + 9, &[silent(peer, start)]);
        }
        worker.run(1030, &[]);
        let (at, mut line) = (256 * 3, [0; 256]);
        worker.file.read_exact_at(&mut line, at).unwrap();
        for length in [1, 5, 40, 100, 250] {
            worker.file.write_all_at(&vec![b'7'; length], at).unwrap();
            let damaged = worker.restart(None, 1030);
            assert_eq!(damaged.outages(), ["silent 1000-1010", "silent 1020-1030"]);
            assert_eq!(damaged.since(), 1020);
            worker.file.write_all_at(&line, at).unwrap();
            assert_eq!(worker.restart(None, 1030).outages().len(), 3);
        }
        worker.file.set_len(at + 100).unwrap();
        assert_eq!(worker.restart(None, 1030).outages(), ["silent 1000-1010"]);
        worker.file.write_all_at(&[0xff; 2000], 0).unwrap();
        let mut worker = worker.restart(None, 2000);
        worker.run(2004, &[silent(1, 2000)]);
        assert_eq!(worker.restart(None, 2004).outages(), ["silent 2000-"]);
        assert_eq!(worker.since(), 2000);
    }

    #[test]
    fn full_disk_delays_the_write() {
        let mut worker = Worker::new();
        let full = File::options().write(true).open("/dev/full").unwrap();
        let file = std::mem::replace(&mut worker.file, full);
        worker.run(1019, &[silent(1, 1000)]);
        worker.run(1030, &[]);
        assert_eq!(worker.outages(), ["silent 1000-1020"]);
        worker.file = file;
        assert_eq!(log_file::read(&worker.file).len(), 2);
        worker.run(1040, &[]);
        assert_eq!(worker.restart(None, 1041).outages(), ["silent 1000-1020"]);
    }

    #[test]
    fn pause_ends_ongoing_outages() {
        let mut worker = Worker::new();
        worker.run(1010, &[fault(1, None, "firewall_in")]);
        worker.now = 1099;
        worker.run(1110, &[]);
        assert_eq!(worker.outages(), ["firewall_in 1001-1010", "paused 1010-1100"]);
    }

    #[test]
    fn clock_that_is_set_back_moves_the_times_that_it_recorded() {
        let mut worker = Worker::new();
        worker.run(1010, &[]);
        // The clock is an hour ahead for a while.
        worker.now += 3600;
        worker.run(4629, &[silent(1, 4620)]);
        worker.run(4640, &[]);
        worker.now -= 3600;
        worker.run(1050, &[]);
        assert_eq!(worker.outages(), ["paused 1010-1011", "silent 1020-1030"]);
        assert_eq!(worker.since(), 1000);
    }

    #[test]
    fn boot_in_the_past_records_nothing_until_the_clock_is_set() {
        let mut worker = Worker::new();
        worker.run(1100, &[]);
        let mut worker = worker.restart(None, 5);
        worker.run(25, &[silent(1, 5)]);
        assert_eq!(lock(&worker.entries).as_ref().unwrap().between(0, 25), None);
        worker.now = 1520;
        worker.run(1529, &[]);
        assert_eq!(worker.outages(), ["killed 1100-1500"]);

        // This time, the clock was ahead before the boot.
        let mut worker = worker.restart(None, 600);
        worker.run(600 + CLOCK_SYNC_TIMEOUT + 10, &[silent(1, 900)]);
        assert_eq!(worker.outages(), ["killed 171-571", "silent 900-"]);
    }
}
