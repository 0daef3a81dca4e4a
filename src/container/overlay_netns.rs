//! Finds the network namespace of the overlay interface, and runs checks in it.

use std::io;
use std::path::Path;

use rustix::process::geteuid;

use crate::config::Netns;
use crate::config::model::Config;
use crate::config::netns::DOCKER_SOCKET;
use crate::container::engine;
use crate::health::status::Status;
use crate::overlay;
use crate::sys::namespace::Namespace;
use crate::sys::tun;

/// The network namespace of the overlay interface.
pub(crate) enum OverlayNetns {
    /// The namespace of this process.
    Own,
    Other(Namespace),
    /// This process lacks the privileges to find the namespace, or the container cannot be found
    /// now.
    Unknown,
}

impl OverlayNetns {
    pub(crate) fn of(status: &Status, config: Option<&Config>) -> Self {
        let interface = &status.interface;
        let is_here = || {
            let present = overlay::addresses_of_others(|_, _| false);
            interface
                .address
                .iter()
                .any(|own| present.iter().any(|(address, _)| *address == own.addr()))
        };

        let opened = match &interface.netns {
            Some(running) => {
                // Prefer the namespace of the TUN that the parent holds. Docker may answer late, or
                // name a different container than the one that has the interface.
                let parent = status.parent.as_ref().filter(|_| interface.attached);
                let held =
                    parent.and_then(|parent| tun::namespace_held_by(parent.pid, &interface.name));
                let socket =
                    config.map_or(Path::new(DOCKER_SOCKET), |config| &config.docker_socket);
                // Otherwise, use the `netns` that the running daemon reports, not the value in the
                // configuration file, which may have changed since the daemon read it.
                let named = || engine::namespace(&Netns::parse(running, socket).ok()?);
                held.map(Namespace::from).or_else(named)
            }
            None if is_here() => return Self::Own,
            None => None,
        };
        opened.map_or(Self::Unknown, Self::Other)
    }

    /// Runs `work` in the namespace.
    pub(crate) fn inside<T: Send>(&self, work: impl FnOnce() -> T + Send) -> io::Result<T> {
        match self {
            Self::Own => Ok(work()),
            Self::Other(namespace) => namespace.inside(work),
            Self::Unknown if geteuid().is_root() => Err(io::ErrorKind::NotFound.into()),
            Self::Unknown => Err(io::ErrorKind::PermissionDenied.into()),
        }
    }

    /// Returns true if a later call of [`Self::inside`] may succeed after this error.
    pub(crate) fn is_transient(error: &io::Error) -> bool {
        error.kind() == io::ErrorKind::NotFound
    }

    /// Returns the cause of an error of [`Self::inside`], or its fix.
    pub(crate) fn explain(error: &io::Error) -> &'static str {
        if Self::is_transient(error) {
            "the container of the interface has just exited, or Docker does not name it"
        } else if geteuid().is_root() {
            "this process lacks CAP_SYS_ADMIN to enter the container"
        } else {
            "run this as root"
        }
    }
}
