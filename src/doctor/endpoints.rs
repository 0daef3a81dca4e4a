//! Checks of a peer's endpoints on the underlay: DNS resolution, and reachability over UDP and TCP.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream, UdpSocket};
use std::time::Duration;

use super::dns::resolve;
use super::facts::Facts;
use super::finding::{Check, Subject, THIS_MACHINE};
use super::{host_firewall, likely, parallel};
use crate::cause::{Cause, Context};
use crate::deployment::Deployment;
use crate::health::status::PeerStatus;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The interval and number of the datagrams that probe for an ICMP error. Many are needed, because
/// the peer's Linux sends only one error a second, and usually in response to the daemon's
/// datagrams.
const ICMP_ERROR_INTERVAL: Duration = Duration::from_millis(100);
const ICMP_ERROR_ATTEMPTS: usize = 25;

/// Returns for each UDP endpoint of a silent peer why it is silent, if this machine can tell.
///
/// `is_running` says that a third machine receives from the peer.
pub(super) fn check_silent(
    facts: &Facts,
    peer: &PeerStatus,
    is_running: bool,
) -> Vec<Option<Check>> {
    if peer.udp_endpoints().next().is_none() {
        let is_absent = peer.configured_endpoints.is_empty() && !is_running;
        return vec![is_absent.then(|| silence(facts, Cause::NeverConnected, peer, ""))];
    }
    parallel::map(peer.udp_endpoints(), |endpoint| {
        check_silent_endpoint(facts, peer, endpoint, is_running)
    })
}

/// Returns the problems of the endpoints to which a peer would fail over.
pub(super) fn check_spare(peer: &PeerStatus) -> Vec<Check> {
    let checks =
        parallel::map(peer.udp_endpoints(), |endpoint| check_spare_endpoint(peer, endpoint));
    let checks: Vec<_> = checks.into_iter().flatten().collect();
    if !checks.is_empty() || peer.silent_endpoints.is_empty() {
        return checks;
    }

    let silent: Vec<_> = peer.silent_endpoints.iter().map(ToString::to_string).collect();
    vec![Check::note(format!("{} did not answer when last tried", silent.join(" and ")))]
}

fn check_spare_endpoint(peer: &PeerStatus, endpoint: &str) -> Option<Check> {
    let addresses = match resolve(endpoint) {
        Ok(addresses) => addresses,
        Err(error) if error.kind() == ErrorKind::TimedOut => {
            return Some(Check::note(format!("DNS is slow for {endpoint}: {error}")));
        }
        // Report this although the peer is up: it may be up only because it has connected to us.
        Err(error) => return Some(unresolved(peer, endpoint, &error)),
    };

    let has_several = peer.udp_endpoints().nth(1).is_some();
    let is_used = peer.endpoint.is_some_and(|used| addresses.contains(&used));
    if !has_several || is_used {
        return None;
    }

    let spare = *addresses.first()?;
    if let Some(firewall) = check_local_firewall(peer, spare) {
        return Some(firewall);
    }
    is_port_unreachable(spare).then(|| failure(Cause::SpareUnreachable, peer, &spare.to_string()))
}

/// Returns a failure for each TCP endpoint of a peer that accepts no connection.
pub(super) fn check_tcp(peer: &PeerStatus) -> Vec<Check> {
    let check = |endpoint| {
        let address = match resolve(endpoint) {
            Ok(addresses) => *addresses.first()?,
            Err(error) => return Some(unresolved(peer, endpoint, &error)),
        };
        let cause = match TcpStream::connect_timeout(&address, CONNECT_TIMEOUT).err()?.kind() {
            ErrorKind::ConnectionRefused => Cause::TcpRefused,
            _ => Cause::TcpSilent,
        };
        Some(failure(cause, peer, &address.to_string()))
    };
    let endpoints = peer.configured_endpoints.iter().filter_map(|it| it.strip_prefix("tcp:"));
    endpoints.filter_map(check).collect()
}

/// Returns why a peer that is up has no TCP connection.
pub(super) fn check_fallback(peer: &PeerStatus) -> Check {
    let failures = check_tcp(peer);
    let Some(first_fix) = failures.first().and_then(|first| first.fix.clone()) else {
        let detail = "its port is open, but no handshake has succeeded there";
        return failure(Cause::NoTcpFallback, peer, detail);
    };

    let messages: Vec<_> = failures.iter().map(|check| check.message.as_str()).collect();
    let summary = failure(Cause::NoTcpFallback, peer, &messages.join("; "));
    let is_refused = failures.iter().any(|check| check.cause() == Some(Cause::TcpRefused));
    if is_refused { summary } else { summary.with_fix(first_fix) }
}

