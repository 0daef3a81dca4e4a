//! Changes the files and the state of hushwire's own service, and can roll all changes back after a
//! failure.

use std::ffi::OsString;
use std::fs::{self, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use super::firewall;
use crate::daemon::LastKnownGood;
use crate::overlay::{self, NetnsTarget};
use crate::sys::file;
use crate::sys::systemd::systemctl;

/// The suffixes of the files that a start creates in the state directory. Each is appended to the
/// path of the last good configuration.
const STATE_FILES: [&str; 3] = ["", ".member", ".record"];

pub(crate) struct Transaction<'a> {
    unit: &'a str,
    interface: &'a str,
    config: &'a Path,
    /// The service's `ActiveState` at the beginning.
    initial_state: String,
    was_enabled: bool,
    had_firewall: bool,
    had_remnant: bool,
    /// The former contents of the changed files, in the order of the changes.
    saved_files: Vec<(PathBuf, SavedFile)>,
    has_restarted: bool,
    has_reloaded: bool,
    has_changed_enablement: bool,
}

enum SavedFile {
    /// The file did not exist. The path is its nearest existing ancestor, up to which a rollback
    /// removes new directories.
    Absent(PathBuf),
    File(Vec<u8>, Metadata),
    Link(PathBuf),
}

impl<'a> Transaction<'a> {
    /// Records the state of the service with this configuration file and interface.
    pub(crate) fn begin(unit: &'a str, config: &'a Path, interface: &'a str) -> io::Result<Self> {
        let show = |name| systemctl(&["show", "--value", "--property", name, unit]);
        Ok(Self {
            unit,
            interface,
            config,
            initial_state: show("ActiveState")?.trim().to_owned(),
            was_enabled: show("UnitFileState")?.trim() == "enabled",
            had_firewall: overlay::has_firewall(interface).unwrap_or(true),
            had_remnant: overlay::has_remnant(interface).unwrap_or(false),
            saved_files: Vec::new(),
            has_restarted: false,
            has_reloaded: false,
            has_changed_enablement: false,
        })
    }

    pub(crate) fn was_enabled(&self) -> bool {
        self.was_enabled
    }

    pub(crate) fn had_firewall(&self) -> bool {
        self.had_firewall
    }

    /// Returns true if the service was running, or trying to.
    pub(crate) fn was_started(&self) -> bool {
        !["inactive", "failed"].contains(&self.initial_state.as_str())
    }

    pub(crate) fn has_reloaded(&self) -> bool {
        self.has_reloaded
    }

    /// Returns true if a rollback would have nothing to undo.
    pub(crate) fn is_empty(&self) -> bool {
        self.saved_files.is_empty() && !self.has_restarted && !self.has_changed_enablement
    }

    /// Returns the path of a file beside the last good configuration.
    pub(crate) fn state_file(&self, suffix: &str) -> PathBuf {
        state_file(self.config, suffix)
    }

    /// Writes a file with this content and mode. Returns false if the file is already up to date.
    pub(crate) fn write(&mut self, path: &Path, content: &[u8], mode: u32) -> io::Result<bool> {
        let is_same_kind = |metadata: Metadata| {
            metadata.is_file() && metadata.permissions().mode() & 0o777 == mode
        };
        if fs::metadata(path).is_ok_and(is_same_kind)
            && fs::read(path).is_ok_and(|existing| existing == content)
        {
            return Ok(false);
        }
        self.change(path, || file::replace(path, content, mode)).map(|()| true)
    }

    /// Deletes a file. Returns false if there is none.
    pub(crate) fn remove(&mut self, path: &Path) -> io::Result<bool> {
        if path.symlink_metadata().is_err() {
            return Ok(false);
        }
        self.change(path, || fs::remove_file(path)).map(|()| true)
    }

    fn change(&mut self, path: &Path, act: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let failed = |error| io::Error::other(format!("cannot change {}: {error}", path.display()));
        let saved = SavedFile::read(path).map_err(failed)?;
        let result = act().map_err(failed);
        // A failed write leaves an existing file unchanged, so there is nothing to undo. For a new
        // file, a failed write may have created directories, which a rollback must remove.
        if result.is_ok() || matches!(saved, SavedFile::Absent(_)) {
            self.saved_files.push((path.to_owned(), saved));
        }
        result
    }

    /// Restarts the service with its current files.
    pub(crate) fn restart(&mut self) -> io::Result<()> {
        if !self.was_started() {
            for path in STATE_FILES.map(|suffix| self.state_file(suffix)) {
                self.change(&path, || Ok(()))?;
            }
        }
        self.has_restarted = true;
        systemctl(&["daemon-reload"])?;
        systemctl(&["restart", self.unit]).map(drop)
    }

