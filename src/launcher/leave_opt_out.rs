//! How `hushwire exec --no-timers` tells the daemon to send no leave message for its Alertmanager.
//!
//! The launcher and the daemon may share nothing but a network namespace. So the launcher binds an
//! abstract Unix socket as a marker, which Alertmanager inherits and never uses. The socket carries
//! no data, and exists for as long as Alertmanager runs, even if the daemon restarts.

use std::io;
use std::net::SocketAddr;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{self, UnixDatagram};

use rustix::io::{FdFlags, fcntl_setfd};

/// Binds the marker socket that disables the leave message for the member at an address. The
/// socket stays open across an exec.
pub(crate) fn turn_off(member: SocketAddr) -> io::Result<UnixDatagram> {
    let socket = UnixDatagram::bind_addr(&name(member)?)?;
    // Shut down reading, so that no other process can queue data or descriptors in the socket.
    socket.shutdown(std::net::Shutdown::Read)?;
    fcntl_setfd(&socket, FdFlags::empty())?;
    Ok(socket)
}

/// Returns true if the leave message is disabled for the member at an address, in the caller's
/// network namespace.
pub(crate) fn is_turned_off(member: SocketAddr) -> bool {
    UnixDatagram::unbound().and_then(|socket| socket.connect_addr(&name(member)?)).is_ok()
}

fn name(member: SocketAddr) -> io::Result<net::SocketAddr> {
    net::SocketAddr::from_abstract_name(format!("hushwire/no-leave/{member}"))
}
