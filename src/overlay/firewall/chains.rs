//! Builds the firewall table of an overlay, without asking the kernel. A chain must be added before a rule jumps to it.
//!
//! ```text
//! table inet hushwire_hush0 {          # 9094 stands for the interface's group, and for each port of gossip
//!   chain beside  { ip daddr { every overlay address and `closed` } return; accept }
//!   chain clear   { tcp dport 9094 drop; udp dport 9094 drop }
//!   chain enter   { jump beside; jump clear; fib daddr . iif type local accept;
//!                   ip saddr { networks behind this machine } jump onward; drop }
//!   chain onward  { ip daddr { peers } accept }
//!   chain own     { jump clear; fib saddr . oif type local return; drop }
//!   chain exit    { ip saddr { ours } jump own; jump beside; jump clear;
//!                   ip saddr { closed networks } jump home; drop }
//!   chain home    { fib saddr . oif type local accept }
//!   chain gossip  { see `allowed.rs` }
//!   chain send    { see `egress.rs` }
//!   chain dial    { see `fast_start.rs` }
//!   chain receive { see `strict.rs` }
//!   chain probe   { see `probe.rs` }
//!   chain arrive  { hook prerouting;   iifgroup != 9094 iif != "lo" jump enter }
//!   chain deliver { hook input;        iifgroup != 9094 iif != "lo" jump enter
//!                                      iifgroup != 9094 accept
//!                                      ip daddr { ours } jump gossip
//!                                      counter name refused_in drop }
//!   chain inward  { ip daddr { networks behind this machine } jump gossip; ip daddr { the same } drop
//!                   tcp dport 9094 reject with tcp reset; drop }
//!   chain outward { ip saddr { ours } drop; ip saddr { networks behind this machine } jump gossip; drop }
//!   chain forward { hook forward;      iifgroup 9094 jump inward; oifgroup 9094 jump outward }
//!   chain leave   { hook postrouting;  oifgroup != 9094 oif != "lo" jump exit
//!                                      oifgroup != 9094 accept
//!                                      jump gossip
//!                                      counter name refused_out drop }
//! }
//! ```

use std::collections::BTreeSet;

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use libc::{IPPROTO_TCP as TCP, IPPROTO_UDP as UDP};

use super::allowed::UdpReplies;
use super::egress::Egress;
use super::nftables::{
    ACCEPT, DADDR_OF_IIF, DPORT, DROP, IIF, IIFGROUP, L4PROTO, LOOPBACK, OIF, OIFGROUP, RETURN,
    SADDR, SADDR_OF_OIF, Table, counter, is, is_not, jump,
};
use super::strict::Confined;
use super::{REFUSED_IN, REFUSED_OUT, allowed, fast_start, own_addresses, probe, single};
use crate::net::ip::is_single;
use crate::overlay::{Overlay, group};

/// Optional kernel features: `CONFIG_NFT_FIB_INET`, `CONFIG_NFT_REJECT_INET`, and dynamic sets or `CONFIG_NFT_CT`.
#[derive(Clone, Copy)]
pub(super) struct Features {
    has_fib: bool,
    can_reject: bool,
    pub(super) udp_replies: UdpReplies,
}

impl Features {
    /// Returns all combinations, the best first.
    pub(super) fn all() -> impl Iterator<Item = Self> {
        let expressions = [(true, true), (false, true), (true, false), (false, false)];
        expressions.into_iter().flat_map(|(has_fib, can_reject)| {
            [UdpReplies::Set, UdpReplies::Conntrack, UdpReplies::Dropped].map(|udp_replies| Self {
                has_fib,
                can_reject,
                udp_replies,
            })
        })
    }
}

