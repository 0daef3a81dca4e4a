//! The checks of `hushwire run … --version`, which find out whether the tunnel would start.
//!
//! They may run alongside the live member, with its key and its volumes. So they write no file,
//! bind no port and send no packet.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use clap::Args;
use rustix::fs::{Access, access};
use rustix::thread::CapabilitySet;

use super::{Environment, Failure, remark};
use crate::cli::ConfigFile;
use crate::config::model::Config;
use crate::config::strict::Strict;
use crate::config::{Netns, loader};
use crate::control::uapi::{BindError, SOCKET_DIRECTORY};
use crate::daemon::{InService, LastKnownGood};
use crate::deployment::{Deployment, RUN_TMPFS};
use crate::overlay;
use crate::sys::{accounts, sandbox};
use crate::text;

/// Check that the tunnel of `run` would start
#[derive(Debug, Args)]
pub(crate) struct TrialArgs {
    #[command(flatten)]
    file: ConfigFile,
    /// Alertmanager's uid
    uid: u32,
}

pub(super) fn run(
    arguments: &TrialArgs,
    environment: &Environment,
    deployment: &Deployment,
) -> Result<(), Failure> {
    // Drop the capabilities that the tunnel does not have, so that these checks cannot bypass file
    // permissions either.
    sandbox::drop_rights(CapabilitySet::NET_ADMIN | CapabilitySet::NET_BIND_SERVICE)
        .map_err(Failure::failed)?;
    let (config, _) = loader::load(arguments.file.path(), &environment.config, deployment)?;
    for warning in &config.warnings {
        remark(warning);
    }

    let state = LastKnownGood::of(&config.path, environment.state_directory.as_deref());
    InService::read(&state).refuse_real_address(&config)?;
    let device = File::options().read(true).write(true).open("/dev/net/tun");
    let problems = [
        device.err().map(|error| overlay::Error::NoTunDevice(error).to_string()),
        overlay::has_firewall(&config.interface.name).err().map(|error| error.to_string()),
        write_access_problem(Path::new(SOCKET_DIRECTORY), &format!("the tmpfs {RUN_TMPFS}")),
        directory_mode_problem(Path::new(SOCKET_DIRECTORY), deployment),
        state
            .path()
            .parent()
            .and_then(|directory| write_access_problem(directory, "a writable volume there")),
        privileged_port_problem(&config),
        namespace_problem(&config),
        strict_user_problem(&config, arguments.uid),
    ];

    let lines: Vec<_> =
        problems.iter().flatten().map(|problem| format!("hushwire: {problem}")).collect();
    if lines.is_empty() { Ok(()) } else { Err(Failure::Failed(lines.join("\n"))) }
}

/// Returns a problem if the tunnel could not create or write a directory. `mount` names the mount
/// that would fix it.
fn write_access_problem(directory: &Path, mount: &str) -> Option<String> {
    let existing = directory.ancestors().find(|path| path.exists())?;
    let error = access(existing, Access::WRITE_OK).err()?;
    Some(format!("cannot write to {}: {error}; in a container, mount {mount}", directory.display()))
}

/// Returns a problem if other users may write to a directory, as they may to a tmpfs by default.
fn directory_mode_problem(directory: &Path, deployment: &Deployment) -> Option<String> {
    let is_writable_by_others = directory.metadata().ok()?.mode() & 0o022 != 0;
    is_writable_by_others
        .then(|| BindError::OpenDirectory(directory.to_owned()).describe(deployment))
}

/// Returns a problem if the tunnel lacks the capability to bind one of its ports.
fn privileged_port_problem(config: &Config) -> Option<String> {
    if sandbox::capabilities().iter().any(|name| name == "CAP_NET_BIND_SERVICE") {
        return None;
    }
    let setting = fs::read_to_string("/proc/sys/net/ipv4/ip_unprivileged_port_start").ok()?;
    let privileged_ports = 1..setting.trim().parse::<u16>().ok()?;
    let mut ports = config.interface.tcp_ports.iter().chain([&config.interface.listen_port]);
    let port = ports.find(|port| privileged_ports.contains(*port))?;
    Some(format!("port {port} needs the capability NET_BIND_SERVICE"))
}

/// Returns a problem if the interface would not be in Alertmanager's network namespace.
fn namespace_problem(config: &Config) -> Option<String> {
    config.interface.netns.is_some().then(|| {
        format!(
            "the interface would be in another network namespace; delete netns from \
             the configuration, and the file {}",
            Netns::path_beside(&config.path).display()
        )
    })
}

fn strict_user_problem(config: &Config, uid: u32) -> Option<String> {
    let Strict::Users(users) = &config.strict else { return None };
    users.iter().all(|user| accounts::uid(user) != Some(uid)).then(|| {
        format!(
            "Alertmanager would run as uid {uid}, but strict names only {}; correct --user, or \
             strict in {}",
            text::list(users),
            config.path.display()
        )
    })
}
