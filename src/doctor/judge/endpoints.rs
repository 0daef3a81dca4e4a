//! The rules for a peer's endpoints on the underlay.

use super::check::{Check, Subject, THIS_MACHINE};
use super::firewall;
use crate::cause::{Cause, Context};
use crate::doctor::facts::tunnels::Fault;
use crate::health::status::PeerStatus;

/// Returns the check for a fault of one of a peer's endpoints.
pub(super) fn check(peer: &PeerStatus, fault: &Fault) -> Check {
    let (cause, detail) = match fault {
        Fault::SlowDns { endpoint, error } => {
            return Check::note(format!("DNS is slow for {endpoint}: {error}"));
        }
        Fault::Loopback { endpoint, ip } => {
            let detail = &format!("{endpoint} is {ip}");
            let context = Context { machine: THIS_MACHINE, peer: peer.label(), detail };
            return Check::failed(Cause::EndpointLoops, context);
        }
        Fault::Blocked { address, firewalls } => {
            return failure(Cause::UnderlayFirewall, peer, &address.to_string())
                .with_host_fix(firewall::underlay_fix(firewalls, address.port()));
        }
        Fault::NeverConnected => (Cause::NeverConnected, String::new()),
        Fault::Unresolved { endpoint, error } => {
            (Cause::Unresolved, format!("{endpoint}: {error}"))
        }
        Fault::Stale { endpoint, resolved, used } => {
            (Cause::StaleAddress, format!("{endpoint} is {resolved}, but hushwire uses {used}"))
        }
        Fault::InOverlay { endpoint, ip } => {
            (Cause::EndpointInOverlay, format!("{endpoint} is {ip}"))
        }
        Fault::PortUnreachable(address) => (Cause::PortUnreachable, address.to_string()),
        Fault::SpareUnreachable(address) => (Cause::SpareUnreachable, address.to_string()),
        Fault::TcpRefused(address) => (Cause::TcpRefused, address.to_string()),
        Fault::TcpSilent(address) => (Cause::TcpSilent, address.to_string()),
    };
    failure(cause, peer, &detail)
}

/// Returns the problems of the endpoints to which a peer would fail over.
pub(super) fn spare(peer: &PeerStatus, faults: &[Fault]) -> Vec<Check> {
    if !faults.is_empty() || peer.silent_endpoints.is_empty() {
        return faults.iter().map(|fault| check(peer, fault)).collect();
    }
    let silent: Vec<_> = peer.silent_endpoints.iter().map(ToString::to_string).collect();
    vec![Check::note(format!("{} did not answer when last tried", silent.join(" and ")))]
}

/// Returns why a peer that is up has no TCP connection.
pub(super) fn fallback(peer: &PeerStatus, faults: &[Fault]) -> Check {
    if faults.is_empty() {
        let detail = "its port is open, but no handshake has succeeded there";
        return failure(Cause::NoTcpFallback, peer, detail);
    }

    let failures: Vec<_> = faults.iter().map(|fault| check(peer, fault)).collect();
    let messages: Vec<_> = failures.iter().map(|failure| failure.message.as_str()).collect();
    let summary = failure(Cause::NoTcpFallback, peer, &messages.join("; "));

    // The fix for a refusal is to start hushwire there, but it is running.
    let is_refused = faults.iter().any(|fault| matches!(fault, Fault::TcpRefused(_)));
    match failures.first().and_then(Check::cause).filter(|_| !is_refused) {
        Some(first) => {
            summary.with_host_fix(first.fix(Context::between(peer.label(), THIS_MACHINE)))
        }
        None => summary,
    }
}

fn failure(cause: Cause, peer: &PeerStatus, detail: &str) -> Check {
    Check::failed(cause, Context { machine: peer.label(), peer: THIS_MACHINE, detail })
        .about(Subject::Peer(peer.label().to_owned()))
}
