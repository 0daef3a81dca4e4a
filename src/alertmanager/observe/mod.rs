//! Observes the Alertmanagers of this machine, and changes nothing.
//!
//! - [`observed`]: the combined view, from the modules below
//! - [`discover`]: the running processes; [`run_process`]: the `hushwire run` processes
//! - [`sockets`]: the listening sockets; [`listeners`]: the process that owns each socket
//! - [`files`]: the storage and the configuration file of a process
//! - [`api`]: a client of the HTTP API; [`password`]: the file with its password

pub(crate) mod api;
pub(crate) mod discover;
pub(crate) mod files;
pub(crate) mod listeners;
pub(crate) mod observed;
pub(crate) mod password;
pub(crate) mod run_process;
pub(crate) mod sockets;
