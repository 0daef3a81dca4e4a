//! Takes over sockets that an earlier process has bound, with the datagrams queued in them.
//!
//! A socket must have the family, type, protocol, port and network namespace that [`Udp::bind`]
//! would give it. All other options are set again.
#![expect(unsafe_code, reason = "each block says why it is sound")]

use std::io;
use std::net::UdpSocket;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};

use rustix::net::{AddressFamily, SocketType, ipproto, sockopt};

use super::{Family, Udp, local_address, open, prepare, set_fwmark};
use crate::sys::checked;

impl Udp {
    /// Takes over at most one socket of each family; a missing one is opened as by [`Udp::bind`].
    ///
    /// # Errors
    ///
    /// Fails if a socket is unsuitable (`InvalidInput`), or with an error of [`Udp::bind`]. All
    /// sockets are closed then.
    pub fn adopt(sockets: Vec<OwnedFd>, port: u16, fwmark: u32) -> io::Result<Self> {
        let mut found = [None, None];
        for socket in sockets {
            let family = check(socket.as_fd(), port)?;
            set_fwmark(socket.as_fd(), fwmark)?;
            prepare(socket.as_fd(), family, fwmark)?;
            let socket = UdpSocket::from(socket);
            socket.set_nonblocking(true)?;
            let socket = OwnedFd::from(socket);
            let [v4, v6] = &mut found;
            let slot = if family == Family::V4 { v4 } else { v6 };
            if slot.replace(socket).is_some() {
                return Err(unsuitable_error(format!("a second socket of {family}")));
            }
        }
        let [v4, v6] = found;
        if v4.is_none() && v6.is_none() {
            return Err(unsuitable_error("no socket was given"));
        }
        let or_open = |socket: Option<OwnedFd>, family| match socket {
            Some(socket) => Ok(Some(socket)),
            None => open(family, port, fwmark),
        };
        Ok(Self { v4: or_open(v4, Family::V4)?, v6: or_open(v6, Family::V6)?, port })
    }
}

/// Returns the family of a suitable socket; fails for any other.
fn check(socket: BorrowedFd<'_>, port: u16) -> io::Result<Family> {
    let family = match sockopt::socket_domain(socket)? {
        AddressFamily::INET => Family::V4,
        AddressFamily::INET6 => Family::V6,
        _ => return Err(unsuitable_error("it is not an IP socket")),
    };
    let is_udp = sockopt::socket_type(socket)? == SocketType::DGRAM
        && sockopt::socket_protocol(socket)? == Some(ipproto::UDP);
    if !is_udp {
        return Err(unsuitable_error("it is not a UDP socket"));
    }
    let (bound, wanted) = (local_address(socket)?, family.any(port));
    if bound != wanted {
        return Err(unsuitable_error(format!("it is bound to {bound}, not to {wanted}")));
    }
    // A socket for both families would take the datagrams of the IPv4 socket.
    if family == Family::V6 && !sockopt::ipv6_v6only(socket)? {
        return Err(unsuitable_error("it also receives IPv4"));
    }
    let own_socket = UdpSocket::bind(family.any(0))?;
    if netns_cookie(socket)? != netns_cookie(own_socket.as_fd())? {
        return Err(unsuitable_error("it is in another network namespace"));
    }
    Ok(family)
}

/// Returns a number that identifies the socket's network namespace; `None` before Linux 5.14.
fn netns_cookie(socket: BorrowedFd<'_>) -> io::Result<Option<u64>> {
    let mut cookie: u64 = 0;
    let mut length = size_of::<u64>() as libc::socklen_t;
    // SAFETY: the kernel writes at most `length` bytes, which `cookie` has.
    let result = checked(unsafe {
        let (level, name) = (libc::SOL_SOCKET, libc::SO_NETNS_COOKIE);
        let value = (&raw mut cookie).cast();
        libc::getsockopt(socket.as_raw_fd(), level, name, value, &raw mut length)
    });
    match result {
        Ok(_) => Ok(Some(cookie)),
        Err(error) if error.raw_os_error() == Some(libc::ENOPROTOOPT) => Ok(None),
        Err(error) => Err(error),
    }
}

fn unsuitable_error(reason: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, reason.into())
}
