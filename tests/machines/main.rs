//! Tests with real processes in network namespaces, real Alertmanagers, and other WireGuard
//! implementations. `scripts/test.sh` runs most of them, and with `--all` the rest. They need root
//! or a user namespace.
//!
//! They are one test program, so that tests that mostly wait (a rekey takes two minutes) run in
//! parallel with the others. Rules that can be tested at a lower level are tested in `src/` and
//! `tests/`.
//!
//! Each folder is a subject, and its `mod.rs` lists its files. A file has either tests, and is
//! private, or helpers. The folders and files that are not modules below are test programs of their
//! own, which Cargo.toml lists: they run with other threads, privileges or binaries.
#![allow(clippy::disallowed_methods, reason = "a test reads the clock and the environment")]
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "tests print measurements")]

mod daemon;
mod diagnosis;
mod gossip;
mod launch;
mod network;
mod rollout;
mod security;
#[expect(dead_code, reason = "other suites and the bench use the rest")]
#[path = "../support/mod.rs"]
mod support;
mod wireguard;
