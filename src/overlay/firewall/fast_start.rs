//! The firewall rules that keep a starting Alertmanager from waiting 10 s for each peer while no hushwire serves it.
//!
//! A running worker resets the unanswered connections of a join by itself. Without the interface, the table does so at
//! once. For an interface that nobody reads, the launcher starts a timer in the table, which a live daemon cancels.
//! That timer cannot tell a slow start from a dead daemon, so it is only for an Alertmanager that retries each second.
//!
//! ```text
//! chain signal    { "starting" update @starting, @patient for 2.9 s; "watching" update @patient; drop }
//! chain no_tunnel { ip saddr { ours } accept; reject with tcp reset }
//! chain unserved  { tcp dport @patient accept; tcp flags syn tcp dport @starting reject with tcp reset }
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
    is_remembered_port, jump, opens_no_connection, remember_port, transport_has,
};
use super::probe::{UDP_HEADER_LEN, encode};

/// The time for peers that boot together to come up. Every Linux retransmits a SYN after 3 s.
const GRACE_PERIOD: Duration = Duration::from_millis(2900);
/// How long a start counts as under way.
const START_TIMEOUT: Duration = Duration::from_secs(7);
/// After connection tracking, which would otherwise mark the reset as invalid, for a host firewall to drop it.
const PRIORITY: i32 = libc::NF_IP_PRI_CONNTRACK + 10;
/// The length of the word that precedes the member's address in a signal.
const MARK_LEN: usize = 8;

/// A message to the table about a member's start.
#[derive(Clone, Copy)]
pub(crate) enum JoinSignal {
    /// The launcher is about to start the member.
    Starting,
    /// The daemon has seen it start, and takes care of its join.
    Watching,
}

impl JoinSignal {
    /// Sends it as a datagram on loopback, which the table of the member's overlay consumes.
    pub(crate) fn send(self, member: SocketAddr) {
        let datagram = [self.mark().as_slice(), &encode(member.ip())].concat();

        // Without the signal, a start is only slower.
        let Ok(socket) = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)) else { return };
        // The kernel reports the table's drop as an error.
        let _ = socket.send_to(&datagram, (Ipv4Addr::LOCALHOST, member.port()));
    }

    fn mark(self) -> &'static [u8; MARK_LEN] {
        match self {
            Self::Starting => b"starting",
            Self::Watching => b"watching",
        }
    }
}

/// Adds the chains. `has_sets` is false before Linux 5.4, which has no timer.
pub(super) fn add_chains(table: &mut Table, egress: &Egress<'_>, has_sets: bool) {
    let [tcp, udp] = [TCP, UDP].map(|protocol| is(L4PROTO, &[protocol as u8]));
    let has_timer = has_sets && egress.can_reject;
    if has_timer {
        table.port_memory("starting");
        table.port_memory("patient");
    }

    // `signal`: consumes a `JoinSignal`, and starts its timers.
    table.chain("signal", None);
    for (signal, timers) in [
        (JoinSignal::Starting, &[("starting", START_TIMEOUT), ("patient", GRACE_PERIOD)][..]),
        (JoinSignal::Watching, &[("patient", START_TIMEOUT)]),
    ] {
        let mut rule = vec![udp.clone(), transport_has(UDP_HEADER_LEN, signal.mark())];
        if has_timer {
            rule.extend(timers.iter().map(|(set, time)| remember_port(set, *time)));
        }
        table.rule(&rule, DROP);
    }

    // `no_tunnel`: resets a connection to a peer that does not take the interface.
    // A connection opened while the interface existed succeeds by retransmission once it is back. One opened without it
    // has another source address, which the peer will never accept.
    table.chain("no_tunnel", None);
    table.rules_for(SADDR, egress.ours.iter().copied(), ACCEPT);
    if egress.can_reject {
        table.reset(&tcp);
    }

    // `unserved`: resets a starting member's SYN after the grace period, unless a daemon watches the join.
    table.chain("unserved", None);
    if has_timer {
        table.rule(&[tcp.clone(), opens_no_connection()], ACCEPT);
        table.rule(&[tcp.clone(), is_remembered_port("patient")], ACCEPT);
        table.reset(&[tcp.clone(), is_remembered_port("starting")].concat());
    }

    // `connect`: chooses one of the two for a connection to a peer's gossip port.
    table.chain("connect", None);
    table.rule(&[is(OIFGROUP, egress.group)], goto("unserved"));
    table.rules_to(egress.closed.iter().copied(), goto("no_tunnel"));

    let port = is(DPORT, &egress.port.to_be_bytes());
    // `dial`: a second output hook, for connections to a gossip port and for the signals.
    table.base_chain("dial", libc::NF_INET_LOCAL_OUT, PRIORITY);
    table.rule(&[tcp, port.clone(), is_not(OIF, LOOPBACK)], goto("connect"));

    let ours: Vec<_> = egress.ours.iter().map(|own| encode(own.addr())).collect();
    if !ours.is_empty() {
        let is_ours = table.transport_has_any(UDP_HEADER_LEN + MARK_LEN, &ours);
        table.rule(&[is(OIF, LOOPBACK), udp, port, is_ours], jump("signal"));
    }
}
