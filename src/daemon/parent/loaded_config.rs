//! The parent's view of a valid configuration: it covers all machines, and contains no keys.

use std::cell::OnceCell;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::PathBuf;

use rustix::fs::{MemfdFlags, memfd_create};

use crate::config::model::Config;
use crate::config::{Document, Errors, Revoked, Site};
use crate::daemon::clock;

/// One load of the configuration. A worker that replaces a crashed one gets the same instance.
pub(super) struct LoadedConfig {
    document: Document,
    config: Config,
    key_files: Vec<PathBuf>,
    /// Why the last good copy was loaded instead of the file; `None` if the file itself was loaded.
    fallback_reason: Option<String>,
    /// Public keys that are in the last good copy, but no longer in the file. No peer may use them.
    revoked: Revoked,
    /// A memory file in which a worker saves the changes of `wg set` for the next worker. The
    /// changes last until the next reload. The parent never reads this file.
    settings_file: OnceCell<OwnedFd>,
    /// The Unix time at which the configuration was read.
    loaded_at: f64,
}

impl LoadedConfig {
    /// Parses a configuration file.
    ///
    /// # Errors
    /// All errors, except those in key files.
    pub(super) fn parse(document: Document) -> Result<Self, Errors> {
        let (config, path) = (document.settings()?, document.path());
        let key_files = config.key_files.all.iter().map(|file| path.with_file_name(file)).collect();

        Ok(Self {
            document,
            config,
            key_files,
            fallback_reason: None,
            revoked: Revoked::new(),
            settings_file: OnceCell::new(),
            loaded_at: clock::unix_time(),
        })
    }

    /// Marks this configuration as the last good copy, loaded because the file is unusable.
    pub(super) fn into_fallback(self, fallback_reason: String, revoked: Revoked) -> Self {
        Self { fallback_reason: Some(fallback_reason), revoked, ..self }
    }

    pub(super) fn document(&self) -> &Document {
        &self.document
    }

    /// Returns the paths of the key files as configured. Copies in systemd's credentials directory
    /// are not included.
    pub(super) fn key_files(&self) -> &[PathBuf] {
        &self.key_files
    }

    /// Returns why the configuration file is not in use, if this is the last good copy.
    pub(super) fn fallback_reason(&self) -> Option<&str> {
        self.fallback_reason.as_deref()
    }

    pub(super) fn revoked(&self) -> &Revoked {
        &self.revoked
    }

    pub(super) fn hash(&self) -> u64 {
        self.document.text_hash()
    }

    pub(super) fn loaded_at(&self) -> f64 {
        self.loaded_at
    }

    /// Returns the memory file for the changes of `wg set`.
    pub(super) fn settings_file(&self) -> io::Result<BorrowedFd<'_>> {
        if let Some(file) = self.settings_file.get() {
            return Ok(file.as_fd());
        }

        let file = memfd_create("settings", MemfdFlags::CLOEXEC)?;
        Ok(self.settings_file.get_or_init(|| file).as_fd())
    }

    /// Returns the configuration that all machines share. It still has the peers whose keys are
    /// revoked.
    pub(super) fn shared_config(&self) -> &Config {
        &self.config
    }

    /// Returns the configuration of the machine with this `[[peer]]` block.
    pub(super) fn for_block(&self, block: Option<usize>) -> Config {
        let mut config = self.config.clone().for_block(block);
        // Add the endpoints from the site file, as the worker has just done. The parent's and the
        // worker's lists of endpoints must match, because the worker refers to an endpoint by its
        // index. An invalid site file is ignored here; `hushwire check` warns of it.
        if let (Some(_), Ok(Some(site))) = (block, Site::read(&config.path)) {
            site.add_services(&mut config);
        }
        config.revoke(&self.revoked, None);
        config
    }
}
