//! The listening sockets of a network namespace with their users, as the kernel lists them for any process.
//!
//! Unlike `/proc/net/tcp`, this does not walk through all connections of the machine, so the daemon can poll it.

use std::io;
use std::net::{IpAddr, SocketAddr};

use crate::sys::netlink::{Netlink, bytes_at, message};

/// From `linux/sock_diag.h` and `net/tcp_states.h`. An unconnected UDP socket is in the state `TCP_CLOSE`.
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const TCP_CLOSE: u32 = 7;
const TCP_LISTEN: u32 = 10;

/// A socket that receives connections or datagrams from any address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Socket {
    pub(crate) address: SocketAddr,
    pub(crate) uid: u32,
    /// A number that no other socket gets until the next boot.
    pub(crate) cookie: u64,
}

/// All TCP listeners of a network namespace, and its UDP sockets on the gossip port.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Sockets {
    pub(crate) tcp: Vec<Socket>,
    pub(crate) udp: Vec<Socket>,
}

impl Sockets {
    /// Lists the sockets in the namespace of the calling thread.
    pub(crate) fn list(gossip_port: u16) -> io::Result<Self> {
        let kernel = Netlink::sockets()?;
        let tcp = dump(&kernel, libc::IPPROTO_TCP, TCP_LISTEN, 0)?;
        // A kernel may lack the module udp_diag.
        let udp = dump(&kernel, libc::IPPROTO_UDP, TCP_CLOSE, gossip_port).unwrap_or_default();
        Ok(Self { tcp, udp })
    }

    /// Returns the listeners that accept connections to an address.
    pub(crate) fn accepting(&self, address: SocketAddr) -> impl Iterator<Item = &Socket> {
        self.tcp.iter().filter(move |socket| {
            let bound = socket.address;
            bound == address || bound.ip().is_unspecified() && bound.port() == address.port()
        })
    }

    /// Returns the gossip ports that other machines can reach. Unlike a receiver or Kafka, they have TCP and UDP.
    pub(crate) fn gossiping(&self) -> impl Iterator<Item = &Socket> {
        let has_udp = |tcp: &&Socket| self.udp.iter().any(|udp| udp.address == tcp.address);
        self.tcp.iter().filter(has_udp).filter(|socket| !socket.address.ip().is_loopback())
    }
}

/// Returns the sockets of a protocol that are in a state. Port 0 stands for all.
fn dump(kernel: &Netlink, protocol: i32, state: u32, port: u16) -> io::Result<Vec<Socket>> {
    let mut sockets = Vec::new();
    for family in [libc::AF_INET, libc::AF_INET6] {
        // `inet_diag_req_v2`, of whose socket id only the source port is set.
        let head = [family as u8, protocol as u8, 0, 0];
        let parts: [&[u8]; 4] =
            [&head, &(1u32 << state).to_ne_bytes(), &port.to_be_bytes(), &[0; 46]];
        // Each is an `inet_diag_msg`.
        for socket in kernel.request(&message(SOCK_DIAG_BY_FAMILY, libc::NLM_F_DUMP, &parts))? {
            let ip = match family {
                libc::AF_INET => IpAddr::from(bytes_at::<4>(&socket, 8)?),
                _ => IpAddr::from(bytes_at::<16>(&socket, 8)?).to_canonical(),
            };
            sockets.push(Socket {
                address: SocketAddr::new(ip, u16::from_be_bytes(bytes_at(&socket, 4)?)),
                uid: u32::from_ne_bytes(bytes_at(&socket, 64)?),
                cookie: u64::from_ne_bytes(bytes_at(&socket, 44)?),
            });
        }
    }
    Ok(sockets)
}
