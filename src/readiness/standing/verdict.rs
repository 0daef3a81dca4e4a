//! Decides which state a running member has. Nothing here does I/O.

use serde::Serialize;

use crate::alertmanager::local_member::LocalMember;
use crate::alertmanager::survey::Survey;
use crate::config::model::Config;
use crate::readiness::live::verdict::{Exception, LiveCluster};
use crate::readiness::strays::PeersOutside;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum State {
    /// No member runs.
    #[default]
    None,
    /// The member runs outside the overlay, and gossips with no other member.
    Alone,
    /// The member is in a live cluster, and has not moved to the overlay.
    Outside,
    /// The member listens only on its overlay address.
    Overlay,
}

/// The observed state of the member.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Standing {
    pub(crate) state: State,
    /// Why the member cannot move by a rolling restart.
    pub(crate) exception: Option<Exception>,
    /// True if the member is alone although its flags name peers, and it listens on all addresses,
    /// so that a member on the overlay could join it.
    pub(crate) awaits_peers: bool,
    /// For a member on the overlay: the machines whose member answers through the tunnel, and has
    /// not moved.
    pub(crate) peers_outside: Vec<String>,
}

/// Whose silence leaves the state open.
#[derive(Debug, PartialEq)]
pub(super) enum Unclear {
    Local,
    /// The name of the machine.
    Peer(String),
}

impl Standing {
    /// `peers` matters only for a member on the overlay.
    pub(super) fn of(
        local: &LocalMember,
        peers: &Survey,
        config: &Config,
    ) -> Result<Self, Unclear> {
        let alone = Self { state: State::Alone, ..Self::default() };
        let Some(gossip) = local.gossip else { return Ok(alone) };
        if Some(gossip) == config.own_gossip() {
            return Self::of_moved(local, peers, config);
        }
        // In both cases, it still lists members that it cannot gossip with.
        if local.is_address_gone || local.is_cut_off() {
            return Ok(alone);
        }

        match (LiveCluster::of(local, config), &local.listed) {
            (Some(LiveCluster { is_inferred_from_flags: true, .. }), _) => Err(Unclear::Local),
            (Some(LiveCluster { exception, .. }), _) => {
                Ok(Self { state: State::Outside, exception, ..alone })
            }
            // It is in the middle of a migration, or its cluster flaps.
            (None, Ok(listed)) if listed.len() > 1 => Ok(Self { state: State::Outside, ..alone }),
            // With TLS, a live cluster would have shown by its open connections.
            (None, _) if local.has_tls() => Ok(alone),
            (None, Ok(_)) => {
                let is_open = gossip.ip().is_unspecified() && gossip.port() == config.gossip_port();
                Ok(Self { awaits_peers: is_open && !local.peer_flags().is_empty(), ..alone })
            }
            (None, Err(_)) => Err(Unclear::Local),
        }
    }

    fn of_moved(local: &LocalMember, peers: &Survey, config: &Config) -> Result<Self, Unclear> {
        let PeersOutside { names, unidentified } = PeersOutside::of(peers, config);
        let has_moved =
            |address| local.listed.iter().flatten().any(|(listed, _)| *listed == address);
        match unidentified.into_iter().find(|peer| !local.has_tls() && !has_moved(peer.address)) {
            Some(peer) => Err(Unclear::Peer(peer.name)),
            None => Ok(Self {
                state: State::Overlay,
                exception: local.has_tls().then_some(Exception::Tls),
                awaits_peers: false,
                peers_outside: names,
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::readiness::fixtures::{
        Change, answer, config, frozen, list, move_to_overlay, moved, not_moved, old_member,
        set_flags, stall, survey, with_tls,
    };

    fn state(state: State) -> Standing {
        Standing { state, ..Standing::default() }
    }

    #[test]
    fn each_member_outside_the_overlay_has_its_state() {
        let rows: [(Change, _); _] = [
            (|_| {}, Ok(state(State::Outside))),
            (with_tls, Ok(Standing { exception: Some(Exception::Tls), ..state(State::Outside) })),
            (|it| list(it, &[moved(1), moved(2)]), Ok(state(State::Outside))),
            (
                |it| list(it, &[not_moved(1)]),
                Ok(Standing { awaits_peers: true, ..state(State::Alone) }),
            ),
            (
                |it| {
                    list(it, &[not_moved(1)]);
                    set_flags(it, "");
                },
                Ok(state(State::Alone)),
            ),
            (|it| it.gossip = None, Ok(state(State::Alone))),
            (|it| it.is_covered_by_strict = true, Ok(state(State::Alone))),
            (|it| it.is_address_gone = true, Ok(state(State::Alone))),
            (stall, Err(Unclear::Local)),
        ];
        for (index, (change, expected)) in rows.into_iter().enumerate() {
            let standing = Standing::of(&old_member(change), &Survey::default(), &config());
            assert_eq!(standing, expected, "row {index}");
        }
    }

    #[test]
    fn silent_peer_matters_unless_the_member_lists_it_on_the_overlay() {
        let outside = Standing { peers_outside: vec!["machine3".into()], ..state(State::Overlay) };
        for (reply, expected) in [
            ((2, frozen()), Ok(state(State::Overlay))),
            ((3, frozen()), Err(Unclear::Peer("machine3".into()))),
            ((3, answer(&[not_moved(3)])), Ok(outside)),
        ] {
            assert_eq!(
                Standing::of(&old_member(move_to_overlay), &survey([reply]), &config()),
                expected
            );
        }
    }
}
