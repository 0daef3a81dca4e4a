//! The checks of `hushwire doctor`, which finds out why gossip fails. They change nothing, and take
//! a few seconds.
//!
//! The running hushwire knows most causes, see [`crate::health`]. This module adds those that need
//! active probes or another process. Each check states its observation, and names a cause only if
//! there is evidence for it. A check that could not run is never reported as passed.
//!
//! A cause is found before its symptoms: `recipe` and `cluster_view` tell the later checks what is
//! explained already.

mod address_rule;
mod alertmanager;
mod clocks;
mod cluster_view;
mod conflicts;
mod container;
mod dns;
mod endpoints;
pub(crate) mod facts;
mod finding;
mod firewall_tools;
mod first_deploy;
mod gather;
mod host;
mod host_firewall;
pub(crate) mod kernel;
mod latency;
pub(crate) mod launcher;
mod likely;
mod missing_members;
mod mounted_config;
mod other_ports;
mod paging;
mod peers;
mod ping;
mod recipe;
mod redirect;
mod settle;
mod storage;
mod stray;
pub(crate) mod supervised;
mod timers;
mod udp_gossip;
mod volumes_from;

use std::{io, thread};

pub(crate) use conflicts::find_conflicts;
pub(crate) use finding::{Check, Entry, Verdict};
pub use finding::{Finding, Outcome};
pub(crate) use gather::Sources;
pub use host::missing_forwarding;
pub(crate) use host::sysctl_fix;
pub(crate) use settle::Daemon;

// Paths of version 0.3.
#[doc(hidden)]
pub use crate::{
    compat::doctor::{Facts, Facts as Seen, Pod, conflicts, examine},
    compat::history::{Past, PastOutage},
    health::correlate::diagnose as causes,
};

use crate::alertmanager::observe::run_process::RunProcess;
use crate::cause::Cause;
use crate::config::model::Keys;
use crate::container::overlay_netns::OverlayNetns;
use crate::control::uapi::ClientError;
use crate::deployment::Deployment;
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
use recipe::Recipe;

#[doc(hidden)]
pub fn found(cluster: &Cluster, diagnosis: &Diagnosis) -> String {
    diagnosis.message(cluster)
}

/// Gathers the facts, and runs all checks.
///
/// # Errors
/// This user may not query the running hushwire.
pub(crate) fn run(sources: &Sources<'_>) -> Result<Vec<Entry>, ClientError> {
    let (_, checks) = settle::allow_for_join(|| {
        let Gathered { facts, daemon, keys } = sources.gather()?;
        let path = facts.config.as_ref().map_or(sources.path, |config| &config.path);
        let check = || run_checks(&facts, daemon.as_ref(), keys.as_ref());

        let checks = if facts.deployment.is_run()
            && let Some(run) = RunProcess::find(path)
        {
            supervised::adapt(check(), run, path, &facts)
        } else if facts.deployment.is_host()
            && daemon.is_none()
            && let Some((problem, fix)) = supervised::in_container(path)
        {
            vec![Check::diagnosed(Cause::NotRunning, problem.to_owned(), fix)]
        } else {
            check()
        };
        Ok((facts, checks))
    })?;

    let entry = |check: Check| Entry { verdict: check.verdict, finding: check.into() };
    Ok(checks.into_iter().map(entry).collect())
}

/// Checks this machine, its peers and its Alertmanager. `keys` are those in the files of
/// `facts.config`.
///
/// `running` is the daemon's full state, of which `facts.status` and `facts.cluster` are subsets.
pub(crate) fn run_checks(
    facts: &facts::Facts,
    running: Option<&Daemon>,
    keys: Option<&Keys>,
) -> Vec<Check> {
    let Some(running @ Daemon { state: status, .. }) = running else {
        return check_stopped(facts);
    };

    let deployment = &facts.deployment;
    let netns = OverlayNetns::of(status, facts.config.as_ref());
    thread::scope(|scope| {
        let alertmanager = scope.spawn(|| {
            let local = LocalAlertmanager::inspect(facts, status, &netns);
            let view = local.iter().flatten().next().map(LocalAlertmanager::view);
            (local, stray::find(facts, status, &netns, view.unwrap_or_default()))
        });

        let counters = DropCounters::read(status);
        let of_system = host::check_system(facts, status);
        let mut view = ClusterView::new(facts, running);
        let mut results = peers::check_all(facts, status, &netns, &view);
        for result in &results {
            result.report_to(&mut view);
        }
        let drops = check_kernel(status, deployment, &counters, &mut view, &mut results);

        let (local, mut strays) = join(alertmanager);
        let is_first_deploy = local.iter().flatten().any(LocalAlertmanager::may_be_first_deploy);
        let launch = if local.is_none() { alertmanager::check_launch(deployment) } else { None };
        let is_missing = !status.interface.attached
            || launch.as_ref().is_some_and(alertmanager::is_alone)
            || local.iter().flatten().any(LocalAlertmanager::is_missing);
        let recipe = Recipe::inspect(facts, is_missing);

        let mut checks = host::check_running(facts, status, keys, &recipe);
        checks.extend(of_system);
        if let Some(error) = &running.cluster_error {
            checks
                .push(Check::skipped(format!("the other machines' reports not checked: {error}")));
        }
        checks.extend(drops);

        let mut diagnoses = view.checks(facts, status);
        checks.extend(take_own(&mut diagnoses, &checks));
        checks.extend(recipe.check_of_service());
        checks.extend(by_peer(facts, diagnoses, &results, &view));

        // Only a peer without a failure can be expected in the cluster.
        results.retain(|result| result.is_healthy() && !view.has_diagnosis(result.peer));
        let other_ports = other_ports::check(facts, &netns, &results);
        results.retain(|result| facts.gossips_with(result.peer));

        let mut of_alertmanager = match local {
            Some(Ok(local)) => local.check(facts, &netns, &results, &mut strays, &recipe),
            Some(Err(error)) => vec![not_entered(&error)],
            None => check_without_member(status, &netns, launch, &recipe),
        };
        of_alertmanager.extend(container::check_detached(facts, status, recipe.unpublish()));
        of_alertmanager.extend(strays.iter().map(|stray| stray::failure(facts, &netns, stray)));
        of_alertmanager.extend(recipe.checks_of_containers());

        checks.extend(of_alertmanager.into_iter().map(|check| check.about(Subject::Alertmanager)));
        checks.extend(other_ports);
        checks.iter_mut().for_each(|check| check.advise(deployment));
        if is_first_deploy {
            first_deploy::excuse_others(&mut checks, status, false);
        }
        checks
    })
}

