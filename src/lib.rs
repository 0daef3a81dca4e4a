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
//! - [`process`]: the parent; the worker with its underlay (endpoints, DNS, TCP fallback); the resolver; hushwire's own unit
//! - [`alertmanager`]: launches it on the overlay, installs the launcher in its unit, and observes it
//! - [`container`]: Docker's network driver, and the client of the engine API
//! - [`overlay`]: reconciles interface, routes and firewall with the configuration
//! - [`control`]: the control socket and the Prometheus endpoint
//! - [`health`]: the typed state and its public views, diagnoses and outage history, as plain data
//! - [`packets`]: the packet loop
//! - [`config`]: parses the TOML file into a `Config`, or reports every error with its position
//! - [`tunnel`]: the WireGuard protocol as pure state, with failover, resend, probes and the leave message
//! - [`cause`]: the table of reasons for failed gossip, with the label, rank, message and fix of each
//! - [`sys`]: system calls, netlink, files, the log and the sandbox; all `unsafe` code
//! - [`net`]: packet formats and offloads
//! - [`text`]: line wrapping, shell quoting and timestamps
//!
//! The library exists for the binary and its tests. The public items of versions 0.3 to 0.5 keep compiling, though the
//! enums that 0.4 added may gain variants; `compat/` keeps the old paths. Everything new is `pub(crate)`. A public type that
//! cannot grow is a view of a private one: see `health/state.rs` and `tunnel/symptom.rs`.
//!
//! # Where a change goes
//!
//! Paths are relative to the folder of this file.
//!
//! | Commands | file |
//! |---|---|
//! | a command's options and help text, and the log level | `cli/mod.rs` |
//! | the same for `exec`, `attach`, `detach` and `init-site`, and any new command or option | `cli/additions.rs` |
//! | what `hushwire NAME` does and prints, such as `init`, `check`, `status` or `wait` | `cli/commands/NAME.rs` |
//! | the matrix of `status` | `cli/render/matrix.rs` |
//! | the report of `doctor --at` | `cli/render/outages.rs` |
//! | a field of `status --json` | `health/status.rs` |
//! | the value of such a field | `process/worker/report.rs` |
//! | the conditions of `wait --cluster` | `alertmanager/convergence/mod.rs` |
//! | its wait for settling and for resent alerts | `alertmanager/convergence/warmup.rs` |
//! | exit codes | `main.rs` |
//! | the log's format | `sys/log.rs` |
//! | the time formats of `--at` | `text/time.rs` |
//! | line wrapping | `text/wrap.rs` |
//!
//! | Configuration | file |
//! |---|---|
//! | a key or default outside `[[peer]]`, such as the ports, `mtu` or `resend` | `config/parser.rs` |
//! | the types of the parsed configuration | `config/mod.rs` |
//! | a key of `[[peer]]`, or a check across blocks | `config/blocks.rs` |
//! | the syntax of `endpoint`, and how many there may be | `config/endpoint.rs` |
//! | the syntax and limits of names, addresses, durations and `allow` rules | `config/values.rs` |
//! | the values of `strict` | `config/strict.rs` |
//! | the values of `network` | `config/network.rs` |
//! | the values of `netns` | `config/netns.rs` |
//! | where key files are | `config/keyfile.rs` |
//! | reading them and checking their mode | `config/loader.rs` |
//! | the layout of errors | `config/error.rs` |
//! | hints for invalid TOML | `config/syntax.rs` |
//! | the last good copy | `process/parent/state_dir/last_known_good.rs` |
//! | `up --watch` | `process/parent/watch.rs` |
//!
//! | Alertmanager | file |
//! |---|---|
//! | a flag that the launcher adds by default, such as a cluster timer | `alertmanager/launch/timers.rs` |
//! | which flags it replaces, also in a migration | `alertmanager/flags.rs` |
//! | the addresses that it passes, and where it finds them | `alertmanager/membership.rs` |
//! | how it waits, runs alone, forwards signals and restarts | `alertmanager/launch/launcher.rs` |
//! | its trial start before a restart | `alertmanager/launch/rehearsal.rs` |
//! | how it finds Alertmanager behind a prefix or wrapper | `alertmanager/command.rs` |
//! | which flags a wrapper gets | `alertmanager/launch/wrapper.rs` |
//! | when `exec --migrate` refuses a step | `alertmanager/launch/migration_guard.rs` |
//! | the restart and rollback of `attach` | `alertmanager/install/attach.rs` |
//! | how `attach` checks the join | `alertmanager/install/started.rs` |
//! | an attached unit's record | `alertmanager/systemd/record.rs` |
//! | an attached unit's drop-in | `alertmanager/systemd/generator.sh` |
//! | an attached unit's start, also without the binary | `alertmanager/systemd/launch.sh` |
//! | detecting a live cluster, of which `init`, `check` and `attach` warn | `alertmanager/live_cluster.rs` |
//! | what an uninstall refuses or restarts | `alertmanager/install/uninstall.rs` |
//! | requests to Alertmanager's API | `alertmanager/observe/api.rs` |
//! | requests to its gossip port | `alertmanager/memberlist/mod.rs` |
//! | finding its process | `alertmanager/observe/discover.rs` |
//! | finding its sockets | `alertmanager/observe/sockets.rs` |
//! | the leave message after its crash | `tunnel/leave.rs` |
//! | noticing that exit | `process/parent/alertmanager_exit.rs` |
//! | how long its first join waits for a dead peer | `tunnel/join_deadline.rs` |
//! | the same while hushwire is stopped | `overlay/firewall/fast_start.rs` |
//! | the format of gossip messages | `net/memberlist/mod.rs` |
//!
//! | Tunnel and underlay | file |
//! |---|---|
//! | keepalives, handshake retries, rekeying, and when a peer is silent | `tunnel/timers.rs` |
//! | failover and failback between endpoints, and when TCP replaces UDP | `tunnel/path.rs` |
//! | the TCP fallback: dialing, connect timeout, limits for strangers | `process/worker/underlay/tcp_transport.rs` |
//! | the TCP fallback: delays between attempts (backoff) | `process/worker/underlay/backoff.rs` |
//! | the TCP fallback: the first handshake of a connection, and its timeout | `packets/tcp_transport.rs` |
//! | the TCP fallback: open connections, and their limit per peer | `packets/connections.rs` |
//! | the TCP fallback: framing, read timeout and queue | `packets/framed.rs` |
//! | when and how often DNS names are resolved again (backoff) | `process/worker/underlay/dns.rs` |
//! | one lookup, by `getent` | `process/resolver/mod.rs` |
//! | one lookup by our own DNS client, and its timeout | `process/resolver/dns.rs` |
//! | the automatic MTU | `process/worker/underlay/mod.rs` |
//! | source port rotation behind NAT | `process/worker/underlay/source_port.rs` |
//! | the buffer of lost gossip | `tunnel/resend.rs` |
//! | keeping it across a restart | `process/worker/handover.rs` |
//! | handling of one peer's messages | `tunnel/peer.rs` |
//! | handshakes and encryption, with boringtun | `tunnel/sessions.rs` |
//! | cookies under load | `tunnel/handshake_limiter.rs` |
//! | a reason for dropped packets | `tunnel/drops.rs` |
//! | the packet loop | `packets/mod.rs` |
//! | offload: segmentation | `net/offload/segment.rs` |
//! | offload: coalescing | `net/offload/coalesce.rs` |
//! | UDP socket options and buffer sizes | `sys/udp.rs` |
//! | the TUN device | `sys/tun.rs` |
//!
//! | Host and processes | file |
//! |---|---|
//! | firewall: the table, its hooks, and what stays off other interfaces | `overlay/firewall/mod.rs` |
//! | firewall: what `[filter]` allows through the tunnel | `overlay/firewall/allowed.rs` |
//! | firewall: the rules of `strict` | `overlay/firewall/strict.rs` |
//! | firewall: the users of `strict` | `alertmanager/strict.rs` |
//! | firewall: other outgoing gossip | `overlay/firewall/egress.rs` |
//! | the interface's settings, addresses and routes | `overlay/interface.rs` |
//! | comparing them with the configuration, and repairing them | `overlay/reconciler.rs` |
//! | the routing rule that precedes other VPNs | `overlay/routing/policy_rules.rs` |
//! | the bypass of IPsec policies | `overlay/routing/ipsec.rs` |
//! | blocking the addresses of removed machines | `process/parent/state_dir/removed.rs` |
//! | the sandbox: capabilities | `sys/sandbox.rs` |
//! | the sandbox: system calls | `sys/sandbox/seccomp.rs` |
//! | the sandbox: files | `sys/sandbox/files.rs` |
//! | reloads, and the intervals of checks | `process/parent/mod.rs` |
//! | a worker's start timeout and restart rate | `process/parent/startup.rs` |
//! | messages between parent and worker | `process/channel.rs` |
//! | messages to systemd: readiness, status, watchdog | `process/parent/service.rs` |
//! | Docker's network driver | `container/driver/handler/mod.rs` |
//! | finding a container for `netns` | `container/engine/mod.rs` |
//! | requests on the control socket | `control/uapi/request/mod.rs` |
//! | the effect of `wg set` | `process/worker/settings.rs` |
//! | a bare device | `process/bare.rs` |
//!
//! | Diagnosis | file |
//! |---|---|
//! | a metric | `control/metrics/families.rs` |
//! | the HTTP server and its health endpoints | `control/metrics/mod.rs` |
//! | a cause of failure, with its message and fix | `cause.rs` |
//! | a warning of `status` and the log | `health/warning.rs` |
//! | when a peer counts as down | `tunnel/health.rs` |
//! | which machine is blamed | `health/correlate.rs` |
//! | the inbound probe for a host firewall | `tunnel/probe/ingress.rs` |
//! | the outbound one | `packets/egress_probe.rs` |
//! | what the outage log records | `health/history/outage_log.rs` |
//! | the queries between machines | `process/worker/query.rs` |
//! | `doctor`: the wait for a tunnel or Alertmanager that is starting | `doctor/settle.rs` |
//! | `doctor`: this machine, its files and clock | `doctor/host.rs` |
//! | `doctor`: kernel drop counters | `doctor/kernel.rs` |
//! | `doctor`: ports in use | `doctor/conflicts.rs` |
//! | `doctor`: a peer's pings and loss | `doctor/peers.rs` |
//! | `doctor`: a peer's endpoints | `doctor/endpoints.rs` |
//! | `doctor`: the likely cause of its silence | `doctor/likely.rs` |
//! | `doctor`: Alertmanager's port, flags and member list | `doctor/alertmanager.rs` |
//! | `doctor`: why a member is missing | `doctor/missing_members.rs` |
//! | `doctor`: a member outside the overlay | `doctor/stray.rs` |
//! | `doctor`: routes, receivers and labels that page twice | `doctor/paging.rs` |
//! | `doctor`: cluster timers | `doctor/timers.rs` |
//! | `doctor`: round trips that are too long | `doctor/latency.rs` |
//! | `doctor`: the advice for ufw, firewalld and nftables | `doctor/host_firewall.rs` |
//! | `doctor`: the advice for a pod | `doctor/pod.rs` |
//!
//! | Deployment | file |
//! |---|---|
//! | hushwire's unit and its hardening | `../config/systemd/hushwire.service` |
//! | its root hooks before a start and after a stop | `process/unit/hooks.rs` |
//! | the files that its sandbox hides, of which `check` warns | `process/unit/sandbox.rs` |
//! | the firewall at boot | `../config/systemd/hushwire-firewall.service` |
//! | `postinst`, `prerm` and `postrm`, for deb and rpm | `../config/debian/` |
//! | the decisions that they ask the binary for | `cli/commands/package.rs` |
//! | installed files | `../scripts/install.sh` |
//! | package metadata | `../scripts/package.sh` |
//! | the image | `../scripts/image.sh` |
//! | a Prometheus alert | `../config/prometheus/alerts.yml` |
//! | the Grafana dashboard (the chart has copies of both) | `../config/prometheus/dashboard.json` |
//! | a value of the chart, which runs no pod | `../config/kubernetes/chart/values.yaml` |
//! | the chart's schema | `../config/kubernetes/chart/values.schema.json` |
//! | the chart's Services, ConfigMap, NetworkPolicy and monitors, one file each | `../config/kubernetes/chart/templates/` |
//! | a pod's settings (resources, probes, privileges), with kube-prometheus-stack | `../config/kubernetes/kube-prometheus-stack.yaml` |
//! | the same with the Prometheus operator | `../config/kubernetes/prometheus-operator.yaml` |
//! | the same for the `alertmanager` chart | `../config/kubernetes/alertmanager-chart.yaml` |
//! | the same for a plain StatefulSet | `../config/pod/kubernetes/alertmanager.yaml` |
//! | Compose on the host network | `../config/docker/launcher.yml` |
//! | Compose with the driver | `../config/docker/network-driver.yml` |
//! | Compose with a sidecar | `../config/pod/compose.yml` |
//! | podman | `../config/pod/podman/` |
//! | Ansible: the role's steps, with `install.yml`, `configure.yml`, `attach.yml` and `switch.yml` | `../config/ansible/roles/hushwire/tasks/` |
//! | Ansible: the role's variables | `../config/ansible/roles/hushwire/defaults/main.yml` |
//! | Ansible: the playbook | `../config/ansible/playbook.yml` |
//! | the firewalld zone | `../config/firewalld/hushwire.xml` |
//! | the manual pages | `../config/man/` |
//! | the guides | `../config/README.md` |
//! | the tests | `../tests/README.md` |
//! | what CI runs | `../scripts/test.sh` |
//!
//! # A gossip datagram from Alertmanager to Alertmanager
//!
//! 1. `packets/mod.rs`, `read`: reads the packet from the TUN, and its headers
//! 2. `packets/mod.rs`, `seal_or_queue`: lets it overtake large packets that wait
//! 3. `tunnel/device.rs`, `handle_queued`: finds the peer by the destination; `watch_gossip` informs the probes and the leave
//! 4. `net/offload/segment.rs`, `next`: finishes the checksum, or cuts a large packet
//! 5. `tunnel/peer.rs`, `send`: keeps gossip until the peer acknowledges it
//! 6. `tunnel/sessions.rs`, `seal`: encrypts it
//! 7. `packets/mod.rs`, `send`: sends the datagram to the peer
//! 8. `packets/mod.rs`, `receive`: the peer's loop receives it
//! 9. `tunnel/device.rs`, `handle_burst`: finds the session by its index
//! 10. `tunnel/sessions.rs`, `open`: decrypts it
//! 11. `packets/mod.rs`, `write`: writes the packet to the TUN
//!
//! # The start of an Alertmanager, and its crash
//!
//! 1. `alertmanager/systemd/launch.sh` for an attached unit, or a container's entrypoint, runs `hushwire exec`
//! 2. `alertmanager/membership.rs`, `find`: reads the addresses that the parent has published
//! 3. `alertmanager/flags.rs`, `with_addresses`: replaces Alertmanager's address flags
//! 4. `alertmanager/launch/timers.rs`, `missing`: adds the cluster timers that the operator has not set
//! 5. `alertmanager/launch/launcher.rs`, `run`: execs Alertmanager; without the overlay, runs it alone until that is up
//! 6. `process/parent/active.rs`, `poll_alertmanager`: sees the new listener, updates `strict`, and tells the worker
//! 7. `tunnel/join_deadline.rs`, `reset`: ends the join to an unreachable peer early
//! 8. `process/parent/alertmanager_exit.rs`, `update`: after a crash, sees that the gossip port has closed
//! 9. `tunnel/leave.rs`, `leaves`: builds the leave message for each peer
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
