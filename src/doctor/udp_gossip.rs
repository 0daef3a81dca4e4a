//! Checks that gossip reaches each member over UDP too.
//!
//! memberlist can probe over TCP too, so a cluster without UDP looks healthy. But it loses
//! leave messages, and learns of notifications only at the next state exchange.

use std::net::{IpAddr, SocketAddr};
use std::thread;
use std::time::Duration;

use super::facts::Facts;
use super::finding::Check;
use super::missing_members::LocalMember;
use super::peers::PeerResult;
use super::{host_firewall, parallel};
use crate::alertmanager::convergence::port_probe::{Response, UdpPing};
use crate::alertmanager::memberlist::Alive;
use crate::alertmanager::{census, memberlist};
use crate::cause::{Cause, Context};
use crate::container::overlay_netns::OverlayNetns;

/// The UDP pings that must all go unanswered. If half of the datagrams are lost in each direction,
/// that happens by chance once in 30 million checks.
const ROUNDS: usize = 3;
const PINGS_PER_ROUND: usize = 20;
const PING_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Udp {
    Passes,
    Blocked,
    /// The member does not answer TCP pings either: it has TLS or another label, or is restarting.
    Unknown,
}

/// Checks the `healthy` peers whose members advertise their overlay address.
pub(super) fn check(
    facts: &Facts,
    netns: &OverlayNetns,
    local: &LocalMember<'_>,
    healthy: &[PeerResult<'_>],
) -> Vec<Check> {
    let results = parallel::map(healthy, |PeerResult { peer, .. }| {
        let address = SocketAddr::new(facts.overlay_address(peer)?, local.address.port());
        let probe = || probe(local.address.ip(), address, local.listed, local.label);
        Some((peer.label(), netns.inside(probe).ok()??))
    });
    let peers_with = |wanted| {
        let peers = results.iter().flatten().filter(|(_, udp)| *udp == wanted);
        Vec::from_iter(peers.map(|(name, _)| *name)).join(", ")
    };

    let mut checks = Vec::new();
    let (reached, blocked) = (peers_with(Udp::Passes), peers_with(Udp::Blocked));
    if !reached.is_empty() {
        checks.push(Check::passed(format!("UDP gossip reaches {reached}")));
    }
    if !blocked.is_empty()
        && let Ok(status) = &facts.status
    {
        let failure =
            Check::failed(Cause::NoUdpGossip, Context { peer: &blocked, ..Context::default() });
        checks.push(failure.with_fix(host_firewall::udp_fix(facts, status, &blocked)));
    }
    checks
}

/// Probes one member; `None` if no listed member advertises this address.
fn probe(own: IpAddr, address: SocketAddr, listed: &Alive, label: &str) -> Option<Udp> {
    let names: Alive = listed.iter().filter(|(it, _)| *it == address).cloned().collect();
    names.first()?;

    let ping = UdpPing::new(own, address, label, PING_INTERVAL).ok()?;
    let answers_udp = || match ping.send() {
        Response::Open => true,
        Response::Silent => false,
        Response::Closed | Response::Rejected => {
            thread::sleep(PING_INTERVAL);
            false
        }
    };
    // Ping by name: a member that was rolled back can answer here, while its old name is listed.
    let answers_tcp = || census::identify(address, &names, label).is_some();

    Some(match judge(answers_udp, answers_tcp) {
        // A member with TLS has no UDP socket, and a TLS alert could pass for a response.
        Udp::Blocked if memberlist::speaks_tls(address) => Udp::Unknown,
        udp => udp,
    })
}

/// Alternates UDP and TCP pings, so that no restart or outage can swallow only the UDP pings.
fn judge(answers_udp: impl Fn() -> bool, answers_tcp: impl Fn() -> bool) -> Udp {
    // The first ping spares a healthy member the connection.
    for pings in [1].into_iter().chain([PINGS_PER_ROUND; ROUNDS]) {
        if (0..pings).any(|_| answers_udp()) {
            return Udp::Passes;
        }
        if !answers_tcp() {
            return Udp::Unknown;
        }
    }
    Udp::Blocked
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn no_single_outage_looks_like_blocked_udp() {
        for (start, length) in (0..70).flat_map(|start| (0..70).map(move |length| (start, length)))
        {
            let pings = Cell::new(0);
            let is_up = || !(start..start + length).contains(&pings.replace(pings.get() + 1));
            assert_ne!(judge(is_up, is_up), Udp::Blocked, "{length} pings from {start}");
        }
        assert_eq!(judge(|| false, || true), Udp::Blocked);
    }
}
