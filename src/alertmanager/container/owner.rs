//! Finds the systemd unit that starts a container.

use std::path::{Path, PathBuf};

use crate::alertmanager::observe::discover::{self, Process};
use crate::alertmanager::systemd::settings::Settings;
use crate::container::engine::Details;
use crate::sys::systemd::{is_booted, systemctl};

/// The properties that name the units which start a unit.
pub(crate) const STARTED_BY: [&str; 5] =
    ["WantedBy", "RequiredBy", "UpheldBy", "BoundBy", "TriggeredBy"];
const CONTAINER_CLIENTS: [&str; 4] = ["docker", "docker-compose", "podman", "podman-compose"];

pub(crate) fn is_active(unit: &Settings) -> bool {
    unit.value("ActiveState") == Some("active")
}

/// Returns the properties of the active unit that starts a container.
pub(crate) fn owning_unit(container: &Details) -> Option<Settings> {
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
pub(crate) fn system_unit(process: Process) -> Option<String> {
    process.unit().filter(|name| !name.starts_with("user@"))
}

/// Returns the properties of the units with these names or patterns; none if systemd does not run.
pub(crate) fn show(names: &[&str]) -> Vec<Settings> {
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
}
