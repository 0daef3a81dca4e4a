//! Judges each pair of machines by the reports of both, so that every machine names the same cause.
//!
//! A report says what one machine notices. Here it becomes a cause, which is the same from whichever side it was noticed,
//! and belongs to the machine at which it is corrected.

use std::collections::BTreeSet;

use super::cluster::{Cluster, GossipPort, Machine};
use crate::text::wrap::duration;
use crate::tunnel::Trouble;

/// A reason why gossip does not pass between machines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cause {
    pub kind: Kind,
    /// The machines at which it is corrected, one or two: their places in the cluster.
    pub at: Vec<usize>,
    /// The other machines that are concerned.
    pub others: BTreeSet<usize>,
    /// A key, an address or a time.
    pub detail: Option<String>,
}

/// The kind of a cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Datagrams from the first machine do not reach the second one.
    OneDirection,
    /// Both machines are heard by others, but not by each other.
    BothDirections,
    /// Nobody who answers hears the machine, or one of two machines does not hear the other.
    NoAnswer,
    /// The machine hears no other one.
    Alone,
    NoRoute,
    LeadsHere,
    NoEndpoint,
    OtherFile,
    NewKey,
    PresharedKey,
    CopiedKey,
    Clock,
    /// A firewall of the machine drops what comes out of its tunnel.
    FirewallIn,
    /// A firewall of the machine drops what goes into its tunnel.
    FirewallOut,
    NoInterface,
    NoAlertmanager,
}

impl Kind {
    /// Returns true if nothing but missing datagrams tells of this cause.
    pub fn is_silence(self) -> bool {
        matches!(self, Self::OneDirection | Self::BothDirections | Self::NoAnswer | Self::Alone)
    }
}

impl Cause {
    pub fn new(kind: Kind, at: &[usize]) -> Self {
        Self { kind, at: at.to_vec(), others: BTreeSet::new(), detail: None }
    }

    fn with(self, other: usize) -> Self {
        Self { others: BTreeSet::from([other]), ..self }
    }

    /// Returns true if gossip between two machines does not pass for this reason.
    pub fn is_between(&self, one: usize, other: usize) -> bool {
        let concerns = |it: usize| self.at.contains(&it) || self.others.contains(&it);
        match self.at[..] {
            // Without others, it concerns all.
            [at] if self.others.is_empty() => at == one || at == other,
            [at] => (at == one || at == other) && concerns(one) && concerns(other),
            _ => concerns(one) && concerns(other),
        }
    }
}

/// Returns each cause once, in the order of the machines.
pub fn causes(cluster: &Cluster) -> Vec<Cause> {
    let machines = &cluster.machines;
    let mut found = Vec::new();
    for (index, machine) in machines.iter().enumerate() {
        let Some(report) = &machine.report else { continue };
        let kind = match report.gossip_port {
            _ if !report.attached => Kind::NoInterface,
            GossipPort::Closed => Kind::NoAlertmanager,
            GossipPort::Dropped => Kind::FirewallIn,
            GossipPort::Unknown | GossipPort::Open => continue,
        };
        add(&mut found, Cause::new(kind, &[index]));
    }
    for one in 0..machines.len() {
        for other in one + 1..machines.len() {
            if let Some(cause) = judge(cluster, one, other) {
                add(&mut found, cause);
            }
        }
    }
    for kind in [Kind::OtherFile, Kind::PresharedKey] {
        blame(machines.len(), &mut found, kind);
    }
    found
}

/// Adds a cause, or completes the same one.
pub fn add(found: &mut Vec<Cause>, cause: Cause) {
    match found.iter_mut().find(|it| it.kind == cause.kind && it.at == cause.at) {
        Some(same) => {
            // A cause without others concerns all.
            if same.others.is_empty() || cause.others.is_empty() {
                same.others.clear();
            } else {
                same.others.extend(cause.others);
            }
            same.detail = same.detail.take().or(cause.detail);
        }
        None => found.push(cause),
    }
}

