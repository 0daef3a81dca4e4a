//! A copy of the last good configuration, for a start with an invalid file.
//!
//! Otherwise, one invalid file on all machines would take down the cluster at their next reboot.

use std::fs;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use crate::config::strict;
use crate::sys::file;

/// The default directory of the copy. Under systemd, `$STATE_DIRECTORY` is used instead.
const DIRECTORY: &str = "/var/lib/hushwire";

/// The copy of a configuration file.
#[derive(Clone, Debug)]
pub struct LastKnownGood(PathBuf);

impl LastKnownGood {
    /// Returns the copy that belongs to a configuration file. `directory` is `$STATE_DIRECTORY`.
    pub fn of(config: &Path, directory: Option<&Path>) -> Self {
        let config = std::path::absolute(config).unwrap_or_else(|_| config.to_owned());
        let name = config.to_string_lossy().trim_start_matches('/').replace('/', "-");
        Self(directory.unwrap_or(Path::new(DIRECTORY)).join(name))
    }

    /// Returns the path of the copy.
    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Returns the path of the copy to show to an operator. This prefers the verbatim copy, in
    /// which `strict` is not commented out.
    pub(crate) fn usable_path(&self) -> PathBuf {
        let verbatim = self.verbatim_path();
        // The verbatim copy may be outdated, because version 0.4 updates only the main copy.
        let is_current = self.read().is_some_and(|text| has_text(&verbatim, &text));
        if is_current { verbatim } else { self.0.clone() }
    }

    /// Returns the path of the verbatim copy. The main copy has `strict` commented out, so that
    /// version 0.3 can parse it. The verbatim copy exists only if the two texts differ.
    fn verbatim_path(&self) -> PathBuf {
        let mut path = self.0.clone();
        path.as_mut_os_string().push(".verbatim");
        path
    }

    /// Returns the last good configuration, if there is one.
    pub fn read(&self) -> Option<String> {
        // Treat an unreadable copy as missing. The next configuration that works replaces it.
        let text = file::read(&self.0, file::MAX_LEN).ok()?;
        str::from_utf8(&text).ok().map(strict::reveal)
    }

    /// Replaces the copy with a configuration that works.
    ///
    /// # Errors
    /// The configuration was not copied. An older copy is then deleted, unless its directory is not
    /// writable.
    pub fn write(&self, text: &str) -> io::Result<()> {
        let hidden = strict::hide(text);

        // Failing to write the verbatim copy is not an error. Operators are then pointed to the
        // main copy, from which this version restores `strict`.
        let verbatim = self.verbatim_path();
        let has_verbatim =
            hidden != text && (has_text(&verbatim, text) || replace(&verbatim, text).is_ok());
        if !has_verbatim {
            // Ignore errors: the file usually does not exist, and `usable_path` ignores it if it is
            // outdated.
            let _ = fs::remove_file(&verbatim);
        }

        if self.read().as_deref() == Some(text) {
            return Ok(());
        }
        let Err(error) = replace(&self.0, &hidden) else { return Ok(()) };

        // The disk may be full, so try to overwrite the older copy in place.
        if overwrite(&self.0, hidden.as_bytes()).is_ok() {
            return Ok(());
        }

        // Delete the older copy, because it may contain the key of a removed machine. The caller
        // warns if the file is still there.
        let _ = fs::remove_file(&self.0);
        Err(error)
    }
}

fn has_text(path: &Path, text: &str) -> bool {
    file::read(path, file::MAX_LEN).is_ok_and(|bytes| *bytes == text.as_bytes())
}

/// Atomically replaces a file in the state directory.
///
/// # Errors
/// Fails if the directory is not writable, or the disk is full. The file is then unchanged.
pub(crate) fn replace(path: &Path, text: &str) -> io::Result<()> {
    // Make the file world-readable: it contains no secret, and the boot unit reads it as another
    // user.
    file::replace(path, text.as_bytes(), 0o644)
}

/// Overwrites a file in place, which needs no free space unless the new text is longer.
fn overwrite(path: &Path, text: &[u8]) -> io::Result<()> {
    let file = fs::File::options().write(true).open(path)?;
    let Some((first, rest)) = text.split_first() else { return file.set_len(0) };

    // Put a NUL at the start until the rest is written. That makes the file invalid TOML, so a
    // crash leaves no partial configuration that could be loaded.
    file.write_all_at(b"\0", 0)?;
    file.sync_data()?;

    file.write_all_at(rest, 1)?;
    file.set_len(text.len() as u64)?;
    file.sync_data()?;

    file.write_all_at(&[*first], 0)?;
    file.sync_all()
}
