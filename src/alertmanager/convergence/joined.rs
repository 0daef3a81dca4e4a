//! Decides whether this machine's member has joined, for `hushwire wait --joined` and `attach`.
//!
//! The member has joined if it is not alone, all members that answer on the overlay form one
//! cluster, and every live member of that cluster answers on the overlay. Any member can then move
//! to the overlay by a restart, and rejoin through the tunnel.
//!
//! A member that `strict` blocks does not count as joined, although it still exchanges state
//! through the tunnel now and then. This fails the check only on that member's own machine, because
//! in a new cluster and during a repair, the other members stay blocked until their turn comes.

use std::collections::BTreeSet;
use std::fmt;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use super::witnesses::{Reporters, not_reported, sign_of_life};
use super::{TLS_REFUSAL, connectivity, describe, not_loaded};
use crate::alertmanager::census::{self, Answer, Identity};
use crate::alertmanager::flags::Flags;
use crate::alertmanager::live_cluster::{is_covered_by_strict, quick_restart};
use crate::alertmanager::memberlist::{Alive, Error, Member};
use crate::alertmanager::observe::api::Api;
use crate::alertmanager::observe::observed::Observed;
use crate::config::model::Config;
use crate::control::uapi::{ClientError, fetch_cluster, fetch_label};
use crate::deployment::{Advice, Deployment};
use crate::health::cluster::{Cluster, GossipPort, Machine};
use crate::health::state::DaemonState;
use crate::health::status::PeerStatus;
use crate::health::warning::{Kind, Outside};
use crate::text;

/// Bounds for the timeout of one state exchange. The maximum is Alertmanager's own timeout for its
/// peers.
const MIN_EXCHANGE_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_EXCHANGE_TIMEOUT: Duration = Duration::from_secs(10);

const ASK_DOCTOR: &str = "`hushwire doctor` names the fix";
const BLOCKED: &str = "Alertmanager runs without the launcher, and strict blocks its gossip. Deploy no other member \
    yet";
const RESTORE_LAUNCHER: &str = "For a service, run `hushwire attach UNIT`. For a container, \
    restore the launcher in its file, and deploy it again; `hushwire doctor` has the details";

/// The cluster that this machine's member has joined. Machines are given by their names.
pub(crate) struct Joined {
    /// The other machines with a member.
    pub(crate) others: Vec<String>,
    /// The machines whose member has not moved to the overlay yet, which may include this one.
    pub(crate) outside: BTreeSet<String>,
    /// For each machine without a member, what was observed there.
    pub(crate) absent: Vec<String>,
}

/// Why the member has not joined.
pub(crate) enum NotJoined {
    /// These conditions are not met at the moment.
    Yet(Vec<String>),
    /// Waiting cannot help.
    Never(String),
}

/// What the members that answer on the overlay say about each other.
#[derive(Default)]
pub(crate) struct Splits {
    /// Why the members do not form one cluster; empty if they do.
    pub(crate) causes: Vec<String>,
    /// How many members have accepted a connection.
    pub(crate) running: usize,
}

/// The state of the check, across polls.
#[derive(Default)]
pub(crate) struct JoinCheck {
    /// The cluster label, if the user has given one.
    label: Option<String>,
    deployment: Deployment,
    /// The members that have answered only outside the overlay. They count as live for as long as
    /// any member lists them. Otherwise the check would pass as soon as such a member missed one
    /// poll.
    out_of_reach: Alive,
    reporters: Reporters,
    /// The last poll's message about a running machine that this machine cannot reach. It fails the
    /// next poll too, because a live member can briefly be a suspect, and so appear to be gone.
    last_cut: Option<String>,
    allows_shared_turn: bool,
    allows_blocked_member: bool,
}

/// The machines of the configuration, by whether their member can be queried.
#[derive(Default)]
struct Machines {
    /// The members that can be queried, beginning with this machine's member.
    reachable: Vec<Member>,
    absent: Vec<String>,
    /// The absent machines whose tunnel is down, and which have sent no report.
    unheard: Vec<Unheard>,
}

