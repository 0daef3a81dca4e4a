//! Cryptokey routing: finds the peer that owns the longest prefix of an address.
//!
//! The same table routes sent packets and checks the source of received ones (section 2 of the
//! WireGuard paper).

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;

use super::PeerId;

/// Prefixes, each with the peer that owns it.
#[derive(Default)]
pub(super) struct AllowedIps {
    /// The owners of the prefixes by prefix length, the longest first.
    owners: BTreeMap<Reverse<u8>, BTreeMap<IpNet, PeerId>>,
    /// The prefixes of each peer, in the order in which they were added.
    by_peer: BTreeMap<PeerId, Vec<IpNet>>,
}

impl AllowedIps {
    /// Assigns a prefix to a peer. The previous owner loses it.
    pub(super) fn insert(&mut self, prefix: IpNet, peer: PeerId) {
        let prefix = prefix.trunc();
        let owners = self.owners.entry(Reverse(prefix.prefix_len())).or_default();
        if let Some(previous) = owners.insert(prefix, peer) {
            self.by_peer.entry(previous).or_default().retain(|owned| *owned != prefix);
        }
        self.by_peer.entry(peer).or_default().push(prefix);
    }

    /// Removes a prefix, if this peer owns it.
    pub(super) fn remove(&mut self, prefix: IpNet, peer: PeerId) {
        let Some(prefixes) = self.by_peer.get_mut(&peer) else { return };
        if let Some(position) = prefixes.iter().position(|owned| *owned == prefix.trunc()) {
            let prefix = prefixes.remove(position);
            self.unroute(&prefix);
        }
    }

    /// Removes all prefixes of a peer.
    pub(super) fn clear(&mut self, peer: PeerId) {
        for prefix in self.by_peer.remove(&peer).unwrap_or_default() {
            self.unroute(&prefix);
        }
    }

    fn unroute(&mut self, prefix: &IpNet) {
        if let Some(owners) = self.owners.get_mut(&Reverse(prefix.prefix_len())) {
            owners.remove(prefix);
            if owners.is_empty() {
                self.owners.remove(&Reverse(prefix.prefix_len()));
            }
        }
    }

    /// Returns the prefixes of a peer.
    pub(super) fn of(&self, peer: PeerId) -> &[IpNet] {
        self.by_peer.get(&peer).map_or(&[], Vec::as_slice)
    }

    /// Returns the owner of the longest prefix that contains an address.
    pub(super) fn route(&self, address: IpAddr) -> Option<PeerId> {
        self.owners.iter().find_map(|(Reverse(length), owners)| {
            let prefix = IpNet::new(address, *length).ok()?.trunc();
            owners.get(&prefix).copied()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longest_prefix_wins_and_families_stay_apart() {
        let mut table = AllowedIps::default();
        let prefixes = ["10.0.0.0/8", "10.99.0.0/16", "10.99.0.7/32", "fd00::/8"];
        for (peer, prefix) in (1..).zip(prefixes) {
            table.insert(prefix.parse().unwrap(), PeerId(peer));
        }
        let route = |table: &AllowedIps, address: &str| {
            table.route(address.parse().unwrap()).map(|peer| peer.0)
        };
        assert_eq!(route(&table, "10.1.2.3"), Some(1));
        assert_eq!(route(&table, "10.99.1.1"), Some(2));
        assert_eq!(route(&table, "10.99.0.7"), Some(3));
        assert_eq!(route(&table, "fd00::a63:7"), Some(4));
        assert_eq!(route(&table, "11.0.0.1"), None);
        assert_eq!(route(&table, "::a63:7"), None);
        table.remove("10.99.0.7/32".parse().unwrap(), PeerId(3));
        assert_eq!(route(&table, "10.99.0.7"), Some(2));
        table.insert("10.99.0.0/16".parse().unwrap(), PeerId(9));
        assert_eq!((route(&table, "10.99.0.7"), table.of(PeerId(2))), (Some(9), &[][..]));
    }
}
