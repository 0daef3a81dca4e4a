//! hushwire as a WireGuard device: other implementations, their tools, and the packet path.
//!
//! - [`interop`]: wireguard-go and boringtun-cli as peers, also through [`wg_quick`]
//! - [`bare`]: a [`device`] under `wg`, `wg-quick` and `ip`; [`bare_settings`]: settings by `wg`
//! - [`wg_set`]: changes by `wg set`, which hold until a reload
//! - [`start`]: both ends start and send at the same moment
//! - [`offload`]: all bytes and checksums of [`traffic`] between a [`pair`], with and without
//!   offloads, at every MTU
//! - [`load`]: small datagrams during TCP transfers

mod bare;
mod bare_settings;
pub(crate) mod device;
mod interop;
mod load;
mod offload;
pub(crate) mod pair;
mod start;
pub(crate) mod traffic;
pub(crate) mod wg_quick;
mod wg_set;