/// A machine that is either off, or cut off from this one.
struct Unheard {
    member: Member,
    public_key: String,
    /// The state of its tunnel, in words.
    state: String,
}

/// A member that has answered on the overlay.
struct Responder {
    machine: String,
    identity: Identity,
    listed: Alive,
    suspects: Alive,
}

impl Responder {
    /// Returns the members that this member waits for before it notifies: those whose names sort
    /// before its own.
    fn ahead(&self) -> impl Iterator<Item = &Identity> {
        self.listed.union(&self.suspects).filter(|(_, name)| *name < self.identity.1)
    }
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
    pub(crate) fn new(label: Option<String>, deployment: Deployment) -> Self {
        Self { label, deployment, ..Self::default() }
    }

    /// Returns the check to run before the local member moves to the overlay. It tolerates that
    /// `strict` blocks the member, because the move fixes that.
    pub(crate) fn before_move() -> Self {
        Self { allows_blocked_member: true, ..Self::default() }
    }

    /// Returns the check whose failure causes a rollback. It tolerates two members at the same
    /// position in the notification order: that resolves itself, and a rollback would not speed it
    /// up.
    pub(crate) fn before_rollback() -> Self {
        Self { allows_shared_turn: true, ..Self::default() }
    }

    /// Checks the cluster once. Must be called in the network namespace of the interface.
    ///
    /// `left` is the time that the command has left.
    pub(crate) fn poll(
        &mut self,
        config: &Config,
        status: &DaemonState,
        left: Duration,
    ) -> Result<Joined, NotJoined> {
        let Some(own) = own_member(config) else {
            let text = format!("this machine has no Alertmanager in {}", config.path.display());
            return Err(NotJoined::Never(text));
        };
        let observed = Observed::at(&[own.address.ip()], own.address.port());
        if observed.flags.as_ref().is_some_and(Flags::has_tls) {
            return Err(NotJoined::Never(TLS_REFUSAL.to_owned()));
        }
        if !self.allows_blocked_member && is_blocked(&observed, config, status) {
            let fix = Advice::RestoreLauncher.or(&self.deployment, RESTORE_LAUNCHER);
            return Err(NotJoined::Yet(vec![format!("{}: {BLOCKED}. {fix}", own.name)]));
        }
        let interface = &status.interface.name;
        let label = self.label.clone().or_else(|| observed.label());
        let label = label.or_else(|| fetch_label(interface));

        let reports = match fetch_cluster(interface) {
            Ok(reports) => reports,
            // An older daemon cannot query the other machines. Decide by the members' responses
            // alone.
            Err(ClientError::NotHushwire(_)) => Cluster::default(),
            Err(error) => return Err(NotJoined::Yet(vec![error.to_string()])),
        };
        let Machines { reachable, mut absent, unheard } =
            sort_machines(own, config, status, &reports, &mut self.reporters)?;

        let timeout = left.clamp(MIN_EXCHANGE_TIMEOUT, MAX_EXCHANGE_TIMEOUT);
        let answers = census::take(&reachable, label.as_deref().unwrap_or_default(), timeout);
        let (mut responders, mut missing, mut is_any_closed) = (Vec::new(), Vec::new(), false);
        for (index, (member, answer)) in reachable.iter().zip(answers).enumerate() {
            let Member { name, address } = member;
            match answer {
                Ok(Answer { listed, suspects, identity: Some(identity) }) => {
                    responders.push(Responder { machine: name.clone(), identity, listed, suspects });
                }
                Ok(_) => missing.push(format!("{name}: {address} does not acknowledge a ping")),
                Err(error) if is_refusal(&error) && index == 0 => missing.push(format!(
                    "{name}: nothing listens on {address}, so Alertmanager is stopped or listens elsewhere; run \
                     `hushwire doctor`"
                )),
                Err(error) if is_refusal(&error) => {
                    is_any_closed = true;
                    absent.push(format!("on {name}, nothing listens on {address}"));
                }
                Err(error) => missing.push(describe(member, &error, label.as_deref(), timeout)),
            }
        }
        if !missing.is_empty() {
            return Err(NotJoined::Yet(missing));
        }

        // During a migration, members suspect each other now and then. So add the members from the
        // local API, which, unlike the gossip port, lists a suspect like any live member.
        if let (Ok(api), Some(local)) = (&observed.api, responders.first_mut()) {
            local.listed.extend(api.members());
        }

        let unanswered = unanswered(&responders);
        self.out_of_reach.retain(|member| unanswered.contains(member));
        self.out_of_reach.extend(census::live(unanswered, &label.unwrap_or_default()));
        let out_of_reach = &self.out_of_reach;
        let mut missing: Vec<_> = out_of_reach
            .iter()
            .map(|(address, _)| describe_out_of_reach(*address, config, &absent))
            .collect();
        if out_of_reach.is_empty() || responders.len() > 1 {
            missing.extend(splits(&responders));
        }
        if !missing.is_empty() {
            let has_absent = !absent.is_empty();
            missing.extend(absent);
            if is_any_closed && !out_of_reach.is_empty() {
                missing.push(format!(
                    "a member that listens on one address takes {}",
                    quick_restart()
                ));
            } else if has_absent {
                missing.push(ASK_DOCTOR.to_owned());
            }
            return Err(NotJoined::Yet(missing));
        }

        let is_other = |it: &&Machine| it.public_key != status.interface.public_key;
        let witnesses = Vec::from_iter(reports.machines.iter().filter(is_other));
        let earlier = self.last_cut.take().filter(|_| !unheard.is_empty());
        self.last_cut =
            unheard.iter().find_map(|it| it.describe_cut(&witnesses, &responders, config));
        if let Some(cut) = self.last_cut.clone().or(earlier) {
            return Err(NotJoined::Yet(vec![cut, ASK_DOCTOR.to_owned()]));
        }

        // Wait for a member's previous instance to be dropped only if that member is on the
        // overlay. Elsewhere, Alertmanager 0.25 can list a dead member forever.
        let has_moved = |it: &Responder| config.is_in_overlay(it.identity.0.ip());
        if !self.allows_shared_turn
            && let Some(cause) = shared_turn(&responders, has_moved)
        {
            return Err(NotJoined::Yet(vec![cause]));
        }

        // Our own connections to the local gossip port pass even if a host firewall drops the
        // peers' connections. Only the daemon's probe detects such a firewall, and its result can
        // be newer than the reports that were checked above.
        if matches!(status.interface.gossip_port, GossipPort::Unknown | GossipPort::Dropped) {
            let text =
                format!("no connection from {interface} has reached the gossip port here yet");
            return Err(NotJoined::Yet(vec![text]));
        }

        let outside = responders.iter().filter(|it| !has_moved(it));
        Ok(Joined {
            others: responders.iter().skip(1).map(|it| it.machine.clone()).collect(),
            outside: outside.map(|it| it.machine.clone()).collect(),
            absent,
        })
    }
}

