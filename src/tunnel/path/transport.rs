//! The way that datagrams to a peer take: UDP, or a TCP connection while UDP does not arrive.
//!
//! Each direction has its own way. Over the connection, each end reports twice a second whether the other one's datagrams
//! arrive by UDP. While they do not, all take the connection, and keepalives go on to try UDP. So a path on which UDP passes
//! in one direction only loses nothing, and UDP takes over as soon as the peer has received it.

use std::time::{Duration, Instant};

use tracing::debug;

use crate::net::datagram::{Endpoint, Stream};
use crate::net::ip::Ecn;
use crate::tunnel::peer::{Context, Peer};
use crate::tunnel::snapshot::Tcp;
use crate::tunnel::timers::SILENT_AFTER;

/// The time after which datagrams of the other way have no influence on the present one.
const IN_FLIGHT: Duration = Duration::from_secs(1);
/// A lost keepalive makes a way look dead for less than this time.
const LASTING: Duration = Duration::from_secs(2);

/// The ways between this machine and a peer.
#[derive(Debug, Default)]
pub(crate) struct Way {
    /// The connection on which the peer was heard last.
    stream: Option<Endpoint>,
    /// The time of its last transport data on a connection.
    heard_by_stream: Option<Instant>,
    /// The time of its last authenticated datagram by UDP.
    heard_by_udp: Option<Instant>,
    /// The last time at which our datagrams arrived by UDP, as the peer has reported.
    arrived: Option<Instant>,
    /// True if the last report says so; `None` before the first one.
    arrives: Option<bool>,
    /// The number of datagrams that have tried UDP.
    tries: usize,
}

impl Way {
    /// Handles transport data or a handshake response. Returns true if it is the first datagram on a connection.
    fn heard(&mut self, now: Instant, from: &Endpoint) -> bool {
        if from.stream.is_none() {
            self.heard_by_udp = Some(now);
            return false;
        }
        self.heard_by_stream = Some(now);
        let before = self.stream.replace(*from);
        before.is_none_or(|before| before.stream != from.stream)
    }

    /// Returns the connection if datagrams to the peer take it now.
    fn stream_in_use(&self, now: Instant) -> Option<Endpoint> {
        let stream = self.stream?;
        let arrives = self.arrives.unwrap_or_else(|| self.is_heard_by_udp(now));
        (!arrives).then_some(stream)
    }

    fn is_heard_by_udp(&self, now: Instant) -> bool {
        self.heard_by_udp.is_some_and(|at| now < at + SILENT_AFTER)
    }

    /// Returns true if this connection is with the peer.
    pub(crate) fn has(&self, stream: Stream) -> bool {
        self.stream.is_some_and(|own| own.stream == Some(stream))
    }

    /// Returns true if there is a connection with the peer.
    pub(crate) fn has_stream(&self) -> bool {
        self.stream.is_some()
    }

    /// Handles the end of the connection.
    pub(crate) fn close(&mut self) {
        (self.stream, self.arrives) = (None, None);
    }

    /// Returns true if the peer has just used a connection. Its datagrams by UDP and those on the connection arrive in
    /// another order than they were sent, and some were meant to be lost.
    pub(crate) fn is_mixed(&self, now: Instant) -> bool {
        self.heard_by_stream.is_some_and(|at| now < at + IN_FLIGHT)
    }

    /// Returns the directions in which UDP has not passed for a while, and the connection replaces it.
    pub(crate) fn tcp(&self, now: Instant) -> Tcp {
        let is_dead = |last: Option<Instant>| last.is_none_or(|at| now >= at + LASTING);
        let is_open = self.stream.is_some();
        Tcp { to: is_open && is_dead(self.arrived), from: is_open && is_dead(self.heard_by_udp) }
    }
}

impl Peer {
    /// Returns where datagrams to the peer go now.
    pub(crate) fn destination(&self, now: Instant) -> Option<Endpoint> {
        self.way.stream_in_use(now).or(self.addresses.endpoint)
    }

    /// Returns the address of the peer for UDP, or that of its connection if it has none.
    pub(crate) fn address(&self) -> Option<Endpoint> {
        self.addresses.endpoint.or(self.way.stream)
    }

    /// Returns the connection if datagrams to the peer take it now.
    pub(crate) fn stream_in_use(&self, now: Instant) -> Option<Endpoint> {
        self.way.stream_in_use(now)
    }

    /// Handles the way that an authenticated datagram of the peer has taken.
    pub(crate) fn heard_on(&mut self, cx: &Context<'_>, from: &Endpoint) {
        if self.way.heard(cx.now, from) {
            debug!(peer = %self.public_key, from = %from.address, "the peer is heard by TCP");
            self.timers.report_wanted(cx.now);
        }
    }

    /// Reports to the peer whether its datagrams arrive by UDP, and tries UDP if ours do not.
    pub(crate) fn report(&mut self, cx: &mut Context<'_>) {
        let Some(stream) = self.way.stream else { return };
        let arrives = self.way.is_heard_by_udp(cx.now);
        if let Some(report) = cx.datagrams.reserve(1).first_mut() {
            *report = arrives.into();
        }
        self.push(cx, stream, Ecn::NotCapable, 1);
        if self.way.stream_in_use(cx.now).is_some() {
            self.try_udp(cx);
        }
        self.timers.reported(cx.now);
    }

    /// Handles a report of the peer.
    pub(crate) fn receive_report(&mut self, cx: &mut Context<'_>, arrives: bool) {
        let before = self.way.stream_in_use(cx.now).is_some();
        self.way.arrives = Some(arrives);
        if arrives {
            self.way.arrived = Some(cx.now);
        }
        let is_in_use = self.way.stream_in_use(cx.now).is_some();
        if is_in_use != before {
            debug!(peer = %self.public_key, is_in_use, "the way to the peer has changed");
        }
        if is_in_use && !before {
            // What was sent since the peer received the last datagram is lost.
            self.send_unheard_gossip(cx);
        }
    }

    /// Sends a keepalive by UDP, to the addresses of the peer in turn.
    fn try_udp(&mut self, cx: &mut Context<'_>) {
        let count = self.addresses.all().count().max(1);
        let next = self.addresses.all().nth(self.way.tries % count);
        self.way.tries = self.way.tries.wrapping_add(1);
        if let Some(address) = next
            && let Some(length) = self.seal_into(cx, &[])
        {
            self.push(cx, address, Ecn::NotCapable, length);
        }
    }
}
