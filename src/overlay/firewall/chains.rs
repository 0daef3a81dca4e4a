//! Builds the firewall table of an overlay, without asking the kernel. A chain must be added before
//! a rule jumps to it.
//!
//! ```text
//! # 9094 stands for the interface's group, and for each port of gossip.
//! table inet hushwire_hush0 {
//!   chain beside  { ip daddr { every overlay address } return; accept }
//!   chain clear   { tcp dport 9094 drop; udp dport 9094 drop }
//!   chain enter   { ip daddr { `closed` } jump clear;
//!                   jump beside; jump clear; fib daddr . iif type local accept;
//!                   ip saddr { networks behind this machine } jump onward; drop }
//!   chain onward  { ip daddr { peers } accept }
//!   chain own     { jump clear; fib saddr . oif type local return; drop }
//!   chain exit    { ip saddr { ours } jump own; ip daddr { `closed` } jump unlisted;
//!                   jump beside; jump clear; ip saddr { closed networks } jump home; drop }
//!   chain unlisted { from or to port 9094 drop; ip saddr { closed networks } jump home;
//!                    to a port that [filter] names drop }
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
//!   chain inward  { ip daddr { networks behind this machine } jump gossip
//!                   ip daddr { the same } drop
//!                   tcp dport 9094 reject with tcp reset; drop }
//!   chain outward { ip saddr { ours } drop
//!                   ip saddr { networks behind this machine } jump gossip; drop }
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
    SADDR, SADDR_OF_OIF, SPORT, Table, counter, is, is_not, jump,
};
use super::strict::StrictRules;
use super::{REFUSED_IN, REFUSED_OUT, allowed, fast_start, host_prefix, own_addresses, probe};
use crate::net::ip::is_single;
use crate::overlay::{Overlay, group};

/// Optional kernel features: `CONFIG_NFT_FIB_INET`, `CONFIG_NFT_REJECT_INET`, and dynamic sets or
/// `CONFIG_NFT_CT`.
#[derive(Clone, Copy)]
pub(super) struct Features {
    has_fib: bool,
    can_reject: bool,
    pub(super) udp_replies: UdpReplies,
}

impl Features {
    /// Returns all combinations of features, in the order in which to try them: the best first.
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

/// Returns the table for `overlay`.
///
/// If another interface has an overlay address too, only a `fib` expression can detect that. On a
/// kernel without `fib`, the rules therefore block the address on that interface as well.
pub(super) fn table(
    name: &str,
    overlay: &Overlay,
    interface_addresses: &[IpNet],
    strict_rules: Option<&StrictRules>,
    features: Features,
) -> Table {
    let overlay_networks = overlay_networks(overlay, interface_addresses);
    let builder = Builder {
        overlay,
        interface_addresses,
        features,
        group: group(&overlay.interface).to_ne_bytes(),
        own_addresses: own_addresses(overlay),
        closed_networks: &overlay_networks | &overlay.closed,
        overlay_networks,
    };
    let Builder { group, own_addresses, closed_networks, .. } = &builder;
    let Features { can_reject, udp_replies, .. } = features;

    let mut table = Table::new(name);
    table.counter(REFUSED_IN);
    table.counter(REFUSED_OUT);

    if let Some(&port) = overlay.gossip_ports.first() {
        let egress =
            Egress { port, group, own_addresses, closed_networks, strict_rules, can_reject };
        let has_sets = udp_replies == UdpReplies::Set;
        egress.add_chains(&mut table);
        fast_start::add_chains(&mut table, &egress, has_sets);
    }
    probe::add_chain(
        &mut table,
        closed_networks.iter().filter(|network| is_single(network)).map(IpNet::addr),
    );

    builder.add_other_interface_chains(&mut table);
    allowed::add_chains(&mut table, overlay, group, udp_replies);

    builder.add_incoming_hooks(&mut table);
    builder.add_forward_hook(&mut table);
    builder.add_outgoing_hook(&mut table);
    table
}

/// Returns the addresses and subnets that may be reached only through the interface.
fn overlay_networks(overlay: &Overlay, interface_addresses: &[IpNet]) -> BTreeSet<IpNet> {
    let mut networks: BTreeSet<_> =
        interface_addresses.iter().chain(&overlay.addresses).map(host_prefix).collect();

    // The firewall is installed without our own addresses before the machine's network is up. At
    // that stage, block only the peers' single addresses: a routed subnet may turn out to be a
    // local network.
    let is_up = !overlay.addresses.is_empty();
    networks.extend(overlay.routes.iter().filter(|route| is_up || is_single(route)));
    networks
}

/// The inputs that several chains share.
struct Builder<'a> {
    overlay: &'a Overlay,
    /// The addresses that the interface has now, including any that are no longer declared.
    interface_addresses: &'a [IpNet],
    features: Features,
    /// The interface's group, in the byte order in which a rule compares it.
    group: [u8; 4],
    own_addresses: Vec<IpNet>,
    /// The addresses and subnets that may be reached only through the interface.
    overlay_networks: BTreeSet<IpNet>,
    /// `overlay_networks`, and all other prefixes to which gossip must not leave.
    closed_networks: BTreeSet<IpNet>,
}

