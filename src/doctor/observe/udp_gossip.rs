//! Probes whether gossip reaches a member over UDP too.
//!
//! memberlist can probe over TCP too, so a cluster without UDP looks healthy. But such a cluster
//! loses leave messages, and learns of notifications only at the next state exchange.

use std::net::{IpAddr, SocketAddr};
use std::thread;
use std::time::Duration;

use crate::alertmanager::memberlist::Alive;
use crate::alertmanager::{memberlist, survey};
use crate::readiness::port_probe::{Response, UdpPing};

/// UDP counts as blocked only if all pings of all rounds go unanswered. If half of the datagrams
/// are lost in each direction, that happens by chance once in 30 million checks.
const ROUNDS: usize = 3;
const PINGS_PER_ROUND: usize = 20;
const PING_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Udp {
    Passes,
    Blocked,
    /// The member does not answer TCP pings either: it has TLS or another label, or is restarting.
    Unknown,
}

/// Probes one member; `None` if no listed member advertises this address.
pub(super) fn probe(own: IpAddr, address: SocketAddr, listed: &Alive, label: &str) -> Option<Udp> {
    let names: Alive =
        listed.iter().filter(|(advertised, _)| *advertised == address).cloned().collect();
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
    // Ping by name: after a rollback, a member can answer at this address while the list still has
    // its old name.
    let answers_tcp = || survey::identify(address, &names, label).is_some();

    Some(match alternate(answers_udp, answers_tcp) {
        // A member with TLS has no UDP socket, and a TLS alert could pass for a response.
        Udp::Blocked if memberlist::speaks_tls(address) => Udp::Unknown,
        udp => udp,
    })
}

/// Alternates UDP and TCP pings, so that a restart or an outage is not mistaken for blocked UDP.
fn alternate(answers_udp: impl Fn() -> bool, answers_tcp: impl Fn() -> bool) -> Udp {
    // Begin with a single UDP ping, so that a healthy member needs no TCP connection.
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
            assert_ne!(alternate(is_up, is_up), Udp::Blocked, "{length} pings from {start}");
        }
        assert_eq!(alternate(|| false, || true), Udp::Blocked);
    }
}
