//! Probes the gossip with the healthy peers: their latency, their membership, and UDP.

use std::io::ErrorKind;
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use super::ping;
use super::udp_gossip::{self, Udp};
use crate::alertmanager::memberlist::{self, Alive, Error};
use crate::alertmanager::observe::listeners;
use crate::config::model::Config;
use crate::container::overlay_netns::OverlayNetns;
use crate::doctor::facts::Facts;
use crate::doctor::facts::alertmanager::{Alertmanager, ExpectedMember};
use crate::doctor::facts::gossip::{
    Gossip, MemberListing, MissingMember, OtherCluster, OtherPort, Response, SlowPeer,
};
use crate::doctor::facts::tunnels::PeerProbe;
use crate::sys::parallel;

const TIMEOUT: Duration = Duration::from_secs(1);

pub(super) fn probe(
    facts: &Facts,
    netns: &OverlayNetns,
    alertmanager: &Alertmanager,
    healthy: &[&PeerProbe],
) -> Gossip {
    let Some(config) = &facts.config else { return Gossip::default() };
    let mut gossip =
        Gossip { other_ports: other_ports(facts, config, netns, healthy), ..Gossip::default() };

    if let Some(member) = alertmanager.member.as_ref().filter(|member| member.listening().is_some())
    {
        let peers: Vec<_> =
            healthy.iter().copied().filter(|probe| facts.gossips_with(&probe.peer)).collect();
        gossip.slow_peer = slow_peer(facts, netns, member, &peers);
        if let Some(listed) = &member.member_list
            && member.wrong_address(config).is_none()
            && alertmanager.strays.is_empty()
        {
            let expected = config.peers.iter().filter(|peer| config.gossips_with(peer)).count();
            let listing = compare_member_list(facts, netns, member, listed, &peers);
            gossip.listing =
                Some(MemberListing { has_all_peers: peers.len() >= expected, ..listing });
        }
    }
    gossip
}

/// Returns the peer with the longest round trip, if that exceeds Alertmanager's probe timeout.
fn slow_peer(
    facts: &Facts,
    netns: &OverlayNetns,
    member: &ExpectedMember,
    peers: &[&PeerProbe],
) -> Option<SlowPeer> {
    let round_trip = |probe: &PeerProbe| probe.traffic()?.replies()?.round_trip;
    let farthest = peers.iter().max_by_key(|probe| round_trip(probe))?;
    let round_trip = confirm_above(member.probe_timeout(), round_trip(farthest)?, || {
        // If the second measurement fails, report nothing.
        let address = facts.overlay_address(&farthest.peer)?;
        netns.inside(|| ping::series(&[address])).ok()?.ok()?.get(&address)?.round_trip
    })?;
    Some(SlowPeer { name: farthest.peer.label().to_owned(), round_trip })
}

/// Measures the round trip again if `first` exceeds the limit, because a busy machine can be slow
/// for a moment. Returns the smaller value if both exceed the limit, and otherwise `None`.
fn confirm_above(
    limit: Duration,
    first: Duration,
    measure: impl FnOnce() -> Option<Duration>,
) -> Option<Duration> {
    if first <= limit {
        return None;
    }
    let second = measure()?;
    (second > limit).then_some(first.min(second))
}

/// Compares the healthy peers with the member list, and probes their gossip ports.
fn compare_member_list(
    facts: &Facts,
    netns: &OverlayNetns,
    member: &ExpectedMember,
    listed: &Alive,
    peers: &[&PeerProbe],
) -> MemberListing {
    let mut listing = MemberListing::default();
    let mut present = Vec::new();
    let mut missing = Vec::new();
    for PeerProbe { peer, .. } in peers {
        let name = peer.label().to_owned();
        let address = facts
            .overlay_address(peer)
            .map(|ip| SocketAddr::new(ip, member.expected_address.port()));
        let belongs_to_peer = |address: &SocketAddr| {
            peer.allowed_ips.iter().any(|prefix| prefix.contains(&address.ip()))
        };
        if listed.iter().any(|(address, _)| belongs_to_peer(address)) {
            listing.present.push(name.clone());
            present.extend(address.map(|address| (name, address)));
        } else {
            missing.extend(address.map(|address| (name, address)));
        }
    }

    if !missing.is_empty() {
        let probe = |(name, address)| probe_missing(member, name, address);
        match netns.inside(|| parallel::map(missing, probe)) {
            Ok(missing) => listing.missing = missing,
            Err(error) => listing.error = Some(error.to_string()),
        }
    }

    if !member.has_tls() {
        let probe = |(name, address)| {
            (name, udp_gossip::probe(member.expected_address.ip(), address, listed, &member.label))
        };
        for (name, udp) in netns.inside(|| parallel::map(present, probe)).unwrap_or_default() {
            match udp {
                Some(Udp::Passes) => listing.reached_by_udp.push(name),
                Some(Udp::Blocked) => listing.udp_blocked.push(name),
                Some(Udp::Unknown) | None => {}
            }
        }
    }
    listing
}

