//! The loop of `hushwire wait --ready` and `--next`, which also ends `attach` and `detach`. It says
//! what it waits for; [`crate::readiness::next`] has the conditions.

use std::collections::HashSet;
use std::io::{self, IsTerminal, Write};
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use jiff::Timestamp;

use super::{Environment, remark};
use crate::config::Document;
use crate::config::model::Config;
use crate::control::uapi::fetch_status;
use crate::daemon::LastKnownGood;
use crate::health::status::Status;
use crate::readiness::joined::NotJoined;
use crate::readiness::next::{NextCheck, Outcome, Tunnel};

/// The seconds within which Prometheus resends each firing alert, for an evaluation interval of up
/// to 2m.
pub(super) const ALERT_RESEND: Duration = Duration::from_secs(130);
pub(super) const NEXT_MAY_RESTART: &str = "the next member may restart";
/// The default timeout, on top of the pause. The launcher may wait 30 s for the interface, and
/// Alertmanager then waits for peers that do not answer.
const START_TIMEOUT: Duration = Duration::from_mins(1);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A reason to wait is printed once it has lasted this long.
const ANNOUNCE_DELAY: Duration = Duration::from_secs(2);
const COUNTDOWN_WIDTH: usize = 24;

pub(super) struct LocalWait<'a> {
    pub(super) check: NextCheck<'a>,
    pub(super) path: &'a Path,
    pub(super) interface: String,
    pub(super) timeout: Option<Duration>,
}

impl LocalWait<'_> {
    /// Waits until the check passes, and describes the member. The error names the cause.
    #[expect(clippy::disallowed_methods, reason = "this command measures its own timeout")]
    pub(super) fn run(mut self, environment: &Environment) -> Result<String, String> {
        let started = Instant::now();
        let mut notices = Notices::default();
        loop {
            let status = fetch_status(&self.interface);
            let running = status.as_ref().ok().and_then(|status| status.configuration.as_ref());
            let path = running.map_or(self.path, |running| &running.path);
            let config = read_config(path, status.as_ref().ok(), environment);
            let tunnel = Tunnel { path, config: config.as_ref(), status: status.as_ref() };

            let now = Timestamp::now().as_duration().as_secs_f64();
            let (reason, pause) = match self.check.poll(&tunnel, now) {
                Outcome::Passed(text) => return Ok(text),
                Outcome::Pause { reason, time_left } => (reason, time_left),
                Outcome::Unmet(NotJoined::Yet(unmet)) => (unmet.join("; "), Duration::ZERO),
                Outcome::Unmet(NotJoined::Never(cause)) => return Err(cause),
            };

            let default = START_TIMEOUT.saturating_add(self.check.longest_pause());
            let timeout = self.timeout.unwrap_or(default);
            let time_left = timeout.saturating_sub(started.elapsed());
            if time_left.is_zero() {
                return Err(format!("not ready after {} s: {reason}", timeout.as_secs_f64()));
            }
            notices.show(&reason, pause, time_left, started.elapsed());
            sleep(POLL_INTERVAL.min(time_left));
        }
    }
}

/// Returns the configuration, or else the last good one; `None` if this machine has neither, as
/// after a rollback.
fn read_config(path: &Path, status: Option<&Status>, environment: &Environment) -> Option<Config> {
    let last_good = || LastKnownGood::of(path, environment.state_directory.as_deref()).read();
    // A pipe can be read only once.
    let file = path.is_file().then(|| Document::read(path).ok()).flatten();
    let config = file.and_then(|file| file.settings().ok());
    let config = config.or_else(|| last_good().filter(|_| path.exists())?.settings().ok())?;
    Some(match status {
        Some(status) if !status.interface.address.is_empty() => {
            config.for_addresses(&status.interface.address)
        }
        _ => config,
    })
}

/// Prints each reason to wait once, and a countdown on a terminal.
#[derive(Default)]
struct Notices {
    /// The last poll's kind of reason, and the time since the start at which it arose.
    current: (String, Duration),
    printed: HashSet<String>,
    has_countdown: bool,
}

impl Notices {
    /// `pause` is how long the reason will last, or zero if that is unknown.
    fn show(&mut self, reason: &str, pause: Duration, time_left: Duration, elapsed: Duration) {
        // A reason may count seconds, which must not make it a new one.
        let kind = reason.replace(char::is_numeric, "");
        if kind != self.current.0 {
            self.current = (kind.clone(), elapsed);
        }
        let seconds = |time: Duration| time.as_secs_f64().ceil();
        let has_lasted = pause.max(elapsed - self.current.1) >= ANNOUNCE_DELAY;
        if has_lasted && self.printed.insert(kind) {
            self.erase_countdown();
            match pause.is_zero() {
                true => remark(format_args!("waiting up to {} s: {reason}", seconds(time_left))),
                false => remark(format_args!("waiting: {reason}")),
            }
        }

        if !self.printed.is_empty() && io::stderr().is_terminal() {
            let countdown = match pause.is_zero() {
                true => format!("timeout in {} s", seconds(time_left)),
                false => format!("{} s left", seconds(pause)),
            };
            // Leave the cursor at the start, so that a message after Ctrl-C replaces the countdown.
            let _ = write!(io::stderr(), "\r{countdown:COUNTDOWN_WIDTH$}\r");
            self.has_countdown = true;
        }
    }

    fn erase_countdown(&mut self) {
        if std::mem::take(&mut self.has_countdown) {
            let _ = write!(io::stderr(), "{:COUNTDOWN_WIDTH$}\r", "");
        }
    }
}

impl Drop for Notices {
    fn drop(&mut self) {
        self.erase_countdown();
    }
}
