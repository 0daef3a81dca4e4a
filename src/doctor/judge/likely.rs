//! Names the likely cause of a peer's silence, if the configuration or a kernel setting suggests
//! one.
//!
//! A likely cause is only a guess, so it extends the fix, and changes neither the message nor the
//! exit status.

use std::net::IpAddr;

use super::check::{Check, Subject};
use super::host::sysctl_fix;
use crate::doctor::facts::Facts;
use crate::doctor::facts::tunnels::{Endpoints, StrictUplink, Underlay};
use crate::health::cause::{Cause, Rank};

pub(super) const LOOSE_REVERSE_PATH: &str = "net.ipv4.conf.all.rp_filter=2";

/// Adds the likely cause to the fix of a failure whose only evidence is missing datagrams.
pub(super) fn explain(failure: Check, facts: &Facts, underlay: &Underlay) -> Check {
    let Some(cause) = failure.cause().filter(|cause| is_unexplained(*cause)) else {
        return failure;
    };
    let likely = likely_cause(facts, underlay, &failure.subject);
    let failure = with_missing_key_hint(failure, cause, facts);

    // If we know which direction fails, both machines are known to be running.
    let condition = if cause.rank() == Rank::Direction { "" } else { "if both run, " };
    match likely {
        Some(likely) => failure.with_prefix(&format!("{condition}{likely}. Otherwise, ")),
        None => failure,
    }
}

fn is_unexplained(cause: Cause) -> bool {
    // Treat "port unreachable" like silence: the ICMP error may come from a router that does not
    // forward the datagram, rather than from the peer.
    matches!(cause, Cause::NeverConnected | Cause::PortUnreachable)
        || cause.is_silence() && cause != Cause::TcpSilent
}

/// Adds a hint that a silent peer may lack this machine's key. WireGuard does not respond to an
/// unknown key.
fn with_missing_key_hint(failure: Check, cause: Cause, facts: &Facts) -> Check {
    let (Some(config), Some(status)) = (&facts.config, facts.status()) else { return failure };
    let file = match (cause, &failure.subject) {
        (Cause::Silent | Cause::NeverConnected, Subject::Peer(name)) => format!("file of {name}"),
        (Cause::Isolated, Subject::ThisMachine) => "file of the other machines".to_owned(),
        _ => return failure,
    };

    if !config.interface.is_key_changing {
        return failure.with_hint(format!("The {file} may also lack this machine's key"));
    }
    failure.with_prefix(&format!(
        "a key rotation is under way, and the {file} may lack this machine's key, {}: copy the new \
         file there, and run `hushwire reload`. If it has that key, ",
        status.interface.public_key
    ))
}

fn likely_cause(facts: &Facts, underlay: &Underlay, subject: &Subject) -> Option<String> {
    let with_peer = |peer: &Endpoints| match &underlay.strict_uplink {
        // A peer behind NAT has no known address, so assume that the default route leads to it.
        Some(uplink) if peer.is_empty() => Some(reverse_path_filter(uplink, facts)),
        _ => shared_router(underlay.own.as_ref()?, peer),
    };

    match subject {
        Subject::Peer(name) => with_peer(underlay.peers.get(name)?),
        Subject::Between(names) => match &names[..] {
            [left, right] => shared_router(underlay.peers.get(left)?, underlay.peers.get(right)?),
            _ => None,
        },
        _ => underlay.peers.values().find_map(with_peer),
    }
}

fn reverse_path_filter(StrictUplink { name, default }: &StrictUplink, facts: &Facts) -> String {
    format!(
        "the likely cause is the strict reverse path filter of this machine, which drops what arrives on {name}, since \
         the default route uses {default}: {}",
        sysctl_fix(LOOSE_REVERSE_PATH, &facts.deployment)
    )
}

/// Suspects a router without hairpin NAT, if all UDP endpoints of two machines share one address.
fn shared_router(left: &Endpoints, right: &Endpoints) -> Option<String> {
    if right.is_empty() {
        return None;
    }

    let is_shared = |address: &&IpAddr| {
        !address.is_loopback()
            && left.iter().chain(right).all(|endpoint| endpoint.contains(address))
    };
    let router = left.first()?.iter().find(is_shared)?;
    Some(format!(
        "they are likely behind the same router, {router}, which forwards no port from inside (hairpin NAT): add the \
         local address of each to its list of endpoints"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn router_is_suspected_only_if_every_endpoint_has_its_address() {
        let endpoints =
            |hosts: &[u8]| hosts.iter().map(|host| [[198, 51, 100, *host].into()].into()).collect();
        let is_suspected = |one, other| shared_router(&endpoints(one), &endpoints(other)).is_some();
        assert!(is_suspected(&[1], &[1, 1]));
        assert!(!is_suspected(&[1], &[1, 2]));
        assert!(!is_suspected(&[1], &[]));
    }
}
