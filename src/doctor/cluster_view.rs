//! What the machines of the cluster have reported, with the present state of this one, and the causes that follow.

use std::collections::BTreeMap;

use super::peers::Examined;
use super::{Finding, Outcome, Seen, host_firewall};
use crate::health::cause;
use crate::health::cluster::{Cluster, GossipPort, Machine, PeerReport, Report};
use crate::health::correlate::{self, Cause, Kind, witness};
use crate::health::status::{PeerStatus, Status};

/// The heading for this machine.
pub(super) const HERE: &str = "this machine";

pub(super) struct Known {
    cluster: Cluster,
    /// The place of this machine in the cluster.
    own: usize,
    /// The places of its peers, by their keys in the status.
    peers: BTreeMap<String, usize>,
    causes: Vec<Cause>,
}

impl Known {
    pub(super) fn new(seen: &Seen, status: &Status) -> Self {
        let (cluster, own, peers) = with_present_state(seen, status);
        let causes = correlate::causes(&cluster);
        Self { cluster, own, peers, causes }
    }

    /// Returns true if another machine hears the peer.
    pub(super) fn is_running(&self, peer: &PeerStatus) -> bool {
        self.place(peer).is_some_and(|place| witness(&self.cluster, &[place], self.own).is_some())
    }

    /// Returns true if the peer has answered what it sees.
    pub(super) fn has_report(&self, peer: &PeerStatus) -> bool {
        let machine = self.place(peer).and_then(|place| self.cluster.machines.get(place));
        machine.is_some_and(|machine| machine.report.is_some())
    }

    /// Returns true if the reports tell why no gossip passes between this machine and a peer.
    pub(super) fn has_cause(&self, peer: &PeerStatus) -> bool {
        let is_between = |place| self.causes.iter().any(|it| it.is_between(self.own, place));
        self.place(peer).is_some_and(is_between)
    }

    /// Adds what this machine has found out about its peers.
    pub(super) fn add(&mut self, peers: &[PeerStatus], examined: &[Examined]) {
        for (peer, found) in peers.iter().zip(examined) {
            let Some(place) = self.place(peer) else { continue };
            if found.is_explained {
                let firewall = Cause::new(Kind::FirewallIn, &[place]);
                let has_report = self.has_report(peer);
                let is_guess = |it: &Cause| it.kind.is_silence() || *it == firewall && !has_report;
                self.causes.retain(|it| !is_guess(it) || !it.is_between(self.own, place));
            }
            let is_up = |it: &Cause| it.kind != Kind::NoInterface || it.at != [place];
            match found.gossip_port {
                GossipPort::Dropped => {
                    correlate::add(&mut self.causes, Cause::new(Kind::FirewallIn, &[place]));
                }
                // hushwire refuses connections while its interface is away.
                GossipPort::Closed if self.causes.iter().all(is_up) => {
                    correlate::add(&mut self.causes, Cause::new(Kind::NoAlertmanager, &[place]));
                }
                GossipPort::Closed | GossipPort::Open | GossipPort::Unknown => {}
            }
        }
        for (peer, found) in peers.iter().zip(examined) {
            if !peer.up
                && found.findings.is_empty()
                && !self.has_cause(peer)
                && let Some(place) = self.place(peer)
            {
                self.causes.push(Cause::new(Kind::NoAnswer, &[place, self.own]));
            }
        }
    }

