//! Finds members of the cluster outside the overlay, to which the others send plaintext, and checks `strict`.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use super::facts::Facts;
use super::finding::Check;
use super::netns::OverlayNetns;
use crate::alertmanager::discover::{self, Process};
use crate::alertmanager::memberlist::{self, Member};
use crate::alertmanager::strict;
use crate::cause::{Cause, Context};
use crate::config::strict::Strict;
use crate::config::{self, Config};
use crate::control::uapi::fetch_label;
use crate::health::status::{PeerStatus, Status};
use crate::process::{LastKnownGood, Removed};

const TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the members outside the overlay. `listed` are the members that the local API reports.
pub(super) fn find(
    facts: &Facts,
    status: &Status,
    netns: &OverlayNetns,
    listed: Vec<SocketAddr>,
) -> Vec<SocketAddr> {
    let Some(config) = &facts.config else { return Vec::new() };
    let mut all = BTreeSet::from_iter(listed);
    // A stray member still answers on its overlay address, also when `strict` keeps it out of the local list.
    let reachable = status.peers.iter().filter(|peer| peer.up && peer.trouble.is_none());
    let unlisted = reachable.filter_map(|peer| {
        let (_, configured) = facts.configured(peer).filter(|(_, it)| it.has_alertmanager)?;
        let address = SocketAddr::new(config.address_of(configured)?, config.gossip_port());
        let is_allowed =
            config.rules_for(configured).is_none_or(|it| config.gossip_refused_by(it).is_empty());
        (is_allowed && !all.contains(&address))
            .then(|| Member { name: peer.label().to_owned(), address })
    });
    let unlisted: Vec<_> = unlisted.collect();
    let label = fetch_label(&facts.interface).unwrap_or_default();
    let states =
        netns.inside(|| memberlist::fetch_members(&unlisted, &label, TIMEOUT)).unwrap_or_default();
    all.extend(states.iter().flatten().flatten().map(|(address, _)| *address));

    // The firewall blocks the addresses of removed machines.
    let removed = Removed::listed(&LastKnownGood::of(&config.path, facts.kept.parent()));
    all.retain(|it| !config.is_in_overlay(it.ip()) && !removed.contains(&it.ip().into()));
    all.into_iter().collect()
}

/// Returns the failure for a member outside the overlay.
pub(super) fn failure(facts: &Facts, status: &Status, address: SocketAddr) -> Check {
    let is_there = |peer: &&PeerStatus| peer.endpoint.is_some_and(|it| it.ip() == address.ip());
    let machine = status.peers.iter().find(is_there).map(|peer| format!(" ({})", peer.label()));
    let (effect, prevention) = match configured(facts) {
        Strict::Off => {
            ("members that list it send it silences in plaintext", ". Then set strict in [filter]")
        }
        _ => ("strict blocks gossip with it, which can cause duplicate notifications", ""),
    };
    let detail =
        format!("member {address}{} is outside the overlay: {effect}", machine.unwrap_or_default());
    let fix = Cause::StrayMember.fix(Context::default()) + prevention;
    Check::failed_here(Cause::StrayMember, &detail).with_fix(fix)
}

/// Returns `strict` of the configuration file, or of the last good one.
fn configured(facts: &Facts) -> Strict {
    let paths = facts.config.iter().map(|config| &config.path).chain([&facts.kept]);
    let mut parsed = paths.filter_map(|path| {
        config::parse_with_additions(&config::strict::reveal(&config::read(path).ok()?), path).ok()
    });
    parsed.next().map(|(_, additions)| additions.strict).unwrap_or_default()
}

/// Proposes `strict`, or fails if it misses the user of the Alertmanager that runs here.
pub(super) fn check_strict(
    facts: &Facts,
    config: &Config,
    netns: &OverlayNetns,
    process: Option<Process>,
) -> Option<Check> {
    let uid =
        process.filter(|_| matches!(netns, OverlayNetns::Own)).and_then(|process| process.uid());
    let value = match (uid, netns) {
        (Some(uid), _) => format!("{:?}", strict::user_name(uid)),
        (None, OverlayNetns::Own) if !discover::is_in_sidecar() => "\"USER\"".to_owned(),
        _ => "true".to_owned(),
    };
    match (configured(facts), uid) {
        (Strict::Off, _) if config.filter.is_some() => {
            Some(Check::passed("it lists no member outside the overlay").with_fix(format!(
                "to block plaintext to such a member, add below [filter] once all machines run 0.4 or later:\nstrict = {value}"
            )))
        }
        (Strict::Users(users), Some(uid)) if !strict::uids(&users).contains(&uid) => {
            Some(Check::failed_here(Cause::UnconfinedUser, &value))
        }
        _ => None,
    }
}
