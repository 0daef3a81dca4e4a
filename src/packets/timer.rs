//! The timer that wakes the packet loop.
//!
//! A timeout for each wait would make the kernel set a timer for each packet. This one is set only when its time changes. In a
//! quiet loop it changes with each packet, so there a timeout saves a system call.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::time::{Duration, Instant};

use rustix::event::Timespec;
use rustix::time::{self, Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags};

/// The loop is quiet for this many rounds in each [`QUIET_WINDOW`].
const QUIET_ROUNDS: u32 = 8;
const QUIET_WINDOW: Duration = Duration::from_millis(100);
/// How late a quiet loop runs its timers. The next gossip is due at the same time as an acknowledgement, and replaces it.
pub(super) const QUIET_SLACK: Duration = Duration::from_millis(2);

/// A descriptor that is readable from a certain time on.
pub(super) struct Timer {
    fd: OwnedFd,
    until: Option<Instant>,
    /// When the current window began, and its rounds so far.
    window: Option<(Instant, u32)>,
}

impl Timer {
    pub(super) fn new() -> io::Result<Self> {
        let fd = time::timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::CLOEXEC)?;
        Ok(Self { fd, until: None, window: None })
    }

    /// Counts a round of the loop.
    pub(super) fn count_round(&mut self, now: Instant) {
        self.window.take_if(|(began, _)| now >= *began + QUIET_WINDOW);
        self.window.get_or_insert((now, 0)).1 += 1;
    }

    /// Returns true if the loop sleeps most of the time, so that wakeups and system calls are its main cost.
    pub(super) fn is_quiet(&self) -> bool {
        self.window.is_none_or(|(_, rounds)| rounds <= QUIET_ROUNDS)
    }

    /// Makes the next wait end at a time, or never. Returns the timeout that it needs for that.
    pub(super) fn prepare(&mut self, now: Instant, until: Option<Instant>) -> Option<Timespec> {
        // Before Linux 5.11, a timeout must fit into an int of milliseconds.
        if self.is_quiet()
            && let Some(left) = until.map(|until| until.saturating_duration_since(now))
            && left.as_secs() < 3600
        {
            self.set(now, None);
            return (left + QUIET_SLACK).try_into().ok();
        }
        self.set(now, until);
        None
    }

    /// Sets the time, or none.
    fn set(&mut self, now: Instant, until: Option<Instant>) {
        if until == self.until {
            return;
        }
        // Zero stops the timer. So does a time that is too long for the kernel.
        let stop = Timespec::default();
        let left = until.map(|it| it.saturating_duration_since(now).max(Duration::from_nanos(1)));
        let it_value = left.and_then(|left| left.try_into().ok()).unwrap_or(stop);
        let time = Itimerspec { it_interval: stop, it_value };
        if time::timerfd_settime(&self.fd, TimerfdTimerFlags::empty(), &time).is_ok() {
            self.until = until;
        }
    }
}

impl AsFd for Timer {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "the start of the test")]
mod tests {
    use rustix::event::{PollFd, PollFlags, poll};

    use super::*;

    #[test]
    fn timer_is_readable_from_its_last_time_on() {
        const HOUR: Duration = Duration::from_secs(3600);
        let (now, mut timer) = (Instant::now(), Timer::new().unwrap());
        let mut is_readable = |until, wait: i64| {
            timer.set(now, until);
            let wait = Timespec { tv_sec: wait, tv_nsec: 0 };
            poll(&mut [PollFd::new(&timer, PollFlags::IN)], Some(&wait)).unwrap() == 1
        };
        for later in [Some(now + HOUR), None] {
            assert!(!is_readable(later, 0));
            assert!(is_readable(Some(now), 60));
            assert!(!is_readable(later, 0));
        }
    }
}
