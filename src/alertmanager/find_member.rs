//! Finds the process of this machine's member. Nothing in this file sends a request.
//!
//! The question has several answers on purpose: a warning may rest on a guess, but a restart may
//! not. Don't merge them. The last three are listed here, but live beside what they need.
//!
//! ```text
//! finder             sees                                        why
//!
//! processes          each Alertmanager in this network           it needs no configuration, and
//!                    namespace or in its containers, also a      judges nothing
//!                    renamed one
//!
//! candidates         those of processes that may have to move,   strict would split a live cluster
//!                    guesses last; none if one is on the         that we miss, so a guess counts
//!                    overlay
//!
//! member             the one on the overlay, or else the only    a report about a neighbour would
//!                    candidate, unless that is a guess           mislead
//!
//! possible_members   those of alertmanagers in this namespace;   advice about a unit must not be
//!                    with a unit attached, no container that     about another team's container
//!                    lacks the launcher
//!
//! may_be_member      whether a socket's owner is the member, a   the member must not be blamed for
//!                    proxy for it, or another program that       holding its own port
//!                    gossips
//!
//! only_alertmanager  the only one of processes; several are an   automation acts on the answer, so
//! (target.rs)        error                                       it cannot be a guess
//!
//! Observed::at       the owner of the gossip socket at an        a sidecar sees no process, but it
//! (observed.rs)      address, or only the socket if that         does see the socket
//!                    process is hidden
//!
//! alertmanagers      each process with Alertmanager's name or    a list of suggestions should omit
//! (discover.rs)      the launcher's mark, in any namespace       nothing
//! ```
//!
//! Where the operator has named a unit or a container, `Service` and `AlertmanagerContainer` look
//! inside that one instead.

use std::iter::successors;

use super::flags::{ADVERTISE, parse_address};
use super::launch_mode::LaunchMode;
use super::membership;
use super::observe::discover::{self, Process};
use super::observe::listeners::Listener;
use super::observe::observed;
use super::systemd::record;
use crate::config::model::Config;
use crate::overlay;

/// Name prefixes of the proxies that may carry gossip between machines. Docker's own port
/// forwarding does not count as a proxy.
const PROXIES: [&str; 7] =
    ["haproxy", "socat", "stunnel", "ghostunnel", "nginx", "envoy", "traefik"];
/// The programs that hold the published ports of containers.
const PORT_PUBLISHERS: [&str; 4] = ["docker-proxy", "dockerd", "conmon", "rootlessport"];

/// An Alertmanager outside the overlay that may be this machine's member.
pub(crate) struct Candidate {
    pub(crate) process: Process,
    /// True for an Alertmanager in a container that we only guess, from its flags, to be this
    /// machine's member.
    pub(crate) is_guess: bool,
}

/// Returns the Alertmanagers of this network namespace, and those in its containers.
pub(crate) fn processes() -> Vec<Process> {
    // Find the runtime that has started a container. If the runtime is in another network
    // namespace, the container belongs to a guest system, such as under LXC.
    let runtime = |process: &Process| {
        let container = Some(process.container()?);
        successors(process.parent(), Process::parent).find(|parent| parent.container() != container)
    };
    let is_local = |process: &Process| {
        process.is_in_this_namespace()
            || runtime(process).is_some_and(|runtime| runtime.is_in_this_namespace())
    };
    let local = discover::processes().filter(Process::may_gossip).filter(is_local);
    // Accept a process without Alertmanager's name only if it owns a gossip port. The listen flag
    // alone does not tell a renamed binary from the script that starts it.
    local
        .filter(|process| process.is_alertmanager() || observed::owns_gossip_port(*process))
        .collect()
}

/// Returns the Alertmanagers in the containers of a rootless Docker, which [`processes`] omits.
///
/// Their runtime has its own user and network namespaces, as a guest system has. Unlike a guest's,
/// it stays in this PID namespace.
pub(crate) fn in_rootless_containers() -> Vec<Process> {
    let is_runtime = |process: Process| process.is_in_other_userns() && process.is_in_this_pidns();
    let has_runtime =
        |process: &Process| successors(process.parent(), Process::parent).any(is_runtime);
    discover::alertmanagers().filter(has_runtime).collect()
}

/// Returns the Alertmanagers of this network namespace. If any unit is attached, that unit runs the
/// member, so containers without the launcher are omitted.
pub(crate) fn possible_members() -> Vec<Process> {
    let mut here: Vec<_> =
        discover::alertmanagers().filter(Process::is_in_this_namespace).collect();
    if record::is_any_attached() {
        here.retain(|process| !process.may_be_neighbour());
    }
    here
}

