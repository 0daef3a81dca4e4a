//! The systemd unit that runs hushwire with a configuration file, as `systemctl cat` prints it.
//!
//! [`hooks`] run when the service starts and stops, and [`sandbox`] finds the files that the
//! service cannot read. [`firewall`] protects gossip before the service starts. [`package`] handles
//! upgrades and removals, for which it checks the [`saved_ruleset`]. A [`transaction`] changes the
//! service's files and state, with rollback.

pub(crate) mod firewall;
pub(crate) mod hooks;
pub(crate) mod package;
pub(crate) mod sandbox;
mod saved_ruleset;
pub(crate) mod transaction;

use std::collections::BTreeMap;
use std::io;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::uninstall::CONFIG_DIRECTORY;
use crate::alertmanager::systemd::settings::Settings;
use crate::config::ServiceUser;
use crate::daemon::KEY_COPIES;
use crate::health::status::Status;
use crate::sys::systemd::{is_booted, systemctl};
use crate::sys::{command, file};
use crate::tunnel::PublicKey;

/// Returns the directory into which a unit copies its keys.
fn key_copies(unit: &str) -> PathBuf {
    Path::new(KEY_COPIES).join(unit)
}

/// Returns true if the package or `install.sh` has installed hushwire.service, whether or not
/// systemd answers.
pub(crate) fn is_installed() -> bool {
    let has_unit = |prefix| Path::new(prefix).join("lib/systemd/system/hushwire.service").exists();
    ["/usr", "/usr/local"].into_iter().any(has_unit)
}

/// Returns a sentence to append to a hint that suggests the command `start`. It is empty, unless
/// `start` is a `systemctl` command and systemd is not running.
pub(crate) fn no_systemd_hint(start: &str) -> &'static str {
    match start.starts_with("systemctl ") && !is_booted() {
        true => ". systemd is not running here; without it, run `hushwire up`",
        false => "",
    }
}

/// Returns the name of a configuration's service, if systemd reports it as disabled or masked.
pub(crate) fn retired_service(configuration: &Path) -> Option<String> {
    // A masked unit has no text that would name its configuration, so go by the path.
    let is_of_service = configuration.parent() == Some(Path::new(CONFIG_DIRECTORY));
    let name = name_for(configuration).filter(|_| is_of_service)?;
    ["disabled", "masked", "masked-runtime"].contains(&file_state(&name).as_str()).then_some(name)
}

/// Returns the name that the service of a configuration file has, without `.service`.
fn name_for(configuration: &Path) -> Option<String> {
    Some(match configuration.file_stem()?.to_str()? {
        "hushwire" => "hushwire".to_owned(),
        instance => format!("hushwire@{instance}"),
    })
}

/// Returns a unit's `UnitFileState`, such as `enabled`; empty if systemd does not answer.
fn file_state(name: &str) -> String {
    let state = systemctl(&["show", "--value", "--property", "UnitFileState", "--", name]);
    state.unwrap_or_default().trim().to_owned()
}

/// A unit file and its drop-ins.
pub(crate) struct Unit {
    /// The unit's name, without `.service`.
    pub(crate) name: String,
    settings: Settings,
}

impl Unit {
    /// Returns the unit that runs with a configuration file.
    pub(crate) fn find(configuration: &Path) -> Option<Self> {
        let path = std::path::absolute(configuration).ok()?;
        let unit = Self::load(&name_for(&path)?)?;
        let command = unit.settings.words("ExecStart");
        command.iter().any(|word| Path::new(word) == path).then_some(unit)
    }

    /// Returns true if `systemctl cat` finds a service with this name.
    pub(crate) fn is_shown(name: &str) -> bool {
        Self::load(name).is_some_and(|unit| unit.settings.value("ExecStart").is_some())
    }

    /// Returns the unit with a name, which may end in `.service`.
    fn load(name: &str) -> Option<Self> {
        let name = name.trim_suffix(".service").to_owned();
        let text = command::output("systemctl", &["cat", &name]).ok()?.stdout;
        let instance = name.split('@').next_back()?;
        let text = without_general_reset(&String::from_utf8_lossy(&text));
        let settings = Settings::parse(&text.replace("%i", instance));
        Some(Self { name, settings })
    }

