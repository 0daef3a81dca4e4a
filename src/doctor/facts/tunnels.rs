//! The observations of each peer's tunnel and endpoints, and of this kernel's packet drops.
//!
//! No single probe is conclusive. A host may ignore or rate-limit pings, and a lossy link may drop
//! any of them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use super::firewall::Firewall;
use crate::health::cause::Cause;
use crate::health::cluster::GossipPort;
use crate::health::status::PeerStatus;

/// The number of small pings to each address, and the maximum number of large ones. If the small
/// pings pass, it is unlikely that this many large pings are all lost by chance.
pub(crate) const PING_COUNT: usize = 20;
/// The minimum number of lost packets that is reported. Any link loses one occasionally.
const LOSS_THRESHOLD: usize = 2;

#[derive(Default)]
pub(crate) struct Tunnels {
    /// One probe for each peer, in the order of the status.
    pub(crate) peers: Vec<PeerProbe>,
    /// The drop counters that have risen while a tunnel failed, one for each cause.
    pub(crate) drops: Vec<Drops>,
    /// The datagrams that the kernel has ever dropped at hushwire's sockets.
    pub(crate) socket_drops: u64,
    /// The endpoints of all machines. They are resolved only if a peer is silent.
    pub(crate) underlay: Underlay,
}

pub(crate) struct PeerProbe {
    pub(crate) peer: PeerStatus,
    pub(crate) tunnel: Tunnel,
    /// The faults of the peer's TCP endpoints. The endpoints are probed only if the peer is silent,
    /// or its TCP fallback is down.
    pub(crate) tcp_faults: Vec<Fault>,
    /// True if this machine's own drops explain the peer's silence or packet loss.
    pub(crate) is_dropped_here: bool,
}

pub(crate) enum Tunnel {
    /// The first handshake is in progress.
    Connecting,
    /// This machine routes the peer's overlay address outside the tunnel.
    Misrouted(IpAddr),
    /// Nothing arrives from the peer. Has one entry per path: its fault, or `None` if none was
    /// found on that path.
    Silent(Vec<Option<Fault>>),
    /// The running hushwire has identified the cause, so nothing was probed.
    Diagnosed,
    Up {
        /// The faults of the endpoints to which the peer would fail over.
        spare_faults: Vec<Fault>,
        /// The results of the probes through the tunnel; `None` if either machine lacks its
        /// interface.
        traffic: Option<Traffic>,
    },
}

/// A fault of an endpoint on the underlay.
pub(crate) enum Fault {
    /// The peer has no endpoint, and has not connected to us.
    NeverConnected,
    Unresolved {
        endpoint: String,
        error: String,
    },
    /// The host name resolves for `doctor`, but the running hushwire has no address for it.
    NoAddress {
        endpoint: String,
    },
    SlowDns {
        endpoint: String,
        error: String,
    },
    /// hushwire uses an address that the host name no longer resolves to.
    Stale {
        endpoint: String,
        resolved: SocketAddr,
        used: SocketAddr,
    },
    Loopback {
        endpoint: String,
        ip: IpAddr,
    },
    InOverlay {
        endpoint: String,
        ip: IpAddr,
    },
    /// One of these firewalls on this machine drops datagrams to the address.
    Blocked {
        address: SocketAddr,
        firewalls: Vec<Firewall>,
    },
    PortUnreachable(SocketAddr),
    SpareUnreachable(SocketAddr),
    TcpRefused(SocketAddr),
    TcpSilent(SocketAddr),
}

