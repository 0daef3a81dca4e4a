//! The firewall rules that let Alertmanager start quickly while hushwire is not running. Without
//! them, Alertmanager's join would wait 10 s for the connection to each peer.
//!
//! A running worker itself resets the unanswered connections of a join. Without a worker, the
//! firewall table must do so. If the interface is missing, the table resets the connections at
//! once. If the interface exists but no process reads it, the table resets them when a timer
//! expires. The launcher starts that timer, and a running daemon cancels it. The timer cannot tell
//! a slow daemon from a dead one, so the launcher starts it only for an Alertmanager that retries
//! its join each second.
//!
//! ```text
//! chain signal    { "starting" update @starting, @patient for 2.9 s
//!                   "watching" update @patient; drop }
//! chain no_tunnel { ip saddr { ours } accept; reject with tcp reset }
//! chain unserved  { tcp dport @patient accept
//!                   tcp flags syn tcp dport @starting reject with tcp reset }
//! chain connect   { oifgroup 9094 goto unserved; ip daddr { closed } goto no_tunnel }
//! chain dial      { hook output; oif "lo" udp dport 9094 { about our address } jump signal
//!                   oif != "lo" tcp dport 9094 goto connect }
//! ```

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use libc::{IPPROTO_TCP as TCP, IPPROTO_UDP as UDP};

use super::egress::Egress;
use super::nftables::{
    ACCEPT, DPORT, DROP, L4PROTO, LOOPBACK, OIF, OIFGROUP, SADDR, Table, goto, is, is_not,
    is_not_initial_syn, is_remembered_port, jump, remember_port, transport_has,
};
use super::probe::{UDP_HEADER_LEN, encode};

/// How long the table lets a starting member's SYNs pass before it resets them. This gives peers
/// that boot at the same time a chance to come up. The period ends just before 3 s, when every
/// Linux version retransmits a SYN, so that this retransmission gets the reset.
const GRACE_PERIOD: Duration = Duration::from_millis(2900);
/// How long after a signal the table treats the member as starting.
const START_TIMEOUT: Duration = Duration::from_secs(7);
/// The priority of the chain `dial`: after connection tracking. Otherwise connection tracking would
/// mark our reset as invalid, and a host firewall might drop it.
const PRIORITY: i32 = libc::NF_IP_PRI_CONNTRACK + 10;
/// The length of a signal's mark (`starting` or `watching`), which precedes the member's address in
/// the datagram.
const MARK_LEN: usize = 8;

/// A message to the table about a member's start.
#[derive(Clone, Copy)]
pub(crate) enum JoinSignal {
    /// The launcher is about to start the member.
    Starting,
    /// The daemon has seen the member start, and will itself reset the member's unanswered
    /// connections.
    Watching,
}

impl JoinSignal {
    /// Sends the signal as a datagram on loopback. The firewall table that protects the member's
    /// address acts on the datagram, and drops it.
    pub(crate) fn send(self, member: SocketAddr) {
        let datagram = [self.mark().as_slice(), &encode(member.ip())].concat();

        // Ignore errors: without the signal, Alertmanager only starts more slowly.
        let Ok(socket) = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)) else { return };
        // An error is expected: the table drops the datagram, and the kernel reports that to us.
        let _ = socket.send_to(&datagram, (Ipv4Addr::LOCALHOST, member.port()));
    }

    fn mark(self) -> &'static [u8; MARK_LEN] {
        match self {
            Self::Starting => b"starting",
            Self::Watching => b"watching",
        }
    }
}

/// Adds the chains. `has_sets` is false before Linux 5.4, which lacks the dynamic sets that
/// implement the timer.
pub(super) fn add_chains(table: &mut Table, egress: &Egress<'_>, has_sets: bool) {
    let [tcp, udp] = [TCP, UDP].map(|protocol| is(L4PROTO, &[protocol as u8]));
    let has_timer = has_sets && egress.can_reject;
    if has_timer {
        table.port_set("starting");
        table.port_set("patient");
    }

    // `signal`: consumes a `JoinSignal`, and starts its timers. A timer is a set from which the
    // gossip port expires: the port is in `starting` while the member starts, and in `patient`
    // while the table must not reset the member's connections.
    table.chain("signal", None);
    // An element keeps its first timeout, and an update changes only its expiry. A saved ruleset
    // does not load if an expiry exceeds its timeout, so `patient` gets the longer timeout first.
    let starting =
        [("starting", START_TIMEOUT), ("patient", START_TIMEOUT), ("patient", GRACE_PERIOD)];
    for (signal, timers) in [
        (JoinSignal::Starting, &starting[..]),
        (JoinSignal::Watching, &[("patient", START_TIMEOUT)]),
    ] {
        let mut rule = vec![udp.clone(), transport_has(UDP_HEADER_LEN, signal.mark())];
        if has_timer {
            rule.extend(timers.iter().map(|(set, timeout)| remember_port(set, *timeout)));
        }
        table.rule(&rule, DROP);
    }

    // `no_tunnel`: resets a connection to a peer if the connection is not routed through the
    // interface. A connection from our overlay address is exempt: it was opened while the interface
    // existed, and recovers by retransmission once the interface is back. Any other connection has
    // a source address that the peer will never accept.
    table.chain("no_tunnel", None);
    table.rules_for(SADDR, egress.own_addresses.iter().copied(), ACCEPT);
    if egress.can_reject {
        table.reset(&tcp);
    }

    // `unserved`: resets a starting member's SYN after the grace period, unless the daemon has
    // signalled that it will reset the member's connections itself.
    table.chain("unserved", None);
    if has_timer {
        table.rule(&[tcp.clone(), is_not_initial_syn()], ACCEPT);
        table.rule(&[tcp.clone(), is_remembered_port("patient")], ACCEPT);
        table.reset(&[tcp.clone(), is_remembered_port("starting")].concat());
    }

    // `connect`: sends a connection to a peer's gossip port to `unserved` if it is routed through
    // the interface, and to `no_tunnel` otherwise.
    table.chain("connect", None);
    table.rule(&[is(OIFGROUP, egress.group)], goto("unserved"));
    table.rules_to(egress.closed_networks.iter().copied(), goto("no_tunnel"));

    let port = is(DPORT, &egress.port.to_be_bytes());
    // `dial`: a second output hook, for connections to a gossip port and for the signals.
    table.base_chain("dial", libc::NF_INET_LOCAL_OUT, PRIORITY);
    table.rule(&[tcp, port.clone(), is_not(OIF, LOOPBACK)], goto("connect"));

    let own_addresses: Vec<_> = egress.own_addresses.iter().map(|own| encode(own.addr())).collect();
    if !own_addresses.is_empty() {
        let names_own_address = table.transport_has_any(UDP_HEADER_LEN + MARK_LEN, &own_addresses);
        table.rule(&[is(OIF, LOOPBACK), udp, port, names_own_address], jump("signal"));
    }
}
