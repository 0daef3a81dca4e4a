//! Finds what restarts Alertmanager after a crash or a reboot: its unit, or its container's owner.

use std::collections::BTreeSet;
use std::iter::successors;
use std::path::{Path, PathBuf};

use crate::alertmanager::observe::discover::{self, Process};
use crate::alertmanager::systemd::settings::Settings;
use crate::config::model::Config;
use crate::container::engine::{self, Details, Docker};
use crate::doctor::facts::startup::{Boot, OwnedContainer, Startup, Unit};
use crate::sys::systemd::{is_booted, systemctl};

/// The properties that name the units which start a unit.
const STARTED_BY: [&str; 5] = ["WantedBy", "RequiredBy", "UpheldBy", "BoundBy", "TriggeredBy"];
/// The wrappers that exit when the Alertmanager that they have started exits.
const WRAPPERS: [&str; 7] = ["hushwire", "sh", "bash", "dash", "sudo", "su", "runuser"];
const CONTAINER_CLIENTS: [&str; 4] = ["docker", "docker-compose", "podman", "podman-compose"];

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

fn is_active(unit: &Settings) -> bool {
    unit.value("ActiveState") == Some("active")
}

/// Returns the properties of the active unit that starts a container.
fn owning_unit(container: &Details) -> Option<Settings> {
    if let Some(unit) =
        container.podman_unit().and_then(|name| show(&[name]).pop()).filter(is_active)
    {
        return Some(unit);
    }

    // Look for a Docker or podman client that stays attached to the container, and take the
    // client's unit. This works even if the unit runs the client through a script.
    let is_client = |process: &Process| {
        let command: Vec<_> =
            process.command().iter().map(|word| word.to_string_lossy().into_owned()).collect();
        starts_container(&command.join(" "), process.absolute(Path::new("")).as_deref(), container)
    };
    let client_unit = discover::processes().filter(is_client).find_map(system_unit);
    if let Some(name) = client_unit {
        return show(&[&name]).pop();
    }

    show(&["*.service"]).into_iter().filter(is_active).find(|unit| {
        let directory = unit
            .value("WorkingDirectory")
            .map(|path| PathBuf::from(path.trim_start_matches(['-', '!'])));
        unit.values("ExecStart").any(|line| starts_container(line, directory.as_deref(), container))
    })
}

/// Returns true if a command line, run in a directory, starts this container.
fn starts_container(line: &str, directory: Option<&Path>, container: &Details) -> bool {
    let words: Vec<_> = line.split([' ', '=', '"', '\'']).collect();
    let has = |wanted: &str| words.contains(&wanted);
    if !words
        .iter()
        .any(|word| CONTAINER_CLIENTS.contains(&word.rsplit('/').next().unwrap_or_default()))
    {
        return false;
    }

    let is_named = has(container.name()) || has("run") && has(&container.config.image);
    let is_in_project = container.compose_directory().is_some_and(|project| {
        directory == Some(project) || words.iter().any(|word| Path::new(word).starts_with(project))
    });
    is_named && (has("run") || has("start")) || is_in_project && (has("up") || has("start"))
}

/// Returns the unit of a process, unless that is a user's service manager.
fn system_unit(process: Process) -> Option<String> {
    process.unit().filter(|name| !name.starts_with("user@"))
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

/// Returns the properties of the units with these names or patterns; none if systemd does not run.
fn show(names: &[&str]) -> Vec<Settings> {
    let properties = format!(
        "--property=Id,Names,ActiveState,UnitFileState,Restart,MainPID,ExecStart,WorkingDirectory,{}",
        STARTED_BY.join(",")
    );
    let shown =
        is_booted().then(|| systemctl(&[&["show", &properties, "--"], names].concat()).ok());
    shown
        .flatten()
        .iter()
        .flat_map(|text| text.split("\n\n"))
        .map(Settings::parse_properties)
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn command_starts_only_the_container_that_it_names() {
        let container = serde_json::from_value(json!({
            "Name": "/am",
            "Config": {"Image": "prom/am:v1", "Labels": {"com.docker.compose.project.working_dir": "/srv/am"}},
        }))
        .unwrap();
        for (line, directory, expected) in [
            ("/usr/bin/docker run --rm --name=am other", "/", true),
            ("docker run --rm prom/am:v1", "/", true),
            ("{ path=/usr/bin/podman ; argv[]=/usr/bin/podman start -a am ; }", "/", true),
            ("docker compose up --detach", "/srv/am/", true),
            ("python3 /usr/bin/docker-compose -f /srv/am/compose.yml up", "/", true),
            ("docker compose up", "/srv/amx", false),
            ("docker compose logs", "/srv/am", false),
            ("docker logs -f am", "/", false),
            ("docker run --name am2 other", "/", false),
            ("backup run am", "/srv/am", false),
        ] {
            assert_eq!(
                starts_container(line, Some(Path::new(directory)), &container),
                expected,
                "{line}"
            );
        }
    }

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
