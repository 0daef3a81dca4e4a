//! Loads a configuration for a command, and reads its keys from the same paths as the systemd
//! service.
//!
//! `LoadCredential=` can name any path, so a key need not be next to the configuration.

use std::path::{Path, PathBuf};

use super::Environment;
use crate::config::model::{Config, Keys};
use crate::config::{self, Document, Errors, ServiceUser, loader};
use crate::daemon::LastKnownGood;
use crate::deployment::Deployment;
use crate::setup::unit::Unit;

/// Parses a configuration, and reads its keys. Unlike `check`, this does not require that the
/// service can read the keys: hushwire may have been started by hand.
pub(super) fn parse(
    document: &Document,
    environment: &Environment,
    deployment: &Deployment,
) -> Result<(Config, Keys), Errors> {
    let path = document.path();
    let (config, keys) =
        loader::parse(document, &key_sources(path, environment, deployment), deployment)?;
    Ok((LastKnownGood::of(path, environment.state_directory.as_deref()).with_latch(config), keys))
}

/// Like [`parse`], but falls back to the keys next to the configuration. Alertmanager may need its
/// cluster flags at boot, before a secret store is mounted.
pub(super) fn parse_for_flags(
    document: &Document,
    environment: &Environment,
    deployment: &Deployment,
) -> Result<(Config, Keys), Errors> {
    parse(document, environment, deployment).or_else(|errors| {
        loader::parse(document, &environment.config, deployment).map_err(|_| errors)
    })
}

/// Returns the path of a key that a configuration names; `None` if there is no such file.
pub(super) fn find_key(
    file: &Path,
    configuration: &Path,
    environment: &Environment,
    deployment: &Deployment,
) -> Option<PathBuf> {
    let sources = key_sources(configuration, environment, deployment);
    config::key_paths(file, configuration, &sources).into_iter().find(|path| path.exists())
}

/// Returns the service that runs with a configuration file. `run` and sidecars use no service, even
/// if the package is installed.
pub(super) fn service(configuration: &Path, deployment: &Deployment) -> Option<ServiceUser> {
    deployment.is_host().then(|| Unit::find(configuration))?.as_ref().map(Unit::user)
}

fn key_sources(
    configuration: &Path,
    environment: &Environment,
    deployment: &Deployment,
) -> config::Environment {
    // Skip the loader's check that the service can read the keys. The loader runs that check only
    // for an unprivileged user, so clearing `is_unprivileged` disables it.
    let without_access_check = |service| ServiceUser { is_unprivileged: false, ..service };
    let service = service(configuration, deployment).map(without_access_check);
    config::Environment { service, ..environment.config.clone() }
}
