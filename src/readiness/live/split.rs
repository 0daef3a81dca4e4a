//! Searches this machine for a live cluster that `strict` would split.

use std::iter::once_with;

use super::verdict::Outside;
use crate::alertmanager::find_member::{Candidate, candidates};
use crate::alertmanager::local_member::{LocalMember, Trust};
use crate::alertmanager::observe::listeners;
use crate::alertmanager::observe::observed::Observed;
use crate::alertmanager::observe::sockets::{Socket, Sockets};
use crate::alertmanager::strict::{self, is_outside_overlays};
use crate::config::model::Config;
use crate::deployment::Deployment;
use crate::health::strict::TURN_OFF;
use crate::pages::MIGRATION_PAGE;
use crate::text;

/// A live cluster that `strict` splits.
pub(crate) struct Split {
    pub(crate) problem: String,
    /// True if its Alertmanager is in a container that we only guess to be this machine's member.
    pub(crate) is_guess: bool,
}

/// Returns the live cluster outside the overlay that the configuration's `strict` splits, if any.
pub(crate) fn split_by_strict(config: &Config, deployment: &Deployment) -> Option<Split> {
    if !config.is_strict() {
        return None;
    }
    find_split(&candidates(config), config, deployment)
}

impl Split {
    /// Returns the problem, and its fix for a `strict` that may be in force.
    pub(crate) fn warning(&self) -> String {
        format!("{}. First {TURN_OFF}: see {MIGRATION_PAGE}", self.problem)
    }
}

/// Returns the first live cluster that `strict` splits, among these and any hidden members.
pub(crate) fn find_split(
    candidates: &[Candidate],
    config: &Config,
    deployment: &Deployment,
) -> Option<Split> {
    let here = strict::in_own_namespace(config, deployment.is_sidecar());
    let users = strict::confined_now(&here, config).map(|rules| rules.users);
    let is_strict_user = |uid| users.as_ref().is_none_or(|users| users.contains(uid));
    let is_covered = |uid, gossip| {
        users.as_ref().is_some_and(|users| strict::covers(users, uid, gossip, config))
    };

    // Also query each gossip port that `strict` would block, because we may be unable to see the
    // process that owns the port.
    let covered = once_with(|| other_gossip_ports(candidates, config))
        .flatten()
        .filter(|socket| is_covered(Some(socket.uid), socket.address))
        .map(|socket| Observed::at(&[socket.address.ip()], socket.address.port()))
        .map(|observed| {
            // It may be a neighbour's, so the overlay's label says nothing about its own.
            let label = observed.flags.is_none().then_some("");
            (LocalMember::of_observed(&observed, Some(config), label), false)
        });
    let members = |is_guess| {
        let candidates = candidates.iter().filter(move |candidate| candidate.is_guess == is_guess);
        candidates.filter_map(move |candidate| {
            Some((
                LocalMember::of_process(candidate.process, Trust::Guess, Some(config))?,
                is_guess,
            ))
        })
    };

    for (local, is_guess) in members(false).chain(covered).chain(members(true)) {
        let others = Outside::of(&local, config).unwrap_or_default().others;
        let (Some(gossip), uid) = (local.gossip.filter(|_| !others.is_empty()), local.uid) else {
            continue;
        };
        let effect = if is_covered(uid, gossip) {
            "strict cuts it off, which causes duplicate notifications"
        } else if config.interface.has_alertmanager
            && uid.is_none_or(is_strict_user)
            && is_outside_overlays(gossip, config)
        {
            "strict does not reach that port, and would cut off the members that have moved"
        } else {
            continue;
        };

        let place = if uid.is_none() { " in a container" } else { "" };
        let problem = format!(
            "an Alertmanager gossips on {gossip}{place}, outside the overlay, in a live cluster with {}: {effect}",
            text::list(others),
        );
        return Some(Split { problem, is_guess });
    }
    None
}

/// Returns the listeners on the gossip port that gossip outside every overlay, and belong to none
/// of the candidates.
fn other_gossip_ports(candidates: &[Candidate], config: &Config) -> Vec<Socket> {
    let sockets = Sockets::list(config.gossip_port()).unwrap_or_default();
    let mut ports = sockets.tcp.clone();
    ports.retain(|socket| {
        socket.address.port() == config.gossip_port() && is_outside_overlays(socket.address, config)
    });
    if ports.is_empty() {
        return ports;
    }

    let listeners = listeners::all();
    ports.retain(|socket| {
        let listener =
            listeners.iter().find(|listener| listener.is_tcp && listener.address == socket.address);
        match listener.and_then(|listener| listener.process) {
            Some(owner) if candidates.iter().any(|candidate| candidate.process == owner) => false,
            // Accept a known Alertmanager even without a UDP socket, because it opens none when it
            // uses TLS.
            Some(owner) if owner.is_alertmanager() => true,
            _ => sockets.gossiping().any(|gossiping| gossiping == socket),
        }
    });
    ports
}
