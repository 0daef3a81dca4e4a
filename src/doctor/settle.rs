//! Waits for tunnels and Alertmanagers that are starting, so that the checks do not take a start
//! for a failure.

use std::thread::sleep;
use std::time::Duration;

use super::facts::Facts;
use super::finding::Check;
use crate::cause::Cause;
use crate::control::uapi::{ClientError, fetch_cluster_state, fetch_state};
use crate::health::cluster::Cluster;
use crate::health::state::{ClusterState, DaemonState, Fallback};
use crate::health::status::PeerStatus;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The longest wait, in seconds. By then, a tunnel that has just started is up, or the daemon has a
/// cause for its failure.
const TIMEOUT: f64 = 6.0;
/// A limit on the polls, which ends the wait even if the clock is set back meanwhile.
const MAX_POLLS: usize = 24;
/// The wait for an Alertmanager to open its gossip port and join. systemd and Docker report its
/// start before that.
const JOIN_TIME: Duration = Duration::from_secs(2);

/// The state of the running hushwire.
pub(crate) struct Daemon {
    pub(crate) state: DaemonState,
    /// The reports of all machines; `None` if the daemon cannot provide them.
    pub(crate) cluster: Option<ClusterState>,
    /// Why the request for the reports has failed. An older daemon that lacks the request causes no
    /// error.
    pub(crate) cluster_error: Option<ClientError>,
}

/// Returns the status and the reports of all machines, once they describe the same, settled state.
///
/// # Errors
/// hushwire does not respond.
pub(crate) fn fetch_settled(interface: &str) -> Result<Daemon, ClientError> {
    let (mut deadline, mut polls) = (None, 0);
    loop {
        let status = fetch_state(interface)?;
        let (cluster, cluster_error) = match fetch_cluster_state(interface) {
            Ok(cluster) => (Some(cluster), None),
            // An earlier version that still runs has no reports.
            Err(ClientError::NotHushwire(_)) => (None, None),
            Err(error) => (None, Some(error)),
        };

        let is_late = status.time >= *deadline.get_or_insert(status.time + TIMEOUT);
        let is_complete = cluster_error.is_none() && is_settled(&status, cluster.as_deref());
        if is_complete || is_late || polls == MAX_POLLS {
            return Ok(Daemon { state: status, cluster, cluster_error });
        }
        polls += 1;
        sleep(POLL_INTERVAL);
    }
}

fn is_settled(status: &DaemonState, cluster: Option<&Cluster>) -> bool {
    // Check that our own report agrees with the status. The reports are cached for a moment, and a
    // tunnel may have come up between the two requests.
    let mut machines = cluster.iter().flat_map(|it| &it.machines);
    let own = machines.find(|it| it.public_key == status.interface.public_key);
    let is_current = own.and_then(|it| it.report.as_ref()).is_none_or(|report| {
        let reported = report.peers.iter().map(|peer| peer.down_for.is_none());
        reported.eq(status.peers.iter().map(|peer| peer.up))
    });

    let is_connecting = |peer: &PeerStatus| {
        peer.is_connecting(status.time) || status.fallback(peer) == Some(Fallback::Connecting)
    };
    is_current && cluster.is_none_or(Cluster::is_settled) && !status.peers.iter().any(is_connecting)
}

/// Runs the checks, and once more after a wait if a starting Alertmanager would explain all
/// failures.
///
/// # Errors
/// Those of `examine`.
pub(crate) fn allow_for_join<E>(
    examine: impl Fn() -> Result<(Facts, Vec<Check>), E>,
) -> Result<(Facts, Vec<Check>), E> {
    let (facts, checks) = examine()?;
    if !may_be_joining(&checks) {
        return Ok((facts, checks));
    }

    sleep(JOIN_TIME);
    let (later_facts, later_checks) = examine()?;
    // Use the second pass only if it has fewer failures. A firewall that rate-limits new
    // connections may have rejected its probes.
    if failures(&later_checks).count() < failures(&checks).count() {
        Ok((later_facts, later_checks))
    } else {
        Ok((facts, checks))
    }
}

fn may_be_joining(checks: &[Check]) -> bool {
    // `ContainerSetup` can be transient too, because a container's definition is blamed only while
    // its member is missing.
    let is_transient = |it: &Check| {
        matches!(
            it.cause(),
            Some(
                Cause::NoAlertmanager
                    | Cause::MissingMember
                    | Cause::NotAPeer
                    | Cause::ContainerSetup
            )
        )
    };
    let is_unrelated = |it: &Check| it.cause() == Some(Cause::VolumesFrom);
    failures(checks).any(is_transient)
        && failures(checks).all(|it| is_transient(it) || is_unrelated(it))
}

fn failures(checks: &[Check]) -> impl Iterator<Item = &Check> {
    checks.iter().filter(|it| it.is_failure())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_failures_that_a_start_explains_cause_a_wait() {
        let waits = |causes: &[Cause]| {
            let failures = causes.iter().map(|cause| Check::failed_here(*cause, ""));
            may_be_joining(&Vec::from_iter(failures.chain([Check::passed("up")])))
        };
        assert!(waits(&[Cause::NoAlertmanager, Cause::MissingMember, Cause::NotAPeer]));
        assert!(!waits(&[Cause::NoAlertmanager, Cause::OpenPort]));
        assert!(!waits(&[]));
    }
}
