//! The rules for Alertmanager's cluster timers. They find default timers that cause duplicate
//! notifications, heavy traffic from a large state, and a probe timeout that is too short for a
//! distant member.

use std::time::Duration;

use super::check::{Check, THIS_MACHINE};
use crate::alertmanager::flags::Flags;
use crate::deployment::{Advice, Deployment};
use crate::doctor::facts::alertmanager::{
    DEFAULT_PROBE_INTERVAL, ExpectedMember, TimerSource, Timers,
};
use crate::doctor::facts::gossip::SlowPeer;
use crate::health::cause::{Cause, Context};
use crate::launcher::timers;

const PROBE: &str = "--cluster.probe-interval";
const PUSH_PULL: &str = "--cluster.pushpull-interval";
const DEFAULT_PUSH_PULL_INTERVAL: Duration = Duration::from_mins(1);
/// The traffic above which a longer interval is suggested, in bytes per second. It amounts to 9 GB
/// a day.
const TRAFFIC_THRESHOLD: f64 = 100e3;

/// Reports the drawbacks of the timer values. The cluster works with any values, so these checks
/// never fail.
pub(super) fn checks(
    deployment: &Deployment,
    member: &ExpectedMember,
    timers: &Timers,
) -> Vec<Check> {
    let Some(flags) = &member.flags else { return Vec::new() };
    let Timers { source, state_size } = timers;
    let mut checks = match source {
        TimerSource::Launcher => repeated_defaults(flags, *state_size),
        TimerSource::NoLauncher if !has_own_timers(flags) => {
            let warning = Check::warning(Cause::LauncherTimersMissing, "");
            // An upgrade attaches a service without restarting it.
            let restart = if member.is_in_container() {
                ""
            } else {
                "; if it is attached already, restart it"
            };
            vec![warning.with_host_fix(format!("{}{restart}", start_through_launcher(member)))]
        }
        TimerSource::NoLauncher | TimerSource::OptedOut => {
            default_timers(flags, deployment, member).into_iter().collect()
        }
    };
    checks.extend(heavy_traffic(flags, *state_size));
    checks
}

/// Returns a warning for each flag that replaces the launcher's timer with Alertmanager's default.
fn repeated_defaults(flags: &Flags, state_size: u64) -> Vec<Check> {
    let mut defaults = vec![(PROBE, DEFAULT_PROBE_INTERVAL)];
    // Warn of the default push/pull interval only if the state is known to be small. A large state
    // justifies the longer interval, and an unmeasured state (size 0) may be large.
    if state_size > 0 && traffic(state_size, timers::push_pull_interval(flags)) <= TRAFFIC_THRESHOLD
    {
        defaults.push((PUSH_PULL, DEFAULT_PUSH_PULL_INTERVAL));
    }

    let warn = |(name, default)| {
        let flag = format!("{name}={}", flags.value(name)?);
        (flags.duration(name)? == default).then(|| Check::warning(Cause::DefaultTimer, &flag))
    };
    defaults.into_iter().filter_map(warn).collect()
}

/// Returns a note if a member without the launcher's timers probes at the default interval.
fn default_timers(
    flags: &Flags,
    deployment: &Deployment,
    member: &ExpectedMember,
) -> Option<Check> {
    let flags_to_remove = match flags.duration(PROBE) {
        None => "--no-timers".to_owned(),
        Some(DEFAULT_PROBE_INTERVAL) => format!("--no-timers or {PROBE}"),
        Some(_) => return None,
    };
    let fix = Advice::UseTimers.or(deployment, start_through_launcher(member));
    Some(Check::passed("it has the default cluster timers, which suit a LAN").with_fix(format!(
        "an outage of 6 s then causes duplicate notifications. To avoid that, {fix}, without {flags_to_remove}",
    )))
}

/// Returns true if the operator has tuned how the cluster detects and repairs an outage.
fn has_own_timers(flags: &Flags) -> bool {
    let names = [PROBE, "--cluster.probe-timeout", PUSH_PULL, "--cluster.reconnect-interval"];
    names.iter().any(|name| flags.value(name).is_some())
}

fn start_through_launcher(member: &ExpectedMember) -> &'static str {
    if member.is_in_container() {
        "start it through `hushwire exec`"
    } else {
        "start it through `hushwire attach UNIT` or `hushwire exec`"
    }
}

fn heavy_traffic(flags: &Flags, state_size: u64) -> Option<Check> {
    let interval = flags.duration(PUSH_PULL).unwrap_or(DEFAULT_PUSH_PULL_INTERVAL);
    let traffic = traffic(state_size, interval);
    let interval = interval.as_secs_f64();
    (traffic.is_finite() && traffic > TRAFFIC_THRESHOLD).then(|| {
        let message = format!(
            "its state has {:.1} MB, and exchanging it every {interval} s sends about {:.1} MB/s",
            state_size as f64 / 1e6,
            traffic / 1e6
        );
        let longer_interval = (4.0 * interval).ceil();
        Check::passed(message).with_fix(format!(
            "to send a quarter of that, at the cost of more duplicates in an outage, set this on all members:\n{PUSH_PULL}={longer_interval}s"
        ))
    })
}

