//! The worker's side of the underlay: endpoints, DNS, source ports, uplinks and the TCP fallback.

pub(super) mod dns;
pub(super) mod endpoint_cache;
pub(super) mod source_port;
pub(super) mod tcp_transport;
pub(super) mod uplinks;
