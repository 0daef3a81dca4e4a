//! The `members` module of version 0.3, built on the streaming memberlist client. Unlike that
//! client, it holds whole states in memory.

use std::collections::HashMap;
use std::io;
use std::sync::mpsc;
use std::time::Duration;

use crate::alertmanager::convergence::connectivity::list_differences;
pub use crate::alertmanager::memberlist::Member;
use crate::alertmanager::memberlist::{self, Alive, Entry, Error, Kind};

/// The size of the largest Alertmanager state that version 0.3 accepted. hushwire has no such limit
/// any more, and keeps the constant only for code that was written against 0.3.
pub const LIMIT: usize = 24 << 20;

/// The state of one Alertmanager.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct State {
    pub alive: Alive,
    pub entries: HashMap<u64, Version>,
}

/// The version of a silence or a notification log entry: the Unix times of its last change and of
/// its expiry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Version {
    /// The Unix time of the last change, as seconds and nanoseconds.
    pub changed: (i64, i64),
    pub expires: i64,
    kind: Kind,
}

/// The reason why a member has not sent its state.
#[derive(Debug)]
pub enum Refusal {
    NoAnswer,
    Unreadable,
    Unreachable(io::Error),
}

/// Requests the states of all members concurrently.
pub fn ask(members: &[Member], label: &str, timeout: Duration) -> Vec<Result<State, Refusal>> {
    let (sender, received) = mpsc::channel();
    let lists = memberlist::fetch_states(members, label, timeout, move |member, entry| {
        let _ = sender.send((member, entry));
    });
    let mut entries = vec![HashMap::new(); members.len()];
    for (member, Entry { kind, key, updated, expires }) in received {
        let changed = (updated / 1_000_000_000, updated % 1_000_000_000);
        entries[member].insert(key, Version { changed, expires, kind });
    }
    let state = |(list, entries)| match list {
        Ok(alive) => Ok(State { alive, entries }),
        Err(Error::Closed | Error::Timeout(_) | Error::Tls) => Err(Refusal::NoAnswer),
        Err(Error::Malformed | Error::Decoder(_)) => Err(Refusal::Unreadable),
        Err(Error::Connect(error) | Error::Truncated(error)) => Err(Refusal::Unreachable(error)),
    };
    lists.into_iter().zip(entries).map(state).collect()
}

/// Describes how the member lists in `now` differ, and which entries of `before` a member still
/// lacks.
pub fn differences(now: &[(Member, State)], before: &[(Member, State)], time: i64) -> Vec<String> {
    let lists: Vec<_> = now.iter().map(|(member, state)| (member, &state.alive)).collect();
    let mut differences = list_differences(&lists);
    for (Member { name, .. }, state) in now {
        for (kind, noun) in [(Kind::Silence, "silence"), (Kind::Notification, "notification")] {
            let lacks = |(key, version): &(&u64, &Version)| {
                version.kind == kind
                    && version.expires > time + 60
                    && state.entries.get(key).is_none_or(|own| own.changed < version.changed)
            };
            let counts = before.iter().map(|(member, earlier)| {
                (earlier.entries.iter().filter(lacks).count(), &member.name)
            });
            if let Some((count @ 1.., other)) = counts.max() {
                let plural = if count == 1 { "" } else { "s" };
                differences.push(format!("{name} lacks {count} {noun}{plural} that {other} has"));
            }
        }
    }
    differences
}
