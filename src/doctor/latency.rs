//! Long distances: whether Alertmanager waits long enough for an answer of the most distant member.

use std::time::Duration;

use super::{Finding, Seen, peers, ping};
use crate::alertmanager::listeners::Program;
use crate::health::status::{PeerStatus, Status};

/// Alertmanager's defaults. A probe ends after the interval, whatever its timeout is.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the failure if round trips to a peer take longer than a probe of Alertmanager waits.
///
/// It must be called in the namespace of the interface.
pub(super) fn check(seen: &Seen, status: &Status, program: Option<&Program>) -> Option<Finding> {
    let is_member = |peer: &&PeerStatus| {
        peer.up && seen.has_alertmanager(peer) && peers::may_ping(status, peer)
    };
    let members = status.peers.iter().filter(is_member);
    let address = |peer| Some((peers::overlay_address(seen, status, peer)?, peer));
    let members: Vec<_> = members.filter_map(address).collect();
    let longest = || {
        // Without the right to ping, nothing is known.
        let round_trips = ping::round_trips(members.iter().map(|(address, _)| *address)).ok()?;
        round_trips.into_iter().map(|(to, it)| (it, to)).max()
    };

    let flag = |name, default| {
        let given = program.and_then(|program| program.flag(name));
        given.and_then(|text| parse(&text)).unwrap_or(default)
    };
    let interval = flag("--cluster.probe-interval", PROBE_INTERVAL);
    let timeout = flag("--cluster.probe-timeout", PROBE_TIMEOUT).min(interval);
    let (round_trip, address) = twice_above(timeout, longest)?;
    let (_, peer) = members.iter().find(|(it, _)| *it == address)?;
    let flags = flags_for(round_trip, interval);
    if program.is_none() {
        // Another container hides the program, which may have these flags.
        return Some(Finding::not_checked(format!(
            "flags not checked: a round trip to {} takes {} ms, for which it needs {flags}",
            peer.label(),
            round_trip.as_millis(),
        )));
    }
    let text = format!(
        "a round trip to {} takes {} ms, and its probes wait {} ms; start all Alertmanagers with {flags}",
        peer.label(),
        round_trip.as_millis(),
        timeout.as_millis(),
    );
    Some(Finding::failed(&text, "Long distance"))
}

/// Measures again what is above the limit, because a busy machine answers late for a moment. Returns the smaller result.
fn twice_above<T: Ord>(
    limit: Duration,
    mut measure: impl FnMut() -> Option<(Duration, T)>,
) -> Option<(Duration, T)> {
    let mut above = || measure().filter(|(time, _)| *time > limit);
    Some(above()?.min(above()?))
}

/// Returns flags that leave half of a round trip to spare, because some take longer than most.
fn flags_for(round_trip: Duration, interval: Duration) -> String {
    let timeout = (round_trip.as_millis() * 3 / 2).next_multiple_of(100);
    let flag = format!("--cluster.probe-timeout={timeout}ms");
    if timeout < interval.as_millis() {
        return flag;
    }
    // The other half of the interval is for probes through other members.
    format!("{flag} --cluster.probe-interval={}ms", 2 * timeout)
}

/// Parses a duration as Go does, such as `500ms` or `1m30s`.
fn parse(mut text: &str) -> Option<Duration> {
    let mut seconds = 0.0;
    while !text.is_empty() {
        let (number, rest) = text.split_at(text.find(char::is_alphabetic)?);
        let end = rest.find(|it: char| !it.is_alphabetic()).unwrap_or(rest.len());
        let (unit, rest) = rest.split_at(end);
        let unit = match unit {
            "ms" => 0.001,
            "s" => 1.0,
            "m" => 60.0,
            "h" => 3600.0,
            _ => return None,
        };
        seconds += number.parse::<f64>().ok()? * unit;
        text = rest;
    }
    Duration::try_from_secs_f64(seconds).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duration_has_the_units_of_go() {
        let cases = [("500ms", 500), ("1.5s", 1_500), ("1m30s", 90_000), ("1h0m1s", 3_601_000)];
        for (text, expected) in cases {
            assert_eq!(parse(text), Some(Duration::from_millis(expected)), "{text}");
        }
        for text in ["500", "1 s", "-1s", "ms", "1d"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }

    #[test]
    fn one_slow_measurement_is_no_distance() {
        let judge = |times: [u64; 2]| {
            let mut times = times.into_iter().map(|it| (Duration::from_millis(it), ()));
            twice_above(PROBE_TIMEOUT, || times.next()).map(|(time, ())| time.as_millis())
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
