//! Compares the member lists of the members that answer on the overlay. Nothing here does I/O.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use crate::alertmanager::memberlist::{Alive, Error, Member};
use crate::alertmanager::survey::{Answer, Identity, Reply, Survey};
use crate::readiness::describe;

/// The shortest timeout of one state exchange.
pub(crate) const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(3);

/// The result of comparing the member lists on the overlay.
#[derive(Default)]
pub(crate) struct Splits {
    /// Why the members do not form one cluster; empty if they do.
    pub(crate) causes: Vec<String>,
    /// How many members have accepted a connection.
    pub(crate) running: usize,
}

/// A member that has answered on the overlay.
pub(super) struct Responder {
    pub(super) machine: String,
    pub(super) identity: Identity,
    pub(super) listed: Alive,
    pub(super) suspects: Alive,
}

impl Responder {
    /// Returns the gossip address that this member advertises.
    pub(super) fn advertised(&self) -> SocketAddr {
        let (address, _) = &self.identity;
        *address
    }

    /// Returns true if `previous` has this member's address but another name, as after a restart.
    fn replaces(&self, previous: &Identity) -> bool {
        let (address, _) = previous;
        self.advertised() == *address && self.identity != *previous
    }

    /// Returns the members that this member waits for before it notifies: those whose names sort
    /// before its own.
    fn members_ahead(&self) -> impl Iterator<Item = &Identity> {
        let (_, own_name) = &self.identity;
        self.listed.union(&self.suspects).filter(move |(_, name)| name < own_name)
    }
}

/// Returns why the members that answer on the overlay are not one cluster. A member that does not
/// answer is ignored.
///
/// The survey must begin with this machine's member.
pub(crate) fn find_splits(survey: Survey) -> Splits {
    let Survey { replies, label, timeout } = survey;
    let label = label.as_deref();
    let is_running = |reply: &&Reply| !matches!(reply.answer, Err(Error::Connect(_)));
    let running = replies.iter().filter(is_running).count();
    let has_tls = matches!(replies.first(), Some(Reply { answer: Err(Error::Tls), .. }));
    let mut responders = Vec::new();
    let mut causes = Vec::new();
    let mut own_problem = None;

    for (index, Reply { member, answer }) in replies.into_iter().enumerate() {
        match answer {
            Ok(Answer { listed, suspects, identity: Some(identity) }) => {
                responders.push(Responder { machine: member.name, identity, listed, suspects });
            }
            Ok(_) => causes.push(describe_unacknowledged(&member)),
            Err(error) if index == 0 => {
                own_problem = Some(describe(&member, &error, label, timeout))
            }
            // The local member uses TLS, so errors from the others are expected: we have no
            // certificate to query them with.
            Err(_) if has_tls => {}
            // A member with a different label, or with TLS, cannot be in the local member's
            // cluster.
            Err(error @ (Error::Closed | Error::Tls)) => {
                causes.push(describe(&member, &error, label, timeout));
            }
            Err(_) => {}
        }
    }

    match own_problem {
        Some(problem) if !responders.is_empty() => causes.push(problem),
        None if responders.len() > 1 => causes.extend(splits(&responders)),
        _ => {}
    }
    Splits { causes, running }
}

pub(super) fn describe_unacknowledged(Member { name, address }: &Member) -> String {
    format!("{name}: {address} does not acknowledge a ping")
}

/// Returns the listed members that have not answered on the overlay.
pub(super) fn unanswered(responders: &[Responder]) -> BTreeSet<&Identity> {
    let listed = responders.iter().flat_map(|responder| &responder.listed);
    listed
        .filter(|member| responders.iter().all(|responder| responder.identity != **member))
        .collect()
}

/// Returns why the responders are not one cluster of several members. The first responder must be
/// the local member.
pub(super) fn splits(responders: &[Responder]) -> Vec<String> {
    let Some((local, others)) = responders.split_first() else { return Vec::new() };
    let alone = |member: &Responder| format!("{}'s Alertmanager runs alone", member.machine);
    if local.listed.len() == 1 {
        return vec![alone(local)];
    }
    if others.is_empty() {
        return vec!["no other member answers on the overlay".to_owned()];
    }

    let mut splits = Vec::new();
    for other in others {
        if other.listed.len() == 1 {
            splits.push(alone(other));
        } else if !lists_transitively(local, other, responders)
            || !lists_transitively(other, local, responders)
        {
            splits
                .push(format!("{} and {} are in separate clusters", local.machine, other.machine));
        }
    }
    splits
}

