//! The verdicts about a cluster. They change nothing in it.
//!
//! A check gathers a `LocalMember`, and perhaps a `Survey` of the other members. A pure function
//! then judges these values. The verdicts stay apart, because they tolerate different things:
//!
//! - [`live`]: the member is in a cluster outside the overlay, which `strict` would split
//! - [`standing`]: the member is absent, alone, in such a cluster or on the overlay, for automation
//! - [`joined`]: `wait --joined`, which also passes while a cluster moves to the overlay
//! - [`rejoined`]: the member reaches the others at their own addresses, as after a rollback
//! - [`next`]: `wait --next`, which asks one of these two, and then waits for the member's alerts
//! - [`peer_flags`]: which peers have joined a member that was just attached
//! - [`strays`]: which members have not moved
//! - [`tunnels`]: `wait --tunnels`, which needs no member
//!
//! This file has `wait --cluster`: all members reach each other ([`connectivity`]), have the same
//! silences and notifications ([`replication`]), and can notify ([`warmup`]).

pub(crate) mod connectivity;
#[cfg(test)]
mod fixtures;
pub(crate) mod joined;
pub(crate) mod live;
pub(crate) mod next;
pub(crate) mod peer_flags;
pub(crate) mod port_probe;
pub(crate) mod rejoined;
mod replication;
pub(crate) mod standing;
pub(crate) mod strays;
pub(crate) mod tunnels;
mod warmup;
mod witnesses;

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;

use replication::Replication;
use warmup::{Local, Timers, Warmup};
use witnesses::{Reporters, not_reported};

use crate::alertmanager::flags::{Flags, START_DELAY};
use crate::alertmanager::local_member::{ApiState, choose_label};
use crate::alertmanager::memberlist::{Alive, Error, Member};
use crate::alertmanager::observe::observed::Observed;
use crate::alertmanager::survey::{member_of, own_member};
use crate::config::model::Config;
use crate::container::overlay_netns::OverlayNetns;
use crate::control::uapi::fetch_cluster;
use crate::health::cause::{Cause, Context};
use crate::health::cluster::Machine;
use crate::health::status::Status;

/// Bounds for the timeout of one state exchange. The maximum is three times Alertmanager's own
/// timeout for its peers.
const MIN_EXCHANGE_TIMEOUT: Duration = Duration::from_secs(1);
const MAX_EXCHANGE_TIMEOUT: Duration = Duration::from_secs(30);
/// Bounds for the pause between polls. Each poll makes every member serialize its full state.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(500);
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(10);

/// Alertmanager's default timers. A new member settles after polling its member list five times,
/// ten gossip intervals apart.
const GOSSIP_INTERVAL: Duration = Duration::from_millis(200);
const SETTLE_TIMEOUT: Duration = Duration::from_mins(1);
const SETTLE_INTERVALS: u32 = 50;

const TLS_REFUSAL: &str =
    "Alertmanager has --cluster.tls-config, so only members with a certificate can query it";

/// The result of one poll.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    /// The conditions that are not met.
    pub(crate) missing: Vec<String>,
    /// The conditions that could not be checked.
    pub(crate) unchecked: Vec<String>,
    /// True if a request to a member timed out only because the command had little time left.
    pub(crate) is_cut_short: bool,
    /// True if every member has sent its state.
    pub(crate) is_complete: bool,
    /// The time until the next poll.
    pub(crate) pause: Duration,
    /// The value of `--dispatch.start-delay`: how long a newly started member sends no
    /// notifications.
    pub(crate) start_delay: Duration,
}

/// The state of the checks, across polls.
pub(crate) struct Convergence {
    config: Config,
    /// The cluster label, if the user has given one.
    label: Option<String>,
    replication: Replication,
    warmup: Warmup,
    reporters: Reporters,
}

impl Convergence {
    /// `resend` is how long each member must have run, so that Prometheus has resent its alerts.
    pub(crate) fn new(config: Config, label: Option<String>, resend: Duration) -> Self {
        Self {
            config,
            label,
            replication: Replication::default(),
            warmup: Warmup::new(resend),
            reporters: Reporters::default(),
        }
    }

    /// Continues with a changed configuration. The state comparison starts over, but the members'
    /// start times are kept.
    pub(crate) fn set_config(&mut self, config: Config) {
        self.config = config;
        self.replication = Replication::default();
    }

