//! The cluster as this machine sees it: the reports of all machines, and the diagnoses that follow
//! from them.

use std::collections::BTreeMap;

use super::address_rule::Direction;
use super::facts::Facts;
use super::finding::{Check, Subject};
use super::host_firewall;
use super::settle::Daemon;
use super::{likely, redirect};
use crate::cause::{Cause, Rank};
use crate::health::cluster::{Cluster, Machine, PeerReport, Report};
use crate::health::correlate::{self, Diagnosis, witness};
use crate::health::state::{ClusterState, DaemonState, Symptoms};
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
        let status = &running.state;
        // An older daemon provides no reports from the other machines.
        let mut cluster = running.cluster.clone().unwrap_or_else(|| without_reports(status));

        let own = find_or_insert_own(&mut cluster.cluster.machines, facts, status);
        let peers = peer_indices(&cluster.machines, facts, status);
        set_own_report(&mut cluster, own, &peers, status);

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

    /// Returns the seconds by which a peer's clock is ahead of ours, if it has reported its time.
    pub(super) fn clock_offset(&self, peer: &PeerStatus) -> Option<f64> {
        self.cluster.clock_offsets.get(&self.machine(peer)?.public_key).copied()
    }

    /// Returns true if anything is known to keep gossip from passing between this machine and a
    /// peer.
    pub(super) fn has_diagnosis(&self, peer: &PeerStatus) -> bool {
        self.diagnoses_of(peer).next().is_some()
    }

    /// Returns true if a peer is silent for no known reason, and no third machine reports that it
    /// cannot hear the peer either.
    pub(super) fn is_silent_only_here(&self, peer: &PeerStatus) -> bool {
        let Some(machine) = self.machine(peer) else { return false };
        let mut others = self.cluster.machines.iter().enumerate().filter(|(it, _)| *it != self.own);
        let misses_it =
            |it: &Machine| it.view_of(machine).is_some() && it.hears(machine) == Some(false);
        self.diagnoses_of(peer).any(|it| it.kind.is_silence())
            && !others.any(|(_, it)| misses_it(it))
    }

    /// Removes the diagnoses of a peer that only describe symptoms, because a check has found their
    /// cause.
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

    /// Adds a cause that a check has found at a peer, unless the peer already has a diagnosis of
    /// the same or a higher rank.
    pub(super) fn add(&mut self, peer: &PeerStatus, cause: Cause) {
        let Some(index) = self.index(peer) else { return };
        // `NoAlertmanager` does not count: it may be about this machine, and would then not explain
        // how the peer has replied.
        let explains =
            |it: &Diagnosis| it.kind.rank() >= cause.rank() && it.kind != Cause::NoAlertmanager;
        if !self.diagnoses_of(peer).any(explains) {
            let diagnosis = Diagnosis::new(cause, &[index]).affecting(self.own);
            correlate::merge(&mut self.diagnoses, diagnosis);
        }
    }

    /// Returns a failure for each diagnosis, under the machine that needs the fix.
    pub(super) fn checks(&self, facts: &Facts, status: &Status) -> Vec<Check> {
        // Omit a missing interface or Alertmanager on this machine, which other checks report in
        // more detail.
        let has_own_check = |it: &Diagnosis| {
            matches!(it.kind, Cause::NoInterface | Cause::NoAlertmanager)
                && self.subject(it) == Subject::ThisMachine
        };
        let diagnoses = self.diagnoses.iter().filter(|it| !has_own_check(it));
        diagnoses.map(|diagnosis| self.failure(diagnosis, facts, status)).collect()
    }

    fn failure(&self, diagnosis: &Diagnosis, facts: &Facts, status: &Status) -> Check {
        let (cause, subject) = (diagnosis.kind, self.subject(diagnosis));
        let fix = likely::fix(facts, cause, &subject, self.fix(diagnosis, facts, status));

        if cause == Cause::IngressFirewall
            && subject == Subject::ThisMachine
            && let Some(redirect) = redirect::check(facts, status, &fix)
        {
            return redirect;
        }
        Check::diagnosed(cause, diagnosis.message(&self.cluster), fix).about(subject)
    }

    /// Returns the fix for a diagnosis, with the rule to add where a firewall may be the cause.
    fn fix(&self, diagnosis: &Diagnosis, facts: &Facts, status: &Status) -> String {
        let other = diagnosis.at.first().filter(|index| **index != self.own);
        let other = other.and_then(|index| self.cluster.machines.get(*index)).map(Machine::label);
        let rule = |direction| host_firewall::overlay_fix(facts, status, other, direction);

        match diagnosis.kind {
            Cause::IngressFirewall => rule(Direction::In),
            Cause::EgressFirewall => rule(Direction::Out),
            Cause::ConnectionsUnanswered => {
                let general = diagnosis.fix(&self.cluster);
                format!("{general}; if a firewall drops them, {}", rule(Direction::In))
            }
            _ => diagnosis.fix(&self.cluster),
        }
    }

    /// Returns the machines that need the fix. A diagnosis that involves this machine and a peer is
    /// listed under the peer.
    fn subject(&self, diagnosis: &Diagnosis) -> Subject {
        let machines = self.cluster.machines.iter().enumerate();
        let others = machines.filter(|(it, _)| *it != self.own && diagnosis.at.contains(it));
        let names: Vec<_> = others.map(|(_, it)| it.label().to_owned()).collect();
        match &names[..] {
            [] => Subject::ThisMachine,
            [peer] => Subject::Peer(peer.clone()),
            _ => Subject::Between(names),
        }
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

/// Returns a cluster of the peers in a status.
fn without_reports(status: &Status) -> ClusterState {
    let machines = status.peers.iter().map(|peer| unreported(&peer.name, &peer.public_key));
    Cluster { machines: machines.collect() }.into()
}

fn unreported(name: &Option<String>, public_key: &str) -> Machine {
    Machine { name: name.clone(), public_key: public_key.to_owned(), through: None, report: None }
}

/// Returns the index of this machine. If it is missing, it is inserted at the position of its
/// block.
fn find_or_insert_own(machines: &mut Vec<Machine>, facts: &Facts, status: &Status) -> usize {
    let configured = facts.config.as_ref().map(|config| &config.interface);

    // During a key rotation, the reports identify this machine by the first key in its block.
    let first_key = configured.and_then(|own| own.public_key).map(|key| key.to_string());
    let is_own = |machine: &Machine| {
        machine.public_key == status.interface.public_key
            || Some(&machine.public_key) == first_key.as_ref()
    };
    if let Some(own) = machines.iter().position(is_own) {
        return own;
    }

    let own = configured.and_then(|own| own.block).unwrap_or_default().min(machines.len());
    machines.insert(own, unreported(&status.interface.machine, &status.interface.public_key));
    own
}

/// Returns the index of each peer, by its key in the status.
fn peer_indices(machines: &[Machine], facts: &Facts, status: &Status) -> BTreeMap<String, usize> {
    let mut indices = BTreeMap::new();
    for peer in &status.peers {
        // During a key rotation, the status may have the peer's second key, so match any key in its
        // block.
        let block = facts.configured(peer).map(|(_, block)| block);
        let has_key =
            |key: &str| block.is_some_and(|block| key.parse().is_ok_and(|key| block.has_key(&key)));
        let is_peer = |machine: &Machine| {
            machine.public_key == peer.public_key || has_key(&machine.public_key)
        };

        if let Some(index) = machines.iter().position(is_peer) {
            indices.insert(peer.public_key.clone(), index);
        }
    }
    indices
}

/// Replaces the report of this machine with its status, so that the diagnoses agree with the other
/// checks.
fn set_own_report(
    cluster: &mut ClusterState,
    own: usize,
    indices: &BTreeMap<String, usize>,
    status: &DaemonState,
) {
    let machines = &mut cluster.cluster.machines;

    let mut peers = Vec::new();
    let mut symptoms = Symptoms::new();
    for peer in &status.peers {
        let machine = indices.get(&peer.public_key).and_then(|index| machines.get(*index));
        let key = machine.map_or(&peer.public_key, |machine| &machine.public_key);
        peers.push(PeerReport {
            public_key: key.clone(),
            down_for: peer.down_since.map(|since| status.time - since),
            trouble: peer.trouble,
        });
        if let Some(symptom) = status.symptom(peer) {
            symptoms.insert(key.clone(), symptom);
        }
    }

    if let Some(machine) = machines.get_mut(own) {
        cluster.symptoms.insert(machine.public_key.clone(), symptoms);
        machine.report = Some(Report {
            version: status.version.clone(),
            configuration: status.configuration.as_ref().map_or(0, |running| running.hash),
            attached: status.interface.attached,
            gossip_port: status.interface.gossip_port,
            peers,
        });
    }
}
