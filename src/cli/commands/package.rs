//! `hushwire maintainer-script`: the decisions of the package's scripts and helper units.

use std::io::{self, Write};
use std::path::Path;

use clap::Subcommand;

use super::{
    Environment, Failure, alertmanager_flags, check, firewall, read_or_last_known_good, remark,
};
use crate::alertmanager::flags;
use crate::alertmanager::install::debian;
use crate::alertmanager::install::uninstall::{self, Plan};
use crate::alertmanager::membership::Membership;
use crate::alertmanager::systemd::record::{self, Mode};
use crate::alertmanager::systemd::{self, Service, systemctl};
use crate::cli::DEFAULT_CONFIG;
use crate::config::loader;
use crate::container::driver::client as docker;
use crate::overlay;
use crate::process::LastKnownGood;
use crate::process::unit::hooks;
use crate::sys::command;

const DRIVER_DROP_IN: &str = "/etc/systemd/system/hushwire.service.d/docker-plugin.conf";

/// Run a step of the package's maintainer scripts
#[derive(Debug, Subcommand)]
pub(crate) enum Script {
    /// Migrate the directories of older versions, and update the scripts of attached services
    PostInstall,
    /// Fail unless this version accepts the configuration of a service, or its last good one
    CheckRestart { unit: String },
    /// Take every Alertmanager off the overlay, and stop hushwire
    PreRemove,
    /// Prepare for a version before 0.3, and print the overlay addresses
    PreDowngrade,
    /// Copy the keys for the service, if systemd is too old to do so
    PreStart { unit: String },
    /// Link the control sockets of the service into /run/wireguard
    LinkSockets,
    /// Delete the copies of the keys and stale links
    PostStop { unit: String },
    /// Start the containers that failed without the network driver
    StartContainers,
    /// Write the environment file of the drop-in for Debian's Alertmanager
    AlertmanagerArgs { args: String },
}

pub(super) fn run(
    script: &Script,
    environment: &Environment,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    match script {
        Script::PostInstall => {
            hooks::leave_private_directories().unwrap_or_else(warn);
            record::update_scripts()
        }
        Script::CheckRestart { unit } => return check_restart(unit, environment),
        Script::PreStart { unit } => hooks::pre_start(unit, &environment.config),
        Script::LinkSockets => hooks::link_sockets(),
        Script::PostStop { unit } => hooks::post_stop(unit),
        Script::PreRemove => pre_remove(),
        Script::PreDowngrade => pre_downgrade(out),
        Script::StartContainers => start_containers(),
        Script::AlertmanagerArgs { args } => {
            debian::write_args(args, || overlay_flags(environment))
        }
    }
    .map_err(Failure::failed)
}

/// Fails with the errors of a service's configuration, unless this version would start with it or with the last good one.
fn check_restart(unit: &str, environment: &Environment) -> Result<(), Failure> {
    let service = Service::load(unit);
    let words = service.iter().flat_map(Service::command).flat_map(|word| word.splitn(2, '='));
    let path = words.skip_while(|word| *word != "--config").nth(1).unwrap_or(DEFAULT_CONFIG);
    let check = |path: &Path, environment: &Environment| {
        check::check_file(path, environment, &mut io::sink())
    };
    check(Path::new(path), environment).or_else(|failure| {
        // The keys are not beside the copy.
        let mut environment = environment.clone();
        environment.config.credentials_directory = Some(uninstall::CONFIG_DIRECTORY.into());
        check(LastKnownGood::of(Path::new(path), None).path(), &environment).map_err(|_| failure)
    })
}

/// Takes every Alertmanager off the overlay and stops hushwire, or fails before it has changed anything.
fn pre_remove() -> io::Result<()> {
    let mut plan = Plan::new();
    let networks =
        docker_networks(&mut plan.obstacles).inspect_err(|error| warn(error)).unwrap_or_default();
    if !plan.obstacles.is_empty() {
        return Err(io::Error::other(format!(
            "nothing was removed, because Alertmanager still depends on hushwire.\n\n{}",
            plan.obstacles.join("\n\n")
        )));
    }
    // Docker would wait for their driver at each start.
    networks.iter().for_each(|network| docker::remove_network(network).unwrap_or_else(warn));
    plan.detach_services(warn)?;
    for (service, mode) in &plan.services {
        let name = service.name();
        remark(match mode {
            Mode::Alone => format!(
                "hushwire: {name} now starts alone, with its gossip port closed.\nFor its former cluster, restart it after \
                 deleting\n  {}",
                record::path(name).display()
            ),
            _ => format!(
                "hushwire: the gossip port of {name} is closed\nunless you give it cluster flags."
            ),
        });
    }
    if systemd::is_booted() {
        systemctl(&["stop", "hushwire*.socket", "hushwire*.service"])
            .map(drop)
            .unwrap_or_else(warn);
    }
    uninstall::unpublish()?;
    // Without the firewall, they would send gossip for their former peers to the default route.
    for (engine, container) in plan.containers() {
        restart_alone(engine, &container).unwrap_or_else(warn);
    }
    Ok(())
}

