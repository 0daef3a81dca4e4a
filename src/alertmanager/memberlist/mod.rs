//! The members of the cluster, as each Alertmanager sees them, for `hushwire wait --cluster`.
//!
//! Every Alertmanager answers a full exchange at its gossip port with all that it has. Ours brings no member, silence or
//! notification, so that it changes nothing there.

#![cfg_attr(
    not(test),
    deny(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, clippy::panic)
)]

mod state;
mod wire;

use std::collections::BTreeSet;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use state::{Key, Version, question, read};
pub use state::{LIMIT, State};

/// The margin between the clocks of two machines, in seconds. Each deletes expired entries by its own.
const CLOCK_MARGIN: i64 = 60;

/// An Alertmanager that must be in the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The name of its machine.
    pub name: String,
    /// The overlay address and port of its gossip.
    pub address: SocketAddr,
}

/// The reason why a member has not told its state.
#[derive(Debug)]
pub enum Refusal {
    /// It has taken the connection, and not answered: it wants TLS, or the label of its cluster.
    NoAnswer,
    /// The answer is longer than [`LIMIT`], or not that of an Alertmanager.
    Unreadable,
    Unreachable(io::Error),
}

/// Asks all members at the same time, from the network namespace of the calling thread.
pub fn ask(members: &[Member], label: &str, timeout: Duration) -> Vec<Result<State, Refusal>> {
    thread::scope(|scope| {
        let ask = |member: &Member| {
            let address = member.address;
            scope.spawn(move || ask_one(address, label, timeout))
        };
        let threads: Vec<_> = members.iter().map(ask).collect();
        let join = |thread: thread::ScopedJoinHandle<'_, _>| {
            thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        };
        threads.into_iter().map(join).collect()
    })
}

#[expect(clippy::disallowed_methods, reason = "this function measures its own timeout")]
fn ask_one(address: SocketAddr, label: &str, timeout: Duration) -> Result<State, Refusal> {
    let end = Instant::now() + timeout;
    let mut stream = TcpStream::connect_timeout(&address, timeout).map_err(Refusal::Unreachable)?;
    let (mut answer, mut buffer) = (Vec::new(), vec![0; 1 << 16]);
    let mut exchange = || -> io::Result<()> {
        stream.write_all(&question(label))?;
        loop {
            let left = end.saturating_duration_since(Instant::now());
            // Zero would mean no timeout.
            stream.set_read_timeout(Some(left.max(Duration::from_millis(1))))?;
            match stream.read(&mut buffer)? {
                0 => return Ok(()),
                _ if left.is_zero() => return Err(ErrorKind::TimedOut.into()),
                length => answer.extend(buffer.iter().take(length)),
            }
            if answer.len() > LIMIT {
                return Ok(());
            }
        }
    };
    match exchange() {
        _ if answer.is_empty() => return Err(Refusal::NoAnswer),
        Err(error) => return Err(Refusal::Unreachable(error)),
        Ok(()) => {}
    }
    read(&answer).ok_or(Refusal::Unreadable)
}

/// Returns in words what keeps the members from being one cluster with the same silences and notifications.
///
/// New entries are always on their way to some member, so each needs only those that the others had `before`.
pub fn differences(now: &[(Member, State)], before: &[(Member, State)], time: i64) -> Vec<String> {
    let mut differences = Vec::new();
    // Each lists itself, so equal lists have all.
    let all: BTreeSet<_> = now.iter().flat_map(|(_, state)| &state.alive).collect();
    let label = |address: SocketAddr| {
        let known = now.iter().find(|(it, _)| it.address == address);
        known.map_or_else(|| address.to_string(), |(it, _)| it.name.clone())
    };
    for (Member { name, address }, state) in now {
        let others = all.iter().filter(|(it, _)| it != address);
        let missing = others.filter(|it| !state.alive.contains(it)).map(|(it, _)| label(*it));
        // An Alertmanager that was killed stays in the lists for some seconds, under the name that it had.
        let next = state.alive.iter().skip(1);
        let twice = state.alive.iter().zip(next).filter(|((one, _), (next, _))| one == next);
        let former = twice.map(|((it, _), _)| label(*it));
        for (others, what) in [
            (missing.collect::<BTreeSet<_>>(), "does not list"),
            (former.collect(), "still lists the former one of"),
        ] {
            if !others.is_empty() {
                let others: Vec<_> = others.into_iter().collect();
                let others = others.join(" and ");
                differences.push(format!("{name}'s Alertmanager {what} {others}"));
            }
        }
        for (is_silence, one, many) in
            [(true, "silence", "silences"), (false, "notification", "notifications")]
        {
            let lacks = |(key, version): &(&Key, &Version)| {
                matches!(key, Key::Silence(_)) == is_silence
                    && version.expires > time + CLOCK_MARGIN
                    && state.entries.get(key).is_none_or(|own| own.changed < version.changed)
            };
            let count = |(other, its): &'_ (Member, State)| {
                (its.entries.iter().filter(lacks).count(), other.name.clone())
            };
            if let Some((count @ 1.., other)) = before.iter().map(count).max() {
                let what = if count == 1 { one } else { many };
                differences.push(format!("{name} lacks {count} {what} that {other} has"));
            }
        }
    }
    differences
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a member whose silences have these numbers and versions, and expire at these times.
    fn member(number: u8, silences: &[(u8, i64, i64)]) -> (Member, State) {
        let address = |number| SocketAddr::from(([10, 99, 0, number], 9094));
        let entry = |&(id, version, expires): &(u8, i64, i64)| {
            (Key::Silence(vec![id]), Version { changed: (version, 0), expires })
        };
        let state = State {
            alive: [1, 2].map(|it| (address(it), vec![it])).into(),
            entries: silences.iter().map(entry).collect(),
        };
        (Member { name: format!("machine{number}"), address: address(number) }, state)
    }

    #[test]
    fn entries_that_are_new_or_expired_may_differ() {
        let before = [member(1, &[(1, 1, 1000)]), member(2, &[(2, 1, 1000), (3, 1, 500)])];
        assert_eq!(
            differences(&before, &before, 500),
            [
                "machine1 lacks 1 silence that machine2 has",
                "machine2 lacks 1 silence that machine1 has"
            ]
        );
        let both = [(1, 1, 1000), (2, 1, 1000)];
        let now = [member(1, &both), member(2, &[both[0], both[1], (4, 1, 1000)])];
        assert_eq!(differences(&now, &before, 500), Vec::<String>::new());
        // The second silence was changed on one of them.
        let changed = [member(1, &both), member(2, &[both[0], (2, 2, 1000)])];
        assert_eq!(
            differences(&changed, &changed, 500),
            ["machine1 lacks 1 silence that machine2 has"]
        );
    }

    #[test]
    fn member_is_one_alertmanager_in_all_lists() {
        let mut now = [member(1, &[]), member(2, &[])];
        let second = now[1].0.address;
        // The second one was killed, and has started again with another name.
        now[1].1.alive.remove(&(second, vec![2]));
        now[1].1.alive.insert((second, vec![3]));
        assert_eq!(differences(&now, &now, 0), ["machine1's Alertmanager does not list machine2"]);
        now[0].1.alive.insert((second, vec![3]));
        let former = ["machine1's Alertmanager still lists the former one of machine2"];
        assert_eq!(differences(&now, &now, 0), former);
        now[0].1.alive.remove(&(second, vec![2]));
        assert_eq!(differences(&now, &now, 0), Vec::<String>::new());
    }
}
