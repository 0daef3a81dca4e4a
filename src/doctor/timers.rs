//! Checks what Alertmanager's cluster timers cost: duplicates with its defaults, and traffic with a
//! large state. Timers are the operator's choice, so nothing here is a failure.

use std::net::SocketAddr;
use std::time::Duration;

use super::finding::Check;
use crate::alertmanager::flags::Flags;
use crate::alertmanager::launch::{leave_opt_out, timers};
use crate::alertmanager::memberlist;
use crate::alertmanager::observe::observed::Observed;
use crate::cause::Cause;
use crate::deployment::{Advice, Deployment};

const PROBE: &str = "--cluster.probe-interval";
const PUSH_PULL: &str = "--cluster.pushpull-interval";
const DEFAULT_PROBE_INTERVAL: Duration = Duration::from_secs(1);
const DEFAULT_PUSH_PULL_INTERVAL: Duration = Duration::from_secs(60);
/// The traffic that is worth a note, in bytes per second. It amounts to 9 GB a day.
const TRAFFIC_THRESHOLD: f64 = 100e3;
const STATE_TIMEOUT: Duration = Duration::from_secs(3);

/// Checks the timers of the Alertmanager that gossips on `own`. Call this in its network namespace.
/// `is_container` is true if a host runs that Alertmanager in a container.
pub(super) fn check(
    observed: &Observed,
    own: SocketAddr,
    deployment: &Deployment,
    is_container: bool,
) -> Vec<Check> {
    if observed.process.is_some_and(|process| !process.is_alertmanager()) {
        return Vec::new();
    }
    // A sidecar cannot see Alertmanager's process.
    let Some(flags) = observed.flags.clone().or_else(|| observed.api.as_ref().ok()?.flags()) else {
        return Vec::new();
    };
    // The size is 0 if it cannot be measured.
    let size = if flags.has_tls() {
        0
    } else {
        memberlist::state_size(own, &flags.label(), STATE_TIMEOUT)
    };

    // The launcher sets all missing timers or none. `--no-timers` also turns the leave message off.
    let launcher_adds_timers = timers::missing(&flags).is_empty()
        && !leave_opt_out::is_turned_off(own)
        && observed.process.is_none_or(|process| process.launch_mode().is_some());
    let mut checks = match launcher_adds_timers {
        true => repeated_defaults(&flags, size),
        false => Vec::from_iter(default_timers(&flags, deployment, is_container)),
    };
    checks.extend(heavy_traffic(&flags, size));
    checks
}

/// Returns a warning for each flag that replaces the launcher's timer with Alertmanager's default.
fn repeated_defaults(flags: &Flags, state_size: u64) -> Vec<Check> {
    let mut defaults = vec![(PROBE, DEFAULT_PROBE_INTERVAL)];
    // A large state is a good reason for a long interval, and an unmeasured one may be large.
    if state_size > 0 && traffic(state_size, timers::PUSH_PULL_INTERVAL) <= TRAFFIC_THRESHOLD {
        defaults.push((PUSH_PULL, DEFAULT_PUSH_PULL_INTERVAL));
    }

    let warn = |(name, default)| {
        let flag = format!("{name}={}", flags.value(name)?);
        (flags.duration(name)? == default).then(|| Check::warning(Cause::DefaultTimer, &flag))
    };
    defaults.into_iter().filter_map(warn).collect()
}

/// Returns a note if a member without the launcher's timers probes at the default interval.
fn default_timers(flags: &Flags, deployment: &Deployment, is_container: bool) -> Option<Check> {
    let unwanted = match flags.duration(PROBE) {
        None => "--no-timers".to_owned(),
        Some(DEFAULT_PROBE_INTERVAL) => format!("--no-timers or {PROBE}"),
        Some(_) => return None,
    };
    let launcher = match is_container {
        true => "`hushwire exec`",
        false => "`hushwire attach UNIT` or `hushwire exec`",
    };
    let fix = Advice::UseTimers.or(deployment, format!("start it through {launcher}"));
    Some(Check::passed("it has the default cluster timers, which suit a LAN").with_fix(format!(
        "an outage of 6 s then causes duplicate notifications. To avoid that, {fix}, without {unwanted}",
    )))
}

fn heavy_traffic(flags: &Flags, state_size: u64) -> Option<Check> {
    let interval = flags.duration(PUSH_PULL).unwrap_or(DEFAULT_PUSH_PULL_INTERVAL);
    let (traffic, interval) = (traffic(state_size, interval), interval.as_secs_f64());
    (traffic.is_finite() && traffic > TRAFFIC_THRESHOLD).then(|| {
        let message = format!(
            "its state has {:.1} MB, and exchanging it every {interval} s sends about {:.1} MB/s",
            state_size as f64 / 1e6,
            traffic / 1e6
        );
        let longer = (4.0 * interval).ceil();
        Check::passed(message).with_fix(format!(
            "to send a quarter of that, at the cost of more duplicates in an outage, set this on all members:\n{PUSH_PULL}={longer}s"
        ))
    })
}

/// Returns bytes per second. In each interval, a member starts one exchange and on average answers
/// one. Each carries its whole state.
fn traffic(state_size: u64, interval: Duration) -> f64 {
    2.0 * state_size as f64 / interval.as_secs_f64()
}
