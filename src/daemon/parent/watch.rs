//! Detects changes to the configuration file, the site file and the key files, for
//! `hushwire up --watch`.
//!
//! Each check compares the files' metadata, so no key is read. Symbolic links are followed, which
//! detects an update that the kubelet makes by swapping a link.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use crate::config::{self, Environment, Netns, Site};

/// The version of each file; `None` if the file is missing or inaccessible.
type Fingerprint = Vec<Option<Version>>;

#[derive(PartialEq)]
struct Version {
    inode: u64,
    size: u64,
    /// The file's ctime, in seconds and nanoseconds.
    ctime: (i64, i64),
}

impl Version {
    fn of(path: &Path) -> Option<Self> {
        let file = path.metadata().ok()?;
        Some(Self {
            inode: file.ino(),
            size: file.size(),
            ctime: (file.ctime(), file.ctime_nsec()),
        })
    }
}

pub(super) struct Watch {
    config: PathBuf,
    environment: Environment,
    paths: Vec<PathBuf>,
    /// The files as they were before the last start or reload.
    loaded_versions: Fingerprint,
    /// The files at the last poll.
    polled_versions: Fingerprint,
}

impl Watch {
    pub(super) fn new(config: PathBuf, environment: Environment) -> Self {
        let mut watch = Self {
            config,
            environment,
            paths: Vec::new(),
            loaded_versions: Vec::new(),
            polled_versions: Vec::new(),
        };
        watch.reset();
        watch
    }

    /// Records the current state of the files as loaded. Call this before reading them.
    pub(super) fn reset(&mut self) {
        // An invalid file names no keys. The start or reload that follows reports its errors.
        let parsed = config::load_for_all(&self.config);
        let keys = parsed.iter().flat_map(|config| &config.key_files.all);
        let keys = keys.flat_map(|key| config::key_paths(key, &self.config, &self.environment));

        let beside = [Site::path_beside(&self.config), Netns::path_beside(&self.config)];
        self.paths = keys.chain([self.config.clone()]).chain(beside).collect();
        self.loaded_versions = self.fingerprint();
    }

    /// Returns true if a file has changed, and has been stable since the last poll. The delay lets
    /// a writer finish.
    pub(super) fn has_changed(&mut self) -> bool {
        let now = self.fingerprint();
        let before = std::mem::replace(&mut self.polled_versions, now);
        self.polled_versions == before && self.polled_versions != self.loaded_versions
    }

    /// Returns true if a file has changed, but may not be complete yet.
    pub(super) fn is_pending(&self) -> bool {
        self.polled_versions != self.loaded_versions
    }

    pub(super) fn paths(&self) -> &[PathBuf] {
        &self.paths
    }

    fn fingerprint(&self) -> Fingerprint {
        self.paths.iter().map(|path| Version::of(path)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_netns_of_the_machine_is_a_change() {
        let directory = tempfile::tempdir().unwrap();
        let mut watch = Watch::new(directory.path().join("office.toml"), Environment::default());
        assert_eq!([watch.has_changed(), watch.has_changed()], [false, false]);

        std::fs::write(directory.path().join("office.netns"), "docker:alertmanager").unwrap();
        assert_eq!([watch.has_changed(), watch.has_changed()], [false, true]);
    }
}
