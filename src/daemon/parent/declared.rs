//! Derives the declared overlay from a configuration and the other interfaces of the host.

use std::cell::LazyCell;
use std::collections::BTreeSet;

use ipnet::IpNet;

use crate::config::model::Config;
use crate::config::{Mtu, Peer, Rule, UsedAddress};
use crate::net::ip::is_single;
use crate::overlay::{self, Overlay};
use crate::sys::tun::Tun;

/// The MTU before the paths to the peers are known. It fits a path of 1500 bytes over IPv6.
const INITIAL_MTU: u16 = 1420;

/// Returns the overlay of a configuration. `mtu` is the interface MTU that fits the paths to the
/// peers, if it is known.
pub(crate) fn declared(config: &Config, mtu: Option<u16>) -> Overlay {
    Overlay {
        interface: config.interface.name.clone(),
        mtu: match config.interface.mtu {
            Mtu::Fixed(mtu) => mtu,
            Mtu::Auto => mtu.unwrap_or(INITIAL_MTU),
        },
        addresses: config.interface.address.iter().copied().collect(),
        routes: routes(config).collect(),
        closed: BTreeSet::new(),
        behind: config.interface.behind.iter().copied().collect(),
        networks: {
            let behind = config.interface.behind.iter().copied();
            behind.chain(config.peers.iter().flat_map(Peer::networks)).collect()
        },
        gossip_ports: config.gossip.ports.clone(),
        allow: config.filter.clone(),
        exceptions: exceptions(config),
    }
}

/// Returns the routes of a configuration, except to subnets in which another interface has an
/// address.
///
/// A route to such a subnet would cut the host off from that subnet. A route to a single address
/// (/32 or /128) is always kept.
pub(super) fn usable_routes(config: &Config, tun: Option<&Tun>) -> BTreeSet<IpNet> {
    let foreign = LazyCell::new(|| foreign_addresses(config, tun, |_, _| true));
    routes(config)
        .filter(|route| {
            is_single(route) || !foreign.iter().any(|(address, _)| route.contains(address))
        })
        .collect()
}

/// Returns the addresses of other interfaces that overlap with the configuration's addresses or
/// routes. `include` selects the interfaces to consider, by name and group.
pub(super) fn foreign_addresses(
    config: &Config,
    tun: Option<&Tun>,
    include: impl Fn(&str, u32) -> bool,
) -> Vec<UsedAddress> {
    // Exclude our own interface by its current name too, because another program may have renamed
    // it. The lookup fails for a deleted interface, which has no address to exclude.
    let current = tun.and_then(|tun| Tun::present_name(tun).ok());
    let networks: Vec<_> = routes(config).chain(config.interface.address.iter().copied()).collect();

    overlay::addresses_of_others_in(&networks, |other, group| {
        other == config.interface.name
            || Some(other) == current.as_deref()
            || !include(other, group)
    })
}

fn routes(config: &Config) -> impl Iterator<Item = IpNet> {
    config.peers.iter().flat_map(|peer| &peer.allowed_ips).map(IpNet::trunc)
}

/// Returns the allowed IPs of the peers that have their own `allow` rules, grouped by those rules.
fn exceptions(config: &Config) -> Vec<(BTreeSet<IpNet>, Vec<Rule>)> {
    let mut exceptions: Vec<(BTreeSet<IpNet>, Vec<Rule>)> = Vec::new();
    for peer in &config.peers {
        let Some(allow) = &peer.allow else { continue };
        match exceptions.iter_mut().find(|(_, rules)| rules == allow) {
            Some((networks, _)) => networks.extend(&peer.allowed_ips),
            None => exceptions.push((peer.allowed_ips.iter().copied().collect(), allow.clone())),
        }
    }
    exceptions
}
