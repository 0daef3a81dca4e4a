//! Makes every change to a host, and its rollback. This code runs as root, from a command, a
//! package script or a hook of hushwire's unit.
//!
//! - [`conflicts`]: what a configuration would take from other programs
//! - [`plan`]: decides how to restart a service
//! - [`attach`]: makes a service use the launcher; [`verify`]: whether it has come up and joined
//! - [`advice`]: what to change in a service that does not use the launcher
//! - [`port_holder`]: finds another program that holds the gossip port
//! - [`container`]: prepares the host for a container
//! - [`unit`](mod@unit): hushwire's own systemd service, with its upgrade and removal
//! - [`uninstall`]: takes all Alertmanagers off the overlay

pub(crate) mod advice;
pub(crate) mod attach;
pub(crate) mod conflicts;
pub(crate) mod container;
pub(crate) mod plan;
pub(crate) mod port_holder;
pub(crate) mod uninstall;
pub(crate) mod unit;
pub(crate) mod verify;
