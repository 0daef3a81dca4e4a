//! Path selection: the endpoint and the transport of the next datagram to a peer.

pub(super) mod addresses;
pub(super) mod transport;
