//! Decides from gathered facts whether the member has joined. Nothing here does I/O.
//!
//! The first [`Obstacle`] ends a poll, so the order of the checks sets the obstacles' precedence.

use std::io::ErrorKind;
use std::net::SocketAddr;

use super::Joined;
use super::obstacle::Obstacle;
use super::splits::{
    Responder, describe_unacknowledged, shared_position_problem, splits, unanswered,
};
use crate::alertmanager::local_member::LocalMember;
use crate::alertmanager::memberlist::{Alive, Error, Member};
use crate::alertmanager::survey::{Answer, Reply, Survey, member_of};
use crate::config::model::Config;
use crate::health::cluster::{Cluster, GossipPort, Machine};
use crate::health::status::Status;
use crate::health::warning::{Kind, Outside};
use crate::readiness::witnesses::{Reporters, liveness_evidence, not_reported};
use crate::readiness::{connectivity, describe, not_loaded};

/// The reason for the check. It determines which obstacles are tolerated.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// For `hushwire wait --joined`: tolerates no obstacle.
    Wait,
    /// Before the member moves to the overlay: tolerates that `strict` blocks the local member,
    /// because the member is no longer blocked once it is on the overlay.
    BeforeMove,
    /// Before `attach` decides on a rollback: tolerates two members at the same position in the
    /// notification order. That resolves itself, and a rollback would not speed it up.
    BeforeRollback,
}

/// The facts that are known before any member is queried.
pub(super) struct LocalFacts {
    pub(super) member: Member,
    pub(super) has_tls: bool,
    /// True if the member listens outside the overlay, where `strict` blocks it.
    pub(super) is_blocked: bool,
    /// Each machine's report on its tunnels, or the error from asking the local daemon for the
    /// reports.
    pub(super) reports: Result<Cluster, String>,
}

/// The machines of the configuration, by whether their member can be queried.
#[derive(Default)]
pub(super) struct Machines {
    /// The members that can be queried, beginning with this machine's member.
    pub(super) reachable: Vec<Member>,
    /// One message for each machine without a member, which says why the member counts as absent.
    absence_reasons: Vec<String>,
    /// The machines without a member whose tunnel is down, and which have sent no report.
    silent_peers: Vec<SilentPeer>,
    reports: Cluster,
}

/// A machine that is either powered off, or unreachable from this machine.
struct SilentPeer {
    member: Member,
    public_key: String,
    /// A description of the state of the tunnel to that machine.
    state: String,
}

/// How the reachable members have answered.
#[derive(Default)]
pub(super) struct MemberFacts {
    /// The members that have answered. The local member comes first, if it is among them.
    pub(super) responders: Vec<Responder>,
    /// The members whose gossip port has refused the connection.
    pub(super) closed_members: Vec<Member>,
    /// An error message for each member that has neither answered properly nor refused the
    /// connection.
    pub(super) query_errors: Vec<String>,
    /// The listed members that have not answered on the overlay, but have acknowledged a ping at
    /// the address that they advertise.
    pub(super) live_elsewhere: Alive,
}

/// Evaluates each poll, and holds the state that carries over between polls.
pub(super) struct Judge {
    purpose: Purpose,
    reporters: Reporters,
    /// The members that have answered only outside the overlay. They count as live for as long as
    /// any member lists them. Otherwise the check would pass as soon as such a member missed one
    /// poll.
    out_of_reach: Alive,
    /// The last poll's message about a running machine that this machine cannot reach. The message
    /// also fails the following poll, because a live member can briefly be a suspect, and so appear
    /// to be gone.
    last_unreachable_message: Option<String>,
}

impl LocalFacts {
    pub(super) fn of(
        member: Member,
        local: &LocalMember,
        reports: Result<Cluster, String>,
        config: &Config,
        status: &Status,
    ) -> Self {
        // A member that listens on all addresses is not blocked if it advertises its overlay
        // address.
        let is_outside = local.gossip.is_some() && !local.has_moved(config);
        // Consult both sources: the daemon's warning can be a moment late, and reading the firewall
        // rules needs CAP_NET_ADMIN.
        let is_covered = local.is_covered_by_strict
            || status.warnings.iter().any(|warning| warning.kind == Kind::Outside(Outside::CutOff));
        Self { member, has_tls: local.has_tls(), is_blocked: is_outside && is_covered, reports }
    }
}

