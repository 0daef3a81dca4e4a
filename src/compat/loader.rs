//! The keys and their loader as versions 0.3 to 0.10 published them, without the standby keys of a
//! rotation.

use std::path::Path;

use super::config::Config;
use crate::config::{Environment, Errors, loader, model};
use crate::deployment::Deployment;
use crate::tunnel::{PresharedKey, PrivateKey};

/// The secrets of this machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Keys {
    /// Our own key.
    pub private: PrivateKey,
    /// The key shared with each peer of the configuration, in the same order.
    pub preshared: Vec<Option<PresharedKey>>,
}

/// Reads a configuration file and its key files.
///
/// # Errors
/// All errors of these files.
pub fn load(path: &Path, environment: &Environment) -> Result<(Config, Keys), Errors> {
    loader::load(path, environment, &Deployment::Unknown).map(from_current)
}

/// Reads a configuration from its text, as [`load`] does, and its key files.
///
/// # Errors
/// All errors of the text and the key files.
pub fn parse(text: &str, path: &Path, environment: &Environment) -> Result<(Config, Keys), Errors> {
    loader::parse(text, path, environment, &Deployment::Unknown).map(from_current)
}

fn from_current((config, keys): (model::Config, model::Keys)) -> (Config, Keys) {
    (Config::from_current(config), Keys { private: keys.private, preshared: keys.preshared })
}