    /// Returns true if the service is running now, but would not start at the next boot.
    pub(crate) fn is_disabled(&self) -> bool {
        self.active_state() == "active" && self.stays_down_at_boot()
    }

    /// Returns true if the unit is not enabled for the next boot.
    pub(crate) fn stays_down_at_boot(&self) -> bool {
        ["disabled", "enabled-runtime"].contains(&file_state(&self.name).as_str())
    }

    /// Returns the unit's `ActiveState`, such as `activating`; empty if systemd does not run.
    pub(crate) fn active_state(&self) -> String {
        let state = systemctl(&["show", "--value", "--property", "ActiveState", "--", &self.name]);
        state.unwrap_or_default().trim().to_owned()
    }

    /// Returns the service's user, who must be able to read the configuration and key files.
    pub(crate) fn user(&self) -> ServiceUser {
        ServiceUser {
            name: self.name.clone(),
            is_unprivileged: self.settings.value("DynamicUser") == Some("yes")
                || self.settings.value("User") == Some("hushwire"),
            credentials: self.credentials(),
        }
    }

    /// Returns true if the service has the privileges of the drop-in `container.conf`.
    pub(crate) fn may_enter_containers(&self) -> bool {
        let has = |name: &str| {
            self.capabilities()
                .is_none_or(|granted| granted.iter().any(|capability| capability == name))
        };
        !self.user().is_unprivileged && has("CAP_SYS_ADMIN") && has("CAP_SYS_PTRACE")
    }

    /// Returns the other running hushwire units. All instances share the same directories, and so
    /// must run as the same user.
    pub(crate) fn running_siblings(&self) -> Vec<Self> {
        let arguments = ["list-units", "--plain", "--no-legend", "--state=active,activating"];
        let patterns = ["hushwire.service", "hushwire@*.service"];
        let listed = systemctl(&[&arguments[..], &patterns].concat()).unwrap_or_default();
        let units = listed.lines().filter_map(|line| Self::load(line.split(' ').next()?));
        units.filter(|unit| unit.name != self.name).collect()
    }

    /// Returns true if a key file differs from the copy that the running service has. `pid` is the
    /// service's process id.
    pub(crate) fn has_new_key(&self, pid: u32) -> bool {
        // Read the credentials through /proc/PID/root, to see the copies that the running service
        // has. For `systemctl reload`, systemd creates fresh copies that only the reload command
        // sees.
        let unit = format!("{}.service", self.name);
        let systemd_copies = PathBuf::from(format!("/proc/{pid}/root/run/credentials/{unit}"));
        let mut all = [key_copies(&unit), systemd_copies].into_iter();
        let Some(copies) = all.find(|copies| copies.exists()) else { return false };
        let is_new = |(name, source): &(PathBuf, PathBuf)| {
            // A deleted key file does not count as new: the service keeps its copy until the next
            // start.
            let key = file::read(source, file::MAX_LEN);
            key.is_ok_and(|key| file::read(&copies.join(name), file::MAX_LEN).ok() != Some(key))
        };
        self.key_files().iter().any(is_new)
    }

    /// Execs the command that restarts the service. Returns only if the exec fails.
    ///
    /// Under `systemctl reload`, this process is part of the service, so the restart sends it
    /// SIGTERM too. The command therefore ignores SIGTERM, and does not wait for the restart.
    /// Otherwise the service would count as failed.
    pub(crate) fn restart(&self) -> io::Error {
        #[expect(clippy::disallowed_methods, reason = "systemd sets it for ExecReload=")]
        let is_in_service = std::env::var_os("MAINPID").is_some();
        if !is_in_service {
            // Wait for the restart, or the operator's next check could pass with the old key.
            return Command::new("systemctl").args(["restart", &self.name]).exec();
        }

        let script = "trap '' TERM; exec systemctl --no-block restart \"$0\"";
        Command::new("sh").args(["-c", script, &self.name]).exec()
    }

