//! Lets `hushwire check` accept a file on a developer's machine, whose own WireGuard may have port
//! 51820.

use std::path::Path;

use tempfile::TempDir;

/// Returns a `$STATE_DIRECTORY` that has this file as its last good configuration.
pub(crate) fn state_directory(config: impl AsRef<Path>) -> TempDir {
    let (config, directory) = (config.as_ref(), TempDir::new().unwrap());
    let name = config.to_str().unwrap().trim_start_matches('/').replace('/', "-");
    std::fs::copy(config, directory.path().join(name)).unwrap();
    directory
}
