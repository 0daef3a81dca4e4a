//! Summarizes the state of the overlay for operators and the service manager, and sets the poll
//! interval.

use std::time::Duration;

use ipnet::IpNet;

use super::CHECK_INTERVAL;
use crate::overlay::{NetnsTarget, Reconciler, State};

/// Poll interval after an error.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The state of the overlay after the last reconciliation.
#[derive(Debug, Default)]
pub(super) struct OverlayStatus {
    pub(super) is_up: bool,
    /// Why the overlay is not up, and what to do. This text appears in `status`, the log and
    /// systemd's status line.
    pub(super) detail: String,
    /// The declared addresses that could not be assigned to the interface.
    pub(super) missing: Vec<IpNet>,
    pub(super) poll_interval: Duration,
    /// True if hushwire may report readiness to the service manager: the overlay is up, or waits
    /// for a container.
    pub(super) may_report_ready: bool,
}

impl OverlayStatus {
    /// Derives the status from the state that a reconciler has returned.
    pub(super) fn of(state: &State, reconciler: &Reconciler) -> Self {
        let (detail, poll_interval, may_report_ready) = match state {
            State::Up => (String::new(), CHECK_INTERVAL, true),
            State::Waiting(None) => (
                "detached: Docker or podman has not answered yet".to_owned(),
                CHECK_INTERVAL,
                false,
            ),
            State::Waiting(Some(reason)) => (format!("detached: {reason}"), CHECK_INTERVAL, true),
            // An error in another namespace does not delay readiness: the container may start after
            // hushwire, and its namespace is missing until then.
            State::Down(error) => {
                (error.to_string(), RETRY_INTERVAL, *reconciler.place() != NetnsTarget::Own)
            }
        };

        let is_up = matches!(state, State::Up);
        let missing = if is_up { reconciler.missing_addresses() } else { Vec::new() };
        Self { is_up, detail, missing, poll_interval, may_report_ready }
    }
}
