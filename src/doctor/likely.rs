//! Finds the likely cause of a silent peer, where the configuration or a kernel setting shows one.
//!
//! It sends no probe and proves nothing, so it changes neither a message nor the exit status.

use std::collections::BTreeSet;
use std::fs;
use std::net::IpAddr;

use super::facts::Facts;
use super::finding::Subject;
use super::{dns, host, kernel, parallel};
use crate::cause::{Cause, Rank};
use crate::config::{self, Peer, parser};
use crate::deployment::Deployment;
use crate::overlay;

/// Returns the fix for a failure. If the failure only says that datagrams are missing, a likely
/// cause is put before the `general` fix.
pub(super) fn fix(facts: &Facts, cause: Cause, subject: &Subject, general: String) -> String {
    let general = with_missing_key(facts, cause, subject, general);
    if is_unexplained(cause)
        && let Some(likely) = find(facts, subject)
    {
        // If we know which direction fails, both machines are known to be running.
        let condition = if cause.rank() == Rank::Direction { "" } else { "if both run, " };
        return format!("{condition}{likely}. Otherwise, {general}");
    }
    general
}

/// Extends the fix for a silent peer with a hint that the peer may lack this machine's key.
/// WireGuard does not respond to an unknown key.
fn with_missing_key(facts: &Facts, cause: Cause, subject: &Subject, general: String) -> String {
    let (Some(config), Ok(status)) = (&facts.config, &facts.status) else { return general };
    let file = match (cause, subject) {
        (Cause::Silent | Cause::NeverConnected, Subject::Peer(name)) => format!("file of {name}"),
        (Cause::Isolated, Subject::ThisMachine) => "file of the other machines".to_owned(),
        _ => return general,
    };

    if !config.interface.is_key_changing {
        return format!("{general}. The {file} may also lack this machine's key");
    }
    format!(
        "a key rotation is under way, and the {file} may lack this machine's key, {}: copy the new \
         file there, and run `hushwire reload`. If it has that key, {general}",
        status.interface.public_key
    )
}

fn find(facts: &Facts, subject: &Subject) -> Option<String> {
    let config = facts.config.as_ref()?;

    // Parse the file for all machines, because this machine's configuration lacks its own
    // endpoints. Another check reports errors in the file.
    let all =
        config::read(&config.path).and_then(|text| parser::parse_for_all(&text, &config.path));
    let machines = all.map(|all| all.peers).unwrap_or_default();
    let key = config.interface.public_key;
    let own = machines.iter().find(|machine| key.is_some_and(|key| machine.has_key(&key)));

    let named = |name: &str| machines.iter().find(|machine| machine.label() == name);
    let with_peer = |peer: &Peer| {
        reverse_path_filter(own?, peer, &facts.deployment).or_else(|| shared_router(own?, peer))
    };

    match subject {
        Subject::Peer(name) => with_peer(named(name)?),
        Subject::Between(names) => match &names[..] {
            [one, other] => shared_router(named(one)?, named(other)?),
            _ => None,
        },
        _ => config.peers.iter().find_map(with_peer),
    }
}

fn is_unexplained(cause: Cause) -> bool {
    // "Port unreachable" explains nothing either: it may come from a router that does not forward
    // the datagram.
    matches!(cause, Cause::NeverConnected | Cause::PortUnreachable)
        || cause.is_silence() && cause != Cause::TcpSilent
}

/// Blames a strict reverse path filter on a second uplink, if the peer is behind NAT.
///
/// Such a peer's address is unknown, so we assume that the default route leads back to it. We
/// cannot rely on the kernel's drop counter, which does not count dropped ARP requests.
fn reverse_path_filter(own: &Peer, peer: &Peer, deployment: &Deployment) -> Option<String> {
    if peer.udp_endpoints().next().is_some() {
        return None;
    }

    let defaults = default_interfaces(&kernel::read_net("route"));
    let endpoints: BTreeSet<_> = addresses(own).into_iter().flatten().collect();
    let mut local = overlay::addresses_of_others(overlay::is_hushwires);
    local.retain(|(address, _)| address.is_ipv4() && endpoints.contains(address));
    // If this machine is behind a NAT router, no interface has an endpoint's address. Then consider
    // every interface with a default route.
    let uplinks = if local.is_empty() {
        defaults.clone()
    } else {
        local.into_iter().map(|(_, interface)| interface).collect()
    };

    let default = defaults.first()?;
    let uplink = uplinks.iter().find(|uplink| *uplink != default && is_strict(uplink))?;
    Some(format!(
        "the likely cause is the strict reverse path filter of this machine, which drops what arrives on {uplink}, since \
         the default route uses {default}: {}",
        host::sysctl_fix(kernel::LOOSE_REVERSE_PATH, deployment)
    ))
}

/// Returns the interfaces of the default routes in `/proc/net/route`, which lists the preferred one
/// first.
fn default_interfaces(routes: &str) -> Vec<String> {
    let interface = |line: &str| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [interface, _, _, _, _, _, _, "00000000", ..] => Some(interface.to_owned()),
        _ => None,
    };
    routes.lines().filter_map(interface).collect()
}

/// Returns true if the reverse path filter of an interface is strict.
fn is_strict(interface: &str) -> bool {
    let mode = |name| fs::read_to_string(format!("/proc/sys/net/ipv4/conf/{name}/rp_filter")).ok();
    // The higher of the two values applies: 1 is strict, and 2 is loose.
    mode(interface).max(mode("all")).is_some_and(|mode| mode.trim() == "1")
}

/// Suspects a router without hairpin NAT, if all UDP endpoints of two machines share one address.
fn shared_router(one: &Peer, other: &Peer) -> Option<String> {
    let (ours, theirs) = (addresses(one), addresses(other));
    if theirs.is_empty() {
        return None;
    }

    let is_shared = |address: &&IpAddr| {
        !address.is_loopback() && ours.iter().chain(&theirs).all(|all| all.contains(address))
    };
    let router = ours.first()?.iter().find(is_shared)?;
    Some(format!(
        "they are likely behind the same router, {router}, which forwards no port from inside (hairpin NAT): add the \
         local address of each to its list of endpoints"
    ))
}

/// Returns the addresses of each UDP endpoint of a machine.
fn addresses(machine: &Peer) -> Vec<BTreeSet<IpAddr>> {
    parallel::map(machine.udp_endpoints(), |endpoint| {
        // The check of the endpoints reports a name that does not resolve.
        let resolved = dns::resolve(&endpoint.to_string()).unwrap_or_default();
        resolved.iter().map(|address| address.ip()).collect()
    })
}
