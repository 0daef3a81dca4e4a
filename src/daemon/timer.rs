//! A timer based on timerfd, which wakes the thread once per expiry. For a long delay, tokio's own
//! timer wakes the thread up to three times.

use std::io;
use std::os::fd::OwnedFd;
use std::time::Duration;

use rustix::time::{self, Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags};
use tokio::io::unix::AsyncFd;
use tokio::time::Instant;

use crate::daemon::error::Error;
use crate::sys::readable;

pub(super) struct Timer(AsyncFd<OwnedFd>);

impl Timer {
    /// Creates a stopped timer. Must run inside a tokio runtime.
    pub(super) fn new() -> Result<Self, Error> {
        let flags = TimerfdFlags::CLOEXEC | TimerfdFlags::NONBLOCK;
        let timer = time::timerfd_create(TimerfdClockId::Monotonic, flags).map_err(io::Error::from);
        timer.and_then(readable).map(Self).map_err(|error| Error::Start("a timer", error))
    }

    /// Starts a timer whose first tick comes at once.
    pub(super) fn periodic(period: Duration) -> Result<Self, Error> {
        Self::new().inspect(|timer| timer.set(Duration::ZERO, period))
    }

    /// Waits for the next tick. Several missed ticks count as one tick. Cancel safe.
    pub(super) async fn tick(&self) {
        // This fails only while the runtime shuts down.
        while let Ok(mut ready) = self.0.readable().await {
            ready.clear_ready();
            // The readiness may be left over from before the timer was last set. Only a successful
            // read proves that the timer has expired.
            if rustix::io::read(&self.0, &mut [0; 8]).is_ok() {
                return;
            }
        }
    }

    /// Waits until a time. Cancel safe.
    pub(super) async fn sleep_until(&self, time: Instant) {
        let delay = time.saturating_duration_since(Instant::now());
        if delay.is_zero() {
            // The time has passed. Still await tokio's timer, which unlike a plain return lets the
            // runtime poll for other events.
            return tokio::time::sleep_until(time).await;
        }
        self.set(delay, Duration::ZERO);
        self.tick().await;
    }

    fn set(&self, delay: Duration, period: Duration) {
        // A delay of zero would stop the timer.
        let [it_value, it_interval] = [delay.max(Duration::from_nanos(1)), period]
            .map(|time| time.try_into().unwrap_or_default());
        let times = Itimerspec { it_interval, it_value };
        // This call can fail only if the descriptor is not a timer.
        let _ = time::timerfd_settime(&self.0, TimerfdTimerFlags::empty(), &times);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn tick_of_an_earlier_setting_does_not_end_a_sleep() {
        let timer = Timer::periodic(Duration::from_millis(1)).unwrap();
        drop(timer.0.readable().await);
        let time = Instant::now() + Duration::from_millis(50);
        timer.sleep_until(time).await;
        assert!(Instant::now() >= time);
    }
}
