//! hushwire gives each Prometheus Alertmanager a private overlay address to its peers.
//!
//! ```text
//!                      ┌────────── parent ──────────┐   keeps the overlay as declared;
//!   hushwire.toml ────>│ interface, firewall        │   CAP_NET_ADMIN, no key, no packet
//!                      └──────┬──────────────┬──────┘
//!                        sockets, TUN     its [[peer]], "alive"
//!                      ┌──────▼──────────────┴──────┐
//!   Alertmanager ─TUN─>│ packets  <──>  tunnel      │─UDP─> peers
//!                      └────────── worker ──────────┘   keys and packets; no capability
//! ```
//!
//! # Map
//!
//! - `main.rs`, [`cli`], [`commands`]: arguments, then a command, then its exit code
//! - [`config`]: the TOML file becomes a `Config`, or every error with its place
//! - [`alertmanager`]: puts an Alertmanager on the overlay, by rewriting its flags at each start
//! - [`process`]: parent, worker, and the service manager
//! - [`overlay`]: interface, routes and firewall, looked at and corrected
//! - [`packets`]: the packet loop, the way of every packet in one file
//! - [`tunnel`]: the WireGuard protocol as pure state
//! - [`offload`]: large packets of the TUN, cut and joined
//! - [`ip`]: packet headers; [`tcp`]: segments without data; [`datagram`]: what the tunnel and the sockets hand to each other
//! - [`docker`]: the network driver; [`containers`]: the process of a container, by Docker's API
//! - [`doctor`]: the reason why gossip does not pass
//! - [`uapi`]: the control socket; [`status`]: what `hushwire status` shows; [`cluster`]: what the other machines see;
//!   [`outages`]: what they have recorded; [`moment`]: times of day; [`wrap`]: text for a terminal
//! - [`members`]: what each Alertmanager knows of the others, for `hushwire wait`
//! - [`metrics`]: the same figures for Prometheus, by HTTP
//! - [`listener`]: accepts the clients of these servers, and limits their number
//! - [`resolve`]: the addresses of a name, by a process of its own
//! - [`file`](mod@file): files of any size; [`log`]: lines on standard error, which never make hushwire wait
//! - [`sys`]: system calls, and all `unsafe` code
//!
//! # A gossip datagram from Alertmanager to Alertmanager
//!
//! 1. `packets/mod.rs`, `read`: reads the packet from the TUN, and its headers
//! 2. `packets/mod.rs`, `seal_or_queue`: lets it overtake large packets that wait
//! 3. `tunnel/device.rs`, `handle_queued`: finds the peer by the destination address
//! 4. `offload/segment.rs`, `next`: finishes the checksum, or cuts a large packet
//! 5. `tunnel/peer.rs`, `send`: keeps gossip until the peer answers
//! 6. `tunnel/sessions.rs`, `seal`: encrypts it
//! 7. `packets/mod.rs`, `send`: sends the datagram to the peer
//! 8. `packets/mod.rs`, `receive`: the peer's loop receives it
//! 9. `tunnel/device.rs`, `handle_udp`: finds the session by its index
//! 10. `tunnel/sessions.rs`, `open`: decrypts it
//! 11. `packets/mod.rs`, `write`: writes the packet to the TUN
//!
//! # A reload
//!
//! 1. `commands/reload.rs`, `run`: checks the file, and asks the running hushwire
//! 2. `process/worker/mod.rs`, `answer`: passes the request on to the parent
//! 3. `process/parent/start.rs`, `reload`: reads the file, and starts a worker with it
//! 4. `process/worker/mod.rs`, `start`: reads the keys, and finds its `[[peer]]` block
//! 5. `process/parent/change.rs`, `serve`: changes to the new configuration, or leaves all as it was
//! 6. `process/parent/sockets.rs`, `open`: keeps the sockets, or opens others
//! 7. `overlay/reconciler.rs`, `apply`: changes interface, routes and firewall where they differ
//! 8. `process/parent/change.rs`, `end_earlier`: ends the old worker, which answers the client
//! 9. `process/parent/change.rs`, `hand_over`: gives the new worker its sockets
//!
//! A first start, a crash and an upgrade go the same way from step 3 or 4 on.
//!
//! # A question to the other machines
//!
//! 1. `process/worker/cluster.rs`, `look`: a client wants to know what all machines see
//! 2. `tunnel/device/questions.rs`, `ask`: sends each peer a question through the tunnel
//! 3. `tunnel/device/questions.rs`, `receive_echo`: the peer takes it out of the tunnel
//! 4. `process/worker/cluster.rs`, `answer_peer`: answers with what it sees
//! 5. `process/worker/cluster.rs`, `handle_answer`: about a silent machine, asks this peer as well
//! 6. `process/worker/cluster.rs`, `end`: sends the client what is known, after half a second at the latest
//!
//! # A container restart, with the network driver
//!
//! 1. `docker/server.rs`, `serve`: Docker says that the container has ended
//! 2. `docker/driver.rs`, `handle`: decides what that means
//! 3. `process/worker/mod.rs`, `answer_docker`: asks the parent
//! 4. `process/parent/serving.rs`, `set_container`: the interface has no place now
//! 5. `overlay/reconciler.rs`, `apply`: removes it
//! 6. Docker says that the container starts: again steps 1 to 5, and `apply` makes the interface in its namespace
//! 7. `packets/mod.rs`, `set_tun`: packets pass, in the sessions that were there

mod alertmanager;
pub mod cli;
pub mod cluster;
pub mod commands;
pub mod config;
pub mod containers;
pub mod datagram;
pub mod docker;
pub mod doctor;
pub mod file;
pub mod ip;
pub mod listener;
pub mod log;
pub mod members;
pub mod metrics;
pub mod moment;
pub mod offload;
pub mod outages;
pub mod overlay;
pub mod packets;
pub mod process;
pub mod resolve;
pub mod status;
pub mod sys;
pub mod tcp;
pub mod tunnel;
pub mod uapi;
pub mod wrap;
