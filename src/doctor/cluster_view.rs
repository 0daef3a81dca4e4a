//! The cluster as this machine sees it: the reports of all machines, and the diagnoses that follow from them.

use std::collections::BTreeMap;

use super::facts::Facts;
use super::finding::{Check, Subject};
use super::host_firewall::{self, Direction};
use super::settle::Daemon;
use crate::cause::{Cause, Rank};
use crate::health::cluster::{Cluster, Machine, PeerReport, Report};
use crate::health::correlate::{self, Diagnosis, witness};
use crate::health::state::ClusterState;
use crate::health::status::{PeerStatus, Status};

pub(super) struct ClusterView {
    cluster: ClusterState,
    /// The index of this machine in the cluster.
    own: usize,
    /// The indices of its peers, by their keys in the status.
    peers: BTreeMap<String, usize>,
    diagnoses: Vec<Diagnosis>,
}

impl ClusterView {
    pub(super) fn new(facts: &Facts, running: &Daemon) -> Self {
        let (cluster, own, peers) = with_own_report(facts, running);
        let diagnoses = correlate::diagnoses(&cluster);
        Self { cluster, own, peers, diagnoses }
    }

    /// Returns true if a third machine receives from the peer.
    pub(super) fn is_running(&self, peer: &PeerStatus) -> bool {
        self.index(peer).is_some_and(|it| witness(&self.cluster, &[it], self.own).is_some())
    }

    /// Returns the report of a peer, if it was not relayed.
    pub(super) fn direct_report(&self, peer: &PeerStatus) -> Option<&Report> {
        self.machine(peer).filter(|it| it.through.is_none())?.report.as_ref()
    }

    /// Returns true if anything is known to keep gossip from passing between this machine and a peer.
    pub(super) fn has_diagnosis(&self, peer: &PeerStatus) -> bool {
        self.diagnoses_of(peer).next().is_some()
    }

    /// Returns true if the tunnel to a peer is silent without a reason, and no third machine has lost the peer too.
    pub(super) fn is_silent_only_here(&self, peer: &PeerStatus) -> bool {
        let Some(machine) = self.machine(peer) else { return false };
        let mut others = self.cluster.machines.iter().enumerate().filter(|(it, _)| *it != self.own);
        let misses_it =
            |it: &Machine| it.view_of(machine).is_some() && it.hears(machine) == Some(false);
        self.diagnoses_of(peer).any(|it| it.kind.is_silence())
            && !others.any(|(_, it)| misses_it(it))
    }

    /// Removes the diagnoses of a peer that only describe symptoms, because a check has found their cause.
    pub(super) fn drop_symptoms(&mut self, peer: &PeerStatus) {
        let Some(index) = self.index(peer) else { return };
        self.diagnoses
            .retain(|it| it.kind.rank() > Rank::Symptom || !it.is_between(self.own, index));
    }

    /// Removes the report that no Alertmanager listens at a peer, because one has started since.
    pub(super) fn drop_refusal(&mut self, peer: &PeerStatus) {
        let Some(index) = self.index(peer) else { return };
        self.diagnoses.retain(|found| found.kind != Cause::NoAlertmanager || found.at != [index]);
    }

    /// Adds a cause that a check has found at a peer, unless the reports already have one that explains as much.
    pub(super) fn add(&mut self, peer: &PeerStatus, cause: Cause) {
        let Some(index) = self.index(peer) else { return };
        // What this machine lacks, such as an Alertmanager, does not explain a reply of the peer.
        let explains =
            |it: &Diagnosis| it.kind.rank() >= cause.rank() && it.kind != Cause::NoAlertmanager;
        if !self.diagnoses_of(peer).any(explains) {
            let diagnosis = Diagnosis::new(cause, &[index]).affecting(self.own);
            correlate::merge(&mut self.diagnoses, diagnosis);
        }
    }

    /// Returns a failure for each diagnosis, under the machine that needs the fix.
    pub(super) fn checks(&self, facts: &Facts, status: &Status) -> Vec<Check> {
        let check = |diagnosis: &Diagnosis| {
            let machine = diagnosis.at.first().filter(|index| **index != self.own);
            let machine = machine.and_then(|index| self.cluster.machines.get(*index));
            let rule = |direction| {
                host_firewall::overlay_fix(facts, status, machine.map(Machine::label), direction)
            };
            let fix = match diagnosis.kind {
                Cause::IngressFirewall => rule(Direction::In),
                Cause::EgressFirewall => rule(Direction::Out),
                Cause::ConnectionsUnanswered => {
                    let general = diagnosis.fix(&self.cluster);
                    format!("{general}; if a firewall drops them, {}", rule(Direction::In))
                }
                _ => diagnosis.fix(&self.cluster),
            };
            Check::diagnosed(diagnosis.kind, diagnosis.message(&self.cluster), fix)
                .about(self.subject(diagnosis))
        };
        self.diagnoses.iter().map(check).collect()
    }

