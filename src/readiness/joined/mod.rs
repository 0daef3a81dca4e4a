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
use std::time::Duration;

use decision::{Judge, LocalFacts, MemberFacts, Purpose};
use obstacle::Obstacle;
pub(super) use obstacle::{describe_blocked, restore_launcher};
use splits::unanswered;
pub(crate) use splits::{EXCHANGE_TIMEOUT, Splits, find_splits};

use super::describe_netns_error;
use super::replication::Replication;
use crate::alertmanager::local_member::LocalMember;
use crate::alertmanager::survey::{self, Survey, own_member};
use crate::config::model::Config;
use crate::container::overlay_netns::OverlayNetns;
use crate::control::uapi::fetch_cluster;
use crate::deployment::Deployment;
use crate::health::status::Status;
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
    /// True if the members' states were compared, and agree.
    pub(crate) has_same_state: bool,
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
    /// The comparison of the members' states; `None` if the caller needs none.
    replication: Option<Replication>,
}

impl fmt::Display for Joined {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "joined: {}", text::list(&self.others))?;
        if !self.outside.is_empty() {
            write!(f, "\nstill to move: {}", text::list(&self.outside))?;
        }
        if self.has_same_state {
            write!(f, "\nthese members have the same silences")?;
        }
        self.absent.iter().try_for_each(|observed| write!(f, "\nno member: {observed}"))
    }
}

impl JoinCheck {
    /// Returns the check of `hushwire wait --joined`.
    pub(crate) fn new(label: Option<String>, deployment: Deployment) -> Self {
        Self { label, deployment, judge: Judge::new(Purpose::Wait), replication: None }
    }

    /// Returns the check of `hushwire wait --next`. Once all members have moved, it also compares
    /// their states.
    pub(super) fn with_comparison(label: Option<String>, deployment: Deployment) -> Self {
        Self { replication: Some(Replication::default()), ..Self::new(label, deployment) }
    }

    /// Returns the check that `attach` runs before the local member moves to the overlay.
    pub(crate) fn before_move() -> Self {
        Self { judge: Judge::new(Purpose::BeforeMove), ..Self::new(None, Deployment::Host) }
    }

    /// Returns the check that `attach` runs after the local member has moved to the overlay. If the
    /// check fails, `attach` rolls back.
    pub(crate) fn before_rollback() -> Self {
        Self { judge: Judge::new(Purpose::BeforeRollback), ..Self::before_move() }
    }

    /// Checks the cluster once, in the network namespace of the interface. `config` must be
    /// narrowed to this machine, and `time_left` is the time that the command has left.
    pub(crate) fn poll(
        &mut self,
        config: &Config,
        status: &Status,
        time_left: Duration,
    ) -> Result<Joined, NotJoined> {
        if !status.interface.attached {
            let text = format!("the interface is not up: {}", status.interface.detail);
            return Err(NotJoined::Yet(vec![text]));
        }

        match OverlayNetns::of(status, Some(config))
            .inside(|| self.check(config, status, time_left))
        {
            Ok(checked) => checked.map_err(|obstacle| obstacle.describe(config, &self.deployment)),
            Err(error) if OverlayNetns::is_transient(&error) => {
                Err(NotJoined::Yet(vec![describe_netns_error(&error)]))
            }
            Err(error) => Err(NotJoined::Never(describe_netns_error(&error))),
        }
    }

    /// Gathers facts in two rounds, because the first round decides which members can be queried.
    fn check(
        &mut self,
        config: &Config,
        status: &Status,
        time_left: Duration,
    ) -> Result<Joined, Obstacle> {
        let own = own_member(config).ok_or(Obstacle::NoMember)?;
        let local = LocalMember::on_overlay(&[own.address.ip()], config, self.label.as_deref());
        let reports = fetch_cluster(&status.interface.name).map_err(|error| error.to_string());
        let facts = LocalFacts::of(own, &local, reports, config, status);
        let machines = self.judge.choose_machines(facts, config, status)?;

        let label = local.label.as_deref();
        let timeout = time_left.clamp(EXCHANGE_TIMEOUT, MAX_EXCHANGE_TIMEOUT);
        let mut members =
            MemberFacts::of(Survey::take(&machines.reachable, label, timeout), &local);
        // Skip the pings, which can take seconds, if the check will fail before it needs them.
        if members.query_errors.is_empty() && !members.closed_members.contains(machines.own()) {
            let unanswered = unanswered(&members.responders);
            members.live_elsewhere = survey::live(unanswered, label.unwrap_or_default());
        }
        let mut running = machines.reachable.clone();
        running.retain(|member| !members.closed_members.contains(member));
        let joined = self.judge.decide(machines, members, config, status)?;

        let Some(replication) = self.replication.as_mut().filter(|_| joined.outside.is_empty())
        else {
            return Ok(joined);
        };
        let (_, differences) = replication.exchange(&running, label, timeout, status.time);
        match differences {
            Some(differences) if differences.is_empty() => {
                Ok(Joined { has_same_state: true, ..joined })
            }
            Some(differences) => Err(Obstacle::StatesDiffer(differences)),
            None => Err(Obstacle::NoState),
        }
    }
}