/// Describes two members that have the same position in the notification order, and so would both
/// notify. This happens if only one of the two still lists the previous instance of a restarted
/// member.
pub(super) fn shared_position_problem(
    members: &[Responder],
    has_moved: impl Fn(&Responder) -> bool,
) -> Option<String> {
    let successor = |previous: &Identity| {
        members.iter().find(|member| has_moved(member) && member.replaces(previous))
    };
    for lister in members {
        for other in members
            .iter()
            .filter(|member| member.members_ahead().count() == lister.members_ahead().count())
        {
            let mut extra = lister
                .members_ahead()
                .filter(|member| other.members_ahead().all(|entry| entry != *member));
            if let Some(restarted) = extra.find_map(successor) {
                return Some(format!(
                    "{} still lists the previous instance of {}, and notifies together with {} until that is dropped",
                    lister.machine, restarted.machine, other.machine
                ));
            }
        }
    }
    None
}

/// Returns true if one member lists another, directly or through the members that it lists.
fn lists_transitively(from: &Responder, to: &Responder, all: &[Responder]) -> bool {
    let mut reached_members = BTreeSet::from([&from.identity]);
    // One round per member is enough: each round adds a member until the set is complete.
    for _ in all {
        for member in all {
            if reached_members.contains(&member.identity) {
                reached_members.extend(&member.listed);
            }
        }
    }
    reached_members.contains(&to.identity)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity(number: u8) -> Identity {
        (([192, 0, 2, number], 9094).into(), vec![number])
    }

    /// Returns machine1, machine2 and so on, which list themselves and these others.
    fn responders(lists: &[&[u8]]) -> Vec<Responder> {
        let responder = |(number, others): (u8, &&[u8])| Responder {
            machine: format!("machine{number}"),
            identity: identity(number),
            listed: others.iter().copied().chain([number]).map(identity).collect(),
            suspects: Alive::new(),
        };
        (1..).zip(lists).map(responder).collect()
    }

    #[test]
    fn suspect_that_a_third_member_lists_is_no_split() {
        assert_eq!(splits(&responders(&[&[2], &[1, 3], &[2]])), [""; 0]);
    }

    #[test]
    fn each_kind_of_split_is_named() {
        let splits = |lists| splits(&responders(lists));
        assert_eq!(splits(&[&[], &[1]]), ["machine1's Alertmanager runs alone"]);
        assert_eq!(splits(&[&[2, 3], &[1], &[]]), ["machine3's Alertmanager runs alone"]);
        assert_eq!(splits(&[&[9]]), ["no other member answers on the overlay"]);
        assert_eq!(
            splits(&[&[2, 3], &[1], &[9]]),
            ["machine1 and machine3 are in separate clusters"]
        );
    }

    #[test]
    fn only_a_member_that_answers_differently_is_a_split() {
        use crate::readiness::fixtures::{answer, frozen, moved, refused, survey};
        let pair = || answer(&[moved(1), moved(2)]);
        for (own, other, cause, running) in [
            (pair(), answer(&[moved(2), moved(1)]), "", 2),
            (pair(), refused(), "", 1),
            (pair(), frozen(), "", 2),
            (Err(Error::Tls), Err(Error::Closed), "", 2),
            (pair(), answer(&[moved(2)]), "machine2's Alertmanager runs alone", 2),
            (pair(), Err(Error::Closed), "machine2: 10.99.0.2:9094 closes the connection", 2),
            (refused(), answer(&[moved(2)]), "machine1: nothing listens on", 1),
        ] {
            let splits = find_splits(survey([(1, own), (2, other)]));
            let causes = splits.causes.concat();
            assert!(causes.starts_with(cause) && causes.is_empty() == cause.is_empty(), "{causes}");
            assert_eq!(splits.running, running, "{cause}");
        }
    }

    #[test]
    fn previous_instance_matters_only_if_two_members_share_a_turn() {
        let is_shared = |name: &[u8], listers: usize| {
            let mut responders = responders(&[&[2], &[1]]);
            for responder in &mut responders[..listers] {
                responder.listed.insert((identity(2).0, name.to_vec()));
            }
            shared_position_problem(&responders, |_| true).is_some()
        };
        assert!(is_shared(&[0], 1));
        assert!(!is_shared(&[0], 2), "both wait for it");
        assert!(!is_shared(&[1, 0], 1), "neither waits for it");
    }

    #[test]
    fn previous_instance_of_any_member_counts_while_it_is_a_suspect() {
        for restarted in 1..=3 {
            let mut responders = responders(&[&[2, 3], &[1, 3], &[1, 2]]);
            let previous = (identity(restarted).0, vec![0]);
            responders[0].listed.insert(previous.clone());
            responders[1].suspects.insert(previous.clone());
            let cause = shared_position_problem(&responders, |_| true).unwrap();
            assert!(cause.starts_with("machine2 ") && cause.contains("with machine3"), "{cause}");

            responders[2].suspects.insert(previous);
            assert_eq!(shared_position_problem(&responders, |_| true), None);
        }
    }

    #[test]
    fn former_name_at_the_address_of_a_responder_has_not_answered() {
        let mut responders = responders(&[&[2, 3], &[1]]);
        let former = (identity(2).0, b"former".to_vec());
        responders[0].listed.insert(former.clone());
        assert_eq!(Vec::from_iter(unanswered(&responders)), [&former, &identity(3)]);
    }
}
