//! Finds the hushwire that runs with a configuration file.
//!
//! A timeout on the control socket of that file's interface is an error, and never means that
//! hushwire is stopped. Errors on other control sockets are ignored, because those may be stale, or
//! belong to another WireGuard or another user.

use std::collections::BTreeSet;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::config::model::Config;
use crate::control::uapi::{self, ClientError, fetch_status};
use crate::daemon::LastKnownGood;
use crate::health::status::Status;
use crate::sys::file::is_same_file;

/// How long to wait for a slow hushwire to respond. The parent replaces a hung worker well within
/// this time.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The hushwire instance for a configuration file. It may be stopped.
#[derive(Clone, Copy)]
pub(crate) struct Daemon<'a> {
    pub(crate) path: &'a Path,
    pub(crate) interface: &'a str,
}

impl<'a> Daemon<'a> {
    pub(crate) fn of(config: &'a Config) -> Self {
        Self { path: &config.path, interface: &config.interface.name }
    }

    /// Returns the daemon's state, or `None` if it is stopped. Retries while the daemon is slow to
    /// respond.
    pub(crate) fn state(self) -> Result<Option<Status>, ClientError> {
        self.state_while(|| false)
    }

    /// Like [`Self::state`], but also waits for the daemon to appear while `is_expected` returns
    /// true.
    #[expect(clippy::disallowed_methods, reason = "it measures its own timeout")]
    pub(crate) fn state_while(
        self,
        is_expected: impl Fn() -> bool,
    ) -> Result<Option<Status>, ClientError> {
        let started = Instant::now();
        let mut was_unresponsive = false;
        loop {
            let polled = self.poll();
            let has_timed_out = started.elapsed() >= RESPONSE_TIMEOUT;
            match polled {
                Err(ClientError::Silent(socket, _)) if has_timed_out => {
                    return Err(ClientError::Silent(socket, RESPONSE_TIMEOUT));
                }
                Err(ClientError::Silent(..)) => was_unresponsive = true,
                // Keep waiting: a daemon that was unresponsive and is now gone is probably being
                // restarted.
                Ok(None) if !has_timed_out && (was_unresponsive || is_expected()) => {}
                result => return result,
            }
            sleep(POLL_INTERVAL);
        }
    }

    /// Queries the daemon once, for a caller that retries by itself or can do without the state.
    pub(crate) fn poll(self) -> Result<Option<Status>, ClientError> {
        // The interface's name in the file may have changed since the daemon loaded it, so also try
        // the name in the last good configuration.
        let previous_name =
            LastKnownGood::of(self.path, None).read().and_then(|copy| copy.interface_name().ok());
        let is_own = |name: &String| name == self.interface || Some(name) == previous_name.as_ref();
        let (own, others): (BTreeSet<_>, BTreeSet<_>) = uapi::interfaces().partition(is_own);

        let mut outcome = Ok(None);
        for name in own.iter().chain(&others) {
            match fetch_status(name) {
                Ok(state) if self.uses_same_config(&state) => return Ok(Some(state)),
                Err(error @ ClientError::Silent(..)) if is_own(name) => outcome = Err(error),
                _ => {}
            }
        }
        outcome
    }

    fn uses_same_config(self, state: &Status) -> bool {
        state.configuration.as_ref().is_some_and(|running| is_same_file(&running.path, self.path))
    }
}
