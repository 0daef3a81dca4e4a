//! Derives the rules of `strict` for a network namespace: resolves the users that `strict` names,
//! and tells Alertmanager's sockets from other programs' sockets.
//!
//! While the member listens on the overlay, a socket with the gossip port on another address must
//! belong to another program. We remember that socket as a *neighbour*. This code runs in the
//! privileged parent, so it queries only the kernel and the user database.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use super::observe::sockets::{Socket, Sockets};
use crate::config::model::Config;
use crate::config::strict::Strict;
use crate::overlay::{self, StrictRules, Users};
use crate::sys::accounts;

/// Derives the firewall rules of one network namespace from its sockets.
#[derive(Debug, Default)]
pub(crate) struct Confinement {
    /// The uids of the users that `strict` names.
    named_uids: BTreeSet<u32>,
    /// True if a named user has a dynamic uid, or does not exist yet.
    uid_may_change: bool,
    /// The listeners at the time of the last lookup of the user names.
    listeners_at_lookup: Option<ListenerSummary>,
    /// The uids in `/etc/passwd` at the time of the last lookup of the user names.
    local_uids: BTreeSet<u32>,
    /// The other listeners on the gossip port when the member was last seen on the overlay, and the
    /// member's uid at that time.
    neighbours: Vec<Socket>,
    member_uid: Option<u32>,
}

/// A summary of a namespace's TCP listeners. When it changes, a named user may have a new uid, so
/// the names are looked up again.
#[derive(Debug, PartialEq, Eq)]
struct ListenerSummary {
    owners: BTreeSet<u32>,
    on_gossip_port: Vec<Socket>,
}

impl Confinement {
    /// Returns the rules for a namespace, given its current sockets; `None` without `strict`.
    ///
    /// `expects_member` is false if the member of this configuration runs in another namespace, or
    /// on no machine.
    pub(crate) fn update(
        &mut self,
        strict: &Strict,
        config: &Config,
        sockets: &Sockets,
        expects_member: bool,
    ) -> Option<StrictRules> {
        if *strict == Strict::Off {
            return None;
        }

        let port = config.gossip_port();
        let is_outside = |socket: &&Socket| !config.is_in_overlay(socket.address.ip());
        let on_port = || sockets.tcp.iter().filter(move |socket| socket.address.port() == port);

        let member = on_port().find(|socket| !is_outside(socket));
        if member.is_some() || !expects_member {
            let all = on_port().filter(is_outside).copied();
            self.neighbours = all.filter(|socket| !socket.address.ip().is_loopback()).collect();
            self.member_uid = member.map(|member| member.uid);
        }

        let users = match strict {
            Strict::Users(names) => {
                let owners = sockets.tcp.iter().map(|socket| socket.uid).collect();
                let on_gossip_port = on_port().copied().collect();
                self.resolve_users(names, ListenerSummary { owners, on_gossip_port });
                self.users(on_port())
            }
            _ => Users::AllBut(BTreeSet::new()),
        };

        let is_confined = |socket: &&Socket| users.contains(socket.uid);
        let ip = |socket: &Socket| socket.address.ip();
        let others = on_port().chain(&sockets.udp).filter(|socket| !is_confined(socket));

        // Decide whether a new listener is the member, started outside the overlay. A wildcard
        // listener counts, because the member could not bind its overlay address while another
        // program held the port on all addresses. A listener on a single address counts only if we
        // have seen the member before, because the listener may otherwise be a webhook receiver
        // that was there first.
        let replaces_member = |socket: &Socket| {
            let is_new = self.neighbours.iter().all(|known| known.address != socket.address);
            is_new && (socket.address.ip().is_unspecified() || self.member_uid.is_some())
        };
        let mut outside = on_port().filter(is_outside).filter(is_confined);

        Some(StrictRules {
            exposed: sockets.gossiping().filter(is_outside).filter(is_confined).map(ip).collect(),
            foreign: others.filter(is_outside).map(ip).collect(),
            blocks_tls: member.is_none() && expects_member && outside.any(replaces_member),
            users,
            is_dry_run: false,
        })
    }

    /// Returns a named user's gossip socket that is not on the configured port. The rules do not
    /// cover such a socket.
    pub(crate) fn other_port(&self, config: &Config) -> Option<SocketAddr> {
        let all = outside_overlays(&Sockets::list_all(), config);
        // Skip hushwire's own port too: it can look like a gossip port, because it may belong to
        // the same user and listen on both TCP and UDP.
        let known = [config.gossip_port(), config.interface.listen_port];
        let is_uncovered = |socket: &&Socket| {
            self.named_uids.contains(&socket.uid) && !known.contains(&socket.address.port())
        };
        all.iter().find(is_uncovered).map(|socket| socket.address)
    }

