//! UDP datagrams that hushwire sends on behalf of a host.

use std::net::SocketAddr;

use super::ip::{self, UDP};

const HEADER_LEN: usize = 8;

/// Returns the IP packet with a UDP datagram; `None` if the addresses are of different families.
pub(crate) fn packet(from: SocketAddr, to: SocketAddr, payload: &[u8]) -> Option<Vec<u8>> {
    let length = u16::try_from(HEADER_LEN + payload.len()).ok()?;
    let header = [from.port(), to.port(), length, 0].map(u16::to_be_bytes);
    ip::packet(from.ip(), to.ip(), UDP, [header.as_flattened(), payload].concat())
}
