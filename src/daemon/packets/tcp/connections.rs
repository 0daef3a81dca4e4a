//! The packet loop's TCP connections. The loop reads and writes them itself, so a standby
//! connection never wakes the main thread.
//!
//! transport.rs hands them over, and tunnel/path.rs decides which datagrams use TCP.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::net::TcpStream;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustix::event::epoll::{self, EventData, EventFlags};
use tokio::sync::oneshot;
use tracing::debug;

use super::framed::Framed;
use crate::net::datagram::{Endpoint, Stream, Transmit};
use crate::net::ip::Ecn;
use crate::sys::udp::Sent;
use crate::tunnel::{Device, PublicKey};

/// The first epoll(7) token for TCP connections. Each connection adds its stream number to it.
pub(in crate::daemon::packets) const FIRST_TOKEN: u64 = 1 << 32;
/// Maximum number of connections per peer. A peer needs one, and a second while it replaces the
/// first.
const MAX_PER_PEER: usize = 4;
/// The longest time until a waiting dialer (a task that opens TCP connections to a peer) learns
/// that UDP has failed.
///
/// To save a wakeup, the loop checks after half of this time if it is awake anyway.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

pub(in crate::daemon::packets) struct Connections {
    epoll: Arc<OwnedFd>,
    last_stream: u32,
    open: BTreeMap<Stream, Connection>,
    /// The deadline of each open connection, the earliest first.
    deadlines: BTreeSet<(Instant, Stream)>,
    /// Dialers that wait for the end of a connection. Dropping a sender wakes its task.
    dialers_awaiting_close: Vec<oneshot::Sender<()>>,
    /// Dialers that sleep as long as UDP works with their peer, and the peer has not connected.
    standby_dialers: Vec<(PublicKey, oneshot::Sender<()>)>,
    /// When `standby_dialers` was last checked; `None` if it is empty.
    last_check: Option<Instant>,
}

struct Connection {
    framed: Framed,
    peer: PublicKey,
    endpoint: Endpoint,
    /// When the connection times out, unless more data arrives.
    deadline: Instant,
    /// True while the loop waits for the socket to become writable.
    is_full: bool,
    /// Notifies the connection's task when the connection closes. The value is true if any datagram
    /// has arrived.
    close_sender: oneshot::Sender<bool>,
}

impl Connections {
    pub(in crate::daemon::packets) fn new(epoll: Arc<OwnedFd>) -> Self {
        Self {
            epoll,
            last_stream: 0,
            open: BTreeMap::new(),
            deadlines: BTreeSet::new(),
            dialers_awaiting_close: Vec::new(),
            standby_dialers: Vec::new(),
            last_check: None,
        }
    }

    /// Returns a new identifier for a connection.
    pub(in crate::daemon::packets) fn next_stream(&mut self) -> Stream {
        self.last_stream = self.last_stream.wrapping_add(1);
        Stream(self.last_stream)
    }

    /// Adds a connection, and closes the peer's oldest one if it has too many.
    ///
    /// The returned channel reports when the new connection closes.
    pub(in crate::daemon::packets) fn add(
        &mut self,
        now: Instant,
        device: &mut Device,
        peer: PublicKey,
        (stream, endpoint): (Stream, Endpoint),
        socket: TcpStream,
    ) -> oneshot::Receiver<bool> {
        let framed = Framed::new(socket);
        let (close_sender, close_receiver) = oneshot::channel();
        if let Err(error) = epoll::add(&*self.epoll, &framed, token(stream), EventFlags::IN) {
            debug!(%error, "cannot wait for a TCP connection");
            return close_receiver;
        }

        let deadline = now + framed.timeout();
        self.deadlines.insert((deadline, stream));
        self.open.insert(
            stream,
            Connection { framed, peer, endpoint, deadline, is_full: false, close_sender },
        );

        let mut same_peer = self.open.iter().filter(|(_, connection)| connection.peer == peer);
        if let Some((&oldest, _)) = same_peer.next()
            && same_peer.count() >= MAX_PER_PEER
        {
            self.close(device, oldest, "the peer has too many");
        }
        close_receiver
    }

    /// Sends datagrams on a connection.
    ///
    /// # Errors
    /// `WouldBlock` if the connection's queue is full, `NotConnected` if the connection is closed.
    pub(in crate::daemon::packets) fn send(
        &mut self,
        stream: Stream,
        transmit: &Transmit<'_>,
        is_gossip: bool,
    ) -> io::Result<Sent> {
        let connection = self.open.get_mut(&stream).ok_or(ErrorKind::NotConnected)?;
        connection.framed.queue(transmit, is_gossip)?;
        if !connection.is_full {
            connection.flush(&self.epoll, stream);
        }
        Ok(Sent::AsAsked)
    }

