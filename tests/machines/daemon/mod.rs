//! The running hushwire: its start, its reloads, and where it keeps its interface.
//!
//! - [`service`]: messages to a service manager, kept descriptors, restart, watchdog
//! - [`lifecycle`]: shutdown, leftovers of a crash, a second hushwire, descriptors, memory
//! - [`reload`]: `hushwire reload` for every setting of the file
//! - [`fallback`]: a start with the last configuration that worked
//! - [`sidecar`]: `up --sidecar` survives invalid files, and reloads changed ones
//! - [`netns`]: the interface in another network namespace; [`container`]: in that of a container
//! - [`conflicts`]: other programs have names, ports and addresses of the configuration; [`accidents`]: they change them
//! - [`rest`]: an idle hushwire sleeps, and events wake it
//! - [`older`]: older kernels

pub(crate) mod accidents;
pub(crate) mod conflicts;
pub(crate) mod container;
pub(crate) mod fallback;
pub(crate) mod lifecycle;
pub(crate) mod netns;
pub(crate) mod older;
pub(crate) mod reload;
pub(crate) mod rest;
pub(crate) mod service;
pub(crate) mod sidecar;
