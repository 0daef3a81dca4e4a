//! The checks as version 0.3 calls them, with the public views of the state. Nothing in hushwire uses this.

use crate::doctor::{Daemon, Facts, Finding, run_checks};
use crate::health::state::DaemonState;

pub fn examine(facts: &Facts) -> Vec<Finding> {
    let running = facts.status.as_ref().ok().map(|status| {
        let mut state = DaemonState::from(status.clone());
        state.warnings.retain(|warning| !facts.conflicts.contains(&warning.text));
        Daemon { state, cluster: facts.cluster.clone().map(Into::into) }
    });
    run_checks(facts, running.as_ref(), None, false).into_iter().map(Finding::from).collect()
}
