//! Conflicts of the running overlay with other programs on the machine, which come and go.
//!
//! They end nothing: the overlay leaves out what it cannot have, and goes on with the other peers. The log and `status`
//! name them.

use std::collections::BTreeMap;
use std::net::IpAddr;

use tokio::time::Instant;
use tracing::warn;

use super::{Parent, REPAIR_INTERVAL};
use crate::health::status::STRAY_WARNING;

/// The largest number of conflicts that are shown. They must fit into a message to the worker.
const MOST: usize = 20;
/// The same for addresses with another way.
const MOST_ASTRAY: usize = 500;

impl Parent {
    /// Looks for conflicts, and logs the new ones.
    pub(super) fn look_for_conflicts(&mut self) {
        self.next_conflicts = Instant::now() + REPAIR_INTERVAL;
        let has_strays =
            self.serving.as_mut().is_some_and(|it| it.member.has_strays(it.reconciler.strays()));
        let Some(serving) = &self.serving else { return };
        let name = &serving.config.interface.name;
        let others = self.addresses_of_others(name, |_, _| true);
        let overlaps = others.iter().filter_map(|(it, other)| serving.config.overlap(*it, other));
        let mut found: Vec<_> = overlaps.chain(self.closed.open().iter().cloned()).collect();
        let mut astray = Vec::new();
        if serving.standing.is_up {
            let mut by_way = BTreeMap::<_, Vec<_>>::new();
            for (address, way) in serving.reconciler.astray() {
                astray.push(address);
                by_way.entry(way).or_default().push(address);
            }
            found.extend(by_way.iter().filter_map(|(way, all)| describe(all, way, name)));
        }
        found.extend(serving.sockets.problems().cloned());
        found.extend(has_strays.then(|| STRAY_WARNING.to_owned()));
        found.truncate(MOST);
        for new in found.iter().filter(|conflict| !serving.conflicts.contains(conflict)) {
            warn!("{new}");
        }
        if let Some(serving) = &mut self.serving {
            astray.truncate(MOST_ASTRAY);
            (serving.conflicts, serving.astray) = (found, astray);
        }
    }
}

/// Returns the conflict if packets to these addresses leave by another interface.
fn describe(addresses: &[IpAddr], way: &str, interface: &str) -> Option<String> {
    let (address, others) = addresses.split_first()?;
    let more =
        if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
    Some(format!(
        "packets to {address}{more} leave by {way} instead of {interface}; `ip rule` and `ip route get {address}` show the \
         reason: take the overlay addresses from that VPN or route"
    ))
}