/// Restarts a container whose launcher has no overlay address any more, and says so.
fn restart_alone(engine: &str, id: &str) -> io::Result<()> {
    let name = command::run(engine, &["inspect", "--format", "{{.Name}}", id]);
    let name = name.as_deref().map_or(id, |name| name.trim().trim_start_matches('/'));
    command::run(engine, &["restart", id])?;
    remark(format_args!(
        "hushwire: restarted the container {name}.\nIts Alertmanager now runs alone, with its gossip port closed.\n\
         For its former cluster, recreate it without the launcher."
    ));
    Ok(())
}

/// Returns Docker's networks of hushwire, and adds an obstacle for each container that could not start without it.
fn docker_networks(obstacles: &mut Vec<String>) -> io::Result<Vec<String>> {
    if !docker::is_running() {
        if Path::new(DRIVER_DROP_IN).exists() {
            warn(
                "Docker is stopped. If it has a network of hushwire, each start waits for it until `docker network rm NAME`",
            );
        }
        return Ok(Vec::new());
    }
    let binary = std::env::current_exe()?;
    obstacles.extend(docker::containers_mounting(&binary)?.iter().map(|container| {
        format!("container {container} mounts {}.\nMount a copy from `hushwire install-launcher` instead.", binary.display())
    }));
    let networks = docker::networks()?;
    for network in &networks {
        obstacles.extend(docker::containers_on(network)?.iter().map(|container| {
            format!("container {container} needs the network driver. Replace it, or run\ndocker network disconnect {network} {container}")
        }));
    }
    Ok(networks)
}

/// Attaches Debian's Alertmanager, since versions before 0.3 have no drop-in for it, and prints the overlay addresses.
fn pre_downgrade(out: &mut dyn Write) -> io::Result<()> {
    if Path::new(debian::GENERATED).exists() {
        let mode = Mode::Overlay {
            config: Path::new(DEFAULT_CONFIG),
            migration: None,
            adds_timers: false,
            published: None,
        };
        Service::load(debian::UNIT)
            .and_then(|service| service.set_mode(Some(mode)))
            .unwrap_or_else(warn);
    }
    uninstall::overlay_addresses().iter().try_for_each(|address| writeln!(out, "{address}"))
}

/// Starts the containers that failed while the network driver did not respond. Docker does not retry.
fn start_containers() -> io::Result<()> {
    if docker::is_running() {
        for network in docker::networks()? {
            docker::containers_on(&network)?
                .iter()
                .for_each(|it| docker::start_if_failed(it).unwrap_or_else(warn));
        }
    }
    Ok(())
}

/// Returns the flags of `hushwire alertmanager-flags`, or those that close the gossip port.
fn overlay_flags(environment: &Environment) -> Vec<String> {
    let path = Path::new(DEFAULT_CONFIG);
    let parse = |text: &str| loader::parse(text, path, &environment.config);
    let config = match read_or_last_known_good(path, environment, parse) {
        Ok((config, _)) => config,
        Err(errors) => {
            remark(errors);
            return flags::alone();
        }
    };
    // Alertmanager can bind its address before the interface exists, and would gossip through the default route.
    let is_protected = Membership::of(&config).is_some_and(|it| overlay::protects(it.addresses()));
    if !is_protected
        && let Err(Failure::Failed(error) | Failure::Configuration(error)) =
            firewall::install(path, environment, &mut io::sink())
    {
        remark(error);
        return flags::alone();
    }
    alertmanager_flags::cluster_flags(&config).0
}

fn warn(problem: impl std::fmt::Display) {
    remark(format_args!("hushwire: {problem}"));
}
