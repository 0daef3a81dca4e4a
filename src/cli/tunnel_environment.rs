//! The variables that `hushwire run` passes to the tunnel. All other variables belong to
//! Alertmanager, and may hold a receiver's token. A service manager's variables, such as
//! `NOTIFY_SOCKET`, also go only to Alertmanager.

use std::ffi::OsString;

/// The variables that the tunnel gets.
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
    // For running `getent`, which resolves hosts and users.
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
/// The prefixes of further variables that the tunnel gets, for nss-resolve(8) and nss_wrapper(1).
const TUNNEL_PREFIXES: [&str; 2] = ["SYSTEMD_NSS_", "NSS_WRAPPER_"];

/// Returns the part of this process's environment that the tunnel of `hushwire run` gets.
pub(super) fn variables() -> impl Iterator<Item = (OsString, OsString)> {
    let is_passed = |name: &str| {
        TUNNEL_VARIABLES.contains(&name)
            || TUNNEL_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
    };
    std::env::vars_os().filter(move |(name, _)| name.to_str().is_some_and(is_passed))
}
