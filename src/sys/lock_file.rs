//! A lock between processes, which the kernel releases if its owner is killed.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;

use rustix::fs::{FlockOperation, flock};

/// An exclusive lock. Its file is deleted with it, and no other user can open that.
pub(crate) struct LockFile {
    path: &'static Path,
    _file: File,
}

impl LockFile {
    /// Takes the lock. Calls `announce` if it has to wait for another process.
    pub(crate) fn acquire(path: &'static Path, announce: impl Fn()) -> io::Result<Self> {
        loop {
            let file = File::options().append(true).create(true).mode(0o600).open(path)?;
            if flock(&file, FlockOperation::NonBlockingLockExclusive).is_err() {
                announce();
                flock(&file, FlockOperation::LockExclusive)?;
            }

            // The previous owner may have deleted the file meanwhile.
            if file.metadata()?.nlink() > 0 {
                return Ok(Self { path, _file: file });
            }
        }
    }
}

impl Drop for LockFile {
    fn drop(&mut self) {
        // A file that stays locks nothing.
        let _ = fs::remove_file(self.path);
    }
}
