//! The ingress probe: tests whether a connection from the tunnel reaches the local gossip port.
//!
//! The device writes a SYN to the TUN on behalf of a peer. Without a firewall, the kernel always
//! responds to a SYN, so three consecutive probes without a response indicate a firewall. The
//! response never leaves the host, and Alertmanager never sees the connection.

use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use crate::net::ip::Headers;
use crate::net::tcp::{SYN, Segment};

/// Interval of the probes. It stays below the rate at which `ufw limit` blocks an address: six new
/// connections in 30 s.
const INTERVAL: Duration = Duration::from_secs(7);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
/// Consecutive lost probes that indicate a firewall. A busy host may lose one.
const LOSS_THRESHOLD: u32 = 3;
/// The source ports of the probes. They are Linux's ephemeral ports, because a firewall may admit
/// no others.
const SOURCE_PORTS: RangeInclusive<u16> = 32_768..=60_999;
/// The length of the TUN's queue. After this many packets in one round, the queue may have
/// overflowed and dropped a response.
const TUN_QUEUE_LEN: usize = 500;

/// The state of Alertmanager's gossip port, as seen by a connection from the tunnel.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum GossipPort {
    /// Not probed, or this host has no Alertmanager.
    #[default]
    Unknown,
    /// A firewall drops the connection.
    Dropped,
    /// No process listens there.
    Closed,
    Open,
}

/// The current round of probes, one for each peer.
#[derive(Debug, Default)]
pub(super) struct Round {
    began_at: Option<Instant>,
    /// Source port and sequence number of the SYNs.
    port: u16,
    sequence: u32,
    /// Packets read from the TUN since the round began.
    packets: usize,
}

impl Round {
    pub(super) fn begin(now: Instant, rng: &mut fastrand::Rng) -> Self {
        Self { began_at: Some(now), port: rng.u16(SOURCE_PORTS), sequence: rng.u32(..), packets: 0 }
    }

    pub(super) fn tun_packet_read(&mut self) {
        self.packets = self.packets.saturating_add(1);
    }

    /// Returns true if the next round is due.
    pub(super) fn is_over(&self, now: Instant, is_undecided: bool) -> bool {
        let interval = if is_undecided { RESPONSE_TIMEOUT } else { INTERVAL };
        self.began_at.is_none_or(|began_at| now >= began_at + interval)
    }

    /// Returns true if too few packets have passed for the TUN's queue to overflow and drop a
    /// response.
    pub(super) fn is_reliable(&self) -> bool {
        self.packets < TUN_QUEUE_LEN
    }

    /// Returns the TCP segment of a packet from the TUN, if the packet responds to this round's
    /// probes.
    ///
    /// For an ICMP error, it returns the probe's SYN, which the error quotes.
    pub(super) fn response(&self, headers: &Headers, packet: &[u8]) -> Option<Segment> {
        if let Some(response) = Segment::of(headers, packet) {
            let is_ours = response.to.port() == self.port
                && response.acknowledged == self.sequence.wrapping_add(1);
            return is_ours.then_some(response);
        }
        let quoted = packet.get(headers.transport + 8..headers.length)?;
        let syn = Segment::of(&Headers::of(quoted)?, quoted)?;
        (syn.from.port() == self.port && syn.sequence == self.sequence).then_some(syn)
    }
}

/// The probes on behalf of one peer.
#[derive(Debug, Default)]
pub(super) struct IngressProbe {
    /// The overlay addresses of the peer and of this host, if both have an Alertmanager.
    members: Option<(IpAddr, IpAddr)>,
    is_pending: bool,
    /// Consecutive probes without a response.
    lost_probes: u32,
    result: GossipPort,
    /// True if the port was closed, and an Alertmanager may have started since.
    is_outdated: bool,
}

impl IngressProbe {
    pub(super) fn set_members(&mut self, peer: IpAddr, own: IpAddr) {
        self.members = Some((peer, own));
    }

    /// Returns the SYN for a new round.
    ///
    /// An unanswered previous probe counts as lost, but only if `was_reliable` is true: the TUN's
    /// queue cannot have dropped the response.
    pub(super) fn next_syn(
        &mut self,
        round: &Round,
        port: u16,
        was_reliable: bool,
    ) -> Option<Vec<u8>> {
        let (peer, own) = self.members?;
        let was_pending = std::mem::take(&mut self.is_pending);
        if was_pending && was_reliable {
            self.lost_probes += 1;
        }
        if self.lost_probes >= LOSS_THRESHOLD {
            self.result = GossipPort::Dropped;
            self.is_outdated = false;
        }

        let syn = Segment {
            from: SocketAddr::new(peer, round.port),
            to: SocketAddr::new(own, port),
            sequence: round.sequence,
            acknowledged: 0,
            flags: SYN,
        };
        let packet = syn.to_packet()?;
        self.is_pending = true;
        Some(packet)
    }

    pub(super) fn responded(&mut self, result: GossipPort) {
        *self = Self { members: self.members, result, ..Self::default() };
    }

    /// Records that a process has bound the gossip port, without waiting for the next probe.
    pub(super) fn port_in_use(&mut self) {
        if self.result == GossipPort::Closed {
            self.result = GossipPort::Open;
            self.is_outdated = false;
        }
    }

    /// Marks a result of `Closed` as outdated, because Alertmanager may have started since.
    ///
    /// The result is `Unknown` until the next probe, which is then due within a second.
    pub(super) fn invalidate_closed(&mut self) {
        self.is_outdated = self.result == GossipPort::Closed;
    }

    /// Forgets all results.
    pub(super) fn reset(&mut self) {
        *self = Self { members: self.members, ..Self::default() };
    }

    pub(super) fn members(&self) -> Option<(IpAddr, IpAddr)> {
        self.members
    }

    pub(super) fn result(&self) -> GossipPort {
        if self.is_outdated { GossipPort::Unknown } else { self.result }
    }

    /// Returns true if the next probe should follow soon: the last one is unanswered, or outdated.
    ///
    /// Once a firewall has been found, an unanswered probe is expected, and does not speed up the
    /// next one.
    pub(super) fn is_undecided(&self) -> bool {
        self.is_outdated || (self.is_pending && self.result != GossipPort::Dropped)
    }
}