/// Returns the cause between two machines.
fn judge(cluster: &Cluster, one: usize, other: usize) -> Option<Cause> {
    let machines = &cluster.machines;
    let (first, second) = (machines.get(one)?, machines.get(other)?);
    // A machine with another file drops packets like a firewall, and knows better why.
    let is_guess = |it: &Machine, other: &Machine| {
        it.view_of(other).is_some_and(|view| view.trouble == Some(Trouble::FirewallThere))
    };
    let (by, about) = if is_guess(first, second) { (other, one) } else { (one, other) };
    let known = recognised(cluster, by, about).or_else(|| recognised(cluster, about, by));
    if known.is_some() {
        return known;
    }
    if first.lacks(second) || second.lacks(first) {
        let has_old = if first.lacks(second) { one } else { other };
        return Some(other_file(cluster, has_old, one + other - has_old));
    }
    let silent = |from, to| match witness(cluster, &[from], to) {
        // It runs, and others hear it.
        Some(_) => Cause::new(Kind::OneDirection, &[from, to]),
        None if machines.len() == 2 => Cause::new(Kind::NoAnswer, &[from, to]),
        None if is_alone(cluster, to) => Cause::new(Kind::Alone, &[to]),
        None => Cause::new(Kind::NoAnswer, &[from]).with(to),
    };
    match (first.hears(second), second.hears(first)) {
        (Some(false), Some(false)) => Some(Cause::new(Kind::BothDirections, &[one, other])),
        (Some(false), Some(true)) => Some(Cause::new(Kind::OneDirection, &[other, one])),
        (Some(true), Some(false)) => Some(Cause::new(Kind::OneDirection, &[one, other])),
        (Some(false), None) => Some(silent(other, one)),
        (None, Some(false)) => Some(silent(one, other)),
        _ => None,
    }
}

/// Returns a machine that hears all these `speakers`. It is none of them, and not `except`.
pub fn witness<'a>(cluster: &'a Cluster, speakers: &[usize], except: usize) -> Option<&'a Machine> {
    let machines = &cluster.machines;
    let hears = |it: &Machine| {
        let mut speakers = speakers.iter().filter_map(|index| machines.get(*index));
        speakers.all(|speaker| it.hears(speaker) == Some(true))
    };
    let mut others = machines.iter().enumerate();
    others
        .find(|(index, it)| !speakers.contains(index) && *index != except && hears(it))
        .map(|(_, it)| it)
}

/// Returns true if no other machine is known to be heard by this one.
fn is_alone(cluster: &Cluster, index: usize) -> bool {
    let machines = &cluster.machines;
    let Some(listener) = machines.get(index) else { return false };
    let mut others = machines.iter().enumerate().filter(|(other, _)| *other != index);
    others.all(|(_, speaker)| listener.hears(speaker) != Some(true))
}

/// Returns the cause that a machine has recognised by datagrams of another one.
fn recognised(cluster: &Cluster, by: usize, about: usize) -> Option<Cause> {
    let (reporter, peer) = (cluster.machines.get(by)?, cluster.machines.get(about)?);
    let detail = |cause, detail: String| Some(Cause { detail: Some(detail), ..cause });
    match reporter.view_of(peer)?.trouble? {
        Trouble::Silent | Trouble::Deaf => None,
        Trouble::NoRoute => Some(Cause::new(Kind::NoRoute, &[by]).with(about)),
        Trouble::LeadsHere => Some(Cause::new(Kind::LeadsHere, &[by]).with(about)),
        Trouble::NoEndpoint => Some(Cause::new(Kind::NoEndpoint, &[by.min(about), by.max(about)])),
        Trouble::PresharedKey => {
            Some(Cause::new(Kind::PresharedKey, &[by.min(about), by.max(about)]))
        }
        Trouble::DisallowedSource(_) => Some(other_file(cluster, by, about)),
        Trouble::TheirKeyChanged(key) => Some(new_key(cluster, by, about, key.to_string())),
        Trouble::OurKeyChanged => Some(new_key(cluster, about, by, reporter.public_key.clone())),
        Trouble::KeyInUseAt(address) => {
            detail(Cause::new(Kind::CopiedKey, &[about]), address.to_string())
        }
        Trouble::OurKeyInUse => Some(Cause::new(Kind::CopiedKey, &[by])),
        Trouble::ClockSetBack(seconds) => {
            detail(Cause::new(Kind::Clock, &[about]), duration(seconds as f64))
        }
        Trouble::FirewallIn => Some(Cause::new(Kind::FirewallIn, &[by])),
        Trouble::FirewallThere => Some(Cause::new(Kind::FirewallIn, &[about])),
        Trouble::FirewallOut => Some(Cause::new(Kind::FirewallOut, &[by])),
    }
}

/// Returns the cause if a machine does not know the key that another one uses.
fn new_key(cluster: &Cluster, without: usize, with: usize, key: String) -> Cause {
    // If a third machine knows the key, the file with the former one is old. A report lists only keys that are known here.
    let is_listed = cluster.machines.get(with).is_some_and(|machine| machine.public_key == key);
    let is_known = |third: &Machine| {
        let has_listed = cluster.machines.get(with).and_then(|it| third.view_of(it)).is_some();
        third.report.is_some() && has_listed == is_listed
    };
    let mut others = cluster.machines.iter().enumerate();
    match others.any(|(index, third)| ![without, with].contains(&index) && is_known(third)) {
        true => Cause::new(Kind::OtherFile, &[without]).with(with),
        false => Cause { detail: Some(key), ..Cause::new(Kind::NewKey, &[with]).with(without) },
    }
}

