//! The addresses and labels that the launcher passes to the child that does a handover.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::pod::{DEFAULT_API_PORT, Pod};
use crate::alertmanager::flags::Flags;
use crate::alertmanager::membership::Membership;
use crate::config::DEFAULT_GOSSIP_PORT;

/// Alertmanager's default for `--data.retention`.
const DEFAULT_RETENTION: Duration = Duration::from_hours(120);

/// What a handover must know about the member and its StatefulSet.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Plan {
    /// The member's API, at the pod's own address.
    pub(super) own_api: SocketAddr,
    /// The member's gossip port on the overlay; `None` while it runs alone, or if it uses TLS.
    pub(super) own_gossip: Option<SocketAddr>,
    /// The overlay addresses of all members; empty while the member runs alone.
    pub(super) overlay: Vec<IpAddr>,
    pub(super) replicas: Vec<Replica>,
    /// The gossip port of a plain pod.
    pub(super) gossip_port: u16,
    pub(super) label: String,
    /// The operator's default label, if that is not the member's.
    pub(super) operator_label: Option<String>,
    pub(super) retention: Duration,
}

/// Another pod of the StatefulSet, which need not exist.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Replica {
    /// Its DNS name.
    pub(super) name: String,
    /// Its probable gossip port if it has hushwire. This is always the address of a peer.
    pub(super) on_overlay: Option<SocketAddr>,
}

impl Plan {
    /// Returns `None` if this is no pod of a StatefulSet. `flags` are Alertmanager's original ones.
    pub(crate) fn new(flags: &Flags, membership: Option<&Membership>) -> Option<Self> {
        let pod = Pod::own()?;
        // The flags name each replica, or one Service for all. One more replica may be new.
        let reach = u32::try_from(flags.peers().len()).ok()?.saturating_sub(1).max(1);
        let ordinals = pod.ordinal.saturating_sub(reach)..=pod.ordinal.saturating_add(reach);
        let replicas = ordinals.filter(|ordinal| *ordinal != pod.ordinal).map(|ordinal| {
            let distance = ordinal.wrapping_sub(pod.ordinal).cast_signed();
            let on_overlay = membership.and_then(|membership| peer_at(distance, membership));
            Replica { name: pod.name_of(ordinal), on_overlay }
        });

        let label = flags.label();
        Some(Self {
            own_api: SocketAddr::new(pod.address, flags.api_port().unwrap_or(DEFAULT_API_PORT)),
            // We do not speak the gossip's TLS.
            own_gossip: membership.filter(|_| !flags.has_tls()).map(|membership| membership.own),
            overlay: membership.into_iter().flat_map(Membership::addresses).collect(),
            replicas: replicas.collect(),
            gossip_port: flags.gossip_port().unwrap_or(DEFAULT_GOSSIP_PORT),
            operator_label: pod.operator_label().filter(|default| *default != label),
            label,
            retention: flags.duration("--data.retention").unwrap_or(DEFAULT_RETENTION),
        })
    }

    /// Returns the labels to try with a pod whose flags are out of sight, the member's own first.
    pub(super) fn likely_labels(&self) -> Vec<String> {
        [&self.label].into_iter().chain(&self.operator_label).cloned().collect()
    }
}

/// Returns the peer whose address is at this distance from the member's. `init-site` gives the
/// replicas of a site consecutive addresses.
fn peer_at(distance: i32, membership: &Membership) -> Option<SocketAddr> {
    let address: IpAddr = match membership.own.ip() {
        IpAddr::V4(own) => Ipv4Addr::from_bits(own.to_bits().checked_add_signed(distance)?).into(),
        IpAddr::V6(own) => {
            Ipv6Addr::from_bits(own.to_bits().checked_add_signed(distance.into())?).into()
        }
    };
    membership.peers.iter().copied().find(|peer| peer.ip() == address)
}
