//! The logic of the package's maintainer scripts and helper units. Whatever they do, Alertmanager
//! must still be able to start afterwards.

use std::fmt::Display;
use std::io;
use std::path::PathBuf;

use super::{hooks, saved_ruleset};
use crate::alertmanager::systemd::Service;
use crate::alertmanager::systemd::record::{self, Mode};
use crate::setup::uninstall::{self, Plan};
use crate::sys::command::run;
use crate::sys::systemd::{is_booted, systemctl};
use crate::text::flag;

/// Informs the operator about a change, or about a problem that does not stop the script.
pub(crate) type Warn = fn(&dyn Display);

/// Moves the state out of /var/lib/private, and updates the scripts of attached services.
pub(crate) fn post_install(warn: Warn) -> io::Result<()> {
    if let Err(error) = hooks::migrate_private_directories() {
        warn(&error);
    }
    record::update_scripts()
}

/// Returns the value of `--config` in the command of a service. Returns `None` if the flag is
/// missing, or the service cannot be loaded.
pub(crate) fn config_of(unit: &str) -> Option<PathBuf> {
    let service = Service::load(unit).ok()?;
    flag::value(&service.command(), "--config").map(PathBuf::from)
}

/// Detaches every service from the overlay and stops hushwire. If something still depends on
/// hushwire, this fails without changing anything.
///
/// Containers keep running, because one with an invalid `alertmanager.yml` would not start again.
pub(crate) fn pre_remove(warn: Warn) -> io::Result<()> {
    // Judge the units as they will be after our own reload. If systemd does not respond, the plan
    // finds no service.
    if is_booted() {
        let _ = systemctl(&["daemon-reload"]);
    }
    let mut plan = Plan::rehearse();
    plan.obstacles.extend(binary_mounts().inspect_err(|error| warn(error)).unwrap_or_default());
    plan.obstacles.extend(saved_ruleset::obstacles());
    if !plan.obstacles.is_empty() {
        return Err(io::Error::other(format!(
            "nothing was removed, because something still depends on hushwire.\n\n{}",
            plan.obstacles.join("\n\n")
        )));
    }

    plan.detach_services(|problem| warn(&problem))?;
    for (service, mode) in &plan.services {
        let name = service.name();
        warn(&match mode {
            Mode::Alone => format!(
                "{name} now starts alone, with its gossip port closed.\nTo rejoin its former cluster, restart it after \
                 deleting\n  {}",
                record::path(name).display()
            ),
            _ => format!("the gossip port of {name} is closed\nunless you give it cluster flags."),
        });
    }

    if is_booted()
        && let Err(error) = systemctl(&["stop", "hushwire*.service"])
    {
        warn(&error);
    }
    uninstall::unpublish()?;

    for member in plan.members_in_containers() {
        warn(&format!(
            "{} now pages on its own.\nIts gossip port closes at its next start. To rejoin its former \
             cluster,\nrecreate the container without the launcher.",
            member.describe()
        ));
    }
    Ok(())
}

/// Returns an obstacle for each container that mounts the installed binary.
fn binary_mounts() -> io::Result<Vec<String>> {
    // `docker` would start a stopped Docker, by socket activation.
    if systemctl(&["--quiet", "is-active", "docker"]).is_err() {
        return Ok(Vec::new());
    }
    let binary = std::env::current_exe()?.display().to_string();
    let filter = format!("--filter=volume={binary}");
    let names = run("timeout", &["60", "docker", "ps", "--all", &filter, "--format={{.Names}}"])?;
    let fix = "Mount a copy from `hushwire install-launcher` instead.";
    Ok(names.lines().map(|name| format!("container {name} mounts {binary}.\n{fix}")).collect())
}
