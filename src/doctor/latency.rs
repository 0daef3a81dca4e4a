//! Checks that Alertmanager's probes wait long enough for the most distant member.

use std::time::Duration;

use super::facts::Facts;
use super::finding::{Check, THIS_MACHINE};
use super::peers::PeerResult;
use super::ping;
use crate::alertmanager::flags::Flags;
use crate::alertmanager::launch::timers;
use crate::cause::{Cause, Context};
use crate::container::overlay_netns::OverlayNetns;

/// Alertmanager's defaults. A probe ends after the interval, whatever its timeout is.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// Returns a failure if round trips to one of the `members` take longer than a probe of
/// Alertmanager waits.
pub(super) fn check(
    facts: &Facts,
    netns: &OverlayNetns,
    members: &[PeerResult<'_>],
    flags: Option<&Flags>,
) -> Option<Check> {
    let flag = |name| flags?.duration(name);
    let interval = flag("--cluster.probe-interval").unwrap_or(PROBE_INTERVAL);
    let timeout = flag("--cluster.probe-timeout").unwrap_or(PROBE_TIMEOUT).min(interval);

    let farthest = members.iter().max_by_key(|it| it.round_trip)?;
    let round_trip = confirm_above(timeout, farthest.round_trip?, || {
        // If the second measurement fails, report nothing.
        let address = facts.overlay_address(farthest.peer)?;
        netns.inside(|| ping::series(&[address])).ok()?.ok()?.get(&address)?.median_round_trip()
    })?;

    let (peer, needed) = (farthest.peer.label(), flags_for(round_trip, interval));
    let (round_trip, timeout) = (round_trip.as_millis(), timeout.as_millis());
    if flags.is_none() {
        // Alertmanager is in another container, so we cannot see whether it already has the needed
        // flags.
        let is_covered = round_trip * 3 / 2 <= timers::PROBE_TIMEOUT.as_millis();
        let or = if is_covered { ", or the timers of `hushwire exec`" } else { "" };
        return Some(Check::skipped(format!(
            "flags not checked: a round trip to {peer} takes {round_trip} ms, for which it needs {needed}{or}"
        )));
    }

    let detail = &format!("{round_trip} ms, and its probes wait {timeout} ms");
    let failure =
        Check::failed(Cause::ProbeTimeout, Context { machine: THIS_MACHINE, peer, detail });
    Some(failure.with_fix(format!("start all Alertmanagers with {needed}")))
}

/// Measures the round trip again if `first` exceeds the limit, because a busy machine can be slow
/// for a moment. Returns the smaller value if both exceed the limit, and otherwise `None`.
fn confirm_above(
    limit: Duration,
    first: Duration,
    measure: impl FnOnce() -> Option<Duration>,
) -> Option<Duration> {
    if first <= limit {
        return None;
    }
    let second = measure()?;
    (second > limit).then_some(first.min(second))
}

/// Returns flags with a margin of half a round trip, to allow for jitter.
fn flags_for(round_trip: Duration, interval: Duration) -> String {
    let timeout = (round_trip.as_millis() * 3 / 2).next_multiple_of(100);
    let flag = format!("--cluster.probe-timeout={timeout}ms");
    if timeout < interval.as_millis() {
        return flag;
    }
    // The other half of the interval is for indirect probes.
    format!("{flag} --cluster.probe-interval={}ms", 2 * timeout)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_slow_measurement_is_no_latency() {
        let judge = |times: [u64; 2]| {
            let [first, second] = times.map(Duration::from_millis);
            confirm_above(PROBE_TIMEOUT, first, || Some(second)).map(|it| it.as_millis())
        };
        assert_eq!(
            [judge([900, 20]), judge([20, 900]), judge([900, 700])],
            [None, None, Some(700)]
        );
    }

    #[test]
    fn probe_interval_is_longer_than_the_timeout() {
        let flags = |round_trip| flags_for(Duration::from_millis(round_trip), PROBE_INTERVAL);
        assert_eq!(flags(601), "--cluster.probe-timeout=1000ms --cluster.probe-interval=2000ms");
        assert_eq!(flags(510), "--cluster.probe-timeout=800ms");
    }
}
