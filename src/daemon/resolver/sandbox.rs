//! The sandbox of a lookup. A lookup's input comes from the network, so its process has no
//! privileges and cannot reach a key.

use std::path::PathBuf;

use rustix::thread::CapabilitySet;

use crate::config::Environment;
use crate::daemon::KEY_COPIES;
use crate::sys::sandbox::{self, SandboxError};

/// Directories that hold keys, including other instances' keys.
const KEY_DIRECTORIES: [&str; 4] =
    ["/etc/hushwire", "/run/credentials", "/run/secrets", KEY_COPIES];
/// The sockets of nscd, systemd-resolved, Avahi, SSSD, nslcd and Winbind, which nsswitch.conf(5)
/// can name for hosts.
const NAME_SERVICES: [&str; 6] = [
    "/run/nscd",
    "/run/systemd/resolve/io.systemd.Resolve",
    "/run/avahi-daemon",
    "/var/lib/sss/pipes/nss",
    "/run/nslcd",
    "/run/samba/winbindd",
];

/// Confines this process. `key_files` are hidden in addition to the usual directories.
pub(crate) fn enter(key_files: &[PathBuf], environment: &Environment) -> Result<(), SandboxError> {
    let mut hidden = key_files.to_vec();
    hidden.extend(KEY_DIRECTORIES.map(PathBuf::from));
    hidden.extend(environment.credentials_directory.clone());

    sandbox::drop_rights(CapabilitySet::empty())?;
    sandbox::hide_keys(&hidden)?;
    sandbox::only_read()?;
    // As root, connect only to name services. The sockets of systemd and Docker let root run any
    // command, which could read the keys.
    if rustix::process::geteuid().is_root() {
        sandbox::only_connect_to(&NAME_SERVICES)?;
    }
    Ok(())
}
