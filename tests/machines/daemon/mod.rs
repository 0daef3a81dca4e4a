//! The running hushwire: its start, its reloads, and where it keeps its interface.
//!
//! - [`readme`]: the tunnel alone, as the README shows it
//! - [`service`]: messages to a service manager, kept descriptors, restart, watchdog
//! - [`lifecycle`]: shutdown, leftovers of a crash, a second hushwire, descriptors, memory
//! - [`reload`]: `hushwire reload` for every setting of the file; [`disk`]: while the disk stalls
//! - [`fallback`]: a start with the last configuration that worked
//! - [`sidecar`]: `up --sidecar` survives invalid files, and reloads changed ones
//! - [`netns`]: the interface in another network namespace; [`container`]: in that of a container,
//!   with a [`fake_docker`]
//! - [`conflicts`]: other programs have names, ports and addresses of the configuration;
//!   [`accidents`]: they change them
//! - [`first_use`]: a new configuration claims what the machine already uses
//! - [`rest`]: an idle hushwire sleeps, and events wake it
//! - [`older`]: older kernels

mod accidents;
mod conflicts;
mod container;
mod disk;
pub(crate) mod fake_docker;
mod fallback;
mod first_use;
mod lifecycle;
mod netns;
mod older;
mod readme;
mod reload;
mod rest;
mod service;
mod sidecar;
