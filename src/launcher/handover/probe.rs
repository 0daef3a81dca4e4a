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
/// How often to ask this pod again. Each failed probe is an event, and the kubelet drops most of a
/// pod's events after the first 25. So a slow start must leave some for the message that matters.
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
    match count_with_retry(&own.map(|ip| SocketAddr::new(ip, DEFAULT_API_PORT))[..], OWN_RETRIES) {
        Ok(own) if own < theirs => Err(format!(
            "the rollout waits, because this pod lacks silences\n\
             It has {own}, and replica {ordinal} has {theirs}. Its Alertmanager runs, and can page.\n\
             The logs of its containers show the cause, such as a wrong Secret. Fix that,\n\
             or export the silences of replica {ordinal} and import them here.\n\
             After a change of values, delete this pod, or it may never be replaced."
        )),
        Err(error) if error.kind() != ErrorKind::PermissionDenied => Err(format!(
            "the rollout waits until Alertmanager answers on port {DEFAULT_API_PORT}\n\
             If that takes over a minute, the logs of this pod's containers show the cause.\n\
             After a change of values, delete this pod, or it may never be replaced."
        )),
        _ => Ok(()),
    }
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
