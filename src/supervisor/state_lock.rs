//! The lock that lets only one supervisor run a tunnel with a state directory.
//!
//! `docker compose run` starts a second container with the volumes of the live one. Its tunnel
//! would have the same key, and take the sessions with all peers away from the live member.

use std::fs::{File, TryLockError};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use crate::launcher::log::warn;
use crate::sys::file::create_readable_directory;

pub(super) struct StateLock {
    /// `None` if the directory is not writable. The tunnel then runs without the lock.
    file: Option<File>,
    has_warned: bool,
}

impl StateLock {
    /// Creates the lock file, and the state directory with a mode that lets the launcher read it.
    ///
    /// Create the directory before the tunnel starts. In an image without `/var`, the tunnel would
    /// create `/var` for its control socket, with a mode that lets only root enter.
    pub(super) fn open(path: &Path) -> Self {
        let directory = path.parent().unwrap_or(path);
        let mut options = File::options();
        // Restrict the file to its owner, because any user who can open it could hold the lock.
        options.append(true).create(true).mode(0o600);
        options.custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK);

        let opened = create_readable_directory(directory).and_then(|()| options.open(path));
        if let Err(error) = &opened {
            warn(&format!(
                "cannot write to {}: {error}; it must belong to root. In a container, mount a writable \
                 volume there",
                directory.display()
            ));
        }
        Self { file: opened.ok(), has_warned: false }
    }

    /// Returns true if another process holds the lock. Otherwise takes the lock, and holds it until
    /// this process exits.
    pub(super) fn is_held_elsewhere(&mut self) -> bool {
        let Some(file) = &self.file else { return false };
        // Only `WouldBlock` counts as held. Other errors, as on a file system without locks, must
        // not keep the tunnel down.
        let is_held = matches!(file.try_lock(), Err(TryLockError::WouldBlock));
        if is_held && !self.has_warned {
            self.has_warned = true;
            warn(
                "another `hushwire run` uses the same state directory, so no tunnel starts here \
                 until that one exits",
            );
        }
        is_held
    }
}
