//! The timer that wakes the packet loop.
//!
//! A busy loop uses a timerfd, which is set only when the deadline changes. A timeout on each epoll
//! call would make the kernel start a timer for each packet. A quiet loop, which rarely wakes up,
//! does use epoll's timeout: that loop's deadline changes with nearly every packet, so the timerfd
//! would cost an extra system call.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::time::{Duration, Instant};

use rustix::event::Timespec;
use rustix::time::{self, Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags};

/// The loop counts as quiet until it has run more than this many rounds in one [`QUIET_WINDOW`].
const QUIET_ROUNDS: u32 = 8;
const QUIET_WINDOW: Duration = Duration::from_millis(100);
/// How long a quiet loop delays its timers.
///
/// An acknowledgement and Alertmanager's next gossip are both due after 200 ms. The delay lets the
/// gossip leave first, which makes the acknowledging keepalive unnecessary.
pub(super) const QUIET_SLACK: Duration = Duration::from_millis(2);

/// A timerfd, which becomes readable at the loop's next deadline.
pub(super) struct Timer {
    fd: OwnedFd,
    deadline: Option<Instant>,
    window: Option<Window>,
}

/// The current [`QUIET_WINDOW`], and the number of rounds that the loop has run in it.
#[derive(Clone, Copy)]
struct Window {
    start: Instant,
    rounds: u32,
}

impl Timer {
    pub(super) fn new() -> io::Result<Self> {
        let fd = time::timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::CLOEXEC)?;
        Ok(Self { fd, deadline: None, window: None })
    }

    /// Counts a round of the loop.
    pub(super) fn count_round(&mut self, now: Instant) {
        self.window.take_if(|window| now >= window.start + QUIET_WINDOW);
        self.window.get_or_insert(Window { start: now, rounds: 0 }).rounds += 1;
    }

    /// Returns true if the loop sleeps most of the time, so that wakeups and system calls are its
    /// main cost.
    pub(super) fn is_quiet(&self) -> bool {
        self.window.is_none_or(|window| window.rounds <= QUIET_ROUNDS)
    }

    /// Arranges for the loop to wake up at `deadline`, and returns the timeout to pass to epoll.
    ///
    /// Returns `None` if the timerfd wakes the loop instead, or if there is no deadline.
    pub(super) fn prepare(&mut self, now: Instant, deadline: Option<Instant>) -> Option<Timespec> {
        // Use epoll's timeout only below an hour: before Linux 5.11, the timeout in milliseconds
        // must fit into an `int`.
        if self.is_quiet()
            && let Some(remaining) =
                deadline.map(|deadline| deadline.saturating_duration_since(now))
            && remaining.as_secs() < 3600
        {
            self.set(now, None);
            return (remaining + QUIET_SLACK).try_into().ok();
        }
        self.set(now, deadline);
        None
    }

    /// Arms the timerfd for `deadline`, or disarms it for `None`.
    fn set(&mut self, now: Instant, deadline: Option<Instant>) {
        if deadline == self.deadline {
            return;
        }
        // A value of zero disarms the timerfd, so a deadline in the past becomes 1 ns. A deadline
        // that is too far away for the kernel also disarms the timerfd.
        let zero = Timespec::default();
        let remaining = deadline
            .map(|deadline| deadline.saturating_duration_since(now).max(Duration::from_nanos(1)));
        let it_value = remaining.and_then(|remaining| remaining.try_into().ok()).unwrap_or(zero);
        let time = Itimerspec { it_interval: zero, it_value };
        if time::timerfd_settime(&self.fd, TimerfdTimerFlags::empty(), &time).is_ok() {
            self.deadline = deadline;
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
        const HOUR: Duration = Duration::from_hours(1);
        let (now, mut timer) = (Instant::now(), Timer::new().unwrap());
        let mut is_readable = |deadline, wait: i64| {
            timer.set(now, deadline);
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