impl Builder<'_> {
    /// Adds the chains `enter` and `exit`, which check the packets of all other interfaces.
    ///
    /// These chains drop instead of rejecting, because an ICMP error quotes the rejected packet and
    /// might be sent unencrypted.
    fn add_other_interface_chains(&self, table: &mut Table) {
        let Self { overlay, interface_addresses, own_addresses, closed_networks, .. } = self;
        let has_fib = self.features.has_fib;
        let subnets = || closed_networks.iter().copied().filter(|network| !is_single(network));
        let local = u32::from(libc::RTN_LOCAL).to_ne_bytes();

        // `beside`: accepts a packet whose destination is outside the overlay. A packet for the
        // overlay returns to the calling chain for further checks.
        table.chain("beside", None);
        table.rules_to(self.overlay_networks.iter().copied(), RETURN);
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

        // `enter`: checks a packet that arrives on another interface. A packet for an overlay
        // address passes if it is not gossip and the interface on which it arrived has that address
        // too.
        table.chain("enter", None);
        table.rules_to(overlay.closed.iter().copied(), jump("clear"));
        table.rule(&[], jump("beside"));
        table.rule(&[], jump("clear"));
        if has_fib {
            table.rule(&[is(DADDR_OF_IIF, &local)], ACCEPT);
        }
        // Also pass packets from a subnet behind this machine to a peer. The chain `forward` later
        // checks that these packets are replies.
        table.rules_for(SADDR, self.subnets_behind(), jump("onward"));
        table.rule(&[], DROP);

        // `own`: drops a packet from our overlay address. The packet is exempt if it is not gossip
        // and the outgoing interface has the same address.
        table.chain("own", None);
        table.rule(&[], jump("clear"));
        if has_fib {
            table.rule(&[is(SADDR_OF_OIF, &local)], RETURN);
        }
        table.rule(&[], DROP);

        // `home`: accepts a packet whose source address belongs to the outgoing interface. A local
        // subnet that overlaps the overlay thus stays usable.
        table.chain("home", None);
        if has_fib {
            table.rule(&[is(SADDR_OF_OIF, &local)], ACCEPT);
        }

        // `unlisted`: checks a packet for an address that the overlay has no route to. The site may
        // use that address, so drop only gossip and the ports that `[filter]` names.
        table.chain("unlisted", None);
        table.rule(&[], jump("clear"));
        for port in &overlay.gossip_ports {
            for protocol in [TCP, UDP] {
                table.rule(&[is(L4PROTO, &[protocol as u8]), is(SPORT, &port.to_be_bytes())], DROP);
            }
        }
        table.rules_for(SADDR, subnets(), jump("home"));
        allowed::drop_named_ports(table, overlay);

        // `exit`: checks a packet that leaves by another interface, and drops it if it belongs in
        // the tunnel.
        table.chain("exit", None);
        table.rules_for(
            SADDR,
            interface_addresses.iter().map(host_prefix).chain(own_addresses.clone()),
            jump("own"),
        );
        table.rules_to(overlay.closed.iter().copied(), jump("unlisted"));
        table.rule(&[], jump("beside"));
        table.rule(&[], jump("clear"));
        table.rules_for(SADDR, subnets(), jump("home"));
        table.rule(&[], DROP);
    }

    fn add_incoming_hooks(&self, table: &mut Table) {
        let Self { group, own_addresses, .. } = self;

        // `arrive`: the prerouting hook. Sends packets from other interfaces to `enter`.
        table.chain("arrive", Some(libc::NF_INET_PRE_ROUTING));
        table.rule(&[is_not(IIFGROUP, group), is_not(IIF, LOOPBACK)], jump("enter"));

        // `deliver`: the input hook. From the tunnel, it accepts only the packets that `gossip`
        // accepts. For other interfaces it repeats `enter`, because source routing and NAT can
        // change the destination after `arrive`.
        table.chain("deliver", Some(libc::NF_INET_LOCAL_IN));
        table.rule(&[is_not(IIFGROUP, group), is_not(IIF, LOOPBACK)], jump("enter"));
        table.rule(&[is_not(IIFGROUP, group)], ACCEPT);
        // Peers may reach the overlay addresses and the subnets behind the machine, but no other
        // address of this machine.
        table.rules_to(own_addresses.iter().copied().chain(self.subnets_behind()), jump("gossip"));
        table.rule(&[counter(REFUSED_IN)], DROP);
    }

    fn add_forward_hook(&self, table: &mut Table) {
        let Self { overlay, group, own_addresses, .. } = self;

        // `inward`: forwards from the tunnel only to the subnets behind this machine.
        table.chain("inward", None);
        table.rules_to(self.subnets_behind(), jump("gossip"));
        table.rules_to(self.subnets_behind(), DROP);
        // If a container publishes the gossip port, Docker's NAT also redirects connections to our
        // overlay address, so they end up in this chain. Reset them, because a silent drop would be
        // misdiagnosed as a host firewall.
        if self.features.can_reject {
            for port in &overlay.gossip_ports {
                table.reset(&[is(L4PROTO, &[TCP as u8]), is(DPORT, &port.to_be_bytes())].concat());
            }
        }
        table.rule(&[], DROP);

        // `outward`: forwards into the tunnel only from the subnets behind this machine.
        table.chain("outward", None);
        // Keep neighbours from spoofing this machine's overlay addresses.
        table.rules_for(SADDR, own_addresses.iter().copied(), DROP);
        table.rules_for(SADDR, self.subnets_behind(), jump("gossip"));
        table.rule(&[], DROP);

        // `forward`: the forward hook. Sends packets from the tunnel to `inward`, and packets into
        // the tunnel to `outward`.
        table.chain("forward", Some(libc::NF_INET_FORWARD));
        table.rule(&[is(IIFGROUP, group)], jump("inward"));
        table.rule(&[is(OIFGROUP, group)], jump("outward"));
    }

    fn add_outgoing_hook(&self, table: &mut Table) {
        let group = &self.group;

        // `leave`: the postrouting hook, unrelated to the leave message. Sends packets on other
        // interfaces to `exit`, and packets into the tunnel to `gossip`. The output hook would be
        // too early, because a firewall mark can still reroute a packet after that hook.
        table.chain("leave", Some(libc::NF_INET_POST_ROUTING));
        table.rule(&[is_not(OIFGROUP, group), is_not(OIF, LOOPBACK)], jump("exit"));
        table.rule(&[is_not(OIFGROUP, group)], ACCEPT);
        table.rule(&[], jump("gossip"));
        // Drop multicast without counting it as refused: the kernel sends multicast reports on
        // every interface.
        table.rules_to(multicast(), DROP);
        table.rule(&[counter(REFUSED_OUT)], DROP);
    }

    /// Returns the subnets behind this machine.
    fn subnets_behind(&self) -> impl Iterator<Item = IpNet> {
        self.overlay.behind.iter().copied()
    }
}

fn multicast() -> [IpNet; 2] {
    let v4 = Ipv4Net::new_assert([224, 0, 0, 0].into(), 4);
    let v6 = Ipv6Net::new_assert([0xff00, 0, 0, 0, 0, 0, 0, 0].into(), 8);
    [v4.into(), v6.into()]
}
