//! Refuses an address, a subnet or a port that is new to the overlay, if this machine already uses
//! it for something else. The admins' VPN may have the guides' subnet and port.
//!
//! `up` tests only the addresses, because a start must not depend on who is logged in.

use std::io::ErrorKind;
use std::path::Path;

use ipnet::IpNet;

use super::Environment;
use crate::alertmanager::observe::{listeners, sockets};
use crate::config::model::Config;
use crate::config::{Errors, network};
use crate::control::uapi::{ClientError, fetch_status};
use crate::daemon::resolver::dns::name_servers;
use crate::daemon::{InService, LastKnownGood};
use crate::overlay::foreign::{self, Claim};
use crate::setup::unit::Unit;
use crate::sys::udp::Udp;

/// Refuses the first conflict of a configuration, which the service will read at `service_path`.
pub(super) fn refuse_conflict(
    config: &Config,
    service_path: &Path,
    environment: &Environment,
) -> Result<(), Errors> {
    let Some(in_service) = in_service(config, service_path, environment) else { return Ok(()) };
    refuse_addresses(config, &in_service)?;
    // An enabled service would take the port from its owner at the next boot.
    if in_service.has_port(config) { Ok(()) } else { refuse_taken_port(config, service_path) }
}

/// Like [`refuse_conflict`], but leaves the port to the running hushwire, which refuses a reload if
/// it cannot bind the port.
pub(super) fn refuse_reload(config: &Config, environment: &Environment) -> Result<(), Errors> {
    let in_service = in_service(config, &config.path, environment);
    in_service.map_or(Ok(()), |in_service| refuse_addresses(config, &in_service))
}

/// Returns what has been in service; `None` if a hushwire runs but has saved no record of that.
fn in_service(
    config: &Config,
    service_path: &Path,
    environment: &Environment,
) -> Option<InService> {
    let status = fetch_status(&config.interface.name);
    let running = status.as_ref().ok().and_then(|status| status.configuration.as_ref());
    let is_running = running.is_some() || matches!(status, Err(ClientError::Silent(..)));
    // The file may be the operator's copy of the one with which hushwire runs.
    let path = running.map_or(service_path, |running| &running.path);
    let last_known_good = LastKnownGood::of(path, environment.state_directory.as_deref());
    Some(InService::read(&last_known_good)).filter(|saved| !is_running || !saved.is_empty())
}

fn refuse_addresses(config: &Config, in_service: &InService) -> Result<(), Errors> {
    in_service.refuse_real_address(config)?;
    refuse_used_subnet(config, in_service)
}

fn refuse_taken_port(config: &Config, service_path: &Path) -> Result<(), Errors> {
    let port = config.interface.listen_port;
    if !Udp::bind(port, 0).is_err_and(|error| error.kind() == ErrorKind::AddrInUse) {
        return Ok(());
    }

    // A service that keeps failing spends its delay between two attempts in `ExecStopPost=`.
    let is_starting = || {
        let state = Unit::find(service_path).map(|unit| unit.active_state());
        matches!(state.as_deref(), Some("activating" | "deactivating"))
    };
    let sockets = listeners::all().into_iter();
    let mut sockets = sockets.filter(|socket| !socket.is_tcp && socket.address.port() == port);
    let owner = match sockets.find_map(|socket| socket.process) {
        // systemd holds the port for a service whose first start keeps failing for another reason.
        // Until its exec, systemd's child is called "(hushwire)".
        Some(process)
            if (process.pid == 1 || process.name().trim_matches(['(', ')']) == "hushwire")
                && is_starting() =>
        {
            return Ok(());
        }
        Some(process) => format!("{} (process {})", process.name(), process.pid),
        None => "the kernel's WireGuard (see `wg show`), or a process of another user".to_owned(),
    };
    Err(Errors::conflict(
        &config.path,
        &format!("UDP port {port} is already in use by {owner}"),
        "change the port in this machine's endpoint, and in listen_port if that is set",
    ))
}

fn refuse_used_subnet(config: &Config, in_service: &InService) -> Result<(), Errors> {
    let is_outside =
        |address: &IpNet| !config.network.iter().any(|subnet| subnet.contains(address));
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
