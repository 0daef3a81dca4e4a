//! A stopwatch that stands still while the machine is busy, for the timeouts that end a hung test.
//!
//! A busy machine extends a timeout by up to 30 s, so it proves nothing about speed. A test that
//! claims a time reads the wall clock, and stands in a module `timed`, which scripts/test.sh runs
//! while nothing else does.

use std::time::{Duration, Instant};

/// Milliseconds in a tick of `/proc/stat` (`USER_HZ`).
const TICK: u64 = 10;

/// Most time that a busy machine adds to a limit.
const BUSY: Duration = Duration::from_secs(30);

pub(crate) struct Stopwatch {
    start: Instant,
    idle: Duration,
}

impl Stopwatch {
    pub(crate) fn start() -> Self {
        Self { start: Instant::now(), idle: idle_time() }
    }

    /// Returns the time by the wall clock.
    pub(crate) fn elapsed(&self) -> Duration {
        self.start.elapsed()
    }

    /// Returns the time in which the processors were idle, on average.
    fn idle(&self) -> Duration {
        idle_time().saturating_sub(self.idle)
    }

    /// Returns true if something that takes at most `limit` on an idle machine should have
    /// happened.
    pub(crate) fn is_over(&self, limit: Duration) -> bool {
        let elapsed = self.elapsed();
        elapsed >= limit && (self.idle() >= limit || elapsed >= limit + BUSY)
    }
}

/// Returns the processor time of these processes.
pub(crate) fn worked(processes: impl IntoIterator<Item = u32>) -> Duration {
    scheduled(processes, 0)
}

/// Returns how long these processes have waited for a processor.
///
/// A limit of what they do can be short with this allowance, because it does not grow while they
/// sleep.
pub(crate) fn queued(processes: impl IntoIterator<Item = u32>) -> Duration {
    scheduled(processes, 1)
}

/// Returns the sum of a word in `/proc/PID/task/TID/schedstat` over all threads. A thread may have
/// ended.
fn scheduled(processes: impl IntoIterator<Item = u32>, word: usize) -> Duration {
    let threads =
        |process| std::fs::read_dir(format!("/proc/{process}/task")).into_iter().flatten();
    let times = processes.into_iter().flat_map(threads).filter_map(|thread| {
        let text = std::fs::read_to_string(thread.ok()?.path().join("schedstat")).ok()?;
        text.split_whitespace().nth(word)?.parse::<u64>().ok()
    });
    Duration::from_nanos(times.sum())
}

/// Returns the mean idle time of the processors since boot.
fn idle_time() -> Duration {
    let text = std::fs::read_to_string("/proc/stat").expect("cannot read /proc/stat");
    // The first line has the sums of all processors: user, nice, system, idle. Then comes a line
    // for each.
    let processors = text.lines().skip(1).take_while(|line| line.starts_with("cpu")).count();
    let ticks = text.split_whitespace().nth(4).and_then(|word| word.parse::<u64>().ok());
    Duration::from_millis(TICK * ticks.expect("a number of ticks") / processors.max(1) as u64)
}

pub(crate) fn now() -> u64 {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    now.expect("it is after 1970").as_secs()
}
