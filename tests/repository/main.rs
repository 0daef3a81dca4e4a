//! Checks of the repository itself: its [`guides`], its [`scripts`] and its [`structure`].
//!
//! The other files here are not Rust: `alerts.yml` is for promtool, `deny.toml` for cargo-deny, and
//! `publish.sh` tests a release.

mod guides;
mod scripts;
mod structure;
