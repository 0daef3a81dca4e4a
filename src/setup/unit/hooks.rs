//! The hooks that run as root around the start and stop of the unprivileged systemd service.
//!
//! The hooks never write into a directory of the service's user, who could have put a symbolic link
//! there.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, chown, fchown};
use std::path::Path;

use super::{Unit, key_copies};
use crate::config::Environment;
use crate::control::uapi::{SERVICE_DIRECTORY, is_served, sockets_in};
use crate::sys::file;

/// Copies the files of `LoadCredential=` for the service, unless systemd has done so. systemd
/// ignores that setting before version 247, and a drop-in for all services may have emptied it.
pub(crate) fn pre_start(unit: &str, environment: &Environment) -> io::Result<()> {
    let copies = key_copies(unit);
    remove_key_copies(unit)?;
    if environment.credentials_directory.as_ref().is_some_and(|directory| *directory != copies) {
        return Ok(());
    }
    let user = fs::metadata(SERVICE_DIRECTORY)?.uid();
    for (name, source) in Unit::load(unit).iter().flat_map(Unit::key_files) {
        // Skip a missing key file: the service itself reports it, with the fix.
        let Ok(key) = file::read(&source, file::MAX_LEN) else { continue };
        file::create_readable_directory(&copies)?;
        let path = copies.join(name.file_name().unwrap_or_default());
        let mut copy = File::options().write(true).create_new(true).mode(0o400).open(path)?;
        fchown(&copy, Some(user), None)?;
        copy.write_all(&key)?;
    }
    Ok(())
}

/// Makes the control sockets of the service visible to `wg`.
pub(crate) fn link_sockets() -> io::Result<()> {
    // Access the files through the root directory of PID 1. In the unit's sandbox, the runtime
    // directory is a separate mount, and a hard link cannot cross mounts.
    link_service_sockets(Path::new("/proc/1/root"))
}

/// Hard-links the service's sockets into /run/wireguard, where `wg` looks for them, and deletes the
/// service's stale links there. `root` is the root directory of the host.
///
/// # Errors
/// The error of the file system. Only root may do this.
pub(crate) fn link_service_sockets(root: &Path) -> io::Result<()> {
    let service_directory = root.join(SERVICE_DIRECTORY.trim_start_matches('/'));
    // Use /run instead of /var/run, which can be an absolute symbolic link that leads out of
    // `root`.
    let wg_directory = root.join("run/wireguard");
    let Ok(user) = fs::metadata(&service_directory).map(|directory| directory.uid()) else {
        return Ok(());
    };
    for link in sockets_in(&wg_directory) {
        if fs::symlink_metadata(&link).is_ok_and(|metadata| metadata.uid() == user)
            && !is_served(&link)
        {
            // Ignore errors: `wg` also deletes stale sockets, and may already have deleted this
            // link.
            let _ = fs::remove_file(link);
        }
    }
    for socket in sockets_in(&service_directory).filter(|socket| is_served(socket)) {
        let link = wg_directory.join(socket.file_name().unwrap_or_default());
        if !is_served(&link) {
            // If a user cannot list this directory, `wg` shows that user no interface at all.
            file::create_readable_directory(&wg_directory)?;
            let _ = fs::remove_file(&link);
            fs::hard_link(socket, link)?;
        }
    }
    Ok(())
}

/// Deletes the key copies of [`pre_start`] and the stale links of [`link_sockets`].
pub(crate) fn post_stop(unit: &str) -> io::Result<()> {
    remove_key_copies(unit).and(link_sockets())
}

fn remove_key_copies(unit: &str) -> io::Result<()> {
    match fs::remove_dir_all(key_copies(unit)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

/// Moves hushwire's directories out of /var/lib/private and /run/private, where systemd has put
/// them if the service ever ran with `DynamicUser=`.
///
/// systemd would not move /run/wireguard back, because the unit does not name it, and old versions
/// of systemd move nothing back.
pub(crate) fn migrate_private_directories() -> io::Result<()> {
    for (parent, name) in [("/var/lib", "hushwire"), ("/run", "hushwire"), ("/run", "wireguard")] {
        let public = Path::new(parent).join(name);
        let private = Path::new(parent).join("private").join(name);
        if public.is_symlink() && public.canonicalize().is_ok_and(|target| target == private) {
            let target = fs::read_link(&public)?;
            fs::remove_file(&public)?;
            if let Err(error) = fs::rename(&private, &public) {
                std::os::unix::fs::symlink(target, &public)?;
                return Err(error);
            }
            // Give the directory to root for now. At the next start, systemd gives the service's
            // own directories to the service's user.
            chown(&public, Some(0), Some(0))?;
        }
    }
    Ok(())
}