impl Unheard {
    /// Returns a failure message if another machine, or its member, has a sign of life from this
    /// unreachable machine.
    fn describe_cut(
        &self,
        witnesses: &[&Machine],
        responders: &[Responder],
        config: &Config,
    ) -> Option<String> {
        // Keep the listed members that may run on this machine. That includes all addresses outside
        // the overlay, because we cannot map those to a machine.
        let mut candidates = unanswered(responders);
        candidates.retain(|(at, _)| *at == self.member.address || !config.is_in_overlay(at.ip()));
        let listers = responders
            .iter()
            .skip(1)
            .filter(|it| candidates.iter().any(|one| it.listed.contains(one)));
        let listers = Vec::from_iter(listers.map(|it| it.machine.as_str()));

        let view_of = |name: &str| {
            let report = witnesses.iter().find(|it| it.label() == name)?.report.as_ref()?;
            report.peers.iter().find(|peer| peer.public_key == self.public_key)
        };
        let mut names = witnesses.iter().map(|it| it.label()).chain(listers.iter().copied());
        names.find_map(|name| {
            let sign = sign_of_life(view_of(name), listers.contains(&name))?;
            Some(format!("{}, but {name} {sign}", self.state))
        })
    }
}

/// Returns true if the local member listens outside the overlay, where `strict` blocks it.
fn is_blocked(observed: &Observed, config: &Config, status: &DaemonState) -> bool {
    let Some(gossip) = observed.gossip.filter(|it| !config.is_in_overlay(it.ip())) else {
        return false;
    };
    // A member that listens on all addresses is not blocked if it advertises its overlay address.
    let advertised = observed.api.as_ref().ok().and_then(Api::advertised);
    if advertised.is_some_and(|it| config.is_in_overlay(it.ip())) {
        return false;
    }
    // Consult both sources: the daemon's warning can be a moment late, and reading the firewall
    // rules needs CAP_NET_ADMIN.
    status.warnings.iter().any(|warning| warning.kind == Kind::Outside(Outside::CutOff))
        || is_covered_by_strict(gossip, config)
}

