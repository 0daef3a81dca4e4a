//! The socket between parent and worker, and its messages.
//!
//! The worker can name its `[[peer]]` block, a peer, an MTU, and a container that Docker has named. No message contains
//! an address, a prefix or an interface: a worker that an attacker controls cannot pull other traffic into the
//! tunnel.

use std::io;
use std::net::IpAddr;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::path::PathBuf;

use ipnet::IpNet;
use rustix::net::{AddressFamily, SocketFlags, SocketType};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use crate::config::Revoked;
use crate::container::driver::Endpoint;
use crate::health::status::{ConfigurationStatus, ParentStatus, Refused};
use crate::sys::{fd_passing, readable};

/// Bytes of the longest message: errors of a configuration.
const MESSAGE: usize = 64 << 10;

/// The most characters of text in a message. JSON may write each as six bytes.
const TEXT: usize = 10_000;

/// Returns the errors of a configuration as text that fits into a message; later ones may be missing.
pub(super) fn errors(errors: &impl ToString) -> String {
    errors.to_string().chars().take(TEXT).collect()
}

/// A message from the worker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FromWorker {
    /// The keys were read, and this `[[peer]]` block is our own. Accepted once, before the worker has a socket.
    Machine(Option<usize>),
    /// The path with the smallest MTU carries packets of this size.
    Mtu(u16),
    /// Packets can pass. The text says how many peers are up; a change is sent again.
    Ready(String),
    /// The packet loop is running.
    Alive,
    /// No peer answers: requests sockets with another source port.
    ChangePort,
    /// The TUN has failed: the parent should check the interface.
    TunFailed,
    /// Requests the addresses of a peer's name.
    Resolve(NameOf),
    /// Requests a socket for a TCP connection to a peer. The answer has the same number.
    OpenTcp { number: usize, is_ipv4: bool },
    /// Requests the number of packets that the firewall has refused, which changes without an event.
    Count,
    /// A client has requested a reload.
    Reload,
    /// Docker starts a container with the interface, or has stopped it.
    Docker(Option<Endpoint>),
    /// The configuration has errors that only the worker can find, because it reads the keys.
    Refused(String),
}

/// A message to the worker.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ToWorker {
    /// The first message, with the text of the configuration, the last endpoints of the peers and the changes of `wg set`
    /// as files. No peer may use the revoked keys.
    Start { path: PathBuf, revoked: Revoked },
    /// Makes the worker serve, with these sockets.
    Serve { sockets: Vec<Socket> },
    /// The interface was made again: this message has its TUN.
    Tun,
    /// The answer to [`FromWorker::ChangePort`]: this message has sockets with this port.
    Port { port: u16, sockets: Vec<Socket> },
    /// The file of a listening socket was made again: this message has the new socket.
    Listen(Socket),
    /// The state of the machine. It comes after [`ToWorker::Serve`], and after each change.
    State(Box<State>),
    /// The answer to [`FromWorker::Resolve`], with the output of `hushwire resolve-endpoint`. Without a descriptor, that
    /// could not be started.
    Resolving(NameOf),
    /// The answer to [`FromWorker::OpenTcp`], with the socket. Without a descriptor, it could not be opened.
    Tcp(usize),
    /// The answer to [`FromWorker::Count`]. Everything that happened before the request is in the last state.
    /// The number is that of datagrams to members outside the overlay.
    Counted(Refused, u64),
    /// The gossip port has a new listener, which now joins its peers.
    AlertmanagerStarted,
    /// The answer to [`FromWorker::Docker`]; an error says why the container cannot have the interface.
    Docker(Result<(), String>),
    /// The answer to [`FromWorker::Reload`] if nothing was changed.
    ReloadRefused(String),
    /// Ends the worker, because another one takes over.
    End,
}

/// The place of a name in the configuration. Both count from 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NameOf {
    pub peer: usize,
    pub endpoint: usize,
}

/// The purpose of a descriptor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Socket {
    Tun,
    Udp4,
    Udp6,
    /// Accepts connections of peers.
    Tcp,
    /// Returns the MTU of a path.
    Path,
    Control,
    Docker,
    Metrics,
    /// The file with the record of earlier outages.
    Record,
}

/// The state of the machine, as the parent knows it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct State {
    /// True if the interface exists, has its addresses and is up.
    pub attached: bool,
    /// The reason if it is not, and what to do.
    pub detail: String,
    /// Addresses that the interface cannot have.
    pub missing: Vec<IpNet>,
    /// Overlay addresses of peers to which packets leave by another interface.
    pub misrouted: Vec<IpAddr>,
    pub mtu: u16,
    pub parent: ParentStatus,
    pub configuration: ConfigurationStatus,
    /// The container that has the interface.
    pub container: Option<Endpoint>,
}

/// One end of the socket.
#[derive(Debug)]
pub struct Link(AsyncFd<OwnedFd>);

impl Link {
    /// Makes both ends. Must run inside a tokio runtime.
    pub fn pair() -> io::Result<(Self, OwnedFd)> {
        let (kind, flags) = (SocketType::SEQPACKET, SocketFlags::CLOEXEC);
        let (ours, theirs) = rustix::net::socketpair(AddressFamily::UNIX, kind, flags, None)?;
        Ok((Self::new(ours)?, theirs))
    }

    /// Wraps an end that another process has made. Must run inside a tokio runtime.
    pub fn new(socket: OwnedFd) -> io::Result<Self> {
        rustix::io::ioctl_fionbio(&socket, true)?;
        Ok(Self(readable(socket)?))
    }

    /// Sends a message with descriptors. It fails instead of waiting for a process that does not read.
    pub fn send(&self, message: &impl Serialize, fds: &[BorrowedFd<'_>]) -> io::Result<()> {
        fd_passing::send(self.0.get_ref(), &serde_json::to_vec(message)?, fds)
    }

    /// Sends a message to the parent, and ignores errors: the worker's loop notices if the parent has exited.
    pub(super) fn notify(&self, message: &FromWorker) {
        if let Err(error) = self.send(message, &[]) {
            tracing::debug!(%error, "cannot send a message to the parent");
        }
    }

    /// Waits for the next message and its descriptors; `None` if the other end is closed.
    ///
    /// Dropping the future loses no message.
    ///
    /// # Errors
    /// Fails if the other end sends an invalid message.
    pub async fn receive<T: DeserializeOwned>(&self) -> io::Result<Option<(T, Vec<OwnedFd>)>> {
        let received = self
            .0
            .async_io(Interest::READABLE, |socket| fd_passing::receive(socket, MESSAGE))
            .await;
        match received {
            Ok((bytes, _)) if bytes.is_empty() => Ok(None),
            Ok((bytes, fds)) => Ok(Some((serde_json::from_slice(&bytes)?, fds))),
            Err(error) if error.kind() == io::ErrorKind::ConnectionReset => Ok(None),
            Err(error) => Err(error),
        }
    }
}
