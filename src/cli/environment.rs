//! Reads the environment variables into an [`Environment`], which is passed to the commands.

use std::path::PathBuf;

use super::commands::{DeviceEnvironment, Environment};
use super::variables::{text, variable};
use crate::config;
use crate::daemon::ServiceEnvironment;
use crate::deployment::Pod;

pub(super) fn read() -> Environment {
    Environment {
        config: config::Environment {
            credentials_directory: variable("CREDENTIALS_DIRECTORY")
                .map(Into::into)
                .or_else(key_copies),
            service: None,
        },
        device: DeviceEnvironment {
            tun: text("WG_TUN_FD"),
            control: text("WG_UAPI_FD"),
            foreground: text("WG_PROCESS_FOREGROUND").as_deref() == Some("1"),
            by_wg_quick: variable("WG_QUICK_USERSPACE_IMPLEMENTATION").is_some(),
            keep_output: text("LOG_LEVEL").is_some_and(|level| level != "silent"),
        },
        service: ServiceEnvironment {
            notify_socket: variable("NOTIFY_SOCKET"),
            watchdog_usec: text("WATCHDOG_USEC"),
            watchdog_pid: text("WATCHDOG_PID"),
            listen_fds: text("LISTEN_FDS"),
            listen_pid: text("LISTEN_PID"),
            listen_fdnames: text("LISTEN_FDNAMES"),
        },
        state_directory: variable("STATE_DIRECTORY").map(Into::into),
    }
}

/// Returns the Kubernetes pod of this process, if there is one.
pub(super) fn pod() -> Option<Pod> {
    variable("KUBERNETES_SERVICE_HOST").map(|_| Pod::own(text("POD_NAMESPACE")))
}

/// Returns the directory with copies of the keys, if the unit has created it. It stands in for
/// `$CREDENTIALS_DIRECTORY`, which systemd has only since version 247.
fn key_copies() -> Option<PathBuf> {
    variable("HUSHWIRE_KEY_COPIES").map(PathBuf::from).filter(|copies| copies.exists())
}
