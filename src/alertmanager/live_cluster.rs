//! Finds a live cluster outside the overlay, which `strict` would cut and `attach` would split.
//!
//! A cluster is live if a local Alertmanager lists another member now. An open port or a peer flag shows none: a new
//! Alertmanager has the one, and the last member of a cluster has both. Only commands may ask, since the answers are untrusted.

use std::iter::successors;
use std::net::SocketAddr;

use super::flags::{Flags, LISTEN};
use super::membership;
use super::observe::api::Api;
use super::observe::discover::{self, Process};
use super::observe::observed::{self, Observed};
use super::observe::sockets::{self, Sockets};
use super::strict::{self, is_outside_overlays};
use crate::config::Config;
use crate::config::strict::Strict;
use crate::health::warning::switch_advice;
use crate::overlay::{self, Users};

/// The gossip port of an Alertmanager on this machine, and its cluster.
struct Local {
    gossip: SocketAddr,
    /// The owner of that port; `None` if it is in another network namespace.
    uid: Option<u32>,
    /// The other members that are outside the overlay.
    others: Vec<String>,
    /// True if the installed rules of `strict` block its gossip. It may still list members that it meets through the tunnel.
    is_cut_off: bool,
}

/// Returns the members outside the overlay from which an Alertmanager would be split by a move to the overlay.
pub(crate) fn members_outside(process: Process, config: &Config) -> Vec<String> {
    let flags = process.flags();
    if flags.gossip_port().is_none() {
        return Vec::new();
    }
    match Local::of(process, config) {
        Some(Local { is_cut_off: true, .. }) => Vec::new(),
        Some(local) => local.others,
        // It is starting, so assume that the configured peers are alive.
        None => old_peers(&flags, config),
    }
}

/// Returns true if `strict` blocks the gossip of an Alertmanager outside the overlay.
pub(crate) fn is_cut_off(process: Process, config: &Config) -> bool {
    Local::of(process, config).is_some_and(|local| local.is_cut_off)
}

/// Returns how to proceed if an Alertmanager of this machine is in a live cluster, and none is on the overlay.
pub(crate) fn advice(config: &Config) -> Option<String> {
    let processes = processes();
    if processes.iter().any(|process| is_on_overlay(*process, config)) {
        return None;
    }
    let mut all = processes.into_iter().filter_map(|process| Local::of(process, config));
    let Local { others, .. } = all.find(|local| !local.others.is_empty() && !local.is_cut_off)?;
    Some(format!(
        "Alertmanager is in a live cluster with {}, outside the overlay. {}",
        others.join(" and "),
        switch_advice()
    ))
}

/// Returns a warning if `strict` is on beside a live cluster.
pub(crate) fn warning(strict: &Strict, config: &Config) -> Option<String> {
    if *strict == Strict::Off {
        return None;
    }
    let here = strict::in_own_namespace(strict, config, discover::is_in_sidecar());
    let users = strict::confined_now(&here, config).map(|rules| rules.users);
    let is_named = |uid| users.as_ref().is_none_or(|users| users.contains(uid));
    let (members, rest): (Vec<_>, Vec<_>) =
        processes().into_iter().partition(|process| is_on_overlay(*process, config));
    let lacks_member = config.interface.has_alertmanager && members.is_empty();

    let by_process = rest.into_iter().filter_map(|process| Local::of(process, config));
    // The process is hidden from an ordinary user, and from a container.
    let sockets = Sockets::list(config.gossip_port()).unwrap_or_default();
    let sockets = strict::outside_overlays(&sockets, config);
    let by_socket = sockets.iter().filter(|socket| is_named(socket.uid)).filter_map(|socket| {
        let gossip = socket.address;
        Local::observe(&Observed::at(&[gossip.ip()], gossip.port()), config)
    });
    let mut live = by_process.chain(by_socket).filter(|local| !local.others.is_empty());
    live.find_map(|Local { gossip, uid, others, .. }| {
        let is_covered = users.as_ref().is_some_and(|users| covers(users, uid, gossip, config));
        let effect = if is_covered {
            "strict cuts it off, which causes duplicate notifications"
        } else if lacks_member && uid.is_none_or(is_named) && is_outside_overlays(gossip, config) {
            "strict does not reach that port, and attaching one member would split the cluster"
        } else {
            return None;
        };
        let place = if uid.is_none() { " in a container" } else { "" };
        Some(format!(
            "an Alertmanager gossips on {gossip}{place}, outside the overlay, in a live cluster with {}: {effect}. {}",
            others.join(" and "),
            switch_advice()
        ))
    })
}

