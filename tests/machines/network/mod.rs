//! The networks around the tunnel: paths to a peer, firewalls and other VPNs.
//!
//! - [`names`]: host names as endpoints; [`endpoints`]: several of one machine
//! - [`tcp`]: UDP is dropped, and TCP connections carry the gossip; [`proxy`]: through an HTTP proxy
//! - [`host_firewall`]: ufw, firewalld and nftables that deny by default, with the README's rules
//! - [`vpn`]: another VPN has routes and policies for overlay addresses
//! - [`uplinks`]: the default route moves to another uplink
//! - [`networks`]: hosts behind a peer

pub(crate) mod endpoints;
pub(crate) mod host_firewall;
pub(crate) mod names;
pub(crate) mod networks;
pub(crate) mod proxy;
pub(crate) mod tcp;
pub(crate) mod uplinks;
pub(crate) mod vpn;
