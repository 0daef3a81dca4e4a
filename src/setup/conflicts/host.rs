//! Finds what makes a reload fail or degrades a start: the interface's name is taken, its namespace
//! is missing, IPv6 is disabled, or another interface is in the overlay's range.

use std::fs;
use std::io;
use std::path::Path;

use super::{Conflict, Proposal, Subject};
use crate::config::Netns;
use crate::config::model::Config;
use crate::container::engine::{self, Absent};
use crate::daemon::open_network_warnings;
use crate::health::warning::{Kind, Warning};
use crate::overlay::{self, Error};
use crate::sys::namespace::Namespace;

pub(super) fn conflicts(proposal: &Proposal<'_>) -> Vec<Conflict> {
    let config = proposal.config;
    let from_error = |error: Error| Warning::other(error.to_string());

    let mut found = Vec::new();
    found.extend(taken_name(proposal).filter(|error| !is_systemds(error)).map(from_error));
    found.extend(ipv6_error(config).map(from_error));
    found.extend(namespace_conflict(config));

    let mut own_names = vec![config.interface.name.clone()];
    own_names.extend(proposal.daemon.map(|status| status.interface.name.clone()));
    found.extend(open_network_warnings(config, &own_names));
    found.extend(overlaps(config, &own_names));
    found.into_iter().map(|warning| Conflict::warning(Subject::Host, warning)).collect()
}

/// Returns true if systemd holds the TUN, and with it the UDP sockets, between two starts of the
/// service.
pub(super) fn is_held_by_systemd(proposal: &Proposal<'_>) -> bool {
    taken_name(proposal).as_ref().is_some_and(is_systemds)
}

fn taken_name(proposal: &Proposal<'_>) -> Option<Error> {
    let name = &proposal.config.interface.name;
    let is_own = proposal.daemon.is_some_and(|status| status.interface.name == *name);
    if is_own { None } else { overlay::name_conflict(name) }
}

fn is_systemds(taken_name: &Error) -> bool {
    matches!(taken_name, Error::Busy { owner: Some(owner), .. } if owner.command == "systemd")
}

/// Returns a conflict for each address of another interface that lies in the overlay.
fn overlaps(config: &Config, own_names: &[String]) -> Vec<Warning> {
    let others = overlay::addresses_of_others(|interface, group| {
        // Match by interface group too: another process may have renamed our interface, and a
        // rename does not change the group.
        own_names.iter().any(|name| overlay::is_hushwires(name, group) || name == interface)
    });
    others
        .iter()
        .filter_map(|(address, interface)| Warning::overlap(config, *address, interface))
        .collect()
}

/// Returns a conflict if the configured namespace is missing. A permission error is ignored,
/// because the namespace may still exist.
fn namespace_conflict(config: &Config) -> Option<Warning> {
    match config.interface.netns.as_ref()? {
        Netns::At(path) => {
            let error = Namespace::open(path).err()?;
            let is_conclusive = error.kind() != io::ErrorKind::PermissionDenied;
            is_conclusive
                .then(|| Warning::other(Error::Namespace { path: path.clone(), error }.to_string()))
        }
        Netns::Process(number) => engine::find_process(*number).err().map(Warning::other),
        Netns::Container(container) => match engine::find(container, engine::LIMIT) {
            Ok(_) | Err(Absent::Denied(_)) => None,
            Err(absent) => Some(Warning::new(Kind::NoContainer, absent.to_string())),
        },
    }
}

/// Returns an error if the interface would have no address, because IPv6 is disabled.
fn ipv6_error(config: &Config) -> Option<Error> {
    let interface = &config.interface;
    let network = *interface.address.first()?;
    if interface.netns.is_some() || interface.address.iter().any(|own| own.addr().is_ipv4()) {
        return None;
    }

    let read = |interface: &str| {
        let settings = Path::new("/proc/sys/net/ipv6/conf").join(interface);
        fs::read_to_string(settings.join("disable_ipv6"))
    };
    // If the interface does not exist yet, it will inherit the `default` setting.
    let disabled = read(&interface.name).or_else(|_| read("default"));
    let is_enabled = disabled.is_ok_and(|disabled| disabled.trim() == "0");
    (!is_enabled).then(|| Error::Ipv6Disabled { interface: interface.name.clone(), network })
}
