//! Derives the interface's automatic MTU from the path MTUs to the peers.

use std::net::SocketAddr;

use crate::config::{Interface, Mtu};
use crate::sys::udp::Paths;

/// Bytes that WireGuard adds to a packet over IPv4: IPv4 20, UDP 8, message header 16, tag 16.
const OVERHEAD_IPV4: u32 = 60;
/// Bytes that WireGuard adds to a packet over IPv6, whose header has 40 bytes.
const OVERHEAD_IPV6: u32 = 80;
/// The largest datagram that hushwire chooses to send. A machine can have jumbo frames while a
/// switch on the path drops them silently, and gossip gains nothing from larger datagrams.
const MAX_DATAGRAM: u32 = 1500;

/// Returns the size of the largest packet that all paths to the peers carry.
///
/// Alertmanager's largest gossip datagram is an IPv4 packet of 1433 bytes. It fits without
/// fragmentation, because an IPv4 path with an MTU of 1500 carries packets of 1440 bytes.
pub(super) fn from_paths(
    paths: &Paths,
    endpoints: impl Iterator<Item = SocketAddr>,
    interface: &Interface,
) -> Option<u16> {
    let carried = endpoints.filter_map(|endpoint| {
        let overhead = if endpoint.is_ipv4() { OVERHEAD_IPV4 } else { OVERHEAD_IPV6 };
        // An endpoint may have no route at the moment.
        let path = paths.mtu(endpoint).ok()?.min(MAX_DATAGRAM);
        Some(path.saturating_sub(overhead))
    });

    let has_ipv6 = interface.address.iter().any(|own| own.addr().is_ipv6());
    // Never go below the minimum MTU. A narrower path still works, because the datagrams are sent
    // without DF, and get fragmented.
    let min = if has_ipv6 { Mtu::MIN_IPV6 } else { Mtu::MIN_IPV4 };
    u16::try_from(carried.min()?).ok().map(|mtu| mtu.max(min))
}
