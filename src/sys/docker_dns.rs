//! Opens an underlay port in a container where Docker's DNS server has taken that port.
//!
//! On a user-defined network, as with Compose, the server binds a random ephemeral port for UDP and
//! one for TCP, before the entrypoint runs and until the container stops. 51820 is an ephemeral
//! port. Binding the wildcard address then fails, so hushwire binds the container's IPv4 address.
//! Published ports still work. Peers on the container's other networks need a container restart.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};

use rustix::io::Errno;
use rustix::net::{self, AddressFamily, SocketFlags, SocketType};
use tracing::warn;

const SERVER: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 11);
/// An address that is reserved for documentation, so only the default route leads to it.
const REMOTE: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 1);

/// Calls `bind` with the container's own IPv4 address, if the DNS server has the port.
///
/// Returns `None` if another program has the port, or if the container has no default route.
pub(super) fn bind_beside<T>(
    kind: SocketType,
    port: u16,
    bind: impl FnOnce(SocketAddr) -> io::Result<T>,
) -> Option<T> {
    // Test 127.0.0.1 first. Otherwise a socket on all addresses that closes between the two tests
    // would be mistaken for the server.
    try_bind(kind, Ipv4Addr::LOCALHOST, port).ok()?;
    if try_bind(kind, SERVER, port) != Err(Errno::ADDRINUSE) {
        return None;
    }

    let address = SocketAddr::new(container_address().ok()?, port);
    let bound = bind(address).ok()?;
    warn!(%address, "Docker's DNS server has this port: using one address until the next start");
    Some(bound)
}

fn try_bind(kind: SocketType, address: Ipv4Addr, port: u16) -> Result<(), Errno> {
    let socket = net::socket_with(AddressFamily::INET, kind, SocketFlags::CLOEXEC, None)?;
    net::bind(&socket, &SocketAddr::from((address, port)))
}

/// Returns the default route's source address, to which Docker forwards the published ports.
fn container_address() -> io::Result<IpAddr> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
    // This only looks up the route, and sends nothing.
    socket.connect((REMOTE, 1))?;
    Ok(socket.local_addr()?.ip())
}
