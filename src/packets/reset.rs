//! Refuses TCP connections while the interface is away or down, such as without a container of Alertmanager.
//!
//! Peers would otherwise wait for an answer, and take the silence for a firewall.

use crate::net::ip::Headers;
use crate::net::tcp::{SYN, Segment};

/// Returns the packet that refuses a connection, if `packet` requests one.
pub(super) fn of(packet: &[u8]) -> Option<Vec<u8>> {
    let request = Segment::of(&Headers::of(packet)?, packet).filter(|it| it.flags == SYN)?;
    request.refusal().to_packet()
}
