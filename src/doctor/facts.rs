//! The input of all checks: what the running hushwire and the files say.

use std::net::IpAddr;
use std::path::PathBuf;

use crate::config::model::Config;
use crate::config::{Errors, Peer};
use crate::control::uapi::ClientError;
use crate::deployment::Deployment;
use crate::health::cluster::Cluster;
use crate::health::status::{PeerStatus, Status};
use crate::health::warning::Warning;

/// The current state of this machine, as far as hushwire knows it.
pub(crate) struct Facts {
    /// The name of the overlay interface.
    pub(crate) interface: String,
    pub(crate) status: Result<Status, ClientError>,
    /// The reports of all machines. None if the running hushwire cannot query them.
    pub(crate) cluster: Option<Cluster>,
    /// The errors of the configuration file.
    pub(crate) errors: Option<Errors>,
    /// The configuration in use if it is known, and otherwise the one that the next start would
    /// load.
    pub(crate) config: Option<Config>,
    /// The public key that belongs to the private key file, if that can be read.
    pub(crate) public_key: Option<String>,
    /// The conflicts of the file with this machine, each with its fix.
    pub(crate) conflicts: Vec<Warning>,
    /// The path of the last good configuration.
    pub(crate) kept: PathBuf,
    pub(crate) deployment: Deployment,
}

impl Facts {
    /// Returns true unless the filter is known to refuse gossip.
    pub(super) fn allows_gossip(&self) -> bool {
        self.config.as_ref().is_none_or(Config::allows_gossip)
    }

    /// Returns true if this peer has an Alertmanager, and the filter allows gossip.
    pub(super) fn gossips_with(&self, peer: &PeerStatus) -> bool {
        self.allows_gossip() && self.configured(peer).is_some_and(|(_, it)| it.has_alertmanager)
    }

    /// Returns the configuration, and the peer in it.
    pub(super) fn configured(&self, peer: &PeerStatus) -> Option<(&Config, &Peer)> {
        let (config, key) = (self.config.as_ref()?, peer.public_key.parse().ok()?);
        Some((config, config.peers.iter().find(|it| it.has_key(&key))?))
    }

    /// Returns the overlay address of a peer, if the interface is up and has an address of that
    /// family.
    pub(super) fn overlay_address(&self, peer: &PeerStatus) -> Option<IpAddr> {
        let interface = &self.status.as_ref().ok().filter(|it| it.interface.attached)?.interface;
        let (config, peer) = self.configured(peer)?;
        let has_family =
            |to: &IpAddr| interface.address.iter().any(|own| own.addr().is_ipv4() == to.is_ipv4());
        config.address_of(peer).filter(has_family)
    }
}
