//! Refuses a step of `hushwire exec --migrate` that would cut the member off from its live cluster.
//!
//! `attach` can refuse and leave the old process running. The launcher must start one, so a refusal only selects its flags.

use std::collections::BTreeSet;
use std::net::{SocketAddr, ToSocketAddrs};
use std::time::Duration;

use super::wrapper::Invocation;
use crate::alertmanager::flags::{ADVERTISE, Flags, Migration};
use crate::alertmanager::memberlist::{self, Alive, Error, Member};
use crate::alertmanager::membership::Membership;

/// Long enough for the kernel to retransmit a SYN that the first handshake has delayed.
const QUERY_TIMEOUT: Duration = Duration::from_millis(2500);

/// Why a step is not taken.
pub(super) struct Refusal {
    pub(super) cause: String,
    pub(super) fix: String,
    /// The step to take instead; `None` leaves Alertmanager its old flags.
    pub(super) instead: Option<Migration>,
}

impl Refusal {
    fn new(cause: impl Into<String>, fix: impl Into<String>) -> Self {
        Self { cause: cause.into(), fix: fix.into(), instead: None }
    }

    fn without_overlay(reason: &str) -> Self {
        let fix = "start hushwire, and give a container its network and /var/lib/hushwire";
        Self::new(format!("the overlay is not up here ({reason})"), fix)
    }
}

/// Checks a step against the flags and the configuration. `membership` may be the reason why there is none.
pub(super) fn check_settings(
    step: Migration,
    invocation: &Invocation,
    membership: &Result<Membership, String>,
) -> Option<Refusal> {
    let Invocation { flags, wrapper, .. } = invocation;
    let membership = match membership {
        Ok(membership) => membership,
        Err(reason) => return Some(Refusal::without_overlay(reason)),
    };

    let own = membership.own;
    if let Some(port) = flags.gossip_port().filter(|port| *port != own.port()) {
        return Some(Refusal::new(
            format!("its cluster gossips on port {port}, and the overlay on {}", own.port()),
            format!(
                "in your copy of the configuration, set `port = {port}` in [gossip], and allow it in [filter]; \
                 then copy the file to all machines, and reload"
            ),
        ));
    }

    // Step 1 advertises a specific listen address too.
    if flags.migrating(step, membership).iter().any(|flag| flag.starts_with(ADVERTISE))
        && let Some(place) = wrapper.as_ref().and_then(|wrapper| wrapper.place_of(ADVERTISE))
    {
        let fix = "move that flag from the wrapper to the launcher's command";
        return Some(Refusal::new(format!("{place} names an advertise address"), fix));
    }

    if step == Migration::Advertise && !membership.is_assigned() {
        return Some(Refusal::without_overlay(&format!("no interface has {}", own.ip())));
    }

    // At step 2, the members gossip through the tunnel, and it is the old flags that `strict` would cut off.
    if step == Migration::Listen && membership.is_strict {
        let fix = "remove strict from your copy of the configuration; then copy the file to all machines, and reload";
        return Some(Refusal::new("strict blocks the gossip of the old cluster", fix));
    }
    None
}

/// Checks that step 1 is done everywhere: each member that runs also answers on the overlay. This one must not run yet.
pub(super) fn check_peers(flags: &Flags, membership: &Membership) -> Option<Refusal> {
    let mut on_overlay = running(&membership.peers, flags);
    if on_overlay.len() == membership.peers.len() {
        return None;
    }

    let running_count = count_running(flags, &on_overlay);
    if running_count > on_overlay.len() {
        // When all members start together, one may have opened its port since the first request.
        on_overlay.extend(running(&silent_peers(membership, &on_overlay), flags));
    }
    let silent = silent_peers(membership, &on_overlay);
    if running_count <= on_overlay.len() || silent.is_empty() {
        return None;
    }

    let silent: Vec<_> = silent.iter().map(SocketAddr::to_string).collect();
    Some(Refusal {
        cause: format!(
            "a member answers at its old address, but nothing answers at {}",
            silent.join(" or ")
        ),
        fix: "finish step 1 on all machines; a container needs the overlay's network for it"
            .to_owned(),
        instead: Some(Migration::Listen),
    })
}

/// Returns the number of other members that answer at any address.
fn count_running(flags: &Flags, on_overlay: &[(SocketAddr, Alive)]) -> usize {
    let at_old_address = running(&resolve(&flags.peers()), flags);

    // The flags may name a member twice, or only some members. A member list has each once.
    let mut listed = BTreeSet::new();
    for (_, alive) in at_old_address.iter().chain(on_overlay) {
        listed.extend(alive.iter().map(|(address, _)| *address));
    }
    if listed.is_empty() {
        return at_old_address.len();
    }
    running(&Vec::from_iter(listed), flags).len()
}

fn silent_peers(membership: &Membership, on_overlay: &[(SocketAddr, Alive)]) -> Vec<SocketAddr> {
    let mut silent = membership.peers.clone();
    silent.retain(|peer| on_overlay.iter().all(|(address, _)| address != peer));
    silent
}

/// Returns the addresses at which a member answers, each with the members that it lists. With TLS, those are unknown.
fn running(addresses: &[SocketAddr], flags: &Flags) -> Vec<(SocketAddr, Alive)> {
    let members: Vec<_> = addresses.iter().copied().map(Member::at).collect();
    let responses = memberlist::fetch_members(&members, &flags.label(), QUERY_TIMEOUT);

    let mut running = Vec::new();
    for (&address, response) in addresses.iter().zip(responses) {
        match response {
            Ok(alive) => running.push((address, alive)),
            Err(Error::Tls | Error::Truncated(_)) => running.push((address, Alive::new())),
            // A proxy or a published port accepts connections without a member behind it.
            Err(_) => {}
        }
    }
    running
}

/// Returns the distinct addresses of `--cluster.peer` flags, in one address family for each name.
fn resolve(peers: &[String]) -> Vec<SocketAddr> {
    let mut all = BTreeSet::new();
    for peer in peers {
        // A stopped container or pod has no name in DNS. Alertmanager logs the error itself.
        let Ok(addresses) = peer.to_socket_addrs() else { continue };
        let addresses: Vec<_> = addresses.collect();
        let has_ipv4 = addresses.iter().any(SocketAddr::is_ipv4);
        all.extend(addresses.into_iter().filter(|address| address.is_ipv4() == has_ipv4));
    }
    Vec::from_iter(all)
}