impl Local {
    /// Returns `None` if its gossip port is closed, or does not answer yet.
    fn of(process: Process, config: &Config) -> Option<Self> {
        let local = process.in_its_netns(|| Self::observe(&Observed::of(process), config))??;
        Some(Self { uid: local.uid.filter(|_| process.is_in_this_namespace()), ..local })
    }

    fn observe(observed: &Observed, config: &Config) -> Option<Self> {
        let gossip = observed.gossip?;
        let sockets = Sockets::list_all().tcp;
        let uid = sockets.iter().find(|socket| socket.address == gossip).map(|socket| socket.uid);
        let has_tls = observed.flags.as_ref().is_some_and(Flags::has_tls);
        let others = if strict::is_outdated(gossip) && !gossip.ip().is_loopback() {
            // The overlay was renumbered. It still lists its peers, and cannot reach them.
            Vec::new()
        } else if has_tls && observed.api.is_err() {
            // Only the kernel can tell. With TLS, members keep their connections open.
            let clients = sockets::clients(gossip.port()).into_iter();
            clients.filter(|ip| !config.is_in_overlay(*ip)).map(|ip| ip.to_string()).collect()
        } else {
            listed_outside(observed, gossip, config)?
        };
        let installed = overlay::installed_strict(&config.interface.name).ok().flatten();
        let is_cut_off =
            !has_tls && installed.is_some_and(|users| covers(&users, uid, gossip, config));
        Some(Self { gossip, uid, others, is_cut_off })
    }
}

/// Returns the other members that an Alertmanager lists outside the overlay.
fn listed_outside(observed: &Observed, gossip: SocketAddr, config: &Config) -> Option<Vec<String>> {
    let mut members = observed.members(&observed.label().unwrap_or_default()).ok()?;
    // An attached member joins all that still listen on every address, as by default. They were no cluster before.
    let was_alone =
        observed.flags.as_ref().is_some_and(|flags| old_peers(flags, config).is_empty());
    let mode = observed.process.and_then(|process| process.launch_mode());
    let is_migrating = matches!(mode.as_deref(), Some("listen" | "advertise"));
    let has_overlay_member = members.iter().any(|(address, _)| config.is_in_overlay(address.ip()));
    if members.len() == 1 || was_alone && !is_migrating && has_overlay_member {
        return Some(Vec::new());
    }
    // Its own address is listed, perhaps also under a former name. Behind HAProxy, all members advertise the local proxy.
    let advertised = observed.api.as_ref().ok().and_then(Api::advertised);
    let is_own = |address: SocketAddr| {
        Some(address) == advertised && !address.ip().is_loopback()
            || address.port() == gossip.port() && membership::is_assigned(address)
    };
    members.retain(|(address, _)| !is_own(*address));
    Some(observed::strays(config, [&members]).iter().map(ToString::to_string).collect())
}

/// Returns the Alertmanagers of this network namespace, and those in its containers.
pub(crate) fn processes() -> Vec<Process> {
    // A guest system, as of LXC, starts its containers from a namespace of its own.
    let runtime = |process: &Process| {
        let container = Some(process.container()?);
        successors(process.parent(), Process::parent).find(|parent| parent.container() != container)
    };
    let is_local = |process: &Process| {
        process.is_in_this_namespace()
            || runtime(process).is_some_and(|runtime| runtime.is_in_this_namespace())
    };
    discover::alertmanagers().filter(is_local).collect()
}

/// Returns true if the rules of `strict` for these users apply to a gossip port.
fn covers(users: &Users, uid: Option<u32>, gossip: SocketAddr, config: &Config) -> bool {
    uid.is_some_and(|uid| users.contains(uid))
        && gossip.port() == config.gossip_port()
        && is_outside_overlays(gossip, config)
}

fn is_on_overlay(process: Process, config: &Config) -> bool {
    process.flags().value(LISTEN).is_some_and(|address| is_in_overlay(&address, config))
}

fn old_peers(flags: &Flags, config: &Config) -> Vec<String> {
    flags.peers().into_iter().filter(|peer| !is_in_overlay(peer, config)).collect()
}

fn is_in_overlay(address: &str, config: &Config) -> bool {
    address.parse().is_ok_and(|address: SocketAddr| config.is_in_overlay(address.ip()))
}
