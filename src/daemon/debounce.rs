//! Debounces warnings: a condition is reported only after it has held for a while. Some conditions
//! occur briefly during every boot or deploy, and are a problem only if they persist.

use std::time::Duration;

use super::clock::monotonic;

/// How long a condition must hold before it is reported. After this time, a launcher with
/// `--wait=30` has stopped waiting for the overlay.
const THRESHOLD: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct Debounce {
    holds_since: Option<Duration>,
    is_reported: bool,
}

impl Debounce {
    /// Records whether the condition holds. Returns true once, when it has held for 30 s.
    pub(super) fn update(&mut self, holds: bool) -> bool {
        self.update_at(holds, monotonic())
    }

    fn update_at(&mut self, holds: bool, now: Duration) -> bool {
        if !holds {
            *self = Self::default();
            return false;
        }
        now >= *self.holds_since.get_or_insert(now) + THRESHOLD
            && !std::mem::replace(&mut self.is_reported, true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn condition_is_reported_once_each_time_that_it_lasts() {
        let mut debounce = Debounce::default();
        let interruptions = [20, 100];
        let reported: Vec<_> = (0..140)
            .filter(|at| debounce.update_at(!interruptions.contains(at), Duration::from_secs(*at)))
            .collect();
        assert_eq!(reported, [51, 131]);
    }
}
