//! The listening sockets of a network namespace, and the processes that own them.

use std::collections::HashMap;
use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use super::discover::{self, Process};

/// A socket that receives connections or datagrams from any address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Listener {
    pub(crate) address: SocketAddr,
    pub(crate) is_tcp: bool,
    /// `None` if the owner is not visible to this process.
    pub(crate) process: Option<Process>,
}

impl Listener {
    /// Returns true if it receives what is sent to this address.
    pub(crate) fn accepts(&self, address: SocketAddr) -> bool {
        self.address == address
            || self.address.ip().is_unspecified() && self.address.port() == address.port()
    }
}

/// Returns the address at which a process of the same namespace reaches a listener.
pub(super) fn local(listener: SocketAddr) -> SocketAddr {
    // A wildcard listener accepts IPv4 too, and Docker's containers often have no IPv6.
    let is_wildcard = listener.ip().is_unspecified();
    if is_wildcard { (Ipv4Addr::LOCALHOST, listener.port()).into() } else { listener }
}

/// Returns the listening sockets in the namespace of the calling thread.
pub(crate) fn all() -> Vec<Listener> {
    let owners = owners();
    let mut all = Vec::new();
    // The states are `TCP_LISTEN` and, for an unconnected UDP socket, `TCP_CLOSE`.
    for (file, state) in [("tcp", "0A"), ("tcp6", "0A"), ("udp", "07"), ("udp6", "07")] {
        let table = fs::read_to_string(format!("/proc/thread-self/net/{file}")).unwrap_or_default();
        let listening = table.lines().filter_map(|line| socket(line, state));
        all.extend(listening.map(|(address, inode)| Listener {
            address,
            is_tcp: file.starts_with("tcp"),
            process: owners.get(&format!("socket:[{inode}]")).copied(),
        }));
    }
    all
}

/// Reads address and inode from a line, such as
/// `0: 0100007F:2386 00000000:0000 0A 00000000:00000000 00:00000000 00000000  0  0 4711 …`.
fn socket<'a>(line: &'a str, state: &str) -> Option<(SocketAddr, &'a str)> {
    let fields: Vec<_> = line.split_whitespace().collect();
    let (address, port) = fields.get(1)?.split_once(':')?;
    // Each word is in native byte order.
    let word = |at| u32::from_str_radix(address.get(at..at + 8)?, 16).ok().map(u32::to_ne_bytes);
    let address = match (word(0)?, word(8), word(16), word(24)) {
        (a, Some(b), Some(c), Some(d)) => {
            IpAddr::from(<[u8; 16]>::try_from([a, b, c, d].concat()).ok()?).to_canonical()
        }
        (ipv4, ..) => IpAddr::from(ipv4),
    };
    let port = u16::from_str_radix(port, 16).ok()?;
    let inode = fields.get(9).filter(|_| fields.get(3) == Some(&state))?;
    Some((SocketAddr::new(address, port), inode))
}

/// Returns the owner of each socket, by the target of its link in `/proc`.
fn owners() -> HashMap<String, Process> {
    let mut all = HashMap::new();
    for process in discover::processes() {
        let pid = process.pid;
        let Ok(files) = fs::read_dir(format!("/proc/{pid}/task/{pid}/fd")) else { continue };
        for file in files.flatten().filter_map(|file| fs::read_link(file.path()).ok()) {
            let target = file.to_string_lossy().into_owned();
            if target.starts_with("socket:") {
                all.insert(target, process);
            }
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_listeners_are_found_with_their_process() {
        let tcp = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let udp = std::net::UdpSocket::bind("[::1]:0").unwrap();
        let pid = std::process::id();
        let expected = [(tcp.local_addr().unwrap(), true), (udp.local_addr().unwrap(), false)];
        let all = all();
        for (address, is_tcp) in expected {
            let found = all.iter().find(|it| it.address == address && it.is_tcp == is_tcp);
            assert_eq!(found.unwrap().process, Some(Process { pid }));
        }
    }
}
