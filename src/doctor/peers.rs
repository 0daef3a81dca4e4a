//! Checks of each peer through its tunnel: pings of two sizes, a connection to its gossip port, and
//! lost datagrams.
//!
//! No single probe is evidence. A host may ignore or rate-limit pings, and a lossy link may drop
//! any of them.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::sync::OnceLock;
use std::thread;
use std::time::Duration;

use super::cluster_view::ClusterView;
use super::facts::Facts;
use super::finding::{Check, THIS_MACHINE};
use super::ping::{self, Replies};
use super::{endpoints, parallel};
use crate::cause::{Cause, Context};
use crate::container::overlay_netns::OverlayNetns;
use crate::control::uapi::fetch_status;
use crate::deployment::Deployment;
use crate::health::cluster::GossipPort;
use crate::health::state::{DaemonState, Fallback};
use crate::health::status::PeerStatus;
use crate::overlay::foreign;
use crate::text::wrap::duration;

/// Long enough for the kernel to retransmit a lost SYN once.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(2200);
/// The minimum number of lost packets that is reported. Any link loses one occasionally.
const LOSS_THRESHOLD: usize = 2;

/// The result for one peer.
pub(super) struct PeerResult<'a> {
    pub(super) peer: &'a PeerStatus,
    checks: Vec<Check>,
    /// The packet loss during the probes, as text.
    loss: Option<String>,
    /// The checks that say why the TCP fallback does not work. They do not explain why UDP fails.
    tcp_fallback: Vec<Check>,
    /// True if this machine drops packets itself, so that advice about the path would mislead.
    pub(super) is_dropped_here: bool,
    pub(super) round_trip: Option<Duration>,
    /// True if the checks explain or refute the symptoms that the machines report.
    overrides_symptoms: bool,
    /// A suspected cause at the peer. It is reported unless the machines' reports already explain
    /// the problem.
    suspected: Option<Cause>,
    /// True if the peer's gossip port has just accepted a connection.
    is_listening: bool,
}

impl<'a> PeerResult<'a> {
    fn new(peer: &'a PeerStatus, checks: Vec<Check>) -> Self {
        Self {
            peer,
            checks,
            loss: None,
            tcp_fallback: Vec::new(),
            is_dropped_here: false,
            round_trip: None,
            overrides_symptoms: false,
            suspected: None,
            is_listening: false,
        }
    }

    /// Returns the result for a silent peer, with a failure for each path whose silence is
    /// explained.
    fn silent(peer: &'a PeerStatus, paths: Vec<Option<Check>>) -> Self {
        let is_explained = paths.iter().all(Option::is_some);
        let result = Self::new(peer, paths.into_iter().flatten().collect());
        let suspected = result.checks.is_empty().then_some(Cause::Silent);
        Self { overrides_symptoms: is_explained, suspected, ..result }
    }

    /// Updates the cluster's diagnoses with what these probes have found.
    pub(super) fn report_to(&self, view: &mut ClusterView) {
        if self.overrides_symptoms {
            view.drop_symptoms(self.peer);
        }
        if self.is_listening {
            view.drop_refusal(self.peer);
        }
        if let Some(cause) = self.suspected {
            view.add(self.peer, cause);
        }
    }

    pub(super) fn is_healthy(&self) -> bool {
        self.peer.up && !self.has_loss() && !self.checks.iter().any(Check::is_failure)
    }

    pub(super) fn has_loss(&self) -> bool {
        self.loss.is_some()
    }

    /// Returns the checks of the tunnel.
    pub(super) fn checks(&self) -> impl Iterator<Item = Check> {
        let loss = self.loss.as_deref().map(|detail| {
            let context = Context { machine: THIS_MACHINE, peer: self.peer.label(), detail };
            let failure = Check::failed(Cause::PacketLoss, context);
            match self.is_dropped_here {
                true => failure.with_fix("first fix the drops on this machine"),
                false => failure,
            }
        });
        self.checks.iter().cloned().chain(loss)
    }

    pub(super) fn checks_of_fallback(&self) -> impl Iterator<Item = Check> {
        self.tcp_fallback.iter().filter(|_| !self.is_dropped_here).cloned()
    }
}

