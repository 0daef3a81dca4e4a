//! The cluster timers that the launcher sets, because Alertmanager's own defaults assume a LAN.
//!
//! A timer that the operator has set is never added: Alertmanager refuses a repeated flag. The
//! values come from the benchmark in tests/notifications.

use std::time::Duration;

use crate::alertmanager::flags::Flags;

/// How long each member waits for the notification of the member before it.
pub(crate) const PEER_TIMEOUT: &str = "--cluster.peer-timeout";
pub(crate) const DEFAULT_PEER_TIMEOUT: Duration = Duration::from_secs(15);

/// The interval of Alertmanager's failure probes. A silent member is declared dead after five to
/// seven intervals. From then on, the other members no longer wait for it before they notify.
const PROBE_INTERVAL: Duration = Duration::from_secs(6);
pub(crate) const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// The limits for the interval of the full state exchange. The lower one bounds the traffic.
const MIN_PUSH_PULL_INTERVAL: Duration = Duration::from_millis(500);
const MAX_PUSH_PULL_INTERVAL: Duration = Duration::from_secs(5);
const RECONNECT_INTERVAL: Duration = Duration::from_secs(1);
/// How long Alertmanager keeps reconnecting to a failed member. This is short because a member that
/// restarts without a leave message still counts as failed, and is sent the full state at each
/// reconnect. After the timeout, Alertmanager still tries each `--cluster.peer` every 15 s.
const RECONNECT_TIMEOUT: Duration = Duration::from_mins(5);

/// Returns a flag for each timer that `operator_flags` does not set.
pub(crate) fn missing(operator_flags: &Flags) -> Vec<String> {
    // Keep the timeout at no more than half the interval. A probe must finish within its interval,
    // and needs the second half for indirect probes and the TCP fallback.
    let interval = operator_flags.duration("--cluster.probe-interval");
    let timeout = operator_flags.duration("--cluster.probe-timeout");
    let probe_timeout = interval.map_or(PROBE_TIMEOUT, |interval| PROBE_TIMEOUT.min(interval / 2));
    let probe_interval = PROBE_INTERVAL.max(timeout.unwrap_or_default().saturating_mul(2));

    let timers = [
        ("--cluster.probe-interval", probe_interval),
        ("--cluster.probe-timeout", probe_timeout),
        ("--cluster.pushpull-interval", push_pull_interval(operator_flags)),
        ("--cluster.reconnect-interval", RECONNECT_INTERVAL),
        ("--cluster.reconnect-timeout", RECONNECT_TIMEOUT),
    ];
    let unset = timers.into_iter().filter(|(name, _)| operator_flags.value(name).is_none());
    unset.map(|(name, value)| flag(name, value)).collect()
}

/// Returns the interval of the full state exchange: a third of the peer timeout, so that an
/// exchange repairs lost gossip before the next member notifies.
pub(crate) fn push_pull_interval(operator_flags: &Flags) -> Duration {
    let peer_timeout = operator_flags.duration(PEER_TIMEOUT).unwrap_or(DEFAULT_PEER_TIMEOUT);
    (peer_timeout / 3).clamp(MIN_PUSH_PULL_INTERVAL, MAX_PUSH_PULL_INTERVAL)
}

fn flag(name: &str, value: Duration) -> String {
    match value.subsec_millis() {
        0 => format!("{name}={}s", value.as_secs()),
        _ => format!("{name}={}ms", value.as_millis()),
    }
}

/// Returns true unless the operator has set a reconnect interval above [`RECONNECT_INTERVAL`].
pub(crate) fn reconnects_at_once(operator_flags: &Flags) -> bool {
    let name = "--cluster.reconnect-interval";
    operator_flags.value(name).is_none()
        || operator_flags.duration(name).is_some_and(|set| set <= RECONNECT_INTERVAL)
}

/// Returns true if Alertmanager forgets a failed peer no later than with the launcher's timers.
pub(crate) fn forgets_failed_peers(flags: &Flags) -> bool {
    let timeout = flags.duration("--cluster.reconnect-timeout");
    // With 0, it never does.
    timeout.is_some_and(|timeout| !timeout.is_zero() && timeout <= RECONNECT_TIMEOUT)
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use super::*;

    #[test]
    fn state_is_exchanged_three_times_within_the_peer_timeout() {
        for (timeout, interval) in [("5s", "1666ms"), ("9s", "3s"), ("1m", "5s"), ("0s", "500ms")] {
            let flags = Flags::parse(&[format!("{PEER_TIMEOUT}={timeout}").into()]);
            let expected = format!("--cluster.pushpull-interval={interval}");
            assert!(missing(&flags).contains(&expected), "{timeout}");
        }
    }

    #[test]
    fn probe_timer_fits_the_one_that_the_operator_has_set() {
        for (operator_flags, added) in [
            ("--cluster.probe-interval=1s", "--cluster.probe-timeout=500ms"),
            ("--cluster.probe-interval 1m", "--cluster.probe-timeout=2s"),
            ("--cluster.probe-timeout=100ms", "--cluster.probe-interval=6s"),
            ("--cluster.probe-timeout 8s", "--cluster.probe-interval=16s"),
        ] {
            let flags =
                Flags::parse(&operator_flags.split(' ').map(OsString::from).collect::<Vec<_>>());
            let mut probes = missing(&flags);
            probes.retain(|flag| flag.contains("probe"));
            assert_eq!(probes, [added], "{operator_flags}");
        }
    }
}
