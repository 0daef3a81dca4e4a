//! Keeps the membership file up to date. It tells `hushwire exec` which member this machine is, and
//! stores the latch of `strict`.
//!
//! A failed write never costs the launcher addresses that are still right: in a container, it has
//! no other source, and would start Alertmanager alone.

use std::fs;
use std::path::PathBuf;

use tracing::{info, warn};

use super::last_known_good::LastKnownGood;
use crate::alertmanager::membership::Membership;
use crate::config::model::Config;
use crate::config::strict::Latch;

pub(crate) struct MembershipFile {
    path: PathBuf,
    /// True if the file has been written or verified since the last [`Self::invalidate`].
    is_verified: bool,
    /// True if the file had a latch when it was last written.
    has_latch: bool,
    /// True if the last write has failed, which has been logged.
    has_failed: bool,
}

impl MembershipFile {
    pub(crate) fn beside(last_known_good: &LastKnownGood) -> Self {
        let path = Membership::path_beside(last_known_good.path());
        Self { path, is_verified: false, has_latch: false, has_failed: false }
    }

    /// Returns the latch for a gossip port: that of the `active` configuration, or before the first
    /// start the stored one.
    pub(crate) fn latch(&self, gossip_port: u16, active: Option<&Config>) -> Option<Latch> {
        let stored = || Membership::read(&self.path);
        let Some(active) = active else { return stored().ok()?.latch_for(gossip_port) };

        // A command opens the latch by deleting it from the file. A lost file opens nothing.
        let is_deleted = self.has_latch && stored().is_ok_and(|stored| stored.latch.is_none());
        active.latch.filter(|_| !is_deleted && active.gossip_port() == gossip_port)
    }

    /// Makes the next [`Self::repair`] compare the file with the configuration.
    pub(crate) fn invalidate(&mut self) {
        self.is_verified = false;
    }

    /// Writes the file if it may be outdated, as after a failed write or a change of the latch.
    pub(crate) fn repair(&mut self, config: &Config) {
        if !self.is_verified || self.has_latch != config.latch.is_some() {
            self.publish(config);
        }
    }

    /// Writes the file, unless it is up to date. Logs the first of a series of failures.
    pub(crate) fn publish(&mut self, config: &Config) {
        let Some(membership) = Membership::of(config) else {
            (self.is_verified, self.has_latch) = (true, false);
            return;
        };
        let written = membership.publish(&self.path);
        self.is_verified = written.is_ok();
        self.has_latch = written.is_ok() && membership.latch.is_some();
        let had_failed = std::mem::replace(&mut self.has_failed, written.is_err());
        let Err(error) = written else { return };

        let path = self.path.display();
        if Membership::read(&self.path).is_ok_and(|stored| stored.flags() == membership.flags()) {
            if !had_failed {
                warn!(%error, "cannot update {path}: the launcher and the next start miss this change of strict");
            }
        } else if fs::remove_file(&self.path).is_ok() {
            warn!(%error, "removed the outdated {path}: `hushwire exec` needs the configuration file");
        } else if !had_failed {
            info!(%error, "cannot write to the state directory: `hushwire exec` needs the configuration file");
        }
    }
}
