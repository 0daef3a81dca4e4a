//! Chooses the directory of a control socket.
//!
//! `wg` looks in /run/wireguard, which all WireGuard implementations share, so the systemd service must not own it. The
//! service listens in its own directory, and root links the socket into the shared one. The link is a hard link: once
//! the service has stopped, every implementation treats it as a stale socket and replaces it.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use rustix::fs::{Access, access};
use rustix::io::Errno;
use rustix::net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType, connect, socket_with};

use super::{SOCKET_DIRECTORY, socket_path};

/// The `RuntimeDirectory=` of the systemd service.
pub(crate) const SERVICE_DIRECTORY: &str = "/run/hushwire";

/// Returns the path at which this process creates the control socket of an interface.
pub(super) fn listen_path(interface: &str) -> PathBuf {
    let check = |directory| access(directory, Access::WRITE_OK);
    let shared = match check(SOCKET_DIRECTORY) {
        Err(Errno::NOENT) => check("/run"),
        shared => shared,
    };
    let is_service = shared.is_err() && check(SERVICE_DIRECTORY).is_ok();
    socket_path(Path::new(if is_service { SERVICE_DIRECTORY } else { SOCKET_DIRECTORY }), interface)
}

/// Returns the path to which a client connects. The service stays reachable if its link in `shared` is missing.
pub(super) fn connect_path(shared: &Path, interface: &str) -> PathBuf {
    let of_service = socket_path(Path::new(SERVICE_DIRECTORY), interface);
    if is_served(&of_service) { of_service } else { socket_path(shared, interface) }
}

/// Returns the interfaces that have a control socket, which may be stale.
pub(crate) fn interfaces() -> impl Iterator<Item = String> {
    let all = [SERVICE_DIRECTORY, SOCKET_DIRECTORY].into_iter().flat_map(sockets_in);
    all.filter_map(|path| Some(path.file_stem()?.to_str()?.to_owned()))
}

/// Links the service's sockets into the directory of `wg`, and deletes its stale links. `root` is the root directory of
/// the host.
///
/// # Errors
/// The error of the file system. Only root may do this.
pub(crate) fn link_service_sockets(root: &Path) -> io::Result<()> {
    let own = root.join(SERVICE_DIRECTORY.trim_start_matches('/'));
    // Not through /var/run: an absolute symbolic link would lead out of `root`.
    let shared = root.join("run/wireguard");
    let Ok(user) = fs::metadata(&own).map(|directory| directory.uid()) else { return Ok(()) };
    for link in sockets_in(&shared) {
        if fs::symlink_metadata(&link).is_ok_and(|it| it.uid() == user) && !is_served(&link) {
            // `wg` deletes stale sockets too.
            let _ = fs::remove_file(link);
        }
    }
    for socket in sockets_in(&own).filter(|socket| is_served(socket)) {
        let link = shared.join(socket.file_name().unwrap_or_default());
        if !is_served(&link) {
            DirBuilder::new().recursive(true).mode(0o700).create(&shared)?;
            let _ = fs::remove_file(&link);
            fs::hard_link(socket, link)?;
        }
    }
    Ok(())
}

/// Returns true if a process listens on a socket. Does not wait for that process.
pub(super) fn is_served(path: &Path) -> bool {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = socket_with(AddressFamily::UNIX, SocketType::STREAM, flags, None);
    let connected = socket.and_then(|socket| connect(&socket, &SocketAddrUnix::new(path)?));
    match connected {
        // A hung process has a full accept queue.
        Ok(()) | Err(Errno::AGAIN) => true,
        // The socket of the service's user has a second hard link until the service stops.
        Err(Errno::ACCESS) => fs::symlink_metadata(path).is_ok_and(|found| found.nlink() > 1),
        Err(_) => false,
    }
}

fn sockets_in(directory: impl AsRef<Path>) -> impl Iterator<Item = PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let sockets = entries.filter(|entry| entry.file_type().is_ok_and(|it| it.is_socket()));
    sockets.map(|entry| entry.path()).filter(|path| path.extension().is_some_and(|it| it == "sock"))
}
