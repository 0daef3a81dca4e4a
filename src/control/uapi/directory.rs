//! Chooses the directory of a control socket.
//!
//! `wg` looks in /run/wireguard. All WireGuard implementations share that directory, so the systemd
//! service must not own it. The service listens in its own directory, and root links the socket
//! into the shared directory. A hard link is used so that, once the service has stopped, every
//! implementation treats the link as a stale socket and replaces it.

use std::fs;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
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

/// Returns the path to which a client connects. The socket in the systemd service's own directory
/// is preferred, so that the service is reachable even if its link in `shared` is missing.
pub(super) fn connect_path(shared: &Path, interface: &str) -> PathBuf {
    let service_socket = socket_path(Path::new(SERVICE_DIRECTORY), interface);
    if is_served(&service_socket) { service_socket } else { socket_path(shared, interface) }
}

/// Returns the interfaces that have a control socket, which may be stale.
pub(crate) fn interfaces() -> impl Iterator<Item = String> {
    let all = [SERVICE_DIRECTORY, SOCKET_DIRECTORY].into_iter().flat_map(sockets_in);
    all.filter_map(|path| Some(path.file_stem()?.to_str()?.to_owned()))
}

/// Returns true if a process listens on a socket. Does not wait for that process.
pub(crate) fn is_served(path: &Path) -> bool {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = socket_with(AddressFamily::UNIX, SocketType::STREAM, flags, None);
    let connected = socket.and_then(|socket| connect(&socket, &SocketAddrUnix::new(path)?));
    match connected {
        // EAGAIN means a full accept queue: a process is listening, although it may hang.
        Ok(()) | Err(Errno::AGAIN) => true,
        // We lack permission to connect to a socket that the service's user owns. Check the
        // socket's link count instead: the socket has a second hard link for as long as the service
        // runs.
        Err(Errno::ACCESS) => fs::symlink_metadata(path).is_ok_and(|metadata| metadata.nlink() > 1),
        Err(_) => false,
    }
}

/// Returns true if a control socket may exist at `path`, after connecting to it was denied.
///
/// An inaccessible directory causes a permission error whether or not the socket exists. So this
/// checks /proc/net/unix, where any user can see the bound paths of the sockets in the network
/// namespace.
pub(super) fn may_be_served(path: &Path) -> bool {
    if fs::symlink_metadata(path).is_ok() {
        return true;
    }
    let Ok(sockets) = fs::read("/proc/net/unix") else { return true };

    let name = path.file_name().unwrap_or_default();
    // /var/run is a link to /run, so the socket may be bound under either name. Strip `/var`, and
    // match only the end of each line.
    let shared = Path::new("/").join(path.strip_prefix("/var").unwrap_or(path));
    let paths = [shared, Path::new(SERVICE_DIRECTORY).join(name)];
    let sockets = String::from_utf8_lossy(&sockets);
    let mut bound_paths = paths.into_iter().flat_map(|path| [bind_path(&path), path]);
    bound_paths.any(|path| sockets.contains(&format!("{}\n", path.display())))
}

/// Returns the path to which hushwire binds a socket, before it renames the file to `path`.
pub(super) fn bind_path(path: &Path) -> PathBuf {
    path.with_extension("new")
}

/// Returns the control sockets in a directory; none if the directory is missing or unreadable.
pub(crate) fn sockets_in(directory: impl AsRef<Path>) -> impl Iterator<Item = PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let sockets = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_socket()));
    sockets
        .map(|entry| entry.path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "sock"))
}
