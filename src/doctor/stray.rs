//! Finds members of the cluster outside the overlay, to which the others send plaintext, and checks
//! `strict`.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use super::facts::Facts;
use super::finding::Check;
use crate::alertmanager::census::{self, Answer, Identity};
use crate::alertmanager::memberlist::{self, Alive, Member};
use crate::alertmanager::observe::observed;
use crate::alertmanager::observe::sockets::Sockets;
use crate::cause::{Cause, Context};
use crate::config::DEFAULT_GOSSIP_PORT;
use crate::config::model::Config;
use crate::container::overlay_netns::OverlayNetns;
use crate::control::uapi::fetch_label;
use crate::deployment::{Advice, Machine};
use crate::health::status::{PeerStatus, Status};
use crate::overlay::{self, Users};
use crate::process::{LastKnownGood, Removed};
use crate::sys::{accounts, parallel};

const TIMEOUT: Duration = Duration::from_secs(1);

/// A member outside the overlay.
pub(super) struct Stray {
    pub(super) address: SocketAddr,
    /// The name of its machine, if that is known.
    machine: Option<String>,
    state: State,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Live,
    /// The member is live, and gossips over TLS.
    Tls,
    /// The member lists only itself.
    Alone,
    /// The member is still listed, but answers at no address.
    Gone,
    /// The member does not answer on the overlay, and `strict` forbids querying it outside.
    Unknown,
}

impl Stray {
    /// Returns false if the member is gone, and only its entry in a member list remains.
    pub(super) fn may_be_live(&self) -> bool {
        self.state != State::Gone
    }

    /// Returns true if TLS protects its gossip, or a local proxy may.
    pub(super) fn may_be_encrypted(&self) -> bool {
        self.state == State::Tls || self.is_proxied()
    }

    fn is_proxied(&self) -> bool {
        self.address.ip().is_loopback()
    }

    /// Returns the name of its machine, else its address.
    pub(super) fn label(&self) -> String {
        self.machine.clone().unwrap_or_else(|| self.address.to_string())
    }
}

/// The local Alertmanager's view of its cluster.
#[derive(Default)]
pub(super) struct LocalView {
    pub(super) listed: Alive,
    pub(super) advertised: Option<SocketAddr>,
    pub(super) label: Option<String>,
}

/// The member lists of the local Alertmanager, and of those that answer on the overlay.
struct Survey {
    local: LocalView,
    label: String,
    /// The peers' members that answer on the overlay, although the local member does not list them
    /// at that address.
    responders: Vec<Responder>,
}

struct Responder {
    machine: String,
    answer: Answer,
}

/// Returns the members outside the overlay.
pub(super) fn find(
    facts: &Facts,
    status: &Status,
    netns: &OverlayNetns,
    local: LocalView,
) -> Vec<Stray> {
    let Some(config) = &facts.config else { return Vec::new() };
    let survey = Survey::take(facts, reachable_members(facts, config, status), netns, local);
    let mut addresses = observed::strays(config, survey.lists());

    // Ignore the addresses of removed machines: the firewall blocks them, so they get no plaintext.
    let removed = Removed::listed(&LastKnownGood::of(&config.path, facts.kept.parent()));
    addresses.retain(|it| !removed.contains(&it.ip().into()));

    parallel::map(addresses, |address| {
        if let Some(Responder { machine, answer }) = survey.responder_at(address) {
            let state = if answer.listed.len() == 1 { State::Alone } else { State::Live };
            return Stray { address, machine: Some(machine.clone()), state };
        }
        if Some(address) == survey.local.advertised {
            let machine = config.interface.machine.clone();
            return Stray { address, machine, state: State::Live };
        }

        let has_ip = |peer: &&PeerStatus| peer.endpoint.is_some_and(|it| it.ip() == address.ip());
        let machine = status.peers.iter().find(has_ip).map(|peer| peer.label().to_owned());
        Stray { address, machine, state: survey.probe(address, config, netns) }
    })
}

