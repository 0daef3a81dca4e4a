//! The prefixes to which the firewall blocks the overlay's ports outside the tunnel, although no
//! machine in the configuration has them.
//!
//! Alertmanagers learn about members from each other. So the local Alertmanager also sends to
//! machines that were removed from the local configuration, or are not in it yet.

use std::collections::BTreeSet;
use std::time::Duration;

use ipnet::IpNet;
use tokio::time::Instant;
use tracing::{info, warn};

use super::state_dir::last_known_good::LastKnownGood;
use super::state_dir::removed::Removed;
use crate::config::model::Config;
use crate::daemon::join;
use crate::health::warning::{Kind, Warning};
use crate::overlay::foreign;

/// How long the address of a removed machine stays routed into the interface. Alertmanager needs
/// only one unanswered probe in that time to mark the member as failed.
///
/// The route must expire, because it hides any route of another interface to that address. Such a
/// route means that the address is used for something else, and must be unblocked.
const ROUTE_TTL: Duration = Duration::from_mins(2);

/// Keeps the blocked prefixes up to date as other interfaces are added and removed.
pub(super) struct BlockedPrefixes {
    removed: Removed,
    /// When the last machine was removed, or hushwire started.
    last_removal: Instant,
    /// The names that the overlay interface has had. After a reload that changes the name, the old
    /// interface still exists for a moment, and must not count as another program's.
    interfaces: Vec<String>,
    /// The subnets of the overlay.
    networks: Vec<IpNet>,
    /// A warning for each subnet in `networks` that is not blocked, with the reason.
    warnings: Vec<Warning>,
}

impl BlockedPrefixes {
    pub(super) fn new(last_known_good: &LastKnownGood) -> Self {
        Self {
            removed: Removed::read(last_known_good),
            last_removal: Instant::now(),
            interfaces: Vec::new(),
            networks: Vec::new(),
            warnings: Vec::new(),
        }
    }

    /// Switches to another configuration, and returns the prefixes to block.
    pub(super) fn declare(&mut self, config: &Config) -> BTreeSet<IpNet> {
        if !self.interfaces.contains(&config.interface.name) {
            self.interfaces.push(config.interface.name.clone());
        }

        let before = self.removed.addresses().to_vec();
        self.removed.update(config);
        if self.removed.addresses().iter().any(|address| !before.contains(address)) {
            self.last_removal = Instant::now();
        }

        self.apply(config)
    }

    /// Returns the addresses of removed machines that are routed into the interface, where the
    /// worker drops packets.
    ///
    /// Without the route, the firewall would drop Alertmanager's probes, and the send call would
    /// fail. Alertmanager 0.25 does not count that as an unanswered probe, and would list the
    /// member as alive forever.
    pub(super) fn routed(&self) -> BTreeSet<IpNet> {
        let addresses = self.removed.addresses().iter().map(|address| IpNet::from(*address));
        if self.last_removal.elapsed() < ROUTE_TTL { addresses.collect() } else { BTreeSet::new() }
    }

    /// Returns the overlay addresses of the machines that were removed from the configuration.
    pub(super) fn removed(&self) -> &Removed {
        &self.removed
    }

    /// Returns the reasons why subnets of the overlay are not blocked.
    pub(super) fn warnings(&self) -> &[Warning] {
        &self.warnings
    }

    /// Rolls back to a configuration and its removed machines, after a new configuration was
    /// refused.
    pub(super) fn restore(&mut self, config: &Config, removed: Removed) -> BTreeSet<IpNet> {
        self.removed = removed;
        self.apply(config)
    }

    fn apply(&mut self, config: &Config) -> BTreeSet<IpNet> {
        self.networks.clone_from(&config.network);
        self.save();
        self.current_prefixes()
    }

    /// Returns the prefixes to block given the machine's current addresses and routes.
    pub(super) fn current_prefixes(&mut self) -> BTreeSet<IpNet> {
        let Self { removed, interfaces, networks, warnings, .. } = self;
        let released = removed.release(|address| foreign::have_route(address, interfaces));
        let (blocked, reasons) = partition_networks(networks, interfaces);
        *warnings = reasons;

        if !released.is_empty() {
            info!(addresses = %join(&released), "another interface has a route to addresses of removed machines: unblocked");
            self.save();
        }

        let removed = self.removed.addresses().iter().map(|address| IpNet::from(*address));
        blocked.into_iter().chain(removed).collect()
    }

    fn save(&mut self) {
        if let Err(error) = self.removed.write() {
            let path = self.removed.path().display();
            warn!(%error, "cannot write {path}: after a restart, gossip to removed machines may be sent unencrypted");
        }
    }
}

/// Returns the subnets that are blocked, and the reasons why the others are not.
fn partition_networks(networks: &[IpNet], interfaces: &[String]) -> (Vec<IpNet>, Vec<Warning>) {
    let mut blocked = Vec::new();
    let mut warnings = Vec::new();
    for network in networks {
        match foreign::owner(network, interfaces) {
            None => blocked.push(*network),
            Some((address, name)) => {
                let reason = format!(
                    "{network} is not blocked outside the tunnel, because {name} has {address}; choose a network \
                     for the overlay that no interface has"
                );
                warnings.push(Warning::new(Kind::OpenNetwork(*network), reason));
            }
        }
    }
    (blocked, warnings)
}

/// Returns the reasons why subnets of the overlay are not blocked. `interfaces` has the names of
/// the overlay interface.
pub(crate) fn open_network_warnings(config: &Config, interfaces: &[String]) -> Vec<Warning> {
    let (_, reasons) = partition_networks(&config.network, interfaces);
    reasons
}

/// Returns the prefixes that are blocked while hushwire is stopped. Writes nothing.
pub(crate) fn blocked_while_stopped(
    config: &Config,
    last_known_good: &LastKnownGood,
) -> BTreeSet<IpNet> {
    let mut removed = Removed::read(last_known_good);
    removed.update(config);
    let interface = std::slice::from_ref(&config.interface.name);
    removed.release(|address| foreign::have_route(address, interface));

    let removed = removed.addresses().iter().map(|address| IpNet::from(*address));
    let (blocked, _) = partition_networks(&config.network, interface);
    blocked.into_iter().chain(removed).collect()
}
