//! Finds a new overlay address or subnet that this machine already uses. The admins' VPN may have
//! the guides' subnet.

use ipnet::IpNet;

use super::{Conflict, Proposal, Subject};
use crate::alertmanager::observe::sockets;
use crate::config::network;
use crate::daemon::InService;
use crate::daemon::resolver::dns::name_servers;
use crate::overlay::foreign::{self, Claim};

pub(super) fn real_address(proposal: &Proposal<'_>) -> Option<Conflict> {
    let problem = proposal.in_service.as_ref()?.describe_real_address(proposal.config)?;
    Some(Conflict::error(Subject::RealAddress, problem, InService::REAL_ADDRESS_FIX))
}

pub(super) fn used_subnet(proposal: &Proposal<'_>) -> Option<Conflict> {
    let config = proposal.config;
    let is_outside =
        |address: &IpNet| !config.network.iter().any(|subnet| subnet.contains(address));
    let mut subnets = config.network.clone();
    subnets.extend(network::around(config.single_addresses().filter(is_outside), &[]));
    let known = proposal.in_service.as_ref()?.addresses();
    subnets.retain(|subnet| !known.iter().any(|address| subnet.contains(address)));

    subnets.iter().find_map(|subnet| {
        let usage = describe_use(subnet, &config.interface.name)?;
        Some(Conflict::error(
            Subject::Subnet,
            format!("this machine already uses {subnet}: {usage}"),
            "choose the overlay's addresses from a subnet that your network does not use",
        ))
    })
}

/// Says for what this machine uses a subnet. `interface` is the overlay's.
fn describe_use(subnet: &IpNet, interface: &str) -> Option<String> {
    if let Some(Claim { prefix, is_address, interface }) = foreign::claim_on(subnet, interface) {
        let owner = interface.as_deref().unwrap_or("it");
        return Some(match is_address {
            true => format!("{owner} has the address {}", prefix.addr()),
            false => format!("{owner} has a route to {prefix}"),
        });
    }
    if let Some(server) = name_servers().iter().find(|server| subnet.contains(*server)) {
        return Some(format!("its name server is {server}"));
    }

    // A local address in the subnet is that of a hushwire, since no other interface has one.
    let (local, remote) = sockets::connections()
        .into_iter()
        .find(|(local, remote)| subnet.contains(&remote.ip()) && !subnet.contains(&local.ip()))?;
    Some(format!("its port {} has a connection with {remote}", local.port()))
}
