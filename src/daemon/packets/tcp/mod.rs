//! The packet loop's half of the TCP fallback. The worker's half, which dials and accepts, is in
//! its `underlay/tcp/`.
//!
//! - [`transport`] takes a connection through its first handshake, and hands it to the loop
//! - [`connections`] holds the open connections
//! - [`framed`] reads and writes the datagrams on one of them

pub(super) mod connections;
mod framed;
pub(crate) mod transport;
