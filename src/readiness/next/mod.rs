//! `wait --ready` and `wait --next`, which judge this machine's member, and need no running
//! hushwire.
//!
//! The wait follows a restart on the same machine. Only there does the member show its age,
//! whatever its name, and with TLS too. This file gathers the facts, and [`verdict`] judges them.

mod verdict;

use std::path::Path;
use std::time::Duration;

use rustix::process::geteuid;
use verdict::{Check, Setup};

use super::joined::{JoinCheck, NotJoined};
use super::timers;
use super::warmup::{Local, Pending, Timers, Warmup};
use crate::alertmanager::find_member;
use crate::alertmanager::local_member::{ApiState, LocalMember, Trust};
use crate::alertmanager::memberlist::Alive;
use crate::alertmanager::observe::discover::Process;
use crate::alertmanager::observe::observed;
use crate::alertmanager::systemd::record;
use crate::alertmanager::target::{PollError, SEVERAL, Target};
use crate::config::Netns;
use crate::config::model::Config;
use crate::container::engine;
use crate::control::uapi::ClientError;
use crate::deployment::Deployment;
use crate::health::status::Status;

/// The seconds between two checks of a healthy cluster during the pause. Each check makes every
/// member serialize its full state.
const CLUSTER_INTERVAL: f64 = 10.0;
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(10);
const NOT_RUNNING: &str = "Alertmanager does not run";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Goal {
    /// The member's API answers.
    Ready,
    /// The member is also in its cluster, and has settled.
    Next,
}

/// The result of one poll.
pub(crate) enum Outcome {
    /// The goal is reached. The text describes the member.
    Passed(String),
    /// The member is well, but needs this much more time; zero if that is unknown.
    Pause {
        reason: String,
        time_left: Duration,
    },
    Unmet(NotJoined),
}

/// What this machine has of hushwire at the time of a poll.
pub(crate) struct Tunnel<'a> {
    /// The path of the configuration file, which may not exist.
    pub(crate) path: &'a Path,
    /// The configuration, narrowed to this machine if hushwire runs.
    pub(crate) config: Option<&'a Config>,
    pub(crate) status: Result<&'a Status, &'a ClientError>,
}

impl Tunnel<'_> {
    fn netns(&self) -> Option<&Netns> {
        self.config?.interface.netns.as_ref()
    }
}

/// The state of the check, across polls.
pub(crate) struct NextCheck<'a> {
    goal: Goal,
    target: Target<'a>,
    label: Option<String>,
    deployment: &'a Deployment,
    resend: Duration,
    timers: Timers,
    warmup: Warmup,
    join: JoinCheck,
    /// The Unix time at which the cluster was last found healthy.
    healthy_at: Option<f64>,
}

impl<'a> NextCheck<'a> {
    /// `resend` is how long the member's API must have been open.
    pub(crate) fn new(
        goal: Goal,
        target: Target<'a>,
        label: Option<String>,
        resend: Duration,
        deployment: &'a Deployment,
    ) -> Self {
        Self {
            goal,
            target,
            join: JoinCheck::with_comparison(label.clone(), deployment.clone()),
            label,
            deployment,
            resend,
            timers: Timers::default(),
            warmup: Warmup::new(resend),
            healthy_at: None,
        }
    }

    /// Returns the longest time for which a healthy member can keep the check from passing. It can
    /// grow once a poll has seen the member's flags.
    pub(crate) fn longest_pause(&self) -> Duration {
        self.resend.max(self.timers.start_delay).max(self.timers.settle)
    }

    /// Checks the member once, at the Unix time `now`.
    pub(crate) fn poll(&mut self, tunnel: &Tunnel<'_>, now: f64) -> Outcome {
        let local = self.observe(tunnel);
        if !local.as_ref().is_ok_and(|local| local.is_api_open) {
            self.warmup.note_closed_api(now);
        }
        let local = match local {
            Ok(local) if local.api.answers() => local,
            Ok(local) => return Outcome::Unmet(yet(describe_silence(&local))),
            Err(unmet) => return Outcome::Unmet(unmet),
        };

        let pending = self.pending(&local, now);
        let subject =
            local.process.map_or_else(|| "Alertmanager".to_owned(), |process| process.describe());
        let mut text = format!("{subject} answers");
        let is_recent = self.healthy_at.is_some_and(|at| now - at < CLUSTER_INTERVAL);
        if self.goal == Goal::Next && !(is_recent && pending.is_some()) {
            self.healthy_at = None;
            match self.check_cluster(&local, tunnel) {
                Ok(cluster) => text = format!("{text}\n{cluster}"),
                Err(unmet) => return Outcome::Unmet(unmet),
            }
            self.healthy_at = Some(now);
        }
        match pending {
            Some(Pending { text, time_left }) => Outcome::Pause { reason: text, time_left },
            None => Outcome::Passed(text),
        }
    }

    fn observe(&self, tunnel: &Tunnel<'_>) -> Result<LocalMember, NotJoined> {
        let Some((process, trust)) = self.find(tunnel)? else {
            return Ok(LocalMember::of_hidden(tunnel.config, self.label.as_deref()));
        };
        LocalMember::of_process(process, trust, tunnel.config)
            .ok_or_else(|| yet(format!("{} has exited, or this needs root", process.describe())))
    }