/// Checks a machine on which hushwire does not answer.
fn check_stopped(facts: &facts::Facts) -> Vec<Check> {
    let launch = alertmanager::check_launch(&facts.deployment);
    let recipe = Recipe::inspect(facts, launch.as_ref().is_some_and(alertmanager::is_alone));

    let mut checks = match &facts.status {
        Err(error) => host::check_stopped(facts, error, &recipe),
        Ok(_) => Vec::new(),
    };
    checks.extend(recipe.check_of_service());

    let launch = unexplained_launch(launch, &recipe);
    let of_alertmanager = launch.into_iter().chain(recipe.checks_of_containers());
    checks.extend(of_alertmanager.map(|check| check.about(Subject::Alertmanager)));
    checks.iter_mut().for_each(|check| check.advise(&facts.deployment));
    checks
}

/// Returns the launcher's failure, unless a mistake in the container setup already explains why
/// Alertmanager runs alone.
fn unexplained_launch(launch: Option<Check>, recipe: &Recipe) -> Option<Check> {
    match launch? {
        alone if alertmanager::is_alone(&alone) => recipe.unless_explained(|| alone),
        migration => Some(migration),
    }
}

/// Returns the checks of a machine on which no Alertmanager can be expected to work.
fn check_without_member(
    status: &Status,
    netns: &OverlayNetns,
    launch: Option<Check>,
    recipe: &Recipe,
) -> Vec<Check> {
    let mut checks = Vec::from_iter(unexplained_launch(launch, recipe));
    // Report it if the namespace cannot be entered, because the checks of routes, other gossip
    // ports and stray members are then skipped silently.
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

/// Removes this machine's entries from `diagnoses`, and returns those whose cause is not already in
/// `checks`.
fn take_own(diagnoses: &mut Vec<Check>, checks: &[Check]) -> Vec<Check> {
    diagnoses
        .extract_if(.., |diagnosis| diagnosis.subject == Subject::ThisMachine)
        .filter(|diagnosis| checks.iter().all(|check| check.cause() != diagnosis.cause()))
        .collect()
}

/// Returns the results and diagnoses of the other machines, grouped by their subject.
fn by_peer(
    facts: &facts::Facts,
    mut diagnoses: Vec<Check>,
    results: &[PeerResult<'_>],
    view: &ClusterView,
) -> Vec<Check> {
    let mut checks = Vec::new();
    for result in results {
        let subject = Subject::Peer(result.peer.label().to_owned());
        let about_peer = |check: Check| check.about(subject.clone());
        checks.extend(result.checks().map(about_peer));
        checks.extend(diagnoses.extract_if(.., |diagnosis| diagnosis.subject == subject));
        checks.extend(result.checks_of_fallback().map(about_peer));
        let is_healthy = result.is_healthy() && !view.has_diagnosis(result.peer);
        checks.extend(clocks::check(facts, view, result.peer, is_healthy).map(about_peer));
    }

    // The remaining diagnoses are about the paths between other machines.
    checks.extend(diagnoses);
    checks
}

/// Returns failures for packet drops on this machine that explain a peer's silence or packet loss.
/// That peer is then no longer blamed.
fn check_kernel(
    status: &Status,
    deployment: &Deployment,
    counters: &DropCounters,
    view: &mut ClusterView,
    results: &mut [PeerResult<'_>],
) -> Vec<Check> {
    let is_affected = |it: &&mut PeerResult<'_>| it.has_loss() || view.is_silent_only_here(it.peer);
    let mut affected: Vec<_> = results.iter_mut().filter(is_affected).collect();
    let peers: Vec<&PeerStatus> = affected.iter().map(|it| it.peer).collect();

    let drops = counters.explain(status, &peers, deployment);
    if drops.is_empty() {
        let note = kernel::socket_drops_note(status);
        return Vec::from_iter(note.map(Check::note));
    }

    for result in &mut affected {
        result.is_dropped_here = true;
        view.drop_symptoms(result.peer);
    }
    drops
}
