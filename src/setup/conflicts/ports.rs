//! Finds the programs that have the tunnel's ports, or the member's gossip port. Whoever binds a
//! port first at the next boot keeps the other program from starting.
//!
//! The tunnel's ports are tested by binding them. Those sockets are closed again at once.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;

use super::{Conflict, Proposal, Subject, host};
use crate::alertmanager::find_member;
use crate::alertmanager::observe::discover::Process;
use crate::alertmanager::observe::listeners::{self, Listener};
use crate::alertmanager::observe::sockets::Sockets;
use crate::control::metrics;
use crate::daemon::{without_metrics, without_tcp};
use crate::health::status::Status;
use crate::health::warning::{Kind, Warning};
use crate::setup::port_holder::PortHolder;
use crate::setup::unit::Unit;
use crate::sys::tcp;
use crate::sys::udp::Udp;

pub(super) fn udp(proposal: &Proposal<'_>) -> Option<Conflict> {
    let port = proposal.config.interface.listen_port;
    if proposal.daemon.is_some_and(|status| status.interface.listen_port == port) {
        return None;
    }
    let error = Udp::bind(port, 0).err().filter(is_in_use)?;

    if !proposal.is_new(|in_service| !in_service.has_udp_port(proposal.config)) {
        let warning = Conflict::warning(Subject::UdpPort, Warning::other(error.to_string()));
        return (!host::is_held_by_systemd(proposal)).then_some(warning);
    }
    let mut sockets = listeners::all().into_iter();
    let owner = sockets.find_map(|socket| {
        socket.process.filter(|_| !socket.is_tcp && socket.address.port() == port)
    });
    let owner = match owner {
        Some(process) if is_starting_service(process, proposal) => return None,
        Some(process) => describe(process),
        None => "the kernel's WireGuard (see `wg show`), or a process of another user".to_owned(),
    };
    Some(Conflict::error(
        Subject::UdpPort,
        format!("UDP port {port} is already in use by {owner}"),
        "change the port in this machine's endpoint, and in listen_port if that is set",
    ))
}

/// Returns the conflicts of the metrics' port, and of the ports of the TCP fallback.
pub(super) fn tcp(proposal: &Proposal<'_>) -> Vec<Conflict> {
    let config = proposal.config;
    let metrics = config.metrics.and_then(|address| {
        let error = metrics::listen(address, None).err().filter(is_in_use)?;
        tcp_port(proposal, address.port(), without_metrics(&error), "change listen in [metrics]")
    });
    let fallback = config.interface.tcp_ports.iter().filter_map(|&port| {
        let error = tcp::listen(port, 0).err().filter(is_in_use)?;
        let fix = "change the port in this machine's tcp: endpoint";
        tcp_port(proposal, port, without_tcp(&error), fix)
    });
    metrics.into_iter().chain(fallback).collect()
}

/// Returns the conflict of a TCP port that cannot be bound, unless hushwire itself has it. `effect`
/// says what a start does without the port.
fn tcp_port(proposal: &Proposal<'_>, port: u16, effect: String, fix: &str) -> Option<Conflict> {
    let warning = Conflict::warning(Subject::TcpPort, Warning::new(Kind::TcpPort(port), effect));
    let has_port = |listener: &Listener| listener.is_tcp && listener.address.port() == port;
    // An outgoing connection has the port only by chance, and needs no particular one.
    let Some(listener) = listeners::all().into_iter().find(has_port) else { return Some(warning) };

    let is_new =
        proposal.is_new_on_host(|in_service| !in_service.has_tcp_port(proposal.config, port));
    let is_own = |daemon: &Status| match listener.process {
        Some(owner) => [daemon.pid, daemon.worker_pid].contains(&owner.pid),
        // Without CAP_SYS_PTRACE, as in a container, we cannot see the port's owner. Rely on the
        // daemon, which warns of a port that it could not bind.
        None => {
            !is_new && daemon.warnings.iter().all(|warning| warning.kind != Kind::TcpPort(port))
        }
    };
    if proposal.daemon.is_some_and(is_own) {
        return None;
    }
    if !is_new || listener.process.is_some_and(|owner| is_starting_service(owner, proposal)) {
        return Some(warning);
    }

    let owner = listener.process.map_or("a process of another user".to_owned(), describe);
    let problem = format!("TCP port {port} is already in use by {owner}");
    Some(Conflict { kind: Kind::TcpPort(port), ..Conflict::error(Subject::TcpPort, problem, fix) })
}

/// Returns the program that listens on the gossip port of all addresses, unless it may be the
/// member, or may forward to it.
pub(super) fn gossip(proposal: &Proposal<'_>) -> Option<Conflict> {
    let config = proposal.config;
    let own = config.own_gossip().filter(|_| config.interface.has_alertmanager)?;
    let port = own.port();
    // The list of sockets is cheap, unlike the search for their owners.
    let Sockets { tcp, udp } = Sockets::list(port).ok()?;
    let is_wildcard =
        |address: &SocketAddr| address.ip().is_unspecified() && address.port() == port;
    if config.interface.netns.is_some()
        || !tcp.iter().chain(&udp).any(|socket| is_wildcard(&socket.address))
    {
        return None;
    }

    // A container with its own network does not need the port of this namespace.
    let (here, elsewhere): (Vec<_>, Vec<_>) =
        find_member::processes().into_iter().partition(Process::is_in_this_namespace);
    if here.is_empty() && (proposal.expects_container || !elsewhere.is_empty()) {
        return None;
    }

    let mut listeners = listeners::all();
    listeners.retain(|listener| is_wildcard(&listener.address));
    let holder = PortHolder::find(&listeners, own, |process| {
        if find_member::is_proxy(process) {
            !here.is_empty()
        } else if find_member::is_forwarder(process) {
            !elsewhere.is_empty()
        } else {
            process.may_gossip() || find_member::may_be_member(process, &listeners, port)
        }
    })?;
    let is_error = proposal.is_new_on_host(|in_service| !in_service.has_gossip_port(port));
    Some(Conflict {
        is_error,
        ..Conflict::error(Subject::GossipPort, holder.message(), holder.fix())
    })
}

fn is_in_use(error: &io::Error) -> bool {
    error.kind() == ErrorKind::AddrInUse
}

/// Returns true if a port's owner is hushwire's own service, whose first start keeps failing for
/// another reason. systemd holds the port meanwhile.
fn is_starting_service(owner: Process, proposal: &Proposal<'_>) -> bool {
    // A service that keeps failing spends its delay between two attempts in `ExecStopPost=`.
    let is_starting = || {
        let state = Unit::find(proposal.service_path).map(|unit| unit.active_state());
        matches!(state.as_deref(), Some("activating" | "deactivating"))
    };
    // Until its exec, systemd's child is called "(hushwire)".
    (owner.pid == 1 || owner.name().trim_matches(['(', ')']) == "hushwire") && is_starting()
}

fn describe(owner: Process) -> String {
    format!("{} (process {})", owner.name(), owner.pid)
}
