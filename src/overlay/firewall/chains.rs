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
use super::{REFUSED, allowed, fast_start, own_addresses, probe, single};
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
    let Features { has_fib, can_reject, udp_replies } = features;
    let group = group(&overlay.interface).to_ne_bytes();
    let mut table = Table::new(name);
    REFUSED.iter().for_each(|name| table.counter(name));

    // Packets that do not pass through the interface. They are dropped, not rejected: an error would quote the
    // packet, perhaps unencrypted.
    let ours = own_addresses(overlay);
    let addresses = present.iter().chain(&overlay.addresses).map(single);
    // Until the machine's network is up, it is unknown which of the subnets will be local.
    let is_certain = |route: &&IpNet| !overlay.addresses.is_empty() || is_single(route);
    let others = overlay.routes.iter().filter(is_certain).chain(&overlay.closed).copied();
    let closed: BTreeSet<IpNet> = addresses.chain(others).collect();
    let networks = closed.clone().into_iter().filter(|closed| !is_single(closed));
    let local = u32::from(libc::RTN_LOCAL).to_ne_bytes();
    if let Some(&port) = overlay.gossip_ports.first() {
        let (group, ours, closed) = (&group, &ours, &closed);
        let egress = Egress { port, group, ours, closed, confined, can_reject };
        egress.add_chains(&mut table);
        fast_start::add_chains(&mut table, &egress, udp_replies == UdpReplies::Set);
    }
    probe::add_chain(&mut table, closed.iter().filter(|it| is_single(it)).map(IpNet::addr));
    // `beside`: accepts a packet that is not for the overlay, and so ends the check. Returns for one that is.
    table.chain("beside", None);
    table.rules_to(closed, RETURN);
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
    table.rules_to(overlay.routes.iter().filter(|it| is_single(it)).copied(), ACCEPT);
    // `enter`: checks a packet from another interface. One for the overlay passes only if that interface has its address.
    table.chain("enter", None);
    table.rule(&[], jump("beside"));
    table.rule(&[], jump("clear"));
    if has_fib {
        table.rule(&[is(DADDR_OF_IIF, &local)], ACCEPT);
    }
    // Replies bound for the overlay, which `forward` checks.
    table.rules_for(SADDR, overlay.behind.iter().copied(), jump("onward"));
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
    table.rules_for(SADDR, networks, jump("home"));
    table.rule(&[], DROP);

    // Packets through the interface, in both directions.
    allowed::add_chains(&mut table, overlay, &group, udp_replies);

    // `arrive`: the prerouting hook. Sends packets from other interfaces to `enter`.
    table.chain("arrive", Some(libc::NF_INET_PRE_ROUTING));
    table.rule(&[is_not(IIFGROUP, &group), is_not(IIF, LOOPBACK)], jump("enter"));

    // `deliver`: the input hook. Repeats `enter`, and lets in from the tunnel only what `gossip` accepts.
    // Source routing and NAT change the destination after `arrive`.
    table.chain("deliver", Some(libc::NF_INET_LOCAL_IN));
    table.rule(&[is_not(IIFGROUP, &group), is_not(IIF, LOOPBACK)], jump("enter"));
    table.rule(&[is_not(IIFGROUP, &group)], ACCEPT);
    // Peers may reach the overlay addresses and the subnets behind the machine, but none of its other addresses.
    let behind = || overlay.behind.iter().copied();
    table.rules_to(ours.into_iter().chain(behind()), jump("gossip"));
    table.rule(&[counter(REFUSED[0])], DROP);

    // `inward`: forwards from the tunnel only to the subnets behind this machine.
    table.chain("inward", None);
    table.rules_to(behind(), jump("gossip"));
    table.rules_to(behind(), DROP);
    // Docker forwards a published port from every address, also from ours. Silence would look like a host firewall.
    for port in overlay.gossip_ports.iter().filter(|_| can_reject) {
        table.reset(&[is(L4PROTO, &[TCP as u8]), is(DPORT, &port.to_be_bytes())].concat());
    }
    table.rule(&[], DROP);
    // `outward`: forwards into the tunnel only from those subnets.
    table.chain("outward", None);
    // Keep neighbours from spoofing this machine's overlay addresses.
    table.rules_for(SADDR, own_addresses(overlay), DROP);
    table.rules_for(SADDR, behind(), jump("gossip"));
    table.rule(&[], DROP);
    // `forward`: the forward hook. Chooses one of the two by the direction.
    table.chain("forward", Some(libc::NF_INET_FORWARD));
    table.rule(&[is(IIFGROUP, &group)], jump("inward"));
    table.rule(&[is(OIFGROUP, &group)], jump("outward"));

    // `leave`: the postrouting hook, unrelated to the leave message. Applies `exit` to other interfaces, `gossip` to ours.
    // Not in the `output` hook: after it, a mark can still choose another interface.
    table.chain("leave", Some(libc::NF_INET_POST_ROUTING));
    table.rule(&[is_not(OIFGROUP, &group), is_not(OIF, LOOPBACK)], jump("exit"));
    table.rule(&[is_not(OIFGROUP, &group)], ACCEPT);
    table.rule(&[], jump("gossip"));
    // The kernel sends multicast reports on every interface: not worth counting.
    table.rules_to(multicast(), DROP);
    table.rule(&[counter(REFUSED[1])], DROP);
    table
}

fn multicast() -> [IpNet; 2] {
    let v4 = Ipv4Net::new_assert([224, 0, 0, 0].into(), 4);
    let v6 = Ipv6Net::new_assert([0xff00, 0, 0, 0, 0, 0, 0, 0].into(), 8);
    [v4.into(), v6.into()]
}
