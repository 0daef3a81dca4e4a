//! Refuses an address, a subnet or a port that is new to the overlay, if this machine already uses
//! it for something else. The admins' VPN may have the guides' subnet and port.
//!
//! `up` tests only the addresses, because a start must not depend on who is logged in.

use std::path::Path;

use ipnet::IpNet;

use super::Environment;
use crate::alertmanager::observe::sockets;
use crate::config::model::Config;
use crate::config::{Errors, network};
use crate::control::uapi::{ClientError, fetch_status};
use crate::overlay::foreign::{self, Claim};
use crate::process::resolver::dns::name_servers;
use crate::process::{InService, LastKnownGood};

/// Refuses the first conflict of a configuration, which the service will read at `service_path`.
pub(super) fn refuse_conflict(
    config: &Config,
    service_path: &Path,
    environment: &Environment,
) -> Result<(), Errors> {
    // The file may be the operator's copy of the one with which hushwire runs.
    let status = fetch_status(&config.interface.name);
    let running = status.as_ref().ok().and_then(|status| status.configuration.as_ref());
    let is_running = running.is_some() || matches!(status, Err(ClientError::Silent(..)));
    let path = running.map_or(service_path, |running| &running.path);
    let in_service =
        InService::read(&LastKnownGood::of(path, environment.state_directory.as_deref()));
    // A hushwire without a writable state directory is in service, but has no record of it.
    if is_running && in_service.is_empty() {
        return Ok(());
    }

    in_service.refuse_real_address(config)?;
    refuse_used_subnet(config, &in_service)
}

fn refuse_used_subnet(config: &Config, in_service: &InService) -> Result<(), Errors> {
    let is_outside = |address: &IpNet| !config.network.iter().any(|it| it.contains(address));
    let mut subnets = config.network.clone();
    subnets.extend(network::around(config.single_addresses().filter(is_outside), &[]));
    let known = in_service.addresses();
    subnets.retain(|subnet| !known.iter().any(|address| subnet.contains(address)));

    let Some(problem) = describe_used_subnet(&subnets, &config.interface.name) else {
        return Ok(());
    };
    let hint = "choose the overlay's addresses from a subnet that your network does not use";
    Err(Errors::conflict(&config.path, &problem, hint))
}

/// Names one of these subnets that this machine uses, and for what. `interface` is the overlay's.
pub(super) fn describe_used_subnet(subnets: &[IpNet], interface: &str) -> Option<String> {
    subnets.iter().find_map(|subnet| {
        Some(format!("this machine already uses {subnet}: {}", describe_use(subnet, interface)?))
    })
}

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