/// Requests the state of the local member, and of a remote member that is missing from its list.
fn probe_missing(member: &ExpectedMember, name: String, address: SocketAddr) -> MissingMember {
    let here = request_state(member.expected_address, &member.label);
    let there = request_state(address, &member.label);
    let has_no_label = there == Response::Closed
        && !member.label.is_empty()
        && matches!(request_state(address, ""), Response::State(_));
    MissingMember { name, address, here, there, has_no_label }
}

fn request_state(address: SocketAddr, label: &str) -> Response {
    match memberlist::fetch_list(address, label, TIMEOUT) {
        Ok(list) => {
            let own = list.alive.iter().find(|(advertised, _)| *advertised == address);
            Response::State(own.map(|(_, name)| String::from_utf8_lossy(name).into_owned()))
        }
        Err(Error::Tls) => Response::Tls,
        Err(Error::Closed) => Response::Closed,
        _ => Response::Nothing,
    }
}

/// Probes each additional gossip port that has a member on this machine.
fn other_ports(
    facts: &Facts,
    config: &Config,
    netns: &OverlayNetns,
    healthy: &[&PeerProbe],
) -> Vec<OtherPort> {
    let Some(own_ip) = config.own_address() else { return Vec::new() };
    let probe = |&port: &u16| {
        let mut peers = Vec::new();
        for PeerProbe { peer, .. } in healthy {
            peers.extend(facts.overlay_address(peer).map(|ip| (peer.label(), (ip, port).into())));
        }
        let own = SocketAddr::new(own_ip, port);
        // Ignore a failure to enter the namespace, because another check reports it.
        let cluster = netns.inside(|| other_cluster(own, &peers)).ok()??;
        Some(OtherPort { own, cluster })
    };
    config.gossip.ports.iter().skip(1).filter_map(probe).collect()
}

fn other_cluster(own: SocketAddr, peers: &[(&str, SocketAddr)]) -> Option<OtherCluster> {
    // Query the port only if it has a UDP socket, as a gossip port does, so that unrelated programs
    // get no request.
    let socket =
        listeners::all().into_iter().find(|socket| !socket.is_tcp && socket.accepts(own))?;
    let label = socket.process.map(|process| process.flags().label()).unwrap_or_default();
    let listed = match memberlist::fetch_list(own, &label, TIMEOUT) {
        Ok(list) => list.alive,
        Err(Error::Closed) => return Some(OtherCluster::Labelled),
        Err(_) => return Some(OtherCluster::Unlisted),
    };

    let (joined_peers, others): (Vec<_>, Vec<_>) =
        peers.iter().partition(|(_, peer)| listed.iter().any(|(address, _)| address == peer));
    let connect = |(name, address): &(&str, SocketAddr)| {
        (name.to_string(), TcpStream::connect_timeout(address, TIMEOUT))
    };

    let mut listening_peers = Vec::new();
    let mut silent_peers = Vec::new();
    for (name, connection) in parallel::map(others, connect) {
        match connection {
            Ok(_) => listening_peers.push(name),
            Err(error) if error.kind() == ErrorKind::ConnectionRefused => {}
            Err(_) => silent_peers.push(name),
        }
    }
    let joined_peers = joined_peers.iter().map(|(name, _)| name.to_string()).collect();
    Some(OtherCluster::Listed { joined_peers, listening_peers, silent_peers })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_slow_measurement_is_no_latency() {
        let confirmed = |times: [u64; 2]| {
            let [first, second] = times.map(Duration::from_millis);
            let limit = Duration::from_millis(500);
            confirm_above(limit, first, || Some(second)).map(|time| time.as_millis())
        };
        assert_eq!([[900, 20], [20, 900], [900, 700]].map(confirmed), [None, None, Some(700)]);
    }
}
