//! Applies and rolls back the changes on the host for `attach docker:NAME`: the launcher's copy,
//! `hushwire.netns`, the drop-in, and enabling and starting hushwire's service.

use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use crate::alertmanager::container::LAUNCHER;
use crate::config::Netns;
use crate::config::model::Config;
use crate::container::engine::{self, Absent};
use crate::daemon::LastKnownGood;
use crate::daemon::drift::Drift;
use crate::daemon::instance::Daemon;
use crate::health::status::Status;
use crate::overlay;
use crate::setup::unit::has_old_key;
use crate::setup::unit::transaction::{Transaction, state_file};
use crate::setup::unit::{Unit, firewall};
use crate::sys::command;
use crate::sys::namespace::Namespace;
use crate::sys::poll::poll_until;
use crate::tunnel::PublicKey;

const DROP_IN: &str = include_str!("../../config/systemd/hushwire.service.d/container.conf");
/// The suffix of the file in which `attach` records its steps, so that `detach` can undo them.
const STEPS_FILE: &str = ".attach";
/// The suffix of the file that names the interface's previous container, until the firewall table
/// there is removed. The file outlasts a command only if that command is killed, and lets the next
/// command finish the cleanup.
const LEAVING_SUFFIX: &str = ".leaving";
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const VERIFY_TIMEOUT: Duration = Duration::from_secs(20);

/// hushwire's service, and its shared configuration, without the override in the file
/// `hushwire.netns`.
pub(crate) struct Host {
    pub(crate) unit: Unit,
    pub(crate) config: Config,
    /// The public key that belongs to the installed private key.
    pub(crate) public_key: PublicKey,
}

/// The effect of `attach` on the service.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Attached {
    Unchanged,
    /// hushwire was already attached to the container, and has reloaded a changed configuration
    /// file.
    Reloaded,
    Changed,
}

/// The effect of `detach` on the service.
pub(crate) enum Detached {
    Unchanged,
    Kept,
    Stopped,
}

impl Host {
    /// Ensures that hushwire has loaded its current files, and keeps its interface in the container
    /// that `netns` names. If `netns` is `None`, the override in `hushwire.netns` is removed.
    pub(crate) fn attach(&self, netns: Option<&Netns>, may_restart: bool) -> io::Result<Attached> {
        // Get the previous container from the files as well as from the daemon, which may be
        // stopped.
        let previous = self.own_netns().or_else(|| self.config.interface.netns.clone());
        let pending_cleanup = self.leaving();
        let daemon_netns = self.status().and_then(|state| state.interface.netns);
        let wanted = netns.or(self.config.interface.netns.as_ref());

        let result = self.in_transaction(|transaction| {
            // Record the host's previous state before changing it. If this command is killed
            // halfway, the next command can no longer observe that state.
            record_undo_steps(transaction, may_restart)?;
            if may_restart && previous.as_ref() != wanted {
                record_leaving(transaction, previous.as_ref())?;
            }

            transaction.write(Path::new(LAUNCHER), &fs::read("/proc/self/exe")?, 0o755)?;
            let has_new_files = self.write_netns_files(transaction, netns)?;

            if may_restart {
                let reusable_daemon = self.status().filter(|state| {
                    !has_new_files
                        && has_loaded_files(state, wanted)
                        && !has_old_key(state, &self.public_key, Some(&self.unit))
                });
                match reusable_daemon {
                    None => transaction.restart().map_err(|error| self.with_log(&error))?,
                    // Reload instead of restarting: a reload keeps the tunnel up if the new file
                    // cannot work on this machine.
                    Some(status) if needs_reload(&status) => {
                        transaction.reload().map_err(|error| self.explain_reload(&error))?
                    }
                    Some(_) => {}
                }
                self.verify(wanted)?;
            } else if has_new_files {
                command::run("systemctl", &["daemon-reload"])?;
            }

            transaction.set_enabled(true)?;
            Ok(match transaction.is_empty() {
                true if transaction.has_reloaded() => Attached::Reloaded,
                true => Attached::Unchanged,
                false => Attached::Changed,
            })
        });

        match &result {
            Ok(_) if may_restart => self.finish_leaving([previous, pending_cleanup], wanted),
            // Before the rollback, hushwire may already have installed its firewall table in the
            // new container.
            Err(_) if daemon_netns != netns.map(Netns::to_string) => {
                self.remove_stale_firewall(netns, previous.as_ref())
            }
            _ => {}
        }
        result
    }

