//! Path selection: where the next datagram to a peer goes. It sends nothing itself.
//!
//! Datagrams go to the endpoint at which the peer was last heard (roaming). While the peer is silent, they rotate through
//! all candidates, and the peer responds on the path that works.
//!
//! A TCP connection is a standby for each direction. Over it, each end reports twice a second whether it receives the other's
//! UDP datagrams. While it does not, all datagrams take the connection, and keepalives keep probing UDP.

use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use tracing::debug;

use super::snapshot::Tcp;
use super::timers::SILENT_AFTER;
use crate::net::datagram::{Endpoint, Stream};

/// The time for which datagrams on a previous path may still arrive.
const IN_FLIGHT: Duration = Duration::from_secs(1);
/// UDP is reported as blocked after this time. One lost keepalive causes a shorter gap.
const UDP_BLOCKED_AFTER: Duration = Duration::from_secs(2);

/// A UDP address at which a peer may be reachable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Candidate {
    pub address: SocketAddr,
    pub origin: Origin,
}

/// Where the address of a [`Candidate`] comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// It is written in the configuration, or was set with `wg`.
    Configured,
    /// A host name in the configuration resolves to it.
    Resolved,
    /// The peer was heard there, possibly by a previous worker.
    Learned,
}

/// The kind of datagram for which [`PathSelector::select`] chooses a destination.
#[derive(Clone, Copy, Debug)]
pub(super) enum Purpose {
    /// Transport data. `is_overdue` is true if the peer's keepalives have stopped arriving.
    Data { is_overdue: bool },
    /// A handshake initiation that follows this many unanswered ones.
    Initiation { attempt: u32 },
    /// A keepalive that tests UDP while the TCP connection is in use.
    UdpProbe,
}

/// The paths to one peer, and the choice among them.
#[derive(Debug, Default)]
pub(super) struct PathSelector {
    /// The source of the peer's last UDP datagram; until there is one, the first candidate.
    current: Option<Endpoint>,
    /// In order of preference.
    candidates: Vec<Candidate>,
    /// Candidates that did not respond when they were last in use, while another one did.
    silent: Vec<SocketAddr>,
    /// The position of the next datagram in [`Self::rotation`]; 0 while `current` works.
    cursor: usize,
    /// True if a datagram has tried an endpoint since the last routing error.
    has_tried: bool,
    /// Consecutive attempts for which the host had no route.
    unroutable: usize,
    /// True if neither this host nor the peer has an endpoint.
    has_no_endpoint: bool,
    tcp: Fallback,
}

/// The TCP connection with a peer, and what is known about UDP in each direction.
#[derive(Debug, Default)]
struct Fallback {
    /// The connection on which the peer was last heard.
    connection: Option<Endpoint>,
    /// When its last authenticated datagram arrived by TCP, and by UDP.
    heard_by_tcp: Option<Instant>,
    heard_by_udp: Option<Instant>,
    /// The peer's last report: true if it receives our UDP datagrams. `None` before the first one.
    report: Option<bool>,
    /// When it last reported that it does.
    udp_confirmed: Option<Instant>,
    /// When anything last arrived on the connection.
    last_activity: Option<Instant>,
    /// True if datagrams took the connection at the last poll.
    was_in_use: bool,
}

impl PathSelector {
    /// Returns the destination of the next datagram.
    pub(super) fn select(&mut self, now: Instant, purpose: Purpose) -> Option<Endpoint> {
        match (purpose, self.active_connection(now)) {
            (Purpose::UdpProbe, None) => None,
            (Purpose::UdpProbe, Some(_)) => self.rotate(),
            (_, Some(connection)) => Some(connection),
            (Purpose::Data { is_overdue: false }, None) => self.current,
            (Purpose::Data { is_overdue: true }, None) => {
                self.attempted();
                self.rotate()
            }
            // Data must not shift the order of initiations: each round of them covers every endpoint.
            (Purpose::Initiation { attempt }, None) => self.nth(attempt as usize),
        }
    }

