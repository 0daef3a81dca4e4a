//! Repeats a check until it has a result, for a limited time.

use std::thread::sleep;
use std::time::{Duration, Instant};

/// Calls `check` at each interval, and returns its first result; `None` after the timeout.
///
/// `check` gets the remaining time, which is zero in its last call.
#[expect(clippy::disallowed_methods, reason = "it measures its own timeout")]
pub(crate) fn poll_until<T>(
    timeout: Duration,
    interval: Duration,
    mut check: impl FnMut(Duration) -> Option<T>,
) -> Option<T> {
    let started = Instant::now();
    loop {
        let time_left = timeout.saturating_sub(started.elapsed());
        let result = check(time_left);
        if result.is_some() || time_left.is_zero() {
            return result;
        }
        sleep(interval.min(time_left));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_result_ends_the_polls() {
        let mut results = [None, Some(1), Some(2)].into_iter();
        let polled = poll_until(Duration::MAX, Duration::ZERO, |_| results.next().flatten());
        assert_eq!((polled, results.len()), (Some(1), 1));
    }

    #[test]
    fn slow_checks_count_towards_the_timeout() {
        let mut times = Vec::new();
        let polled = poll_until::<()>(Duration::from_millis(20), Duration::ZERO, |time_left| {
            times.push(time_left);
            sleep(Duration::from_millis(20));
            None
        });
        assert!(polled.is_none() && times.len() <= 2 && times.ends_with(&[Duration::ZERO]));
    }
}
