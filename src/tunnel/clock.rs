//! Detects that the system clock was set ahead.
//!
//! That happens after a boot without a battery for the clock, after a suspend, and after the restart of a virtual machine
//! from a snapshot with its memory. The sessions of that memory reuse counters, and peers refuse initiations with the old
//! time.

use std::time::{Duration, Instant, SystemTime};

/// The smallest difference that counts. Both clocks advance at nearly the same speed.
const STEP_THRESHOLD: Duration = Duration::from_secs(1);

/// The latest time of the system clock, compared with the time that has passed.
#[derive(Debug, Default)]
pub(super) struct Clock(Option<(Instant, SystemTime)>);

impl Clock {
    /// Returns true if the system clock was set ahead. Setting it back and ahead again does not count: handshakes need an
    /// increasing timestamp.
    pub(super) fn was_set_ahead(&mut self, now: Instant, wall: SystemTime) -> bool {
        let (at, latest) = *self.0.get_or_insert((now, wall));
        let expected = latest + now.saturating_duration_since(at);
        let is_ahead = wall > expected + STEP_THRESHOLD;
        if is_ahead {
            self.0 = Some((now, wall));
        }
        is_ahead
    }
}
