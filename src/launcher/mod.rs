//! Starts an Alertmanager with the overlay's flags. This code runs as Alertmanager's user, and has
//! no key.
//!
//! - [`exec`]: runs Alertmanager on the overlay, or alone until the overlay is up
//! - [`parent`]: stays as Alertmanager's parent, to restart it when the overlay is up
//! - [`relay`]: passes the child's notifications on to systemd
//! - [`handover`]: carries the state between Kubernetes pods with and without hushwire
//! - [`log`]: writes the messages of the launcher, and of `hushwire run`
//! - [`container_hints`]: what a container's setup lacks
//! - [`wrapper`]: the scripts in front of Alertmanager, and the flags that they may set
//! - [`patterns`]: the files that those scripts read through a pattern
//! - [`timers`]: the timer flags that the launcher adds by default
//! - [`leave_opt_out`]: how the launcher turns the daemon's leave message off
//! - [`migration_guard`]: whether a step of `--migrate` would cut the member off

mod container_hints;
pub(crate) mod exec;
pub(crate) mod handover;
pub(crate) mod leave_opt_out;
pub(crate) mod log;
mod migration_guard;
pub(crate) mod parent;
mod patterns;
pub(crate) mod relay;
pub(crate) mod timers;
pub(crate) mod wrapper;