/// Returns the table for `overlay`. Without `fib` expressions, it also blocks addresses that another interface has.
pub(super) fn table(
    name: &str,
    overlay: &Overlay,
    present: &[IpNet],
    confined: Option<&Confined>,
    features: Features,
) -> Table {
    let builder = Builder {
        overlay,
        present,
        features,
        group: group(&overlay.interface).to_ne_bytes(),
        ours: own_addresses(overlay),
        closed: closed_networks(overlay, present),
    };
    let Builder { group, ours, closed, .. } = &builder;
    let Features { can_reject, udp_replies, .. } = features;

    let mut table = Table::new(name);
    table.counter(REFUSED_IN);
    table.counter(REFUSED_OUT);

    if let Some(&port) = overlay.gossip_ports.first() {
        let egress = Egress { port, group, ours, closed, confined, can_reject };
        let has_sets = udp_replies == UdpReplies::Set;
        egress.add_chains(&mut table);
        fast_start::add_chains(&mut table, &egress, has_sets);
    }
    probe::add_chain(
        &mut table,
        closed.iter().filter(|network| is_single(network)).map(IpNet::addr),
    );

    builder.add_checks_of_other_interfaces(&mut table);
    allowed::add_chains(&mut table, overlay, group, udp_replies);

    builder.add_incoming_hooks(&mut table);
    builder.add_forward_hook(&mut table);
    builder.add_outgoing_hook(&mut table);
    table
}

/// Returns the addresses and subnets that may be reached only through the interface.
fn closed_networks(overlay: &Overlay, present: &[IpNet]) -> BTreeSet<IpNet> {
    let mut closed = overlay.closed.clone();
    closed.extend(present.iter().chain(&overlay.addresses).map(single));

    // Until the machine's network is up, it is unknown which of the subnets will be local.
    let is_up = !overlay.addresses.is_empty();
    closed.extend(overlay.routes.iter().filter(|route| is_up || is_single(route)));
    closed
}

/// The inputs that several chains share.
struct Builder<'a> {
    overlay: &'a Overlay,
    /// The addresses that the interface has now, including former ones.
    present: &'a [IpNet],
    features: Features,
    /// The interface's group, as a rule compares it.
    group: [u8; 4],
    ours: Vec<IpNet>,
    closed: BTreeSet<IpNet>,
}

