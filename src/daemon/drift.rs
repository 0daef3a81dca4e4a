//! Detects a configuration file that was changed and not reloaded, for `status`, `doctor` and
//! `check`.

use std::path::Path;

use crate::config::Document;
use crate::daemon::parent::LastKnownGood;
use crate::health::cause::{Cause, Context};
use crate::health::status::Status;
use crate::text;

/// A change to the configuration file that the running hushwire has not loaded.
pub(crate) struct Drift {
    /// The names of the peers that the daemon still uses but the file no longer has, as one string.
    pub(crate) revoked: String,
}

impl Drift {
    /// Compares the settings of the file with those in use. Comments and layout do not count.
    pub(crate) fn detect(status: &Status) -> Option<Self> {
        let running = status.configuration.as_ref()?;
        // Skip a path such as `/dev/stdin`, which refers to a different file in this process than
        // in the daemon.
        if ["/dev", "/proc"].iter().any(|directory| running.path.starts_with(directory)) {
            return None;
        }

        // Ignore errors: `doctor` and `check` report an unreadable or invalid file separately.
        let document = Document::read(&running.path).ok()?;
        let file = document.settings().ok();
        let is_loaded = file.as_ref().map_or(document.text_hash() == running.hash, |file| {
            // Compare `netns` separately, because it may come from this machine's `hushwire.netns`.
            status.settings_hash == Some(file.settings_hash)
                && file.interface.netns.as_ref().map(ToString::to_string) == status.interface.netns
        });
        if is_loaded {
            return None;
        }

        let mut revoked = Vec::new();
        for peer in &status.peers {
            if let Some(file) = &file
                && let Ok(key) = peer.public_key.parse()
                && !file.peers.iter().any(|block| block.has_key(&key))
            {
                revoked.push(peer.label());
            }
        }
        Some(Self { revoked: text::list(revoked) })
    }

    /// Returns the message and the fix on one line.
    pub(crate) fn warning(&self) -> String {
        let cause = Cause::NotReloaded;
        let context = Context { detail: &self.revoked, ..Context::default() };
        format!("{}; {}", cause.message(context), cause.fix(context))
    }
}

/// Returns the configuration file in use, if the state directory has a copy of it.
pub(crate) fn loaded_copy(status: &Status, state_directory: Option<&Path>) -> Option<Document> {
    let running = status.configuration.as_ref()?;
    let copy = LastKnownGood::of(&running.path, state_directory).read();
    copy.filter(|copy| copy.text_hash() == running.hash)
}
