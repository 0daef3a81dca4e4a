//! Manages hushwire's Docker networks through the `docker` command. The package, its systemd units
//! and `doctor` use this.
//!
//! Running `docker` would start a stopped Docker by socket activation, so callers check
//! [`is_running`] first.

use std::io;
use std::path::Path;

use super::handler::ADDRESS_IN_USE;
use crate::sys::command::run;

pub(crate) fn is_running() -> bool {
    run("systemctl", &["--quiet", "is-active", "docker"]).is_ok()
}

/// Returns the networks whose driver is hushwire.
pub(crate) fn networks() -> io::Result<Vec<String>> {
    docker(&["network", "ls", "--filter", "driver=hushwire", "--format", "{{.Name}}"])
}

/// Returns the driver of a network; `None` if there is no such network.
pub(crate) fn driver_of(network: &str) -> Option<String> {
    docker(&["network", "inspect", "--format", "{{.Driver}}", network]).ok()?.pop()
}

/// Returns the state of a container, such as `exited, with exit status 1`.
pub(crate) fn state_of(container: &str) -> io::Result<String> {
    let format = "{{.State.Status}}, with exit status {{.State.ExitCode}}";
    Ok(docker(&["inspect", "--format", format, container])?.concat())
}

/// Returns the containers on a network, including stopped ones.
pub(crate) fn containers_on(network: &str) -> io::Result<Vec<String>> {
    containers(&format!("network={network}"))
}

/// Returns the containers that mount this host path.
pub(crate) fn containers_mounting(path: &Path) -> io::Result<Vec<String>> {
    containers(&format!("volume={}", path.display()))
}

pub(crate) fn remove_network(network: &str) -> io::Result<()> {
    docker(&["network", "rm", network]).map(drop)
}

/// Starts a container if its last start failed and it has a restart policy. A container that was
/// stopped manually has no error, and so stays stopped.
pub(crate) fn start_if_failed(container: &str) -> io::Result<()> {
    let format = "{{.State.Running}}\n{{.HostConfig.RestartPolicy.Name}}\n{{.State.Error}}";
    if let [running, policy, error, ..] = &docker(&["inspect", "--format", format, container])?[..]
        && running == "false"
        && !["", "no"].contains(&policy.as_str())
        // Do not retry a container that the driver refused because another container has the
        // overlay address.
        && !error.contains(ADDRESS_IN_USE)
        && !error.is_empty()
    {
        docker(&["start", container])?;
    }
    Ok(())
}

fn containers(filter: &str) -> io::Result<Vec<String>> {
    docker(&["ps", "--all", "--filter", filter, "--format", "{{.Names}}"])
}

fn docker(arguments: &[&str]) -> io::Result<Vec<String>> {
    Ok(run("timeout", &[&["60", "docker"], arguments].concat())?
        .lines()
        .map(str::to_owned)
        .collect())
}
