//! The sidecar's startup probe: holds a rollout back while the pod that it would stop next has more
//! silences than this one.
//!
//! It only delays the pod's readiness, and never Alertmanager. Pod 0 never waits, nor does a pod
//! whose predecessor is down, so one running pod always becomes ready. It reads only the numbers
//! of silences, because its requests do not pass through the tunnel.

use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, SocketAddr, ToSocketAddrs};
use std::thread::sleep;
use std::time::Duration;

use super::pod::{DEFAULT_API_PORT, Pod};
use crate::alertmanager::observe::api;

/// How often to ask the other pod again. One lost response must not let the rollout continue.
const RETRIES: u32 = 2;
/// How often to ask this pod again, so that an ordinary start causes no warning in its events.
const OWN_RETRIES: u32 = 14;
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Checks that a rollout may stop the pod with the next lower ordinal.
///
/// # Errors
/// Why the rollout must wait, and what to do. `kubectl describe pod` shows that text.
pub(crate) fn check() -> Result<(), String> {
    let Some(pod) = Pod::own() else { return Ok(()) };
    let Some(ordinal) = pod.ordinal.checked_sub(1) else { return Ok(()) };
    let lower = (pod.name_of(ordinal), DEFAULT_API_PORT);
    let Ok(theirs) = count_with_retry(lower, RETRIES) else { return Ok(()) };

    let own = [Ipv4Addr::LOCALHOST.into(), pod.address];
    let own = own.map(|ip| SocketAddr::new(ip, DEFAULT_API_PORT));
    let state = match count_with_retry(&own[..], OWN_RETRIES) {
        Ok(own) if own < theirs => format!("It has {own}, and replica {ordinal} has {theirs}."),
        Err(error) if error.kind() != ErrorKind::PermissionDenied => {
            format!("Its Alertmanager does not answer on port {DEFAULT_API_PORT} yet.")
        }
        _ => return Ok(()),
    };
    // The first failure must give all the advice: the kubelet drops most of a pod's warnings after
    // 25, which Alertmanager's own probes can use up while the launcher waits.
    Err(format!(
        "the rollout waits until this pod has the silences of replica {ordinal}\n\
         {state}\n\
         Alertmanager starts and pages even without them. If this lasts, the logs of\n\
         the pod's containers show the cause, such as a wrong Secret. Fix that, or\n\
         export the silences of replica {ordinal} and import them here.\n\
         After a change of values, delete this pod, or it may never be replaced."
    ))
}

/// Like [`count`], but retries unless the API is protected.
fn count_with_retry(api: impl ToSocketAddrs, retries: u32) -> io::Result<f64> {
    for _ in 0..retries {
        match count(&api) {
            Err(error) if error.kind() != ErrorKind::PermissionDenied => sleep(RETRY_INTERVAL),
            result => return result,
        }
    }
    count(&api)
}

/// Returns the number of active and pending silences, from the first address that answers.
fn count(api: impl ToSocketAddrs) -> io::Result<f64> {
    let metrics = api::first(api.to_socket_addrs()?.map(api::query))?.metrics()?;
    let samples = metrics.samples("alertmanager_silences");
    let counts = samples.filter(|(labels, _)| !labels.contains("expired")).map(|(_, count)| count);
    Ok(counts.sum())
}
