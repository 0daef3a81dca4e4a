//! The listening sockets of a network namespace, and the processes that own them.

use std::collections::HashMap;
use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use crate::alertmanager::discover::Process;

/// A socket that receives connections or datagrams from any address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Listener {
    pub(crate) address: SocketAddr,
    pub(crate) is_tcp: bool,
    /// `None` if the owner is not visible to this process.
    pub(crate) program: Option<Program>,
}

/// The process that owns a socket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Program {
    pub(crate) pid: String,
    pub(crate) name: String,
}

impl Program {
    /// Returns the value of a flag on its command line, such as `--cluster.label`.
    pub(crate) fn flag(&self, name: &str) -> Option<String> {
        Process { pid: self.pid.parse().ok()? }.flags().value(name)
    }

    /// Returns the value of a flag that is a duration, such as `--cluster.probe-timeout`.
    pub(crate) fn duration(&self, name: &str) -> Option<Duration> {
        Process { pid: self.pid.parse().ok()? }.flags().duration(name)
    }

    /// Returns the time since its process started.
    pub(crate) fn age(&self) -> Option<Duration> {
        Process { pid: self.pid.parse().ok()? }.age()
    }
}

/// Returns the process that accepts TCP connections to an address, if it is visible.
pub(crate) fn owner(listeners: &[Listener], address: SocketAddr) -> Option<&Program> {
    let accepts =
        |it: SocketAddr| it == address || it.ip().is_unspecified() && it.port() == address.port();
    listeners.iter().find(|it| it.is_tcp && accepts(it.address))?.program.as_ref()
}

/// Returns the listening sockets in the namespace of the calling thread.
pub(crate) fn all() -> Vec<Listener> {
    let programs = programs();
    let mut all = Vec::new();
    // The states are `TCP_LISTEN` and, for an unconnected UDP socket, `TCP_CLOSE`.
    for (file, state) in [("tcp", "0A"), ("tcp6", "0A"), ("udp", "07"), ("udp6", "07")] {
        let table = fs::read_to_string(format!("/proc/thread-self/net/{file}")).unwrap_or_default();
        let listening = table.lines().filter_map(|line| socket(line, state));
        all.extend(listening.map(|(address, inode)| Listener {
            address,
            is_tcp: file.starts_with("tcp"),
            program: programs.get(&format!("socket:[{inode}]")).cloned(),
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
fn programs() -> HashMap<String, Program> {
    let mut all = HashMap::new();
    for process in fs::read_dir("/proc").into_iter().flatten().flatten() {
        let pid = process.file_name().to_string_lossy().into_owned();
        // `self` is a process as well.
        let Ok(files) = fs::read_dir(format!("/proc/{pid}/task/{pid}/fd")) else { continue };
        let command = fs::read_to_string(process.path().join("cmdline")).unwrap_or_default();
        let path = command.split('\0').next().unwrap_or_default();
        let name = path.rsplit('/').next().unwrap_or_default().to_owned();
        let program = Program { pid, name };
        for file in files.flatten().filter_map(|file| fs::read_link(file.path()).ok()) {
            let target = file.to_string_lossy().into_owned();
            if target.starts_with("socket:") {
                all.insert(target, program.clone());
            }
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_listeners_are_found_with_their_program() {
        let tcp = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let udp = std::net::UdpSocket::bind("[::1]:0").unwrap();
        let pid = std::process::id().to_string();
        let expected = [(tcp.local_addr().unwrap(), true), (udp.local_addr().unwrap(), false)];
        let all = all();
        for (address, is_tcp) in expected {
            let found = all.iter().find(|it| it.address == address && it.is_tcp == is_tcp);
            assert_eq!(found.unwrap().program.as_ref().unwrap().pid, pid);
        }
    }

    #[test]
    fn flag_has_its_value_in_the_same_or_the_next_argument() {
        let mut command = std::process::Command::new("sh");
        command.args(["-c", "read line", "--cluster.label=a b", "--cluster.labels", "c", "--last"]);
        let mut process = command.stdin(std::process::Stdio::piped()).spawn().unwrap();
        let program = Program { pid: process.id().to_string(), name: "sh".to_owned() };
        // On a busy machine, the kernel sets the arguments after `spawn` has returned.
        let is_started = || fs::read(format!("/proc/{}/cmdline", program.pid)).unwrap() != b"";
        let pauses = (0..10_000).take_while(|_| !is_started());
        pauses.for_each(|_| std::thread::sleep(Duration::from_millis(1)));
        let flag = |name| program.flag(name);
        assert_eq!(flag("--cluster.label").as_deref(), Some("a b"));
        assert_eq!(flag("--cluster.labels").as_deref(), Some("c"));
        assert_eq!(flag("--cluster"), None);
        assert!(program.age().unwrap() < Duration::from_secs(600));
        drop(process.stdin.take());
        process.wait().unwrap();
    }
}
