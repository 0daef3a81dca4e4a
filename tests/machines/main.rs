//! Tests with real processes in network namespaces, real Alertmanagers, and other WireGuard implementations.
//! `scripts/test.sh` runs most of them, and with `--all` the rest. They need root or a user namespace.
//!
//! They are one test program, so that tests that mostly wait (a rekey takes two minutes) run in parallel with the
//! others. Rules that can be tested at a lower level are tested in `src/` and `tests/`.
//!
//! - [`cluster`]: two and three Alertmanagers gossip, in every mix of address families and in every size
//! - [`launcher`]: `hushwire exec` always starts Alertmanager; [`join`]: unreachable peers do not delay it
//! - [`wrappers`]: other programs in front of Alertmanager; [`restart`]: the launcher's own restart
//! - [`leave`]: the peers learn at once that an Alertmanager has died; [`removal`]: or soon, that its machine was removed
//! - [`stray`]: a member outside the overlay is detected; [`strict`]: it gets no plaintext, and no page is blocked
//! - [`neighbours`]: commands leave the Alertmanagers of other teams alone
//! - [`paging`]: `doctor` names the causes of duplicate pages in Alertmanager itself
//! - [`sidecar`]: `up --sidecar` survives invalid files, and reloads changed ones
//! - [`recovery`]: tunnels are killed, moved and started late, and the cluster loses no member
//! - [`start`]: both ends start and send at the same moment
//! - [`interop`]: wireguard-go and boringtun-cli as peers
//! - [`service`]: messages to a service manager, kept descriptors, restart, watchdog
//! - [`conflicts`]: other programs have names, ports and addresses of the configuration
//! - [`fallback`]: a start with the last configuration that worked
//! - [`reload`]: `hushwire reload` for every setting of the file
//! - [`wg_set`]: changes by `wg set`, which hold until a reload
//! - [`outage`]: silences made in an outage arrive when it ends
//! - [`bare`]: `hushwire NAME` under `wg`, `wg-quick` and `ip`; [`bare_settings`]: settings by `wg`
//! - [`offload`]: all bytes and checksums of [`traffic`], with and without offloads, at every MTU
//! - [`load`]: small datagrams during TCP transfers
//! - [`keys`]: keys in memory, in outputs, and their rotation
//! - [`names`]: host names as endpoints; [`endpoints`]: several of one machine
//! - [`migration`]: an existing cluster moves to hushwire, while [`alerts`] fire; [`rolling`]: its Alertmanagers restart
//! - [`joined`]: what `wait --joined`, `doctor` and the log say while it moves by a rolling restart
//! - [`switch`]: it moves while all members but one are stopped, and back
//! - [`migration_guard`]: the launcher takes no step that would cut its member off
//! - [`doctor`]: each cause that `hushwire doctor` can name
//! - [`agreement`]: status, doctor and history name the same cause; [`evidence`]: no false verdicts
//! - [`history`]: `doctor --at` names earlier outages, also after a reboot
//! - [`host_firewall`]: ufw, firewalld and nftables that deny by default, with the README's rules
//! - [`netns`]: the interface in another network namespace; [`container`]: in that of a container
//! - [`attacker`]: a peer with a valid key; [`networks`]: hosts behind a peer
//! - [`outsider`]: a neighbour without a key sends [`crafted`] packets outside of the tunnel
//! - [`attacks`]: bypasses of the tunnel that version 0.1 allowed; [`accidents`]: changes by other programs
//! - [`rulesets`]: rules of all firewalls are flushed, saved and loaded
//! - [`closed`]: no gossip leaves in plaintext while hushwire does not run
//! - [`unlisted`]: nor for members that the file here does not have
//! - [`privileges`]: capabilities and file access of each process; [`older`]: older kernels
//! - [`tcp`]: UDP is dropped, and TCP connections carry the gossip; [`proxy`]: through an HTTP proxy
//! - [`vpn`]: another VPN has routes and policies for overlay addresses
//! - [`uplinks`]: the default route moves to another uplink
//! - [`metrics`]: a Prometheus scrapes hushwire, and its alerts fire
//! - [`queries`]: all machines show the same cluster
//! - [`rest`]: an idle hushwire sleeps, and events wake it
//! - [`lifecycle`]: shutdown, leftovers of a crash, a second hushwire, descriptors, memory
#![allow(clippy::disallowed_methods, reason = "a test reads the clock and the environment")]
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "tests print measurements")]

mod accidents;
mod agreement;
mod alerts;
mod attacker;
mod attacks;
mod attempts;
mod bare;
mod bare_settings;
mod closed;
mod cluster;
mod conflicts;
mod container;
mod crafted;
mod cut;
mod doctor;
mod endpoints;
mod evidence;
mod fallback;
mod history;
mod host_firewall;
mod interop;
mod join;
mod joined;
mod keys;
mod launcher;
mod leave;
mod lifecycle;
mod load;
mod metrics;
mod migration;
mod migration_guard;
mod names;
mod neighbours;
mod netns;
mod networks;
mod offload;
mod older;
mod outage;
mod outsider;
mod paging;
mod pair;
mod privileges;
mod proxy;
mod queries;
mod recovery;
mod reload;
mod removal;
mod rest;
mod restart;
mod rolling;
mod rulesets;
mod service;
mod sidecar;
mod start;
mod stray;
mod strict;
#[expect(dead_code, reason = "other suites and the bench use the rest")]
#[path = "../support/mod.rs"]
mod support;
mod switch;
mod tcp;
mod traffic;
mod unlisted;
mod uplinks;
mod vpn;
mod wg_set;
mod wrappers;
