//! The firewall rules for packets through the interface. They accept the traffic that `[filter]`
//! allows, and its replies.
//!
//! `allowed_ips` can also contain a subnet behind a machine. The hosts in such a subnet may reply
//! but never initiate, so that none of them can join the cluster. Gossip passes only between
//! overlay addresses.
//!
//! ```text
//! chain ask     { oifgroup 9094 update @asked4 { ip daddr . udp dport . udp sport } accept
//!                 accept }
//! chain answer  { oifgroup 9094 accept; ip saddr . udp sport . udp dport @asked4 accept }
//! chain answers { tcp sport 9094 … accept; icmp … accept; udp sport 9094 jump answer; drop }
//! chain host    { ip saddr { every overlay address } return; goto answers }
//! chain to_host { ip daddr { every overlay address } return; jump clear }
//! chain gossip  { ip saddr { networks } jump host; ip daddr { networks } jump to_host
//!                 tcp dport 9094 accept; tcp sport 9094 … accept
//!                 udp sport 9094 udp dport 9094 accept; udp dport 9094 udp length 8 accept
//!                 udp dport 9094 jump ask
//!                 icmp … accept; udp sport 9094 jump answer }
//! chain gossip0 { the same for peers with rules of their own; `gossip` has a goto for
//!                 their addresses }
//! ```

use std::ops::RangeInclusive;
use std::time::Duration;

use libc::{IPPROTO_ICMP as ICMP, IPPROTO_ICMPV6 as ICMP6, IPPROTO_TCP as TCP, IPPROTO_UDP as UDP};

use super::nftables::{
    ACCEPT, CT_DIRECTION, DADDR, DPORT, DROP, Field, ICMP_TYPE, L4PROTO, OIFGROUP, PORTS, RETURN,
    SADDR, SPORT, Table, UDP_LENGTH, goto, is, is_between, is_later_fragment, is_not_initial_syn,
    is_remembered, jump, remember,
};
use super::own_addresses;
use crate::config::Rule;
use crate::net::ip::is_single;
use crate::overlay::Overlay;

/// The name of the sets that remember UDP requests sent through the interface, and how long a reply
/// to such a request is accepted.
const REQUEST_SET: &str = "asked";
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);

const UDP_HEADER_LEN: u16 = 8;

/// Types of ICMP and ICMPv6 messages, each range with its protocol.
type IcmpTypes = [(i32, RangeInclusive<u8>)];
const ECHO_REQUESTS: &IcmpTypes = &[(ICMP, 8..=8), (ICMP6, 128..=128)];
const ECHO_REPLIES: &IcmpTypes = &[(ICMP, 0..=0), (ICMP6, 129..=129)];
/// Destination unreachable, packet too big, time exceeded and parameter problem.
const ICMP_ERRORS: &IcmpTypes = &[(ICMP, 3..=3), (ICMP, 11..=12), (ICMP6, 1..=4)];

/// `Rule::All` as one rule for each protocol. [`allow_replies`] needs this form, because it
/// recognises replies differently for each protocol.
const ALL_TRAFFIC: [Rule; 3] = [Rule::Icmp, Rule::Tcp(1..=u16::MAX), Rule::Udp(1..=u16::MAX)];

/// How the table recognises the reply to a UDP request. Gossip needs no such tracking, because it
/// has the same port at both ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum UdpReplies {
    /// By a dynamic set of recent requests. Linux before 5.4 refuses lookups in such a set.
    Set,
    /// By connection tracking, which costs throughput.
    Conntrack,
    /// Replies are not recognised, and are dropped.
    Dropped,
}

/// Adds the chain `gossip` and its dependencies. The chain `clear` must already exist.
pub(super) fn add_chains(table: &mut Table, overlay: &Overlay, group: &[u8], replies: UdpReplies) {
    add_request_chains(table, group, replies);
    if !overlay.networks.is_empty() {
        add_subnet_chains(table, overlay);
    }

    // `gossip`: accepts all traffic that `[filter]` allows through the tunnel, not only gossip. The
    // caller drops the rest.
    let check_subnets = |table: &mut Table| {
        table.rules_for(SADDR, overlay.networks.iter().copied(), jump("host"));
        table.rules_to(overlay.networks.iter().copied(), jump("to_host"));
    };
    add_chain(table, overlay, "gossip", check_subnets, |table, rules| allow(table, rules, overlay));
}

