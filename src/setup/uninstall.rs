//! Decides what an uninstall does to each Alertmanager that depends on the overlay.
//!
//! After the uninstall, each of these Alertmanagers must still start, with its gossip port closed.
//! If that cannot be arranged, nothing is removed.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::PathBuf;
use std::thread::sleep;
use std::time::Duration;
use std::{fs, io};

use crate::alertmanager::flags::{LISTEN, web_address_in};
use crate::alertmanager::membership::Membership;
use crate::alertmanager::observe::discover::{self, Process};
use crate::alertmanager::systemd::Service;
use crate::alertmanager::systemd::dependencies::{self, Dependency};
use crate::alertmanager::systemd::record::{self, Mode};
use crate::config;
use crate::sys::systemd::systemctl;

pub(crate) const CONFIG_DIRECTORY: &str = "/etc/hushwire";
const STATE_DIRECTORY: &str = "/var/lib/hushwire";
const EXEC_MARGIN: Duration = Duration::from_millis(500);
const DEPENDENCY_FIX: &str = "Replace this dependency with Wants=.";

#[derive(Default)]
pub(crate) struct Plan {
    /// The services to take off the overlay, each with its mode after the uninstall.
    pub(crate) services: Vec<(Service, Mode<'static>)>,
    addresses: BTreeSet<IpAddr>,
    /// The problems that would keep an Alertmanager from starting, each with its fix.
    pub(crate) obstacles: Vec<String>,
}

impl Plan {
    /// Examines this machine, and changes nothing. It starts a trial copy of each Alertmanager that
    /// would have to restart.
    pub(crate) fn rehearse() -> Self {
        let mut plan = Self::default();
        let addresses = overlay_addresses();
        let services = Service::all();

        let managed_services = services.iter().filter(|service| service.obeys_record());
        let managed_processes: Vec<_> = managed_services.filter_map(Service::process).collect();
        for process in on_overlay(&addresses).filter(|process| !managed_processes.contains(process))
        {
            if !is_launched_in_container(&process) {
                plan.obstacles.push(format!(
                    "process {} runs on the overlay: {}\nRestart it with {LISTEN}= instead, or with its former cluster.",
                    process.pid,
                    [vec![process.name()], process.flags().addresses()].concat().join(" "),
                ));
            }
        }

        // A unit can stop an Alertmanager without looking like one, as with `docker compose down`.
        let mut dependents = dependencies::of_active_units();
        for service in services {
            let dependency = dependencies::on_hushwire(service.name());
            // `add` reports this one.
            dependents.retain(|other| dependency.as_ref().is_none_or(|own| own.unit != other.unit));
            plan.add(service, dependency, &addresses);
        }
        plan.obstacles
            .extend(dependents.iter().map(|found| dependency_obstacle(&found.unit, found)));
        for (service, _) in &plan.services {
            if let Some(error) = service.restart_error(false) {
                let name = service.name();
                plan.obstacles
                    .push(format!("{name} would not start again: {error}\nFix that first."));
            }
        }
        Self { addresses, ..plan }
    }

    /// Returns each Alertmanager in a container that the launcher has put on the overlay.
    ///
    /// Call this after [`unpublish`]. Until then, a launcher can still move its Alertmanager onto
    /// the overlay.
    pub(crate) fn members_in_containers(&self) -> Vec<Process> {
        // A launcher may have read its membership just before the file was deleted. Give that
        // launcher time to exec Alertmanager.
        sleep(EXEC_MARGIN);
        on_overlay(&self.addresses).filter(is_launched_in_container).collect()
    }

