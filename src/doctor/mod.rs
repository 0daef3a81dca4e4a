//! The checks of `hushwire doctor`, which finds out why gossip fails. They change nothing, and take a few seconds.
//!
//! The running hushwire knows most causes, see [`crate::health`]. This module adds those that need active probes or
//! another process. It states what it observed, names a cause only with evidence, and passes only what it has checked.

mod alertmanager;
mod cluster_view;
mod conflicts;
pub(crate) mod container;
pub(crate) mod drift;
mod endpoints;
pub(crate) mod facts;
mod finding;
mod gather;
mod host;
mod host_firewall;
pub(crate) mod kernel;
mod latency;
mod likely;
mod missing_members;
mod netns;
mod other_ports;
mod paging;
mod peers;
mod ping;
mod pod;
mod recipe;
mod redirect;
mod settle;
mod stray;
mod timers;
mod volumes_from;

use std::{io, thread};

pub(crate) use conflicts::find_conflicts;
pub(crate) use finding::Check;
pub use finding::{Finding, Outcome};
pub(crate) use gather::Sources;
pub use host::missing_forwarding;
pub(crate) use netns::OverlayNetns;
pub use pod::Pod;
pub(crate) use settle::Daemon;

// Paths of version 0.3.
#[doc(hidden)]
pub use crate::{
    compat::doctor::{Facts, Facts as Seen, conflicts, examine},
    compat::history::{Past, PastOutage},
    health::correlate::diagnose as causes,
};

use crate::cause::Cause;
use crate::config::model::Keys;
use crate::control::uapi::ClientError;
use crate::health::cluster::Cluster;
use crate::health::correlate::Diagnosis;
use crate::health::status::{PeerStatus, Status};
use crate::sys::parallel::{self, join};
use alertmanager::LocalAlertmanager;
use cluster_view::ClusterView;
use finding::Subject;
use gather::Gathered;
use kernel::DropCounters;
use peers::PeerResult;

#[doc(hidden)]
pub fn found(cluster: &Cluster, diagnosis: &Diagnosis) -> String {
    diagnosis.message(cluster)
}

/// Gathers the facts, and runs all checks. `pod` is the Kubernetes pod of this process, if there is one.
///
/// # Errors
/// This user may not query the running hushwire.
pub(crate) fn run(sources: &Sources<'_>, pod: Option<&Pod>) -> Result<Vec<Finding>, ClientError> {
    let (facts, mut checks) = settle::allow_for_join(|| {
        let Gathered { facts, daemon, keys } = sources.gather()?;
        let checks = run_checks(&facts, daemon.as_ref(), keys.as_ref(), pod.is_some());
        Ok((facts, checks))
    })?;

    match pod {
        Some(pod) => pod.adapt(&facts, &mut checks),
        None => recipe::refine(&facts, &mut checks),
    }
    Ok(checks.into_iter().map(Finding::from).collect())
}

