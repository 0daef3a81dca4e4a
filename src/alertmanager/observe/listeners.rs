//! Finds the process that owns each listening socket. This scans all processes.

use std::collections::HashMap;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr};

use super::discover::{self, Process};
use super::sockets::{self, Sockets};

/// A socket that receives connections or datagrams from any address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Listener {
    pub(crate) address: SocketAddr,
    pub(crate) is_tcp: bool,
    pub(crate) uid: u32,
    /// `None` if the owner is not visible to this process.
    pub(crate) process: Option<Process>,
}

impl Listener {
    /// Returns true if the socket receives traffic for this address.
    pub(crate) fn accepts(&self, address: SocketAddr) -> bool {
        sockets::accepts(self.address, address)
    }
}

/// Returns the address at which a process of the same namespace reaches a listener.
pub(crate) fn local(listener: SocketAddr) -> SocketAddr {
    // Use IPv4 loopback even for `[::]`: a wildcard listener accepts IPv4 too, and Docker's
    // containers often have no IPv6.
    let is_wildcard = listener.ip().is_unspecified();
    if is_wildcard { (Ipv4Addr::LOCALHOST, listener.port()).into() } else { listener }
}

/// Returns the listening sockets in the namespace of the calling thread.
pub(crate) fn all() -> Vec<Listener> {
    let owners = owners();
    let Sockets { tcp, udp } = Sockets::list_all();

    let mut listeners = Vec::new();
    for (sockets, is_tcp) in [(tcp, true), (udp, false)] {
        for socket in sockets {
            let process = owners.get(&format!("socket:[{}]", socket.inode)).copied();
            listeners.push(Listener { address: socket.address, is_tcp, uid: socket.uid, process });
        }
    }
    listeners
}

/// Returns the owner of each socket, keyed by the target of its link in `/proc`.
fn owners() -> HashMap<String, Process> {
    let mut all = HashMap::new();
    for process in discover::processes() {
        let pid = process.pid;
        // The process may have exited, or belong to another user.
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
    use super::super::sockets::tests::ipv6_socket;
    use super::*;

    #[test]
    #[ignore = "needs IPv6: scripts/test.sh runs it"]
    fn own_listeners_are_found_with_their_process() {
        let tcp = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let (_udp, udp_address) = ipv6_socket();
        let pid = std::process::id();
        let expected = [(tcp.local_addr().unwrap(), true), (udp_address, false)];
        let all = all();
        for (address, is_tcp) in expected {
            let found = all.iter().find(|it| it.address == address && it.is_tcp == is_tcp);
            assert_eq!(found.unwrap().process, Some(Process { pid }));
        }
    }
}
