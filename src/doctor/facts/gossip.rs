//! The observations of the gossip with the healthy peers. Only the members of healthy peers can be
//! expected in the cluster.

use std::net::SocketAddr;
use std::time::Duration;

#[derive(Default)]
pub(crate) struct Gossip {
    /// The member with the longest round trip, if two measurements have exceeded Alertmanager's
    /// probe timeout.
    pub(crate) slow_peer: Option<SlowPeer>,
    /// The comparison of the peers with the member list; `None` if there is no member list. Also
    /// `None` while a member is outside the overlay: that member has its own finding, and the
    /// comparison would report it again as missing.
    pub(crate) listing: Option<MemberListing>,
    /// The clusters on the gossip ports after the first, such as Grafana's.
    pub(crate) other_ports: Vec<OtherPort>,
}

pub(crate) struct SlowPeer {
    pub(crate) name: String,
    pub(crate) round_trip: Duration,
}

/// The result of comparing the healthy peers with Alertmanager's member list.
#[derive(Default)]
pub(crate) struct MemberListing {
    /// True if every peer with a member is healthy.
    pub(crate) has_all_peers: bool,
    pub(crate) present: Vec<String>,
    pub(crate) missing: Vec<MissingMember>,
    /// Why the missing members could not be probed.
    pub(crate) error: Option<String>,
    /// The members that answer UDP pings.
    pub(crate) reached_by_udp: Vec<String>,
    /// The members that answer pings only over TCP.
    pub(crate) udp_blocked: Vec<String>,
}

/// A member that Alertmanager does not list, and how the local (`here`) and the remote (`there`)
/// gossip port respond.
pub(crate) struct MissingMember {
    pub(crate) name: String,
    pub(crate) address: SocketAddr,
    pub(crate) here: Response,
    pub(crate) there: Response,
    /// True if the remote member refuses our cluster label, and accepts a request without a label.
    pub(crate) has_no_label: bool,
}

/// How a gossip port responds to a state request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Response {
    /// The member sends its state. Holds the member's name, if the member advertises the queried
    /// address.
    State(Option<String>),
    Tls,
    /// The member closes the connection, as memberlist does on a wrong label.
    Closed,
    Nothing,
}

/// An additional gossip port that has a member on this machine.
pub(crate) struct OtherPort {
    pub(crate) own: SocketAddr,
    pub(crate) cluster: OtherCluster,
}

pub(crate) enum OtherCluster {
    /// The member closes the connection, because the request lacks its cluster label.
    Labelled,
    /// The member has not sent its member list.
    Unlisted,
    Listed {
        joined_peers: Vec<String>,
        /// The healthy peers that are not in the member list, although their port accepts a
        /// connection.
        listening_peers: Vec<String>,
        /// The healthy peers that are not in the member list, and whose port neither accepts nor
        /// refuses a connection.
        silent_peers: Vec<String>,
    },
}
