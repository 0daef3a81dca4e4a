//! Datagrams of the underlay, for the code that builds them and the sockets that send them.
//!
//! Plain data: nothing here knows what is in a datagram, or makes a system call.

use std::net::{IpAddr, SocketAddr};

use super::ip::Ecn;

/// A peer's underlay address, and the local address at which the peer reaches this machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Endpoint {
    /// The peer's address and port.
    pub address: SocketAddr,
    /// The source address for datagrams to the peer, if it is known: the "sticky source" of kernel
    /// WireGuard.
    pub source: Option<Source>,
    /// The TCP connection that carries the datagrams. `None` means UDP.
    pub stream: Option<Stream>,
}

impl Endpoint {
    /// Returns true if the datagrams go by UDP, and not on a TCP connection.
    #[inline]
    pub(crate) fn is_udp(&self) -> bool {
        self.stream.is_none()
    }
}

/// Identifies a TCP connection with a peer. The numbers are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Stream(pub u32);

/// The local address and interface at which a datagram arrived (`IP_PKTINFO`, `IPV6_PKTINFO`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Source {
    /// The local address.
    pub address: IpAddr,
    /// Index of the interface.
    pub interface: u32,
}

impl From<SocketAddr> for Endpoint {
    fn from(address: SocketAddr) -> Self {
        Self { address, source: None, stream: None }
    }
}

/// Datagrams to send with one system call.
#[derive(Clone, Copy, Debug)]
pub struct Transmit<'a> {
    /// The destination of the datagrams, and the local address to send them from.
    pub to: Endpoint,
    /// The ECN bits of their IP headers.
    pub ecn: Ecn,
    /// The datagrams, back to back.
    pub contents: &'a [u8],
    /// Length of each datagram but the last, which may be shorter; at least 1.
    pub segment_size: usize,
}

impl<'a> Transmit<'a> {
    /// Returns the datagrams one by one.
    pub fn datagrams(&self) -> impl ExactSizeIterator<Item = &'a [u8]> + use<'a> {
        self.contents.chunks(self.segment_size.max(1))
    }
}
