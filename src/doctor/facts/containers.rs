//! The observations of a host's containers, and of hushwire's service, which must enter a
//! container's network namespace.

use std::path::PathBuf;

use crate::container::engine::Details;

/// The default value stands for a machine without containers.
#[derive(Default)]
pub(crate) struct Containers {
    /// Set if the configuration names a container, but hushwire's service lacks the capabilities to
    /// enter it.
    pub(crate) missing_drop_in: Option<MissingDropIn>,
    /// Set if the service cannot use the configured Docker socket, even with the drop-in.
    pub(crate) unusable_socket: Option<UnusableSocket>,
    /// Why Docker has not listed the containers. `None` also if Docker's socket does not exist, or
    /// another check reports the same error.
    pub(crate) error: Option<String>,
    /// The containers to compare with the Docker guide. `None` if this machine does not follow that
    /// guide, or Docker's answer is ambiguous.
    pub(crate) setup: Option<Setup>,
}

pub(crate) struct MissingDropIn {
    pub(crate) unit: String,
    /// The configured container, such as `docker:alertmanager`.
    pub(crate) netns: String,
    /// True if the drop-in is installed, but the service has not been restarted with it.
    pub(crate) is_installed: bool,
}

pub(crate) struct UnusableSocket {
    pub(crate) unit: String,
    pub(crate) path: PathBuf,
    pub(crate) reason: String,
}

/// The Alertmanager containers, and the container that hushwire is configured to follow.
#[derive(Default)]
pub(crate) struct Setup {
    pub(crate) all: Vec<Container>,
    /// True if the interface or the member's gossip port is missing.
    pub(crate) is_member_missing: bool,
    /// The configured container, which need not run Alertmanager.
    pub(crate) configured_container: Option<Details>,
    /// A sentence that names the running containers.
    pub(crate) running_summary: Option<String>,
    /// True if the host's copy of the launcher is missing.
    pub(crate) lacks_launcher: bool,
    /// The member's configuration file, if it is the stock image's example file.
    pub(crate) example_configuration: Option<PathBuf>,
}

/// An Alertmanager container.
#[derive(Default)]
pub(crate) struct Container {
    pub(crate) details: Details,
    /// True if the container is meant to be running, and starts through the launcher with this
    /// overlay's configuration.
    pub(crate) is_set_up_for_overlay: bool,
    pub(crate) gets_interface: bool,
    /// The path of the launcher in its command.
    pub(crate) launcher: Option<PathBuf>,
    /// True if that launcher has `--wait`.
    pub(crate) has_wait_option: bool,
    pub(crate) mounts_launcher: bool,
    /// True if the launcher can read the overlay addresses inside the container, from the state
    /// directory or the configuration file.
    pub(crate) finds_addresses: bool,
    /// True if the launcher has started its Alertmanager on the overlay.
    pub(crate) is_on_overlay: bool,
    /// Its storage directory, if the directory is lost when the container is removed.
    pub(crate) ephemeral_storage: Option<PathBuf>,
    /// The name of the anonymous volume that holds its storage.
    pub(crate) anonymous_volume: Option<String>,
    /// True if its stop timeout may expire before Alertmanager has saved its state.
    pub(crate) stops_too_fast: bool,
}

impl Containers {
    /// Returns the container that has the launcher, and gets the interface.
    pub(crate) fn member(&self) -> Option<&Container> {
        self.setup.as_ref()?.all.iter().find(|container| container.is_member())
    }
}

impl Container {
    pub(crate) fn is_member(&self) -> bool {
        self.is_set_up_for_overlay && self.gets_interface
    }
}
