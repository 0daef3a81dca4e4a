//! Refuses a step of `hushwire exec --migrate` that would cut the member off from its live cluster.
//!
//! `attach` can refuse a step and leave the old Alertmanager running. The launcher must always
//! start Alertmanager, so here a refusal only decides which flags Alertmanager gets.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, ToSocketAddrs, UdpSocket};
use std::time::Duration;

use super::wrapper::Invocation;
use crate::alertmanager::flags::{ADVERTISE, Flags, Migration};
use crate::alertmanager::memberlist::{Alive, Error, Member};
use crate::alertmanager::membership::Membership;
use crate::alertmanager::survey::{Reply, Survey};
use crate::health::strict::TURN_OFF;

/// How long to wait for a member's response. This leaves the kernel time to retransmit a SYN that
/// the tunnel's first handshake has delayed.
const QUERY_TIMEOUT: Duration = Duration::from_millis(2500);

/// Why a migration step is refused.
pub(super) struct Refusal {
    pub(super) cause: String,
    pub(super) fix: String,
    /// The step to take instead of the refused one. `None` means that Alertmanager keeps its old
    /// flags.
    pub(super) fallback_step: Option<Migration>,
}

impl Refusal {
    fn new(cause: impl Into<String>, fix: impl Into<String>) -> Self {
        Self { cause: cause.into(), fix: fix.into(), fallback_step: None }
    }

    fn without_overlay(reason: &str) -> Self {
        let fix = "start hushwire, and give a container its network and /var/lib/hushwire";
        Self::new(format!("the overlay is not up here ({reason})"), fix)
    }
}

/// Checks a migration step against the flags and the configuration. If `membership` is an error, it
/// says why the overlay cannot be used.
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

    // Alertmanager refuses a repeated flag, so we cannot add an advertise address if the wrapper
    // sets one. Step 2 always adds an advertise address. Step 1 adds one if the old flags name a
    // specific address.
    if flags.migrating(step, membership).iter().any(|flag| flag.starts_with(ADVERTISE))
        && let Some(place) = wrapper.as_ref().and_then(|wrapper| wrapper.place_of(ADVERTISE))
    {
        let fix = "move that flag from the wrapper to the launcher's command";
        return Some(Refusal::new(format!("{place} names an advertise address"), fix));
    }

    if step == Migration::Advertise && !membership.is_assigned() {
        return Some(Refusal::without_overlay(&format!("no interface has {}", own.ip())));
    }

    // `strict` rules out only step 1. At step 2, the members gossip through the tunnel, and a
    // refusal would restore the old flags, whose gossip `strict` blocks.
    if step == Migration::Listen && membership.is_strict {
        return Some(Refusal::new("strict blocks the gossip of the old cluster", TURN_OFF));
    }
    None
}

/// Checks that the gossip port is free on all addresses. In both migration steps, Alertmanager
/// listens on all addresses, and exits if the port is taken on any of them. Call this only before
/// the local Alertmanager starts.
pub(super) fn check_port(port: u16) -> Option<Refusal> {
    let is_taken = |ip: IpAddr| {
        let bound = UdpSocket::bind((ip, port)).and_then(|_| TcpListener::bind((ip, port)));
        bound.is_err_and(|error| error.kind() == ErrorKind::AddrInUse)
    };
    // Go opens one dual-stack socket. Try both families, because our socket may cover only one.
    (is_taken(Ipv4Addr::UNSPECIFIED.into()) || is_taken(Ipv6Addr::UNSPECIFIED.into())).then(|| {
        Refusal::new(
            format!("another program has port {port} on one of this machine's addresses"),
            "move that listener to another port. If it is the gossip's proxy, use the quick restart",
        )
    })
}

/// Checks that step 1 is done everywhere: each running member also answers on the overlay. Call
/// this before the local Alertmanager starts, or the local member would count as running too.
pub(super) fn check_peers(flags: &Flags, membership: &Membership) -> Option<Refusal> {
    let mut on_overlay = find_running(&membership.peers, flags);
    if on_overlay.len() == membership.peers.len() {
        return None;
    }

    let running_count = count_running(flags, &on_overlay);
    if running_count > on_overlay.len() {
        // When all members start together, one may have opened its port since the first request.
        on_overlay.extend(find_running(&silent_peers(membership, &on_overlay), flags));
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
        fallback_step: Some(Migration::Listen),
    })
}

/// Returns the number of other members that answer at any address.
fn count_running(flags: &Flags, on_overlay: &[(SocketAddr, Alive)]) -> usize {
    let at_old_address = find_running(&resolve(&flags.peers()), flags);

    // Count by the member lists rather than by the `--cluster.peer` flags. The flags may name a
    // member twice or omit it, whereas a member list has each member once.
    let mut listed = BTreeSet::new();
    for (_, alive) in at_old_address.iter().chain(on_overlay) {
        listed.extend(alive.iter().map(|(address, _)| *address));
    }
    if listed.is_empty() {
        return at_old_address.len();
    }
    let addresses: Vec<_> = listed.into_iter().collect();
    find_running(&addresses, flags).len()
}

fn silent_peers(membership: &Membership, on_overlay: &[(SocketAddr, Alive)]) -> Vec<SocketAddr> {
    let mut silent = membership.peers.clone();
    silent.retain(|peer| on_overlay.iter().all(|(address, _)| address != peer));
    silent
}

/// Returns the addresses at which a member answers, each with that member's list of live members.
/// The list is empty if it cannot be read, as with TLS.
fn find_running(addresses: &[SocketAddr], flags: &Flags) -> Vec<(SocketAddr, Alive)> {
    let members: Vec<_> = addresses.iter().copied().map(Member::at).collect();
    let survey = Survey::take_lists(&members, Some(&flags.label()), QUERY_TIMEOUT);

    let mut running = Vec::new();
    for Reply { member: Member { address, .. }, answer } in survey.replies {
        match answer {
            Ok(answer) => running.push((address, answer.listed)),
            Err(Error::Tls | Error::Truncated(_)) => running.push((address, Alive::new())),
            // Other errors do not prove that a member runs: a proxy or a published port accepts
            // connections even if no member is behind it.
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
    all.into_iter().collect()
}
