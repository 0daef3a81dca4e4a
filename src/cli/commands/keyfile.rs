//! Writes a key to a new file.
//!
//! The file has mode 0600 from the start, and is written completely or not at all. An existing file
//! is never overwritten.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use zeroize::Zeroizing;

use crate::tunnel::KEY_BASE64_LEN;

/// A new key file, which is deleted on drop unless [`KeyFile::keep`] was called.
pub(super) struct KeyFile {
    path: PathBuf,
    keep: bool,
}

/// The reason why no key file was written.
pub(super) enum NotWritten {
    /// The path exists, and was not changed.
    Exists,
    Failed(io::Error),
}

impl KeyFile {
    /// Writes a key in base64 to a new file.
    pub(super) fn write(path: &Path, key: &str) -> Result<Self, NotWritten> {
        // `create_new` neither overwrites a file nor follows a symbolic link.
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path);
        let file = file.map_err(|error| match error.kind() {
            io::ErrorKind::AlreadyExists => NotWritten::Exists,
            _ => NotWritten::Failed(error),
        })?;

        let key_file = Self { path: path.to_owned(), keep: false };
        key_file.write_key(file, key).map_err(NotWritten::Failed)?;
        Ok(key_file)
    }

    fn write_key(&self, mut file: File, key: &str) -> io::Result<()> {
        let mut line = Zeroizing::new(String::with_capacity(KEY_BASE64_LEN + 1));
        line.push_str(key);
        line.push('\n');

        file.write_all(line.as_bytes())?;
        file.sync_all()?;
        // Sync the directory as well, to persist the new directory entry.
        File::open(parent_directory(&self.path))?.sync_all()
    }

    /// Keeps the file.
    pub(super) fn keep(mut self) {
        self.keep = true;
    }
}

/// Returns the directory of a file. A bare file name is in the current directory.
pub(super) fn parent_directory(path: &Path) -> &Path {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    parent.unwrap_or(Path::new("."))
}

impl Drop for KeyFile {
    fn drop(&mut self) {
        if !self.keep {
            // Ignore errors, because the command is already failing. If the file stays, the next
            // run reports that the key file exists.
            let _ = std::fs::remove_file(&self.path);
        }
    }
}
