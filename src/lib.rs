//! hushwire gives each Prometheus Alertmanager a private overlay address to its peers.
//!
//! ```text
//!                      ┌────────── parent ──────────┐   keeps the overlay as declared;
//!   hushwire.toml ────>│ interface, firewall        │   CAP_NET_ADMIN, no key, no packet
//!                      └──────┬──────────────┬──────┘
//!                        sockets, TUN     its [[peer]], watchdog
//!                      ┌──────▼──────────────┴──────┐
//!   Alertmanager ─TUN─>│ packets  <──>  tunnel      │─UDP─> peers
//!                      └────────── worker ──────────┘   keys and packets; no capability
//! ```
//!
//! # Map
//!
//! A module imports only those below it; tests/architecture.rs checks that.
//!
//! - `main.rs`, [`cli`]: arguments, commands, their output and exit codes
//! - [`doctor`]: active checks of the host, the peers and Alertmanager
//! - [`process`]: parent, worker, bare device and DNS resolver
//! - [`alertmanager`]: its flags, its API and its gossip protocol; the launcher that puts it on the overlay
//! - [`container`]: Docker's network driver, and the client of the engine API
//! - [`overlay`]: reconciles interface, routes and firewall with the configuration
//! - [`control`]: the control socket and the Prometheus endpoint
//! - [`health`]: the typed state and its public views, diagnoses and outage history, as plain data
//! - [`packets`]: the packet loop
//! - [`config`]: parses the TOML file into a `Config`, or reports every error with its position
//! - [`tunnel`]: the WireGuard protocol as pure state
//! - [`cause`]: the table of reasons for failed gossip, with the label, rank, message and fix of each
//! - [`sys`]: system calls, netlink, files and the log; all `unsafe` code
//! - [`net`]: packet formats and offloads
//! - [`text`]: line wrapping, shell quoting and timestamps
//!
//! The library exists for the binary and its tests. The public items of versions 0.3 and 0.4 keep compiling, though the
//! enums that 0.4 added may gain variants; `compat/` keeps the old paths. Everything new is `pub(crate)`. A public type that
//! cannot grow is a view of a private one: see `health/state.rs` and `tunnel/symptom.rs`.
//!
//! # A gossip datagram from Alertmanager to Alertmanager
//!
//! 1. `packets/mod.rs`, `read`: reads the packet from the TUN, and its headers
//! 2. `packets/mod.rs`, `seal_or_queue`: lets it overtake large packets that wait
//! 3. `tunnel/device.rs`, `handle_queued`: finds the peer by the destination address
//! 4. `net/offload/segment.rs`, `next`: finishes the checksum, or cuts a large packet
//! 5. `tunnel/peer.rs`, `send`: keeps gossip until the peer acknowledges it
//! 6. `tunnel/sessions.rs`, `seal`: encrypts it
//! 7. `packets/mod.rs`, `send`: sends the datagram to the peer
//! 8. `packets/mod.rs`, `receive`: the peer's loop receives it
//! 9. `tunnel/device.rs`, `handle_burst`: finds the session by its index
//! 10. `tunnel/sessions.rs`, `open`: decrypts it
//! 11. `packets/mod.rs`, `write`: writes the packet to the TUN
//!
//! # A reload
//!
//! 1. `cli/commands/reload.rs`, `run`: checks the file, and asks the running hushwire
//! 2. `process/worker/mod.rs`, `handle_control`: passes the request on to the parent
//! 3. `process/parent/mod.rs`, `reload`: reads the file, and starts a worker with it
//! 4. `process/worker/mod.rs`, `start`: reads the keys, and finds its `[[peer]]` block
//! 5. `process/parent/mod.rs`, `activate`: switches to the new configuration, or rolls back
//! 6. `process/parent/sockets.rs`, `open`: keeps the sockets, or opens others
//! 7. `overlay/reconciler.rs`, `apply`: changes interface, routes and firewall where they differ
//! 8. `process/parent/mod.rs`, `drain`: stops the old worker, which responds to the client
//! 9. `process/parent/active.rs`, `hand_over`: gives the new worker its sockets
//!
//! A first start, a crash and an upgrade take the same path from step 3 or 4 on.
//!
//! # A query to the other machines
//!
//! 1. `process/worker/monitor.rs`, `query_cluster`: a client wants to know what all machines see
//! 2. `tunnel/query/mod.rs`, `request`: sends each peer a request through the tunnel
//! 3. `tunnel/query/mod.rs`, `receive`: the peer takes it out of the tunnel
//! 4. `process/worker/monitor.rs`, `respond`: responds with what it sees
//! 5. `process/worker/query.rs`, `collect`: asks a silent machine through a peer that reaches it
//! 6. `process/worker/mod.rs`, `reply_later`: sends the client the responses of half a second at most
//!
//! # A container restart, with the network driver
//!
//! 1. `container/driver/server.rs`, `serve`: Docker says that the container has exited
//! 2. `container/driver/handler/mod.rs`, `handle`: decides what that means
//! 3. `process/worker/servers.rs`, `handle_docker`: asks the parent
//! 4. `process/parent/managed_overlay.rs`, `set_container`: no namespace needs the interface now
//! 5. `overlay/reconciler.rs`, `apply`: removes it
//! 6. Docker says that the container starts: again steps 1 to 5, and `apply` creates the interface in its namespace
//! 7. `packets/mod.rs`, `set_tun`: packets pass, in the sessions that were there

#![allow(
    rustdoc::private_intra_doc_links,
    reason = "the documentation is for contributors, who build it with --document-private-items"
)]

pub mod alertmanager;
pub mod cause;
pub mod cli;
mod compat;
pub mod config;
pub mod container;
pub mod control;
pub mod doctor;
pub mod health;
pub mod net;
pub mod overlay;
pub mod packets;
pub mod process;
pub mod sys;
pub mod text;
pub mod tunnel;

pub use compat::*;
