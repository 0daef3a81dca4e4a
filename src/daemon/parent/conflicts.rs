//! Tracks conflicts between the running overlay and other software on the host. They can appear and
//! disappear at any time.
//!
//! No conflict is fatal: the overlay leaves out the conflicting part, and the log and `status`
//! report the conflict.

use std::collections::BTreeMap;
use std::net::IpAddr;

use tracing::{info, warn};

use super::declared::foreign_addresses;
use super::managed_overlay::ManagedOverlay;
use crate::config::model::Config;
use crate::daemon::debounce::Debounce;
use crate::health::warning::Warning;

/// Limits for the warnings and the misrouted addresses, which must fit into one message to the
/// worker.
const MAX_CONFLICTS: usize = 20;
const MAX_MISROUTED: usize = 500;

#[derive(Default)]
pub(super) struct Conflicts {
    warnings: Vec<Warning>,
    /// Overlay addresses of peers that are routed through another interface.
    misrouted: Vec<IpAddr>,
    port_on_host: Debounce,
}

impl Conflicts {
    /// Stores the result of a scan, and logs the new conflicts.
    pub(super) fn update(&mut self, mut warnings: Vec<Warning>, misrouted: &[(IpAddr, String)]) {
        warnings.truncate(MAX_CONFLICTS);
        for new in warnings.iter().filter(|warning| !self.warnings.contains(warning)) {
            // These two states occur briefly during a normal setup, so log them only at INFO.
            if *new == Warning::not_attached_yet() || new.is_port_on_host() {
                info!("{}", new.text);
            } else {
                warn!("{}", new.text);
            }
        }

        let port_on_host = warnings.iter().find(|warning| warning.is_port_on_host());
        if self.port_on_host.update(port_on_host.is_some())
            && let Some(warning) = port_on_host
        {
            warn!("{}", warning.text);
        }

        self.warnings = warnings;
        self.misrouted =
            misrouted.iter().map(|(address, _)| *address).take(MAX_MISROUTED).collect();
    }

    pub(super) fn warnings(&self) -> &[Warning] {
        &self.warnings
    }

    pub(super) fn misrouted(&self) -> &[IpAddr] {
        &self.misrouted
    }
}

/// The conflicts with the addresses and routes of other interfaces.
pub(super) struct RouteConflicts {
    pub(super) overlaps: Vec<Warning>,
    pub(super) misrouted: Vec<(IpAddr, String)>,
}

impl RouteConflicts {
    pub(super) fn find(config: &Config, overlay: &ManagedOverlay) -> Self {
        let reconciler = overlay.reconciler();
        let foreign = foreign_addresses(config, reconciler.tun(), |_, _| true);
        let overlaps =
            foreign.iter().filter_map(|(address, other)| Warning::overlap(config, *address, other));
        let misrouted = if overlay.status().is_up { reconciler.misrouted() } else { Vec::new() };
        Self { overlaps: overlaps.collect(), misrouted }
    }
}

/// Returns one warning for each other interface through which peers are routed.
pub(super) fn describe_misrouted(misrouted: &[(IpAddr, String)], interface: &str) -> Vec<Warning> {
    let mut by_interface = BTreeMap::new();
    for (address, other) in misrouted {
        by_interface.entry(other).and_modify(|(_, more)| *more += 1).or_insert((address, 0));
    }

    let mut warnings = Vec::new();
    for (other, (address, more)) in by_interface {
        let more = if more == 0 { String::new() } else { format!(" and {more} more") };
        warnings.push(Warning::other(format!(
            "packets to {address}{more} leave by {other} instead of {interface}; `ip rule` and `ip route get {address}` show \
             the reason: exclude the overlay addresses from that VPN or route"
        )));
    }
    warnings
}
