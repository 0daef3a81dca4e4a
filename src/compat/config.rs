//! The configuration as versions 0.3 to 0.10 published it. Its methods forward to those of
//! [`model::Config`].

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use ipnet::IpNet;

use crate::config::netns::{DOCKER_SOCKET, Netns};
use crate::config::{Errors, Interface, Keys, Peer, Revoked, Rule, model, parser};
use crate::container::driver::{Driver, Endpoint, Request, Step};
use crate::tunnel::Gossip;

/// A valid configuration for one machine. It contains no secrets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// The path of the file.
    pub path: PathBuf,
    pub interface: Interface,
    /// The other machines, in file order.
    pub peers: Vec<Peer>,
    /// True if versions 0.1 and 0.2 reject an endpoint in the file.
    pub has_new_endpoints: bool,
    /// The section `[gossip]`, with at least one port.
    pub gossip: Gossip,
    /// The traffic that may pass through the overlay; `None` allows all.
    pub filter: Option<Vec<Rule>>,
    /// The subnets of all overlay addresses, which are blocked outside the tunnel.
    pub network: Vec<IpNet>,
    /// True if hushwire runs as Docker's network driver.
    pub docker_plugin: bool,
    /// The TCP address on which metrics are served; `None` disables them.
    pub metrics: Option<SocketAddr>,
    /// Values that may not have the effect that the operator expects, each with its position in the
    /// file.
    pub warnings: Vec<String>,
}

/// Reads a configuration without any key. All machines are peers until [`Config::for_block`]
/// selects one.
///
/// # Errors
/// All errors, except those of keys.
pub fn parse_for_all(text: &str, path: &Path) -> Result<Config, Errors> {
    parser::parse_for_all(text, path).map(Config::from_current)
}

impl Config {
    pub(super) fn from_current(current: model::Config) -> Self {
        Self {
            path: current.path,
            interface: current.interface,
            peers: current.peers,
            has_new_endpoints: current.has_new_endpoints,
            gossip: current.gossip,
            filter: current.filter,
            network: current.network,
            docker_plugin: current.docker_plugin,
            metrics: current.metrics,
            warnings: current.warnings,
        }
    }

    /// Converts to the current type, with defaults for the fields that were added since.
    pub(super) fn to_current(&self) -> model::Config {
        let old = self.clone();
        let docker_socket = match &old.interface.netns {
            Some(Netns::Container(container)) => container.socket.clone(),
            _ => DOCKER_SOCKET.into(),
        };
        model::Config {
            docker_socket,
            path: old.path,
            interface: old.interface,
            peers: old.peers,
            has_new_endpoints: old.has_new_endpoints,
            gossip: old.gossip,
            filter: old.filter,
            network: old.network,
            docker_plugin: old.docker_plugin,
            metrics: old.metrics,
            warnings: old.warnings,
            strict: Default::default(),
            key_files: Default::default(),
            settings_hash: 0,
        }
    }

    #[must_use]
    pub fn for_block(self, block: Option<usize>) -> Self {
        Self::from_current(self.to_current().for_block(block))
    }

    pub fn overlap(&self, address: IpAddr, interface: &str) -> Option<String> {
        self.to_current().overlap(address, interface)
    }

    pub fn gossip_port(&self) -> u16 {
        self.to_current().gossip_port()
    }

    pub fn allows_gossip(&self) -> bool {
        self.to_current().allows_gossip()
    }

    pub fn gossip_refused_by(&self, rules: &[Rule]) -> Vec<Rule> {
        self.to_current().gossip_refused_by(rules)
    }

    pub fn own_address(&self) -> Option<IpAddr> {
        self.to_current().own_address()
    }

    pub fn address_of(&self, peer: &Peer) -> Option<IpAddr> {
        self.to_current().address_of(peer)
    }

    pub fn gossips_with(&self, peer: &Peer) -> bool {
        self.to_current().gossips_with(peer)
    }

    pub fn proposal(&self, others: &[IpAddr]) -> Option<String> {
        self.to_current().proposal(others)
    }

    pub fn keys_missing_in(&self, text: &str) -> Revoked {
        self.to_current().keys_missing_in(text)
    }

    pub fn single_addresses(&self) -> impl Iterator<Item = IpNet> {
        self.to_current().single_addresses().collect::<Vec<_>>().into_iter()
    }

    pub fn rules_for<'a>(&'a self, peer: &'a Peer) -> Option<&'a [Rule]> {
        peer.allow.as_deref().or(self.filter.as_deref())
    }

    pub fn revoke(&mut self, revoked: &Revoked, keys: Option<&mut Keys>) {
        let mut current = self.to_current();
        let mut current_keys = keys.as_ref().map(|keys| model::Keys {
            private: keys.private.clone(),
            preshared: keys.preshared.clone(),
            standby: Default::default(),
        });
        current.revoke(revoked, current_keys.as_mut());

        *self = Self::from_current(current);
        if let (Some(keys), Some(current_keys)) = (keys, current_keys) {
            keys.preshared = current_keys.preshared;
        }
    }
}

#[doc(hidden)]
impl Driver {
    pub fn handle(
        &mut self,
        request: Request,
        config: &Config,
        present: Option<&Endpoint>,
    ) -> Result<Step, String> {
        self.respond(request, &config.to_current(), present)
    }
}
