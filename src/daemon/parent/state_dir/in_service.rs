//! What has been in service on this machine, as the last good configuration records it.
//!
//! Until an address or a port has been in service, the program that has it comes first, and a
//! conflict is an error. Afterwards it is only a warning, so that an upgrade or a later Docker
//! network stops no tunnel.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;

use super::last_known_good::LastKnownGood;
use crate::config::Errors;
use crate::config::model::Config;
use crate::overlay;

/// The shared configuration that was last in service, if any was.
pub(crate) struct InService(Option<Config>);

impl InService {
    /// Reads the last good configuration. An unusable copy counts as missing.
    pub(crate) fn read(last_known_good: &LastKnownGood) -> Self {
        Self(last_known_good.read().and_then(|copy| copy.settings().ok()))
    }

    /// Takes the shared configuration of a running hushwire, which may be unable to save a copy.
    pub(crate) fn running(config: &Config) -> Self {
        Self(Some(config.clone()))
    }

    /// Returns true if no configuration has been in service.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Returns the overlay addresses of all machines.
    pub(crate) fn addresses(&self) -> BTreeSet<IpNet> {
        self.0.iter().flat_map(Config::single_addresses).collect()
    }

    /// Returns true if this machine, whose configuration is `config`, has had the same UDP port.
    pub(crate) fn has_port(&self, config: &Config) -> bool {
        let Some(last) = &self.0 else { return false };
        // The machine may have a new key, or a new address.
        let own = &config.interface;
        let by_key = last.peers.iter().position(|peer| Some(peer.public_key) == own.public_key);
        let last = match by_key {
            Some(_) => last.clone().for_block(by_key),
            None => last.for_addresses(&own.address),
        };
        last.interface.listen_port == own.listen_port
    }

    /// Refuses a new overlay address that is a real address of this machine. With the machines'
    /// real addresses in the file, the firewall would cut them off from each other.
    pub(crate) fn refuse_real_address(&self, config: &Config) -> Result<(), Errors> {
        let known = self.addresses();
        let new = config.single_addresses().filter(|address| !known.contains(address));
        let new: Vec<IpAddr> = new.map(|address| address.addr()).collect();
        match overlay::non_tunnel_with_address(&new) {
            None => Ok(()),
            Some((address, interface)) => Err(Errors::conflict(
                &config.path,
                &format!("{interface} already has the address {address}"),
                "an overlay address is a new address for the tunnel; choose it from a subnet that \
                 your network does not use",
            )),
        }
    }
}
