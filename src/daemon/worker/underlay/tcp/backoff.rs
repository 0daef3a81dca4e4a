//! Exponential backoff for a TCP endpoint that is closed, filtered, or belongs to another program.

use std::time::{Duration, Instant};

/// The longest delay between attempts while UDP works, and the connection would only be a standby.
const MAX_STANDBY_DELAY: Duration = Duration::from_secs(30);
/// The longest delay while the peer is unreachable without the TCP connection.
const MAX_NEEDED_DELAY: Duration = Duration::from_secs(2);

/// The schedule of the attempts to connect to one peer.
#[derive(Default)]
pub(super) struct Backoff {
    /// The current run of failed attempts; `None` unless the last attempt has failed.
    failures: Option<Failures>,
    /// True if UDP does not reach the peer.
    is_needed: bool,
}

/// The first and the last of consecutive failures.
#[derive(Clone, Copy)]
struct Failures {
    first: Instant,
    last: Instant,
}

impl Backoff {
    /// Records whether the peer is unreachable without the connection.
    pub(super) fn set_needed(&mut self, is_needed: bool) {
        // Reset the backoff when UDP works again. The peer has started or a firewall has opened, so
        // TCP probably works too.
        if self.is_needed && !is_needed {
            self.failures = None;
        }
        self.is_needed = is_needed;
    }

    /// Records the outcome of an attempt.
    pub(super) fn record(&mut self, now: Instant, has_succeeded: bool) {
        let first = self.failures.map_or(now, |failures| failures.first);
        self.failures = (!has_succeeded).then_some(Failures { first, last: now });
    }

    /// Returns true if the next attempt is due.
    pub(super) fn is_due(&self, now: Instant) -> bool {
        self.remaining(now).is_zero()
    }

    /// Returns the time until the next attempt. The delay is half the time from the first failure
    /// to the last, up to a maximum.
    pub(super) fn remaining(&self, now: Instant) -> Duration {
        let Some(Failures { first, last }) = self.failures else { return Duration::ZERO };
        let max = if self.is_needed { MAX_NEEDED_DELAY } else { MAX_STANDBY_DELAY };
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
                backoff.set_needed(is_needed);
                let is_due = backoff.is_due(now);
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

    #[test]
    fn standby_is_dialed_at_once_when_udp_returns() {
        let (start, mut backoff) = (Instant::now(), Backoff::default());
        let now = start + Duration::from_mins(10);
        backoff.set_needed(true);
        backoff.record(start, false);
        backoff.record(now, false);
        assert!(!backoff.is_due(now));

        backoff.set_needed(false);
        assert!(backoff.is_due(now));
    }
}