/// The results of the probes through a tunnel.
pub(crate) struct Traffic {
    /// How the peer's gossip port has responded to a connection.
    pub(crate) port: GossipPort,
    pub(crate) pings: Result<Replies, NoPings>,
    /// The number of the peer's datagrams that were lost during the probes, counted from the gaps
    /// in its sequence numbers.
    pub(crate) lost_datagrams: u64,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Replies {
    /// The replies to the [`PING_COUNT`] small pings.
    pub(crate) count: usize,
    /// True if a ping as large as the largest gossip datagram was answered.
    pub(crate) has_large: bool,
    /// The median round-trip time, if there are enough replies.
    pub(crate) round_trip: Option<Duration>,
}

/// Why a peer was not pinged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum NoPings {
    /// The filter does not allow ICMP.
    Filtered,
    /// This process may not open a socket for ICMP.
    Denied,
    /// Any other error, with its message.
    Failed(String),
}

/// A kernel drop counter that has increased.
pub(crate) struct Drops {
    pub(crate) cause: Cause,
    pub(crate) counter: String,
    pub(crate) rise: u64,
    pub(crate) time: Duration,
    /// The failing peers whose packets may be among the counted drops.
    pub(crate) peers: Vec<String>,
}

/// The addresses of each UDP endpoint of a machine.
pub(crate) type Endpoints = Vec<BTreeSet<IpAddr>>;

#[derive(Default)]
pub(crate) struct Underlay {
    /// This machine's endpoints; `None` if the file has no `[[peer]]` block for this machine.
    pub(crate) own: Option<Endpoints>,
    /// The other machines, by their names.
    pub(crate) peers: BTreeMap<String, Endpoints>,
    pub(crate) strict_uplink: Option<StrictUplink>,
}

/// A second uplink with a strict reverse path filter.
pub(crate) struct StrictUplink {
    pub(crate) name: String,
    /// The interface of the default route.
    pub(crate) default: String,
}

impl PeerProbe {
    /// Returns true if the peer is up, and no probe has found a fault.
    pub(crate) fn has_passed(&self) -> bool {
        let has_fault = match &self.tunnel {
            Tunnel::Connecting | Tunnel::Diagnosed => false,
            Tunnel::Misrouted(_) => true,
            Tunnel::Silent(paths) => paths.iter().any(Option::is_some),
            Tunnel::Up { spare_faults, traffic } => {
                spare_faults.iter().any(|fault| !matches!(fault, Fault::SlowDns { .. }))
                    || traffic
                        .as_ref()
                        .is_some_and(|traffic| traffic.has_loss() || traffic.drops_large())
            }
        };
        self.peer.up && !has_fault
    }

    pub(crate) fn traffic(&self) -> Option<&Traffic> {
        match &self.tunnel {
            Tunnel::Up { traffic, .. } => traffic.as_ref(),
            _ => None,
        }
    }

    pub(crate) fn has_loss(&self) -> bool {
        self.traffic().is_some_and(Traffic::has_loss)
    }
}

impl Tunnel {
    /// Returns true if each path of a silent peer has a known fault.
    pub(crate) fn is_explained(&self) -> bool {
        match self {
            Self::Misrouted(_) => true,
            Self::Silent(paths) => paths.iter().all(Option::is_some),
            Self::Connecting | Self::Diagnosed | Self::Up { .. } => false,
        }
    }
}

impl Traffic {
    /// Returns the replies if the peer has answered any ping.
    pub(crate) fn replies(&self) -> Option<Replies> {
        self.pings.as_ref().ok().copied().filter(|replies| replies.count > 0)
    }

    /// Returns true if datagrams were lost. Returns false if the small pings pass: then only large
    /// datagrams were lost, which [`Self::drops_large`] reports.
    pub(crate) fn has_loss(&self) -> bool {
        self.lost_datagrams >= LOSS_THRESHOLD as u64
            && self.pings.as_ref().ok().is_none_or(Replies::is_lossy)
    }

    /// Returns true if small pings pass, and no large one does.
    pub(crate) fn drops_large(&self) -> bool {
        self.replies().is_some_and(|replies| !replies.has_large && !replies.is_lossy())
    }
}

impl Replies {
    pub(crate) fn missing(&self) -> usize {
        PING_COUNT - self.count
    }

    pub(crate) fn is_lossy(&self) -> bool {
        self.missing() >= LOSS_THRESHOLD
    }
}
