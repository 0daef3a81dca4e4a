//! The routes of the overlay, without networks in which another interface has an address.
//!
//! A route to such a network, or a firewall that closes it, would cut the machine off from it. So the overlay leaves it
//! to the other interface while that is there.

use ipnet::IpNet;

use super::Parent;
use super::active::declared;
use crate::config::{Config, UsedAddress};
use crate::overlay::{self, Overlay};
use crate::sys::tun::Tun;

impl Parent {
    /// Returns the declared overlay of a configuration, with the routes that it can have.
    pub(super) fn declared(&self, config: &Config) -> Overlay {
        let mtu = self.serving.as_ref().map(|serving| serving.reconciler.overlay().mtu);
        let mut overlay = declared(config, mtu);
        let others = self.addresses_of_others(&config.interface.name, |_, _| true);
        overlay.routes.retain(|route| can_have(route, &others));
        overlay
    }

    /// Looks at the other interfaces again, which come and go.
    pub(super) fn look_at_others(&mut self) {
        let Some(config) = self.serving.as_ref().map(|serving| serving.config.clone()) else {
            return;
        };
        let Overlay { routes, .. } = self.declared(&config);
        let Some(serving) = &mut self.serving else { return };
        let present = serving.reconciler.overlay();
        if present.routes != routes {
            let (overlay, place) =
                (Overlay { routes, ..present.clone() }, serving.reconciler.place());
            let place = place.clone();
            serving.reconciler.declare(overlay, place);
        }
    }

    /// Returns the addresses of interfaces other than ours, which has this name in the configuration. `counts` gets the
    /// name and group of each.
    pub(super) fn addresses_of_others(
        &self,
        interface: &str,
        counts: impl Fn(&str, u32) -> bool,
    ) -> Vec<UsedAddress> {
        let tun = self.serving.as_ref().and_then(|serving| serving.reconciler.tun());
        // Another program may have renamed it.
        let present = tun.or(self.tun.as_ref()).and_then(|tun| Tun::present_name(tun).ok());
        overlay::addresses_of_others(|other, group| {
            other == interface || Some(other) == present.as_deref() || !counts(other, group)
        })
    }
}

/// Returns true unless the route is to a network in which another interface has an address. A route to a single address
/// cuts nothing else off.
fn can_have(route: &IpNet, others: &[UsedAddress]) -> bool {
    let is_single = route.prefix_len() == route.max_prefix_len();
    is_single || !others.iter().any(|(address, _)| route.contains(address))
}