    /// Adds a service's change to the plan, or the obstacles that prevent the change.
    fn add(
        &mut self,
        service: Service,
        dependency: Option<Dependency>,
        addresses: &BTreeSet<IpAddr>,
    ) {
        let name = service.name();
        let obeys_record = service.obeys_record();

        let lines = service.lines();
        // The loop below reports a dependency in the service's own files, with its line.
        if !lines.iter().any(|line| dependencies::is_in_line(&line.text)) {
            self.obstacles.extend(dependency.map(|found| dependency_obstacle(name, &found)));
        }

        let mut is_dependent = false;
        for line in lines {
            let calls_binary = line.text.contains("hushwire exec ")
                || line.text.contains("hushwire alertmanager-flags");
            // A container does not depend on the installed binary, because it has its own copy of
            // the launcher.
            let depends =
                calls_binary && !service.is_container() || mentions(&line.text, addresses);
            is_dependent |= depends;

            if let Some(fix) = line_fix(&line.text, addresses) {
                self.obstacles.push(format!("{line}\n{fix}"));
            } else if depends && !obeys_record {
                self.obstacles
                    .push(format!("{line}\nRun `hushwire detach {name}`, and follow its advice."));
            }
        }

        if record::is_attached(name) && obeys_record || is_dependent {
            self.services.push((service, Mode::Alone));
        } else if obeys_record
            && service.process().is_some_and(|process| is_on_overlay(&process, addresses))
        {
            // Alertmanager runs on the overlay, but the service's files do not show it. Either the
            // files have changed since the start, or the flags come from a file that we do not
            // scan.
            let files_have_changed = service.address_flag().is_some();
            self.services.push((
                service,
                if files_have_changed { Mode::ClosedByDefault } else { Mode::Alone },
            ));
        }
    }

    /// Restarts the services without the overlay. A failed restart is reported, and does not stop
    /// the others.
    pub(crate) fn detach_services(&self, report: impl Fn(io::Error)) -> io::Result<()> {
        if self.services.is_empty() {
            return Ok(());
        }

        for (service, mode) in &self.services {
            service.set_mode(Some(*mode))?;
        }
        systemctl(&["daemon-reload"])?;

        for (service, _) in self.services.iter().filter(|(service, _)| service.should_run()) {
            if let Err(error) = service.restart() {
                report(error);
            }
        }
        Ok(())
    }
}

/// Deletes the published memberships, so that no launcher uses an overlay address any more.
pub(crate) fn unpublish() -> io::Result<()> {
    files_in(STATE_DIRECTORY, "member").try_for_each(fs::remove_file)
}

/// Returns the overlay addresses of all configurations, including the daemon's copies of the last
/// good configurations.
pub(super) fn overlay_addresses() -> BTreeSet<IpAddr> {
    let files = files_in(CONFIG_DIRECTORY, "toml").chain(files_in(STATE_DIRECTORY, "toml"));
    let mut addresses = BTreeSet::new();
    for path in files {
        // Skip invalid files. The overlay never ran with an invalid file, and the last good
        // configuration has the addresses that the overlay did use.
        let Ok(config) = config::load_for_all(&path) else { continue };
        let own = config.interface.address.iter().copied();
        addresses.extend(config.single_addresses().chain(own).map(|address| address.addr()));
    }

    for path in files_in(STATE_DIRECTORY, "member") {
        // Skip a file that we cannot read, because no launcher can use it either.
        if let Ok(membership) = Membership::read(&path) {
            addresses.insert(membership.own.ip());
        }
    }
    addresses
}

/// Returns the files with an extension. The directory is missing if hushwire was never set up.
fn files_in(directory: &str, extension: &str) -> impl Iterator<Item = PathBuf> {
    let paths = fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    paths.filter(move |path| path.extension().is_some_and(|found| found == extension))
}

fn on_overlay(addresses: &BTreeSet<IpAddr>) -> impl Iterator<Item = Process> {
    discover::processes().filter(|process| is_on_overlay(process, addresses))
}

fn is_launched_in_container(process: &Process) -> bool {
    process.container().is_some() && process.launch_mode().is_some()
}

fn is_on_overlay(process: &Process, addresses: &BTreeSet<IpAddr>) -> bool {
    process.may_gossip() && process.flags().addresses().iter().any(|flag| mentions(flag, addresses))
}

/// Returns the fix for a line that keeps a service from starting after the uninstall, whatever the
/// service's record says.
fn line_fix(line: &str, addresses: &BTreeSet<IpAddr>) -> Option<&'static str> {
    if web_address_in(line).is_some_and(|web| mentions(web, addresses)) {
        Some("Give its API an address outside the overlay.")
    } else if dependencies::is_in_line(line) {
        Some(DEPENDENCY_FIX)
    } else if requires_binary(line) {
        Some("Remove the call of hushwire.")
    } else {
        None
    }
}

