//! Decides whether the tunnels can carry gossip, for `hushwire wait --tunnels`. It needs no member.
//!
//! [`super::port_probe`] tests the direction from this machine to each peer. The other direction
//! is left to the daemons' periodic probes, so the check waits for their results.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use super::port_probe::{self, PortProbe, Verdict};
use super::witnesses::{Reporters, not_reported};
use super::{Progress, connectivity, not_loaded};
use crate::alertmanager::local_member::choose_label;
use crate::alertmanager::memberlist::Member;
use crate::alertmanager::observe::observed::Observed;
use crate::alertmanager::survey::{member_of, own_member};
use crate::config::model::Config;
use crate::control::uapi::fetch_cluster;
use crate::health::cause::{Cause, Context};
use crate::health::cluster::{Cluster, GossipPort, Machine};
use crate::health::status::Status;
use crate::sys::parallel;
use crate::tunnel::Trouble;

/// The time within which the daemon detects a firewall: three egress probes, 5 s apart.
const FIREWALL_DETECTION_TIME: Duration = Duration::from_secs(16);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The state of the check, across polls.
#[derive(Default)]
pub(crate) struct TunnelCheck {
    /// The cluster label, if the user has given one.
    label: Option<String>,
    reporters: Reporters,
    /// The last verdict on each gossip address. An address is probed again only if it was blocked.
    verdicts: BTreeMap<SocketAddr, Verdict>,
    /// The time since which no poll has found a fault.
    fault_free_since: Option<Instant>,
    has_awaited_daemon_probes: bool,
}

/// Another machine with which this one will gossip.
struct Target<'a> {
    member: Member,
    machine: &'a Machine,
}

impl TunnelCheck {
    pub(crate) fn with_label(label: Option<String>) -> Self {
        Self { label, ..Self::default() }
    }

    /// Returns the time that the check needs on top of the command's timeout.
    pub(crate) fn extra_time(&self) -> Duration {
        if self.has_awaited_daemon_probes {
            FIREWALL_DETECTION_TIME + POLL_INTERVAL
        } else {
            Duration::ZERO
        }
    }

    /// Discards all results so far, because the tunnels or their configuration have changed.
    pub(crate) fn restart(&mut self) {
        self.verdicts.clear();
        self.fault_free_since = None;
    }

    /// Checks the tunnels once. Must be called in the network namespace of the interface.
    pub(crate) fn poll(&mut self, config: &Config, status: &Status, now: Instant) -> Progress {
        let mut progress = Progress { pause: POLL_INTERVAL, ..Progress::default() };
        progress.missing = unusable_tunnels(config, status);
        if !progress.missing.is_empty() {
            self.restart();
            return progress;
        }
        let Some(own) = own_member(config).filter(|_| config.member_count() > 1) else {
            progress.unchecked.push("firewalls: this machine gossips with no other".to_owned());
            return progress;
        };
        let cluster = match fetch_cluster(&status.interface.name) {
            Ok(cluster) => cluster,
            Err(error) => return Progress { missing: vec![error.to_string()], ..progress },
        };

        // In a cluster of containers, a peer gets its interface only when its container starts.
        let (detached_targets, targets): (Vec<_>, Vec<_>) = targets(config, &cluster)
            .partition(|target| status.interface.netns.is_some() && is_detached(target.machine));
        for Target { member: Member { name, .. }, .. } in detached_targets {
            progress.unchecked.push(format!(
                "the firewall of {name}, which has no overlay interface yet; run this there once \
                 its container runs"
            ));
        }

        // Probe even if a firewall is reported. If the firewall has been opened since the report,
        // the response to our probe shows both daemons that traffic passes again.
        self.probe(own.address, &status.interface.name, &targets);
        progress.missing = reported_faults(config, &cluster, &targets);
        if progress.missing.is_empty() {
            self.add_verdicts(&targets, &status.interface.name, &mut progress);
        } else {
            self.verdicts.clear();
        }

        if progress.missing.is_empty() {
            progress.missing = self.pending_daemon_probes(&own, status, &targets, now);
        } else {
            self.fault_free_since = None;
        }
        progress
    }

