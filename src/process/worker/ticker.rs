//! A periodic timer of the kernel, which wakes the thread once for each tick. A long one of tokio does so up to three times.

use std::io;
use std::os::fd::OwnedFd;
use std::time::Duration;

use rustix::time::{self, Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec};
use tokio::io::unix::AsyncFd;

use crate::sys::readable;

pub(super) struct Ticker(AsyncFd<OwnedFd>);

impl Ticker {
    /// Starts a timer whose first tick comes at once. Must run inside a tokio runtime.
    pub(super) fn start(period: Duration) -> io::Result<Self> {
        let flags = TimerfdFlags::CLOEXEC | TimerfdFlags::NONBLOCK;
        let timer = time::timerfd_create(TimerfdClockId::Monotonic, flags)?;
        let times = Itimerspec {
            it_interval: period.try_into().map_err(io::Error::other)?,
            // Zero would stop the timer.
            it_value: Timespec { tv_sec: 0, tv_nsec: 1 },
        };
        time::timerfd_settime(&timer, TimerfdTimerFlags::empty(), &times)?;
        readable(timer).map(Self)
    }

    /// Waits for the next tick. Missed ones count as one. Cancel safe.
    pub(super) async fn tick(&self) {
        // This fails only while the runtime shuts down.
        if let Ok(mut ready) = self.0.readable().await {
            ready.clear_ready();
            let _ = rustix::io::read(&self.0, &mut [0; 8]);
        }
    }
}
