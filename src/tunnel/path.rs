//! Path selection: chooses where the next datagram to a peer goes. Nothing here sends a datagram.
//!
//! Datagrams go to the endpoint at which the peer was last heard (roaming). While the peer is
//! silent, they rotate through all candidates, and the peer responds on the path that works.
//!
//! We leave a working path if a preferred path is back (failback), or if it loses datagrams. The
//! other path first gets a *trial*: a handshake, which tests both directions with any WireGuard.
//! Traffic moves only if the response arrives. A *hold-down* is a time in which a path gets no
//! trial.
//!
//! A TCP connection is a standby, and each direction fails over to it separately. On that
//! connection, each end *reports* twice a second whether it receives the other's UDP datagrams.
//! While the peer reports that our UDP datagrams do not arrive, we send over TCP, and keepalives
//! keep probing UDP. A report does not say at which endpoint they arrive, so we return to UDP only
//! after a report about probes that went to the current endpoint alone.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use tracing::debug;

use super::snapshot::Tcp;
use super::timers::{REKEY_AFTER_TIME, SILENT_AFTER};
use crate::net::datagram::{Endpoint, Stream};

/// The time for which datagrams on a previous path may still arrive.
const DRAIN_TIME: Duration = Duration::from_secs(1);
/// How long UDP must fail before `status` shows it as blocked. This tolerates one lost keepalive.
const UDP_BLOCKED_AFTER: Duration = Duration::from_secs(2);
/// How long one of our UDP datagrams can keep the peer's reports positive, with a round trip of up
/// to a second.
const REPORT_LAG: Duration = SILENT_AFTER.saturating_add(Duration::from_secs(1));

/// Hold-down of an endpoint after a failover from it. A link that has just failed may fail again.
const FAILBACK_DELAY: Duration = Duration::from_secs(30);
/// How long an endpoint waits between two trials. A trial is a handshake, so at this interval it
/// replaces the regular rekey, and adds no traffic.
const TRIAL_INTERVAL: Duration = REKEY_AFTER_TIME;
/// How long we avoid an endpoint that was losing datagrams. The time is long, because a brief trial
/// of that endpoint often succeeds despite the loss, and would move us back.
const LOSSY_HOLD_DOWN: Duration = Duration::from_mins(10);
/// A gap in the peer's counters adds this to the loss score, and a datagram in order subtracts 1.
/// So the score rises above about 9 % loss, and a short outage counts only once.
const GAP_PENALTY: u32 = 10;
/// The loss score at which another endpoint gets a trial: after about 30 datagrams at 30 % loss.
const LOSS_THRESHOLD: u32 = 5 * GAP_PENALTY;
/// The loss score at which an endpoint counts as lossy when we roam away from it.
///
/// It is below [`LOSS_THRESHOLD`], because the peer may notice the loss and change paths before we
/// do.
const ROAMING_LOSS_THRESHOLD: u32 = GAP_PENALTY + 1;

/// A UDP address at which a peer may be reachable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Candidate {
    pub address: SocketAddr,
    pub origin: Origin,
}

/// Where the address of a [`Candidate`] comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The endpoint is written in the configuration, or was set with `wg`.
    Configured,
    /// The host name at index `entry` of the configured list resolves to this address. All
    /// addresses of a name rank equally.
    Resolved { entry: usize },
    /// The peer was heard at this address, possibly by a previous worker.
    Learned,
}

