//! Follows the configuration file of a running hushwire, which can change while `wait` runs.

use std::path::PathBuf;

use super::{Environment, Failure, load, read_or_last_known_good};
use crate::config::Document;
use crate::config::model::Config;
use crate::deployment::Deployment;
use crate::health::status::Status;

/// A cache of the configuration that the daemon runs with.
#[derive(Default)]
pub(super) struct RunningConfig {
    last: Option<CachedConfig>,
}

/// The result of [`RunningConfig::refresh`].
pub(super) struct Refreshed<'a> {
    pub(super) config: &'a Config,
    /// True if this call has loaded the configuration, instead of returning the cached one.
    pub(super) is_new: bool,
}

struct CachedConfig {
    key: CacheKey,
    config: Config,
}

/// The cache key: the configuration is read again when one of these fields changes.
#[derive(PartialEq)]
struct CacheKey {
    path: PathBuf,
    file: Option<Document>,
    /// The hash of the daemon's configuration, and the daemon's public key. A reload that changes
    /// the last good copy or the private key changes one of them, even if `file` stays the same.
    loaded_hash: u64,
    public_key: String,
}

impl RunningConfig {
    /// Returns the current configuration, from the cache if possible. `option` is the flag of
    /// `wait` that needs the configuration, and appears in the error message.
    pub(super) fn refresh(
        &mut self,
        status: &Status,
        option: &str,
        environment: &Environment,
        deployment: &Deployment,
    ) -> Result<Refreshed<'_>, Failure> {
        let Some(running) = &status.configuration else {
            let text = format!("{option} needs a configuration file, and this interface has none");
            return Err(Failure::failed(text));
        };
        let key = CacheKey {
            path: running.path.clone(),
            file: Document::read(&running.path).ok(),
            loaded_hash: running.hash,
            public_key: status.interface.public_key.clone(),
        };
        let read = || {
            let parse = |file: &Document| load::parse(file, environment, deployment);
            read_or_last_known_good(&running.path, environment, parse).map(|(config, _)| config)
        };

        let (current, is_new) = match self.last.take() {
            None => (CachedConfig { key, config: read()? }, true),
            Some(last) if last.key == key => (last, false),
            // If reading fails, keep the cached configuration. The file or the key may be half
            // written, and the next poll tries again.
            Some(last) => {
                read().map_or((last, false), |config| (CachedConfig { key, config }, true))
            }
        };
        Ok(Refreshed { config: &self.last.insert(current).config, is_new })
    }
}