    /// Probes the gossip ports that have not passed yet.
    fn probe(&mut self, own: SocketAddr, interface: &str, targets: &[Target<'_>]) {
        self.verdicts.retain(|_, verdict| !matches!(verdict, Verdict::Blocked(_)));
        let is_due = |target: &&Target<'_>| !self.verdicts.contains_key(&target.member.address);
        let due: Vec<_> = targets.iter().filter(is_due).collect();
        if due.is_empty() {
            return;
        }

        let flags = Observed::on_overlay(&[own.ip()], own.port()).flags;
        let label = choose_label(self.label.as_deref(), flags.as_ref(), Some(interface))
            .unwrap_or_default();
        let probe = PortProbe::new(own, label);
        self.verdicts.extend(parallel::map(due, |Target { member, machine }| {
            // A peer that has sent a report runs hushwire, and therefore Linux.
            (member.address, probe.run(member.address, machine.report.is_some()))
        }));
    }

    fn add_verdicts(&self, targets: &[Target<'_>], interface: &str, progress: &mut Progress) {
        for Target { member: Member { name, address }, .. } in targets {
            match &self.verdicts[address] {
                Verdict::Passes => {}
                Verdict::UdpUnknown => progress.unchecked.push(format!(
                    "UDP to {name}, where a proxy or a member with another label may have the port"
                )),
                Verdict::Blocked(observed) => progress.missing.push(format!(
                    "{observed}: allow {interface} in the firewalls of {name} and this machine"
                )),
            }
        }
    }

    /// Returns the conditions that the daemons' reports and periodic probes have not confirmed yet.
    fn pending_daemon_probes(
        &mut self,
        own: &Member,
        status: &Status,
        targets: &[Target<'_>],
        now: Instant,
    ) -> Vec<String> {
        let mut missing = Vec::new();
        for Target { machine, .. } in targets {
            if self.reporters.should_wait_for(&machine.public_key, machine.report.is_some()) {
                missing.push(not_reported(machine.label()));
            }
        }

        let Member { name, address } = own;
        match status.interface.gossip_port {
            GossipPort::Dropped => missing.push(firewall_message(Cause::IngressFirewall, name)),
            GossipPort::Unknown => missing.push(format!("the probe of {address} has no result")),
            GossipPort::Closed if port_probe::is_listening(*address) => missing.push(format!(
                "TCP from the tunnel to {address} is rejected: allow {} in this machine's firewall",
                status.interface.name
            )),
            GossipPort::Closed | GossipPort::Open => {}
        }

        self.has_awaited_daemon_probes = true;
        let fault_free_time = now - *self.fault_free_since.get_or_insert(now);
        if missing.is_empty() && fault_free_time < FIREWALL_DETECTION_TIME {
            let left = (FIREWALL_DETECTION_TIME - fault_free_time).as_secs_f64().ceil();
            missing.push(format!("the firewall probes need another {left} s"));
        }
        missing
    }
}

/// Returns why the tunnels cannot be used, such as a peer that is down, or a filter that blocks
/// gossip.
fn unusable_tunnels(config: &Config, status: &Status) -> Vec<String> {
    let mut missing = Vec::new();
    if config.peers.is_empty() {
        missing.push(format!("{} has no other machine", config.path.display()));
    }
    if !config.allows_gossip() {
        missing.push(Cause::FilterBlocksGossip.message(Context::default()));
    }

    for peer in &config.peers {
        match status.tunnel_to(peer) {
            None => missing.push(not_loaded(&peer.label())),
            Some(running) if !running.up => {
                missing.push(format!("{} is {}", peer.label(), running.describe(status.time)));
            }
            Some(_) => {}
        }
    }
    missing
}

fn targets<'a>(config: &Config, cluster: &'a Cluster) -> impl Iterator<Item = Target<'a>> {
    config.peers.iter().filter(|peer| peer.has_alertmanager).filter_map(|peer| {
        let machine =
            cluster.machines.iter().find(|machine| peer.has_encoded_key(&machine.public_key))?;
        Some(Target { member: member_of(config, peer)?, machine })
    })
}

/// Returns the faults that the machines report. If a machine reports its own firewall, only the
/// firewall faults are returned, because a firewall has probably caused the other faults.
fn reported_faults(config: &Config, cluster: &Cluster, targets: &[Target<'_>]) -> Vec<String> {
    let is_own =
        |machine: &&Machine| machine.public_key.parse().ok() == config.interface.public_key;
    let own = cluster.machines.iter().filter(is_own);
    let machines: Vec<_> = own.chain(targets.iter().map(|target| target.machine)).collect();

    let mut firewalls = BTreeSet::new();
    for machine in &machines {
        for view in machine.report.iter().flat_map(|report| &report.peers) {
            let cause = match view.trouble {
                Some(Trouble::FirewallIn) => Cause::IngressFirewall,
                Some(Trouble::FirewallOut) => Cause::EgressFirewall,
                _ => continue,
            };
            firewalls.insert(firewall_message(cause, machine.label()));
        }
    }
    match firewalls.is_empty() {
        true => connectivity::pairs(&machines).broken,
        false => firewalls.into_iter().collect(),
    }
}

fn firewall_message(cause: Cause, machine: &str) -> String {
    let message = cause.message(Context { machine, ..Context::default() });
    format!("{message}: `hushwire doctor` on {machine} prints the rule to add")
}

fn is_detached(machine: &Machine) -> bool {
    machine.report.as_ref().is_some_and(|report| !report.attached)
}
