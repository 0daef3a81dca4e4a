//! The observations of a host's containers, and of hushwire's service, which must enter a
//! container's network namespace.

use std::path::PathBuf;

use crate::alertmanager::container::AlertmanagerContainer;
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
    /// A container that is meant to be running, and starts through the launcher with this overlay's
    /// configuration.
    pub(crate) prepared: Option<AlertmanagerContainer>,
    /// True if that container gets the interface.
    pub(crate) is_member: bool,
    /// True if any Alertmanager container gets the interface.
    pub(crate) any_gets_interface: bool,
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

impl Containers {
    /// Returns the container that has the launcher, and gets the interface.
    pub(crate) fn member(&self) -> Option<&AlertmanagerContainer> {
        self.setup.as_ref().filter(|setup| setup.is_member)?.prepared.as_ref()
    }
}