/// Describes a dependency that would stop a service together with hushwire, and its fix.
fn dependency_obstacle(service: &str, dependency: &Dependency) -> String {
    let Dependency { unit, kind, target } = dependency;
    let fix = match dependency.link() {
        Some(link) => format!("Delete {}.", link.display()),
        None => DEPENDENCY_FIX.to_owned(),
    };
    let subject = if unit == service { "it" } else { unit };
    format!("{service} would stop, because\n{subject} has {kind}={target}.\n{fix}")
}

/// Returns true if a line of a unit or script fails without the hushwire binary. `hushwire exec`
/// does not count, because the launch script replaces it.
fn requires_binary(line: &str) -> bool {
    const COMMANDS: [&str; 6] =
        ["alertmanager-flags", "check", "doctor", "install-launcher", "status", "wait"];
    let is_harmless = line.starts_with("Description")
        || line.starts_with("Exec")
            && line.split_once('=').is_some_and(|(_, command)| ignores_failure(command))
        || line.contains("||");

    let words: Vec<_> = line.split_whitespace().collect();
    let is_call = |pair: &[&str]| {
        // A shell ignores the exit status of a command substitution within an argument list, so a
        // missing binary does not fail the line.
        let is_argument = pair[0].trim_start_matches('"').starts_with(['$', '`']);
        pair[0].ends_with("hushwire")
            && !is_argument
            && COMMANDS.iter().any(|command| pair[1].starts_with(command))
    };
    !is_harmless && words.windows(2).any(is_call)
}

/// Returns true if a command of a unit has `-` among its prefixes.
fn ignores_failure(command: &str) -> bool {
    command.trim_start_matches([' ', '+', '!', ':', '@']).starts_with('-')
}

/// Returns true if a text has one of the addresses, with or without a port.
fn mentions(text: &str, addresses: &BTreeSet<IpAddr>) -> bool {
    let tokens = text.split(|c: char| !c.is_ascii_hexdigit() && c != '.' && c != ':');
    let mut hosts = tokens.flat_map(|token| [token, token.split(':').next().unwrap_or_default()]);
    hosts.any(|host| host.parse().is_ok_and(|address| addresses.contains(&address)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_that_fail_without_hushwire_are_recognized() {
        for (line, fails) in [
            ("Requires=network.target hushwire.service", true),
            ("BindsTo = hushwire@office.service", true),
            ("PartOf=hushwire.service", true),
            ("StopPropagatedFrom=hushwire.service", true),
            ("BindsTo=sys-subsystem-net-devices-hush0.device", true),
            ("Wants=hushwire.service", false),
            ("BindsTo=alertmanager-netns.service", false),
            ("ExecStartPre=+/usr/bin/hushwire check", true),
            ("ExecStartPost=hushwire wait --cluster --timeout=-1", true),
            ("ExecStartPre=/bin/sh -c 'hushwire alertmanager-flags >/run/flags'", true),
            ("ExecStartPre=+-/usr/bin/hushwire wait", false),
            ("ExecStart=/usr/bin/hushwire exec -- alertmanager", false),
            ("Description=Alertmanager, after hushwire wait", false),
            ("flags=\"$(hushwire alertmanager-flags)\"", true),
            ("until hushwire wait; do sleep 1; done", true),
            ("hushwire wait --timeout 5 || true", false),
            ("exec alertmanager $(/usr/bin/hushwire alertmanager-flags)", false),
        ] {
            assert_eq!(dependencies::is_in_line(line) || requires_binary(line), fails, "{line}");
        }
    }
}
