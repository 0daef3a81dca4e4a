//! The checks of `doctor` with the API of version 0.3. Nothing in hushwire uses this.

use std::io;
use std::path::PathBuf;

use super::config::Config;
use crate::config::{DEFAULT_PATH, Errors};
use crate::control::uapi::ClientError;
use crate::deployment::Deployment;
use crate::doctor::facts::{self, Daemon};
use crate::doctor::{Finding, check, find_conflicts};
use crate::health::cluster::Cluster;
use crate::health::state::DaemonState;
use crate::health::status::Status;
use crate::health::warning::Warning;

/// The Kubernetes pod in which this process runs.
#[derive(Debug)]
pub struct Pod {
    /// `$POD_NAMESPACE`.
    pub namespace: Option<String>,
}

/// The current state of this machine, as far as hushwire knows it.
pub struct Facts {
    /// The name of the overlay interface.
    pub interface: String,
    pub status: Result<Status, ClientError>,
    /// The reports of all machines. None if the running hushwire cannot query them.
    pub cluster: Option<Cluster>,
    /// The errors of the configuration file.
    pub errors: Option<Errors>,
    /// The configuration in use if it is known, else the configuration in the file.
    pub config: Option<Config>,
    /// The public key that belongs to the private key file, if that can be read.
    pub public_key: Option<String>,
    /// The conflicts of the file with this machine, each with its fix.
    pub conflicts: Vec<String>,
    /// The path of the last good configuration.
    pub kept: PathBuf,
    /// Unused. It remains because version 0.3 has published it.
    #[doc(hidden)]
    pub flags: String,
}

/// Returns the conflicts of a configuration with this machine, each with its fix.
pub fn conflicts(config: &Config, running: Option<&Status>) -> Vec<String> {
    let running = running.cloned().map(DaemonState::from);
    let warnings = find_conflicts(&config.to_current(), running.as_ref());
    warnings.into_iter().map(|warning| warning.text).collect()
}

pub fn examine(facts: &Facts) -> Vec<Finding> {
    let daemon = facts.status.as_ref().map_err(copy_error).map(|status| {
        let mut state = DaemonState::from(status.clone());
        state.warnings.retain(|warning| !facts.conflicts.contains(&warning.text));
        Daemon { state, cluster: facts.cluster.clone().map(Into::into), cluster_error: None }
    });
    let current = facts::Facts {
        interface: facts.interface.clone(),
        path: facts.config.as_ref().map_or(DEFAULT_PATH.into(), |config| config.path.clone()),
        daemon,
        errors: facts.errors.clone(),
        config: facts.config.as_ref().map(Config::to_current),
        public_key: facts.public_key.clone(),
        conflicts: facts.conflicts.iter().map(Warning::other).collect(),
        last_good_path: facts.kept.clone(),
        deployment: Deployment::Unknown,
    };
    check(&current, None).entries.into_iter().map(|entry| entry.finding).collect()
}

/// Returns a new error of the same kind and text. `ClientError` has no `clone`, because an I/O
/// error cannot be cloned.
fn copy_error(error: &ClientError) -> ClientError {
    match error {
        ClientError::NotRunning { interface, path, start } => ClientError::NotRunning {
            interface: interface.clone(),
            path: path.clone(),
            start: start.clone(),
        },
        ClientError::Denied(path) => ClientError::Denied(path.clone()),
        ClientError::NotHushwire(path) => ClientError::NotHushwire(path.clone()),
        ClientError::Silent(path, waited) => ClientError::Silent(path.clone(), *waited),
        ClientError::System { path, error } => ClientError::System {
            path: path.clone(),
            error: io::Error::new(error.kind(), error.to_string()),
        },
    }
}