/// Returns the member of this machine, if it has one.
pub(crate) fn own_member(config: &Config) -> Option<Member> {
    let ip = config.own_address().filter(|_| config.interface.has_alertmanager)?;
    Some(Member {
        name: config.interface.machine.as_deref().unwrap_or("this machine").to_owned(),
        address: SocketAddr::new(ip, config.gossip_port()),
    })
}

/// Returns why the members that answer on the overlay are not one cluster. A member that does not
/// answer is ignored.
///
/// `members` must begin with this machine's member. Call this in that member's network namespace.
pub(crate) fn find_splits(members: &[Member], label: &str) -> Splits {
    let timeout = MIN_EXCHANGE_TIMEOUT;
    let answers = census::take(members, label, timeout);
    let running = answers.iter().filter(|it| !matches!(it, Err(Error::Connect(_)))).count();
    let has_tls = matches!(answers.first(), Some(Err(Error::Tls)));
    let (mut responders, mut found, mut own_problem) = (Vec::new(), Vec::new(), None);

    for (index, (member, answer)) in members.iter().zip(answers).enumerate() {
        let Member { name, address } = member;
        match answer {
            Ok(Answer { listed, suspects, identity: Some(identity) }) => {
                responders.push(Responder { machine: name.clone(), identity, listed, suspects });
            }
            Ok(_) => found.push(format!("{name}: {address} does not acknowledge a ping")),
            Err(error) if index == 0 => {
                own_problem = Some(describe(member, &error, Some(label), timeout))
            }
            // The local member uses TLS, so errors from the others are expected: we have no
            // certificate to query them with.
            Err(_) if has_tls => {}
            // A member with a different label, or with TLS, cannot be in the local member's
            // cluster.
            Err(error @ (Error::Closed | Error::Tls)) => {
                found.push(describe(member, &error, Some(label), timeout));
            }
            Err(_) => {}
        }
    }

    match own_problem {
        Some(problem) if !responders.is_empty() => found.push(problem),
        None if responders.len() > 1 => found.extend(splits(&responders)),
        _ => {}
    }
    Splits { causes: found, running }
}

