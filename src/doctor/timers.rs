//! Notes what Alertmanager's cluster timers cost: duplicates with its defaults, and traffic with a
//! large state.

use std::net::SocketAddr;
use std::time::Duration;

use super::finding::Check;
use crate::alertmanager::flags::Flags;
use crate::alertmanager::memberlist;
use crate::container::overlay_netns::OverlayNetns;
use crate::deployment::{Advice, Deployment};

const PUSH_PULL: &str = "--cluster.pushpull-interval";
const DEFAULT_PUSH_PULL_INTERVAL: Duration = Duration::from_secs(60);
/// The traffic that is worth a note, in bytes per second. It amounts to 9 GB a day.
const TRAFFIC_THRESHOLD: f64 = 100e3;
const STATE_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns notes about the timers of the Alertmanager that gossips on `own`. They are never
/// failures. `is_container` is true if a host runs that Alertmanager in a container.
pub(super) fn check(
    flags: &Flags,
    own: SocketAddr,
    netns: &OverlayNetns,
    deployment: &Deployment,
    is_container: bool,
) -> Vec<Check> {
    let mut notes = Vec::new();
    if flags.value("--cluster.probe-interval").is_none() {
        let launcher = match is_container {
            true => "`hushwire exec`",
            false => "`hushwire attach UNIT` or `hushwire exec`",
        };
        let fix = Advice::UseTimers.or(deployment, format!("start it through {launcher}"));
        notes.push(Check::passed("it has the default cluster timers, which suit a LAN").with_fix(format!(
            "an outage of 6 s then causes duplicate notifications. To avoid that, {fix}, without --no-timers",
        )));
    }

    let interval = flags.duration(PUSH_PULL).unwrap_or(DEFAULT_PUSH_PULL_INTERVAL).as_secs_f64();
    let measure = || {
        if flags.has_tls() { 0 } else { memberlist::state_size(own, &flags.label(), STATE_TIMEOUT) }
    };
    // A state that cannot be measured gets no note.
    let size = netns.inside(measure).unwrap_or_default();
    // In each interval, a member starts one exchange and on average answers one. Each carries its
    // whole state.
    let traffic = 2.0 * size as f64 / interval;
    if traffic.is_finite() && traffic > TRAFFIC_THRESHOLD {
        let message = format!(
            "its state has {:.1} MB, and exchanging it every {interval} s sends about {:.1} MB/s",
            size as f64 / 1e6,
            traffic / 1e6
        );
        let longer = (4.0 * interval).ceil();
        let fix = format!(
            "to send a quarter of that, at the cost of more duplicates in an outage, set this on all members:\n{PUSH_PULL}={longer}s"
        );
        notes.push(Check::passed(message).with_fix(fix));
    }
    notes
}
