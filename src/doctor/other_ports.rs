//! Checks the clusters on the gossip ports after the first, such as Grafana's. Not every machine
//! needs a member in those clusters.

use std::io::ErrorKind;
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use super::facts::Facts;
use super::finding::{Check, Subject, THIS_MACHINE};
use super::parallel;
use super::peers::PeerResult;
use crate::alertmanager::memberlist::{self, Error};
use crate::alertmanager::observe::listeners;
use crate::cause::{Cause, Context};
use crate::container::overlay_netns::OverlayNetns;

const TIMEOUT: Duration = Duration::from_secs(1);

/// Returns a check for each further port that has a member on this machine.
pub(super) fn check(facts: &Facts, netns: &OverlayNetns, healthy: &[PeerResult<'_>]) -> Vec<Check> {
    let Some(config) = &facts.config else { return Vec::new() };
    let (Some(ip), [_, ports @ ..]) = (config.own_address(), &config.gossip.ports[..]) else {
        return Vec::new();
    };

    let mut checks = Vec::new();
    for &port in ports {
        let mut peers = Vec::new();
        for PeerResult { peer, .. } in healthy {
            if let Some(address) = facts.overlay_address(peer) {
                peers.push((peer.label(), SocketAddr::new(address, port)));
            }
        }

        // Another check reports that the namespace cannot be entered.
        if let Ok(Some(check)) = netns.inside(|| check_port(SocketAddr::new(ip, port), &peers)) {
            checks.push(check.about(Subject::GossipPort(port)));
        }
    }
    checks
}

fn check_port(own: SocketAddr, peers: &[(&str, SocketAddr)]) -> Option<Check> {
    // Require a UDP socket, which a gossip port has, so that unrelated programs get no request.
    let member = listeners::all().into_iter().find(|it| !it.is_tcp && it.accepts(own))?;
    let label = member.process.map(|process| process.flags().label()).unwrap_or_default();
    let listed = match memberlist::fetch_one(own, &label, TIMEOUT) {
        Ok(listed) => listed,
        Err(error) => {
            let reason = match error {
                Error::Closed => "refuses a request without its cluster label",
                _ => "does not list them",
            };
            return Some(Check::skipped(format!("members not checked: {own} {reason}")));
        }
    };

    let (joined, others): (Vec<_>, Vec<_>) =
        peers.iter().partition(|(_, peer)| listed.iter().any(|(address, _)| address == peer));
    let connect = |address| {
        TcpStream::connect_timeout(address, TIMEOUT).map(drop).map_err(|error| error.kind())
    };
    let replies = parallel::map(&others, |(name, address)| (*name, connect(address)));

    let apart: Vec<_> =
        replies.iter().filter(|(_, reply)| reply.is_ok()).map(|(name, _)| *name).collect();
    if !apart.is_empty() {
        let (peer, detail) = (&apart.join(" and "), &own.to_string());
        return Some(Check::failed(
            Cause::PortNotJoined,
            Context { machine: THIS_MACHINE, peer, detail },
        ));
    }
    if let Some((name, _)) =
        replies.iter().find(|(_, reply)| *reply != Err(ErrorKind::ConnectionRefused))
    {
        return Some(Check::note(format!(
            "{name} is no member, and does not answer on this port: if it should be one, check the firewalls"
        )));
    }

    let joined: Vec<_> = joined.iter().map(|(name, _)| *name).collect();
    Some(Check::passed(match &joined[..] {
        [] => "no healthy peer listens on this port".to_owned(),
        _ => {
            format!("its cluster has every healthy peer that listens there: {}", joined.join(", "))
        }
    }))
}