/// Returns the cause for two machines with different files. If most machines have the same one, the other is wrong.
fn other_file(cluster: &Cluster, one: usize, other: usize) -> Cause {
    let hash = |index: usize| Some(cluster.machines.get(index)?.report.as_ref()?.configuration);
    let count = |index| (0..cluster.machines.len()).filter(|it| hash(*it) == hash(index)).count();
    match (hash(one), hash(other)) {
        (Some(_), Some(_)) if count(one) < count(other) => {
            Cause::new(Kind::OtherFile, &[one]).with(other)
        }
        (Some(_), Some(_)) if count(one) > count(other) => {
            Cause::new(Kind::OtherFile, &[other]).with(one)
        }
        _ => Cause::new(Kind::OtherFile, &[one.min(other), one.max(other)]),
    }
}

/// Makes one cause of those that several pairs have in common, at the machine that is in most of them.
fn blame(machines: usize, found: &mut Vec<Cause>, kind: Kind) {
    let is_pair = |it: &Cause| it.kind == kind && it.at.len() == 2;
    loop {
        let count =
            |index: &usize| found.iter().filter(|it| is_pair(it) && it.at.contains(index)).count();
        let most = (0..machines).rev().max_by_key(count).filter(|it| count(it) > 1);
        let Some(most) = most else { return };
        let (of_it, rest) = found.drain(..).partition(|it| is_pair(it) && it.at.contains(&most));
        *found = rest;
        let pairs: Vec<Cause> = of_it;
        let others = pairs.iter().flat_map(|it| &it.at).copied().filter(|it| *it != most);
        add(found, Cause { others: others.collect(), ..Cause::new(kind, &[most]) });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::cause::found;
    use crate::health::cluster::tests::{numbered, say};
    use crate::tunnel::{KEY_LEN, PublicKey};

    /// Returns what one machine knows: its own view, and the reports that reach it directly or through another machine.
    fn seen_from(truth: &Cluster, own: usize) -> Cluster {
        let machine = |index: usize| &truth.machines[index];
        let passes = |one: usize, other: usize| {
            let (one, other) = (machine(one), machine(other));
            one == other
                || [(one, other), (other, one)].iter().all(|(a, b)| a.hears(b) == Some(true))
        };
        let mut seen = truth.clone();
        for (index, machine) in seen.machines.iter_mut().enumerate() {
            let mut ways = 0..truth.machines.len();
            if !ways.any(|through| passes(own, through) && passes(through, index)) {
                machine.report = None;
            }
        }
        seen
    }

    fn found_from(truth: &Cluster, own: usize) -> Vec<String> {
        let seen = seen_from(truth, own);
        causes(&seen).iter().map(|cause| found(&seen, cause)).collect()
    }

    fn key() -> PublicKey {
        PublicKey::from_bytes([9; KEY_LEN])
    }

    #[test]
    fn every_machine_finds_the_same_cause() {
        type Fault = fn(&mut Cluster);
        let cases: &[(Fault, &str)] = &[
            (|_| {}, ""),
            (
                |it| {
                    say(it, 1, 2, Trouble::Silent);
                    say(it, 2, 1, Trouble::Deaf);
                },
                "machine1 does not hear machine2, but machine3 does: a firewall on the way drops UDP from machine2 \
                 to machine1",
            ),
            (
                |it| {
                    say(it, 1, 2, Trouble::Silent);
                    say(it, 2, 1, Trouble::Silent);
                },
                "machine1 and machine2 do not hear each other, but machine3 hears both: a firewall on the way drops \
                 UDP between them",
            ),
            (
                |it| {
                    for other in [1, 3] {
                        say(it, other, 2, Trouble::FirewallThere);
                        say(it, 2, other, Trouble::FirewallIn);
                    }
                },
                "machine2's own firewall drops what comes out of the tunnel",
            ),
            (
                // Its program has not connected yet.
                |it| it.machines[1].report.as_mut().unwrap().gossip_port = GossipPort::Dropped,
                "machine2's own firewall drops what comes out of the tunnel",
            ),
            (
                |it| say(it, 2, 1, Trouble::FirewallOut),
                "machine2's own firewall drops what goes into the tunnel",
            ),
            (
                |it| {
                    it.machines[1].report.as_mut().unwrap().configuration = 2;
                    say(it, 2, 1, Trouble::DisallowedSource([10, 99, 0, 1].into()));
                },
                "machine2 runs with another configuration file than the others",
            ),
            (
                // New connections of machine 1 get no answer.
                |it| {
                    it.machines[1].report.as_mut().unwrap().configuration = 2;
                    say(it, 1, 2, Trouble::FirewallThere);
                    say(it, 2, 1, Trouble::DisallowedSource([10, 99, 0, 1].into()));
                },
                "machine2 runs with another configuration file than the others",
            ),
            (
                // Machine 1 is new, and machine 2 has not got the new file.
                |it| {
                    let report = it.machines[1].report.as_mut().unwrap();
                    report.configuration = 2;
                    report.peers.remove(0);
                    say(it, 1, 2, Trouble::Silent);
                },
                "machine2 runs with another configuration file than the others",
            ),
            (
                |it| it.machines[2].report.as_mut().unwrap().gossip_port = GossipPort::Closed,
                "no Alertmanager listens on machine3",
            ),
            (
                |it| it.machines[2].report.as_mut().unwrap().attached = false,
                "the interface of the overlay is not up on machine3",
            ),
            (|it| say(it, 1, 2, Trouble::NoRoute), "machine1 has no route to machine2"),
            (
                |it| say(it, 1, 3, Trouble::ClockSetBack(3600)),
                "the clock of machine3 was set back by 1 h 0 min",
            ),
        ];
        for (fault, expected) in cases {
            let mut truth = numbered(3);
            fault(&mut truth);
            for own in 0..3 {
                let expected: Vec<_> =
                    [*expected].into_iter().filter(|it| !it.is_empty()).collect();
                assert_eq!(found_from(&truth, own), expected, "from machine{}", own + 1);
            }
        }
    }

    #[test]
    fn machine_that_differs_from_all_others_is_named_once() {
        let mut truth = numbered(3);
        for other in [1, 3] {
            say(&mut truth, other, 2, Trouble::PresharedKey);
            say(&mut truth, 2, other, Trouble::PresharedKey);
        }
        for own in 0..3 {
            let expected = ["machine2 has another preshared key than the others"];
            assert_eq!(found_from(&truth, own), expected);
        }
    }

    #[test]
    fn new_key_is_that_of_its_machine_unless_the_others_know_it() {
        let mut truth = numbered(3);
        for other in [1, 3] {
            say(&mut truth, other, 2, Trouble::TheirKeyChanged(key()));
            say(&mut truth, 2, other, Trouble::OurKeyChanged);
        }
        let expected = |others: &str| {
            [format!("machine2 uses a public key that is not in the file of {others}: {}", key())]
        };
        assert_eq!(found_from(&truth, 0), expected("machine1 and machine3"));
        assert_eq!(found_from(&truth, 2), expected("machine1 and machine3"));
        // It knows itself by its new key.
        truth.machines[1].public_key = key().to_string();
        assert_eq!(found_from(&truth, 1), expected("machine1 and machine3"));

        // Only the file of machine 1 has the former key.
        let mut truth = numbered(3);
        say(&mut truth, 1, 2, Trouble::TheirKeyChanged(key()));
        truth.machines[2].report.as_mut().unwrap().peers.remove(1);
        let seen = causes(&truth);
        assert_eq!(seen, [Cause::new(Kind::OtherFile, &[0]).with(1)]);
    }

    #[test]
    fn silence_says_no_more_than_can_be_known() {
        let mut pair = numbered(2);
        say(&mut pair, 1, 2, Trouble::Silent);
        say(&mut pair, 2, 1, Trouble::Silent);
        let unknown = |silent: &str, listener: &str| {
            [format!(
                "{listener} does not hear {silent}, and no third machine can tell why: {silent} is off, or the way \
                 is closed"
            )]
        };
        assert_eq!(found_from(&pair, 0), unknown("machine2", "machine1"));
        assert_eq!(found_from(&pair, 1), unknown("machine1", "machine2"));

        let mut off = numbered(3);
        for other in [1, 3] {
            say(&mut off, other, 2, Trouble::Silent);
            say(&mut off, 2, other, Trouble::Silent);
        }
        let expected = "no machine hears machine2: it is off, hushwire does not run there, or its network is closed";
        assert_eq!(found_from(&off, 0), [expected]);
        assert_eq!(found_from(&off, 2), [expected]);
        let expected =
            "machine2 hears no other machine: its network is down or closed, or all others are off";
        assert_eq!(found_from(&off, 1), [expected]);
    }
}
