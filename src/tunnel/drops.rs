//! The reasons why packets are dropped. Each has a label for metrics, `status` and hushwire(8).

use serde::Serialize;

macro_rules! drop_reasons {
    ($($(#[doc = $doc:literal])+ $name:ident = $label:literal,)+) => {
        /// The reason why a packet was not delivered.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum DropReason {
            $($(#[doc = $doc])+ $name,)+
        }

        impl DropReason {
            /// Every reason, in display order.
            pub const ALL: &[DropReason] = &[$(DropReason::$name,)+];

            /// Returns the label in metrics, `status` and hushwire(8).
            pub fn label(self) -> &'static str {
                match self {
                    $(DropReason::$name => $label,)+
                }
            }
        }
    };
}

drop_reasons! {
    /// From the TUN: not an IP packet, or its length field is wrong.
    MalformedPacket = "malformed_packet",
    /// From the TUN: no peer has the destination in its allowed IPs.
    NoPeer = "no_peer",
    /// From the TUN: one of our own datagrams, because the route to an endpoint leads into the
    /// tunnel.
    RoutingLoop = "routing_loop",
    /// From the TUN: the peer has no endpoint, and no datagram has arrived from it.
    NoEndpoint = "no_endpoint",
    /// From the TUN: the peer had no session, and too many packets were already waiting for one.
    StagedOverflow = "staged_overflow",
    /// From the TUN: waited for a session that was not established in time.
    StagedExpired = "staged_expired",
    /// From the TUN: the machine is too busy to encrypt everything. A segment was dropped so that
    /// its TCP connection slows down, or a large packet (up to 64 KiB) because too many waited.
    Backlog = "backlog",
    /// To the underlay: the kernel refused the datagram (no route, too large, buffer full).
    SendFailed = "send_failed",
    /// To the TUN: the kernel refused the packet (interface down or gone).
    TunWriteFailed = "tun_write_failed",
    /// From the underlay: not a WireGuard message by its type and length.
    MalformedMessage = "malformed_message",
    /// From the underlay: a handshake message with a mac1 for another public key.
    InvalidMac = "invalid_mac",
    /// From the underlay: a handshake message while under load, answered with a cookie reply.
    UnderLoad = "under_load",
    /// From the underlay: a valid initiation by a key that belongs to no peer.
    UnknownPeer = "unknown_peer",
    /// From the underlay: a handshake message that does not authenticate.
    InvalidHandshake = "invalid_handshake",
    /// From the underlay: an initiation whose timestamp is not newer than the last one. It was
    /// replayed, or the peer's clock was set back.
    ReplayedHandshake = "replayed_handshake",
    /// From the underlay: a receiver index without a session or handshake.
    UnknownIndex = "unknown_index",
    /// From the underlay: transport data of a session that is older than 180 s or has used up its
    /// counter.
    SessionExpired = "session_expired",
    /// From the underlay: transport data that does not authenticate.
    InvalidTag = "invalid_tag",
    /// From the underlay: transport data with a repeated counter, or one that is too old for the
    /// replay window.
    Replayed = "replayed",
    /// From a peer: the decrypted bytes are not an IP packet.
    MalformedInner = "malformed_inner",
    /// From a peer: a congested router has marked the datagram, but the packet in it does not
    /// support ECN. It was delivered without the mark; this is not a loss.
    CongestionMarked = "congestion_marked",
    /// From a peer: the source of the packet is not in the peer's allowed IPs.
    DisallowedSource = "disallowed_source",
}

/// Dropped packets, counted by reason.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Drops {
    counts: [u64; DropReason::ALL.len()],
    gossip_expired: u64,
}

impl Drops {
    /// Counts one packet.
    pub fn count(&mut self, reason: DropReason) {
        self.add(reason, 1);
    }

    /// Counts several packets.
    pub fn add(&mut self, reason: DropReason, packets: usize) {
        if let Some(counter) = self.counts.get_mut(reason as usize) {
            *counter += packets as u64;
        }
    }

    /// Returns the packets dropped for this reason.
    pub fn get(&self, reason: DropReason) -> u64 {
        self.counts.get(reason as usize).copied().unwrap_or(0)
    }

    /// Returns the packets dropped for any reason.
    pub fn total(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// Returns the unacknowledged gossip datagrams that the resend buffer has discarded.
    ///
    /// They have no [`DropReason`], and are not part of [`Drops::total`]: each was sent, or may
    /// have been.
    pub fn gossip_expired(&self) -> u64 {
        self.gossip_expired
    }

    pub(super) fn with_gossip_expired(&self, gossip_expired: u64) -> Self {
        Self { gossip_expired, ..*self }
    }

    /// Returns every reason with its count, including zeros.
    pub fn iter(&self) -> impl Iterator<Item = (DropReason, u64)> + '_ {
        DropReason::ALL.iter().map(|&reason| (reason, self.get(reason)))
    }
}

impl Serialize for Drops {
    /// Writes a map from label to count, including zeros.
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.iter().map(|(reason, count)| (reason.label(), count)))
    }
}
