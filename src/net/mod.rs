//! Packet formats as plain data. Nothing here does I/O or depends on another module.

pub mod datagram;
pub(crate) mod icmp;
pub mod ip;
pub(crate) mod memberlist;
pub mod offload;
pub mod tcp;
pub(crate) mod udp;
pub mod vnet;
