//! Detects a configuration file that was changed and not reloaded, for `status`, `doctor` and
//! `check`.

use std::path::Path;

use crate::cause::{Cause, Context};
use crate::config;
use crate::config::parser;
use crate::health::status::Status;
use crate::process::parent::LastKnownGood;
use crate::text;

/// A change to the configuration file that the running hushwire has not loaded.
pub(crate) struct Drift {
    /// The names of the peers that the daemon still uses but the file no longer has, as one string.
    pub(crate) revoked: String,
}

impl Drift {
    /// Compares the file with the configuration in use. A change of comments alone does not count.
    pub(crate) fn detect(status: &Status, state_directory: Option<&Path>) -> Option<Self> {
        let running = status.configuration.as_ref()?;
        // Skip a path such as `/dev/stdin`, which refers to a different file in this process than
        // in the daemon.
        if ["/dev", "/proc"].iter().any(|directory| running.path.starts_with(directory)) {
            return None;
        }

        // Ignore errors: `doctor` and `check` report an unreadable or invalid file separately.
        let text = config::read(&running.path).ok()?;
        let has_same_settings = |loaded: String| settings(&loaded).eq(settings(&text));
        let is_same_text = config::hash(&text) == running.hash
            || loaded_text(status, state_directory).is_some_and(has_same_settings);

        let file = parser::parse_for_all(&text, &running.path).ok();
        // Compare `netns` separately, because it may come from this machine's `hushwire.netns`.
        let is_same_netns = file.as_ref().is_none_or(|file| {
            file.interface.netns.as_ref().map(ToString::to_string) == status.interface.netns
        });
        if is_same_text && is_same_netns {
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

/// Returns the text of the configuration in use, if the state directory has a copy of it.
pub(crate) fn loaded_text(status: &Status, state_directory: Option<&Path>) -> Option<String> {
    let running = status.configuration.as_ref()?;
    let copy = LastKnownGood::of(&running.path, state_directory).read();
    copy.filter(|text| config::hash(text) == running.hash)
}

/// Returns the lines that are neither empty nor a comment.
fn settings(text: &str) -> impl Iterator<Item = &str> {
    text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'))
}
