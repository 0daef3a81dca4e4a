//! Detects that the system clock was set ahead.
//!
//! That happens after a boot without a battery-backed clock, after a suspend, and when a virtual
//! machine resumes from a memory snapshot. The device then needs new sessions: restored sessions
//! would reuse nonces, and peers would reject initiations with the old time as replays.

use std::time::{Duration, Instant, SystemTime};

/// How far the system clock must get ahead of the monotonic clock to count as a jump. Drift between
/// the two is much smaller.
const STEP_THRESHOLD: Duration = Duration::from_secs(1);

/// A reading of the monotonic clock and of the system clock, taken at the start or the last jump.
#[derive(Debug, Default)]
pub(super) struct Clock(Option<(Instant, SystemTime)>);

impl Clock {
    /// Returns true if the system clock has jumped ahead.
    ///
    /// A step back does not count, because handshakes need increasing timestamps. A step forward
    /// that only undoes an earlier step back does not count either.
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
