//! Checks of the peers. hushwire recognises most troubles by a peer's datagrams; a silent peer and the size of datagrams
//! take packets of our own.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind, Read};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream, UdpSocket};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use super::cluster_view::Known;
use super::ping::{self, Echo};
use super::{Finding, Outcome, Place, Seen, host_firewall, join};
use crate::control::uapi::fetch_status;
use crate::health::cluster::GossipPort;
use crate::health::status::{PeerStatus, Status};
use crate::overlay::routing::foreign;
use crate::process::resolver::{self, Question};
use crate::text::wrap::duration;
use crate::tunnel::Trouble;

/// Time to resolve a name.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(2);
/// Time in which a TCP endpoint takes a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval and number of datagrams that may cause an ICMP error. Linux sends one error a second, and usually to
/// hushwire.
const ERROR_INTERVAL: Duration = Duration::from_millis(100);
const ERROR_ATTEMPTS: usize = 25;
/// The length of Alertmanager's largest gossip datagram with its UDP header. An ICMP header has the same length.
const LARGEST_GOSSIP: usize = 8 + 1405;
const SMALL: usize = 64;

/// The result for one peer.
#[derive(Default)]
pub(super) struct Examined {
    pub(super) findings: Vec<Finding>,
    /// True if the findings tell why packets do not pass.
    pub(super) is_explained: bool,
    /// What a connection to its gossip port meets.
    pub(super) gossip_port: GossipPort,
    /// The reasons why TCP does not replace UDP. They do not tell why UDP does not pass.
    pub(super) tcp: Vec<Finding>,
}

impl From<Vec<Finding>> for Examined {
    fn from(findings: Vec<Finding>) -> Self {
        Self { findings, ..Self::default() }
    }
}

/// Examines each peer, in the order of the status. `known` are the causes that the reports of the machines tell.
pub(super) fn examine(seen: &Seen, status: &Status, place: &Place, known: &Known) -> Vec<Examined> {
    let unanswered = &place.inside(|| ping::unanswered(requests(seen, status))).and_then(|it| it);
    thread::scope(|scope| {
        // At the same time, because a silent peer takes seconds.
        let examine = |peer| {
            let tcp = scope.spawn(move || silent_tcp(peer));
            scope.spawn(move || {
                let found = one(seen, status, place, known, peer, unanswered);
                let tcp = join(tcp);
                Examined { tcp: if found.is_explained { Vec::new() } else { tcp }, ..found }
            })
        };
        let threads: Vec<_> = status.peers.iter().map(examine).collect();
        threads.into_iter().map(join).collect()
    })
}

fn one(
    seen: &Seen,
    status: &Status,
    place: &Place,
    known: &Known,
    peer: &PeerStatus,
    unanswered: &io::Result<BTreeSet<Echo>>,
) -> Examined {
    // Without the interface, no packet passes.
    let address = overlay_address(seen, status, peer).filter(|_| status.interface.attached);
    // Look at the route first: without it, the firewall of either machine seems to drop packets.
    if let Some(address) = address.filter(|_| peer.up)
        && !place.inside(|| foreign::is_carried(address, &status.interface.name)).unwrap_or(true)
    {
        let text = format!("{address} leads elsewhere on this machine; see its failures above");
        return vec![Finding::failed(&text, "Overlay address")].into();
    }
    // Before a firewall there: a machine with another file drops the same packets, and those of a ping as well.
    let is_unanswered = |address: &IpAddr| {
        unanswered.as_ref().is_ok_and(|unanswered| unanswered.contains(&(*address, SMALL)))
    };
    if let Some(address) = address.filter(is_unanswered) {
        return why_it_does_not_reply(known, seen, status, peer, address);
    }
    match (peer.up, peer.trouble) {
        (false, None | Some(Trouble::Silent)) => return why_it_is_silent(known, seen, peer),
        (_, Some(Trouble::Deaf)) => return peer.endpoint.and_then(refused_here).into(),
        // The cause is known.
        (_, Some(_)) => return Examined::default(),
        (true, None) => {}
    }
    let heard = peer.last_heard.map_or(0.0, |at| status.time - at);
    let up =
        Finding::good(format!("{}, heard {} ago", peer.describe(status.time), duration(heard)));
    let mut findings = vec![by_tcp(seen, status, peer).unwrap_or(up)];
    findings.extend(problems_of_unused(peer));
    if findings.iter().any(|finding| finding.result == Outcome::Failed) {
        return findings.into();
    }
    let Some(address) = address else { return findings.into() };
    let gossip_port = match seen.configured(peer) {
        Some((config, configured)) if config.gossips_with(configured) => {
            host_firewall::test(place, address, config.gossip_port())
        }
        _ => GossipPort::Unknown,
    };
    let size = match unanswered {
        _ if !may_ping(status, peer) => {
            let list = if peer.allow.is_some() { "allow in its [[peer]]" } else { "[filter]" };
            Finding::not_checked(format!("size not checked: {list} has no \"icmp\""))
        }
        Err(_) => Finding::not_checked(
            "size not checked: ping needs CAP_NET_RAW or net.ipv4.ping_group_range".into(),
        ),
        // It answers a ping, so the tunnel and the overlay addresses are right.
        Ok(_) if gossip_port == GossipPort::Dropped && is_heard(status, peer) => {
            return Examined { gossip_port, ..findings.into() };
        }
        Ok(unanswered) if unanswered.contains(&(address, LARGEST_GOSSIP)) => Finding::failed(
            "small packets pass, but not the largest gossip datagram; correct the MTU of the path, or \
             set mtu = 1200 in [interface] on all machines",
            "Large datagrams",
        ),
        Ok(_) => Finding::good("the largest gossip datagram passes".into()),
    };
    // Without a ping, other causes than a firewall are possible.
    let gossip_port = Some(gossip_port).filter(|it| *it != GossipPort::Dropped).unwrap_or_default();
    findings.push(size);
    Examined { gossip_port, ..findings.into() }
}

