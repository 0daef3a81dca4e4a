//! The networks around the tunnel: paths to a peer, firewalls and other VPNs.
//!
//! - [`names`]: the names of [`hosts`] as endpoints; [`endpoints`]: several of one machine
//! - [`tcp`]: UDP is dropped, and TCP connections carry the gossip; [`proxy`]: through an HTTP
//!   proxy
//! - [`host_firewall`]: ufw, firewalld and nftables that deny by default, with the guide's rules
//! - [`vpn`]: another VPN has routes and policies for overlay addresses
//! - [`uplinks`]: the default route moves to another uplink
//! - [`networks`]: hosts behind a peer

mod endpoints;
mod host_firewall;
pub(crate) mod hosts;
mod names;
mod networks;
mod proxy;
mod tcp;
mod uplinks;
mod vpn;