/// Returns a failure if a firewall on this machine drops datagrams to an endpoint.
pub(super) fn check_local_firewall(peer: &PeerStatus, endpoint: SocketAddr) -> Option<Check> {
    // Any other error, such as a disabled address family, says nothing about a firewall.
    let error = socket_for(endpoint).ok()?.send_to(&[0], endpoint).err()?;
    (error.kind() == ErrorKind::PermissionDenied).then(|| {
        failure(Cause::UnderlayFirewall, peer, &endpoint.to_string())
            .with_fix(host_firewall::underlay_fix(endpoint))
    })
}

fn check_silent_endpoint(
    facts: &Facts,
    peer: &PeerStatus,
    configured: &str,
    is_running: bool,
) -> Option<Check> {
    let addresses = match resolve(configured) {
        Ok(addresses) => addresses,
        Err(error) => return Some(unresolved(peer, configured, &error)),
    };

    // Decide whether the address in use should match the configured endpoint. In Kubernetes it does
    // not, because datagrams come from the peer's pod or, by source NAT, from a node.
    let must_match =
        !matches!(facts.deployment, Deployment::Pod(_)) && peer.udp_endpoints().nth(1).is_none();
    let is_name = configured.parse::<SocketAddr>().is_err();
    let endpoint = match (peer.endpoint, addresses.first()) {
        (Some(used), Some(now)) if must_match && is_name && !addresses.contains(&used) => {
            let detail = format!("{configured} is {now}, but hushwire uses {used}");
            return Some(failure(Cause::StaleAddress, peer, &detail));
        }
        (Some(used), _) if must_match || addresses.contains(&used) => used,
        (_, first) => *first?,
    };

    let detail = &format!("{configured} is {}", endpoint.ip());
    if endpoint.ip().is_loopback() {
        let context = Context { machine: THIS_MACHINE, peer: peer.label(), detail };
        return Some(Check::failed(Cause::EndpointLoops, context));
    }
    let mut overlay = facts.config.iter().flat_map(|it| &it.peers).flat_map(|it| &it.allowed_ips);
    if overlay.any(|net| net.contains(&endpoint.ip())) {
        return Some(failure(Cause::EndpointInOverlay, peer, detail));
    }

    if let Some(firewall) = check_local_firewall(peer, endpoint) {
        return Some(firewall);
    }
    // Probe for "port unreachable" only if the peer is not known to be running. Otherwise that
    // error comes from a firewall, which the machines' reports locate better.
    (!is_running && is_port_unreachable(endpoint))
        .then(|| silence(facts, Cause::PortUnreachable, peer, &endpoint.to_string()))
}

fn failure(cause: Cause, peer: &PeerStatus, detail: &str) -> Check {
    Check::failed(cause, Context { machine: peer.label(), peer: THIS_MACHINE, detail })
}

/// Returns a failure for a peer that sends nothing. If a likely cause is known, the fix names it.
fn silence(facts: &Facts, cause: Cause, peer: &PeerStatus, detail: &str) -> Check {
    let context = Context { machine: peer.label(), peer: THIS_MACHINE, detail };
    let subject = Subject::Peer(peer.label().to_owned());
    Check::failed(cause, context).with_fix(likely::fix(facts, cause, &subject, cause.fix(context)))
}

fn unresolved(peer: &PeerStatus, endpoint: &str, error: &io::Error) -> Check {
    failure(Cause::Unresolved, peer, &format!("{endpoint}: {error}"))
}

/// Returns true if datagrams to an endpoint trigger ICMP "port unreachable".
fn is_port_unreachable(endpoint: SocketAddr) -> bool {
    let probe = || {
        let socket = socket_for(endpoint)?;
        socket.connect(endpoint)?;
        socket.set_read_timeout(Some(ICMP_ERROR_INTERVAL))?;
        for _ in 0..ICMP_ERROR_ATTEMPTS {
            socket.send(&[0])?;
            match socket.recv(&mut [0]) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                result => return result.map(|_| ()),
            }
        }
        Ok(())
    };
    probe().is_err_and(|error: io::Error| error.kind() == ErrorKind::ConnectionRefused)
}

fn socket_for(endpoint: SocketAddr) -> io::Result<UdpSocket> {
    let any: IpAddr = match endpoint {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    UdpSocket::bind((any, 0))
}
