//! A unit's *record* is the file in which `attach` or `detach` stores how the unit starts
//! Alertmanager. This module manages the records, and the two scripts that read them: a systemd
//! generator and the launch script.
//!
//! None of these files belongs to the package, or lies in `/etc/hushwire`: they must outlive a
//! rollback and a purge.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io};

use crate::alertmanager::flags::Migration;
use crate::alertmanager::launch_mode::LaunchMode;
use crate::alertmanager::words;
use crate::sys::file;
use crate::sys::systemd::{is_booted, systemctl};
use crate::text::shell;

const DIRECTORY: &str = "/etc/systemd/hushwire";
pub(crate) const LAUNCH: &str = "/etc/systemd/hushwire/launch";
const GENERATOR: &str = "/etc/systemd/system-generators/hushwire";
const LAUNCH_SCRIPT: &str = include_str!("launch.sh");
const GENERATOR_SCRIPT: &str = include_str!("generator.sh");

/// The cluster flags with which a unit starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode<'a> {
    /// The overlay's flags. `published` is the member's current address, if known, and is not
    /// stored in the record.
    Overlay {
        config: &'a Path,
        migration: Option<Migration>,
        adds_timers: bool,
        published: Option<SocketAddr>,
    },
    /// An empty listen address, which closes the gossip port.
    Alone,
    /// The unit's own flags. If there are none, the gossip port is closed.
    ClosedByDefault,
    /// The unit's own flags.
    Unchanged,
}

impl Mode<'_> {
    /// Returns the resulting launch mode; `None` if the launch mode depends on the unit's flags.
    pub(crate) fn launch_mode(self) -> Option<LaunchMode> {
        match self {
            Self::Overlay { migration, .. } => Some(LaunchMode::for_step(migration)),
            Self::Alone => Some(LaunchMode::Alone),
            Self::ClosedByDefault => None,
            Self::Unchanged => Some(LaunchMode::Unchanged),
        }
    }

    /// Returns the text of a record. `names` are the unit's aliases and its template.
    pub(super) fn render(self, names: &[String]) -> io::Result<String> {
        let mode = match self {
            Self::Overlay { config, migration, adds_timers, .. } => {
                format!(
                    "overlay\nhushwire={}\nconfig={}\nmigrate={}\nno_timers={}",
                    shell::line(&[std::env::current_exe()?]),
                    shell::line(&[std::path::absolute(config)?]),
                    migration.map_or("", Migration::name),
                    if adds_timers { "" } else { "yes" },
                )
            }
            Self::Alone => "alone".to_owned(),
            Self::ClosedByDefault => "closed-by-default".to_owned(),
            Self::Unchanged => "unchanged".to_owned(),
        };
        Ok(format!(
            "# Written by `hushwire attach` or `detach`. Without this file, the unit starts with its own flags.\n\
             mode={mode}\nnames={}\n",
            shell::line(&[names.join(" ")])
        ))
    }
}

pub(crate) fn path(unit: &str) -> PathBuf {
    Path::new(DIRECTORY).join(unit)
}

pub(crate) fn read(unit: &str) -> Option<String> {
    fs::read_to_string(path(unit)).ok()
}

/// Returns true if the record puts the unit on the overlay.
pub(crate) fn is_attached(unit: &str) -> bool {
    read(unit).is_some_and(|text| text.contains("\nmode=overlay\n"))
}

/// Returns the launch mode that a unit's record asks for; `None` if the unit has no record, or if
/// the mode depends on the unit's flags.
pub(crate) fn launch_mode(unit: &str) -> Option<LaunchMode> {
    let text = read(unit)?;
    let value = |key| text.lines().find_map(|line| line.strip_prefix(key));
    let mode = value("migrate=").filter(|step| !step.is_empty()).or(value("mode="))?;
    LaunchMode::parse(mode)
}

/// Returns true if any unit is attached.
pub(crate) fn is_any_attached() -> bool {
    units().iter().any(|unit| is_attached(unit))
}

/// Returns the units that are attached with a configuration file.
pub(crate) fn attached_with(config: &Path) -> Vec<String> {
    let config = std::path::absolute(config).unwrap_or_else(|_| config.to_owned());
    let line = format!("\nconfig={}\n", shell::line(&[config]));
    let mut units = units();
    units.retain(|unit| read(unit).is_some_and(|text| text.contains(&line)));
    units
}

