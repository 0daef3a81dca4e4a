//! The observations of this machine: hushwire's unit, files and firewall table, and the kernel's
//! settings.

use std::net::IpAddr;
use std::time::Duration;

use crate::deployment::platform::Platform;

#[derive(Default)]
pub(crate) struct Host {
    /// True if `doctor` runs as an ordinary user.
    pub(crate) is_unprivileged: bool,
    pub(crate) platform: Platform,
    pub(crate) table: Table,

    // Observed while hushwire is stopped.
    /// The container in which `hushwire run` runs with this host's configuration file.
    pub(crate) run_container: Option<ContainerId>,
    /// Why `/dev/net/tun` cannot be opened.
    pub(crate) tun_error: Option<String>,
    /// A hint to append to the advice on starting hushwire. Empty unless the start command needs
    /// systemd, and systemd is not running.
    pub(crate) systemd_hint: &'static str,
    /// True if the unit is disabled and no Alertmanager relies on it, as after a rollback.
    pub(crate) is_unused: bool,

    // Observed while hushwire runs.
    /// hushwire's unit, if it would not start at the next boot.
    pub(crate) disabled_unit: Option<String>,
    /// Set if the configuration file has changed since it was loaded. Holds the names of the peers
    /// that are still in use, but no longer in the file.
    pub(crate) config_drift: Option<String>,
    pub(crate) preshared_keys: PresharedKeys,
    /// The sysctls that are off, but are needed to forward to the networks behind this machine.
    pub(crate) missing_forwarding: Vec<&'static str>,
    /// By how much the clock was set back since the configuration was loaded.
    pub(crate) clock_step: Option<Duration>,
    /// The addresses of the interfaces that are not hushwire's.
    pub(crate) other_addresses: Vec<IpAddr>,
}

/// A container, as the `docker` or `podman` command identifies it.
#[derive(Clone)]
pub(crate) struct ContainerId {
    /// `docker` or `podman`.
    pub(crate) engine: &'static str,
    pub(crate) id: String,
}

/// The state of hushwire's firewall table.
#[derive(Default)]
pub(crate) enum Table {
    #[default]
    Installed,
    Missing,
    /// This process lacks the privileges to read the table.
    Denied,
    /// The kernel refuses nf_tables, with this error.
    Refused(String),
    Unreadable(String),
}

/// How the preshared keys in use compare with those in the files.
#[derive(Default)]
pub(crate) enum PresharedKeys {
    #[default]
    Current,
    /// hushwire has not responded.
    Unknown,
    /// The keys for these peers differ.
    Stale(Vec<String>),
}