impl From<Option<Finding>> for Examined {
    fn from(reason: Option<Finding>) -> Self {
        Self { is_explained: reason.is_some(), findings: Vec::from_iter(reason), ..Self::default() }
    }
}

/// Returns what would make UDP pass, if a TCP connection replaces it.
fn by_tcp(seen: &Seen, status: &Status, peer: &PeerStatus) -> Option<Finding> {
    let reason = peer.tcp.reason()?;
    let there = peer.udp_endpoints().next();
    let has_one = there.is_some();
    let there = there.and_then(|endpoint| endpoint.rsplit_once(':'));
    let there = there.map(|(_, port)| format!("UDP port {port} there")).filter(|_| peer.tcp.to);
    // Nobody can open a port of a machine behind NAT.
    let has_endpoint = seen.config.as_ref().is_some_and(|config| config.interface.has_endpoint);
    let here = format!("UDP port {} here", status.interface.listen_port);
    let here = Some(here).filter(|_| peer.tcp.from && has_endpoint);
    let ports: Vec<_> = there.into_iter().chain(here).collect();
    let cure = match &ports[..] {
        [] if has_one || has_endpoint => "for less delay, let UDP pass in between".to_owned(),
        [] => "for less delay, give one of the two an endpoint for UDP".to_owned(),
        ports => {
            format!("for less delay, open {}, also in the firewalls between", ports.join(" and "))
        }
    };
    Some(Finding { cure: Some(cure), ..Finding::good(format!("up by TCP, because {reason}")) })
}

/// Returns the TCP endpoints of a silent peer that take no connection.
fn silent_tcp(peer: &PeerStatus) -> Vec<Finding> {
    let is_silent = matches!(peer.trouble, None | Some(Trouble::Silent | Trouble::Deaf));
    let endpoints = peer.configured_endpoints.iter().filter(|_| !peer.up && is_silent);
    let endpoints = endpoints.filter_map(|endpoint| endpoint.strip_prefix("tcp:"));
    let test = |endpoint| {
        let address = match find(endpoint) {
            Ok(addresses) => *addresses.first()?,
            Err(failure) => return Some(failure),
        };
        let error = TcpStream::connect_timeout(&address, CONNECT_TIMEOUT).err()?;
        let (found, cure) = match error.kind() {
            ErrorKind::ConnectionRefused => ("no program listens on", "start hushwire there"),
            _ => ("nothing answers on", "open this port there, also in the firewalls between"),
        };
        let text = format!("{found} TCP {address}, which could replace UDP; {cure}");
        Some(Finding::failed(&text, "No answer"))
    };
    endpoints.filter_map(test).collect()
}

/// Returns the reason why a peer with a session does not answer a ping.
fn why_it_does_not_reply(
    known: &Known,
    seen: &Seen,
    status: &Status,
    peer: &PeerStatus,
    address: IpAddr,
) -> Examined {
    // The peer may have become silent only now.
    if !is_heard(status, peer) {
        let silent = why_it_is_silent(known, seen, peer);
        if !is_heard(status, peer) {
            return silent;
        }
    }
    if known.has_cause(peer) && known.has_report(peer) {
        return Examined::default();
    }
    let text = format!(
        "{address} does not answer a ping: its file differs, or its own firewall drops what comes out of the \
         tunnel; run `hushwire doctor` on {}",
        peer.label()
    );
    Some(Finding::failed(&text, "Different files")).into()
}

