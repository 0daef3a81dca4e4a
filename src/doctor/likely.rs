//! Adds the likely cause to the fix for a silent peer, where the configuration or a kernel setting shows one.
//!
//! It sends no probe and proves nothing, so it changes neither a message nor the exit status.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::facts::Facts;
use super::finding::{Check, Subject};
use super::{endpoints, kernel, parallel};
use crate::cause::{Cause, Rank};
use crate::config::{self, Peer};

/// Extends the fix of each failure that is nothing but missing datagrams.
pub(super) fn add_causes(facts: &Facts, checks: &mut [Check]) {
    let Some(config) = &facts.config else { return };
    // The configuration of a machine lacks its own endpoints.
    let all =
        config::read(&config.path).and_then(|text| config::parse_for_all(&text, &config.path));
    let machines = all.map(|all| all.peers).unwrap_or_default();
    let key = config.interface.public_key;
    let own = machines.iter().find(|machine| key.is_some_and(|key| machine.has_key(&key)));
    let named = |name: &str| machines.iter().find(|machine| machine.label() == name);
    let with_peer = |peer: &Peer| reverse_path_filter(peer).or_else(|| shared_router(own?, peer));
    for check in checks {
        let Some(cause) = check.cause.filter(|cause| is_unexplained(*cause)) else { continue };
        let likely = match &check.subject {
            Subject::Machines(names) => match names.split_once(" and ") {
                Some((one, other)) => {
                    named(one).zip(named(other)).and_then(|(one, other)| shared_router(one, other))
                }
                None => named(names).and_then(with_peer),
            },
            _ => config.peers.iter().find_map(with_peer),
        };
        let (Some(likely), Some(general)) = (likely, &check.fix) else { continue };
        // With a direction, both machines are known to run.
        let condition = if cause.rank() == Rank::Direction { "" } else { "if both run, " };
        check.fix = Some(format!("{condition}{likely}. Otherwise, {general}"));
    }
}

fn is_unexplained(cause: Cause) -> bool {
    // A router that does not forward a datagram responds itself.
    matches!(cause, Cause::NeverConnected | Cause::PortUnreachable)
        || cause.is_silence() && cause != Cause::TcpSilent
}

/// Blames a strict reverse path filter that has dropped packets, if the peer is behind NAT.
///
/// Such a peer retries too rarely for [`kernel::DropCounters`], and its address is unknown, so no route can be checked.
fn reverse_path_filter(peer: &Peer) -> Option<String> {
    let drops = peer.udp_endpoints().next().is_none().then(kernel::strict_reverse_path_drops)??;
    Some(format!(
        "the likely cause is the strict reverse path filter of this machine, which has dropped {drops} packets so far: \
         run `sysctl net.ipv4.conf.all.rp_filter=2`"
    ))
}

/// Blames the router, if each UDP endpoint of two machines has an address that both share.
fn shared_router(one: &Peer, other: &Peer) -> Option<String> {
    let (ours, theirs) = (addresses(one), addresses(other));
    let is_shared = |address: &&IpAddr| {
        !address.is_loopback() && ours.iter().chain(&theirs).all(|all| all.contains(address))
    };
    let router = ours.first().filter(|_| !theirs.is_empty())?.iter().find(is_shared)?;
    Some(format!(
        "they are likely behind the same router, {router}, which forwards no port from inside (hairpin NAT): add the \
         local address of each to its list of endpoints"
    ))
}

/// Returns the addresses of each UDP endpoint of a machine.
fn addresses(machine: &Peer) -> Vec<BTreeSet<IpAddr>> {
    parallel::map(machine.udp_endpoints(), |endpoint| {
        let resolved = endpoints::resolve(&endpoint.to_string()).unwrap_or_default();
        resolved.iter().map(|address| address.ip()).collect()
    })
}