    /// Undoes [`Self::attach`], except for the launcher's copy.
    pub(crate) fn detach(&self, netns: &Netns, may_restart: bool) -> io::Result<Detached> {
        let pending_cleanup = self.leaving();
        let detached = self.in_transaction(|transaction| {
            let path = transaction.state_file(STEPS_FILE);
            let steps = Steps::read(&path);
            if may_restart {
                record_leaving(transaction, self.own_netns().as_ref())?;
            }
            let has_new_files =
                self.write_netns_files(transaction, None)? || pending_cleanup.is_some();

            // The restart also removes the container from the last good configuration.
            if has_new_files && may_restart && transaction.was_started() {
                transaction.restart().map_err(|error| self.with_log(&error))?;
                self.verify(self.config.interface.netns.as_ref())?;
            } else if has_new_files {
                command::run("systemctl", &["daemon-reload"])?;
            }

            if steps.enabled {
                transaction.set_enabled(false)?;
            }
            let must_stop = steps.started && may_restart;
            if must_stop {
                transaction.stop()?;
                if steps.installed_firewall {
                    transaction.retire_firewall()?;
                }
            }
            transaction.remove(&path)?;

            Ok(match must_stop {
                true => Detached::Stopped,
                false if has_new_files || !transaction.is_empty() => Detached::Kept,
                false => Detached::Unchanged,
            })
        })?;
        let had_latch = LastKnownGood::of(&self.config.path, None).delete_latch()?;
        let detached = match detached {
            Detached::Unchanged if had_latch => Detached::Kept,
            detached => detached,
        };

        if may_restart {
            let previous = [Some(netns.clone()), pending_cleanup];
            self.finish_leaving(previous, self.config.interface.netns.as_ref());
        }
        Ok(detached)
    }

    /// Returns the interface's previous container, if a killed command has not cleaned it up.
    pub(crate) fn leaving(&self) -> Option<Netns> {
        leaving(&self.config.path, &self.config.docker_socket)
    }

    /// Returns the namespace that this machine's `hushwire.netns` names.
    pub(crate) fn own_netns(&self) -> Option<Netns> {
        Netns::read_beside(&self.config.path, &self.config.docker_socket)
    }

    /// Returns hushwire's state, or `None` if hushwire is stopped or does not respond. The two
    /// cases need no distinction, because `attach` restarts hushwire in both.
    pub(crate) fn status(&self) -> Option<Status> {
        Daemon::of(&self.config).poll().ok()?
    }

