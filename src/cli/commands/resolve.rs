//! `hushwire resolve-endpoint`: resolves a host name. It first drops all privileges and its access to keys,
//! because its input comes from the network.

use std::io::Write;
use std::path::PathBuf;

use clap::Args;
use rustix::thread::CapabilitySet;

use super::{Environment, Failure};
use crate::process::resolver;
use crate::process::unit::KEY_COPIES;
use crate::sys::sandbox;

/// Directories that hold keys, also those of other instances.
const KEY_DIRECTORIES: [&str; 4] =
    ["/etc/hushwire", "/run/credentials", "/run/secrets", KEY_COPIES];
/// The sockets of nscd, systemd-resolved, Avahi, SSSD, nslcd and Winbind, which nsswitch.conf(5) can name for hosts.
const NAME_SERVICES: [&str; 6] = [
    "/run/nscd",
    "/run/systemd/resolve/io.systemd.Resolve",
    "/run/avahi-daemon",
    "/var/lib/sss/pipes/nss",
    "/run/nslcd",
    "/run/samba/winbindd",
];

/// Resolve a host name; `up` and `doctor` run this for each DNS lookup
#[derive(Debug, Default, Args)]
pub(crate) struct ResolveArgs {
    /// The host name to resolve
    pub(crate) name: String,
    /// A file that the resolver must not be able to read
    #[arg(long)]
    pub(crate) key_file: Vec<PathBuf>,
}

pub(super) fn run(
    arguments: &ResolveArgs,
    environment: &Environment,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let mut hidden = arguments.key_file.clone();
    hidden.extend(KEY_DIRECTORIES.map(PathBuf::from));
    hidden.extend(environment.config.credentials_directory.clone());
    sandbox::drop_rights(CapabilitySet::empty()).map_err(Failure::failed)?;
    sandbox::hide_keys(&hidden).map_err(Failure::failed)?;
    sandbox::only_read().map_err(Failure::failed)?;
    // For root, systemd and Docker would run any command, and so reveal the keys.
    if rustix::process::geteuid().is_root() {
        sandbox::only_connect_to(&NAME_SERVICES).map_err(Failure::failed)?;
    }
    let name = &arguments.name;
    if resolver::print(name, out)? {
        return Ok(());
    }
    Err(Failure::failed(format_args!("{name} has no address, or no name server answers")))
}