    /// Returns the member's process; `None` if the caller can inspect no Alertmanager.
    fn find(&self, tunnel: &Tunnel<'_>) -> Result<Option<(Process, Trust)>, NotJoined> {
        if !matches!(self.target, Target::Any) {
            return match self.target.find(tunnel.path) {
                Ok(Some(process)) => Ok(Some((process, Trust::Member))),
                Ok(None) => Err(yet(NOT_RUNNING.to_owned())),
                // The member may be between its stop and its start.
                Err(PollError::Transient(cause) | PollError::Permanent(cause)) => Err(yet(cause)),
            };
        }

        let mut processes = find_member::processes();
        if processes.is_empty() {
            processes = find_member::in_rootless_containers();
        }
        let is_on_overlay = |process: &Process| {
            tunnel.config.is_some_and(|config| find_member::is_on_overlay(*process, config))
        };
        let has_launcher = |process: &Process| process.launch_mode().is_some();
        let units = record::attached_with(tunnel.path);
        // While an attached member restarts, a neighbour must not pass for it.
        if processes.iter().any(is_on_overlay) {
            processes.retain(is_on_overlay);
        } else if let Some(netns) = tunnel.netns().filter(|_| self.deployment.is_host()) {
            processes = processes_in(netns).map_err(yet)?;
        } else if processes.is_empty() {
            return Ok(None);
        } else if !units.is_empty() {
            processes.retain(|process| process.unit().is_some_and(|unit| units.contains(&unit)));
        } else if processes.iter().any(has_launcher) {
            processes.retain(has_launcher);
        } else if let Some(config) = tunnel.config {
            // Without a tunnel here, the file may be left over from `run` or a sidecar, whose
            // member is in a container.
            let may_be_member =
                |found: &Process| tunnel.status.is_err() || !found.may_be_neighbour();
            let member = find_member::member(config);
            processes.retain(|found| member.map_or(may_be_member(found), |own| *found == own));
        }

        // A wrapper script, and whatever else it has started, has the launcher's mark too.
        let is_binary = |process: &Process| {
            process.find_alertmanager() == Some(*process) || observed::owns_gossip_port(*process)
        };
        if processes.len() > 1 {
            processes.retain(is_binary);
        }
        match processes[..] {
            [] => Err(yet(format!("{NOT_RUNNING}; if it does, name it with --member"))),
            [only] if has_launcher(&only) => Ok(Some((only, Trust::Member))),
            [only] => Ok(Some((only, Trust::Guess))),
            _ => Err(NotJoined::Never(SEVERAL.to_owned())),
        }
    }

    fn pending(&mut self, local: &LocalMember, now: f64) -> Option<Pending> {
        let has_cluster = self.goal == Goal::Next && local.gossip.is_some();
        self.timers = match (self.goal, timers(local.flags.as_ref())) {
            (Goal::Ready, _) if self.resend.is_zero() => Timers::default(),
            (_, timers) if has_cluster => timers,
            (_, timers) => Timers { settle: Duration::ZERO, ..timers },
        };
        let here = Local {
            address: local.advertised.or(local.gossip).unwrap_or(([0; 4], 0).into()),
            api: if has_cluster { local.api } else { ApiState::Ready },
            is_api_open: true,
            age: local.age,
        };
        let alive = local.listed.as_ref();
        self.warmup.pending_here(now, alive.unwrap_or(&Alive::new()), &here, self.timers)
    }

    /// Checks that the member is in its cluster, and describes that cluster.
    fn check_cluster(
        &mut self,
        local: &LocalMember,
        tunnel: &Tunnel<'_>,
    ) -> Result<String, NotJoined> {
        let is_attached = |process: Process| {
            process.unit().is_some_and(|unit| record::is_attached(&unit))
                || tunnel.netns().is_some() && !process.is_in_this_namespace()
        };
        let setup = Setup {
            config: tunnel.config,
            belongs_on_overlay: !self.deployment.is_host() || local.process.is_none_or(is_attached),
            has_launcher: local.process.map(|process| process.launch_mode().is_some()),
            reason_for_running_alone: local
                .process
                .and_then(|process| process.reason_for_running_alone()),
            tunnel_runs: tunnel.status.is_ok(),
        };
        match (verdict::choose_check(local, &setup, self.deployment).map_err(yet)?, tunnel.config) {
            (Check::None(text), _) => Ok(text.to_owned()),
            (Check::Joined, Some(config)) => {
                let status = tunnel.status.map_err(|error| yet(error.to_string()))?;
                Ok(self.join.poll(config, status, EXCHANGE_TIMEOUT)?.to_string())
            }
            _ => verdict::judge_outside(local, &local.ping_members()).map_err(yet),
        }
    }
}

fn yet(cause: String) -> NotJoined {
    NotJoined::Yet(vec![cause])
}

/// Returns the Alertmanagers in the network namespace that gets the interface.
fn processes_in(netns: &Netns) -> Result<Vec<Process>, String> {
    let here = || find_member::processes().into_iter().filter(Process::is_in_this_namespace);
    let found = engine::namespace(netns).and_then(|found| found.inside(|| here().collect()).ok());
    found.ok_or_else(|| match geteuid().is_root() {
        true => format!("no Alertmanager runs in {netns}"),
        false => format!("only root can look into {netns}"),
    })
}

fn describe_silence(local: &LocalMember) -> String {
    match local.process {
        Some(process) => format!("the API of {} does not answer", process.describe()),
        None if local.flags.is_some() || local.gossip.is_some() => {
            "Alertmanager's API does not answer".to_owned()
        }
        None => "no Alertmanager answers here".to_owned(),
    }
}
