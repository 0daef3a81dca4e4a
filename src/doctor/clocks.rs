//! Compares a peer's clock with this machine's. Alertmanager assumes that they agree, and nothing
//! in it notices if they do not.

use super::cluster_view::ClusterView;
use super::facts::Facts;
use super::finding::{Check, THIS_MACHINE, Verdict};
use crate::cause::{Cause, Context};
use crate::health::status::PeerStatus;
use crate::text::wrap::duration;

/// The largest difference without a warning, in seconds: Alertmanager's default peer timeout.
const MAX_OFFSET: f64 = 15.0;

/// Returns the check of a peer's clock; `None` if either machine has no Alertmanager, or if the
/// peer's failure already explains why its time is unknown.
pub(super) fn check(
    facts: &Facts,
    view: &ClusterView,
    peer: &PeerStatus,
    is_healthy: bool,
) -> Option<Check> {
    if facts.configured(peer).is_some_and(|(config, peer)| !config.gossips_with(peer)) {
        return None;
    }
    let Some(offset) = view.clock_offset(peer) else {
        let reason = match view.direct_report(peer) {
            Some(_) => "that needs hushwire 0.14 or later on both machines",
            None => "it has sent no report",
        };
        return is_healthy.then(|| Check::skipped(format!("clock not checked: {reason}")));
    };
    if offset.abs() <= MAX_OFFSET {
        return Some(Check::passed(format!(
            "its clock is within {MAX_OFFSET} s of {THIS_MACHINE}'s"
        )));
    }

    let side = if offset > 0.0 { "ahead of" } else { "behind" };
    let detail = &format!("{} {side}", duration(offset.abs()));
    let context = Context { machine: peer.label(), peer: THIS_MACHINE, detail };
    let failure = Check::failed(Cause::ClocksDiffer, context);
    Some(Check { verdict: Verdict::Warning(Cause::ClocksDiffer), ..failure })
}