    /// Returns the machines that need the fix. Of this machine and another one, that is the other one.
    fn subject(&self, diagnosis: &Diagnosis) -> Subject {
        let machines = self.cluster.machines.iter().enumerate();
        let others = machines.filter(|(it, _)| *it != self.own && diagnosis.at.contains(it));
        let names: Vec<_> = others.map(|(_, it)| it.label()).collect();
        if names.is_empty() { Subject::ThisMachine } else { Subject::Machines(names.join(" and ")) }
    }

    fn diagnoses_of(&self, peer: &PeerStatus) -> impl Iterator<Item = &Diagnosis> {
        let index = self.index(peer);
        self.diagnoses
            .iter()
            .filter(move |it| index.is_some_and(|peer| it.is_between(self.own, peer)))
    }

    fn machine(&self, peer: &PeerStatus) -> Option<&Machine> {
        self.cluster.machines.get(self.index(peer)?)
    }

    fn index(&self, peer: &PeerStatus) -> Option<usize> {
        self.peers.get(&peer.public_key).copied()
    }
}

/// Returns the cluster with this machine's report taken from its status, and the indices of this machine and its peers.
///
/// An earlier version that still runs reports nothing about the others.
fn with_own_report(
    facts: &Facts,
    running: &Daemon,
) -> (ClusterState, usize, BTreeMap<String, usize>) {
    let status = &running.state;
    let machine = |name: &Option<String>, public_key: &String| Machine {
        name: name.clone(),
        public_key: public_key.clone(),
        through: None,
        report: None,
    };
    let peers = || status.peers.iter().map(|peer| machine(&peer.name, &peer.public_key));
    let only_peers = || Cluster { machines: peers().collect() }.into();
    let mut cluster = running.cluster.clone().unwrap_or_else(only_peers);
    let interface = &status.interface;
    let machines = &mut cluster.cluster.machines;
    // During a key rotation, others know this machine by the first one.
    let first = facts.config.as_ref().and_then(|config| config.interface.public_key);
    let keys = [first.map(|key| key.to_string()), Some(interface.public_key.clone())];
    let own = machines.iter().position(|it| keys.iter().flatten().any(|key| *key == it.public_key));
    let own = own.unwrap_or_else(|| {
        let block = facts.config.as_ref().and_then(|config| config.interface.block);
        let own = block.unwrap_or_default().min(machines.len());
        machines.insert(own, machine(&interface.machine, &interface.public_key));
        own
    });
    let index = |peer: &PeerStatus| {
        // The status has the key that the peer uses, which can be the second one.
        let configured = facts.configured(peer).map(|(_, configured)| configured);
        let has_key = |key: &String| {
            configured.is_some_and(|it| key.parse().is_ok_and(|key| it.has_key(&key)))
        };
        let is_it = |it: &Machine| it.public_key == peer.public_key || has_key(&it.public_key);
        Some((peer.public_key.clone(), machines.iter().position(is_it)?))
    };
    let indices: BTreeMap<_, _> = status.peers.iter().filter_map(index).collect();
    let key = |peer: &PeerStatus| {
        let machine = indices.get(&peer.public_key).and_then(|index| machines.get(*index));
        machine.map_or(&peer.public_key, |it| &it.public_key).clone()
    };
    let view = |peer: &PeerStatus| PeerReport {
        public_key: key(peer),
        down_for: peer.down_since.map(|since| status.time - since),
        trouble: peer.trouble,
    };
    let peers = status.peers.iter().map(view).collect();
    let symptom = |peer: &PeerStatus| Some((key(peer), status.symptom(peer)?));
    let symptoms = status.peers.iter().filter_map(symptom).collect();
    if let Some(machine) = machines.get_mut(own) {
        cluster.symptoms.insert(machine.public_key.clone(), symptoms);
        machine.report = Some(Report {
            version: status.version.clone(),
            configuration: status.configuration.as_ref().map_or(0, |running| running.hash),
            attached: interface.attached,
            gossip_port: interface.gossip_port,
            peers,
        });
    }
    (cluster, own, indices)
}
