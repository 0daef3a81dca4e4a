//! Everything that puts an Alertmanager on the overlay, and finds out whether it is there.
//!
//! Alertmanager's flags come from units, scripts, Compose files and charts, which hushwire must not edit. All of them
//! end in one argument list, which the launcher rewrites. Nothing here may keep an Alertmanager from starting.
//!
//! - [`membership`]: the gossip addresses of this member and its peers, which the daemon publishes
//! - [`flags`]: parses and rewrites an argument list
//! - [`launcher`]: runs Alertmanager on the overlay, or alone until the overlay is there
//! - [`strict`]: the users whose gossip must stay in the tunnel
//! - [`discover`]: the running Alertmanagers; [`api`]: what one reports about its cluster

pub(crate) mod api;
pub(crate) mod discover;
pub(crate) mod flags;
pub(crate) mod launcher;
pub(crate) mod membership;
pub(crate) mod strict;
