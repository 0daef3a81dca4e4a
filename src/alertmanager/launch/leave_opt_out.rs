//! How `hushwire exec --no-timers` tells the daemon to send no leave message for its Alertmanager.
//!
//! The two may share nothing but a network namespace. So the launcher binds an abstract Unix socket, which Alertmanager
//! inherits and never uses. It lasts as long as that process, across restarts of the daemon, and carries no data.

use std::io;
use std::net::SocketAddr;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{self, UnixDatagram};

use rustix::io::{FdFlags, fcntl_setfd};

/// Returns the socket that turns the leave off for the member at an address. It stays open across an exec.
pub(crate) fn turn_off(member: SocketAddr) -> io::Result<UnixDatagram> {
    let socket = UnixDatagram::bind_addr(&name(member)?)?;
    // Nobody can queue data or descriptors in it.
    socket.shutdown(std::net::Shutdown::Read)?;
    fcntl_setfd(&socket, FdFlags::empty())?;
    Ok(socket)
}

/// Returns true if the leave is turned off for the member at an address, in the caller's network namespace.
pub(crate) fn is_turned_off(member: SocketAddr) -> bool {
    UnixDatagram::unbound().and_then(|socket| socket.connect_addr(&name(member)?)).is_ok()
}

fn name(member: SocketAddr) -> io::Result<net::SocketAddr> {
    net::SocketAddr::from_abstract_name(format!("hushwire/no-leave/{member}"))
}