impl Builder<'_> {
    /// Adds `enter` and `exit`. They drop instead of rejecting: an error would quote the packet, perhaps unencrypted.
    fn add_checks_of_other_interfaces(&self, table: &mut Table) {
        let Self { overlay, present, ours, closed, .. } = self;
        let has_fib = self.features.has_fib;
        let local = u32::from(libc::RTN_LOCAL).to_ne_bytes();

        // `beside`: accepts a packet that is not for the overlay, and so ends the check. Returns for one that is.
        table.chain("beside", None);
        table.rules_to(closed.iter().copied(), RETURN);
        table.rule(&[], ACCEPT);

        // `clear`: drops gossip that would travel in plaintext ("in the clear").
        table.chain("clear", None);
        for port in &overlay.gossip_ports {
            for protocol in [TCP, UDP] {
                let port = is(DPORT, &port.to_be_bytes());
                table.rule(&[is(L4PROTO, &[protocol as u8]), port], DROP);
            }
        }

        // `onward`: accepts a packet for a peer, which this machine forwards into the tunnel.
        table.chain("onward", None);
        table.rules_to(overlay.routes.iter().copied().filter(is_single), ACCEPT);

        // `enter`: checks a packet from another interface. One for the overlay passes only if that interface has its address.
        table.chain("enter", None);
        table.rule(&[], jump("beside"));
        table.rule(&[], jump("clear"));
        if has_fib {
            table.rule(&[is(DADDR_OF_IIF, &local)], ACCEPT);
        }
        // Replies bound for the overlay, which `forward` checks.
        table.rules_for(SADDR, self.behind(), jump("onward"));
        table.rule(&[], DROP);

        // `own`: drops a packet from our overlay address, unless it is no gossip and its interface has that address too.
        table.chain("own", None);
        table.rule(&[], jump("clear"));
        if has_fib {
            table.rule(&[is(SADDR_OF_OIF, &local)], RETURN);
        }
        table.rule(&[], DROP);

        // `home`: accepts a packet whose source is an address of its interface, in a subnet that overlaps the overlay.
        table.chain("home", None);
        if has_fib {
            table.rule(&[is(SADDR_OF_OIF, &local)], ACCEPT);
        }

        // `exit`: checks a packet that leaves by another interface, and drops it if it belongs in the tunnel.
        table.chain("exit", None);
        table.rules_for(SADDR, present.iter().map(single).chain(ours.clone()), jump("own"));
        table.rule(&[], jump("beside"));
        table.rule(&[], jump("clear"));
        let subnets = closed.iter().filter(|network| !is_single(network));
        table.rules_for(SADDR, subnets.copied(), jump("home"));
        table.rule(&[], DROP);
    }

    fn add_incoming_hooks(&self, table: &mut Table) {
        let Self { group, ours, .. } = self;

        // `arrive`: the prerouting hook. Sends packets from other interfaces to `enter`.
        table.chain("arrive", Some(libc::NF_INET_PRE_ROUTING));
        table.rule(&[is_not(IIFGROUP, group), is_not(IIF, LOOPBACK)], jump("enter"));

        // `deliver`: the input hook. Repeats `enter`, and lets in from the tunnel only what `gossip` accepts.
        // Source routing and NAT change the destination after `arrive`.
        table.chain("deliver", Some(libc::NF_INET_LOCAL_IN));
        table.rule(&[is_not(IIFGROUP, group), is_not(IIF, LOOPBACK)], jump("enter"));
        table.rule(&[is_not(IIFGROUP, group)], ACCEPT);
        // Peers may reach the overlay addresses and the subnets behind the machine, but none of its other addresses.
        table.rules_to(ours.iter().copied().chain(self.behind()), jump("gossip"));
        table.rule(&[counter(REFUSED_IN)], DROP);
    }

    fn add_forward_hook(&self, table: &mut Table) {
        let Self { overlay, group, ours, .. } = self;

        // `inward`: forwards from the tunnel only to the subnets behind this machine.
        table.chain("inward", None);
        table.rules_to(self.behind(), jump("gossip"));
        table.rules_to(self.behind(), DROP);
        // Docker forwards a published port from every address, also from ours. Silence would look like a host firewall.
        if self.features.can_reject {
            for port in &overlay.gossip_ports {
                table.reset(&[is(L4PROTO, &[TCP as u8]), is(DPORT, &port.to_be_bytes())].concat());
            }
        }
        table.rule(&[], DROP);

        // `outward`: forwards into the tunnel only from those subnets.
        table.chain("outward", None);
        // Keep neighbours from spoofing this machine's overlay addresses.
        table.rules_for(SADDR, ours.iter().copied(), DROP);
        table.rules_for(SADDR, self.behind(), jump("gossip"));
        table.rule(&[], DROP);

        // `forward`: the forward hook. Chooses one of the two by the direction.
        table.chain("forward", Some(libc::NF_INET_FORWARD));
        table.rule(&[is(IIFGROUP, group)], jump("inward"));
        table.rule(&[is(OIFGROUP, group)], jump("outward"));
    }

    fn add_outgoing_hook(&self, table: &mut Table) {
        let group = &self.group;

        // `leave`: the postrouting hook, unrelated to the leave message. Applies `exit` to other interfaces, `gossip` to ours.
        // Not in the `output` hook: after it, a mark can still choose another interface.
        table.chain("leave", Some(libc::NF_INET_POST_ROUTING));
        table.rule(&[is_not(OIFGROUP, group), is_not(OIF, LOOPBACK)], jump("exit"));
        table.rule(&[is_not(OIFGROUP, group)], ACCEPT);
        table.rule(&[], jump("gossip"));
        // The kernel sends multicast reports on every interface: not worth counting.
        table.rules_to(multicast(), DROP);
        table.rule(&[counter(REFUSED_OUT)], DROP);
    }

    /// Returns the subnets behind this machine.
    fn behind(&self) -> impl Iterator<Item = IpNet> {
        self.overlay.behind.iter().copied()
    }
}

fn multicast() -> [IpNet; 2] {
    let v4 = Ipv4Net::new_assert([224, 0, 0, 0].into(), 4);
    let v6 = Ipv6Net::new_assert([0xff00, 0, 0, 0, 0, 0, 0, 0].into(), 8);
    [v4.into(), v6.into()]
}
