//! Waits for change notifications from the kernel, such as on a netlink or inotify descriptor.
//!
//! The content of a notification is discarded. It only tells the caller to read the current state
//! again.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::time::Duration;

use tokio::io::unix::AsyncFd;
use tokio::time::{Instant, sleep_until};
use tracing::warn;

use crate::sys::{discard_input, readable};

/// The minimum time between two wakeups. It limits the load on a router or a container host, where
/// notifications arrive all the time.
const MIN_INTERVAL: Duration = Duration::from_millis(500);

pub(super) struct Notifications {
    /// The descriptor that delivers the notifications; `None` if subscribing has failed. In that
    /// case, we always report a possible change, so the caller ends up polling.
    source: Option<AsyncFd<OwnedFd>>,
    next_wakeup: Instant,
}

impl Notifications {
    /// Wraps a subscription. `subject` names what is watched, for the warning if `source` is an
    /// error. Must run inside a tokio runtime.
    pub(super) fn new(subject: &str, source: io::Result<impl Into<OwnedFd>>) -> Self {
        let source = source.and_then(|source| readable(source.into()));
        let warn = |error: &io::Error| warn!(%error, "no notifications about {subject}: polling");
        Self { source: source.inspect_err(warn).ok(), next_wakeup: Instant::now() }
    }

    pub(super) fn fd(&self) -> Option<BorrowedFd<'_>> {
        self.source.as_ref().map(AsFd::as_fd)
    }

    /// Waits for a new notification, but does not consume it: [`Self::drain`] does. Cancel safe.
    pub(super) async fn wait(&mut self) {
        if Instant::now() < self.next_wakeup {
            sleep_until(self.next_wakeup).await;
        }
        if let Some(source) = &self.source
            && let Ok(mut ready) = source.readable().await
        {
            ready.clear_ready();
        }
        self.next_wakeup = Instant::now() + MIN_INTERVAL;
    }

    /// Discards the pending notifications. Returns true if anything may have changed since the last
    /// call.
    pub(super) fn drain(&self) -> bool {
        self.fd().is_none_or(discard_input)
    }
}