    /// Runs `steps` in a transaction, and rolls it back if they fail.
    fn in_transaction<T>(
        &self,
        steps: impl FnOnce(&mut Transaction<'_>) -> io::Result<T>,
    ) -> io::Result<T> {
        let Self { unit, config, .. } = self;
        let mut transaction = Transaction::begin(&unit.name, &config.path, &config.interface.name)?;
        steps(&mut transaction).map_err(|error| {
            let mut text = error.to_string();
            let has_reloaded = transaction.has_reloaded();
            let errors = transaction.roll_back();
            text += match errors.is_empty() {
                true if has_reloaded => {
                    "\nhushwire has loaded its changed file. Otherwise, the host is as it was."
                }
                true => "\nThe host is as it was.",
                false => "\nThe rollback has failed:",
            };
            for error in errors {
                let _ = write!(text, "\n{error}");
            }
            io::Error::other(text)
        })
    }

    /// Writes or deletes `hushwire.netns` and the drop-in. Returns true if a file has changed.
    fn write_netns_files(
        &self,
        transaction: &mut Transaction<'_>,
        netns: Option<&Netns>,
    ) -> io::Result<bool> {
        let file = Netns::path_beside(&self.config.path);
        let drop_in = PathBuf::from(format!(
            "/etc/systemd/system/{}.service.d/container.conf",
            self.unit.name
        ));
        let Some(netns) = netns else {
            let has_changed = transaction.remove(&file)?;
            let is_needed =
                self.config.interface.netns.is_some() || !self.unit.running_siblings().is_empty();
            let has_removed = !is_needed && transaction.remove(&drop_in)?;
            if has_removed && let Some(directory) = drop_in.parent() {
                // This fails harmlessly if the directory has other drop-ins.
                let _ = fs::remove_dir(directory);
            }
            return Ok(has_changed || has_removed);
        };

        // Keep a `hushwire.netns` that already names this container, because the file may have the
        // operator's comments. Likewise, write no drop-in if the unit can already enter containers.
        let existing = fs::read(&file).ok().filter(|_| self.own_netns().as_ref() == Some(netns));
        let has_changed =
            transaction.write(&file, &existing.unwrap_or_else(|| netns.to_file().into()), 0o644)?;
        let has_new_drop_in = !self.unit.may_enter_containers()
            && transaction.write(&drop_in, DROP_IN.as_bytes(), 0o644)?;
        Ok(has_changed || has_new_drop_in)
    }

    /// Waits until hushwire has loaded its current files and the interface is in the container. A
    /// stopped container needs no interface.
    fn verify(&self, netns: Option<&Netns>) -> io::Result<()> {
        let mut problem = String::new();
        let verified = poll_until(VERIFY_TIMEOUT, POLL_INTERVAL, |_| {
            let Some(status) = self.status() else {
                problem = "hushwire does not answer".to_owned();
                return None;
            };
            if !has_loaded_files(&status, netns) {
                let error = io::Error::other("hushwire has not accepted its files");
                return Some(Err(self.with_log(&error)));
            }
            let Some(reason) = interface_problem(&status, netns) else { return Some(Ok(())) };
            problem = reason;
            None
        });
        verified.unwrap_or_else(|| Err(io::Error::other(problem)))
    }

    /// Returns why a reload has failed. This asks hushwire first, because the journal may not have
    /// the reason yet.
    fn explain_reload(&self, error: &io::Error) -> io::Error {
        match self.status().and_then(|state| state.configuration?.refusal) {
            Some(reason) => io::Error::other(format!(
                "the reload of {} was refused: {reason}",
                self.config.path.display()
            )),
            None => self.with_log(error),
        }
    }

    /// Adds the last lines of the service's log to an error.
    fn with_log(&self, error: &io::Error) -> io::Error {
        let unit = format!("_SYSTEMD_UNIT={}.service", self.unit.name);
        let log = command::run(
            "journalctl",
            &["--quiet", "--output=cat", "--since=-30s", "--lines=6", &unit],
        );
        io::Error::other(format!("{error}\n{}", log.unwrap_or_default()).trim_end().to_owned())
    }

    /// Retires the firewall table in the previous containers, and deletes the `.leaving` file.
    fn finish_leaving(&self, previous: [Option<Netns>; 2], current: Option<&Netns>) {
        for netns in previous {
            self.remove_stale_firewall(netns.as_ref(), current);
        }
        // Ignore errors: the file usually does not exist.
        let _ = fs::remove_file(state_file(&self.config.path, LEAVING_SUFFIX));
    }

    /// Retires the firewall table in the interface's previous container; otherwise `strict` would
    /// keep blocking that container's gossip.
    ///
    /// Does nothing if `current` is the same container, even under another selector.
    fn remove_stale_firewall(&self, previous: Option<&Netns>, current: Option<&Netns>) {
        if previous == current {
            return;
        }
        let Some(container) = previous.and_then(engine::namespace) else { return };
        let Ok(own) = Namespace::open(Path::new(crate::sys::namespace::OWN)) else { return };
        let current_namespace = current.and_then(engine::namespace);
        if own.is(&container) || current_namespace.is_some_and(|namespace| namespace.is(&container))
        {
            return;
        }

        // Ignore errors: if the container has exited, its table is gone too.
        let _ = container.inside(|| firewall::retire(&self.config.interface.name));
    }
}

/// Returns the interface's previous container, if a killed command has not cleaned it up. `config`
/// is the path of the service's configuration file.
pub(crate) fn leaving(config: &Path, socket: &Path) -> Option<Netns> {
    read_leaving(&state_file(config, LEAVING_SUFFIX), socket)
}

fn read_leaving(path: &Path, socket: &Path) -> Option<Netns> {
    Netns::parse(&fs::read_to_string(path).ok()?, socket).ok()
}

fn record_leaving(transaction: &mut Transaction<'_>, netns: Option<&Netns>) -> io::Result<()> {
    let Some(netns) = netns else { return Ok(()) };
    let path = transaction.state_file(LEAVING_SUFFIX);
    transaction.write(&path, netns.to_string().as_bytes(), 0o644).map(drop)
}

/// Returns true if hushwire runs with this namespace and reports no problem with its files.
fn has_loaded_files(status: &Status, netns: Option<&Netns>) -> bool {
    status.interface.netns == netns.map(Netns::to_string)
        && status.configuration.as_ref().is_some_and(|running| running.problem.is_none())
}

/// Returns true if the configuration file has changed, or if hushwire still reports its last reload
/// as refused although the file has been restored.
fn needs_reload(status: &Status) -> bool {
    Drift::detect(status).is_some()
        || status.configuration.as_ref().is_some_and(|running| !running.reload_successful)
}

/// Returns why the interface is not up in its namespace. A stopped container needs no interface.
fn interface_problem(status: &Status, netns: Option<&Netns>) -> Option<String> {
    let interface = &status.interface;
    let mut is_up = interface.attached;

    if let Some(Netns::Container(container)) = netns {
        let process = match engine::find(container, engine::LIMIT) {
            Ok(process) => process,
            Err(Absent::NotRunning(_)) => return None,
            Err(absent) => return Some(absent.to_string()),
        };
        let has_address = || {
            let present = overlay::addresses_of_others(|name, _| name != interface.name);
            present
                .iter()
                .any(|(address, _)| interface.address.iter().any(|own| own.addr() == *address))
        };
        // If the container exits just now, the next poll notices that.
        let namespace = process.namespace().ok().flatten();
        is_up = is_up
            && namespace.is_some_and(|namespace| namespace.inside(has_address).unwrap_or(false));
    }
    (!is_up).then(|| format!("{} has not come up: {}", interface.name, interface.detail))
}

/// Records whether this `attach` will enable the service, start it, or install the firewall table,
/// so that `detach` can undo those steps.
fn record_undo_steps(transaction: &mut Transaction<'_>, will_start: bool) -> io::Result<()> {
    let path = transaction.state_file(STEPS_FILE);
    let was_stopped = will_start && !transaction.was_started();
    let mut steps = Steps::read(&path);
    steps.enabled |= !transaction.was_enabled();
    steps.started |= was_stopped;
    steps.installed_firewall |= was_stopped && !transaction.had_firewall();

    let text = steps.render();
    if !text.is_empty() {
        transaction.write(&path, text.as_bytes(), 0o644)?;
    }
    Ok(())
}

/// What `attach` has done to the service. [`STEPS_FILE`] has a line for each step.
#[derive(Debug, PartialEq, Eq)]
struct Steps {
    enabled: bool,
    started: bool,
    installed_firewall: bool,
}

impl Steps {
    const LINES: [&str; 3] = ["enabled\n", "started\n", "firewall\n"];