/// The transports that do not reach a peer at the moment, whether or not it has endpoints for them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Failing {
    pub(crate) udp: bool,
    pub(crate) tcp: bool,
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
    /// The source of the peer's last UDP datagram. Until such a datagram arrives, this is the first
    /// candidate.
    current: Option<Endpoint>,
    /// In order of preference.
    candidates: Vec<Candidate>,
    /// The last learned candidate that was listed before: its host name may have moved on.
    replaced: Option<SocketAddr>,
    /// Candidates that we failed over from, because they were silent while another endpoint
    /// responded.
    silent_endpoints: Vec<SocketAddr>,
    /// For each candidate in hold-down, the earliest time of its next trial.
    hold_downs: HashMap<SocketAddr, Instant>,
    /// The candidate whose handshake is in progress.
    trial: Option<SocketAddr>,
    /// Roaming is suspended until this time, so that datagrams that are still in flight on the old
    /// path do not undo a trial.
    pinned_until: Option<Instant>,
    /// The loss score of `current`.
    loss_score: u32,
    /// The position of the next datagram in [`Self::rotation`]; 0 while `current` works.
    cursor: usize,
    /// When a datagram last took its destination from the rotation.
    rotated_at: Option<Instant>,
    /// True if we have tried to reach an endpoint since the last routing error.
    has_attempt_without_error: bool,
    /// Consecutive attempts for which the host had no route.
    unroutable_attempts: usize,
    /// True if neither this host nor the peer has an endpoint.
    has_no_endpoint: bool,
    tcp: Fallback,
}

/// The TCP connection with a peer, and the state of UDP in each direction.
#[derive(Debug, Default)]
struct Fallback {
    /// The connection on which the peer was last heard.
    connection: Option<Endpoint>,
    /// The peer's IP address on the last connection. It is kept after the connection has closed,
    /// until the peer is heard at another listed address.
    last_ip: Option<IpAddr>,
    /// The addresses that this host dials.
    endpoints: Vec<SocketAddr>,
    /// True if the host had no route to any of `endpoints` when it last dialed.
    is_unroutable: bool,
    /// When the peer's last authenticated datagram arrived by TCP, and by UDP.
    heard_by_tcp: Option<Instant>,
    heard_by_udp: Option<Instant>,
    /// The peer's last report: true if it receives our UDP datagrams. `None` before the first one.
    report: Option<bool>,
    /// When the peer last reported that it receives our UDP datagrams.
    udp_confirmed_at: Option<Instant>,
    /// When anything last arrived on the connection.
    last_activity: Option<Instant>,
    /// True if datagrams were sent over TCP at the last poll.
    was_in_use: bool,
}

impl PathSelector {
    /// Returns the destination of the next datagram.
    pub(super) fn select(&mut self, now: Instant, purpose: Purpose) -> Option<Endpoint> {
        match (purpose, self.active_connection(now)) {
            (Purpose::UdpProbe, None) => None,
            // Some probes arrive. Find out whether they do at the endpoint that data would use.
            (Purpose::UdpProbe, Some(_))
                if self.is_udp_confirmed(now) && self.receives_udp(now) =>
            {
                self.current
            }
            (Purpose::UdpProbe, Some(_)) => self.rotate(now),
            (_, Some(connection)) => Some(connection),
            (Purpose::Data { is_overdue: false }, None) => self.current,
            (Purpose::Data { is_overdue: true }, None) => {
                self.record_attempt();
                self.rotate(now)
            }
            // Choose by the attempt number, so that consecutive initiations cover every endpoint.
            // The cursor could skip endpoints, because transport data advances it too.
            (Purpose::Initiation { attempt }, None) => self.nth(attempt as usize),
        }
    }

    /// Returns the destinations of probes to all UDP endpoints but the current one.
    ///
    /// The peer's next reports may be about those probes, so they count as ambiguous.
    pub(super) fn select_others(&mut self, now: Instant) -> Vec<Endpoint> {
        self.rotated_at = Some(now);
        self.rotation().skip(1).collect()
    }

    fn rotate(&mut self, now: Instant) -> Option<Endpoint> {
        self.rotated_at = Some(now);
        let position = self.cursor % self.rotation_len();
        self.cursor = position + 1;
        self.nth(position)
    }

    fn nth(&self, position: usize) -> Option<Endpoint> {
        self.rotation().nth(position % self.rotation_len())
    }

