//! Conflicts of the running overlay with other software on the host, which come and go.
//!
//! None is fatal: the overlay omits what conflicts. The log and `status` report them.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use tokio::time::Instant;
use tracing::{info, warn};

use super::declared::foreign_addresses;
use super::managed_overlay::ManagedOverlay;
use crate::config::model::Config;
use crate::health::warning::Warning;

const SCAN_INTERVAL: Duration = Duration::from_secs(5);
/// The interval while interfaces or routes change, as they do all the time on a container host.
const BUSY_SCAN_INTERVAL: Duration = Duration::from_secs(2);
/// Both lists must fit into one message to the worker.
const MAX_CONFLICTS: usize = 20;
const MAX_MISROUTED: usize = 500;

#[derive(Default)]
pub(super) struct Conflicts {
    warnings: Vec<Warning>,
    /// Overlay addresses of peers that are routed through another interface.
    misrouted: Vec<IpAddr>,
    last_scan: Option<Instant>,
    has_host_changed: bool,
}

impl Conflicts {
    pub(super) fn next_scan(&self) -> Instant {
        let interval = if self.has_host_changed { BUSY_SCAN_INTERVAL } else { SCAN_INTERVAL };
        self.last_scan.map_or_else(Instant::now, |last| last + interval)
    }

    pub(super) fn is_scan_due(&self) -> bool {
        self.next_scan() <= Instant::now()
    }

    /// Makes the next scan due sooner, because an interface or a route has changed.
    pub(super) fn on_host_change(&mut self) {
        self.has_host_changed = true;
    }

    /// Makes the next scan due at once.
    pub(super) fn invalidate(&mut self) {
        self.last_scan = None;
    }

    /// Stores the result of a scan, and logs the new conflicts.
    pub(super) fn update(&mut self, mut warnings: Vec<Warning>, misrouted: &[(IpAddr, String)]) {
        warnings.truncate(MAX_CONFLICTS);
        for new in warnings.iter().filter(|it| !self.warnings.contains(it)) {
            // Every setup passes through this state.
            if *new == Warning::not_attached_yet() {
                info!("{}", new.text);
            } else {
                warn!("{}", new.text);
            }
        }
        let misrouted = misrouted.iter().map(|(address, _)| *address).take(MAX_MISROUTED).collect();
        *self =
            Self { warnings, misrouted, last_scan: Some(Instant::now()), has_host_changed: false };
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
    let describe = |(other, (address, more))| {
        let more = if more == 0 { String::new() } else { format!(" and {more} more") };
        format!(
            "packets to {address}{more} leave by {other} instead of {interface}; `ip rule` and `ip route get {address}` show \
             the reason: exclude the overlay addresses from that VPN or route"
        )
    };
    by_interface.into_iter().map(describe).map(Warning::other).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_of_the_host_shorten_the_scan_interval_but_do_not_remove_it() {
        let scanned_at = |time| Conflicts { last_scan: Some(time), ..Conflicts::default() };
        // In the future, so that a busy machine cannot make it due.
        let mut fresh = scanned_at(Instant::now() + Duration::from_secs(3600));
        let mut old = scanned_at(Instant::now() - BUSY_SCAN_INTERVAL);
        fresh.on_host_change();
        old.on_host_change();
        assert!(!fresh.is_scan_due());
        assert!(old.is_scan_due());
    }
}
