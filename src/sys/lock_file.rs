//! A lock between processes, which the kernel releases if its owner is killed.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;

/// An exclusive lock on a file that only its owner can open. Dropping the lock deletes the file.
pub(crate) struct LockFile {
    path: &'static Path,
    _file: File,
}

impl LockFile {
    /// Takes the lock. Calls `announce` if it has to wait for another process.
    pub(crate) fn acquire(path: &'static Path, announce: impl Fn()) -> io::Result<Self> {
        loop {
            let file = File::options().append(true).create(true).mode(0o600).open(path)?;
            if file.try_lock().is_err() {
                announce();
                file.lock()?;
            }

            // The previous holder may have deleted the file while we waited. A lock on a deleted
            // file excludes nobody, so try again in that case.
            if file.metadata()?.nlink() > 0 {
                return Ok(Self { path, _file: file });
            }
        }
    }
}

impl Drop for LockFile {
    fn drop(&mut self) {
        // A failure is harmless: closing the file releases the lock, even if the file remains.
        let _ = fs::remove_file(self.path);
    }
}
