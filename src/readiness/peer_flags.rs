//! Sorts the peers in a member's flags by whether they have joined it. Nothing here does I/O.

use std::net::SocketAddr;

use crate::alertmanager::local_member::LocalMember;
use crate::alertmanager::memberlist::Alive;
use crate::alertmanager::survey::{Reply, Survey};

/// The peers in an Alertmanager's flags, by their state.
#[derive(Default)]
pub(crate) struct Peers {
    pub(crate) joined: Vec<SocketAddr>,
    /// Peers that answer our own query on the overlay, but are not in the local Alertmanager's
    /// member list.
    pub(crate) apart: Vec<SocketAddr>,
    pub(crate) absent: Vec<SocketAddr>,
}

impl Peers {
    /// Returns the peers that the member lists, and the others. If its list cannot be read, no peer
    /// counts as listed.
    pub(crate) fn partition(local: &LocalMember) -> (Vec<SocketAddr>, Vec<SocketAddr>) {
        // Skip peers that are given by host name. The overlay's peers are always IP addresses.
        let all = local.peer_flags().into_iter().flat_map(|peer| peer.parse());
        all.partition(|peer| local.listed.as_ref().is_ok_and(|listed| has(listed, *peer)))
    }

    /// `unlisted` has the replies of the peers that the member does not list.
    pub(crate) fn of(local: &LocalMember, unlisted: &Survey) -> Self {
        let (joined, _) = Self::partition(local);
        let mut peers = Self { joined, ..Self::default() };
        for Reply { member, answer } in &unlisted.replies {
            match answer.as_ref().is_ok_and(|answer| has(&answer.listed, member.address)) {
                true => peers.apart.push(member.address),
                false => peers.absent.push(member.address),
            }
        }
        peers
    }
}

fn has(listed: &Alive, peer: SocketAddr) -> bool {
    listed.iter().any(|(address, _)| *address == peer)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::readiness::fixtures::{
        answer, move_to_overlay, moved, not_moved, old_member, refused, survey,
    };

    #[test]
    fn unlisted_peer_is_apart_only_if_it_answers_from_the_overlay() {
        let local = old_member(move_to_overlay);
        assert_eq!(Peers::partition(&local), (vec![moved(2).0], vec![moved(3).0]));
        for (reply, expected) in
            [(answer(&[moved(3)]), (1, 0)), (answer(&[not_moved(3)]), (0, 1)), (refused(), (0, 1))]
        {
            let peers = Peers::of(&local, &survey([(3, reply)]));
            assert_eq!((peers.apart.len(), peers.absent.len()), expected);
        }
    }
}