impl MemberFacts {
    /// Sorts the replies, which begin with the local member's. No member counts as live elsewhere
    /// yet.
    pub(super) fn of(survey: Survey, local: &LocalMember) -> Self {
        let mut facts = Self::default();
        for Reply { member, answer } in survey.replies {
            match answer {
                Ok(Answer { listed, suspects, identity: Some(identity) }) => {
                    facts.responders.push(Responder {
                        machine: member.name,
                        identity,
                        listed,
                        suspects,
                    });
                }
                Ok(_) => facts.query_errors.push(describe_unacknowledged(&member)),
                Err(Error::Connect(error)) if error.kind() == ErrorKind::ConnectionRefused => {
                    facts.closed_members.push(member);
                }
                Err(error) => {
                    let label = survey.label.as_deref();
                    facts.query_errors.push(describe(&member, &error, label, survey.timeout));
                }
            }
        }

        // During a migration, members suspect each other now and then. The gossip port does not
        // list a suspect as alive, but the local API does.
        if let Some(first) = facts.responders.first_mut().filter(|_| local.api.is_readable()) {
            first.listed.extend(local.listed.iter().flatten().cloned());
        }
        facts
    }
}

impl Machines {
    pub(super) fn own(&self) -> &Member {
        &self.reachable[0]
    }
}

impl Judge {
    pub(super) fn new(purpose: Purpose) -> Self {
        Self {
            purpose,
            reporters: Reporters::default(),
            out_of_reach: Alive::new(),
            last_unreachable_message: None,
        }
    }

    /// Returns the machines whose members to query, unless this machine or a tunnel is at fault.
    pub(super) fn choose_machines(
        &mut self,
        local: LocalFacts,
        config: &Config,
        status: &Status,
    ) -> Result<Machines, Obstacle> {
        if local.has_tls {
            return Err(Obstacle::Tls);
        }
        if local.is_blocked && self.purpose != Purpose::BeforeMove {
            return Err(Obstacle::Blocked(local.member));
        }

        let reports = local.reports.map_err(Obstacle::NoReports)?;
        classify_machines(local.member, config, status, reports, &mut self.reporters)
    }

    /// Decides whether the members form one cluster that runs only on the overlay's machines.
    pub(super) fn decide(
        &mut self,
        machines: Machines,
        members: MemberFacts,
        config: &Config,
        status: &Status,
    ) -> Result<Joined, Obstacle> {
        let MemberFacts { responders, closed_members, query_errors, live_elsewhere } = members;

        // The local member must answer. Every other member must either answer or refuse the
        // connection.
        let closed_local_member =
            closed_members.iter().find(|member| *member == machines.own()).cloned();
        if closed_local_member.is_some() || !query_errors.is_empty() {
            return Err(Obstacle::NoAnswer { closed_local_member, query_errors });
        }
        let mut absence_reasons = machines.absence_reasons.clone();
        absence_reasons.extend(
            closed_members
                .iter()
                .map(|member| format!("on {}, nothing listens on {}", member.name, member.address)),
        );

        // Fail if a live member does not answer on the overlay, because a member that moves there
        // would lose contact with it. Also fail if the cluster is already split.
        let out_of_reach = self.update_out_of_reach(&responders, live_elsewhere);
        let splits = match responders.len() {
            // "No other member answers" would only repeat that the others are out of reach.
            1 if !out_of_reach.is_empty() => Vec::new(),
            _ => splits(&responders),
        };
        if !out_of_reach.is_empty() || !splits.is_empty() {
            let is_any_closed = !closed_members.is_empty();
            return Err(Obstacle::NotOneCluster {
                out_of_reach,
                splits,
                absence_reasons,
                is_any_closed,
            });
        }

        // A machine that appears to be powered off may only be unreachable from here.
        if let Some(message) =
            self.find_unreachable_running_machine(&machines, &responders, config, status)
        {
            return Err(Obstacle::CutOff(message));
        }

        // Wait for a restarted member's previous instance to leave the member lists only if that
        // member is on the overlay. Outside the overlay, Alertmanager 0.25 can list a dead member
        // forever.
        let has_moved = |responder: &Responder| config.is_in_overlay(responder.advertised().ip());
        if self.purpose != Purpose::BeforeRollback
            && let Some(cause) = shared_position_problem(&responders, has_moved)
        {
            return Err(Obstacle::SharedPosition(cause));
        }

        // Our own connections to the local gossip port pass even if a host firewall drops the
        // peers' connections. Only the daemon's probe detects such a firewall. Read the probe's
        // result from the status, which can be newer than the machines' reports.
        if matches!(status.interface.gossip_port, GossipPort::Unknown | GossipPort::Dropped) {
            return Err(Obstacle::PortNotProbed { interface: status.interface.name.clone() });
        }

        let outside = responders.iter().filter(|responder| !has_moved(responder));
        Ok(Joined {
            others: responders.iter().skip(1).map(|responder| responder.machine.clone()).collect(),
            outside: outside.map(|responder| responder.machine.clone()).collect(),
            absent: absence_reasons,
            has_same_state: false,
        })
    }

    /// Returns the addresses of the live members that do not answer on the overlay.
    fn update_out_of_reach(&mut self, responders: &[Responder], live: Alive) -> Vec<SocketAddr> {
        let unanswered = unanswered(responders);
        self.out_of_reach.retain(|member| unanswered.contains(member));
        self.out_of_reach.extend(live);
        self.out_of_reach.iter().map(|(address, _)| *address).collect()
    }

