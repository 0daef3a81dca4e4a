//! A copy of the last good configuration, for a start with an invalid file.
//!
//! Otherwise, one invalid file on all machines would take down the cluster at their next reboot.

use std::fs;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use crate::alertmanager::membership::Membership;
use crate::config::Document;
use crate::config::model::Config;
use crate::sys::file;

/// The default directory of the copy. Under systemd, `$STATE_DIRECTORY` is used instead.
const DIRECTORY: &str = "/var/lib/hushwire";

/// The copy of a configuration file.
#[derive(Clone, Debug)]
pub(crate) struct LastKnownGood {
    path: PathBuf,
    /// The file that this is a copy of.
    config: PathBuf,
}

impl LastKnownGood {
    /// Returns the copy that belongs to a configuration file. `directory` is `$STATE_DIRECTORY`.
    pub(crate) fn of(config: &Path, directory: Option<&Path>) -> Self {
        let absolute = std::path::absolute(config).unwrap_or_else(|_| config.to_owned());
        let name = absolute.to_string_lossy().trim_start_matches('/').replace('/', "-");
        let path = directory.unwrap_or(Path::new(DIRECTORY)).join(name);
        Self { path, config: config.to_owned() }
    }

    /// Returns the path of the copy.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns a configuration with the `strict` that hushwire has turned on by itself, if any.
    pub(crate) fn with_latch(&self, mut config: Config) -> Config {
        let published = Membership::read(&Membership::path_beside(&self.path));
        config.set_latch(published.ok().and_then(|stored| stored.latch_for(config.gossip_port())));
        config
    }

    /// Deletes the latch from the published membership, and returns true if it had one. A running
    /// hushwire notices that.
    pub(crate) fn delete_latch(&self) -> io::Result<bool> {
        delete_latch(&Membership::path_beside(&self.path))
    }

    /// Deletes the latches of all configurations in the state directory.
    pub(crate) fn delete_all_latches(directory: Option<&Path>) -> io::Result<()> {
        // A machine on which hushwire has never run has no such directory.
        let entries = fs::read_dir(directory.unwrap_or(Path::new(DIRECTORY))).into_iter().flatten();
        let paths = entries.flatten().map(|entry| entry.path());
        let mut memberships =
            paths.filter(|path| path.extension().is_some_and(|end| end == "member"));
        memberships.try_for_each(|path| delete_latch(&path).map(drop))
    }

    /// Returns the last good configuration, if there is one.
    pub(crate) fn read(&self) -> Option<Document> {
        // Treat an unreadable copy as missing. The next configuration that works replaces it.
        let text = file::read_text(&self.path, file::MAX_LEN).ok()?;
        Some(Document::new(&text, &self.config))
    }

    /// Replaces the copy with a configuration that works.
    ///
    /// # Errors
    /// The configuration was not copied. An older copy is then deleted, unless its directory is not
    /// writable.
    pub(crate) fn write(&self, text: &str) -> io::Result<()> {
        // A state directory may have a second copy. Delete it, or an operator could restore a
        // removed machine's key from it.
        let mut second = self.path.clone();
        second.as_mut_os_string().push(".verbatim");
        let _ = fs::remove_file(second);

        if has_text(&self.path, text) {
            return Ok(());
        }
        let Err(error) = replace(&self.path, text) else { return Ok(()) };

        // The disk may be full, so try to overwrite the older copy in place.
        if overwrite(&self.path, text.as_bytes()).is_ok() {
            return Ok(());
        }

        // Delete the older copy, because it may contain the key of a removed machine. The caller
        // warns if the file is still there.
        let _ = fs::remove_file(&self.path);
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

fn delete_latch(path: &Path) -> io::Result<bool> {
    let Ok(membership @ Membership { latch: Some(_), .. }) = Membership::read(path) else {
        return Ok(false);
    };
    Membership { is_strict: false, latch: None, ..membership }.publish(path).map(|()| true)
}
