//! Attacks on the tunnel, and ways in which gossip or a key could leak.
//!
//! - [`attacker`]: a peer with a valid key, and its [`attempts`] to pass the filter
//! - [`outsider`]: a neighbour without a key sends [`crafted`] packets outside of the tunnel
//! - [`attacks`]: bypasses of the tunnel that a plain WireGuard allows
//! - [`closed`]: no gossip leaves in plaintext while hushwire does not run
//! - [`unlisted`]: nor for members that the file here does not have
//! - [`strict`]: a member outside the overlay gets no plaintext, and no page is blocked
//! - [`latch`]: `strict` turns itself on, and off again
//! - [`rulesets`]: rules of all firewalls are flushed, saved and loaded
//! - [`keys`]: keys in [`memory`], in outputs, and their rotation
//! - [`privileges`]: capabilities and file access of each process

mod attacker;
mod attacks;
pub(crate) mod attempts;
mod closed;
pub(crate) mod crafted;
mod keys;
mod latch;
pub(crate) mod memory;
mod outsider;
mod privileges;
mod rulesets;
mod strict;
mod unlisted;