/// Returns the push/pull traffic in bytes per second. In each interval, a member starts one
/// exchange and on average answers one. It sends its whole state in each exchange.
fn traffic(state_size: u64, interval: Duration) -> f64 {
    2.0 * state_size as f64 / interval.as_secs_f64()
}

/// Returns the check for a member whose round trip takes longer than Alertmanager's probes wait.
pub(super) fn latency(member: &ExpectedMember, slow: &SlowPeer) -> Check {
    let peer = &slow.name;
    let needed_flags = probe_flags_for(slow.round_trip, member.probe_interval());
    let round_trip = slow.round_trip.as_millis();
    if member.flags.is_none() {
        // Do not fail: we cannot see the member's flags, so its probe timeout may already be long
        // enough.
        let launcher_timeout_suffices = round_trip * 3 / 2 <= timers::PROBE_TIMEOUT.as_millis();
        let alternative =
            if launcher_timeout_suffices { ", or the timers of `hushwire exec`" } else { "" };
        return Check::skipped(format!(
            "flags not checked: a round trip to {peer} takes {round_trip} ms, for which it needs {needed_flags}{alternative}"
        ));
    }

    let detail =
        &format!("{round_trip} ms, and its probes wait {} ms", member.probe_timeout().as_millis());
    Check::failed(Cause::ProbeTimeout, Context { machine: THIS_MACHINE, peer, detail })
        .with_fix(format!("start all Alertmanagers with {needed_flags}"))
}

/// Returns the flags for a probe timeout of 1.5 round trips, which leaves a margin for jitter.
fn probe_flags_for(round_trip: Duration, interval: Duration) -> String {
    let timeout = (round_trip.as_millis() * 3 / 2).next_multiple_of(100);
    let flag = format!("--cluster.probe-timeout={timeout}ms");
    if timeout < interval.as_millis() {
        return flag;
    }
    // Make the interval twice the timeout, which leaves its second half for indirect probes.
    format!("{flag} --cluster.probe-interval={}ms", 2 * timeout)
}

#[cfg(test)]
mod tests {
    use super::super::scene::{Findings, after, flags};
    use super::*;
    use TimerSource::{Launcher, NoLauncher, OptedOut};

    fn with_timers(line: &str, source: TimerSource, state_size: u64) -> Findings {
        after(|scene| {
            scene.member().flags = Some(flags(line));
            scene.listening().timers = Some(Timers { source, state_size });
        })
    }

    #[test]
    fn flag_that_repeats_a_default_gets_a_warning() {
        let exchange = "--cluster.pushpull-interval=1m";
        with_timers("--cluster.probe-interval=1s", Launcher, 500)
            .warns(Cause::DefaultTimer, "interval=1s repeats");
        with_timers(exchange, Launcher, 500)
            .warns(Cause::DefaultTimer, "interval=1m repeats")
            .says("Deploy a container again");
        with_timers(exchange, Launcher, 500_000).passes("");
        with_timers(exchange, Launcher, 0).passes("");
    }

    #[test]
    fn other_timers_pass_with_their_cost() {
        with_timers("", OptedOut, 500).passes("default cluster timers");
        with_timers("--cluster.probe-interval=2s", OptedOut, 500)
            .passes("")
            .omits("default cluster timers");
        with_timers("--cluster.pushpull-interval=5s", Launcher, 1_000_000)
            .passes("--cluster.pushpull-interval=20s");
    }

    #[test]
    fn distant_member_fails_only_if_the_flags_are_known() {
        let with = |line| {
            after(|scene| {
                let round_trip = Duration::from_millis(510);
                scene.seen.gossip.slow_peer =
                    Some(SlowPeer { name: "machine2".into(), round_trip });
                scene.member().flags = line;
            })
        };
        with(Some(flags(""))).fails(Cause::ProbeTimeout, "510 ms, and its probes wait 500 ms");
        with(None).skips("or the timers of `hushwire exec`");
    }

    #[test]
    fn probe_interval_is_longer_than_the_timeout() {
        let flags =
            |round_trip| probe_flags_for(Duration::from_millis(round_trip), DEFAULT_PROBE_INTERVAL);
        assert_eq!(flags(601), "--cluster.probe-timeout=1000ms --cluster.probe-interval=2000ms");
        assert_eq!(flags(510), "--cluster.probe-timeout=800ms");
    }

    #[test]
    fn default_timers_get_a_warning_only_if_nobody_chose_them() {
        with_timers("", NoLauncher, 500)
            .warns(Cause::LauncherTimersMissing, "`hushwire attach UNIT`")
            .says("restart it");
        with_timers("--cluster.probe-interval=1s", NoLauncher, 500)
            .passes("default cluster timers");
        with_timers("--cluster.pushpull-interval=5s", NoLauncher, 500)
            .passes("default cluster timers");
    }
}
