//! The findings and fixes for a member that runs in a container.
//!
//! Other containers may belong to other teams. This module sends them no request, and never takes
//! one for the member.

use std::io;
use std::path::Path;

use super::facts::Facts;
use super::finding::Check;
use crate::alertmanager::install::attach;
use crate::alertmanager::live_cluster;
use crate::alertmanager::observe::discover::{self, Process};
use crate::cause::Cause;
use crate::config::Netns;
use crate::config::netns::{Selector, is_podman};
use crate::container::driver::{SOCKET, client as docker};
use crate::container::overlay_netns::OverlayNetns;
use crate::health::state::DaemonState;
use crate::health::status::InterfaceStatus;
use crate::health::warning::{DOCKER_MIGRATION_PAGE, Kind};
use crate::text::shell;

/// The name that the guide gives to the driver's network.
const NETWORK: &str = "gossip";

/// Returns how to put the member on the overlay; `None` unless it runs in a container, or should.
pub(super) fn launcher_fix(interface: &InterfaceStatus, netns: &OverlayNetns) -> Option<String> {
    let beside_interface =
        || Vec::from_iter(discover::alertmanagers().filter(Process::is_in_this_namespace));
    // If the namespace cannot be entered, no process is found, and the advice is generic.
    let processes = netns.inside(beside_interface).unwrap_or_default();

    let is_in_container = match (&interface.netns, netns) {
        (Some(netns), _) => netns.starts_with("docker:"),
        // On the host network, only Alertmanager's process shows whether it runs in a container.
        (None, OverlayNetns::Own) => {
            !attach::possible_members().is_empty()
                && processes.iter().all(|process| process.other_container().is_some())
        }
        (None, _) => is_driver(interface),
    };
    is_in_container.then(|| fix_in_container(interface, &processes))
}

/// Returns the fix for a container that runs these Alertmanagers, if any.
fn fix_in_container(interface: &InterfaceStatus, processes: &[Process]) -> String {
    if let Some(fix) = attach::explain_wrapper(processes) {
        return fix;
    }

    if processes.iter().any(|process| process.launch_mode().is_none()) {
        let mut fix = format!("its container lacks the launcher: {}", redeploy());
        if !is_driver(interface) {
            let target = interface.netns.as_deref().unwrap_or("docker:NAME");
            fix += &format!(". `hushwire attach {}` prints the lines", shell::quote(target));
        }
        return fix;
    }

    match processes.iter().find_map(Process::container) {
        Some((engine, id)) => format!(
            "run `{engine} restart {id:.12}`, and the launcher gives it the present addresses"
        ),
        None => format!(
            "read the container's log, as with `docker logs`. If it lacks the launcher, {}",
            redeploy()
        ),
    }
}

fn redeploy() -> String {
    format!(
        "put `hushwire exec` into the Compose file, play or script that creates the container, and deploy that \
         again; see {DOCKER_MIGRATION_PAGE}"
    )
}

pub(super) fn is_driver(interface: &InterfaceStatus) -> bool {
    interface.netns.is_none() && Path::new(SOCKET).exists()
}

/// Returns the Alertmanagers that gossip outside the overlay, while no container has the interface.
///
/// `unpublish` is the fix for an open port, if the container that publishes it is known.
pub(super) fn check_detached(
    facts: &Facts,
    status: &DaemonState,
    unpublish: Option<&str>,
) -> Vec<Check> {
    let expects_container = status.interface.netns.is_some() || is_driver(&status.interface);
    let Some(config) = &facts.config else { return Vec::new() };
    if !expects_container || status.interface.attached || !config.interface.has_alertmanager {
        return Vec::new();
    }

    let port = config.gossip_port();
    let mut checks = Vec::new();
    if status.warnings.iter().any(|warning| matches!(warning.kind, Kind::Outside(_))) {
        let detail = format!(
            "port {port} is open on this host, outside the overlay, where gossip is in plaintext"
        );
        let fix = format!(
            "`docker ps --filter publish={port}` shows its container. If that is the member, {}",
            redeploy()
        );
        checks
            .push(Check::failed_here(Cause::OpenPort, &detail).with_fix(unpublish.unwrap_or(&fix)));
    }

    for process in live_cluster::processes() {
        if let Some((_, id)) = process.other_container()
            && process.launch_mode().is_none()
            && process.flags().gossip_port().is_some()
        {
            checks.push(Check::note(format!(
                "container {id:.12} runs an Alertmanager outside the overlay, without the launcher; it may be \
                 another cluster's"
            )));
        }
    }
    checks
}

/// Returns the fix for an interface that has no container; `None` if no container is expected.
pub(super) fn detached_fix(facts: &Facts, interface: &InterfaceStatus) -> Option<String> {
    if is_driver(interface) {
        return Some(
            driver_fix()
                .unwrap_or_else(|error| format!("cannot ask Docker for the reason: {error}")),
        );
    }

    let Netns::Container(container) = facts.config.as_ref()?.interface.netns.as_ref()? else {
        return None;
    };
    let engine = if is_podman(&container.socket) { "podman" } else { "docker" };
    let start = match (&container.which, container.which.compose_service()) {
        (_, Some((_, service))) => format!("compose up --detach --no-deps {service}"),
        (Selector::Name(name), None) => format!("start {name}"),
        (Selector::Label(_), None) => "start NAME".to_owned(),
    };
    Some(format!(
        "the interface returns once that is fixed. If `{engine} ps --all` shows the container as stopped, run \
         `{engine} {start}`; if it is gone, deploy it again"
    ))
}

/// Asks Docker why no container is on a network of the driver.
fn driver_fix() -> io::Result<String> {
    if !docker::is_running() {
        return Ok("Docker is stopped: run `systemctl start docker`".to_owned());
    }
    let networks = docker::networks()?;
    for network in &networks {
        if let Some(container) = docker::containers_on(network)?.first() {
            let state = docker::state_of(container)?;
            return Ok(format!(
                "container {container} is {state}: read `docker logs {container}`, and fix or start it"
            ));
        }
    }

    let create = format!("    docker network create -d hushwire --ipam-driver hushwire {NETWORK}");
    Ok(match (networks.first(), docker::driver_of(NETWORK)) {
        (Some(network), _) => format!(
            "no container is on the network {network}: add it to the file that creates Alertmanager's container, \
             and deploy that again"
        ),
        (None, Some(driver)) => format!(
            "the network {NETWORK} has the driver {driver}, not hushwire. Stop its container, replace the network, \
             and recreate the container:\n    docker network rm {NETWORK}\n{create}"
        ),
        (None, None) => format!(
            "Docker has no network of hushwire, as after a prune. Create it, unless Compose does, and recreate the \
             container:\n{create}"
        ),
    })
}
