//! Everything that puts an Alertmanager on the overlay, and checks that it has joined.
//!
//! Alertmanager's flags come from units, scripts, Compose files and charts, which hushwire must not edit. All of them
//! end in one argument list, which the launcher rewrites. Nothing here may keep an Alertmanager from starting.
//!
//! - [`membership`]: the gossip addresses of this member and its peers, which the daemon publishes
//! - [`command`]: finds Alertmanager among the words of a command
//! - [`flags`]: parses and rewrites an argument list; [`timers`]: the cluster timers added to it
//! - [`launcher`]: runs Alertmanager on the overlay, or alone until the overlay is up; [`leave`]: its opt-out of leave messages
//! - [`attach`]: makes a service of [`systemd`] use the launcher; [`uninstall`]: takes all Alertmanagers off the overlay
//! - [`rehearsal`]: whether a restart would succeed; [`started`]: whether it has
//! - [`debian`]: the automatic drop-in for Debian's unit
//! - [`edit`]: removes the overlay's flags from a file, which [`words`] tokenizes
//! - [`strict`]: the users whose gossip must stay in the tunnel, which [`accounts`] looks up
//! - [`observed`]: what `doctor`, `wait` and `attach` see of the local Alertmanager, through the modules below
//! - [`discover`]: the running processes; [`sockets`]: the listening sockets; [`listeners`]: which process has which
//! - [`api`], [`memberlist`]: clients of its HTTP API and its gossip port; [`decoder`]: the sandbox for their responses
//! - [`convergence`]: whether the next member may restart

pub(crate) mod accounts;
pub(crate) mod api;
pub(crate) mod attach;
pub(crate) mod command;
pub(crate) mod convergence;
pub(crate) mod debian;
pub(crate) mod decoder;
pub(crate) mod discover;
pub(crate) mod edit;
pub(crate) mod flags;
pub(crate) mod launcher;
pub(crate) mod leave;
pub(crate) mod listeners;
pub mod memberlist;
pub(crate) mod membership;
pub(crate) mod observed;
pub(crate) mod rehearsal;
pub(crate) mod sockets;
pub(crate) mod started;
pub(crate) mod strict;
pub(crate) mod systemd;
pub(crate) mod timers;
pub(crate) mod uninstall;
mod words;
