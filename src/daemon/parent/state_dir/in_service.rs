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
#[derive(Default)]
pub(crate) struct InService(Option<Config>);

impl InService {
    pub(crate) const REAL_ADDRESS_FIX: &str = "an overlay address is a new address for the tunnel; \
        choose it from a subnet that your network does not use";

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
    pub(crate) fn has_udp_port(&self, config: &Config) -> bool {
        let port = config.interface.listen_port;
        self.for_machine(config).is_some_and(|last| last.interface.listen_port == port)
    }

    /// Returns true if this machine has had a TCP port, for the fallback or for the metrics.
    pub(crate) fn has_tcp_port(&self, config: &Config, port: u16) -> bool {
        self.for_machine(config).is_some_and(|last| {
            last.interface.tcp_ports.contains(&port)
                || last.metrics.is_some_and(|address| address.port() == port)
        })
    }

    pub(crate) fn has_gossip_port(&self, port: u16) -> bool {
        self.0.as_ref().is_some_and(|last| last.gossip_port() == port)
    }

    /// Refuses a new overlay address that is a real address of this machine. With the machines'
    /// real addresses in the file, the firewall would cut them off from each other.
    pub(crate) fn refuse_real_address(&self, config: &Config) -> Result<(), Errors> {
        self.describe_real_address(config).map_or(Ok(()), |problem| {
            Err(Errors::conflict(&config.path, &problem, Self::REAL_ADDRESS_FIX))
        })
    }

    /// Names a new overlay address that is a real address of this machine, and its interface.
    pub(crate) fn describe_real_address(&self, config: &Config) -> Option<String> {
        let known = self.addresses();
        let new = config.single_addresses().filter(|address| !known.contains(address));
        let new: Vec<IpAddr> = new.map(|address| address.addr()).collect();
        let (address, interface) = overlay::non_tunnel_with_address(&new)?;
        Some(format!("{interface} already has the address {address}"))
    }

    /// Returns the last configuration of the machine whose configuration is now `config`.
    fn for_machine(&self, config: &Config) -> Option<Config> {
        let last = self.0.as_ref()?;
        // The machine may have a new key, or a new address.
        let own = &config.interface;
        let by_key = last.peers.iter().position(|peer| Some(peer.public_key) == own.public_key);
        Some(match by_key {
            Some(_) => last.clone().for_block(by_key),
            None => last.for_addresses(&own.address),
        })
    }
}
