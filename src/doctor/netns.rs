//! Finds the network namespace of the overlay interface, and runs checks in it.

use std::path::Path;
use std::{fs, io};

use crate::config::Netns;
use crate::config::model::Config;
use crate::config::netns::DOCKER_SOCKET;
use crate::container::driver::SANDBOXES;
use crate::container::engine;
use crate::health::status::InterfaceStatus;
use crate::overlay;
use crate::sys::namespace::Namespace;

/// The network namespace of the overlay interface.
pub(crate) enum OverlayNetns {
    /// That of this process.
    Own,
    Other(Namespace),
    /// This process lacks the privileges to find it.
    Unknown,
}

impl OverlayNetns {
    pub(crate) fn of(interface: &InterfaceStatus, config: Option<&Config>) -> Self {
        let is_here = || {
            let present = overlay::addresses_of_others(|_, _| false);
            interface.address.iter().any(|own| present.iter().any(|(it, _)| *it == own.addr()))
        };
        let opened = match &interface.netns {
            Some(running) => {
                // The files may name another namespace by now, or none.
                let socket = match config.and_then(|config| config.interface.netns.as_ref()) {
                    Some(Netns::Container(container)) => &container.socket,
                    _ => Path::new(DOCKER_SOCKET),
                };
                Netns::parse(running, socket).ok().as_ref().and_then(engine::namespace)
            }
            None if is_here() => return Self::Own,
            // A container on a Docker network has the interface.
            None => fs::read_dir(SANDBOXES).ok().and_then(|all| {
                let mut all = all.flatten().flat_map(|file| Namespace::open(&file.path()));
                all.find(|there| there.inside(is_here).unwrap_or(false))
            }),
        };
        opened.map_or(Self::Unknown, Self::Other)
    }

    /// Runs `work` in the namespace.
    pub(crate) fn inside<T: Send>(&self, work: impl FnOnce() -> T + Send) -> io::Result<T> {
        match self {
            Self::Own => Ok(work()),
            Self::Other(there) => there.inside(work),
            Self::Unknown => Err(io::ErrorKind::PermissionDenied.into()),
        }
    }
}