    /// Returns the names and the paths of the plaintext files that systemd copies for the service.
    fn key_files(&self) -> Vec<(PathBuf, PathBuf)> {
        self.credentials().into_iter().filter(|(_, source)| source.is_absolute()).collect()
    }

    /// Returns the name and the source of each systemd credential. If the unit gives the literal
    /// path of a plaintext file, the source is that path. Otherwise the source equals the name.
    fn credentials(&self) -> Vec<(PathBuf, PathBuf)> {
        // As in systemd, the last line for each name wins, and a loaded credential overrides one
        // that is set or imported.
        let mut sources = BTreeMap::new();
        for setting in [
            "SetCredential",
            "SetCredentialEncrypted",
            "ImportCredential",
            "LoadCredential",
            "LoadCredentialEncrypted",
        ] {
            for value in self.settings.values(setting) {
                let (name, source) = value.split_once(':').unwrap_or((value, value));
                let is_file =
                    setting == "LoadCredential" && source.starts_with('/') && !source.contains('%');
                sources.insert(name.into(), if is_file { source } else { name }.into());
            }
        }
        sources.into_iter().collect()
    }

    /// Returns the service's `CapabilityBoundingSet=`, including its drop-ins; `None` if the unit
    /// does not limit the capabilities.
    pub(crate) fn capabilities(&self) -> Option<Vec<String>> {
        let names = self.settings.words("CapabilityBoundingSet");
        // A list with `~` names the excluded capabilities and allows all others, so treat it as
        // unlimited.
        let is_limited = !names.is_empty() && !names.iter().any(|name| name.starts_with('~'));
        is_limited.then_some(names)
    }
}

/// Returns the output of `systemctl cat` without an empty `LoadCredential=` in a drop-in for all
/// services. Older LXC and Incus guests have one, and [`hooks::pre_start`] then copies the keys.
fn without_general_reset(text: &str) -> String {
    let mut is_general = false;
    let lines = text.lines().filter(|line| {
        // systemd prints the path of each file as a comment.
        if line.starts_with("# /") && line.ends_with(".conf") {
            is_general = line.contains("/service.d/");
        }
        !is_general || line.split_whitespace().collect::<String>() != "LoadCredential="
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// Returns true if a running hushwire uses keys that differ from the installed keys.
pub(crate) fn has_old_key(running: &Status, installed: &PublicKey, unit: Option<&Unit>) -> bool {
    running.interface.public_key != installed.to_string()
        || unit.is_some_and(|unit| unit.has_new_key(running.pid))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_units_own_drop_in_empties_its_credentials() {
        let general = "# /run/systemd/system/service.d/lxc.conf\n[Service]\nLoadCredential = \n";
        let own = "# /etc/systemd/system/hushwire.service.d/z.conf\n[Service]\nLoadCredential=\n";
        for (drop_ins, count) in [(&[general][..], 1), (&[own, general], 0), (&[general, own], 0)] {
            let text = include_str!("../../../config/systemd/hushwire.service").to_owned();
            let settings = Settings::parse(&without_general_reset(&(text + &drop_ins.concat())));
            let unit = Unit { name: "hushwire".into(), settings };
            assert_eq!(unit.key_files().len(), count, "{drop_ins:?}");
        }
    }

    #[test]
    fn last_credential_of_a_name_wins() {
        for (line, source) in [
            ("LoadCredential=private.key:/run/secrets/key", "/run/secrets/key"),
            ("LoadCredential=private.key:gossip", "private.key"),
            ("LoadCredentialEncrypted=private.key:/etc/key.cred", "private.key"),
            ("LoadCredential=private.key:/run/secrets/%H.key", "private.key"),
            ("SetCredential=private.key:/AAA", "/etc/hushwire/private.key"),
        ] {
            let text = [include_str!("../../../config/systemd/hushwire.service"), line].concat();
            let unit = Unit { name: "hushwire".into(), settings: Settings::parse(&text) };
            assert_eq!(unit.credentials(), [("private.key".into(), source.into())], "{line}");
        }
    }
}
