//! Changes how an Alertmanager starts, and undoes that. It runs as root, from a command or a
//! package script.
//!
//! - [`attach`]: makes a service use the launcher; [`verify`]: whether it has come up and joined
//! - [`port_holder`]: finds another program that holds the gossip port
//! - [`uninstall`]: takes all Alertmanagers off the overlay

pub(crate) mod attach;
pub(crate) mod port_holder;
pub(crate) mod uninstall;
pub(crate) mod verify;
