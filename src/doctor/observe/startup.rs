//! Finds what restarts Alertmanager after a crash or a reboot: its unit, or its container's owner.

use std::collections::BTreeSet;
use std::iter::successors;

use crate::alertmanager::container::owner::{
    STARTED_BY, is_active, owning_unit, show, system_unit,
};
use crate::alertmanager::observe::discover::Process;
use crate::alertmanager::systemd::settings::Settings;
use crate::config::model::Config;
use crate::container::engine::{self, Docker};
use crate::doctor::facts::startup::{Boot, OwnedContainer, Startup, Unit};

/// The wrappers that exit when the Alertmanager that they have started exits.
const WRAPPERS: [&str; 7] = ["hushwire", "sh", "bash", "dash", "sudo", "su", "runuser"];

/// A function that returns the properties of the units with these names.
type Show<'a> = &'a dyn Fn(&[&str]) -> Vec<Settings>;

pub(super) fn inspect(config: &Config, member: Process) -> Startup {
    let found = match member.other_container() {
        Some((engine, id)) => container_startup(config, &id, engine == "podman"),
        None => service_startup(member),
    };
    found.unwrap_or_default()
}

fn service_startup(member: Process) -> Option<Startup> {
    let properties = show(&[&system_unit(member)?]).pop()?;
    let main = Process { pid: properties.value("MainPID")?.parse().ok()? };
    let is_wrapper = |parent: &Process| WRAPPERS.contains(&parent.name().as_str());
    let mut chain = successors(Some(member), |child| child.parent().filter(is_wrapper));

    let unit = describe(&properties, &show)?;
    let restarts = unit.restarts.filter(|_| chain.any(|process| process == main));
    Some(Startup::Service(Unit { restarts, ..unit }))
}

fn container_startup(config: &Config, id: &str, is_podman: bool) -> Option<Startup> {
    let details = Docker::new(&config.docker_socket, engine::LIMIT).ok()?.details(id).ok()??;
    let disabled_docker = if is_podman { None } else { find_disabled_docker(false, &show) };
    let mut container = OwnedContainer { details, unit: None, disabled_docker, is_podman };

    // Skip the slow search for a unit if Docker itself starts the container at boot and restarts
    // it.
    let needs_owner = is_podman
        || container.disabled_docker.is_some()
        || !container.starts_at_boot()
        || !container.restarts();
    if needs_owner && !container.details.is_orchestrated() {
        container.unit = owning_unit(&container.details).and_then(|unit| describe(&unit, &show));
    }
    if container.unit.as_ref().is_some_and(|unit| unit.boot == Boot::Starts) {
        container.disabled_docker =
            container.disabled_docker.and_then(|_| find_disabled_docker(true, &show));
    }
    Some(Startup::Container(Box::new(container)))
}

/// Returns Docker's unit if Docker runs, but would not start at the next boot.
///
/// Docker's socket starts Docker only when a client connects. So the socket counts only with
/// `has_client`, when a unit starts the container at boot.
fn find_disabled_docker(has_client: bool, show: Show<'_>) -> Option<Unit> {
    let is_socket = |unit: &Settings| unit.value("Id").is_some_and(|id| id.ends_with(".socket"));
    let show = |names: &[&str]| {
        let mut units = show(names);
        units.retain(|unit| has_client || !is_socket(unit));
        units
    };
    let docker = show(&["docker.service"]).pop().filter(is_active)?;
    describe(&docker, &show).filter(|unit| unit.boot != Boot::Starts)
}

fn describe(unit: &Settings, show: Show<'_>) -> Option<Unit> {
    let boot = match unit.value("UnitFileState") {
        _ if starts_at_boot(unit, show) => Boot::Starts,
        Some("disabled" | "enabled-runtime" | "linked" | "indirect") => Boot::Disabled,
        _ => Boot::NotInstalled,
    };
    // A unit without a main process has only started the container, and does not notice when the
    // container exits. `Restart=on-abnormal` and `on-abort` are not enough either: they ignore a Go
    // panic, which is an ordinary exit with status 2.
    let restarts = unit.value("MainPID") != Some("0")
        && matches!(unit.value("Restart")?, "always" | "on-failure");
    Some(Unit { name: unit.value("Id")?.to_owned(), boot, restarts: Some(restarts) })
}

/// Returns true if a unit is enabled, or is pulled in by a unit that starts at boot.
fn starts_at_boot(unit: &Settings, show: Show<'_>) -> bool {
    let is_enabled_or_default = |unit: &Settings| {
        unit.value("UnitFileState") == Some("enabled")
            || unit.words("Names").iter().any(|name| name == "default.target")
    };
    if is_enabled_or_default(unit) {
        return true;
    }

    let mut visited = BTreeSet::new();
    let mut names = starters(unit);
    while !names.is_empty() {
        let units = show(&names.iter().map(String::as_str).collect::<Vec<_>>());
        if units.iter().any(is_enabled_or_default) {
            return true;
        }
        visited.extend(names);
        names = units.iter().flat_map(starters).filter(|name| !visited.contains(name)).collect();
    }
    false
}

fn starters(unit: &Settings) -> Vec<String> {
    let mut names: Vec<_> = STARTED_BY.iter().flat_map(|property| unit.words(property)).collect();
    // Ignore the targets of a unit that is enabled only at runtime. Its links to those targets are
    // in /run, which a reboot clears.
    if unit.value("UnitFileState") == Some("enabled-runtime") {
        names.retain(|name| !name.ends_with(".target"));
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn socket_starts_docker_at_boot_only_for_a_client() {
        for (properties, has_client, expected) in [
            ("UnitFileState=enabled", false, false),
            ("UnitFileState=disabled", true, true),
            ("UnitFileState=disabled\nTriggeredBy=docker.socket", false, true),
            ("UnitFileState=disabled\nTriggeredBy=docker.socket", true, false),
            ("UnitFileState=disabled\nRequiredBy=stack.service", false, false),
            ("UnitFileState=disabled\nWantedBy=idle.service", false, true),
        ] {
            let unit = |name: &&str| {
                let rest = match *name {
                    "docker.service" => properties,
                    "idle.service" => "UnitFileState=disabled",
                    _ => "UnitFileState=enabled",
                };
                Settings::parse_properties(&format!(
                    "Id={name}\nActiveState=active\nRestart=always\n{rest}"
                ))
            };
            let found = find_disabled_docker(has_client, &|names| names.iter().map(unit).collect());
            assert_eq!(found.is_some(), expected, "{properties}, {has_client}");
        }
    }

    #[test]
    fn unit_starts_at_boot_if_a_chain_of_units_leads_to_it() {
        let other = |name: &&str| {
            Settings::parse_properties(match *name {
                "multi-user.target" => "UnitFileState=static\nRequiredBy=graphical.target",
                "graphical.target" => "Names=graphical.target default.target",
                "am.socket" => "UnitFileState=enabled",
                _ => "UnitFileState=disabled\nWantedBy=idle.service",
            })
        };
        for (properties, expected) in [
            ("UnitFileState=enabled", true),
            ("UnitFileState=generated\nWantedBy=multi-user.target", true),
            ("UnitFileState=disabled\nTriggeredBy=am.socket", true),
            ("UnitFileState=disabled", false),
            ("UnitFileState=static\nRequiredBy=idle.service", false),
            ("UnitFileState=enabled-runtime\nWantedBy=multi-user.target", false),
        ] {
            let unit = Settings::parse_properties(properties);
            let starts = starts_at_boot(&unit, &|names| names.iter().map(other).collect());
            assert_eq!(starts, expected, "{properties}");
        }
    }
}