/// Returns the configuration file with which a unit is attached.
pub(crate) fn config_of(unit: &str) -> Option<PathBuf> {
    let text = read(unit)?;
    let quoted = text.lines().find_map(|line| line.strip_prefix("config="))?;
    words::unquoted(quoted).pop().map(PathBuf::from)
}

/// Writes a record, and the scripts that act on it.
pub(super) fn write(unit: &str, text: &str) -> io::Result<()> {
    update_generator()?;
    // Write the record last, because the scripts do not affect a unit until it has a record.
    install(&[
        (Path::new(LAUNCH), LAUNCH_SCRIPT, 0o755),
        (Path::new(GENERATOR), GENERATOR_SCRIPT, 0o755),
        (&path(unit), text, 0o644),
    ])
}

/// Deletes a record. If no record remains, also deletes the generator. The launch script is deleted
/// then too, unless a wrapper still calls it.
pub(super) fn delete(unit: &str, is_script_needed: impl FnOnce() -> bool) -> io::Result<()> {
    let record = path(unit);
    if record.exists() {
        fs::remove_file(&record).map_err(|error| failure("delete", &record, &error))?;
    }

    // Ignore errors from here on, because the unit is already restored. The scripts do nothing for
    // a unit without a record, and outdated scripts still work.
    if units().is_empty() {
        let _ = fs::remove_file(GENERATOR);
        if !is_script_needed() {
            let _ = fs::remove_file(LAUNCH);
            let _ = fs::remove_dir(DIRECTORY);
        }
    }
    let _ = update_scripts();
    Ok(())
}

/// Installs the scripts of this version where they are needed.
pub(crate) fn update_scripts() -> io::Result<()> {
    if units().is_empty() {
        return if Path::new(LAUNCH).exists() { install_launch_script() } else { Ok(()) };
    }
    install_launch_script()?;
    install(&[(Path::new(GENERATOR), GENERATOR_SCRIPT, 0o755)])
}

/// Installs the launch script. The script changes no flag of a unit without a record.
pub(crate) fn install_launch_script() -> io::Result<()> {
    update_generator()?;
    install(&[(Path::new(LAUNCH), LAUNCH_SCRIPT, 0o755)])
}

/// Replaces the generator of another version, and makes systemd run the new one.
///
/// This must precede a change of the launch script, because the loaded drop-ins call that script
/// with the arguments of the generator that wrote them.
fn update_generator() -> io::Result<()> {
    if fs::read_to_string(GENERATOR).is_ok_and(|installed| installed != GENERATOR_SCRIPT) {
        install(&[(Path::new(GENERATOR), GENERATOR_SCRIPT, 0o755)])?;
        if is_booted() {
            systemctl(&["daemon-reload"])?;
        }
    }
    Ok(())
}

/// Writes files, each with its text and mode. After a failure, no new file or directory is left.
fn install(files: &[(&Path, &str, u32)]) -> io::Result<()> {
    let mut created = BTreeSet::new();
    for &(path, text, mode) in files {
        created.extend(path.ancestors().take_while(|part| !part.exists() && !part.is_symlink()));

        if let Err(error) = file::replace(path, text.as_bytes(), mode) {
            // Clean up in reverse order, so that files are removed before their directory. Ignore
            // errors, because some paths were never created.
            for path in created.iter().rev() {
                let _ = fs::remove_file(path).or_else(|_| fs::remove_dir(path));
            }
            return Err(failure("write", path, &error));
        }
    }
    Ok(())
}

fn failure(action: &str, path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("cannot {action} {}: {error}", path.display()))
}

/// Returns the units that have a record. A missing directory counts as empty.
pub(super) fn units() -> Vec<String> {
    let entries = fs::read_dir(DIRECTORY).into_iter().flatten().flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    names.filter(|name| name.ends_with(".service")).collect()
}

/// Returns the word of a command that the launch script identifies as Alertmanager's binary.
pub(super) fn find_alertmanager<'a>(command: impl Iterator<Item = &'a str>) -> Option<String> {
    let mut shell = Command::new("/bin/sh");
    // Give the shell its own process group. The shell unblocks signals, so in our group Ctrl-C
    // would kill it, and we would wrongly conclude that the command has no Alertmanager.
    shell.process_group(0);
    let output =
        shell.args(["-c", LAUNCH_SCRIPT, "launch", "--find"]).args(command).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy_owned(output.stdout))
}
