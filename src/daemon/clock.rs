//! The clocks of the process: converts the device's instants into wall-clock times, which `wg`
//! shows.

use std::cell::Cell;
use std::time::{Duration, Instant, SystemTime};

use rustix::time::{ClockId, clock_gettime};

/// The smallest difference that counts as a step of the system clock. The two clocks drift apart by
/// a few milliseconds an hour, and correcting that would keep changing the displayed time of a
/// handshake.
const STEP_THRESHOLD: Duration = Duration::from_millis(500);

/// Converts instants to wall-clock times, relative to an anchor: one moment read from both clocks.
pub(super) struct Clock {
    pub(super) started: Instant,
    anchor: Cell<(Instant, SystemTime)>,
}

/// Returns the Unix time, in seconds.
#[expect(clippy::disallowed_methods, reason = "other files get the time here")]
pub(super) fn unix_time() -> f64 {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs_f64()
}

/// Returns the time of `CLOCK_MONOTONIC`. Unlike an `Instant`, this value can be stored, or sent to
/// another process.
pub(super) fn monotonic() -> Duration {
    clock_gettime(ClockId::Monotonic).try_into().unwrap_or_default()
}

impl Clock {
    #[expect(clippy::disallowed_methods, reason = "other files get the time here")]
    pub(super) fn now() -> Instant {
        Instant::now()
    }

    #[expect(clippy::disallowed_methods, reason = "other files get the time here")]
    pub(super) fn start() -> Self {
        let started = Instant::now();
        Self { started, anchor: Cell::new((started, SystemTime::now())) }
    }

    /// Returns a function that converts instants into wall-clock times.
    #[expect(clippy::disallowed_methods, reason = "other files get the time here")]
    pub(super) fn wall(&self) -> impl Fn(Instant) -> SystemTime + use<> {
        let anchor = reanchor(self.anchor.get(), Instant::now(), SystemTime::now());
        self.anchor.set(anchor);
        move |at| convert(anchor, at)
    }
}

/// Returns a new anchor if the system clock was stepped, or else the old one.
fn reanchor(
    anchor: (Instant, SystemTime),
    now: Instant,
    wall: SystemTime,
) -> (Instant, SystemTime) {
    let expected = convert(anchor, now);
    let offset = wall.duration_since(expected).unwrap_or_else(|error| error.duration());
    if offset > STEP_THRESHOLD { (now, wall) } else { anchor }
}

fn convert((instant, wall): (Instant, SystemTime), at: Instant) -> SystemTime {
    match at.checked_duration_since(instant) {
        Some(after) => wall + after,
        None => wall - instant.duration_since(at),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changed_clock_is_followed_but_drift_is_not() {
        let now = Clock::now();
        let anchor = (now, SystemTime::UNIX_EPOCH);
        let later = now + Duration::from_secs(10);
        let wall = |millis| SystemTime::UNIX_EPOCH + Duration::from_millis(millis);
        assert_eq!(reanchor(anchor, later, wall(10_003)), anchor);
        assert_eq!(reanchor(anchor, later, wall(9_990)), anchor);
        assert_eq!(reanchor(anchor, later, wall(3_600_000)), (later, wall(3_600_000)));
        assert_eq!(convert((later, wall(3_600_000)), now), wall(3_590_000));
    }
}