impl Survey {
    /// Queries the `members` that the local Alertmanager does not list.
    ///
    /// A stray member still answers on its overlay address, also when `strict` keeps it out of the
    /// local list.
    fn take(
        facts: &Facts,
        mut members: Vec<Member>,
        netns: &OverlayNetns,
        mut local: LocalView,
    ) -> Self {
        // Do not count the local member as a stray if it is alone, because it sends no gossip.
        if local.listed.len() == 1 {
            local.listed.clear();
        }
        members.retain(|member| local.listed.iter().all(|(at, _)| *at != member.address));

        // Prefer the label from the local flags. The daemon learns the label only from gossip in
        // the tunnel, and there is none before the first member moves.
        let label = local.label.take().or_else(|| fetch_label(&facts.interface));
        let label = label.unwrap_or_default();
        // Another check reports that the namespace cannot be entered.
        let answers = netns.inside(|| census::take(&members, &label, TIMEOUT)).unwrap_or_default();

        let mut responders = Vec::new();
        for (member, answer) in members.into_iter().zip(answers) {
            // Skip a member that does not answer. Another check reports it as missing from the
            // local list.
            if let Ok(answer) = answer {
                responders.push(Responder { machine: member.name, answer });
            }
        }
        Self { local, label, responders }
    }

    fn lists(&self) -> impl Iterator<Item = &Alive> {
        self.responders.iter().map(|it| &it.answer.listed).chain([&self.local.listed])
    }

    /// Returns the responder that advertises an address.
    fn responder_at(&self, address: SocketAddr) -> Option<&Responder> {
        let is_there = |(advertised, _): &Identity| *advertised == address;
        self.responders.iter().find(|it| it.answer.identity.as_ref().is_some_and(is_there))
    }

    /// Pings a listed member outside the overlay.
    fn probe(&self, address: SocketAddr, config: &Config, netns: &OverlayNetns) -> State {
        if config.is_strict() {
            return State::Unknown;
        }

        let names: BTreeSet<_> = self.lists().flatten().filter(|(at, _)| *at == address).collect();
        let state = || {
            if !census::live(names, &self.label).is_empty() {
                State::Live
            } else if memberlist::speaks_tls(address) {
                State::Tls
            } else {
                State::Gone
            }
        };
        netns.inside(state).unwrap_or(State::Unknown)
    }
}

/// Returns the members of the healthy peers with which the filter allows gossip.
fn reachable_members(facts: &Facts, config: &Config, status: &Status) -> Vec<Member> {
    let mut members = Vec::new();
    for peer in status.peers.iter().filter(|peer| peer.up && peer.trouble.is_none()) {
        if let Some((_, block)) = facts.configured(peer)
            && block.has_alertmanager
            && config
                .rules_for(block)
                .is_none_or(|rules| config.gossip_refused_by(rules).is_empty())
            && let Some(ip) = config.address_of(block)
        {
            let address = SocketAddr::new(ip, config.gossip_port());
            members.push(Member { name: peer.label().to_owned(), address });
        }
    }
    members
}

/// Returns the failure for a member outside the overlay.
pub(super) fn failure(facts: &Facts, netns: &OverlayNetns, stray: &Stray) -> Check {
    let Stray { address, machine, state } = stray;
    let effect = match (state, installed(facts, netns)) {
        (State::Alone, _) => "it runs alone, and notifies on its own",
        (State::Tls, _) => "only TLS protects its gossip",
        (State::Gone, _) => "it no longer answers, and delays notifications while it is listed",
        _ if stray.is_proxied() => "it gossips through a proxy, which it needs until it has moved",
        (_, Err(_)) => "its gossip is unencrypted unless a firewall blocks it",
        (_, Ok(None)) => "members that list it send it silences in plaintext",
        (_, Ok(Some(users))) => effect_of_strict(facts, netns, &users, *address),
    };
    let detail = machine.as_ref().map_or(address.to_string(), |name| format!("{address} ({name})"));
    let context =
        Context { machine: machine.as_deref().unwrap_or("its machine"), peer: "", detail: &detail };

    // A dead member can stay listed forever. Alertmanager 0.25 never suspects it if the firewall
    // refuses the probes, and tells each new member about it.
    let if_gone = "it has been gone for minutes, stop all members but one, restart that one, and start the others";
    let words = Advice::AddLauncher.words(&facts.deployment, Machine::Other);
    let fix = match (state, words) {
        (State::Gone, _) => format!("wait until Alertmanager drops it. If {if_gone}"),
        (State::Unknown, None) => format!("{}. If {if_gone}", Cause::StrayMember.fix(context)),
        // The words can end in a line to copy.
        (State::Unknown, Some(words)) => format!("{words}\nIf {if_gone}"),
        (State::Live | State::Tls | State::Alone, words) => {
            words.unwrap_or_else(|| Cause::StrayMember.fix(context))
        }
    };
    let message = format!("{}: {effect}", Cause::StrayMember.message(context));
    Check::diagnosed(Cause::StrayMember, message, fix).keep_fix()
}