/// Returns true if hushwire has heard the peer since `status`.
fn is_heard(status: &Status, peer: &PeerStatus) -> bool {
    let now = fetch_status(&status.interface.name).map_or_else(|_| Vec::new(), |now| now.peers);
    let mut same = now.iter().filter(|now| now.public_key == peer.public_key);
    same.any(|now| now.last_heard > Some(status.time))
}

/// Returns the reasons why nothing arrives from a peer, as far as this machine finds them by itself.
fn why_it_is_silent(known: &Known, seen: &Seen, peer: &PeerStatus) -> Examined {
    if peer.udp_endpoints().next().is_none() {
        let text = "it has no endpoint, so only it can connect; start hushwire there";
        let can_only_call = peer.configured_endpoints.is_empty() && !known.is_running(peer);
        return can_only_call.then(|| Finding::failed(text, "Behind NAT")).into();
    }
    let reasons =
        test_endpoints(peer, |endpoint| why_endpoint_is_silent(known, seen, peer, endpoint));
    let is_explained = reasons.iter().all(Option::is_some);
    Examined { is_explained, ..reasons.into_iter().flatten().collect::<Vec<_>>().into() }
}

/// Returns the problems of the endpoints that a peer needs when the one in use fails.
fn problems_of_unused(peer: &PeerStatus) -> Vec<Finding> {
    let has_more = peer.udp_endpoints().nth(1).is_some();
    let test = |endpoint: &str| {
        let addresses = match find(endpoint) {
            Ok(addresses) => addresses,
            // The peer may have connected from its side.
            Err(failure) => return Some(failure),
        };
        let is_used = peer.endpoint.is_some_and(|used| addresses.contains(&used));
        let unused = *addresses.first().filter(|_| has_more && !is_used)?;
        refused_here(unused).or_else(|| {
            let text = format!(
                "no program listens on UDP {unused}, so this endpoint cannot replace the other; correct it, or the port \
                 that a router forwards"
            );
            is_refused(unused).then(|| Finding::failed(&text, "Nobody listens"))
        })
    };
    let found: Vec<_> = test_endpoints(peer, test).into_iter().flatten().collect();
    if !found.is_empty() || peer.silent_endpoints.is_empty() {
        return found;
    }
    let silent: Vec<_> = peer.silent_endpoints.iter().map(ToString::to_string).collect();
    let text = format!("{} did not answer when last tried", silent.join(" and "));
    vec![Finding::not_checked(text)]
}

/// Tests the endpoints of a peer at the same time, because each can take seconds.
fn test_endpoints<T: Send>(peer: &PeerStatus, test: impl Fn(&str) -> T + Sync) -> Vec<T> {
    thread::scope(|scope| {
        let test = &test;
        let threads = peer.udp_endpoints().map(|endpoint| scope.spawn(move || test(endpoint)));
        threads.collect::<Vec<_>>().into_iter().map(join).collect()
    })
}

/// Returns the reason why nothing arrives from an endpoint, if this machine finds it by itself.
fn why_endpoint_is_silent(
    known: &Known,
    seen: &Seen,
    peer: &PeerStatus,
    configured: &str,
) -> Option<Finding> {
    let addresses = match find(configured) {
        Ok(addresses) => addresses,
        Err(failure) => return Some(failure),
    };
    let is_alone = peer.udp_endpoints().nth(1).is_none();
    let is_name = configured.parse::<SocketAddr>().is_err();
    let endpoint = match (peer.endpoint, addresses.first()) {
        (Some(used), Some(now)) if is_alone && is_name && !addresses.contains(&used) => {
            let text =
                format!("{configured} is {now}, but hushwire uses {used}; run `hushwire reload`");
            return Some(Finding::failed(&text, "Name of a peer"));
        }
        (Some(used), _) if is_alone || addresses.contains(&used) => used,
        (_, first) => *first?,
    };
    if endpoint.ip().is_loopback() {
        let text = format!(
            "{configured} is {}, this machine itself; correct the endpoint, or its name in /etc/hosts",
            endpoint.ip()
        );
        return Some(Finding::failed(&text, "Name of a peer"));
    }
    let mut overlay = seen.config.iter().flat_map(|it| &it.peers).flat_map(|it| &it.allowed_ips);
    if overlay.any(|net| net.contains(&endpoint.ip())) {
        let text = format!(
            "{configured} is {}, an address of the overlay; give the endpoint an address at which the machine can \
             be reached without it",
            endpoint.ip()
        );
        return Some(Finding::failed(&text, "Name of a peer"));
    }
    if let Some(failure) = refused_here(endpoint) {
        return Some(failure);
    }
    // A firewall can give the same answer as a machine without hushwire.
    if known.is_running(peer) || !is_refused(endpoint) {
        return None;
    }
    let text =
        format!("no program listens on UDP {endpoint}; start hushwire there, with this port");
    Some(Finding::failed(&text, "Nobody listens"))
}

