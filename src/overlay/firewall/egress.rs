//! The firewall rules for gossip that local sockets send outside the tunnel.
//!
//! The rules are in the `output` hook, because `reject` is not available in `postrouting`.
//! Rejecting with a TCP reset is safe: the reset stays on this machine, and quotes no payload.
//!
//! ```text
//! chain stray     { udp sport 9094 counter name stray drop }
//! chain outside   { ip daddr { closed } return; ip saddr { ours } jump stray }
//! chain send      { hook output; oifgroup 9094 accept; oif "lo" accept
//!                   from or to port 9094 jump outside
//!                   goto strict_out }
//! ```

use std::collections::BTreeSet;

use ipnet::IpNet;
use libc::{IPPROTO_TCP as TCP, IPPROTO_UDP as UDP};

use super::STRAY_COUNTER;
use super::nftables::{
    ACCEPT, DPORT, DROP, Field, L4PROTO, LOOPBACK, OIF, OIFGROUP, RETURN, SADDR, SPORT, Table,
    counter, goto, is, jump,
};
use super::strict::StrictRules;

/// The inputs of the rules for outgoing gossip.
pub(crate) struct Egress<'a> {
    pub(crate) port: u16,
    /// The interface's group, in the byte order in which a rule compares it.
    pub(crate) group: &'a [u8],
    /// This machine's overlay addresses.
    pub(crate) own_addresses: &'a [IpNet],
    /// The addresses and subnets that gossip may reach only through the interface.
    pub(crate) closed_networks: &'a BTreeSet<IpNet>,
    pub(crate) strict_rules: Option<&'a StrictRules>,
    /// False if the kernel has no `reject` expression. Packets are then dropped instead of
    /// rejected.
    pub(crate) can_reject: bool,
}

impl Egress<'_> {
    pub(crate) fn add_chains(&self, table: &mut Table) {
        table.counter(STRAY_COUNTER);
        // `stray`: counts and drops a gossip datagram for a member outside the overlay.
        table.chain("stray", None);
        table.rule(&[self.has_gossip_port(UDP, SPORT), counter(STRAY_COUNTER)], DROP);

        // `outside`: sends a packet to `stray` if it goes from our overlay address to an address
        // outside the overlay.
        table.chain("outside", None);
        table.rules_to(self.closed_networks.iter().copied(), RETURN);
        table.rules_for(SADDR, self.own_addresses.iter().copied(), jump("stray"));

        if let Some(strict_rules) = self.strict_rules {
            let Self { port, group, closed_networks, can_reject, .. } = *self;
            strict_rules.add_chains(table, port, group, closed_networks, can_reject);
        }

        // `send`: the output hook. Accepts packets for the tunnel and for loopback. Other packets
        // go to `outside` if they use the gossip port, and then to `strict_out`.
        table.chain("send", Some(libc::NF_INET_LOCAL_OUT));
        table.rule(&[is(OIFGROUP, self.group)], ACCEPT);
        table.rule(&[is(OIF, LOOPBACK)], ACCEPT);
        for (protocol, field) in [(TCP, DPORT), (TCP, SPORT), (UDP, DPORT), (UDP, SPORT)] {
            table.rule(&[self.has_gossip_port(protocol, field)], jump("outside"));
        }
        if let Some(strict_rules) = self.strict_rules {
            table.rule(&[], goto(strict_rules.outgoing_chain()));
        }
    }

    fn has_gossip_port(&self, protocol: i32, field: Field) -> Vec<u8> {
        [is(L4PROTO, &[protocol as u8]), is(field, &self.port.to_be_bytes())].concat()
    }
}
