//! The observations of how Alertmanager is restarted after a crash or a reboot.

use crate::container::engine::Details;

#[derive(Default)]
pub(crate) enum Startup {
    /// Alertmanager's process was not found, no unit runs it, or `doctor` runs in a container.
    #[default]
    Unknown,
    Service(Unit),
    Container(Box<OwnedContainer>),
}

pub(crate) struct OwnedContainer {
    pub(crate) details: Details,
    /// The systemd unit that starts it.
    pub(crate) unit: Option<Unit>,
    /// Docker's own unit, if Docker runs but would not start at the next boot.
    pub(crate) disabled_docker: Option<Unit>,
    /// True for podman, which has no daemon that would start the container at boot.
    pub(crate) is_podman: bool,
}

pub(crate) struct Unit {
    pub(crate) name: String,
    pub(crate) boot: Boot,
    /// Whether systemd restarts Alertmanager after a crash. `None` if the unit runs Alertmanager
    /// through a process supervisor, so that systemd would not see the crash.
    pub(crate) restarts: Option<bool>,
}

/// Whether a unit starts at the next boot.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Boot {
    /// The unit is enabled, or another unit starts it.
    Starts,
    /// `systemctl enable` would make it start.
    Disabled,
    /// It is static, generated or transient, and no other unit starts it.
    NotInstalled,
}

impl OwnedContainer {
    /// Returns true if the restart policy starts the container at boot, even after a reload by
    /// SIGHUP, which Docker treats as a manual stop.
    pub(crate) fn starts_at_boot(&self) -> bool {
        self.details.restart_policy() == "always"
    }

    /// Returns true if the container has the settings for a restart after a crash.
    ///
    /// With Docker, they also hold after a reload by SIGHUP. With podman, that depends on its
    /// version, and no setting helps.
    pub(crate) fn restarts(&self) -> bool {
        let details = &self.details;
        let survives_sighup = details.has_stop_signal() && !self.is_unless_stopped();
        details.has_restart_policy() && (self.is_podman || survives_sighup)
    }

    pub(crate) fn is_unless_stopped(&self) -> bool {
        self.details.restart_policy() == "unless-stopped"
    }
}