/// Returns the addresses of an endpoint, at least one.
fn find(endpoint: &str) -> Result<Vec<SocketAddr>, Finding> {
    let reason = match resolve(endpoint) {
        Ok(addresses) if !addresses.is_empty() => return Ok(addresses),
        Ok(_) => String::new(),
        Err(error) => format!(" ({error})"),
    };
    let text = format!(
        "{endpoint} has no address here, or no name server answers{reason}; correct the name, or the name servers of \
         this machine"
    );
    Err(Finding::failed(&text, "Name of a peer"))
}

/// Returns the addresses of an endpoint, by the same process as the running hushwire.
fn resolve(endpoint: &str) -> io::Result<Vec<SocketAddr>> {
    if let Ok(address) = endpoint.parse() {
        return Ok(vec![address]);
    }
    let (name, port) = endpoint.rsplit_once(':').unwrap_or_default();
    let (output, input) = io::pipe()?;
    // It is killed at the end, which ends the thread as well.
    let _question = Question::start(name, input)?;
    let (answer, answers) = mpsc::channel();
    thread::spawn(move || {
        let mut bytes = Vec::new();
        let _ = output.take(resolver::MOST).read_to_end(&mut bytes);
        answer.send(bytes)
    });
    match answers.recv_timeout(RESOLVE_TIMEOUT) {
        Ok(bytes) => Ok(resolver::addresses(&bytes, port.parse().unwrap_or_default())),
        Err(_) => Err(io::Error::other("no answer after 2 s")),
    }
}

/// Returns the failure if a firewall on this machine drops datagrams to an endpoint.
fn refused_here(endpoint: SocketAddr) -> Option<Finding> {
    let any: IpAddr = match endpoint {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let error = UdpSocket::bind((any, 0)).ok()?.send_to(&[0], endpoint).err()?;
    let is_refused = error.kind() == ErrorKind::PermissionDenied;
    is_refused.then(|| host_firewall::drops_tunnel(endpoint))
}

/// Returns true if a machine answers datagrams by "port unreachable".
fn is_refused(endpoint: SocketAddr) -> bool {
    let any: IpAddr = match endpoint {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let answer = || {
        let socket = UdpSocket::bind((any, 0))?;
        socket.connect(endpoint)?;
        socket.set_read_timeout(Some(ERROR_INTERVAL))?;
        for _ in 0..ERROR_ATTEMPTS {
            socket.send(&[0])?;
            match socket.recv(&mut [0]) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                answer => return answer.map(|_| ()),
            }
        }
        Ok(())
    };
    answer().is_err_and(|error: io::Error| error.kind() == ErrorKind::ConnectionRefused)
}

/// Returns the echo requests for all peers that are up, if this machine may send them.
fn requests(seen: &Seen, status: &Status) -> BTreeSet<Echo> {
    let is_carried = |trouble| matches!(trouble, None | Some(Trouble::FirewallThere));
    let up = status.peers.iter().filter(|peer| peer.up && is_carried(peer.trouble));
    let addresses = up.filter(|peer| may_ping(status, peer));
    let addresses = addresses.filter_map(|peer| overlay_address(seen, status, peer));
    match status.interface.attached {
        true => addresses.flat_map(|to| [(to, SMALL), (to, LARGEST_GOSSIP)]).collect(),
        false => BTreeSet::new(),
    }
}

/// Returns true if the filter allows echo requests to a peer.
pub(super) fn may_ping(status: &Status, peer: &PeerStatus) -> bool {
    let rules = peer.allow.as_ref().or(status.interface.filter.as_ref());
    rules.is_none_or(|rules| rules.iter().any(|rule| rule == "icmp" || rule == "all"))
}

/// Returns the address of the peer's Alertmanager, if this machine can reach it.
pub(super) fn overlay_address(seen: &Seen, status: &Status, peer: &PeerStatus) -> Option<IpAddr> {
    let (config, peer) = seen.configured(peer)?;
    let own = &status.interface.address;
    let can_reach = |to: &IpAddr| own.iter().any(|own| own.addr().is_ipv4() == to.is_ipv4());
    config.address_of(peer).filter(can_reach)
}
