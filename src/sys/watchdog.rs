//! A watchdog timer that two processes share. The supervised process keeps postponing it, and the
//! supervisor sleeps until it expires.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::time::Duration;

use rustix::event::Timespec;
use rustix::time::{self, Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags};

/// The longest time between two calls of [`feed`]. It is longer than the keepalive interval, so the
/// process can feed the timer when it wakes up for a keepalive anyway.
pub(crate) const FEED_INTERVAL: Duration = Duration::from_millis(1100);
/// The time after [`feed`] at which the timer expires.
const TIMEOUT: Timespec = Timespec { tv_sec: 1, tv_nsec: 500_000_000 };

/// Creates a timer, which becomes readable when it expires.
pub(crate) fn create() -> io::Result<OwnedFd> {
    Ok(time::timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::CLOEXEC)?)
}

/// Starts or postpones the timer.
pub(crate) fn feed(timer: impl AsFd) {
    let time = Itimerspec { it_interval: Timespec::default(), it_value: TIMEOUT };
    // This call can fail only if the descriptor is not a timer.
    let _ = time::timerfd_settime(timer, TimerfdTimerFlags::empty(), &time);
}

/// Returns true if the timer has expired, or was never started.
pub(crate) fn has_expired(timer: impl AsFd) -> bool {
    !time::timerfd_gettime(timer).is_ok_and(|time| time.it_value != Timespec::default())
}
