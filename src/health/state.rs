//! The state of a running hushwire and of its cluster, as types. Commands and metrics base their
//! decisions on these types, not on message texts.
//!
//! The public [`Status`] and [`Cluster`] hold the measurements, but cannot gain fields without
//! breaking the API. The public fields `trouble` and `conflicts` are derived from the types here.
//! Add new state as a field here, with `#[serde(default)]`.
//!
//! Each type serializes as its public counterpart plus further fields, which commands of earlier
//! versions ignore.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Deref;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::cluster::{Cluster, Machine};
use super::status::{PeerStatus, Status};
use super::warning::{Kind, Outside, Warning};
use crate::cause::Cause;
use crate::tunnel::Symptom;

/// How long the TCP fallback may have no connection before it counts as down. This is long enough
/// for one connection attempt to time out.
const FALLBACK_TIMEOUT: Duration = Duration::from_secs(5);

/// The symptoms that one machine observes, by the public key of each peer in base64.
pub(crate) type Symptoms = BTreeMap<String, Symptom>;

/// The state of a running hushwire at one moment.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct DaemonState {
    #[serde(flatten)]
    pub(crate) status: Status,
    pub(crate) warnings: Vec<Warning>,
    pub(crate) symptoms: Symptoms,
    /// The state of the TCP fallback to each peer that has a TCP endpoint, by the peer's public
    /// key.
    pub(crate) fallbacks: BTreeMap<String, Fallback>,
    /// The number of Alertmanagers in the configuration; `None` for a bare device.
    #[serde(default)]
    pub(crate) members: Option<usize>,
    /// The hash of the values in the configuration file; `None` for a bare device.
    #[serde(default)]
    pub(crate) settings_hash: Option<u64>,
    /// The configured endpoints whose host name has not resolved since the last start or reload.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) unresolved: Vec<String>,
}

impl DaemonState {
    pub(crate) fn symptom(&self, peer: &PeerStatus) -> Option<Symptom> {
        self.symptoms.get(&peer.public_key).copied()
    }

    pub(crate) fn fallback(&self, peer: &PeerStatus) -> Option<Fallback> {
        self.fallbacks.get(&peer.public_key).copied()
    }

    /// Returns true if the local Alertmanager has its gossip port open outside the overlay.
    pub(crate) fn is_member_outside(&self) -> bool {
        let mut kinds = self.warnings.iter().map(|warning| warning.kind);
        kinds.any(|kind| matches!(kind, Kind::Outside(Outside::CutOff | Outside::Plaintext)))
    }

    /// Returns the text of each warning, plus a warning for each peer that is up while its TCP
    /// fallback is down.
    pub(crate) fn warning_texts(&self) -> impl Iterator<Item = String> {
        let is_at_risk =
            |peer: &&PeerStatus| peer.up && self.fallback(peer) == Some(Fallback::Down);
        let fallbacks = self.peers.iter().filter(is_at_risk).map(|peer| {
            format!("the TCP fallback to {} has no connection; run `hushwire doctor`", peer.label())
        });
        self.warnings.iter().map(|warning| warning.text.clone()).chain(fallbacks)
    }

    /// Returns the state of a peer in words, such as `down for 12 s: it does not answer`.
    pub(crate) fn describe(&self, peer: &PeerStatus) -> String {
        let symptom = self.symptom(peer);
        // If the peer's host name did not resolve, say so instead of calling the peer silent:
        // nothing was sent that it could have answered.
        if peer.endpoint.is_none()
            && symptom.is_some_and(|symptom| symptom.cause == Cause::Silent)
            && let Some(name) =
                peer.udp_endpoints().find(|endpoint| endpoint.parse::<SocketAddr>().is_err())
        {
            return format!("{}: cannot resolve {name}", peer.describe_with(self.time, None));
        }
        peer.describe_with(self.time, symptom)
    }
}

impl Deref for DaemonState {
    type Target = Status;

    fn deref(&self) -> &Status {
        &self.status
    }
}

/// The state of the TCP fallback to a peer. `status --json` prints it, so that a broken fallback
/// can be noticed before UDP fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Fallback {
    Up,
    /// There is no connection, but an attempt to connect may still be under way.
    Connecting,
    Down,
}

impl Fallback {
    /// Returns the state of a peer's fallback; `None` if the peer has no TCP endpoint.
    /// `unconnected_for` is the time without a connection, or `None` while connected.
    ///
    /// A TCP endpoint of our own does not make a fallback expected: the peer may run another
    /// WireGuard implementation, which never connects to that endpoint.
    pub(crate) fn of(peer: &PeerStatus, unconnected_for: Option<Duration>) -> Option<Self> {
        if !peer.configured_endpoints.iter().any(|endpoint| endpoint.starts_with("tcp:")) {
            return None;
        }

        Some(match unconnected_for {
            None if peer.up => Self::Up,
            Some(time) if peer.up && time < FALLBACK_TIMEOUT => Self::Connecting,
            _ => Self::Down,
        })
    }
}

/// The reports of all machines.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct ClusterState {
    #[serde(flatten)]
    pub(crate) cluster: Cluster,
    /// The symptoms that each machine has reported, by that machine's public key.
    pub(crate) symptoms: BTreeMap<String, Symptoms>,
    /// The other machines that report a gossip port outside the overlay; `None` if the daemon is
    /// older than 0.16, and so does not send this field.
    #[serde(default)]
    pub(crate) outside: Option<Vec<String>>,
    /// How many seconds each other machine's clock is ahead of ours, by that machine's public key.
    #[serde(default)]
    pub(crate) clock_offsets: BTreeMap<String, f64>,
}

impl ClusterState {
    /// Returns the symptom that `observer` reports about `peer`.
    pub(crate) fn symptom(&self, observer: &Machine, peer: &Machine) -> Option<Symptom> {
        self.symptoms.get(&observer.public_key)?.get(&peer.public_key).copied()
    }
}

impl Deref for ClusterState {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}
