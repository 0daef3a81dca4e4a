//! Gathers the facts for the checks, from the running hushwire and from its files.

use std::path::{Path, PathBuf};

use super::files;
use super::settle::fetch_settled;
use crate::config::model::{Config, Keys};
use crate::config::{self, Document, Errors};
use crate::control::uapi::ClientError;
use crate::daemon::{LastKnownGood, drift};
use crate::deployment::Deployment;
use crate::doctor::facts::{Daemon, Facts};
use crate::health::warning::Warning;
use crate::setup::conflicts::{Conflict, Proposal, Subject};
use crate::setup::unit::sandbox;
use crate::sys::parallel;

type Loaded = Result<(Config, Keys), Errors>;

/// The sources of the facts. Only `cli` may read key files, so it passes in the functions that do
/// so.
pub(crate) struct Sources<'a> {
    pub(crate) interface: &'a str,
    /// The configuration file, unless the running hushwire names another one.
    pub(crate) path: &'a Path,
    pub(crate) state_directory: Option<&'a Path>,
    pub(crate) deployment: &'a Deployment,
    /// Returns the command that starts hushwire with a file.
    pub(crate) start_command: fn(&Path) -> String,
    /// Reads a file and its keys, as the service would.
    pub(crate) load: &'a dyn Fn(&Path) -> Loaded,
    /// Parses a copy of a file, and reads its keys.
    pub(crate) parse: &'a dyn Fn(&Document) -> Loaded,
}

impl Sources<'_> {
    /// Reads the status and the configuration. Also returns the keys from the configuration's key
    /// files.
    ///
    /// # Errors
    /// Fails if this user may not query the running hushwire. Any other error is recorded in the
    /// facts.
    pub(crate) fn gather(&self) -> Result<(Facts, Option<Keys>), ClientError> {
        let mut daemon = match fetch_settled(self.interface) {
            Err(error @ ClientError::Denied(_)) => return Err(error),
            Err(error) => Err(error.with_start(|| (self.start_command)(self.path))),
            result => result,
        };
        let running_config =
            daemon.as_ref().ok().and_then(|daemon| daemon.state.configuration.clone());
        let path = running_config.as_ref().map_or(self.path, |loaded| &loaded.path);

        // The next start would use the file, or else the last good copy.
        let last_good = LastKnownGood::of(path, self.state_directory);
        let (file, errors) = match (self.load)(path) {
            Ok(loaded) => (Some(loaded), None),
            Err(errors) => (None, Some(errors)),
        };
        let public_key = file.as_ref().map(|(_, keys)| keys.private.public_key().to_string());
        let next_config = file.or_else(|| self.parse_copy(last_good.read()));

        let mut conflicts = match &next_config {
            Some((config, _)) => self.take_conflicts(config, &mut daemon),
            None => Vec::new(),
        };
        if running_config.as_ref().is_none_or(|loaded| !loaded.reload_successful) {
            conflicts.extend(unreadable_for_service(path));
        }

        // Prefer the configuration that the daemon has loaded, because changes to the file have no
        // effect until a reload.
        let status = daemon.as_ref().ok().map(|daemon| &daemon.state);
        let loaded_copy =
            status.and_then(|status| drift::loaded_copy(status, self.state_directory));
        let (config, keys) = self.parse_copy(loaded_copy).or(next_config).unzip();

        let facts = Facts {
            interface: self.interface.to_owned(),
            path: path.to_owned(),
            last_good_path: last_good.path().to_owned(),
            deployment: self.deployment.clone(),
            errors,
            config,
            public_key,
            conflicts,
            daemon,
        };
        Ok((facts, keys))
    }

    /// Returns the conflicts of a configuration with this machine, and removes the daemon's
    /// warnings that repeat them.
    fn take_conflicts(
        &self,
        config: &Config,
        daemon: &mut Result<Daemon, ClientError>,
    ) -> Vec<Warning> {
        use Subject::{GossipPort, Host, LiveCluster, RealAddress, Subnet, TcpPort, UdpPort};

        let status = daemon.as_ref().map(|daemon| &daemon.state);
        let mut subjects = vec![RealAddress, Subnet, Host, UdpPort, TcpPort];
        // Beside a running hushwire, the checks of Alertmanager report these two in more detail.
        if matches!(status, Err(ClientError::NotRunning { .. })) {
            subjects.extend([GossipPort, LiveCluster]);
        }
        let proposal = Proposal::with_status(
            config,
            &config.path,
            self.state_directory,
            self.deployment,
            status,
        );
        let mut found = proposal.beside(status.ok()).conflicts(&subjects);
        // The check of the firewall table reports a `strict` that is in force.
        found.retain(|conflict| conflict.subject != LiveCluster || conflict.is_error);

        let found: Vec<_> = found.iter().map(Conflict::to_warning).collect();
        if let Ok(Daemon { state, .. }) = daemon {
            state
                .warnings
                .retain(|warning| !found.iter().any(|conflict| conflict.repeats(warning)));
        }
        found
    }

    /// Parses a saved copy of the file. Errors are ignored, because the operator can fix only the
    /// file itself.
    fn parse_copy(&self, copy: Option<Document>) -> Option<(Config, Keys)> {
        (self.parse)(&copy?).ok()
    }
}

/// Returns the first of hushwire's files whose file system does not respond. Tries the
/// configuration file, its last good copy and the key files, because nearly every probe needs one
/// of them.
pub(crate) fn hung_path(config: &Path, state_directory: Option<&Path>) -> Option<PathBuf> {
    let last_good = LastKnownGood::of(config, state_directory);
    let is_hung = |path: &PathBuf| {
        let path = path.clone();
        // Use statfs(2): unlike a file's attributes, its result is never cached, and unlike a read,
        // it does not drain a pipe.
        parallel::within(files::TIMEOUT, move || rustix::fs::statfs(&path).is_ok()).is_none()
    };
    let own = [config, last_good.path()].map(Path::to_owned);
    // Look for key files only if the configuration is a regular file: a pipe can be read only once.
    let keys = || config.is_file().then(|| key_files(config)).into_iter().flatten();
    own.into_iter().find(is_hung).or_else(|| keys().find(is_hung))
}

/// Returns the key files that a configuration names. Another check reports the errors of the file.
fn key_files(path: &Path) -> Vec<PathBuf> {
    let parsed = config::load_for_all(path);
    parsed.map(|config| config.key_files.all).unwrap_or_default()
}

/// Returns why the systemd service cannot read a configuration or its keys.
fn unreadable_for_service(path: &Path) -> Vec<Warning> {
    sandbox::obstacles(path, &key_files(path))
        .into_iter()
        .map(|obstacle| Warning::other(obstacle.text))
        .collect()
}
