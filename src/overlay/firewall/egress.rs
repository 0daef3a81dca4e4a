//! The firewall rules for gossip that local sockets send outside the tunnel.
//!
//! They are in the `output` hook, because `reject` is not available later. A reset stays on this machine and quotes no
//! payload.
//!
//! ```text
//! chain no_tunnel { ip saddr { ours } accept; tcp dport 9094 reject with tcp reset }
//! chain stray     { udp sport 9094 counter name stray drop }
//! chain refuse    { tcp dport 9094 reject with tcp reset; drop }
//! chain outside   { ip daddr { closed } goto no_tunnel; ip saddr { ours } jump stray
//!                   oifgroup { other overlays } accept; meta skuid { `strict` } goto refuse }
//! chain send      { hook output; oifgroup 9094 accept; oif "lo" accept; from or to port 9094 goto outside }
//! ```

use std::collections::BTreeSet;

use ipnet::IpNet;
use libc::{IPPROTO_TCP as TCP, IPPROTO_UDP as UDP};

use super::nftables::{
    ACCEPT, DPORT, DROP, L4PROTO, LOOPBACK, OIF, OIFGROUP, SADDR, SKUID, SPORT, Table, counter,
    goto, has_any_bit, is, jump,
};

/// The counter of datagrams that Alertmanager addresses to a member outside the overlay.
pub(crate) const STRAY: &str = "stray";

/// The sockets that may use the gossip port only through an overlay or on loopback.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Confined {
    pub(crate) uids: BTreeSet<u32>,
    /// True for all sockets of the network namespace.
    pub(crate) everyone: bool,
}

pub(crate) struct Egress<'a> {
    pub(crate) port: u16,
    pub(crate) group: &'a [u8],
    pub(crate) ours: &'a [IpNet],
    pub(crate) closed: &'a BTreeSet<IpNet>,
    pub(crate) confined: &'a Confined,
    /// False if the kernel has no `reject` expression. The packets are then dropped.
    pub(crate) can_reject: bool,
}

impl Egress<'_> {
    pub(crate) fn add_chains(&self, table: &mut Table) {
        let port = |protocol, field| {
            [is(L4PROTO, &[protocol as u8]), is(field, &self.port.to_be_bytes())].concat()
        };
        let reset = |table: &mut Table| {
            if self.can_reject {
                table.reset(&port(TCP, DPORT));
            }
        };
        let ours = || self.ours.iter().copied();

        // A connection opened while the interface existed succeeds by retransmission once it is back. One opened
        // without it has another source address, which the peer will never accept: waiting would only delay
        // Alertmanager's start.
        table.chain("no_tunnel", None);
        table.rules_for(SADDR, ours(), ACCEPT);
        reset(table);

        table.counter(STRAY);
        table.chain("stray", None);
        table.rule(&[port(UDP, SPORT), counter(STRAY)], DROP);

        table.chain("refuse", None);
        reset(table);
        table.rule(&[], DROP);

        table.chain("outside", None);
        table.rules_to(self.closed.iter().copied(), goto("no_tunnel"));
        table.rules_for(SADDR, ours(), jump("stray"));
        // The group of an overlay is an odd 24-bit hash. Operators number theirs from 1.
        let is_overlay = [1, 0xff_ff00_u32].map(|bits| has_any_bit(OIFGROUP, &bits.to_ne_bytes()));
        table.rule(&is_overlay, ACCEPT);
        for uid in &self.confined.uids {
            table.rule(&[is(SKUID, &uid.to_ne_bytes())], goto("refuse"));
        }
        if self.confined.everyone {
            table.rule(&[], goto("refuse"));
        }

        table.chain("send", Some(libc::NF_INET_LOCAL_OUT));
        table.rule(&[is(OIFGROUP, self.group)], ACCEPT);
        table.rule(&[is(OIF, LOOPBACK)], ACCEPT);
        for (protocol, field) in [(TCP, DPORT), (TCP, SPORT), (UDP, DPORT), (UDP, SPORT)] {
            table.rule(&[port(protocol, field)], goto("outside"));
        }
    }
}