/// Checks this machine, its peers and its Alertmanager. `keys` are those in the files of `facts.config`.
///
/// `running` is the state of which `facts.status` and `facts.cluster` are views.
pub(crate) fn run_checks(
    facts: &facts::Facts,
    running: Option<&Daemon>,
    keys: Option<&Keys>,
    is_pod: bool,
) -> Vec<Check> {
    let Some(running @ Daemon { state: status, .. }) = running else {
        let launch = alertmanager::check_launch().map(|check| check.about(Subject::Alertmanager));
        let mut checks = match &facts.status {
            Err(error) => host::check_stopped(facts, error),
            Ok(_) => Vec::new(),
        };
        checks.extend(launch);
        return checks;
    };

    let netns = OverlayNetns::of(status, facts.config.as_ref());
    thread::scope(|scope| {
        let alertmanager = scope.spawn(|| {
            let local = LocalAlertmanager::inspect(facts, status, &netns);
            let view = local.iter().flatten().next().map(LocalAlertmanager::view);
            (local, stray::find(facts, status, &netns, view.unwrap_or_default()))
        });

        let counters = DropCounters::read(status);
        let mut checks = host::check_running(facts, status, keys);
        if let Some(error) = &running.cluster_error {
            checks
                .push(Check::skipped(format!("the other machines' reports not checked: {error}")));
        }

        let mut view = ClusterView::new(facts, running);
        let mut results = peers::check_all(facts, status, &netns, &view, is_pod);
        for result in &results {
            result.report_to(&mut view);
        }
        checks.extend(check_kernel(status, &counters, &mut view, &mut results));

        let mut diagnoses = view.checks(facts, status);
        redirect::refine(facts, status, &mut diagnoses);
        add_in_order(&mut checks, diagnoses, &results);
        likely::add_causes(facts, &mut checks);

        // Only a peer without a failure can be expected in the cluster.
        results.retain(|result| result.is_healthy() && !view.has_diagnosis(result.peer));
        let other_ports = other_ports::check(facts, &netns, &results);
        results.retain(|result| facts.gossips_with(result.peer));

        let (local, mut strays) = join(alertmanager);
        let mut of_alertmanager = match local {
            Some(Ok(local)) => local.check(facts, &netns, &results, &mut strays, is_pod),
            Some(Err(error)) => vec![not_entered(&error)],
            None => check_without_member(status, &netns),
        };
        of_alertmanager.extend(container::check_detached(facts, status));
        of_alertmanager.extend(strays.iter().map(|stray| stray::failure(facts, &netns, stray)));

        checks.extend(of_alertmanager.into_iter().map(|check| check.about(Subject::Alertmanager)));
        checks.extend(other_ports);
        checks
    })
}

/// Returns the checks of a machine on which no Alertmanager can be expected to work.
fn check_without_member(status: &Status, netns: &OverlayNetns) -> Vec<Check> {
    let mut checks = Vec::from_iter(alertmanager::check_launch());
    // The checks of routes, other gossip ports and stray members need the namespace too.
    if status.interface.attached
        && let Err(error) = netns.inside(|| ())
    {
        checks.push(not_entered(&error));
    }
    checks
}

fn not_entered(error: &io::Error) -> Check {
    Check::skipped(format!("not checked: {}", OverlayNetns::explain(error)))
}

/// Adds the diagnoses and the results of the peers to the checks of this machine, grouped by their subject.
fn add_in_order(checks: &mut Vec<Check>, mut diagnoses: Vec<Check>, results: &[PeerResult<'_>]) {
    let of_this_machine: Vec<_> = diagnoses
        .extract_if(.., |diagnosis| diagnosis.subject == Subject::ThisMachine)
        // The checks of this machine and its Alertmanager say more about these.
        .filter(|diagnosis| diagnosis.cause != Some(Cause::NoAlertmanager))
        .filter(|diagnosis| checks.iter().all(|check| check.cause != diagnosis.cause))
        .collect();
    checks.extend(of_this_machine);

    for result in results {
        let subject = Subject::Machines(result.peer.label().to_owned());
        let about_peer = |check: &Check| check.clone().about(subject.clone());
        checks.extend(result.checks.iter().map(about_peer));
        checks.extend(diagnoses.extract_if(.., |diagnosis| diagnosis.subject == subject));
        checks.extend(result.tcp_fallback.iter().map(about_peer));
    }

    // The rest is between other machines.
    checks.extend(diagnoses);
}

/// Returns the drops on this machine that explain unexplained silence or loss, which is then not blamed on a peer.
fn check_kernel(
    status: &Status,
    counters: &DropCounters,
    view: &mut ClusterView,
    results: &mut [PeerResult<'_>],
) -> Vec<Check> {
    let is_affected = |it: &&mut PeerResult<'_>| it.has_loss() || view.is_silent_only_here(it.peer);
    let mut affected: Vec<_> = results.iter_mut().filter(is_affected).collect();
    let peers: Vec<&PeerStatus> = affected.iter().map(|it| it.peer).collect();

    let drops = counters.explain(status, &peers);
    if drops.is_empty() {
        let note = kernel::socket_drops_note(status);
        return Vec::from_iter(note.map(Check::skipped));
    }

    for result in &mut affected {
        result.attribute_to_this_machine();
        view.drop_symptoms(result.peer);
    }
    drops
}
