//! Lets the worker's main thread and the parent sleep while all is well.
//!
//! The packet loop wakes up for packets and keepalives anyway. On those occasions, it feeds the parent's watchdog, looks
//! at the health of the peers and repeats the ingress probe. It wakes the main thread only if that has something to do.

use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::Notify;

use crate::sys::watchdog;
use crate::tunnel::Device;

/// The longest time between two commands of the main thread, by which it proves that it runs.
pub(crate) const COMMAND_INTERVAL: Duration = Duration::from_secs(2);
/// The minimum time between two looks, and their interval while something is wrong.
const LOOK_INTERVAL: Duration = Duration::from_millis(500);

/// The reasons to wake the main thread.
#[derive(Debug, Default)]
pub(crate) struct Alarms {
    /// The device is not calm, or has just become so.
    pub(crate) health: Notify,
    /// The local Alertmanager has begun a connection to a peer.
    pub(crate) dialed: Notify,
}

pub(super) struct IdleWatch {
    watchdog: OwnedFd,
    alarms: Arc<Alarms>,
    last_look: Instant,
    last_command: Instant,
    is_calm: bool,
}

impl IdleWatch {
    pub(super) fn new(now: Instant, watchdog: OwnedFd, alarms: Arc<Alarms>) -> Self {
        // The main thread knows nothing yet.
        alarms.health.notify_one();
        Self { watchdog, alarms, last_look: now, last_command: now, is_calm: false }
    }

    pub(super) fn command_received(&mut self, now: Instant) {
        if self.is_main_thread_late(now) {
            // After a pause of the machine, the watchdog cannot wait for the next look.
            watchdog::feed(&self.watchdog);
        }
        self.last_command = now;
    }

    /// Returns the latest time for the next [`Self::look`].
    pub(super) fn deadline(&self) -> Instant {
        self.last_look + if self.is_calm { watchdog::FEED_INTERVAL } else { LOOK_INTERVAL }
    }

    /// Raises alarms, and feeds the watchdog unless the main thread hangs.
    pub(super) fn look(&mut self, now: Instant, device: &mut Device) {
        if device.take_dialed() {
            self.alarms.dialed.notify_one();
        }
        if now < self.last_look + LOOK_INTERVAL {
            return;
        }
        self.last_look = now;
        if !self.is_main_thread_late(now) {
            watchdog::feed(&self.watchdog);
        }
        let was_calm = std::mem::replace(&mut self.is_calm, device.is_calm(now));
        if was_calm && self.is_calm {
            device.probe_ingress_again(now);
        } else {
            self.alarms.health.notify_one();
        }
    }

    fn is_main_thread_late(&self, now: Instant) -> bool {
        now >= self.last_command + COMMAND_INTERVAL + LOOK_INTERVAL
    }
}
