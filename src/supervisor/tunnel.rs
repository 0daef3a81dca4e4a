//! Starts `hushwire up` for the supervisor, and restarts it with an exponential backoff.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use rustix::process::Pid;

use super::state_lock::StateLock;
use crate::launcher::log::warn;

/// The delay before the first restart. It is short, because Alertmanager may mark a member as
/// failed after 4 s of silence.
const MIN_DELAY: Duration = Duration::from_millis(100);
const MAX_DELAY: Duration = Duration::from_secs(10);
/// How long the tunnel must run to reset the backoff.
const STABLE_TIME: Duration = Duration::from_secs(5);
/// How often to check whether another supervisor has released the lock.
const LOCK_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Tunnel {
    command: Command,
    lock: StateLock,
    state: State,
    /// The delay before the last restart.
    delay: Duration,
}

enum State {
    Waiting { until: Instant },
    Running { pid: Pid, since: Instant },
}

impl Tunnel {
    pub(super) fn new(command: Command, lock: &Path) -> Self {
        let state = State::Waiting { until: Instant::now() };
        Self { command, lock: StateLock::open(lock), state, delay: Duration::ZERO }
    }

    pub(super) fn pid(&self) -> Option<Pid> {
        match self.state {
            State::Running { pid, .. } => Some(pid),
            State::Waiting { .. } => None,
        }
    }

    /// Returns when to call [`Self::start_if_due`]; `None` while the tunnel runs.
    pub(super) fn next_start(&self) -> Option<Instant> {
        match self.state {
            State::Running { .. } => None,
            State::Waiting { until } => Some(until),
        }
    }

    pub(super) fn start_if_due(&mut self) {
        let now = Instant::now();
        if self.next_start().is_none_or(|due| now < due) {
            return;
        }
        if self.lock.is_held_elsewhere() {
            self.state = State::Waiting { until: now + LOCK_INTERVAL };
            return;
        }

        match self.command.spawn() {
            Ok(child) => self.state = State::Running { pid: Pid::from_child(&child), since: now },
            Err(error) => self.retry_after(&format!("cannot start the tunnel: {error}")),
        }
    }

    /// Logs a failure, and schedules the next start.
    pub(super) fn retry_after(&mut self, failure: &str) {
        let uptime = match self.state {
            State::Running { since, .. } => since.elapsed(),
            State::Waiting { .. } => Duration::ZERO,
        };
        self.delay = next_delay(self.delay, uptime);
        self.state = State::Waiting { until: Instant::now() + self.delay };
        warn(&format!("{failure}; restarting it in {} s", self.delay.as_secs_f64()));
    }
}

fn next_delay(previous: Duration, uptime: Duration) -> Duration {
    if uptime >= STABLE_TIME { MIN_DELAY } else { (previous * 2).clamp(MIN_DELAY, MAX_DELAY) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delay_grows_while_the_tunnel_keeps_failing_and_resets_once_it_has_run() {
        let mut delay = Duration::ZERO;
        let delays = [0, 0, 0, 0, 0, 0, 0, 0, 0, 60].map(|uptime| {
            delay = next_delay(delay, Duration::from_secs(uptime));
            delay.as_millis()
        });
        assert_eq!(delays, [100, 200, 400, 800, 1600, 3200, 6400, 10_000, 10_000, 100]);
    }
}