    /// Returns a finding for each cause, under the machine at which it is corrected.
    pub(super) fn findings(&self, seen: &Seen, status: &Status) -> Vec<Finding> {
        // The checks of this machine have the reason.
        let is_new = |it: &&Cause| {
            it.at != [self.own] || !matches!(it.kind, Kind::NoInterface | Kind::NoAlertmanager)
        };
        let finding = |cause: &Cause| {
            let (cure, manual) = cause::cure(&self.cluster, cause);
            let machine = cause.at.first().filter(|place| **place != self.own);
            let machine = machine.and_then(|place| self.cluster.machines.get(*place));
            let rule =
                |is_in| host_firewall::cure(seen, status, machine.map(Machine::label), is_in);
            let cure = match cause.kind {
                Kind::FirewallIn => rule(true),
                Kind::FirewallOut => rule(false),
                _ => cure,
            };
            Finding {
                about: self.heading(cause),
                result: Outcome::Failed,
                found: cause::found(&self.cluster, cause),
                cure: Some(cure),
                manual: Some(manual),
            }
        };
        self.causes.iter().filter(is_new).map(finding).collect()
    }

    /// Returns the machine at which a cause is corrected. Of this machine and another one, that is the other one.
    fn heading(&self, cause: &Cause) -> String {
        let mut places = cause.at.clone();
        places.retain(|place| *place != self.own);
        places.sort_unstable();
        let names = places.iter().filter_map(|place| self.cluster.machines.get(*place));
        let names: Vec<_> = names.map(Machine::label).collect();
        if names.is_empty() { HERE.to_owned() } else { names.join(" and ") }
    }

    fn place(&self, peer: &PeerStatus) -> Option<usize> {
        self.peers.get(&peer.public_key).copied()
    }
}

/// Returns the cluster with the report of this machine as of its status, and the places of this machine and its peers.
///
/// An earlier version that still runs tells nothing of the others.
fn with_present_state(seen: &Seen, status: &Status) -> (Cluster, usize, BTreeMap<String, usize>) {
    let machine = |name: &Option<String>, public_key: &String| Machine {
        name: name.clone(),
        public_key: public_key.clone(),
        through: None,
        report: None,
    };
    let peers = || status.peers.iter().map(|peer| machine(&peer.name, &peer.public_key));
    let mut cluster = match &seen.cluster {
        Some(cluster) => cluster.clone(),
        None => Cluster { machines: peers().collect() },
    };
    let interface = &status.interface;
    let machines = &mut cluster.machines;
    // While its key changes, others know this machine by the first one.
    let first = seen.config.as_ref().and_then(|config| config.interface.public_key);
    let keys = [first.map(|key| key.to_string()), Some(interface.public_key.clone())];
    let own = machines.iter().position(|it| keys.iter().flatten().any(|key| *key == it.public_key));
    let own = own.unwrap_or_else(|| {
        let block = seen.config.as_ref().and_then(|config| config.interface.block);
        let own = block.unwrap_or_default().min(machines.len());
        machines.insert(own, machine(&interface.machine, &interface.public_key));
        own
    });
    let place = |peer: &PeerStatus| {
        // The status has the key that the peer uses, which can be the second one.
        let configured = seen.configured(peer).map(|(_, configured)| configured);
        let has_key = |key: &String| {
            configured.is_some_and(|it| key.parse().is_ok_and(|key| it.has_key(&key)))
        };
        let is_it = |it: &Machine| it.public_key == peer.public_key || has_key(&it.public_key);
        Some((peer.public_key.clone(), machines.iter().position(is_it)?))
    };
    let places: BTreeMap<_, _> = status.peers.iter().filter_map(place).collect();
    let view = |peer: &PeerStatus| {
        let machine = places.get(&peer.public_key).and_then(|place| machines.get(*place));
        PeerReport {
            public_key: machine.map_or(&peer.public_key, |it| &it.public_key).clone(),
            down_for: peer.down_since.map(|since| status.time - since),
            trouble: peer.trouble,
        }
    };
    let peers = status.peers.iter().map(view).collect();
    if let Some(machine) = machines.get_mut(own) {
        machine.report = Some(Report {
            version: status.version.clone(),
            configuration: status.configuration.as_ref().map_or(0, |running| running.hash),
            attached: interface.attached,
            gossip_port: interface.gossip_port,
            peers,
        });
    }
    (cluster, own, places)
}
