//! Inspects a host's containers, and the hushwire service that must enter a container's namespace.
//!
//! It reads the definitions of containers from Docker, and sends no request to a container.

use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::alertmanager::container::{self, AlertmanagerContainer, LAUNCHER};
use crate::alertmanager::observe::discover::Process;
use crate::config::model::Config;
use crate::config::{self, Netns};
use crate::container::engine::{Absent, Details, Docker};
use crate::daemon::parent::netns_capabilities;
use crate::deployment::Deployment;
use crate::doctor::facts::Facts;
use crate::doctor::facts::containers::{Containers, MissingDropIn, Setup, UnusableSocket};
use crate::health::warning::{Kind, Warning};
use crate::setup::unit::{Unit, sandbox};
use crate::text::flag;

/// Total timeout for all requests to Docker.
const DOCKER_TIMEOUT: Duration = Duration::from_secs(4);

/// Inspects the service and the containers. `is_member_missing` is true if the interface or the
/// member's gossip port is missing.
pub(super) fn inspect(facts: &Facts, is_member_missing: bool) -> Containers {
    let mut found = Containers::default();
    let Some(config) = facts.config.as_ref().filter(|_| facts.deployment == Deployment::Host)
    else {
        return found;
    };

    found.missing_drop_in = missing_drop_in(facts, config);
    found.unusable_socket = is_member_missing.then(|| unusable_socket(config)).flatten();
    let has_containers =
        || matches!(config.interface.netns, Some(Netns::Container(_))) || container::is_host();
    if found.unusable_socket.is_some() || !has_containers() {
        return found;
    }

    if let Err(error) = query_docker(config, is_member_missing, &mut found) {
        let shows_conflicts = facts.status().is_some() || found.missing_drop_in.is_none();
        let conflict = Warning::new(Kind::NoContainer, error.to_string());
        let is_reported = shows_conflicts && facts.conflicts.contains(&conflict);
        // A missing Docker socket is normal in a sidecar, and on a host with only podman.
        found.error = (config.docker_socket.exists() && !is_reported).then_some(conflict.text);
    }
    found
}

fn missing_drop_in(facts: &Facts, in_use: &Config) -> Option<MissingDropIn> {
    // Read the file rather than the configuration in use. Without the drop-in, hushwire falls back
    // to a configuration that names no container.
    let path = &in_use.path;
    let shared_config = config::load_for_all(path).ok()?;
    let netns = shared_config
        .interface
        .netns
        .as_ref()
        .filter(|netns| matches!(netns, Netns::Container(_)))?;
    let unit = Unit::find(path)?;

    let lacks = |capabilities: &[String]| netns_capabilities(&shared_config, capabilities).is_err();
    let is_installed = match facts.status().and_then(|status| status.parent.as_ref()) {
        Some(parent) if !lacks(&parent.capabilities) => return None,
        _ if unit.capabilities().is_some_and(|capabilities| lacks(&capabilities)) => false,
        Some(_) => true,
        None => return None,
    };
    Some(MissingDropIn { unit: unit.name, netns: netns.to_string(), is_installed })
}

fn unusable_socket(config: &Config) -> Option<UnusableSocket> {
    let Some(Netns::Container(container)) = &config.interface.netns else { return None };
    let unit = Unit::find(&config.path)?;
    let reason = sandbox::socket_obstacle(&unit, &container.socket)?;
    Some(UnusableSocket { unit: unit.name, path: container.socket.clone(), reason })
}

fn query_docker(
    config: &Config,
    is_member_missing: bool,
    found: &mut Containers,
) -> Result<(), Absent> {
    let docker = Docker::new(&config.docker_socket, DOCKER_TIMEOUT)?;
    let all = container::find_all(&docker)?;

    if found.missing_drop_in.is_none() && config.interface.has_alertmanager {
        found.setup = setup(config, all, &docker, is_member_missing);
    }
    Ok(())
}

fn setup(
    config: &Config,
    all: Vec<AlertmanagerContainer>,
    docker: &Docker<'_>,
    is_member_missing: bool,
) -> Option<Setup> {
    let configured_container = match &config.interface.netns {
        // Ignore an error here, because it is among the conflicts with the machine.
        Some(Netns::Container(container)) => docker.selected(&container.which).ok()?,
        Some(_) => return None,
        None => None,
    };

    let gets_interface = |container: &AlertmanagerContainer| match &configured_container {
        Some(target) => target.id == container.details.id || shares_netns(container, target),
        None => config.interface.netns.is_none() && container.details.is_on_host_network(),
    };
    let running_summary = container::describe_running(&all);
    let any_gets_interface = all.iter().any(gets_interface);
    let prepared = all.into_iter().filter(|container| is_set_up_for_overlay(container, config));
    let prepared = prepared.min_by_key(|container| !gets_interface(container));
    let is_member = prepared.as_ref().is_some_and(gets_interface);

    let working_member = prepared.as_ref().filter(|_| is_member && !is_member_missing);
    Some(Setup {
        example_configuration: working_member
            .and_then(|member| example_configuration(member, docker)),
        prepared,
        is_member,
        any_gets_interface,
        is_member_missing,
        configured_container,
        running_summary,
        lacks_launcher: !Path::new(LAUNCHER).exists(),
    })
}

fn is_set_up_for_overlay(container: &AlertmanagerContainer, config: &Config) -> bool {
    let (_, options) = container.launcher.clone().unwrap_or_default();
    let config_option = flag::value(&options, "--config");
    container.details.should_run()
        && container.is_prepared()
        && !container.has_sidecar()
        && config_option.map_or(config.has_default_name(), |path| Path::new(path) == config.path)
}

/// Returns true if a container's Alertmanager runs in the network namespace of another container.
fn shares_netns(container: &AlertmanagerContainer, other: &Details) -> bool {
    let other = other.pid().map(|pid| Process { pid: pid.cast_unsigned() });
    container.process.zip(other).is_some_and(|(process, other)| process.shares_netns(other))
}

/// Returns the member's configuration file if it is the stock image's unmodified example.
fn example_configuration(member: &AlertmanagerContainer, docker: &Docker<'_>) -> Option<PathBuf> {
    let details = &member.details;
    let is_stock = ["prom/alertmanager", "prometheus/alertmanager"]
        .iter()
        .any(|name| member.image_name().ends_with(name));
    let file = details.resolve(&member.flags.as_ref()?.value("--config.file")?);
    // Docker does not list the configs of a Swarm task among its mounts.
    let is_from_image = is_stock && !details.is_swarm_task() && details.mount_of(&file).is_none();
    (is_from_image && docker.has_changed(details, &file) == Ok(false)).then_some(file)
}
