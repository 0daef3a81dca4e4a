//! Uses the other machines as witnesses, to tell whether a machine that we cannot reach is still
//! running.
//!
//! A witness's report can be lost or late, and a check must not pass just because one poll lacks
//! it. But a witness never reports in time if it runs another WireGuard implementation, or is very
//! far away. In that case, we go by the member list of the witness's Alertmanager.

use std::collections::{BTreeMap, BTreeSet};

use crate::health::cluster::{PeerReport, is_connecting};

/// The number of unanswered requests after which we stop waiting for a machine that has never
/// reported.
const MAX_REQUESTS: u32 = 3;
/// How many seconds a witness's tunnel to a machine must be down before that machine counts as
/// powered off, even if that machine's member is still listed. A stall or a restart takes less
/// time.
const POWERED_OFF_THRESHOLD: f64 = 10.0;

/// Remembers across polls which machines send reports, by their public keys.
#[derive(Default)]
pub(super) struct Reporters {
    reporting_machines: BTreeSet<String>,
    unanswered_requests: BTreeMap<String, u32>,
}

impl Reporters {
    /// Records the outcome of a request. Returns true if the report is missing, and worth waiting
    /// for: the machine has reported before, or has had fewer than [`MAX_REQUESTS`] requests.
    pub(super) fn should_wait_for(&mut self, key: &str, has_reported: bool) -> bool {
        if has_reported {
            self.reporting_machines.insert(key.to_owned());
            return false;
        }
        let requests = self.unanswered_requests.entry(key.to_owned()).or_default();
        *requests += 1;
        self.reporting_machines.contains(key) || *requests < MAX_REQUESTS
    }
}

pub(super) fn not_reported(machine: &str) -> String {
    format!("{machine} has not reported the state of its tunnels")
}

/// Returns a witness's evidence that a machine is running, as a phrase to follow the witness's
/// name.
///
/// `view` is the state of the witness's tunnel to that machine. `is_listed` is true if the
/// witness's Alertmanager lists that machine's member as alive.
pub(super) fn liveness_evidence(
    view: Option<&PeerReport>,
    is_listed: bool,
) -> Option<&'static str> {
    match view {
        Some(view) if view.down_for.is_none() => Some("reaches it"),
        Some(view) if is_connecting(view.down_for, view.trouble) => Some("is connecting to it"),
        Some(view) if view.down_for >= Some(POWERED_OFF_THRESHOLD) => None,
        _ => is_listed.then_some("still lists its member as alive"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tunnel::Trouble;

    #[test]
    fn only_a_machine_that_has_never_reported_is_given_up() {
        let mut reporters = Reporters::default();
        assert!(!reporters.should_wait_for("lossy", true));
        assert_eq!([(); 4].map(|()| reporters.should_wait_for("lossy", false)), [true; 4]);
        assert_eq!(
            [(); 4].map(|()| reporters.should_wait_for("mute", false)),
            [true, true, false, false]
        );
    }

    #[test]
    fn member_list_decides_unless_the_tunnel_is_up_or_has_long_been_down() {
        let judge = |view: Option<PeerReport>| {
            [false, true].map(|is_listed| liveness_evidence(view.as_ref(), is_listed).is_some())
        };
        let view =
            |down_for, trouble| Some(PeerReport { public_key: String::new(), down_for, trouble });
        assert_eq!(judge(view(None, None)), [true, true]);
        assert_eq!(judge(view(Some(1.0), None)), [true, true]);
        assert_eq!(judge(view(Some(4.0), Some(Trouble::Silent))), [false, true]);
        assert_eq!(judge(None), [false, true]);
        assert_eq!(judge(view(Some(12.0), Some(Trouble::Silent))), [false, false]);
    }
}
