//! The control socket `/var/run/wireguard/NAME.sock`, which `wg` and the commands of hushwire use.
//!
//! Its protocol is the cross-platform interface of userspace WireGuard
//! (<https://www.wireguard.com/xplatform/>). Each request is parsed completely before any of it is
//! applied, and each reply ends with an errno.
//!
//! hushwire adds four requests to `get=1` and `set=1`:
//!
//! - `status=1` returns a [`DaemonState`](crate::health::state::DaemonState) as one line of JSON.
//!   `get=1` has a fixed set of keys, which cannot carry peer names, drop counters or the state of
//!   the interface.
//! - `cluster=1` returns a [`ClusterState`](crate::health::state::ClusterState) as JSON, with the
//!   views of the other machines. Those machines are queried through the tunnel.
//! - `outages=FROM-TO` returns the recorded [outages](crate::health::outages::record) between two
//!   Unix times, as JSON.
//! - `reload=1` makes hushwire reload its configuration.
//!
//! If the local Alertmanager has a cluster label, the reply to `get=1` begins with `gossip_label=`,
//! which `wg` ignores.
//!
//! The socket only forwards each [`TypedCall`]. The worker, or the bare device, replies to it.
#![cfg_attr(
    not(test),
    deny(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, clippy::panic)
)]

mod change;
mod client;
mod directory;
mod file;
mod reply;
mod request;
mod socket;

use std::path::{Path, PathBuf};

pub use change::{AllowedIpChange, Change, PeerChange, render_set};
pub use client::{
    ClientError, fetch_cluster, fetch_outages, fetch_status, fetch_status_within, request_reload,
};
pub(crate) use client::{
    fetch_cluster_state, fetch_label, fetch_preshared_keys, fetch_state, fetch_state_within,
};
pub(crate) use directory::{SERVICE_DIRECTORY, interfaces, is_served, sockets_in};
pub use file::{BindError, SocketFile, is_served_for, listen, listen_for};
pub use reply::{ReloadOutcome, Reply, render_get};
pub(crate) use reply::{TypedReply, with_label, with_second_keys};
pub use request::{Errno, Parser, Request, ZoneIndex, parse_request};
pub use socket::Listener;
pub(crate) use socket::{TypedCall, ask_typed};

// The public paths that these items had in version 0.3.
#[doc(hidden)]
pub use crate::compat::control::{Call, ask};

/// The directory in which `wg` looks for control sockets.
pub const SOCKET_DIRECTORY: &str = "/var/run/wireguard";

/// Returns the path of an interface's control socket.
pub fn socket_path(directory: &Path, interface: &str) -> PathBuf {
    directory.join(format!("{interface}.sock"))
}

#[cfg(test)]
mod tests;