    /// Makes the next update resolve the names again.
    pub(crate) fn forget_users(&mut self) {
        self.listeners_at_lookup = None;
    }

    /// Resolves the user names again if the listeners have changed since the last lookup.
    fn resolve_users(&mut self, names: &[String], listeners: ListenerSummary) {
        if self.listeners_at_lookup.as_ref() == Some(&listeners) {
            return;
        }

        let uids: Vec<_> = names.iter().map(|name| accounts::uid(name)).collect();
        let may_change = |uid: &Option<u32>| uid.is_none_or(|uid| accounts::DYNAMIC.contains(&uid));
        self.named_uids = uids.iter().flatten().copied().collect();
        self.uid_may_change = uids.iter().any(may_change);
        self.local_uids = accounts::local_uids();
        self.listeners_at_lookup = Some(listeners);
    }

    /// Returns the users to whom the rules apply. If a named user has no fixed uid, the rules apply
    /// to every uid that is not known to belong to someone else.
    fn users<'a>(&self, on_port: impl Iterator<Item = &'a Socket>) -> Users {
        let named_uids = &self.named_uids;
        if !self.uid_may_change {
            return Users::Only(named_uids.clone());
        }

        // The names were resolved after these sockets appeared, so a socket with a different, fixed
        // uid belongs to another user. Skip this inference if no name has resolved, because the
        // lookup itself may have failed.
        let fixed_uids_on_port = on_port.map(|socket| socket.uid);
        let fixed_uids_on_port = fixed_uids_on_port
            .filter(|uid| !named_uids.is_empty() && !accounts::DYNAMIC.contains(uid));
        let neighbours = self.neighbours.iter().map(|socket| socket.uid).chain(fixed_uids_on_port);
        let neighbours = neighbours.filter(|uid| Some(*uid) != self.member_uid);
        let others = self.local_uids.iter().copied().chain(neighbours);
        Users::AllBut(others.filter(|uid| !named_uids.contains(uid)).collect())
    }
}

/// Returns the effective `strict` setting for hushwire's own network namespace.
pub(crate) fn in_own_namespace(config: &Config, shares_netns: bool) -> Strict {
    match config.strict {
        Strict::Off => Strict::Off,
        // A sidecar may have the host's network, so a latch applies only to its user.
        Strict::Users(_) if !shares_netns || config.latch.is_some() => config.strict.clone(),
        _ if is_interface_in_other_netns(config) => Strict::Off,
        _ => Strict::Namespace,
    }
}

/// Returns the rules for this process's namespace, based on its current sockets.
pub(crate) fn confined_now(strict: &Strict, config: &Config) -> Option<StrictRules> {
    // Ignore a failure to list the sockets; the daemon's parent process logs a warning about that.
    let sockets = Sockets::list(config.gossip_port()).unwrap_or_default();
    let expects_member = config.interface.has_alertmanager && !is_interface_in_other_netns(config);
    Confinement::default().update(strict, config, &sockets, expects_member)
}

/// Returns the gossip ports outside every overlay that other machines can reach.
pub(crate) fn outside_overlays(sockets: &Sockets, config: &Config) -> Vec<Socket> {
    let mut all: Vec<_> = sockets.gossiping().copied().collect();
    all.retain(|socket| is_outside_overlays(socket.address, config));
    all
}

/// Returns true if other machines can reach an address without the tunnel of any hushwire.
pub(crate) fn is_outside_overlays(address: SocketAddr, config: &Config) -> bool {
    let is_in_another_overlay = || {
        let all = overlay::addresses_of_others(|name, group| !overlay::is_hushwires(name, group));
        all.iter().any(|(ip, _)| *ip == address.ip())
    };
    !address.ip().is_loopback() && !config.is_in_overlay(address.ip()) && !is_in_another_overlay()
}

/// Returns true if the rules of `strict` for these users apply to a gossip port.
pub(crate) fn covers(users: &Users, uid: Option<u32>, gossip: SocketAddr, config: &Config) -> bool {
    uid.is_some_and(|uid| users.contains(uid))
        && gossip.port() == config.gossip_port()
        && is_outside_overlays(gossip, config)
}

/// Returns true if a socket is bound to an address that no interface of the caller's namespace has
/// any more.
pub(crate) fn is_address_gone(address: SocketAddr) -> bool {
    let ip = address.ip();
    !ip.is_unspecified()
        && overlay::addresses_of_others(|_, _| false).iter().all(|(own, _)| *own != ip)
}

/// Returns true if the interface is in another network namespace than hushwire.
fn is_interface_in_other_netns(config: &Config) -> bool {
    config.interface.netns.is_some()
}
