//! The socket between parent and worker, and its messages.
//!
//! The worker's messages can name only this machine's `[[peer]]` block, a peer or an MTU. They
//! never contain an address, a prefix or an interface, so a compromised worker cannot divert other
//! traffic into the tunnel.

use std::io;
use std::net::IpAddr;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::path::PathBuf;
use std::time::Duration;

use ipnet::IpNet;
use rustix::net::{AddressFamily, RecvFlags, Shutdown, SocketFlags, SocketType};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use crate::config::Revoked;
use crate::health::status::{ConfigurationStatus, ParentStatus, Refused};
use crate::health::strict::StrictState;
use crate::health::warning::{Kind, Outside, Warning};
use crate::sys::{fd_passing, readable};
use crate::tunnel::PublicKey;

/// The maximum size of a message, in bytes. The longest ones carry configuration errors.
const MAX_MESSAGE_LEN: usize = 64 << 10;

/// The maximum number of text characters in a message. JSON may encode each as six bytes.
const MAX_TEXT_CHARS: usize = 10_000;

/// Returns configuration errors as text, truncated to fit into a message.
pub(super) fn error_text(errors: &impl ToString) -> String {
    errors.to_string().chars().take(MAX_TEXT_CHARS).collect()
}

/// A message from the worker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum FromWorker {
    /// The public key of a worker that is starting, for [`ToWorker::Successor`].
    PublicKey(PublicKey),
    /// The worker has read its keys. The value is the index of this machine's `[[peer]]` block, or
    /// `None` if the file has no block for this machine. The parent accepts this message only once,
    /// before the worker has a socket.
    Machine(Option<usize>),
    /// The packet size that fits the smallest path MTU.
    Mtu(u16),
    /// The worker is ready to carry packets. The text says how many peers are up, and the message
    /// is sent again whenever the text changes.
    Ready(String),
    /// The packet loop is running. Sent only if the service manager has a watchdog, which the
    /// parent then pings.
    Alive,
    /// The local Alertmanager has opened a connection to a peer, although the parent has not yet
    /// seen it listen on the gossip port.
    Dialed,
    /// The local Alertmanager has sent a datagram to every other member since the last such
    /// message. Sent only while [`State::strict`] is pending.
    GossipRound,
    /// No peer responds: requests sockets with another source port.
    ChangePort,
    /// The TUN has failed: the parent should check the interface.
    TunFailed,
    /// Requests a DNS lookup of a peer's host name.
    Resolve(HostNameIndex),
    /// Requests a socket for a TCP connection to a peer. The response has the same number.
    OpenTcp { number: usize, is_ipv4: bool },
    /// Requests the number of packets that the firewall has refused. The parent cannot publish this
    /// number, because the kernel does not notify it of changes.
    Count,
    /// A client has requested a reload.
    Reload,
    /// The configuration has errors that only the worker can find, because it reads the keys.
    Refused(String),
}

/// A message to the worker.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum ToWorker {
    /// The first message. Its descriptors hold the configuration text, the peers' last endpoints
    /// and the changes of `wg set`. No peer may use the revoked keys.
    Start { path: PathBuf, revoked: Revoked },
    /// Tells the worker to start serving on these sockets, and how often to send
    /// [`FromWorker::Alive`], if at all.
    Serve { sockets: Vec<Socket>, heartbeat: Option<Duration> },
    /// The interface was recreated: this message carries its TUN.
    Tun,
    /// The response to [`FromWorker::ChangePort`]: this message carries sockets bound to this port.
    Port { port: u16, sockets: Vec<Socket> },
    /// The file of a listening socket was recreated: this message carries the new socket.
    Listen(Socket),
    /// The state of the machine. The parent sends it after [`ToWorker::Serve`], and after each
    /// change.
    State(Box<State>),
    /// The response to [`FromWorker::Resolve`]. Its descriptor is a pipe with the output of
    /// `hushwire resolve-endpoint`, and is missing if that process could not be started.
    Resolving(HostNameIndex),
    /// The response to [`FromWorker::OpenTcp`]. Its descriptor is the socket, and is missing if the
    /// socket could not be opened.
    Tcp(usize),
    /// The response to [`FromWorker::Count`]. The `u64` counts datagrams to members outside the
    /// overlay. When this message arrives, the last [`ToWorker::State`] already reflects everything
    /// that the parent handled before the request.
    Counted(Refused, u64),
    /// The local Alertmanager began to listen on the gossip port this long ago, and is now joining
    /// its peers.
    AlertmanagerStarted(Duration),
    /// Whether to send the peers a leave message when the local Alertmanager exits.
    /// `hushwire exec --no-timers` turns the leave message off.
    SendsLeave(bool),
    /// The gossip port had no listener at this time of the monotonic clock. The parent repeats the
    /// message after each poll that finds the port closed.
    GossipPortClosed(Duration),
    /// The response to [`FromWorker::Reload`] if the reload was refused.
    ReloadRefused(String),
    /// The public keys that the next worker may have. This worker encrypts its buffered gossip for
    /// them.
    Successor(Vec<PublicKey>),
    /// Stops the worker, because another one takes over.
    End,
}

/// The position of a host name in the configuration. Both indices start at 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HostNameIndex {
    pub(crate) peer: usize,
    pub(crate) endpoint: usize,
}

/// The purpose of a descriptor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Socket {
    Tun,
    Udp4,
    Udp6,
    /// A listener for TCP connections from peers.
    Tcp,
    /// A socket for querying the path MTU.
    Path,
    Control,
    Metrics,
    /// The file of the outage log.
    OutageLog,
    /// The timer that expires when the worker hangs.
    Watchdog,
}

