//! What the kernel tells the parent about the local Alertmanager: that it has started, or gossips outside the overlay.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use tokio::time::Instant;

use crate::sys::netlink::{Netlink, bytes_at, message};

/// From `linux/sock_diag.h` and `net/tcp_states.h`.
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const TCP_LISTEN: u32 = 10;

/// How long stray gossip is reported. In a large cluster, Alertmanager probes each member only now and then.
const STRAY_TTL: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct MemberWatch {
    /// The listening sockets at the last poll; `None` before the first.
    listeners: Option<Vec<u64>>,
    /// The firewall's count of stray datagrams at the last poll, and when it last increased.
    strays: Option<u64>,
    last_stray: Option<Instant>,
}

impl MemberWatch {
    /// Returns true if the gossip port has a new listener since the last call.
    pub(super) fn has_started(&mut self, listeners: Vec<u64>) -> bool {
        let before = self.listeners.replace(listeners.clone());
        before.is_some_and(|before| listeners.iter().any(|socket| !before.contains(socket)))
    }

    /// Returns true if the count of stray datagrams has increased recently.
    pub(super) fn has_strays(&mut self, count: u64) -> bool {
        if self.strays.replace(count).is_some_and(|before| count > before) {
            self.last_stray = Some(Instant::now());
        }
        self.last_stray.is_some_and(|last| last.elapsed() < STRAY_TTL)
    }
}

/// Returns the cookies of the TCP sockets that accept connections to an address, in the caller's network namespace.
///
/// Unlike `/proc/net/tcp`, this does not walk through all connections of the machine.
pub(super) fn listeners(address: SocketAddr) -> io::Result<Vec<u64>> {
    let kernel = Netlink::sockets()?;
    let mut cookies = Vec::new();
    for family in [libc::AF_INET, libc::AF_INET6] {
        // `inet_diag_req_v2`, of whose socket id only the source port is set.
        let head = [family as u8, libc::IPPROTO_TCP as u8, 0, 0];
        let (states, port) = ((1u32 << TCP_LISTEN).to_ne_bytes(), address.port().to_be_bytes());
        let request =
            message(SOCK_DIAG_BY_FAMILY, libc::NLM_F_DUMP, &[&head, &states, &port, &[0; 46]]);
        // Each is an `inet_diag_msg`.
        for socket in kernel.request(&request)? {
            let bound = match family {
                libc::AF_INET => IpAddr::from(bytes_at::<4>(&socket, 8)?),
                _ => IpAddr::from(bytes_at::<16>(&socket, 8)?),
            };
            if bound.is_unspecified() || bound == address.ip() {
                cookies.push(u64::from_ne_bytes(bytes_at(&socket, 44)?));
            }
        }
    }
    Ok(cookies)
}