    /// Returns a message about a machine that we cannot reach, but that another machine has seen
    /// running in this poll or the previous one.
    fn find_unreachable_running_machine(
        &mut self,
        machines: &Machines,
        responders: &[Responder],
        config: &Config,
        status: &Status,
    ) -> Option<String> {
        let is_other = |machine: &&Machine| machine.public_key != status.interface.public_key;
        let witnesses: Vec<_> = machines.reports.machines.iter().filter(is_other).collect();

        let previous_message =
            self.last_unreachable_message.take().filter(|_| !machines.silent_peers.is_empty());
        self.last_unreachable_message = machines
            .silent_peers
            .iter()
            .find_map(|peer| peer.unreachable_message(&witnesses, responders, config));
        self.last_unreachable_message.clone().or(previous_message)
    }
}

impl SilentPeer {
    /// Returns a failure message if another machine, or its member, has evidence that this
    /// unreachable machine is running.
    fn unreachable_message(
        &self,
        witnesses: &[&Machine],
        responders: &[Responder],
        config: &Config,
    ) -> Option<String> {
        // Keep the listed members that may run on the unreachable machine. That includes all
        // addresses outside the overlay, because we cannot map those to a machine.
        let mut candidates = unanswered(responders);
        candidates.retain(|(address, _)| {
            *address == self.member.address || !config.is_in_overlay(address.ip())
        });
        let listers = responders
            .iter()
            .skip(1)
            .filter(|responder| candidates.iter().any(|member| responder.listed.contains(member)));
        let listers: Vec<_> = listers.map(|responder| responder.machine.as_str()).collect();

        let view_of = |name: &str| {
            let report =
                witnesses.iter().find(|witness| witness.label() == name)?.report.as_ref()?;
            report.peers.iter().find(|peer| peer.public_key == self.public_key)
        };
        let mut names =
            witnesses.iter().map(|witness| witness.label()).chain(listers.iter().copied());
        names.find_map(|name| {
            let evidence = liveness_evidence(view_of(name), listers.contains(&name))?;
            Some(format!("{}, but {name} {evidence}", self.state))
        })
    }
}

/// Classifies the machines by the state of their tunnels.
///
/// A machine from which we receive nothing may be powered off, and counts as absent. Any other
/// broken tunnel is a failure.
fn classify_machines(
    own: Member,
    config: &Config,
    status: &Status,
    reports: Cluster,
    reporters: &mut Reporters,
) -> Result<Machines, Obstacle> {
    let report_of = |key: &str| reports.machines.iter().find(|machine| machine.public_key == key);
    let mut machines = Machines { reachable: vec![own], ..Machines::default() };
    let mut running: Vec<&Machine> = report_of(&status.interface.public_key).into_iter().collect();
    let mut tunnel_problems = Vec::new();
    let mut awaited_reports = Vec::new();

    for peer in config.peers.iter().filter(|peer| peer.has_alertmanager) {
        let Some(Member { name, address }) = member_of(config, peer) else { continue };
        let Some(tunnel) = status.tunnel_to(peer) else {
            tunnel_problems.push(not_loaded(&name));
            continue;
        };

        let machine = report_of(&tunnel.public_key);
        let report = machine.and_then(|machine| machine.report.as_ref());
        if report.is_some_and(|report| !report.attached) {
            // Count the member as absent: a machine has no interface while its container is
            // stopped.
            machines.absence_reasons.push(format!("the overlay interface is not up on {name}"));
        } else if tunnel.up {
            if reporters.should_wait_for(&tunnel.public_key, report.is_some()) {
                awaited_reports.push(not_reported(&name));
            }
            machines.reachable.push(Member { name, address });
            running.extend(machine);
        } else if report.is_some() || tunnel.is_connecting(status.time) {
            tunnel_problems.push(format!("{name} is {}", tunnel.describe(status.time)));
        } else {
            let state = format!("the tunnel to {name} is {}", tunnel.describe(status.time));
            machines.absence_reasons.push(state.clone());
            let public_key = tunnel.public_key.clone();
            machines.silent_peers.push(SilentPeer {
                member: Member { name, address },
                public_key,
                state,
            });
        }
    }

    let pairs = connectivity::pairs(&running);
    tunnel_problems.extend(pairs.broken);
    let needs_reports = !pairs.unknown.is_empty() || !machines.silent_peers.is_empty();
    if needs_reports && !awaited_reports.is_empty() {
        tunnel_problems.extend(
            machines.silent_peers.iter().map(|peer| peer.state.clone()).chain(awaited_reports),
        );
    }
    match tunnel_problems.is_empty() {
        true => Ok(Machines { reports, ..machines }),
        false => Err(Obstacle::BrokenTunnels(tunnel_problems)),
    }
}