    /// Makes the service reload the operator's configuration. A refused reload changes nothing, and
    /// a rollback does not undo a successful reload.
    pub(crate) fn reload(&mut self) -> io::Result<()> {
        systemctl(&["reload", self.unit])?;
        self.has_reloaded = true;
        Ok(())
    }

    pub(crate) fn stop(&mut self) -> io::Result<()> {
        self.has_restarted = true;
        systemctl(&["stop", self.unit]).map(drop)
    }

    /// Retires the table that a start of the service has installed on the host.
    pub(crate) fn retire_firewall(&self) -> io::Result<()> {
        let stopped = self.stop_firewall_unit();
        firewall::retire(self.interface);
        stopped
    }

    /// Undoes the installation of that table.
    fn restore_firewall(&self) -> io::Result<()> {
        if self.had_remnant {
            return self.retire_firewall();
        }
        let stopped = self.stop_firewall_unit();
        overlay::remove_firewall(self.interface, &NetnsTarget::Own);
        stopped
    }

    fn stop_firewall_unit(&self) -> io::Result<()> {
        systemctl(&["stop", &self.unit.replacen("hushwire", "hushwire-firewall", 1)]).map(drop)
    }

    /// Sets whether the service starts at each boot.
    pub(crate) fn set_enabled(&mut self, is_enabled: bool) -> io::Result<()> {
        if is_enabled != self.was_enabled {
            systemctl(&[if is_enabled { "enable" } else { "disable" }, self.unit])?;
            self.has_changed_enablement = true;
        }
        Ok(())
    }

    /// Undoes all changes. Returns the errors of the steps that have failed.
    pub(crate) fn roll_back(self) -> Vec<io::Error> {
        let mut errors = Vec::new();
        let mut run = |arguments: &[&str]| errors.extend(systemctl(arguments).err());
        if self.has_changed_enablement {
            run(&[if self.was_enabled { "enable" } else { "disable" }, self.unit]);
        }
        if self.has_restarted && !self.was_started() {
            run(&["stop", self.unit]);
            // Ignore errors: `reset-failed` fails for a unit that systemd has unloaded, and such a
            // unit has no failed state to reset.
            let _ = systemctl(&["reset-failed", self.unit]);
            if !self.had_firewall {
                errors.extend(self.restore_firewall().err());
            }
        }

        for (path, saved) in self.saved_files.iter().rev() {
            let failed =
                |error| io::Error::other(format!("cannot restore {}: {error}", path.display()));
            errors.extend(saved.restore(path).map_err(failed).err());
        }

        errors.extend(systemctl(&["daemon-reload"]).err());
        if self.has_restarted && self.was_started() {
            // Do not wait for a service that was already failing to start, because it would fail
            // again.
            let wait = if self.initial_state == "activating" { "--no-block" } else { "--quiet" };
            errors.extend(systemctl(&["restart", wait, self.unit]).err());
        }
        errors
    }
}

/// Returns the path of a file beside the last good copy of a configuration.
pub(crate) fn state_file(config: &Path, suffix: &str) -> PathBuf {
    let mut path = OsString::from(LastKnownGood::of(config, None).path());
    path.push(suffix);
    path.into()
}

impl SavedFile {
    fn read(path: &Path) -> io::Result<Self> {
        match path.symlink_metadata() {
            Ok(metadata) if metadata.is_symlink() => Ok(Self::Link(fs::read_link(path)?)),
            Ok(metadata) if metadata.is_file() => Ok(Self::File(fs::read(path)?, metadata)),
            Ok(_) => Err(io::Error::other("it is not a regular file")),
            Err(error) if error.kind() == ErrorKind::NotFound => {
                let existing = path.ancestors().find(|directory| directory.exists());
                Ok(Self::Absent(existing.unwrap_or(path).to_owned()))
            }
            Err(error) => Err(error),
        }
    }

    fn restore(&self, path: &Path) -> io::Result<()> {
        let remove =
            || if path.symlink_metadata().is_ok() { fs::remove_file(path) } else { Ok(()) };
        match self {
            Self::File(content, metadata) => file::replace_like(path, content, metadata),
            Self::Link(target) => remove().and_then(|()| symlink(target, path)),
            Self::Absent(existing) => {
                remove()?;
                for created in path.ancestors().skip(1).take_while(|ancestor| ancestor != existing)
                {
                    // Ignore errors: a directory that has gained other files should stay.
                    let _ = fs::remove_dir(created);
                }
                Ok(())
            }
        }
    }
}