    fn read(path: &Path) -> Self {
        let text = fs::read_to_string(path).unwrap_or_default();
        let [enabled, started, installed_firewall] = Self::LINES.map(|line| text.contains(line));
        Self { enabled, started, installed_firewall }
    }

    fn render(&self) -> String {
        let steps = [self.enabled, self.started, self.installed_firewall];
        Self::LINES
            .into_iter()
            .zip(steps)
            .filter(|(_, is_done)| *is_done)
            .map(|(line, _)| line)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;
    use crate::config::DEFAULT_PATH;
    use crate::config::netns::DOCKER_SOCKET;

    /// Returns the fixture with the name that this version gives the file.
    fn stored(suffix: &str) -> PathBuf {
        let path = state_file(Path::new(DEFAULT_PATH), suffix);
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/compatibility/attach_of_0_9");
        Path::new(folder).join(path.file_name().unwrap())
    }

    #[test]
    fn stored_steps_are_read_and_written_alike() {
        let steps = Steps::read(&stored(STEPS_FILE));
        assert_eq!(steps, Steps { enabled: true, started: true, installed_firewall: true });
        assert_eq!(steps.render(), fs::read_to_string(stored(STEPS_FILE)).unwrap());
    }

    #[test]
    fn stored_previous_container_is_read() {
        let netns = read_leaving(&stored(LEAVING_SUFFIX), Path::new(DOCKER_SOCKET));
        assert_eq!(netns.unwrap().to_string(), "docker:monitoring/alertmanager");
    }
}