    /// Checks the cluster once. Must be called in the network namespace of the interface.
    ///
    /// # Errors
    /// Fails if waiting cannot help: there is no member, or the gossip uses TLS.
    pub(crate) fn poll(
        &mut self,
        status: &Status,
        time_left: Duration,
    ) -> Result<Progress, String> {
        let (members, mut missing) = self.members(status);
        if members.is_empty() && missing.is_empty() {
            return Err(format!(
                "no machine in {} has an Alertmanager",
                self.config.path.display()
            ));
        }

        let own = own_member(&self.config).map(|member| member.address);
        let observed = own.map(|own| Observed::on_overlay(&[own.ip()], own.port()));
        let observed = observed.as_ref();
        if observed.is_some_and(Observed::has_tls) {
            return Err(TLS_REFUSAL.to_owned());
        }
        let flags = observed.and_then(|observed| observed.flags.as_ref());
        let label = choose_label(self.label.as_deref(), flags, Some(&status.interface.name));
        let local = own.zip(observed).map(|(own, observed)| local(own, observed));

        if !missing.is_empty() {
            self.replication = Replication::default();
        }
        let timeout = time_left.clamp(MIN_EXCHANGE_TIMEOUT, MAX_EXCHANGE_TIMEOUT);
        let (results, missing_entries) =
            self.replication.exchange(&members, label.as_deref(), timeout, status.time);
        let is_complete = missing_entries.is_some();
        let is_cut_short = time_left < MAX_POLL_INTERVAL && results.iter().any(is_timeout);

        let mut lists = Vec::new();
        for (member, result) in members.iter().zip(&results) {
            match result {
                Ok(alive) => lists.push((member, alive)),
                Err(error) => missing.push(describe(member, error, label.as_deref(), timeout)),
            }
        }
        missing.extend(self.strays(&lists, observed));

        let mut differences = connectivity::list_differences(&lists);
        differences.extend(missing_entries.into_iter().flatten());
        // Group the lines by member. Each line begins with its member's name.
        differences.sort_by_key(|line| line.split([' ', '\'']).next().map(str::to_owned));
        missing.extend(differences);

        let pairs = self.pairs(&members, &status.interface.name);
        missing.extend(pairs.broken);
        let unchecked = unchecked(&pairs.unknown, local.as_ref(), observed);

        let timers = timers(flags);
        let pending = self.warmup.pending(status.time, &lists, local.as_ref(), timers);
        // If we are only waiting for timers, pause until the first one expires. An earlier poll
        // would find nothing new.
        let next_expiry =
            pending.iter().map(|wait| wait.time_left).min().filter(|_| missing.is_empty());
        let pause = next_expiry.unwrap_or_default().clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL);
        missing.extend(pending.into_iter().map(|wait| wait.text));

        Ok(Progress {
            missing,
            unchecked,
            is_cut_short,
            is_complete,
            pause,
            start_delay: timers.start_delay,
        })
    }

    /// Returns the members that can be queried, and why the others cannot.
    fn members(&self, status: &Status) -> (Vec<Member>, Vec<String>) {
        let config = &self.config;
        let mut members: Vec<_> = own_member(config).into_iter().collect();

        let mut missing = Vec::new();
        for peer in config.peers.iter().filter(|peer| peer.has_alertmanager) {
            let name = peer.label();
            match status.tunnel_to(peer) {
                None => missing.push(not_loaded(&name)),
                Some(peer) if !peer.up => {
                    missing.push(format!("{name} is {}", peer.describe(status.time)));
                }
                // Skip a peer without a gossip address, as `hushwire alertmanager-flags` does.
                Some(_) => members.extend(member_of(config, peer)),
            }
        }
        (members, missing)
    }

    /// Returns a message for each member outside the overlay. Returns no messages during a
    /// migration, when `strict` is off and the local Alertmanager listens on all addresses.
    fn strays(&self, lists: &[(&Member, &Alive)], observed: Option<&Observed>) -> Vec<String> {
        let gossip = observed.and_then(|observed| observed.gossip);
        if !self.config.is_strict() && gossip.is_some_and(|address| address.ip().is_unspecified()) {
            return Vec::new();
        }

        let describe = |address: SocketAddr| {
            Cause::StrayMember
                .message(Context { detail: &address.to_string(), ..Context::default() })
        };
        let strays = strays::listed(&self.config, lists.iter().map(|(_, alive)| *alive));
        strays.into_iter().map(describe).collect()
    }

    /// Queries the machines of these members for the state of their tunnels.
    fn pairs(&mut self, members: &[Member], interface: &str) -> connectivity::Pairs {
        let is_member = |machine: &&Machine| {
            let Ok(key) = machine.public_key.parse() else { return false };
            let ip = match self.config.peers.iter().find(|peer| peer.has_key(&key)) {
                Some(peer) => self.config.address_of(peer),
                None if self.config.interface.public_key == Some(key) => self.config.own_address(),
                None => None,
            };
            members.iter().any(|member| Some(member.address.ip()) == ip)
        };

        let cluster = match fetch_cluster(interface) {
            Ok(cluster) => cluster,
            // This fails only this poll: a slow or restarting daemon will answer later.
            Err(error) => {
                return connectivity::Pairs { broken: vec![error.to_string()], unknown: vec![] };
            }
        };

        let machines: Vec<_> = cluster.machines.iter().filter(is_member).collect();
        let mut pairs = connectivity::pairs(&machines);
        for machine in machines {
            let is_awaited =
                self.reporters.should_wait_for(&machine.public_key, machine.report.is_some());
            if is_awaited && !pairs.unknown.is_empty() {
                pairs.broken.push(not_reported(machine.label()));
            }
        }
        pairs
    }
}