/// The state of the machine, as the parent knows it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct State {
    /// True if the interface exists, has its addresses and is up.
    pub(crate) attached: bool,
    /// Why the interface is not attached, and what to do about it.
    pub(crate) detail: String,
    /// The configured addresses that could not be assigned to the interface.
    pub(crate) missing: Vec<IpNet>,
    /// Overlay addresses of peers that are routed through another interface.
    pub(crate) misrouted: Vec<IpAddr>,
    pub(crate) mtu: u16,
    pub(crate) parent: ParentStatus,
    /// The status of the configuration. The parent leaves `conflicts` empty, and the worker fills
    /// that field from `warnings`.
    pub(crate) configuration: ConfigurationStatus,
    pub(crate) warnings: Vec<Warning>,
    /// True if an Alertmanager listens on the gossip port.
    pub(crate) has_member: bool,
    pub(crate) strict: Option<StrictState>,
}

impl State {
    /// Returns true if there is a warning of this kind about an Alertmanager outside the overlay.
    pub(crate) fn has(&self, outside: Outside) -> bool {
        self.warnings.iter().any(|warning| warning.kind == Kind::Outside(outside))
    }
}

/// One end of the socket.
#[derive(Debug)]
pub(crate) struct Link(AsyncFd<OwnedFd>);

impl Link {
    /// Creates both ends. Must run inside a tokio runtime.
    pub(crate) fn pair() -> io::Result<(Self, OwnedFd)> {
        let kind = SocketType::SEQPACKET;
        let flags = SocketFlags::CLOEXEC;
        let (ours, theirs) = rustix::net::socketpair(AddressFamily::UNIX, kind, flags, None)?;
        Ok((Self::new(ours)?, theirs))
    }

    /// Wraps an end that another process has created. Must run inside a tokio runtime.
    pub(crate) fn new(socket: OwnedFd) -> io::Result<Self> {
        rustix::io::ioctl_fionbio(&socket, true)?;
        Ok(Self(readable(socket)?))
    }

    /// Sends a message with descriptors. It fails instead of blocking on a process that does not
    /// read.
    pub(crate) fn send(&self, message: &impl Serialize, fds: &[BorrowedFd<'_>]) -> io::Result<()> {
        fd_passing::send(self.0.get_ref(), &serde_json::to_vec(message)?, fds)
    }

    /// Sends a message to the parent, and ignores errors: the worker's loop notices if the parent
    /// has exited.
    pub(super) fn notify(&self, message: &FromWorker) {
        if let Err(error) = self.send(message, &[]) {
            tracing::debug!(%error, "cannot send a message to the parent");
        }
    }

    /// Shuts down the sending side. The other end reads the pending messages, and then end-of-file.
    pub(super) fn close(&self) -> io::Result<()> {
        Ok(rustix::net::shutdown(self.0.get_ref(), Shutdown::Write)?)
    }

    /// Waits for the next message and its descriptors; `None` if the other end is closed.
    ///
    /// Cancel safe.
    ///
    /// # Errors
    /// Fails if the other end sends an invalid message.
    pub(crate) async fn receive<T: DeserializeOwned>(
        &self,
    ) -> io::Result<Option<(T, Vec<OwnedFd>)>> {
        match self.0.async_io(Interest::READABLE, read_message).await {
            Ok((bytes, _)) if bytes.is_empty() => Ok(None),
            Ok((bytes, fds)) => Ok(Some((serde_json::from_slice(&bytes)?, fds))),
            Err(error) if error.kind() == io::ErrorKind::ConnectionReset => Ok(None),
            Err(error) => Err(error),
        }
    }
}

/// Reads the next message and its descriptors. A message longer than [`MAX_MESSAGE_LEN`] bytes is
/// truncated.
fn read_message(socket: &OwnedFd) -> io::Result<(Vec<u8>, Vec<OwnedFd>)> {
    // Peek at the length first, to allocate only that much. For a buffer of the maximum size,
    // musl's allocator would map and unmap memory for every message.
    let (_, length) = rustix::net::recv(socket, &mut [0; 0], RecvFlags::PEEK | RecvFlags::TRUNC)?;
    fd_passing::receive(socket, length.min(MAX_MESSAGE_LEN))
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsFd;

    use super::*;

    #[tokio::test]
    async fn buffer_is_no_larger_than_the_message_or_the_limit() {
        let (parent, worker) = Link::pair().unwrap();
        for (length, expected) in [(10, 10), (MAX_MESSAGE_LEN + 1, MAX_MESSAGE_LEN), (20, 20)] {
            fd_passing::send(parent.0.get_ref(), &vec![b'a'; length], &[worker.as_fd()]).unwrap();
            let (bytes, fds) = read_message(&worker).unwrap();
            assert_eq!((bytes.len(), bytes.capacity(), fds.len()), (expected, expected, 1));
        }
    }

    #[tokio::test]
    async fn message_beyond_64_kib_is_an_error() {
        let (parent, worker) = Link::pair().unwrap();
        let worker = Link::new(worker).unwrap();
        for (length, is_accepted) in [(63 << 10, true), (64 << 10, false)] {
            worker.send(&FromWorker::Ready("a".repeat(length)), &[]).unwrap();
            assert_eq!(parent.receive::<FromWorker>().await.is_ok(), is_accepted, "{length} bytes");
        }
    }
}
