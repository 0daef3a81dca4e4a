//! Reads the environment variables that the commands get as arguments.

use std::ffi::OsString;
use std::path::PathBuf;

use super::commands::{DeviceEnvironment, Environment};
use crate::config;
use crate::deployment::Pod;
use crate::process::ServiceEnvironment;

/// The variables that `hushwire run` passes to the tunnel. Any other is Alertmanager's, and may
/// hold a receiver's token. So are the variables of a service manager, such as `NOTIFY_SOCKET`.
const TUNNEL_VARIABLES: &[&str] = &[
    // hushwire itself.
    "CREDENTIALS_DIRECTORY",
    "HUSHWIRE_KEY_COPIES",
    "JOURNAL_STREAM",
    "KUBERNETES_SERVICE_HOST",
    "LOG_LEVEL",
    "NO_COLOR",
    "POD_NAMESPACE",
    "RUST_BACKTRACE",
    "STATE_DIRECTORY",
    // The start of `getent`, which resolves hosts and users.
    "LANG",
    "LC_ALL",
    "LC_CTYPE",
    "LD_LIBRARY_PATH",
    "LD_PRELOAD",
    "PATH",
    // resolv.conf(5), hostname(7) and host.conf(5).
    "HOSTALIASES",
    "LOCALDOMAIN",
    "RESOLV_ADD_TRIM_DOMAINS",
    "RESOLV_HOST_CONF",
    "RESOLV_MULTI",
    "RESOLV_OVERRIDE_TRIM_DOMAINS",
    "RESOLV_REORDER",
    "RES_OPTIONS",
];
/// The same for the settings of nss-resolve(8) and nss_wrapper(1).
const TUNNEL_PREFIXES: [&str; 2] = ["SYSTEMD_NSS_", "NSS_WRAPPER_"];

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

/// Returns the part of this process's environment that the tunnel of `hushwire run` gets.
pub(super) fn of_tunnel() -> impl Iterator<Item = (OsString, OsString)> {
    let is_passed = |name: &str| {
        TUNNEL_VARIABLES.contains(&name) || TUNNEL_PREFIXES.iter().any(|it| name.starts_with(it))
    };
    std::env::vars_os().filter(move |(name, _)| name.to_str().is_some_and(is_passed))
}

/// Returns the Kubernetes pod of this process, if there is one.
pub(super) fn pod() -> Option<Pod> {
    variable("KUBERNETES_SERVICE_HOST").map(|_| Pod::own(text("POD_NAMESPACE")))
}

/// Returns the directory that replaces `$CREDENTIALS_DIRECTORY` before systemd 247, if the unit has
/// created it.
fn key_copies() -> Option<PathBuf> {
    variable("HUSHWIRE_KEY_COPIES").map(PathBuf::from).filter(|copies| copies.exists())
}

pub(super) fn text(name: &str) -> Option<String> {
    variable(name).map(|value| value.to_string_lossy().into_owned())
}

/// Returns the value of an environment variable. An empty value counts as unset.
#[allow(clippy::disallowed_methods, reason = "this module reads the environment")]
pub(super) fn variable(name: &str) -> Option<OsString> {
    std::env::var_os(name).filter(|value| !value.is_empty())
}