/// Sorts the machines by the state of their tunnels.
///
/// A machine from which nothing has arrived may be off, and counts as absent. Any other broken
/// tunnel is a failure.
fn sort_machines(
    own: Member,
    config: &Config,
    status: &DaemonState,
    reports: &Cluster,
    reporters: &mut Reporters,
) -> Result<Machines, NotJoined> {
    let report_of = |key: &str| reports.machines.iter().find(|it| it.public_key == key);
    let mut machines = Machines { reachable: vec![own], ..Machines::default() };
    let mut running: Vec<&Machine> = Vec::from_iter(report_of(&status.interface.public_key));
    let (mut missing, mut awaited) = (Vec::new(), Vec::new());

    for peer in config.peers.iter().filter(|peer| peer.has_alertmanager) {
        let Some(ip) = config.address_of(peer) else { continue };
        let (name, address) = (peer.label(), (ip, config.gossip_port()).into());
        let is_same = |it: &&PeerStatus| it.public_key.parse().is_ok_and(|key| peer.has_key(&key));
        let Some(tunnel) = status.peers.iter().find(is_same) else {
            missing.push(not_loaded(&name));
            continue;
        };

        let machine = report_of(&tunnel.public_key);
        let report = machine.and_then(|machine| machine.report.as_ref());
        if report.is_some_and(|report| !report.attached) {
            // Count the member as absent: a machine has no interface while its container is
            // stopped.
            machines.absent.push(format!("the overlay interface is not up on {name}"));
        } else if tunnel.up {
            if reporters.awaits(&tunnel.public_key, report.is_some()) {
                awaited.push(not_reported(&name));
            }
            machines.reachable.push(Member { name, address });
            running.extend(machine);
        } else if report.is_some() || tunnel.is_connecting(status.time) {
            missing.push(format!("{name} is {}", status.describe(tunnel)));
        } else {
            let state = format!("the tunnel to {name} is {}", status.describe(tunnel));
            machines.absent.push(state.clone());
            let public_key = tunnel.public_key.clone();
            machines.unheard.push(Unheard { member: Member { name, address }, public_key, state });
        }
    }

    let pairs = connectivity::pairs(&running);
    missing.extend(pairs.broken);
    let needs_reports = !pairs.unknown.is_empty() || !machines.unheard.is_empty();
    if needs_reports && !awaited.is_empty() {
        missing.extend(machines.unheard.iter().map(|it| it.state.clone()).chain(awaited));
    }
    if missing.is_empty() {
        return Ok(machines);
    }
    missing.push(ASK_DOCTOR.to_owned());
    Err(NotJoined::Yet(missing))
}

fn is_refusal(error: &Error) -> bool {
    matches!(error, Error::Connect(error) if error.kind() == ErrorKind::ConnectionRefused)
}

/// Returns the listed members that have not answered on the overlay.
fn unanswered(responders: &[Responder]) -> BTreeSet<&Identity> {
    let listed = responders.iter().flat_map(|responder| &responder.listed);
    listed.filter(|member| responders.iter().all(|it| it.identity != **member)).collect()
}

fn describe_out_of_reach(address: SocketAddr, config: &Config, absent: &[String]) -> String {
    if absent.is_empty() {
        let path = config.path.display();
        format!("the live member {address} is on no machine of {path}: add its machine, or stop it")
    } else if address.port() != config.gossip_port() {
        format!("the live member {address} has another gossip port than the overlay")
    } else {
        format!("the live member {address} does not answer on the overlay")
    }
}

/// Returns why the responders are not one cluster of several members. The first one is the local
/// member.
fn splits(responders: &[Responder]) -> Vec<String> {
    let Some((local, others)) = responders.split_first() else { return Vec::new() };
    let alone = |member: &Responder| format!("{}'s Alertmanager runs alone", member.machine);
    if local.listed.len() == 1 {
        return vec![alone(local)];
    }
    if others.is_empty() {
        return vec!["no other member answers on the overlay".to_owned()];
    }

    let mut splits = Vec::new();
    for other in others {
        if other.listed.len() == 1 {
            splits.push(alone(other));
        } else if !knows(local, other, responders) || !knows(other, local, responders) {
            splits
                .push(format!("{} and {} are in separate clusters", local.machine, other.machine));
        }
    }
    splits
}