/// Checks all peers concurrently, and returns the results in the order of the status.
pub(super) fn check_all<'a>(
    facts: &Facts,
    status: &'a DaemonState,
    netns: &OverlayNetns,
    view: &ClusterView,
) -> Vec<PeerResult<'a>> {
    let prober = Prober { facts, status, netns, view, pings: OnceLock::new() };
    thread::scope(|scope| {
        scope.spawn(|| prober.pings.set(prober.ping_all()));
        parallel::map(&status.peers, |peer| {
            if peer.is_connecting(status.time) {
                let check = Check::skipped("not checked: the first handshake is in progress");
                return PeerResult::new(peer, vec![check]);
            }

            let is_silent = !peer.up && prober.cause(peer).is_none_or(Cause::is_silence);
            let tcp = is_silent.then(|| scope.spawn(|| endpoints::check_tcp(peer)));
            let mut result = prober.check(peer);
            if let Some(tcp) = tcp.map(parallel::join)
                && !result.overrides_symptoms
            {
                result.tcp_fallback = tcp;
            }

            match status.fallback(peer).filter(|_| peer.up) {
                Some(Fallback::Down) => result.tcp_fallback.push(endpoints::check_fallback(peer)),
                Some(Fallback::Connecting) => {
                    let check = Check::skipped("TCP fallback not checked: it is connecting");
                    result.tcp_fallback.push(check);
                }
                Some(Fallback::Up) | None => {}
            }
            result
        })
    })
}

struct Prober<'a> {
    facts: &'a Facts,
    status: &'a DaemonState,
    netns: &'a OverlayNetns,
    view: &'a ClusterView,
    /// One ping series for all peers, which runs concurrently with the TCP probes.
    pings: OnceLock<io::Result<BTreeMap<IpAddr, Replies>>>,
}

