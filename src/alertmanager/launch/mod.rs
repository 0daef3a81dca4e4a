//! Starts an Alertmanager with the overlay's flags. It runs with Alertmanager's user, and without a key.
//!
//! - [`launcher`]: runs Alertmanager on the overlay, or alone until the overlay is up
//! - [`supervisor`]: stays as the parent until then; [`log`]: the messages of both
//! - [`container_hints`]: what a container's setup lacks
//! - [`wrapper`]: the scripts in front of Alertmanager, and the flags that they may set
//! - [`timers`]: the default flags that it adds
//! - [`leave_opt_out`]: how it turns the leave message off
//! - [`migration_guard`]: whether a step of `--migrate` would cut the member off
//! - [`rehearsal`]: whether a restart would succeed

mod container_hints;
pub(crate) mod launcher;
pub(crate) mod leave_opt_out;
pub(crate) mod log;
mod migration_guard;
pub(crate) mod rehearsal;
pub(crate) mod supervisor;
pub(crate) mod timers;
pub(crate) mod wrapper;
