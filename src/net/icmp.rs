//! The ICMP error with which hushwire ends a connection attempt to an unreachable peer.

use super::ip::{self, ICMP, ICMPV6};
use super::tcp::Segment;

/// The headers of "host unreachable" (RFC 792) and of "address unreachable" (RFC 4443 section 3.1),
/// without checksums.
const UNREACHABLE: [u8; 8] = [3, 1, 0, 0, 0, 0, 0, 0];
const UNREACHABLE_V6: [u8; 8] = [1, 3, 0, 0, 0, 0, 0, 0];

/// Returns the IP packet that makes the sender of a SYN fail with `EHOSTUNREACH`.
pub(crate) fn host_unreachable(syn: &Segment) -> Option<Vec<u8>> {
    let (protocol, header) =
        if syn.to.is_ipv4() { (ICMP, UNREACHABLE) } else { (ICMPV6, UNREACHABLE_V6) };
    ip::packet(syn.to.ip(), syn.from.ip(), protocol, [&header[..], &syn.to_packet()?].concat())
}