/// Drops packets to each port that `[filter]` or a peer's own `allow` names.
pub(super) fn drop_named_ports(table: &mut Table, overlay: &Overlay) {
    let of_peers = overlay.exceptions.iter().map(|(_, rules)| rules);
    for rule in overlay.allow.iter().chain(of_peers).flatten() {
        let (protocol, ports) = match rule {
            Rule::Tcp(ports) => (TCP, ports),
            Rule::Udp(ports) => (UDP, ports),
            Rule::All | Rule::Icmp => continue,
        };
        table.rule(&[is(L4PROTO, &[protocol as u8]), is_port_in(DPORT, ports)], DROP);
    }
}

/// Adds the chains that allow only replies from the hosts in a subnet behind a machine.
fn add_subnet_chains(table: &mut Table, overlay: &Overlay) {
    let mut overlay_addresses: Vec<_> = overlay.routes.iter().copied().filter(is_single).collect();
    overlay_addresses.extend(own_addresses(overlay));

    // `answers`: accepts only replies to allowed traffic.
    add_chain(table, overlay, "answers", |_| {}, allow_replies);

    // `host`: a packet from an overlay address returns to the calling chain. A packet from any
    // other host in a subnet goes to `answers`, which accepts only replies.
    table.chain("host", None);
    table.rules_for(SADDR, overlay_addresses.clone(), RETURN);
    table.rule(&[], goto("answers"));

    // `to_host`: a packet to an overlay address returns to the calling chain. A packet to any other
    // host in a subnet is dropped if it is gossip.
    table.chain("to_host", None);
    table.rules_to(overlay_addresses, RETURN);
    table.rule(&[], jump("clear"));
}

/// Adds a chain with the rules of `[filter]`, and a further chain for each group of peers that has
/// rules of its own.
///
/// `add_first_rules` adds the rules at the top of the main chain. `add_rules` turns a list of
/// allowed traffic into firewall rules, and is called once for each chain.
fn add_chain(
    table: &mut Table,
    overlay: &Overlay,
    name: &str,
    add_first_rules: impl Fn(&mut Table),
    add_rules: impl Fn(&mut Table, Option<&[Rule]>),
) {
    let chains: Vec<_> =
        (0..overlay.exceptions.len()).map(|index| format!("{name}{index}")).collect();
    for (chain, (_, allow)) in chains.iter().zip(&overlay.exceptions) {
        table.chain(chain, None);
        add_rules(table, Some(allow));
    }

    table.chain(name, None);
    add_first_rules(table);
    for (chain, (networks, _)) in chains.iter().zip(&overlay.exceptions) {
        for address in [SADDR, DADDR] {
            table.rules_for(address, networks.iter().copied(), goto(chain));
        }
    }
    add_rules(table, overlay.allow.as_deref());
}

/// Adds the chains for UDP packets to and from an allowed port.
///
/// A reply passes only if its request left through the interface: matching the source port alone
/// would let a peer reach any port.
fn add_request_chains(table: &mut Table, group: &[u8], replies: UdpReplies) {
    let is_outgoing = is(OIFGROUP, group);

    // `ask`: accepts a UDP request, and remembers the request if it leaves through the tunnel.
    table.chain("ask", None);
    if replies == UdpReplies::Set {
        table.flow_sets(REQUEST_SET, REPLY_TIMEOUT);
        for is_ipv6 in [false, true] {
            let request = remember(REQUEST_SET, is_ipv6, DADDR, [DPORT, SPORT]);
            table.rule(&[is_outgoing.clone(), request], ACCEPT);
        }
    }
    table.rule(&[], ACCEPT);

    // `answer`: accepts any outgoing UDP reply, and an incoming reply if we have sent its request.
    table.chain("answer", None);
    // An outgoing reply needs no check here: the peer's firewall matches it with the request.
    table.rule(&[is_outgoing], ACCEPT);
    match replies {
        UdpReplies::Set => {
            for is_ipv6 in [false, true] {
                table.rule(&[is_remembered(REQUEST_SET, is_ipv6, SADDR, [SPORT, DPORT])], ACCEPT);
            }
        }
        UdpReplies::Conntrack => table.rule(&[is(CT_DIRECTION, &[1])], ACCEPT),
        UdpReplies::Dropped => {}
    }
}

