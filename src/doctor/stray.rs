//! Finds members of the cluster outside the overlay, to which the others send plaintext, and checks `strict`.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use super::facts::Facts;
use super::finding::Check;
use super::netns::OverlayNetns;
use crate::alertmanager::memberlist::{self, Alive, Member};
use crate::alertmanager::observe::sockets::Sockets;
use crate::alertmanager::observe::{discover, observed};
use crate::cause::{Cause, Context};
use crate::config::DEFAULT_GOSSIP_PORT;
use crate::config::model::Config;
use crate::control::uapi::fetch_label;
use crate::health::status::{PeerStatus, Status};
use crate::overlay::{self, Users};
use crate::process::{LastKnownGood, Removed};
use crate::sys::accounts;

const TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the members outside the overlay. `listed` are the members of the local Alertmanager.
pub(super) fn find(
    facts: &Facts,
    status: &Status,
    netns: &OverlayNetns,
    listed: &Alive,
) -> Vec<SocketAddr> {
    let Some(config) = &facts.config else { return Vec::new() };
    // A member that is alone sends nothing to anybody.
    let listed = Some(listed).filter(|listed| listed.len() > 1);
    let is_listed = |address| listed.into_iter().flatten().any(|(it, _)| *it == address);
    // A stray member still answers on its overlay address, also when `strict` keeps it out of the local list.
    let reachable = status.peers.iter().filter(|peer| peer.up && peer.trouble.is_none());
    let unlisted = reachable.filter_map(|peer| {
        let (_, configured) = facts.configured(peer).filter(|(_, it)| it.has_alertmanager)?;
        let address = SocketAddr::new(config.address_of(configured)?, config.gossip_port());
        let is_allowed =
            config.rules_for(configured).is_none_or(|it| config.gossip_refused_by(it).is_empty());
        (is_allowed && !is_listed(address))
            .then(|| Member { name: peer.label().to_owned(), address })
    });
    let unlisted: Vec<_> = unlisted.collect();
    let label = fetch_label(&facts.interface).unwrap_or_default();
    let states =
        netns.inside(|| memberlist::fetch_members(&unlisted, &label, TIMEOUT)).unwrap_or_default();
    let mut all = observed::strays(config, states.iter().flatten().chain(listed));

    // The firewall blocks the addresses of removed machines.
    let removed = Removed::listed(&LastKnownGood::of(&config.path, facts.kept.parent()));
    all.retain(|it| !removed.contains(&it.ip().into()));
    all.into_iter().collect()
}

/// Returns the failure for a member outside the overlay.
pub(super) fn failure(
    facts: &Facts,
    status: &Status,
    netns: &OverlayNetns,
    address: SocketAddr,
) -> Check {
    let is_there = |peer: &&PeerStatus| peer.endpoint.is_some_and(|it| it.ip() == address.ip());
    let machine = status.peers.iter().find(is_there).map(|peer| format!(" ({})", peer.label()));
    let has_gossip_port = address.port() == gossip_port(facts);
    let (effect, prevention) = match installed(facts, netns) {
        Err(_) => ("its gossip is unencrypted unless a firewall blocks it", ""),
        Ok(None) if has_gossip_port => (
            "members that list it send it silences in plaintext",
            ". Then set strict in [filter] in your copy of the file, and roll it out",
        ),
        Ok(None) => ("members that list it send it silences in plaintext", ""),
        Ok(Some(users)) => (effect_of_strict(facts, netns, &users, address), ""),
    };
    let detail = format!("{address}{}", machine.unwrap_or_default());
    let mut failure = Check::failed_here(Cause::StrayMember, &detail);
    failure.message += &format!(": {effect}");
    // Alertmanager 0.25 never suspects a member if the firewall refuses its probes, and passes it on to each new member.
    let if_gone = ". If it has been gone for minutes, stop all members but one, restart that one, and start the others";
    failure.with_fix(Cause::StrayMember.fix(Context::default()) + prevention + if_gone)
}

/// Returns what the installed rules do to the gossip between this machine's Alertmanager and a member outside.
fn effect_of_strict(
    facts: &Facts,
    netns: &OverlayNetns,
    users: &Users,
    address: SocketAddr,
) -> &'static str {
    let port = gossip_port(facts);
    let sockets = netns.inside(|| Sockets::list(port)).and_then(|it| it).unwrap_or_default();
    let is_overlay = |ip| facts.config.as_ref().is_some_and(|config| config.is_in_overlay(ip));
    let mut local = sockets.tcp.iter().filter(|socket| {
        let bound = socket.address;
        bound.port() == port && (bound.ip().is_unspecified() || is_overlay(bound.ip()))
    });
    match local.next() {
        _ if address.port() != port => {
            "strict does not cover its port, so members that list it send it silences in plaintext"
        }
        Some(local) if users.contains(local.uid) => {
            "strict blocks gossip with it on this machine, which can cause duplicate notifications"
        }
        Some(_) => {
            "strict does not name Alertmanager's user, so this machine sends it silences in plaintext"
        }
        None => "its gossip is unencrypted unless strict on its machine blocks it",
    }
}

fn gossip_port(facts: &Facts) -> u16 {
    facts.config.as_ref().map_or(DEFAULT_GOSSIP_PORT, Config::gossip_port)
}

/// Returns the users of `strict` in the installed table. The file may differ from them.
fn installed(facts: &Facts, netns: &OverlayNetns) -> io::Result<Option<Users>> {
    let interface = &facts.interface;
    netns.inside(|| overlay::installed_strict(interface))?
}

/// Proposes `strict`, or fails if it misses the user of the Alertmanager that listens on `own`.
pub(super) fn check_strict(
    facts: &Facts,
    config: &Config,
    netns: &OverlayNetns,
    own: SocketAddr,
) -> Option<Check> {
    let sockets = netns.inside(|| Sockets::list(own.port())).ok()?.ok()?;
    let uid = sockets.accepting(own).next()?.uid;
    let value = match netns {
        OverlayNetns::Own if !discover::is_in_sidecar() => format!("{:?}", accounts::name(uid)),
        _ => "true".to_owned(),
    };
    match installed(facts, netns).ok()? {
        None if config.filter.is_some() => {
            let when =
                if all_accept_strict(facts) { "" } else { " once all machines run 0.4 or later" };
            Some(Check::passed("it lists no member outside the overlay").with_fix(format!(
                "to block plaintext to such a member, add below [filter]{when}:\nstrict = {value}"
            )))
        }
        Some(users) if !users.contains(uid) => {
            Some(Check::failed_here(Cause::UnconfinedUser, &value))
        }
        _ => None,
    }
}

/// Returns true if every machine reports a version that accepts `strict`. Versions before 0.3 send no report.
fn all_accept_strict(facts: &Facts) -> bool {
    facts.cluster.as_ref().is_some_and(|cluster| {
        let mut reports = cluster.machines.iter().map(|machine| machine.report.as_ref());
        reports.all(|report| report.is_some_and(|it| !it.version.starts_with("0.3.")))
    })
}