/// Describes two members that have the same position in the notification order, and so would both
/// notify. This happens if only one of them still lists the previous instance of a restarted
/// member.
fn shared_turn(members: &[Responder], has_moved: impl Fn(&Responder) -> bool) -> Option<String> {
    let successor = |of: &Identity| {
        members.iter().find(|it| has_moved(it) && it.identity.0 == of.0 && it.identity != *of)
    };
    for one in members {
        for other in members.iter().filter(|it| it.ahead().count() == one.ahead().count()) {
            let mut extra = one.ahead().filter(|member| other.ahead().all(|it| it != *member));
            if let Some(restarted) = extra.find_map(successor) {
                return Some(format!(
                    "{} still lists the previous instance of {}, and notifies together with {} until that is dropped",
                    one.machine, restarted.machine, other.machine
                ));
            }
        }
    }
    None
}

/// Returns true if one member lists another, directly or through the members that it lists.
fn knows(from: &Responder, to: &Responder, all: &[Responder]) -> bool {
    let mut known = BTreeSet::from([&from.identity]);
    // One round per member is enough: each round adds a member until the set is complete.
    for _ in all {
        for member in all {
            if known.contains(&member.identity) {
                known.extend(&member.listed);
            }
        }
    }
    known.contains(&to.identity)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity(number: u8) -> Identity {
        (([192, 0, 2, number], 9094).into(), vec![number])
    }

    /// Returns machine1, machine2 and so on, which list themselves and these others.
    fn responders(lists: &[&[u8]]) -> Vec<Responder> {
        let responder = |(number, others): (u8, &&[u8])| Responder {
            machine: format!("machine{number}"),
            identity: identity(number),
            listed: others.iter().copied().chain([number]).map(identity).collect(),
            suspects: Alive::new(),
        };
        (1..).zip(lists).map(responder).collect()
    }

    #[test]
    fn suspect_that_a_third_member_lists_is_no_split() {
        assert_eq!(splits(&responders(&[&[2], &[1, 3], &[2]])), [""; 0]);
    }

    #[test]
    fn each_kind_of_split_is_named() {
        let splits = |lists| splits(&responders(lists));
        assert_eq!(splits(&[&[], &[1]]), ["machine1's Alertmanager runs alone"]);
        assert_eq!(splits(&[&[2, 3], &[1], &[]]), ["machine3's Alertmanager runs alone"]);
        assert_eq!(splits(&[&[9]]), ["no other member answers on the overlay"]);
        assert_eq!(
            splits(&[&[2, 3], &[1], &[9]]),
            ["machine1 and machine3 are in separate clusters"]
        );
    }

    #[test]
    fn previous_instance_matters_only_if_two_members_share_a_turn() {
        let is_shared = |name: &[u8], listers: usize| {
            let mut responders = responders(&[&[2], &[1]]);
            for responder in &mut responders[..listers] {
                responder.listed.insert((identity(2).0, name.to_vec()));
            }
            shared_turn(&responders, |_| true).is_some()
        };
        assert!(is_shared(&[0], 1));
        assert!(!is_shared(&[0], 2), "both wait for it");
        assert!(!is_shared(&[1, 0], 1), "neither waits for it");
    }

    #[test]
    fn previous_instance_of_any_member_counts_while_it_is_a_suspect() {
        for restarted in 1..=3 {
            let mut responders = responders(&[&[2, 3], &[1, 3], &[1, 2]]);
            let previous = (identity(restarted).0, vec![0]);
            responders[0].listed.insert(previous.clone());
            responders[1].suspects.insert(previous.clone());
            let cause = shared_turn(&responders, |_| true).unwrap();
            assert!(cause.starts_with("machine2 ") && cause.contains("with machine3"), "{cause}");

            responders[2].suspects.insert(previous);
            assert_eq!(shared_turn(&responders, |_| true), None);
        }
    }

    #[test]
    fn former_name_at_the_address_of_a_responder_has_not_answered() {
        let mut responders = responders(&[&[2, 3], &[1]]);
        let former = (identity(2).0, b"former".to_vec());
        responders[0].listed.insert(former.clone());
        assert_eq!(Vec::from_iter(unanswered(&responders)), [&former, &identity(3)]);
    }
}
