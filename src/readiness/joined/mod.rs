//! Decides whether this machine's member has joined, for `hushwire wait --joined` and `attach`.
//!
//! The member has joined if it is not alone, all members that answer on the overlay form one
//! cluster, and every live member of that cluster answers on the overlay. Any member can then move
//! to the overlay by a restart, and rejoin through the tunnel.
//!
//! A member that `strict` blocks does not count as joined, although it still exchanges state
//! through the tunnel now and then. A blocked member fails the check only on its own machine. In a
//! new cluster and during a repair, members are restarted one at a time, so the others are still
//! blocked when the first one is checked.
//!
//! This file gathers the facts. [`decision`] judges them without I/O, and [`obstacle`] has the
//! message for each outcome.

mod decision;
mod obstacle;
mod splits;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fmt;
use std::io::ErrorKind;
use std::time::Duration;

use decision::{Judge, LocalFacts, Machines, MemberFacts, Purpose};
use obstacle::Obstacle;
use splits::{Responder, unanswered};
pub(crate) use splits::{Splits, find_splits};

use super::describe;
use crate::alertmanager::census::{self, Answer, own_member};
use crate::alertmanager::live_cluster::is_covered_by_strict;
use crate::alertmanager::memberlist::{Error, Member};
use crate::alertmanager::observe::observed::Observed;
use crate::config::model::Config;
use crate::control::uapi::{fetch_cluster, fetch_label};
use crate::deployment::Deployment;
use crate::health::status::Status;
use crate::health::warning::{Kind, Outside};
use crate::text;

/// The longest timeout of one state exchange, which is Alertmanager's own timeout for its peers.
const MAX_EXCHANGE_TIMEOUT: Duration = Duration::from_secs(10);

/// The cluster that this machine's member has joined. Machines are given by their names.
pub(crate) struct Joined {
    /// The other machines with a member.
    pub(crate) others: Vec<String>,
    /// The machines whose member has not moved to the overlay yet, which may include this one.
    pub(crate) outside: BTreeSet<String>,
    /// One message for each machine without a member, which says why the member counts as absent.
    pub(crate) absent: Vec<String>,
}

/// Why the member has not joined.
pub(crate) enum NotJoined {
    /// These conditions are not met at the moment.
    Yet(Vec<String>),
    /// Waiting cannot help.
    Never(String),
}

/// The state of the check, across polls.
pub(crate) struct JoinCheck {
    /// The cluster label, if the user has given one.
    label: Option<String>,
    deployment: Deployment,
    judge: Judge,
}

impl fmt::Display for Joined {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "joined: {}", text::list(&self.others))?;
        if !self.outside.is_empty() {
            write!(f, "\nstill to move: {}", text::list(&self.outside))?;
        }
        self.absent.iter().try_for_each(|observed| write!(f, "\nno member: {observed}"))
    }
}

impl JoinCheck {
    /// Returns the check of `hushwire wait --joined`.
    pub(crate) fn new(label: Option<String>, deployment: Deployment) -> Self {
        Self { label, deployment, judge: Judge::new(Purpose::Wait) }
    }

    /// Returns the check that `attach` runs before the local member moves to the overlay.
    pub(crate) fn before_move() -> Self {
        Self { label: None, deployment: Deployment::Host, judge: Judge::new(Purpose::BeforeMove) }
    }

    /// Returns the check that `attach` runs after the local member has moved to the overlay. If the
    /// check fails, `attach` rolls back.
    pub(crate) fn before_rollback() -> Self {
        Self { judge: Judge::new(Purpose::BeforeRollback), ..Self::before_move() }
    }

    /// Checks the cluster once. Must be called in the network namespace of the interface.
    ///
    /// `time_left` is the time that the command has left.
    pub(crate) fn poll(
        &mut self,
        config: &Config,
        status: &Status,
        time_left: Duration,
    ) -> Result<Joined, NotJoined> {
        self.check(config, status, time_left)
            .map_err(|obstacle| obstacle.describe(config, &self.deployment))
    }

    /// Gathers facts in two rounds, because the first round decides which members can be queried.
    fn check(
        &mut self,
        config: &Config,
        status: &Status,
        time_left: Duration,
    ) -> Result<Joined, Obstacle> {
        let own = own_member(config).ok_or(Obstacle::NoMember)?;
        let observed = Observed::on_overlay(&[own.address.ip()], own.address.port());
        let local = gather_local(own, &observed, config, status);
        let machines = self.judge.choose_machines(local, config, status)?;

        let label = self.label.clone().or_else(|| observed.label());
        let label = label.or_else(|| fetch_label(&status.interface.name));
        let timeout = time_left.clamp(splits::EXCHANGE_TIMEOUT, MAX_EXCHANGE_TIMEOUT);
        let members = gather_members(&machines, &observed, label.as_deref(), timeout);
        self.judge.decide(machines, members, config, status)
    }
}

/// Reads the state of the local member, and the reports of all machines.
fn gather_local(own: Member, observed: &Observed, config: &Config, status: &Status) -> LocalFacts {
    let reports = fetch_cluster(&status.interface.name).map_err(|error| error.to_string());
    LocalFacts {
        member: own,
        has_tls: observed.has_tls(),
        is_blocked: is_blocked(observed, config, status),
        reports,
    }
}

/// Queries the members on the overlay. Then pings each listed member that has not answered there.
fn gather_members(
    machines: &Machines,
    observed: &Observed,
    label: Option<&str>,
    timeout: Duration,
) -> MemberFacts {
    let answers = census::query_members(&machines.reachable, label.unwrap_or_default(), timeout);

    let mut facts = MemberFacts::default();
    for (member, answer) in machines.reachable.iter().zip(answers) {
        match answer {
            Ok(Answer { listed, suspects, identity: Some(identity) }) => {
                let machine = member.name.clone();
                facts.responders.push(Responder { machine, identity, listed, suspects });
            }
            Ok(_) => facts.query_errors.push(splits::describe_unacknowledged(member)),
            Err(error) if is_refusal(&error) => facts.closed_members.push(member.clone()),
            Err(error) => facts.query_errors.push(describe(member, &error, label, timeout)),
        }
    }
    // Skip the pings, which can take seconds, if the check will fail before it needs them.
    if !facts.query_errors.is_empty() || facts.closed_members.contains(machines.own()) {
        return facts;
    }

    // During a migration, members suspect each other now and then. The gossip port does not list a
    // suspect as alive, but the local API does. So add the API's members.
    if let (Ok(api), Some(local)) = (&observed.api, facts.responders.first_mut()) {
        local.listed.extend(api.members());
    }
    facts.live_elsewhere = census::live(unanswered(&facts.responders), label.unwrap_or_default());
    facts
}

fn is_refusal(error: &Error) -> bool {
    matches!(error, Error::Connect(error) if error.kind() == ErrorKind::ConnectionRefused)
}

/// Returns true if the local member listens outside the overlay, where `strict` blocks it.
fn is_blocked(observed: &Observed, config: &Config, status: &Status) -> bool {
    let Some(gossip) = observed.gossip.filter(|address| !config.is_in_overlay(address.ip())) else {
        return false;
    };
    // A member that listens on all addresses is not blocked if it advertises its overlay address.
    let advertised = observed.advertised();
    if advertised.is_some_and(|address| config.is_in_overlay(address.ip())) {
        return false;
    }
    // Consult both sources: the daemon's warning can be a moment late, and reading the firewall
    // rules needs CAP_NET_ADMIN.
    status.warnings.iter().any(|warning| warning.kind == Kind::Outside(Outside::CutOff))
        || is_covered_by_strict(gossip, config)
}