/// Accepts the packets that these rules allow; `None` allows all.
fn allow(table: &mut Table, rules: Option<&[Rule]>, overlay: &Overlay) {
    let rules = rules.unwrap_or(&[Rule::All]);
    for rule in rules {
        match rule {
            Rule::All => {
                if !overlay.networks.is_empty() {
                    // Remember outgoing UDP requests although all traffic is allowed. A host in a
                    // subnet behind a machine may only reply, and its reply must match a request.
                    allow_udp(table, &(1..=u16::MAX), &overlay.gossip_ports);
                }
                table.rule(&[], ACCEPT);
            }
            Rule::Icmp => allow_icmp(table, ECHO_REQUESTS),
            Rule::Tcp(ports) => {
                table.rule(&[is(L4PROTO, &[TCP as u8]), is_port_in(DPORT, ports)], ACCEPT);
                allow_tcp_replies(table, ports);
            }
            Rule::Udp(ports) => allow_udp(table, ports, &overlay.gossip_ports),
        }
    }

    // Replies come last, so that gossip traverses fewer rules.
    for rule in rules {
        match rule {
            Rule::Icmp => allow_icmp(table, ECHO_REPLIES),
            Rule::Udp(ports) => allow_udp_replies(table, ports),
            Rule::All | Rule::Tcp(_) => {}
        }
    }
    allow_errors_and_fragments(table);
}

/// Accepts replies to the traffic that these rules allow, and drops all other packets.
fn allow_replies(table: &mut Table, rules: Option<&[Rule]>) {
    let rules = rules.filter(|rules| !rules.contains(&Rule::All)).unwrap_or(&ALL_TRAFFIC);
    for rule in rules {
        match rule {
            Rule::All => {}
            Rule::Icmp => allow_icmp(table, ECHO_REPLIES),
            Rule::Tcp(ports) => allow_tcp_replies(table, ports),
            Rule::Udp(ports) => allow_udp_replies(table, ports),
        }
    }

    allow_errors_and_fragments(table);
    table.rule(&[], DROP);
}

fn allow_tcp_replies(table: &mut Table, ports: &RangeInclusive<u16>) {
    let is_reply = [is(L4PROTO, &[TCP as u8]), is_port_in(SPORT, ports), is_not_initial_syn()];
    table.rule(&is_reply, ACCEPT);
}

fn allow_udp(table: &mut Table, ports: &RangeInclusive<u16>, gossip_ports: &[u16]) {
    let udp = is(L4PROTO, &[UDP as u8]);
    // Gossip has the same port at both ends, so its replies need no tracking.
    for port in gossip_ports.iter().filter(|port| ports.contains(port)) {
        let port_pair = [port.to_be_bytes(); 2].concat();
        table.rule(&[udp.clone(), is(PORTS, &port_pair)], ACCEPT);
        // An egress probe is empty, and gets no reply. Each has a new source port, so remembering
        // it would keep changing the ruleset, which configuration management treats as drift.
        let is_empty = is(UDP_LENGTH, &UDP_HEADER_LEN.to_be_bytes());
        table.rule(&[udp.clone(), is(DPORT, &port.to_be_bytes()), is_empty], ACCEPT);
    }
    table.rule(&[udp, is_port_in(DPORT, ports)], jump("ask"));
}

fn allow_udp_replies(table: &mut Table, ports: &RangeInclusive<u16>) {
    table.rule(&[is(L4PROTO, &[UDP as u8]), is_port_in(SPORT, ports)], jump("answer"));
}

/// Accepts ICMP errors, and IPv6 fragments after the first, whatever `[filter]` says. Path MTU
/// discovery needs the ICMP errors.
fn allow_errors_and_fragments(table: &mut Table) {
    allow_icmp(table, ICMP_ERRORS);
    // Accept all IPv6 fragments after the first. They have no ports to check, and cannot be
    // reassembled unless the first fragment passes the rules.
    table.rule(&[is_later_fragment()], ACCEPT);
}

fn allow_icmp(table: &mut Table, types: &IcmpTypes) {
    for (protocol, range) in types {
        let has_type = is_between(ICMP_TYPE, &[*range.start()], &[*range.end()]);
        table.rule(&[is(L4PROTO, &[*protocol as u8]), has_type], ACCEPT);
    }
}

fn is_port_in(field: Field, ports: &RangeInclusive<u16>) -> Vec<u8> {
    is_between(field, &ports.start().to_be_bytes(), &ports.end().to_be_bytes())
}
