//! Lets the worker's main thread and the parent sleep while all peers are healthy.
//!
//! The packet loop wakes up for packets and keepalives anyway. On those occasions, it feeds the
//! parent's watchdog, checks the health of the peers, and repeats the ingress probe. It wakes the
//! main thread only if that thread has work to do.

use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::Notify;

use crate::sys::watchdog;
use crate::tunnel::Device;

/// The main thread must send a command at least this often, to prove that it does not hang.
pub(crate) const COMMAND_INTERVAL: Duration = Duration::from_secs(2);
/// The minimum time between two health checks. While something is wrong, they run at this interval.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The reasons to wake the main thread.
#[derive(Debug, Default)]
pub(crate) struct Wakeups {
    /// Notified at each health check while the device needs attention (see [`Device::is_calm`]),
    /// and once more when the device is calm again.
    pub(crate) health: Notify,
    /// The local Alertmanager has begun a connection to a peer.
    pub(crate) dialed: Notify,
}

pub(super) struct IdleWatch {
    watchdog: OwnedFd,
    wakeups: Arc<Wakeups>,
    last_check: Instant,
    last_command: Instant,
    is_calm: bool,
}

impl IdleWatch {
    pub(super) fn new(now: Instant, watchdog: OwnedFd, wakeups: Arc<Wakeups>) -> Self {
        // Wake the main thread, so that it reads the initial health of the peers.
        wakeups.health.notify_one();
        Self { watchdog, wakeups, last_check: now, last_command: now, is_calm: false }
    }

    pub(super) fn command_received(&mut self, now: Instant) {
        if self.is_main_thread_late(now) {
            // The loop stopped feeding the watchdog while the main thread was late, as happens
            // after a pause of the machine. Feed it at once, because the watchdog may expire before
            // the next health check.
            watchdog::feed(&self.watchdog);
        }
        self.last_command = now;
    }

    /// Returns the latest time for the next [`Self::poll`].
    pub(super) fn deadline(&self) -> Instant {
        self.last_check + if self.is_calm { watchdog::FEED_INTERVAL } else { CHECK_INTERVAL }
    }

    /// Wakes the main thread if it has work, and feeds the watchdog unless the main thread hangs.
    pub(super) fn poll(&mut self, now: Instant, device: &mut Device) {
        if device.take_dialed() {
            self.wakeups.dialed.notify_one();
        }
        if now < self.last_check + CHECK_INTERVAL {
            return;
        }
        self.last_check = now;
        if !self.is_main_thread_late(now) {
            watchdog::feed(&self.watchdog);
        }
        let was_calm = std::mem::replace(&mut self.is_calm, device.is_calm(now));
        if was_calm && self.is_calm {
            device.probe_ingress_again(now);
        } else {
            self.wakeups.health.notify_one();
        }
    }

    fn is_main_thread_late(&self, now: Instant) -> bool {
        now >= self.last_command + COMMAND_INTERVAL + CHECK_INTERVAL
    }
}
