//! The typed state of a running hushwire and of its cluster, by which commands and metrics decide.
//!
//! The public [`Status`] and [`Cluster`] cannot grow. They hold the measurements, and their fields `trouble` and
//! `conflicts` are views of the state here. New state is a field here, with `#[serde(default)]`.
//!
//! The JSON is that of the public type with further fields, which commands of earlier versions ignore.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Deref;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::cluster::{Cluster, Machine};
use super::status::{PeerStatus, Status};
use super::warning::Warning;
use crate::cause::Cause;
use crate::tunnel::Symptom;

/// The time without a connection after which the fallback counts as down. It covers a dial that times out.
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
    /// By the public key of each peer that has a TCP endpoint.
    pub(crate) fallbacks: BTreeMap<String, Fallback>,
    /// The number of Alertmanagers in the configuration; `None` for a bare device.
    #[serde(default)]
    pub(crate) members: Option<usize>,
}

impl DaemonState {
    pub(crate) fn symptom(&self, peer: &PeerStatus) -> Option<Symptom> {
        self.symptoms.get(&peer.public_key).copied()
    }

    pub(crate) fn fallback(&self, peer: &PeerStatus) -> Option<Fallback> {
        self.fallbacks.get(&peer.public_key).copied()
    }

    /// Returns the warnings in words, and one for each peer that is up without its TCP fallback.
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
        // Without an address, nothing was sent that the peer could have answered.
        if peer.endpoint.is_none()
            && symptom.is_some_and(|it| it.cause == Cause::Silent)
            && let Some(name) = peer.udp_endpoints().find(|it| it.parse::<SocketAddr>().is_err())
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

/// The state of the TCP fallback to a peer, which matters before UDP fails. `status --json` prints it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Fallback {
    Up,
    /// There is no connection, and there has been no time to dial one.
    Connecting,
    Down,
}

impl Fallback {
    /// Returns the state for a peer that has had no connection for this time; `None` if it has no TCP endpoint.
    ///
    /// Our own TCP endpoints do not count: a peer with another WireGuard never connects to them.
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
    /// By the public key of the machine that has reported them.
    pub(crate) symptoms: BTreeMap<String, Symptoms>,
    /// The other machines that report an Alertmanager outside the overlay, for the log.
    #[serde(skip)]
    pub(crate) outside: Vec<String>,
}

impl ClusterState {
    /// Returns what one machine observes of another.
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
