//! The WireGuard device in memory, without sockets or a TUN. tests/simulation has what needs a
//! virtual clock.

mod allocations;
mod buffers;
#[path = "../support/counting.rs"]
mod counting;
mod endpoints;
mod ingress_probe;
mod limits;
mod offload;
mod queries;
mod scale;
mod sessions;
#[path = "../support/wire.rs"]
mod wire;