    /// Flushes a connection's queue, and passes its received datagrams to the device.
    pub(in crate::daemon::packets) fn serve(
        &mut self,
        now: Instant,
        device: &mut Device,
        stream: Stream,
        buffer: &mut [u8],
    ) {
        let Some(connection) = self.open.get_mut(&stream) else { return };
        connection.flush(&self.epoll, stream);
        let from = connection.endpoint;
        let handle = |datagram: &[u8]| device.handle_udp(now, from, Ecn::NotCapable, datagram);
        match connection.framed.receive(buffer, handle) {
            Ok(()) => {
                self.deadlines.remove(&(connection.deadline, stream));
                connection.deadline = now + connection.framed.timeout();
                self.deadlines.insert((connection.deadline, stream));
            }
            Err(error) if error.kind() != ErrorKind::WouldBlock => {
                self.close(device, stream, &error.to_string());
            }
            Err(_) if now >= connection.deadline => self.close(device, stream, "timed out"),
            Err(_) => {}
        }
    }

    /// Closes a connection, if it is open.
    pub(in crate::daemon::packets) fn close(
        &mut self,
        device: &mut Device,
        stream: Stream,
        reason: &str,
    ) {
        let Some(connection) = self.open.remove(&stream) else { return };
        debug!(with = %connection.endpoint.address, reason, "TCP connection closed");
        // Remove the socket from epoll explicitly. Closing our descriptor is not enough while the
        // parent still has its own descriptor for the socket.
        let _ = epoll::delete(&*self.epoll, &connection.framed);
        self.deadlines.remove(&(connection.deadline, stream));
        device.close_stream(stream);
        let _ = connection.close_sender.send(connection.framed.has_received());
        self.dialers_awaiting_close.clear();
    }

    /// Wakes a dialer, by dropping its sender, when any connection closes.
    pub(in crate::daemon::packets) fn wake_when_closed(&mut self, dialer: oneshot::Sender<()>) {
        self.dialers_awaiting_close.push(dialer);
    }

    /// Wakes a dialer, by dropping its sender, when UDP fails with the peer or the peer connects.
    pub(in crate::daemon::packets) fn wake_when_needed(
        &mut self,
        now: Instant,
        peer: PublicKey,
        dialer: oneshot::Sender<()>,
    ) {
        self.standby_dialers.push((peer, dialer));
        self.last_check.get_or_insert(now);
    }

    /// Returns the latest time for the next [`Self::handle_timeout`].
    pub(in crate::daemon::packets) fn next_timeout(&self) -> Option<Instant> {
        let check = self.last_check.map(|checked| checked + CHECK_INTERVAL);
        self.deadlines.first().map(|(deadline, _)| *deadline).into_iter().chain(check).min()
    }

    /// Closes silent connections, and wakes the dialers that are needed.
    pub(in crate::daemon::packets) fn handle_timeout(
        &mut self,
        now: Instant,
        device: &mut Device,
        buffer: &mut [u8],
    ) {
        while let Some(&(deadline, stream)) = self.deadlines.first()
            && deadline <= now
        {
            // `serve` closes the connection only if there is nothing to read. The deadline may have
            // passed because this process was paused, and not because the peer was silent.
            self.serve(now, device, stream, buffer);
        }
        if self.last_check.is_some_and(|checked| now >= checked + CHECK_INTERVAL / 2) {
            self.standby_dialers.retain(|(peer, dialer)| {
                !dialer.is_closed() && device.is_up_by_udp(now, peer) && !device.has_tcp(peer)
            });
            self.last_check = (!self.standby_dialers.is_empty()).then_some(now);
        }
    }
}

impl Connection {
    /// Writes the queued frames. If some are left, asks epoll to report when the socket is
    /// writable.
    fn flush(&mut self, epoll: &OwnedFd, stream: Stream) {
        let is_full = self.framed.flush();
        if std::mem::replace(&mut self.is_full, is_full) != is_full {
            let events = if is_full { EventFlags::IN | EventFlags::OUT } else { EventFlags::IN };
            // The call fails only for a socket that is not registered.
            let _ = epoll::modify(epoll, &self.framed, token(stream), events);
        }
    }
}

fn token(stream: Stream) -> EventData {
    EventData::new_u64(FIRST_TOKEN + u64::from(stream.0))
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "a test is its own loop and owns the clock")]
mod tests {
    use std::net::TcpListener;

    use super::*;
    use crate::tunnel::KEY_LEN;

    #[test]
    fn fifth_connection_of_a_peer_replaces_its_oldest() {
        let epoll = epoll::create(epoll::CreateFlags::CLOEXEC).unwrap();
        let (mut connections, mut device) = (Connections::new(epoll.into()), Device::new(1, None));
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        for peer in [1, 2, 2, 2, 2, 2, 2] {
            let (peer, stream) =
                (PublicKey::from_bytes([peer; KEY_LEN]), connections.next_stream());
            let socket = TcpStream::connect(address).unwrap();
            drop(connections.add(
                Instant::now(),
                &mut device,
                peer,
                (stream, address.into()),
                socket,
            ));
        }
        assert_eq!(Vec::from_iter(connections.open.into_keys()), [1, 4, 5, 6, 7].map(Stream));
    }
}
