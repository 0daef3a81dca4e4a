//! The state of the peers, for `hushwire status`, `wg` and the metrics.

use std::time::Instant;

use super::Device;
use crate::net::datagram::Endpoint;
use crate::tunnel::health::{Health, Trouble};
use crate::tunnel::keys::PublicKey;
use crate::tunnel::peer::Peer;
use crate::tunnel::snapshot::{PeerSnapshot, Snapshot};

impl Device {
    /// Returns the endpoint of each peer that has one.
    pub fn endpoints(&self) -> Vec<(PublicKey, Endpoint)> {
        let endpoint = |peer: &Peer| Some((peer.public_key, peer.addresses.endpoint?));
        self.peers.values().filter_map(endpoint).collect()
    }

    /// Returns the state of each peer.
    pub fn health(&self, now: Instant) -> Vec<(PublicKey, Health)> {
        self.peers.values().map(|peer| (peer.public_key, self.health_of(peer, now))).collect()
    }

    fn health_of(&self, peer: &Peer, now: Instant) -> Health {
        let health = peer.health(now);
        match health.trouble {
            None | Some(Trouble::Silent) if !self.is_online && health.down_since.is_some() => {
                Health { trouble: Some(Trouble::NoRoute), ..health }
            }
            _ => health,
        }
    }

    /// Returns the present state of the device.
    pub fn snapshot(&self, now: Instant) -> Snapshot {
        Snapshot {
            private_key: self.private_key.clone(),
            drops: self.drops.clone(),
            gossip_port: self.gossip_port_state(),
            peers: self
                .peers
                .values()
                .map(|peer| PeerSnapshot {
                    health: self.health_of(peer, now),
                    ..peer.snapshot(now)
                })
                .collect(),
        }
    }
}
