//! Turns observations into checks, without I/O.
//!
//! Each rule states what was observed, and names a cause only if there is evidence for it. A probe
//! that could not run is never reported as passed. No rule hides another's failure: [`precedence`]
//! alone decides which failures are hidden or downgraded.

mod alertmanager;
mod check;
mod containers;
mod diagnoses;
mod endpoints;
mod files;
mod firewall;
pub(super) mod host;
pub(super) mod launcher;
mod likely;
mod members;
mod other_ports;
mod paging;
pub(super) mod peers;
mod precedence;
#[cfg(test)]
mod scene;
mod startup;
mod strays;
mod summary;
pub(super) mod supervisor;
#[cfg(test)]
mod tests;
mod timers;

use super::facts::cluster_view::ClusterView;
use super::facts::{Daemon, Facts, Observations};
use super::finding::Report;
use check::{Check, Subject};

/// Returns the findings, in the order in which they are printed, and their summary.
pub(super) fn judge(facts: &Facts, seen: &Observations) -> Report {
    let checks = precedence::apply(all_checks(facts, seen), facts);
    let summary = summary::summarize(facts, seen, &checks);
    let entries = checks.into_iter().map(|check| check.into_entry(&facts.deployment));
    Report { entries: entries.collect(), summary }
}

/// Applies every rule, whether or not another failure explains its result.
fn all_checks(facts: &Facts, seen: &Observations) -> Vec<Check> {
    if let Some(container) = &seen.host.run_container {
        return vec![host::runs_in_container(container)];
    }

    let mut checks = match &facts.daemon {
        Ok(daemon) => tunnel_checks(facts, daemon, seen),
        Err(error) => {
            let mut checks = host::stopped(facts, error, seen);
            checks.extend(containers::drop_in(facts, &seen.containers));
            checks
        }
    };

    let about_alertmanager = |check: Check| check.about(Subject::Alertmanager);
    checks.extend(alertmanager::checks(facts, seen).into_iter().map(about_alertmanager));
    checks.extend(containers::checks(facts, seen).into_iter().map(about_alertmanager));
    checks.extend(startup::checks(&seen.startup).into_iter().map(about_alertmanager));
    checks.extend(seen.gossip.other_ports.iter().map(other_ports::check));
    if let Some(supervisor) = &seen.supervisor {
        checks.extend(supervisor::checks(facts, supervisor).into_iter().map(about_alertmanager));
    }
    checks
}

/// Checks a running hushwire: this machine, then each peer, then the paths between the others.
fn tunnel_checks(facts: &Facts, daemon: &Daemon, seen: &Observations) -> Vec<Check> {
    let view = ClusterView::new(facts, daemon, &seen.tunnels.peers);
    let mut diagnoses = diagnoses::checks(facts, daemon, seen, &view);

    let mut checks = host::running(facts, daemon, seen);
    checks.extend(peers::local_drops(facts, daemon, &seen.tunnels));
    for own_diagnosis in diagnoses.extract_if(.., |check| check.subject == Subject::ThisMachine) {
        // Skip duplicates: the peers can report a cause that this machine has already found, such
        // as a clock step.
        if checks.iter().all(|check| check.cause() != own_diagnosis.cause()) {
            checks.push(own_diagnosis);
        }
    }
    checks.extend(containers::drop_in(facts, &seen.containers));

    for probe in &seen.tunnels.peers {
        let subject = Subject::Peer(probe.peer.label().to_owned());
        let peer_diagnoses = diagnoses.extract_if(.., |check| check.subject == subject).collect();
        checks.extend(peers::checks(facts, daemon, seen, &view, probe, peer_diagnoses));
    }
    checks.extend(diagnoses);

    if seen.supervisor.is_some() {
        supervisor::suggest_publishing(facts, &mut checks);
    }
    checks
}
