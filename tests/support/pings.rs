//! Echo requests at a steady rate, to count those that are lost.

use std::time::Duration;

use super::machine::Machine;
use super::process::Process;
use super::{seconds, wait_for};

/// A running `ping`.
///
/// Its own summary is not used: `ping` waits for the last replies no longer than twice the longest
/// round trip so far, and calls them lost on a busy machine.
pub(crate) struct Pings(Process);

impl Pings {
    /// Sends an echo request in each `interval`.
    pub(crate) fn start(from: &Machine, to: &str, interval: Duration) -> Self {
        Self(from.start("ping", &["-n", "-i", &interval.as_secs_f64().to_string(), to]))
    }

    /// Waits until a later request than this one is answered, and returns how many requests before
    /// that are not.
    #[track_caller]
    pub(crate) fn lost(self, least: usize) -> usize {
        let newest = || self.answered().into_iter().max().unwrap_or(0);
        let least = least.max(newest());
        let (last, _) = wait_for("a reply to a later echo request", seconds(150), || {
            Some(newest()).filter(|last| *last > least)
        });
        // Replies can overtake each other, so look again.
        last - self.answered().into_iter().filter(|number| *number <= last).count()
    }

    /// Returns the numbers of the answered requests. The first has number 1.
    fn answered(&self) -> Vec<usize> {
        let log = self.0.log();
        let words = log.split_whitespace().filter_map(|word| word.strip_prefix("icmp_seq="));
        words.filter_map(|number| number.parse().ok()).collect()
    }
}
