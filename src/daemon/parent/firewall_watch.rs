//! Detects at once when another program changes a firewall table of hushwire, as
//! `nft flush ruleset` does.

use std::time::Duration;

use tokio::io::unix::AsyncFd;
use tokio::time::{Instant, sleep_until};
use tracing::warn;

use super::CHECK_INTERVAL;
use crate::overlay::ALL_TABLES;
use crate::sys::netlink::TableMonitor;
use crate::sys::readable;

/// The minimum interval between two reads: another program can change thousands of rules in a
/// second.
const INTERVAL: Duration = Duration::from_millis(10);

/// The firewall tables in hushwire's own network namespace.
pub(super) struct FirewallWatch {
    /// `None` if the kernel sends no notifications.
    monitor: Option<AsyncFd<TableMonitor>>,
    /// The time of the next read.
    next_read: Instant,
}

impl FirewallWatch {
    /// Subscribes to notifications. Must run inside a tokio runtime.
    pub(super) fn new() -> Self {
        let monitor = TableMonitor::subscribe().and_then(readable);
        let monitor =
            monitor.inspect_err(|error| warn!(%error, "no notifications about the firewall")).ok();
        Self { monitor, next_read: Instant::now() }
    }

    /// Waits until one of hushwire's tables has changed. If notifications are unavailable, waits
    /// until the next poll instead. Cancel safe.
    pub(super) async fn change(&mut self) {
        while let Some(monitor) = &self.monitor {
            sleep_until(self.next_read).await;
            let has_changed = monitor.readable().await.and_then(|mut ready| {
                ready.clear_ready();
                monitor.get_ref().has_changed(ALL_TABLES)
            });
            self.next_read = Instant::now() + INTERVAL;

            match has_changed {
                Ok(true) => return,
                Ok(false) => {}
                Err(error) => {
                    warn!(%error, "no more notifications about the firewall");
                    self.monitor = None;
                }
            }
        }

        sleep_until(self.next_read).await;
        self.next_read = Instant::now() + CHECK_INTERVAL;
    }
}