/// Returns what the installed rules do to the gossip between this machine's Alertmanager and a
/// member outside.
fn effect_of_strict(
    facts: &Facts,
    netns: &OverlayNetns,
    users: &Users,
    address: SocketAddr,
) -> &'static str {
    let port = gossip_port(facts);
    // If the sockets cannot be listed, the last case below applies, which claims nothing about this
    // machine.
    let sockets = netns.inside(|| Sockets::list(port)).and_then(|it| it).unwrap_or_default();
    let is_overlay = |ip| facts.config.as_ref().is_some_and(|config| config.is_in_overlay(ip));
    let mut local = sockets.tcp.iter().filter(|socket| {
        let bound = socket.address;
        bound.port() == port && (bound.ip().is_unspecified() || is_overlay(bound.ip()))
    });

    match local.next() {
        _ if address.port() != port => {
            "strict does not cover its port, so members that list it send it silences in plaintext"
        }
        Some(local) if users.contains(local.uid) => {
            "strict blocks gossip with it on this machine, which can cause duplicate notifications"
        }
        Some(_) => {
            "strict does not name Alertmanager's user, so this machine sends it silences in plaintext"
        }
        None => "its gossip is unencrypted unless strict on its machine blocks it",
    }
}

fn gossip_port(facts: &Facts) -> u16 {
    facts.config.as_ref().map_or(DEFAULT_GOSSIP_PORT, Config::gossip_port)
}

/// Returns the users that `strict` covers in the installed firewall table, which may differ from
/// the file.
fn installed(facts: &Facts, netns: &OverlayNetns) -> io::Result<Option<Users>> {
    let interface = &facts.interface;
    netns.inside(|| overlay::installed_strict(interface))?
}

/// Proposes turning `strict` on. If it is on, fails unless it covers the user of the Alertmanager
/// that listens on `own`.
pub(super) fn check_strict(
    facts: &Facts,
    config: &Config,
    netns: &OverlayNetns,
    own: SocketAddr,
) -> Option<Check> {
    // Without the privileges to read the sockets and the rules, there is nothing to propose.
    let sockets = netns.inside(|| Sockets::list(own.port())).ok()?.ok()?;
    let uid = sockets.accepting(own).next()?.uid;
    let value = match netns {
        _ if facts.deployment.is_sidecar() => "true".to_owned(),
        OverlayNetns::Own => format!("{:?}", accounts::name(uid)),
        // Propose the uid rather than `true`. All machines share the file, and where Alertmanager
        // runs on the host, `true` would cover other programs too.
        _ => uid.to_string(),
    };

    match installed(facts, netns).ok()? {
        None if config.filter.is_some() => {
            let when =
                if all_accept_strict(facts) { "" } else { " once all machines run 0.4 or later" };
            Some(Check::passed("no live member is outside the overlay").with_fix(format!(
                "to block plaintext gossip from now on, add this below [filter] in your copy of the file{when}, \
                 and roll it out:\nstrict = {value}"
            )))
        }
        Some(users) if !users.contains(uid) => {
            Some(Check::failed_here(Cause::UnconfinedUser, &value))
        }
        _ => None,
    }
}

/// Returns true if every machine reports a version that accepts `strict`. Versions before 0.3 send
/// no report.
fn all_accept_strict(facts: &Facts) -> bool {
    facts.cluster.as_ref().is_some_and(|cluster| {
        let mut reports = cluster.machines.iter().map(|machine| machine.report.as_ref());
        reports.all(|report| report.is_some_and(|it| !it.version.starts_with("0.3.")))
    })
}
