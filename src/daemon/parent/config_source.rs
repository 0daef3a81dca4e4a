//! Loads the configuration from the file, or from the last good copy while the file is invalid.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use tracing::{error, info};

use super::loaded_config::LoadedConfig;
use super::state_dir::last_known_good::LastKnownGood;
use super::watch::Watch;
use crate::config::{self, Document};
use crate::daemon::error::Error;

pub(super) struct ConfigSource {
    path: PathBuf,
    last_known_good: LastKnownGood,
    /// Detects changes to the files; `None` without `--watch`.
    watch: Option<Watch>,
    /// The file at the last poll. Used only while the last good copy is in service.
    polled: Option<Document>,
}

impl ConfigSource {
    /// Creates the source. With `--watch`, `watch` is the environment that locates the key files.
    pub(super) fn new(
        path: PathBuf,
        last_known_good: LastKnownGood,
        watch: Option<config::Environment>,
    ) -> Self {
        let watch = watch.map(|environment| Watch::new(path.clone(), environment));
        Self { path, last_known_good, watch, polled: None }
    }

    pub(super) fn last_known_good(&self) -> &LastKnownGood {
        &self.last_known_good
    }

    /// Reads the file.
    pub(super) fn read(&mut self) -> Result<LoadedConfig, Error> {
        if let Some(watch) = &mut self.watch {
            watch.reset();
        }
        Ok(LoadedConfig::parse(Document::read(&self.path)?)?)
    }

    /// Returns true if the file or a key file has changed since [`Self::read`]. Always false
    /// without `--watch`.
    pub(super) fn has_changed(&mut self) -> bool {
        self.watch.as_mut().is_some_and(Watch::has_changed)
    }

    /// Returns true if [`Self::has_changed`] has seen a change that it has not reported yet.
    pub(super) fn is_changing(&self) -> bool {
        self.watch.as_ref().is_some_and(Watch::is_pending)
    }

    /// Returns the files whose changes are detected.
    pub(super) fn watched(&self) -> impl Iterator<Item = &Path> {
        self.watch.iter().flat_map(Watch::paths).map(PathBuf::as_path)
    }

    /// Returns the last good configuration to use instead of the file. Returns `None` if the file
    /// has not caused `error`, or there is no usable copy.
    pub(super) fn fallback(&mut self, error: &Error) -> Option<LoadedConfig> {
        if !error.is_caused_by_file() {
            return None;
        }
        // Without a usable copy, the caller reports the error of the file.
        let loaded = LoadedConfig::parse(self.last_known_good.read()?).ok()?;
        let current = Document::read(&self.path).ok();
        // The worker has refused the file after reading its keys. An identical copy names the same
        // key files, so the worker would refuse the copy too.
        if matches!(error, Error::Refused(_)) && current.as_ref() == Some(loaded.document()) {
            return None;
        }
        error!("{error}");

        let fault = if error.lacks_capability() { "needs more capabilities" } else { "has errors" };
        let mut problem = format!(
            "{} {fault}; hushwire runs with the last good configuration, {}",
            self.path.display(),
            self.last_known_good.path().display()
        );

        // Revoke each public key that is in the last good copy but not in the invalid file, because
        // the operator may have removed a machine. If the file cannot be read, no key is revoked.
        // An unreadable `netns` file says nothing about the keys, so leave that file out.
        let shared = Document::read_shared(&self.path).ok();
        let revoked =
            shared.map(|file| loaded.shared_config().keys_missing_in(&file)).unwrap_or_default();
        match revoked.len() {
            0 => {}
            1 => problem += ", without a public key that is not in the file",
            count => problem += &format!(", without {count} public keys that are not in the file"),
        }
        error!("{problem}; fix this, then run `hushwire reload`");

        self.polled = current;
        Some(loaded.into_fallback(problem, revoked))
    }

    /// Returns the configuration if the file is valid and unchanged since the last call. If the
    /// file has just changed, an editor may still be writing it.
    pub(super) fn poll_repaired(&mut self) -> Option<LoadedConfig> {
        // A read error needs no report: the status already says that the file has errors.
        let file = Document::read(&self.path).ok()?;
        let is_stable = self.polled.replace(file.clone()).as_ref() == Some(&file);
        LoadedConfig::parse(file).ok().filter(|_| is_stable)
    }

    /// Saves a configuration as the last good one. Fails only if the operator must act.
    pub(super) fn save(&self, loaded: &LoadedConfig) -> Result<(), String> {
        let Err(error) = self.last_known_good.write(loaded.document().original()) else {
            return Ok(());
        };
        let path = self.last_known_good.path();
        let problem = format!("cannot copy the configuration to {}: {error}", path.display());

        let fix = match (error.kind(), path.exists()) {
            (_, true) => "delete that file, or a start with an invalid file will use it",
            // This is normal in a container without a volume for the copy, so do not warn.
            (ErrorKind::ReadOnlyFilesystem | ErrorKind::PermissionDenied, false) => {
                info!("{problem}; a start with an invalid file will fail");
                return Ok(());
            }
            _ => "free some space, or a start with an invalid file will fail",
        };
        Err(format!("{problem}; {fix}"))
    }
}