/// Returns the conditions that a poll could not check. `unknown` lists the pairs in which neither
/// machine has sent a report.
fn unchecked(
    unknown: &[String],
    local_member: Option<&Local>,
    observed: Option<&Observed>,
) -> Vec<String> {
    let mut unchecked = Vec::new();
    for both in unknown {
        unchecked.push(format!("the tunnel between {both}: neither reports"));
    }
    if local_member.is_some_and(|member| !member.api.is_readable()) {
        unchecked.push("Alertmanager's `ready`: its API is not readable".to_owned());
    }
    if observed.is_some_and(may_hide_start_delay) {
        unchecked.push(format!("{START_DELAY}: Alertmanager's flags are not visible"));
    }
    unchecked
}

/// Returns the error for a process that cannot enter the namespace of the interface.
pub(crate) fn describe_netns_error(error: &io::Error) -> String {
    let reason = OverlayNetns::explain(error);
    format!("cannot query Alertmanager in the network namespace of the interface: {reason}")
}

fn not_loaded(name: &str) -> String {
    format!(
        "the running hushwire does not know {name}, which is in the file: run `hushwire reload`"
    )
}

fn local(address: SocketAddr, observed: &Observed) -> Local {
    let (api, age) = (ApiState::of(observed), observed.age());
    Local { address, api, is_api_open: observed.is_api_open, age }
}

/// Returns the timers of the local Alertmanager, and assumes that the other members use the same
/// values.
fn timers(flags: Option<&Flags>) -> Timers {
    let flag = |name, default| flags.and_then(|flags| flags.duration(name)).unwrap_or(default);
    let interval = flag("--cluster.gossip-interval", GOSSIP_INTERVAL);
    let timeout = flag("--cluster.settle-timeout", SETTLE_TIMEOUT);
    Timers {
        settle: interval.saturating_mul(SETTLE_INTERVALS).min(timeout),
        start_delay: flag(START_DELAY, Duration::ZERO),
    }
}

/// Returns true if Alertmanager's version supports a start delay, and neither its process nor its
/// API shows its flags.
fn may_hide_start_delay(observed: &Observed) -> bool {
    observed.flags.is_none()
        && observed.api.as_ref().is_ok_and(|api| api.release() >= Some((0, 30)))
}

fn is_timeout(result: &Result<Alive, Error>) -> bool {
    match result {
        Err(Error::Connect(error) | Error::Truncated(error)) => error.kind() == ErrorKind::TimedOut,
        _ => matches!(result, Err(Error::Timeout(_))),
    }
}

fn describe(member: &Member, error: &Error, label: Option<&str>, timeout: Duration) -> String {
    let Member { name, address } = member;
    let seconds = timeout.as_secs_f64().round();

    let observed = match error {
        Error::Connect(error) if error.kind() == ErrorKind::ConnectionRefused => {
            return format!("{name}: nothing listens on {address}");
        }
        Error::Connect(error) if error.kind() == ErrorKind::TimedOut => "does not answer".into(),
        Error::Connect(error) => format!("cannot be reached: {error}"),
        Error::Timeout(waited) => {
            let seconds = waited.as_secs_f64().round();
            format!("accepts the connection, but sends nothing within {seconds} s")
        }
        Error::Truncated(error) if error.kind() == ErrorKind::TimedOut => {
            format!("is still sending its state after {seconds} s")
        }
        Error::Truncated(_) => "closes the connection in the middle of its state".into(),
        Error::Tls => "speaks TLS (--cluster.tls-config), and cannot be queried".into(),
        Error::Malformed => "responds, but not with Alertmanager's gossip protocol".into(),
        Error::Decoder(error) => format!("responds, but {error}"),
        Error::Closed => match label {
            None => {
                "closes the connection without a response (with a --cluster.label, pass --label)"
                    .into()
            }
            Some("") => {
                "closes the connection without a response, as it does if it has a --cluster.label"
                    .into()
            }
            Some(label) => format!(
                "closes the connection without a response, as it does if its --cluster.label is not {label:?}"
            ),
        },
    };
    format!("{name}: {address} {observed}")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns machine1, machine2 and so on.
    pub(super) fn members(count: usize) -> Vec<Member> {
        let member = |number| Member {
            name: format!("machine{number}"),
            address: ([10, 99, 0, number], 9094).into(),
        };
        (1..=count as u8).map(member).collect()
    }
}
