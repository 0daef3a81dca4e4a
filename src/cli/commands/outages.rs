//! `hushwire doctor --at`: prints the outages around an earlier time.

use jiff::tz::TimeZone;

use super::{Failure, interface_name, unreachable_failure};
use crate::cli::output::Output;
use crate::cli::render::outages::{render, verdict};
use crate::cli::{Running, variables};
use crate::control::uapi::{fetch_outages, fetch_status};
use crate::deployment::Deployment;
use crate::health::outages::report::{OutageReport, Window};
use crate::pages::TROUBLESHOOTING_PAGE;
use crate::text::time::{self, TimeArg};

/// The default of Alertmanager's `group_interval`, in seconds. The window extends this far on both
/// sides of the given time. A duplicate notification can come this long after the outage that
/// caused it, and the first notification can come this long after the alert's `startsAt`.
const GROUP_INTERVAL: u64 = 300;
/// Extra seconds at the end of the window. The given time may be accurate only to the minute, and
/// each further member notifies 15 s later (`--cluster.peer-timeout`).
const MARGIN: u64 = 60;

/// Prints the outages around the time that was `given` with `--at`.
pub(super) fn run(
    given: &str,
    running: &Running,
    deployment: &Deployment,
    as_json: bool,
    out: &mut Output,
) -> Result<(), Failure> {
    let invalid = |error| Failure::Configuration(format!("hushwire: --at {given}: {error}"));
    // Parse the time first, so that a mistyped time is reported even if hushwire is not running.
    let is_local = matches!(
        TimeArg::parse(given).map_err(invalid)?,
        (TimeArg::Civil { offset: None, .. }, None)
    );
    let zone = match local_zone() {
        Err(name) if is_local => {
            return Err(invalid(format!(
                "TZ names {name:?}, which is not installed;\n  add an offset such as +0100, or UTC"
            )));
        }
        zone => zone.unwrap_or(TimeZone::UTC),
    };

    let interface = interface_name(running)?;
    let to_failure = |error| unreachable_failure(error, running, deployment);
    let now = fetch_status(&interface).map_err(to_failure)?.time as u64;

    let (at, last_second) = time::parse(given, now, &zone).map_err(invalid)?.into_inner();
    let to = now.min(at + GROUP_INTERVAL + MARGIN);
    let from = at.saturating_sub(GROUP_INTERVAL);
    let window = Window { from, to, at: last_second, is_current: to == now };

    let report = OutageReport::collect(window, |from, to| fetch_outages(&interface, from, to))
        .map_err(to_failure)?;
    let text = match as_json {
        true => serde_json::to_string_pretty(&report).map_err(Failure::failed)? + "\n",
        false if report.is_healthy => format!(
            "{}Most duplicates have other causes. Run `hushwire doctor`, and see \"I was paged\n\
             twice\" in {TROUBLESHOOTING_PAGE}\n",
            render(&report, window, &zone)
        ),
        false => render(&report, window, &zone),
    };
    out.write_all(text.as_bytes())?;
    out.flush()?;

    if report.is_healthy { Ok(()) } else { Err(Failure::failed(verdict(&report, window, &zone))) }
}

/// Returns the local time zone, or the value of `TZ` if that names an unknown one. A container
/// image has no zone files.
fn local_zone() -> Result<TimeZone, String> {
    TimeZone::try_system().or_else(|_| match variables::text("TZ") {
        Some(name) if !["Etc/UTC", "Etc/GMT", "GMT", ":/etc/localtime"].contains(&&*name) => {
            Err(name)
        }
        _ => Ok(TimeZone::UTC),
    })
}