impl Prober<'_> {
    fn ping_all(&self) -> io::Result<BTreeMap<IpAddr, Replies>> {
        let peers =
            self.status.peers.iter().filter(|it| self.carries_packets(it) && self.may_ping(it));
        let addresses: Vec<_> = peers.filter_map(|peer| self.facts.overlay_address(peer)).collect();
        self.netns.inside(|| ping::series(&addresses))?
    }

    /// Returns the cause that the running hushwire observes.
    fn cause(&self, peer: &PeerStatus) -> Option<Cause> {
        self.status.symptom(peer).map(|symptom| symptom.cause)
    }

    /// Returns true if the tunnel to a peer is up, and nothing is known to drop all that it
    /// carries.
    fn carries_packets(&self, peer: &PeerStatus) -> bool {
        peer.up && matches!(self.cause(peer), None | Some(Cause::ConnectionsUnanswered))
    }

    /// Returns true if the filter allows echo requests to a peer.
    fn may_ping(&self, peer: &PeerStatus) -> bool {
        let rules = peer.allow.as_ref().or(self.status.interface.filter.as_ref());
        rules.is_none_or(|rules| rules.iter().any(|rule| rule == "icmp" || rule == "all"))
    }

    fn check<'a>(&self, peer: &'a PeerStatus) -> PeerResult<'a> {
        let address = self.facts.overlay_address(peer).filter(|_| peer.up);

        // Check the route first, because a wrong route looks like a firewall on either machine. If
        // the namespace cannot be entered, another check reports that.
        let is_routed = |it| foreign::is_carried(it, &self.status.interface.name);
        if let Some(address) = address
            && !self.netns.inside(|| is_routed(address)).unwrap_or(true)
        {
            let detail = &address.to_string();
            let context = Context { machine: THIS_MACHINE, peer: peer.label(), detail };
            return PeerResult::silent(peer, vec![Some(Check::failed(Cause::Misrouted, context))]);
        }

        match self.cause(peer) {
            _ if self.carries_packets(peer) => self.check_up(peer, address),
            None | Some(Cause::Silent) => self.check_silent(peer),
            Some(Cause::OneDirection) => {
                let firewall =
                    peer.endpoint.and_then(|it| endpoints::check_local_firewall(peer, it));
                PeerResult::silent(peer, vec![firewall])
            }
            // The running hushwire has identified the cause.
            Some(_) => PeerResult::new(peer, Vec::new()),
        }
    }

    fn check_silent<'a>(&self, peer: &'a PeerStatus) -> PeerResult<'a> {
        let is_running = self.view.is_running(peer);
        PeerResult::silent(peer, endpoints::check_silent(self.facts, peer, is_running))
    }

    fn check_up<'a>(&self, peer: &'a PeerStatus, address: Option<IpAddr>) -> PeerResult<'a> {
        let mut result = PeerResult::new(peer, vec![self.describe_up(peer)]);
        result.checks.extend(endpoints::check_spare(peer));

        // Without its interface, a peer answers no probe. The reports already name that.
        let has_interface = self.view.direct_report(peer).is_none_or(|it| it.attached);
        let Some(address) = address.filter(|_| has_interface) else { return result };

        let port = self.connect(peer, address);
        result.is_listening = port == GossipPort::Open;
        // `check_pings` says why no ping could be sent.
        let replies = self.pings.wait().as_ref().ok().and_then(|all| all.get(&address));
        let answers_pings = replies.is_some_and(|it| it.count() > 0);

        let is_unanswered = match port {
            GossipPort::Dropped => !answers_pings,
            GossipPort::Unknown => replies.is_some() && !answers_pings,
            GossipPort::Open | GossipPort::Closed => false,
        };
        // The peer may have gone silent since the status was taken.
        if is_unanswered && !self.is_still_up(peer) {
            let silent = self.check_silent(peer);
            if !self.is_still_up(peer) {
                return silent;
            }
        }

        result.round_trip = replies.and_then(Replies::median_round_trip);
        result.loss = self.describe_loss(peer, replies);
        if result.has_loss() {
            return PeerResult { overrides_symptoms: true, ..result };
        }

        // Skip the ping checks if neither the pings nor the connection got a response. The cause
        // that is chosen below covers that case.
        if answers_pings || port != GossipPort::Dropped {
            result.checks.extend(self.check_pings(peer, replies));
        }

        let misses_some_pings = answers_pings && replies.is_some_and(is_lossy);
        // A ping reply or a direct report shows that the peer accepts packets from our overlay
        // address.
        let is_accepted = answers_pings || self.view.direct_report(peer).is_some();
        (result.overrides_symptoms, result.suspected) = match port {
            GossipPort::Unknown => (false, None),
            GossipPort::Open => (true, None),
            GossipPort::Closed => (true, Some(Cause::NoAlertmanager)),
            GossipPort::Dropped if misses_some_pings => (false, None),
            GossipPort::Dropped if is_accepted => (false, Some(Cause::ConnectionsUnanswered)),
            GossipPort::Dropped => (true, Some(Cause::NoReply)),
        };
        result
    }

    fn describe_up(&self, peer: &PeerStatus) -> Check {
        if let Some(reason) = peer.tcp.reason() {
            return Check::passed(format!("up by TCP, because {reason}"))
                .with_fix(self.udp_advice(peer));
        }

        let age = duration(peer.last_heard.map_or(0.0, |at| self.status.time - at));
        let check = Check::passed(format!("up, last datagram {age} ago"));
        let files = self.view.direct_report(peer).zip(self.status.configuration.as_ref());
        match files.filter(|(there, here)| there.configuration != here.hash) {
            // A report has only the hash of the text. Even other settings would be no failure,
            // because machines may have some of their own.
            Some(_) if !matches!(self.facts.deployment, Deployment::Pod(_)) => check.with_fix(
                "the text of its configuration file differs from ours, perhaps only in comments or layout",
            ),
            // In Kubernetes, each site renders its own file, and only the `[[peer]]` blocks must
            // agree. A report lists only the machines that both ends know, so a shorter list means
            // different blocks.
            Some((there, _)) if there.peers.len() < self.status.peers.len() => {
                check.with_fix("it has different peer blocks: give the chart the same peers at all sites")
            }
            _ => check,
        }
    }

    /// Returns what would let UDP pass to a peer that uses the TCP fallback.
    fn udp_advice(&self, peer: &PeerStatus) -> String {
        let endpoint = peer.udp_endpoints().next();
        let there = endpoint.and_then(|it| it.rsplit_once(':')).filter(|_| peer.tcp.to);
        let there = there.map(|(_, port)| format!("UDP port {port} there"));
        // Suggest opening our port only if this machine has an endpoint. Otherwise it is behind
        // NAT.
        let has_endpoint = self.facts.config.as_ref().is_some_and(|it| it.interface.has_endpoint);
        let here = (peer.tcp.from && has_endpoint)
            .then(|| format!("UDP port {} here", self.status.interface.listen_port));

        let ports: Vec<_> = there.into_iter().chain(here).collect();
        let advice = match &ports[..] {
            [] if endpoint.is_some() || has_endpoint => "let UDP pass in between".to_owned(),
            [] => "give one of the two an endpoint for UDP".to_owned(),
            ports => format!("open {}, also in the firewalls on the path", ports.join(" and ")),
        };
        format!("for lower latency, {advice}")
    }

    /// Connects to the gossip port of a peer through the tunnel.
    fn connect(&self, peer: &PeerStatus, address: IpAddr) -> GossipPort {
        let configured = self.facts.configured(peer).filter(|(config, it)| config.gossips_with(it));
        let Some((config, _)) = configured else { return GossipPort::Unknown };
        let address = SocketAddr::new(address, config.gossip_port());
        match self.netns.inside(|| TcpStream::connect_timeout(&address, CONNECT_TIMEOUT)) {
            Ok(Ok(_)) => GossipPort::Open,
            Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => GossipPort::Closed,
            // A firewall that rejects answers with an ICMP error, such as "host prohibited".
            Ok(Err(_)) => GossipPort::Dropped,
            Err(_) => GossipPort::Unknown,
        }
    }

    /// Describes the packet loss during the probes, as seen from gaps in the peer's sequence
    /// numbers. Returns `None` if the pings show no loss.
    fn describe_loss(&self, peer: &PeerStatus, replies: Option<&Replies>) -> Option<String> {
        let lost = self.refetch(peer)?.counters.rx_lost.saturating_sub(peer.counters.rx_lost);
        // If the small pings pass, the lost datagrams were large ones, which the size check covers.
        if lost < LOSS_THRESHOLD as u64 || replies.is_some_and(|it| !is_lossy(it)) {
            return None;
        }

        let mut detail = format!("{lost} datagrams from it during this check");
        if let Some(replies) = replies.filter(|it| it.count() > 0) {
            detail += &format!(", and {} % of pings", 100 * replies.missing() / ping::COUNT);
        }
        Some(detail)
    }

    /// Returns what the pings show about the largest gossip datagram, and the pings that are
    /// missing.
    fn check_pings(&self, peer: &PeerStatus, replies: Option<&Replies>) -> Vec<Check> {
        let skipped = |reason: &str| vec![Check::skipped(format!("size not checked: {reason}"))];
        let replies = match replies {
            Some(replies) if replies.count() > 0 => replies,
            Some(_) => return skipped("pings get no reply, and gossip needs none"),
            None if self.may_ping(peer) => {
                return skipped(&why_no_pings(self.pings.wait().as_ref().err()));
            }
            None if peer.allow.is_some() => {
                return skipped("allow in its [[peer]] has no \"icmp\"");
            }
            None => return skipped("[filter] has no \"icmp\""),
        };

        let mut checks = if replies.has_large {
            vec![Check::passed("the largest gossip datagram passes")]
        } else if is_lossy(replies) {
            skipped("too many pings get no reply")
        } else {
            vec![Check::failed_here(Cause::LargeDatagrams, "")]
        };
        if is_lossy(replies) {
            let observed = format!(
                "{} of {} pings got no reply: packet loss, or a rate limit for ICMP",
                replies.missing(),
                ping::COUNT
            );
            let advice =
                format!("`hushwire doctor` on {} measures the loss towards it", peer.label());
            checks.push(Check::note(observed).with_fix(advice));
        }
        checks
    }

    /// Returns true if a datagram of the peer has arrived since the status was taken.
    fn is_still_up(&self, peer: &PeerStatus) -> bool {
        self.refetch(peer).is_some_and(|now| now.last_heard > Some(self.status.time))
    }

    /// Returns the present status of a peer; `None` if hushwire has stopped or lost the peer since.
    fn refetch(&self, peer: &PeerStatus) -> Option<PeerStatus> {
        let peers = fetch_status(&self.facts.interface).ok()?.peers;
        peers.into_iter().find(|it| it.public_key == peer.public_key)
    }
}

fn is_lossy(replies: &Replies) -> bool {
    replies.missing() >= LOSS_THRESHOLD
}

/// Returns why a peer was not pinged although the filter allows it. `error` is the error of the
/// whole ping series.
fn why_no_pings(error: Option<&io::Error>) -> String {
    match error {
        Some(error) if error.kind() == ErrorKind::PermissionDenied => {
            "ping needs CAP_NET_RAW or net.ipv4.ping_group_range, of which a container has its own"
                .to_owned()
        }
        Some(error) if OverlayNetns::may_return(error) => OverlayNetns::explain(error).to_owned(),
        Some(error) => format!("cannot ping: {error}"),
        None => "no ping was sent".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use rustix::io::Errno;

    use super::*;

    #[test]
    fn privileges_are_blamed_only_for_a_permission_error() {
        let reason = |errno: Errno| why_no_pings(Some(&errno.into()));
        assert!(reason(Errno::ACCESS).contains("CAP_NET_RAW"));
        assert!(reason(Errno::NOENT).contains("the container of the interface"));
        assert!(reason(Errno::MFILE).ends_with("(os error 24)"));
    }
}