/// Returns the process of this machine's member, on the overlay or not; `None` if no process is
/// clearly the member. This sends no request.
pub(crate) fn member(config: &Config) -> Option<Process> {
    let on_overlay = processes().into_iter().find(|process| is_on_overlay(*process, config));
    on_overlay.or_else(|| match &candidates(config)[..] {
        [only] if !only.is_guess => Some(only.process),
        _ => None,
    })
}

/// Returns the Alertmanagers that may be this machine's member, with the guesses last. This sends
/// no request to any of them.
pub(crate) fn candidates(config: &Config) -> Vec<Candidate> {
    let processes = processes();
    if processes.iter().any(|process| is_on_overlay(*process, config)) {
        return Vec::new();
    }
    if let Some(&process) =
        processes.iter().find(|process| has_overlay_interface(**process, config))
    {
        return vec![Candidate { process, is_guess: false }];
    }

    let attached = record::attached_with(&config.path);
    let mut candidates = Vec::new();
    for process in processes {
        let is_here = process.is_in_this_namespace();
        let has_gossip_port =
            is_here && process.flags().gossip_port() == Some(config.gossip_port());
        let may_be_member = if attached.is_empty() {
            is_here || advertises_published_port(process, config)
        } else {
            has_gossip_port || process.unit().is_some_and(|unit| attached.contains(&unit))
        };
        if may_be_member {
            let is_guess = !has_gossip_port && process.other_container().is_some();
            candidates.push(Candidate { process, is_guess });
        }
    }
    candidates.sort_by_key(|candidate| candidate.is_guess);
    candidates
}

/// Returns true if a process with a socket on `port` may be the member, or may forward traffic to
/// the member.
///
/// This is for a caller that does not know which process is the member.
pub(crate) fn may_be_member(process: Process, listeners: &[Listener], port: u16) -> bool {
    let others: Vec<_> =
        possible_members().into_iter().filter(|member| *member != process).collect();
    if process.may_gossip() {
        // If the launcher runs another Alertmanager without a cluster, that Alertmanager is the
        // member, and this process has taken its port.
        let is_alone = |member: &Process| member.launch_mode() == Some(LaunchMode::Alone);
        return process.launch_mode().is_some() || !others.iter().any(is_alone);
    }
    if is_forwarder(process) {
        return others.is_empty() && !processes().is_empty();
    }

    // Without any Alertmanager, the member may be another program, such as Grafana. It counts only
    // if it listens on the gossip port by both TCP and UDP.
    let own = || listeners.iter().filter(|listener| listener.process == Some(process));
    let has =
        |is_tcp| own().any(|listener| listener.address.port() == port && listener.is_tcp == is_tcp);
    others.is_empty() && has(true) && has(false)
}

/// Returns true if a process is a proxy, or publishes a container's port.
pub(crate) fn is_forwarder(process: Process) -> bool {
    is_proxy(process) || PORT_PUBLISHERS.contains(&process.name().as_str())
}

/// Returns true if a process is one of the known [`PROXIES`].
pub(crate) fn is_proxy(process: Process) -> bool {
    let name = process.name();
    PROXIES.iter().any(|proxy| name.starts_with(proxy))
}

/// Returns true if the overlay interface has been moved into the container of a process.
fn has_overlay_interface(process: Process, config: &Config) -> bool {
    if process.is_in_this_namespace() {
        return false;
    }
    let addresses = process.in_its_netns(|| {
        overlay::addresses_of_others(|_, group| {
            !overlay::is_hushwires(&config.interface.name, group)
        })
    });
    addresses.is_some_and(|addresses| !addresses.is_empty())
}

/// Returns true if a container advertises the gossip port at an address that is not its own, such
/// as the host's. That suggests a cluster with members on other machines.
fn advertises_published_port(process: Process, config: &Config) -> bool {
    let Some(address) = process.flags().value(ADVERTISE).and_then(|text| parse_address(&text))
    else {
        return false;
    };
    address.port() == config.gossip_port()
        && process.in_its_netns(|| membership::is_assigned(address)) == Some(false)
}

pub(crate) fn is_on_overlay(process: Process, config: &Config) -> bool {
    process.flags().listen_address().is_some_and(|address| config.is_in_overlay(address.ip()))
}