    fn rotate(&mut self) -> Option<Endpoint> {
        let position = self.cursor % self.rotation_len();
        self.cursor = position + 1;
        self.nth(position)
    }

    fn nth(&self, position: usize) -> Option<Endpoint> {
        self.rotation().nth(position % self.rotation_len())
    }

    /// Returns the UDP endpoints in the order in which they are tried: the current one, then the other candidates.
    pub(super) fn rotation(&self) -> impl Iterator<Item = Endpoint> + '_ {
        let current = self.current.map(|endpoint| endpoint.address);
        let others = self.candidates.iter().filter(move |it| Some(it.address) != current);
        self.current.into_iter().chain(others.map(|it| it.address.into()))
    }

    /// Returns the number of attempts that cover every UDP endpoint; at least 1.
    pub(super) fn rotation_len(&self) -> usize {
        self.rotation().count().max(1)
    }

    // Configuration.

    /// Replaces the candidates. The current endpoint stays if it is among them.
    pub(super) fn set_candidates(&mut self, candidates: Vec<Candidate>) {
        self.candidates.clear();
        for candidate in candidates {
            if self.candidate(candidate.address).is_none() {
                self.candidates.push(candidate);
            }
        }
        let stays = self.current.is_some_and(|it| self.candidate(it.address).is_some());
        if !stays && let Some(first) = self.candidates.first() {
            self.current = Some(first.address.into());
        }
        self.silent.retain(|address| self.candidates.iter().any(|it| it.address == *address));
    }

    /// Records that neither this host nor the peer has an endpoint.
    pub(super) fn set_no_endpoint(&mut self) {
        self.has_no_endpoint = true;
    }

    // Events.

    /// Follows the peer to the UDP source of an authenticated message.
    pub(super) fn roam(&mut self, to: Endpoint) {
        let was_rotating = std::mem::take(&mut self.cursor) > 0;
        let before = self.current.replace(to).map(|before| before.address);
        if before == Some(to.address) {
            return;
        }
        debug!(to = %to.address, origin = ?self.origin(to.address), "endpoint changed");
        self.silent.retain(|address| *address != to.address && Some(*address) != before);
        let failed = before.filter(|address| was_rotating && self.candidate(*address).is_some());
        self.silent.extend(failed);
    }

    /// Records the transport of data or of a handshake response. Returns true if it is a new TCP connection.
    pub(super) fn heard(&mut self, now: Instant, from: &Endpoint) -> bool {
        if from.stream.is_none() {
            self.tcp.heard_by_udp = Some(now);
            return false;
        }
        (self.tcp.heard_by_tcp, self.tcp.last_activity) = (Some(now), Some(now));
        let before = self.tcp.connection.replace(*from);
        before.is_none_or(|before| before.stream != from.stream)
    }

    /// Records the peer's report on UDP.
    pub(super) fn report_received(&mut self, now: Instant, receives_udp: bool) {
        self.tcp.last_activity = Some(now);
        self.tcp.report = Some(receives_udp);
        if receives_udp {
            self.tcp.udp_confirmed = Some(now);
        }
    }

    /// Returns true if datagrams have switched between UDP and TCP since the last call.
    pub(super) fn poll_transport_change(&mut self, now: Instant) -> bool {
        let uses_tcp = self.active_connection(now).is_some();
        let has_changed = std::mem::replace(&mut self.tcp.was_in_use, uses_tcp) != uses_tcp;
        if has_changed {
            debug!(uses_tcp, "transport changed");
        }
        has_changed
    }

    /// Forgets the TCP connection. Returns true if it was in use.
    pub(super) fn connection_closed(&mut self) -> bool {
        (self.tcp.connection, self.tcp.report) = (None, None);
        std::mem::take(&mut self.tcp.was_in_use)
    }

    /// Lets the kernel choose the source address again.
    pub(super) fn forget_source(&mut self) {
        if let Some(endpoint) = &mut self.current {
            endpoint.source = None;
        }
    }

    /// Records a datagram that tries an endpoint. If the previous one had a route, the count of routing errors restarts.
    pub(super) fn attempted(&mut self) {
        if std::mem::replace(&mut self.has_tried, true) {
            self.unroutable = 0;
        }
    }

    /// Records that the host had no route for the last attempt.
    pub(super) fn no_route(&mut self) {
        if std::mem::take(&mut self.has_tried) {
            self.unroutable += 1;
        }
    }

    // State.

    /// Returns true if a datagram has anywhere to go.
    pub(super) fn has_destination(&self, now: Instant) -> bool {
        self.current.is_some() || self.active_connection(now).is_some()
    }

    /// Returns the current UDP endpoint.
    pub(super) fn udp_endpoint(&self) -> Option<Endpoint> {
        self.current
    }

    /// Returns the address that `status` shows: the UDP endpoint, or else that of the TCP connection.
    pub(super) fn address(&self) -> Option<SocketAddr> {
        self.current.or(self.tcp.connection).map(|endpoint| endpoint.address)
    }

    /// Returns the candidates that did not respond when they were last in use.
    pub(super) fn silent_endpoints(&self) -> &[SocketAddr] {
        &self.silent
    }

    /// Returns true if the configuration lists this address, or a host name that resolves to it.
    pub(super) fn is_listed(&self, address: SocketAddr) -> bool {
        self.origin(address) != Origin::Learned
    }

    /// Returns true if one of the UDP endpoints has this IP address.
    pub(super) fn has_ip(&self, address: IpAddr) -> bool {
        self.rotation().any(|endpoint| endpoint.address.ip() == address)
    }

    /// Returns true unless the host had no route to any endpoint.
    pub(super) fn has_route(&self) -> bool {
        self.unroutable < self.rotation_len()
    }

    /// Returns true if neither this host nor the peer has an endpoint.
    pub(super) fn has_no_endpoint(&self) -> bool {
        self.has_no_endpoint
    }

    /// Returns the TCP connection, whether it is in use or a standby.
    pub(super) fn connection(&self) -> Option<Endpoint> {
        self.tcp.connection
    }

    /// Returns true if this connection is with the peer.
    pub(super) fn owns(&self, stream: Stream) -> bool {
        self.tcp.connection.is_some_and(|own| own.stream == Some(stream))
    }

    /// Returns true if the peer's UDP datagrams arrive.
    pub(super) fn receives_udp(&self, now: Instant) -> bool {
        self.tcp.heard_by_udp.is_some_and(|at| now < at + SILENT_AFTER)
    }

    /// Returns true if the peer has just used TCP. Gaps in its counters then mean reordering or lost UDP probes.
    pub(super) fn is_mixed(&self, now: Instant) -> bool {
        self.tcp.heard_by_tcp.is_some_and(|at| now < at + IN_FLIGHT)
    }

    /// Returns the directions in which TCP replaces blocked UDP.
    pub(super) fn tcp_directions(&self, now: Instant) -> Tcp {
        let is_replaced = |last_udp: Option<Instant>| {
            self.tcp.connection.is_some() && last_udp.is_none_or(|at| now >= at + UDP_BLOCKED_AFTER)
        };
        Tcp { to: is_replaced(self.tcp.udp_confirmed), from: is_replaced(self.tcp.heard_by_udp) }
    }

    /// Returns the TCP connection if datagrams to the peer take it now.
    fn active_connection(&self, now: Instant) -> Option<Endpoint> {
        let connection = self.tcp.connection?;
        let is_stalled = self.tcp.last_activity.is_none_or(|at| now >= at + SILENT_AFTER);
        let uses_udp = match self.tcp.report {
            Some(true) => true,
            Some(false) if !is_stalled => false,
            // Without a current report, assume that UDP works in both directions or in neither.
            _ => self.receives_udp(now),
        };
        (!uses_udp).then_some(connection)
    }

    fn candidate(&self, address: SocketAddr) -> Option<&Candidate> {
        self.candidates.iter().find(|candidate| candidate.address == address)
    }

    fn origin(&self, address: SocketAddr) -> Origin {
        self.candidate(address).map_or(Origin::Learned, |candidate| candidate.origin)
    }
}
