//! Resets TCP connections while the interface is missing or down, for example while Alertmanager's
//! container is not running.
//!
//! Peers would otherwise wait for a response, and mistake the silence for a firewall.

use crate::net::ip::Headers;
use crate::net::tcp::{SYN, Segment};

/// Returns the RST that refuses a SYN; `None` for any other packet.
pub(super) fn for_syn(packet: &[u8]) -> Option<Vec<u8>> {
    let syn = Segment::of(&Headers::of(packet)?, packet).filter(|segment| segment.flags == SYN)?;
    syn.reset().to_packet()
}