    /// Returns the UDP endpoints in the order in which they are tried: the current one, then the
    /// other candidates.
    pub(super) fn rotation(&self) -> impl Iterator<Item = Endpoint> + '_ {
        let current = self.current.map(|endpoint| endpoint.address);
        let others =
            self.candidates.iter().filter(move |candidate| Some(candidate.address) != current);
        self.current.into_iter().chain(others.map(|candidate| candidate.address.into()))
    }

    /// Returns the number of attempts that cover every UDP endpoint; at least 1.
    pub(super) fn rotation_len(&self) -> usize {
        self.rotation().count().max(1)
    }

    /// Begins a trial of an endpoint that may be better than the current one, and returns that
    /// endpoint. The caller sends a handshake initiation to it.
    pub(super) fn begin_trial(&mut self, now: Instant) -> Option<Endpoint> {
        let current = self.current?.address;
        let is_lossy = self.loss_score >= LOSS_THRESHOLD;
        let candidate = self.candidates.iter().find(|candidate| {
            candidate.address != current
                && candidate.origin != Origin::Learned
                && (is_lossy || self.is_preferred(candidate.address, current))
                && self.hold_downs.get(&candidate.address).is_none_or(|until| now >= *until)
        });
        let address = candidate?.address;
        if self.uses_tcp(now) {
            return None;
        }
        debug!(to = %address, is_lossy, "trying another endpoint");
        self.hold_down(address, now + TRIAL_INTERVAL);
        self.trial = Some(address);
        Some(address.into())
    }

    /// Handles a handshake response, which ends a trial regardless of the path that it arrived on.
    pub(super) fn end_trial(&mut self, now: Instant) {
        if self.trial.take().is_some() {
            self.pinned_until = Some(now + DRAIN_TIME);
        }
    }

    /// Returns true if the configuration lists `address`, and it ranks above `other`.
    fn is_preferred(&self, address: SocketAddr, other: SocketAddr) -> bool {
        let position =
            |address| self.candidates.iter().position(|candidate| candidate.address == address);
        match (self.origin(address), self.origin(other)) {
            // A learned address has no rank, so there is no failback to it. There is one from it
            // only if a listed address has replaced it.
            (Origin::Learned, _) => false,
            (_, Origin::Learned) => self.replaced == Some(other),
            (origin @ Origin::Resolved { .. }, other) if origin == other => false,
            _ => position(address) < position(other),
        }
    }

    fn hold_down(&mut self, address: SocketAddr, until: Instant) {
        if self.is_listed(address) {
            let held = self.hold_downs.entry(address).or_insert(until);
            *held = until.max(*held);
        }
    }

    // Configuration.

    /// Replaces the candidates. The current endpoint stays if the configuration still lists it.
    ///
    /// A learned address is tried first if the configuration also lists it. Otherwise it is tried
    /// last, because the operator may have replaced that address on purpose.
    pub(super) fn set_candidates(&mut self, candidates: Vec<Candidate>) {
        let (learned, listed): (Vec<_>, Vec<_>) =
            candidates.into_iter().partition(|candidate| candidate.origin == Origin::Learned);
        if let Some(former) = learned.iter().find(|candidate| self.is_listed(candidate.address)) {
            self.replaced = Some(former.address);
        }
        self.candidates.clear();
        for candidate in listed.iter().chain(&learned) {
            if self.candidate(candidate.address).is_none() {
                self.candidates.push(*candidate);
            }
        }
        let first = learned
            .iter()
            .find(|candidate| self.is_listed(candidate.address))
            .or(self.candidates.first());
        if let Some(first) = first
            && !self.current.is_some_and(|current| self.is_listed(current.address))
        {
            self.current = Some(first.address.into());
            self.loss_score = 0;
        }
        let is_candidate =
            |address: &_| self.candidates.iter().any(|candidate| candidate.address == *address);
        self.silent_endpoints.retain(is_candidate);
        self.hold_downs.retain(|address, _| is_candidate(address));
    }

    /// Records that neither this host nor the peer has an endpoint.
    pub(super) fn set_no_endpoint(&mut self) {
        self.has_no_endpoint = true;
    }

    /// Sets the addresses that this host dials.
    pub(super) fn set_tcp_endpoints(&mut self, endpoints: Vec<SocketAddr>) {
        self.tcp.endpoints = endpoints;
    }

    // Events.

    /// Follows the peer to the UDP source of an authenticated message.
    pub(super) fn roam(&mut self, now: Instant, to: Endpoint) {
        let was_rotating = self.cursor > 0;
        // While our datagrams do not arrive, the probes must reach every endpoint, however often
        // the peer is heard.
        if self.tcp.report != Some(false) {
            self.cursor = 0;
        }
        if let Some(before) = self.current.filter(|before| before.address != to.address) {
            if self.pinned_until.is_some_and(|until| now < until) {
                return;
            }
            self.endpoint_changed(now, before.address, to.address, was_rotating);
        }
        self.current = Some(to);
    }

    #[cold]
    fn endpoint_changed(
        &mut self,
        now: Instant,
        from: SocketAddr,
        to: SocketAddr,
        was_silent: bool,
    ) {
        debug!(%from, %to, origin = ?self.origin(to), "endpoint changed");
        // The rotation has a new order, in which the old position could skip an endpoint each time.
        self.cursor = 0;
        self.silent_endpoints.retain(|address| ![from, to].contains(address));
        if was_silent && self.is_listed(from) {
            self.silent_endpoints.push(from);
        }

        if std::mem::take(&mut self.loss_score) >= ROAMING_LOSS_THRESHOLD {
            self.hold_down(from, now + LOSSY_HOLD_DOWN);
            if self.trial == Some(to) {
                // Allow another trial of the new endpoint at once, in case the peer's datagrams
                // make us roam back to the lossy one.
                self.hold_downs.remove(&to);
            }
        } else if self.is_preferred(from, to) {
            self.hold_down(from, now + FAILBACK_DELAY);
        }
    }

    /// Updates the loss score for a received UDP datagram.
    ///
    /// `missing` is the size of the counter gap before the datagram, or -1 if it is late and fills
    /// a gap.
    pub(super) fn update_loss_score(&mut self, missing: i64) {
        self.loss_score = match missing {
            0 => self.loss_score.saturating_sub(1),
            ..0 => self.loss_score.saturating_sub(GAP_PENALTY),
            1.. => (self.loss_score + GAP_PENALTY).min(2 * LOSS_THRESHOLD),
        };
    }

    /// Records whether transport data or a handshake response came by UDP or TCP. Returns true if
    /// it came on a new TCP connection.
    pub(super) fn heard(&mut self, now: Instant, from: &Endpoint) -> bool {
        self.forget_old_addresses(from);
        if from.is_udp() {
            self.tcp.heard_by_udp = Some(now);
            return false;
        }
        self.tcp.heard_by_tcp = Some(now);
        self.tcp.last_activity = Some(now);
        self.tcp.last_ip = Some(from.address.ip());
        self.tcp.is_unroutable = false;
        let before = self.tcp.connection.replace(*from);
        before.is_none_or(|before| before.stream != from.stream)
    }

    /// Forgets where the peer was heard before, if it is now heard at a listed address.
    ///
    /// The old address was kept in case a DNS answer is wrong. It may have a new owner by now.
    fn forget_old_addresses(&mut self, from: &Endpoint) {
        let ip = from.address.ip();
        if self.candidates.iter().any(|candidate| candidate.origin == Origin::Learned) {
            // The source port of a TCP connection says nothing about the peer's UDP port.
            let is_source = |at: SocketAddr| at == from.address || !from.is_udp() && at.ip() == ip;
            let is_listed = |path: &Candidate| path.origin != Origin::Learned;
            if self.candidates.iter().any(|path| is_listed(path) && is_source(path.address)) {
                self.candidates.retain(|path| is_listed(path) || is_source(path.address));
            }
        }
        if self.tcp.connection.is_none() && self.tcp.endpoints.iter().any(|at| at.ip() == ip) {
            self.tcp.last_ip.take_if(|last| *last != ip);
        }
    }

    /// Records the peer's report of whether it receives our UDP datagrams.
    pub(super) fn report_received(&mut self, now: Instant, receives_udp: bool) {
        self.tcp.last_activity = Some(now);
        self.tcp.report = Some(receives_udp);
        if receives_udp {
            self.tcp.udp_confirmed_at = Some(now);
        }
    }

    /// Returns true if datagrams have switched between UDP and TCP since the last call.
    pub(super) fn poll_transport_change(&mut self, now: Instant) -> bool {
        let uses_tcp = self.uses_tcp(now);
        let has_changed = std::mem::replace(&mut self.tcp.was_in_use, uses_tcp) != uses_tcp;
        if has_changed {
            debug!(uses_tcp, "transport changed");
        }
        has_changed
    }

    /// Forgets the TCP connection. Returns true if it was in use.
    pub(super) fn connection_closed(&mut self) -> bool {
        self.tcp.connection = None;
        self.tcp.report = None;
        std::mem::take(&mut self.tcp.was_in_use)
    }

    /// Lets the kernel choose the source address again.
    pub(super) fn forget_source(&mut self) {
        if let Some(endpoint) = &mut self.current {
            endpoint.source = None;
        }
    }

    /// Records an attempt to reach an endpoint.
    ///
    /// If the previous attempt caused no routing error, the count of such errors restarts.
    pub(super) fn record_attempt(&mut self) {
        if std::mem::replace(&mut self.has_attempt_without_error, true) {
            self.unroutable_attempts = 0;
        }
    }

    /// Records that the host had no route for the last attempt.
    pub(super) fn no_route(&mut self) {
        if std::mem::take(&mut self.has_attempt_without_error) {
            self.unroutable_attempts += 1;
        }
    }

    /// Records whether the host had a route to one of the addresses that it has dialed.
    pub(super) fn set_tcp_route(&mut self, has_route: bool) {
        self.tcp.is_unroutable = !has_route;
    }

    // State.

    /// Returns true if there is a UDP endpoint or an active TCP connection to send to.
    pub(super) fn has_destination(&self, now: Instant) -> bool {
        self.current.is_some() || self.active_connection(now).is_some()
    }

    /// Returns true if datagrams are sent over the TCP connection.
    pub(super) fn uses_tcp(&self, now: Instant) -> bool {
        self.active_connection(now).is_some()
    }

    /// Returns true if the peer currently reports that our UDP datagrams arrive.
    pub(super) fn is_udp_confirmed(&self, now: Instant) -> bool {
        self.tcp.report == Some(true) && !self.is_tcp_stalled(now)
    }

    /// Returns true if a new TCP connection has not delivered the peer's first report yet.
    ///
    /// Meanwhile we send over UDP, without knowing whether our datagrams arrive.
    pub(super) fn awaits_report(&self, now: Instant) -> bool {
        self.tcp.connection.is_some()
            && self.tcp.report.is_none()
            && !self.is_tcp_stalled(now)
            && self.receives_udp(now)
    }

    /// Returns the current UDP endpoint.
    pub(super) fn udp_endpoint(&self) -> Option<Endpoint> {
        self.current
    }

    /// Returns the address that `status` shows: the UDP endpoint, or else the remote address of the
    /// TCP connection.
    pub(super) fn address(&self) -> Option<SocketAddr> {
        self.current.or(self.tcp.connection).map(|endpoint| endpoint.address)
    }

    /// Returns the candidates that did not respond when they were last in use.
    pub(super) fn silent_endpoints(&self) -> &[SocketAddr] {
        &self.silent_endpoints
    }

    /// Returns true if the configuration lists this address, or a host name that resolves to it.
    pub(super) fn is_listed(&self, address: SocketAddr) -> bool {
        self.origin(address) != Origin::Learned
    }

    /// Returns true if a UDP endpoint, or the TCP connection, has this IP address and port.
    pub(super) fn has_endpoint(&self, address: SocketAddr) -> bool {
        self.rotation().chain(self.tcp.connection).any(|endpoint| endpoint.address == address)
    }

    /// Returns true if an endpoint, or the last TCP connection, has this IP address.
    pub(super) fn has_ip(&self, address: IpAddr) -> bool {
        self.rotation().any(|endpoint| endpoint.address.ip() == address)
            || self.tcp.endpoints.iter().any(|endpoint| endpoint.ip() == address)
            || self.tcp.last_ip == Some(address)
    }

    /// Returns false if the host has no route to any UDP endpoint of the peer.
    ///
    /// For a peer without UDP endpoints, the TCP endpoints count instead.
    pub(super) fn has_route(&self) -> bool {
        match self.current {
            Some(_) => self.unroutable_attempts < self.rotation_len(),
            None => !self.tcp.is_unroutable,
        }
    }

    /// Returns true if neither this host nor the peer has an endpoint.
    pub(super) fn has_no_endpoint(&self) -> bool {
        self.has_no_endpoint
    }

    /// Returns the TCP connection, whether it is in use or a standby.
    pub(super) fn connection(&self) -> Option<Endpoint> {
        self.tcp.connection
    }

    /// Returns true if `stream` is the peer's TCP connection.
    pub(super) fn owns_stream(&self, stream: Stream) -> bool {
        self.tcp.connection.is_some_and(|own| own.stream == Some(stream))
    }

    /// Returns the IP address at which the peer was last heard by TCP.
    pub(super) fn last_tcp_ip(&self) -> Option<IpAddr> {
        self.tcp.last_ip
    }

    /// Returns true if the peer's UDP datagrams arrive.
    pub(super) fn receives_udp(&self, now: Instant) -> bool {
        self.tcp.heard_by_udp.is_some_and(|at| now < at + SILENT_AFTER)
    }

    /// Returns true if the peer has just used TCP. Gaps in the peer's counters then come from
    /// reordering or lost UDP probes, and do not count as loss.
    pub(super) fn has_recent_tcp(&self, now: Instant) -> bool {
        self.tcp.heard_by_tcp.is_some_and(|at| now < at + DRAIN_TIME)
    }

    /// Returns the directions in which TCP replaces blocked UDP.
    pub(super) fn tcp_directions(&self, now: Instant) -> Tcp {
        let is_replaced = |last_udp: Option<Instant>| {
            self.tcp.connection.is_some() && last_udp.is_none_or(|at| now >= at + UDP_BLOCKED_AFTER)
        };
        Tcp { to: is_replaced(self.tcp.udp_confirmed_at), from: is_replaced(self.tcp.heard_by_udp) }
    }

    /// Returns the TCP connection if it currently carries our datagrams.
    fn active_connection(&self, now: Instant) -> Option<Endpoint> {
        let connection = self.tcp.connection?;
        let uses_udp = match self.tcp.report {
            Some(true) => self.is_tcp_stalled(now) || !self.is_endpoint_unknown(now),
            Some(false) if !self.is_tcp_stalled(now) => false,
            // Without a current report, assume that UDP works in both directions or in neither.
            _ => self.receives_udp(now),
        };
        (!uses_udp).then_some(connection)
    }

    /// Returns true if the peer's report may be about probes to another endpoint than `current`.
    ///
    /// Hearing the peer at `current` is no proof, because that path may work in one direction only.
    fn is_endpoint_unknown(&self, now: Instant) -> bool {
        let is_report_ambiguous =
            || self.rotated_at.is_some_and(|at| self.tcp.udp_confirmed_at < Some(at + REPORT_LAG));
        self.tcp.was_in_use
            && (!self.receives_udp(now) || is_report_ambiguous())
            && self.rotation_len() > 1
    }

    fn is_tcp_stalled(&self, now: Instant) -> bool {
        self.tcp.last_activity.is_none_or(|at| now >= at + SILENT_AFTER)
    }

    fn candidate(&self, address: SocketAddr) -> Option<&Candidate> {
        self.candidates.iter().find(|candidate| candidate.address == address)
    }

    fn origin(&self, address: SocketAddr) -> Origin {
        self.candidate(address).map_or(Origin::Learned, |candidate| candidate.origin)
    }
}
