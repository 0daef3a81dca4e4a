//! Exponential backoff for a TCP endpoint that is closed, filtered, or belongs to another program.

use std::time::{Duration, Instant};

/// The longest delay while the connection would only be a standby.
const MAX_STANDBY_DELAY: Duration = Duration::from_secs(30);
/// The longest delay while the peer is unreachable without it.
const MAX_NEEDED_DELAY: Duration = Duration::from_secs(2);

/// `None` unless the last attempt has failed.
#[derive(Default)]
pub(super) struct Backoff(Option<Failures>);

/// The first and the last of consecutive failures.
#[derive(Clone, Copy)]
struct Failures {
    first: Instant,
    last: Instant,
}

impl Backoff {
    /// Records the outcome of an attempt.
    pub(super) fn record(&mut self, now: Instant, has_succeeded: bool) {
        let first = self.0.map_or(now, |failures| failures.first);
        self.0 = (!has_succeeded).then_some(Failures { first, last: now });
    }

    /// Returns true if the next attempt is due.
    pub(super) fn is_due(&self, now: Instant, is_needed: bool) -> bool {
        self.left(now, is_needed).is_zero()
    }

    /// Returns the time until the next attempt. The delay is half as long as the failures have lasted.
    pub(super) fn left(&self, now: Instant, is_needed: bool) -> Duration {
        let Some(Failures { first, last }) = self.0 else { return Duration::ZERO };
        let max = if is_needed { MAX_NEEDED_DELAY } else { MAX_STANDBY_DELAY };
        let due = last + ((last - first) / 2).min(max);
        due.saturating_duration_since(now)
    }
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "any instant will do")]
mod tests {
    use super::*;

    #[test]
    fn closed_port_is_retried_rarely_until_the_connection_is_needed() {
        let (mut now, mut backoff) = (Instant::now(), Backoff::default());
        let mut attempts = |seconds: u32, is_needed, succeeds| {
            let ticks = (0..2 * seconds).filter(|_| {
                now += Duration::from_millis(500);
                let is_due = backoff.is_due(now, is_needed);
                if is_due {
                    backoff.record(now, succeeds);
                }
                is_due
            });
            ticks.count()
        };
        assert_eq!(attempts(2, false, false), 4, "a restart is noticed at once");
        assert!(attempts(118, false, false) <= 10);
        assert_eq!(attempts(600, false, false), 20);
        assert_eq!(attempts(10, true, false), 5);
        attempts(2, true, true);
        assert_eq!(attempts(2, false, false), 4, "a success resets the delay");
    }
}
