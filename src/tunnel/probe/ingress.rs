//! Tests whether a connection that comes out of the tunnel reaches the gossip port, or a firewall of this machine drops it.
//!
//! The device writes the first packet of a TCP connection (SYN) to the TUN, in the name of a peer. Any machine answers that,
//! so three tests in a row without an answer mean a firewall. The device takes the answer out of the TUN and refuses the
//! connection, before Alertmanager has seen it.

use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use crate::net::ip::Headers;
use crate::net::tcp::{SYN, Segment};

/// Interval of the tests. Some firewalls allow six new connections of one address in 30 s, as `ufw limit` does.
const INTERVAL: Duration = Duration::from_secs(7);
/// Time for an answer.
const PATIENCE: Duration = Duration::from_secs(1);
/// A busy machine may lose a test.
const ENOUGH: u32 = 3;
/// The ports from which Linux connects. A firewall may let no others in.
const PORTS: RangeInclusive<u16> = 32_768..=60_999;
/// The length of the TUN's queue. Once as many packets have come from there, it may have been full, and without the answer.
const QUEUE: usize = 500;

/// What a connection to Alertmanager's gossip port meets, if it comes out of the tunnel.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum GossipPort {
    /// Not tested, or this machine has no Alertmanager.
    #[default]
    Unknown,
    /// A firewall drops it.
    Dropped,
    /// No program listens there.
    Closed,
    Open,
}

/// The present test, which is the same for all peers.
#[derive(Debug, Default)]
pub(crate) struct Test {
    began: Option<Instant>,
    /// Source port and sequence number of the requests.
    port: u16,
    sequence: u32,
    /// Packets that have come from the TUN since the test began.
    pub(crate) packets: usize,
}

impl Test {
    /// Returns true if it is time for the next test.
    pub(crate) fn is_over(&self, now: Instant, is_uncertain: bool) -> bool {
        let pause = if is_uncertain { PATIENCE } else { INTERVAL };
        self.began.is_none_or(|began| now >= began + pause)
    }

    /// Returns true if the TUN has surely kept each answer.
    pub(crate) fn is_reliable(&self) -> bool {
        self.packets < QUEUE
    }

    pub(crate) fn begin(now: Instant, rng: &mut fastrand::Rng) -> Self {
        Self { began: Some(now), port: rng.u16(PORTS), sequence: rng.u32(..), packets: 0 }
    }

    /// Returns the answer in a packet from the TUN, if it is one to this test. A rejection quotes the request, and counts as
    /// the request itself.
    pub(crate) fn answer(&self, headers: &Headers, packet: &[u8]) -> Option<Segment> {
        if let Some(answer) = Segment::of(headers, packet) {
            let is_ours = answer.to.port() == self.port
                && answer.acknowledged == self.sequence.wrapping_add(1);
            return Some(answer).filter(|_| is_ours);
        }
        let quoted = packet.get(headers.transport + 8..headers.length)?;
        let request = Segment::of(&Headers::of(quoted)?, quoted)?;
        let is_ours = request.from.port() == self.port && request.sequence == self.sequence;
        Some(request).filter(|_| is_ours)
    }
}

/// What the tests have shown for one peer.
#[derive(Debug, Default)]
pub(crate) struct WayIn {
    /// The overlay addresses of the peer and of this machine, where both have an Alertmanager.
    pub(crate) members: Option<(IpAddr, IpAddr)>,
    is_waiting: bool,
    /// Tests in a row without an answer.
    lost: u32,
    pub(crate) found: GossipPort,
}

impl WayIn {
    /// Returns true if the present test decides whether there is a firewall.
    pub(crate) fn is_uncertain(&self) -> bool {
        self.is_waiting && self.found != GossipPort::Dropped
    }

    /// Returns the request of the next test. The last one counts as lost without an answer, if `is_reliable`.
    pub(crate) fn request(&mut self, test: &Test, port: u16, is_reliable: bool) -> Option<Vec<u8>> {
        let (peer, own) = self.members?;
        if std::mem::take(&mut self.is_waiting) && is_reliable {
            self.lost += 1;
        }
        if self.lost >= ENOUGH {
            self.found = GossipPort::Dropped;
        }
        let request = Segment {
            from: SocketAddr::new(peer, test.port),
            to: SocketAddr::new(own, port),
            sequence: test.sequence,
            acknowledged: 0,
            flags: SYN,
        };
        let packet = request.to_packet()?;
        self.is_waiting = true;
        Some(packet)
    }

    /// Handles an answer. Returns true if a firewall was in the way until then.
    pub(crate) fn answered(&mut self, found: GossipPort) -> bool {
        (self.is_waiting, self.lost) = (false, 0);
        std::mem::replace(&mut self.found, found) == GossipPort::Dropped
    }

    /// Handles gossip that has left the port for the peer, so that a program has the port.
    pub(crate) fn gossips(&mut self) {
        if self.found == GossipPort::Closed {
            self.found = GossipPort::Open;
        }
    }

    /// Forgets the tests.
    pub(crate) fn forget(&mut self) {
        *self = Self { members: self.members, ..Self::default() };
    }
}
