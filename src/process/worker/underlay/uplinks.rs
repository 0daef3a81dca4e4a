//! Notices that the route to a peer has moved to another interface, such as with the default route.
//!
//! hushwire replies from the address that the peer has reached. At another uplink, that address leads nowhere, while the
//! peer still sends to it. A route that always leaves by another interface is no change: a floating address works like
//! that.

use std::collections::HashMap;
use std::net::IpAddr;

use crate::sys::netlink::{Netlink, attribute, message, number, octets};
use crate::tunnel::{Endpoint, PublicKey};

/// The interfaces by which datagrams to the peers leave.
pub(super) struct Uplinks {
    /// `None` if the kernel cannot be asked.
    kernel: Option<Netlink>,
    fwmark: u32,
    /// For each peer its address, our address and the index of the interface.
    seen: HashMap<PublicKey, (IpAddr, IpAddr, u32)>,
}

impl Uplinks {
    /// `fwmark` is the firewall mark of the UDP sockets, which routes can depend on.
    pub(super) fn new(fwmark: u32) -> Self {
        Self { kernel: Netlink::route().ok(), fwmark, seen: HashMap::new() }
    }

    /// Returns the peers to which datagrams leave by another interface than at the last call, and not by the one at which
    /// the peer was heard.
    ///
    /// `has_changed` is false if the machine has the same routes as at the last call.
    pub(super) fn moved(
        &mut self,
        endpoints: Vec<(PublicKey, Endpoint)>,
        has_changed: bool,
    ) -> Vec<PublicKey> {
        let mut moved = Vec::new();
        for (peer, Endpoint { address, source, .. }) in endpoints {
            let Some(source) = source else { continue };
            let (to, from) = (address.ip(), source.address);
            let is_known = self.seen.get(&peer).is_some_and(|it| (it.0, it.1) == (to, from));
            if is_known && !has_changed {
                continue;
            }
            let Some(interface) = self.interface(to, from) else { continue };
            let before = self.seen.insert(peer, (to, from, interface));
            let has_moved =
                before.is_some_and(|it| (it.0, it.1) == (to, from) && it.2 != interface);
            if has_moved && interface != source.interface {
                moved.push(peer);
            }
        }
        moved
    }

    /// Returns the index of the interface by which a datagram leaves; `None` without a route.
    fn interface(&self, to: IpAddr, from: IpAddr) -> Option<u32> {
        let (family, length) =
            if to.is_ipv4() { (libc::AF_INET, 32) } else { (libc::AF_INET6, 128) };
        let header = [family as u8, length, length, 0, 0, 0, 0, 0, 0, 0, 0, 0];
        let (to, from) = (octets(to), octets(from));
        let (to, from) = (attribute(libc::RTA_DST, &to), attribute(libc::RTA_SRC, &from));
        let mark = attribute(libc::RTA_MARK, &self.fwmark.to_ne_bytes());
        let request = message(libc::RTM_GETROUTE, 0, &[&header, &to, &from, &mark]);
        let route = self.kernel.as_ref()?.request(&request).ok()?.concat();
        number(route.get(12..)?, libc::RTA_OIF)
    }
}
