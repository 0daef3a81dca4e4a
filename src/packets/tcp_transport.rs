//! The TCP transport: connections that carry datagrams where UDP is blocked.
//!
//! Each datagram has a two-byte big-endian length prefix, which does not count itself. A connection begins with a handshake
//! initiation. Unless a peer has sent that, the connection is closed without a response.
//!
//! tunnel/path.rs decides which datagrams take a connection. Like a UDP socket, a full one drops them, but it has more
//! room for gossip: the peer would seem to acknowledge what was dropped here.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::OwnedWriteHalf;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout, timeout_at};
use tracing::debug;

use super::{Commands, Ended, PacketLoop};
use crate::net::datagram::{Endpoint, Stream, Transmit};
use crate::net::ip::Ecn;
use crate::sys::udp::Sent;
use crate::tunnel::{MAX_RESENT, PublicKey};

/// Bytes of the length prefix.
const PREFIX_LEN: usize = 2;
/// The length of a handshake initiation.
const INITIATION_LEN: u16 = 148;
/// The length of a report on UDP.
const REPORT_LEN: usize = 1;
/// Timeout for the first datagram.
const INITIATION_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum number of initiations before the first response: during a key rotation, peers send one for each key.
const MAX_INITIATIONS: usize = 2;
/// Timeout for each read until the first report, which takes a round trip.
const SETUP_TIMEOUT: Duration = Duration::from_secs(3);
/// The same from then on. Each end reports twice a second, so a silent connection is dead, or another one has replaced it.
/// Its successor must work before Alertmanager marks the member as failed, after 4 s.
const READ_TIMEOUT: Duration = Duration::from_millis(1500);
/// The number of datagrams queued for a connection from which it takes only gossip.
const BUSY_THRESHOLD: usize = 256;
/// Maximum number of datagrams queued for a connection. It has room for every resend of a full buffer.
const MAX_QUEUED: usize = 2 * BUSY_THRESHOLD + MAX_RESENT;
/// Maximum number of connections per peer. It needs one, and another one while it replaces that.
const MAX_PER_PEER: usize = 4;

/// The open connections.
#[derive(Default)]
pub(super) struct TcpTransport {
    last: u32,
    open: BTreeMap<Stream, Open>,
    /// Tasks that wait for the end of a connection. Dropping a sender wakes its task.
    waiting: Vec<oneshot::Sender<()>>,
}

struct Open {
    peer: Option<PublicKey>,
    /// Takes datagrams with their lengths. The connection ends when this is dropped.
    datagrams: mpsc::Sender<Vec<u8>>,
}

impl TcpTransport {
    /// Sends datagrams on a connection.
    ///
    /// # Errors
    /// `WouldBlock` if too many wait for it, `NotConnected` if it has ended.
    pub(super) fn send(
        &self,
        stream: Stream,
        transmit: &Transmit<'_>,
        is_gossip: bool,
    ) -> io::Result<Sent> {
        let open = self.open.get(&stream).ok_or(io::ErrorKind::NotConnected)?;
        for datagram in transmit.datagrams() {
            if !is_gossip && MAX_QUEUED - open.datagrams.capacity() >= BUSY_THRESHOLD {
                return Err(io::ErrorKind::WouldBlock.into());
            }
            let length = u16::try_from(datagram.len()).map_err(io::Error::other)?;
            let framed = [&length.to_be_bytes(), datagram].concat();
            open.datagrams.try_send(framed).map_err(|_| io::ErrorKind::WouldBlock)?;
        }
        Ok(Sent::AsAsked)
    }

    fn add(&mut self, datagrams: mpsc::Sender<Vec<u8>>) -> Stream {
        self.open.retain(|_, open| !open.datagrams.is_closed());
        self.last += 1;
        self.open.insert(Stream(self.last), Open { peer: None, datagrams });
        Stream(self.last)
    }

    /// Sets the peer of a connection, and closes its oldest one if it has too many.
    fn set_peer(&mut self, stream: Stream, peer: PublicKey) {
        if let Some(open) = self.open.get_mut(&stream) {
            open.peer = Some(peer);
        }
        let mut its = self.open.iter().filter(|(_, open)| open.peer == Some(peer));
        let oldest = its.next().map(|(stream, _)| *stream);
        if its.count() >= MAX_PER_PEER
            && let Some(oldest) = oldest
        {
            self.open.remove(&oldest);
        }
    }
}

/// A connection with a peer.
pub struct TcpConnection {
    registration: Registration,
    endpoint: Endpoint,
    socket: TcpStream,
    queue: mpsc::Receiver<Vec<u8>>,
}

/// Removes a connection from the packet loop when dropped. A task can be aborted at any moment, and datagrams to the peer
/// would keep taking its connection.
struct Registration(Commands, Stream);

impl Drop for Registration {
    fn drop(&mut self) {
        let Self(packets, stream) = self;
        let stream = *stream;
        packets.command(move |packets, _| {
            packets.tcp.open.remove(&stream);
            packets.device.close_stream(stream);
            packets.tcp.waiting.clear();
        });
    }
}

/// Returns true if there is a connection with a peer, whoever has opened it.
///
/// # Errors
/// [`Ended`].
pub async fn is_connected(packets: &Commands, peer: PublicKey) -> Result<bool, Ended> {
    packets.run(move |packets, _| packets.device.has_stream(&peer)).await
}

/// Waits until any connection ends, unless there is none with this peer.
pub(crate) async fn wait_while_connected(packets: &Commands, peer: PublicKey) {
    let (sender, end) = oneshot::channel();
    packets.command(move |packets, _| {
        packets.tcp.waiting.extend(packets.device.has_stream(&peer).then_some(sender));
    });
    let _ = end.await;
}

/// Returns true if UDP does not work with a peer, so that a connection would be more than a standby.
pub(crate) async fn is_needed(packets: &Commands, peer: PublicKey) -> bool {
    packets.run(move |packets, now| !packets.device.is_up_by_udp(now, &peer)).await == Ok(true)
}

/// Tells the device which addresses of a peer this host dials.
pub(crate) fn set_endpoints(packets: &Commands, peer: PublicKey, endpoints: Vec<SocketAddr>) {
    packets.command(move |packets, _| packets.device.set_tcp_endpoints(&peer, endpoints));
}

/// Tells the device whether this host has a route to any of them.
pub(crate) fn set_route(packets: &Commands, peer: PublicKey, has_route: bool) {
    packets.command(move |packets, _| packets.device.set_tcp_route(&peer, has_route));
}

/// Starts a handshake on a connection that this host has dialed.
///
/// # Errors
/// [`Ended`].
pub async fn dialed(
    packets: &Commands,
    peer: PublicKey,
    socket: TcpStream,
    address: SocketAddr,
) -> Result<TcpConnection, Ended> {
    let (datagrams, queue) = mpsc::channel(MAX_QUEUED);
    let begin = move |packets: &mut PacketLoop, now| {
        let stream = packets.tcp.add(datagrams);
        packets.tcp.set_peer(stream, peer);
        let endpoint = Endpoint { stream: Some(stream), ..Endpoint::from(address) };
        packets.device.stream_dialed(now, &peer, endpoint);
        (stream, endpoint)
    };
    let (stream, endpoint) = packets.run(begin).await?;
    Ok(TcpConnection {
        registration: Registration(packets.clone(), stream),
        endpoint,
        socket,
        queue,
    })
}

/// Responds to the handshake on an accepted connection. Returns `None` if it is not a peer: close the
/// connection then.
///
/// # Errors
/// [`Ended`].
pub async fn accepted(
    packets: &Commands,
    mut socket: TcpStream,
    address: SocketAddr,
) -> Result<Option<TcpConnection>, Ended> {
    let until = Instant::now() + INITIATION_TIMEOUT;
    for _ in 0..MAX_INITIATIONS {
        let Ok(Some(initiation)) = timeout_at(until, read_initiation(&mut socket)).await else {
            break;
        };
        let (datagrams, queue) = mpsc::channel(MAX_QUEUED);
        let begin = move |packets: &mut PacketLoop, now| {
            let stream = packets.tcp.add(datagrams);
            let endpoint = Endpoint { stream: Some(stream), ..Endpoint::from(address) };
            let peer = packets.device.stream_accepted(now, endpoint, &initiation);
            match peer {
                Some(peer) => packets.tcp.set_peer(stream, peer),
                None => drop(packets.tcp.open.remove(&stream)),
            }
            peer.map(|_| (stream, endpoint))
        };
        if let Some((stream, endpoint)) = packets.run(begin).await? {
            let registration = Registration(packets.clone(), stream);
            return Ok(Some(TcpConnection { registration, endpoint, socket, queue }));
        }
    }
    Ok(None)
}

/// Reads the first datagram; `None` if it has another length than an initiation.
async fn read_initiation(socket: &mut TcpStream) -> Option<[u8; INITIATION_LEN as usize]> {
    if socket.read_u16().await.ok()? != INITIATION_LEN {
        return None;
    }
    let mut initiation = [0; INITIATION_LEN as usize];
    socket.read_exact(&mut initiation).await.ok()?;
    Some(initiation)
}

impl TcpConnection {
    /// Carries datagrams in both directions until one end closes the connection. Returns true if one has arrived.
    pub async fn run(self) -> bool {
        let Self { registration, endpoint, socket, queue } = self;
        let (reader, writer) = socket.into_split();
        let mut is_heard = false;
        let result = tokio::select! {
            result = receive(&registration.0, endpoint, reader, &mut is_heard) => result,
            result = send(writer, queue) => result,
        };
        debug!(with = %endpoint.address, ?result, "TCP connection closed");
        is_heard
    }
}

async fn send(mut writer: OwnedWriteHalf, mut queue: mpsc::Receiver<Vec<u8>>) -> io::Result<()> {
    while let Some(mut datagrams) = queue.recv().await {
        // Fewer segments and system calls for several at once.
        while let Ok(more) = queue.try_recv() {
            datagrams.extend(more);
        }
        writer.write_all(&datagrams).await?;
    }
    Ok(())
}

async fn receive(
    packets: &Commands,
    from: Endpoint,
    mut reader: impl AsyncRead + Unpin,
    is_heard: &mut bool,
) -> io::Result<()> {
    let mut bytes = Vec::with_capacity(PREFIX_LEN + usize::from(u16::MAX));
    let mut limit = SETUP_TIMEOUT;
    loop {
        if timeout(limit, reader.read_buf(&mut bytes)).await?? == 0 {
            return Ok(());
        }
        let complete = complete(&bytes);
        if complete == 0 {
            continue;
        }
        let rest = bytes.split_off(complete);
        let datagrams = std::mem::replace(&mut bytes, rest);
        *is_heard = true;
        if limit != READ_TIMEOUT && split(&datagrams).any(|datagram| datagram.len() == REPORT_LEN) {
            limit = READ_TIMEOUT;
        }
        // The next ones wait in the socket until the packet loop has handled these.
        let handle = move |packets: &mut PacketLoop, now| {
            for datagram in split(&datagrams) {
                packets.device.handle_udp(now, from, Ecn::NotCapable, datagram);
            }
        };
        packets.run(handle).await.map_err(io::Error::other)?;
        bytes.reserve(PREFIX_LEN + usize::from(u16::MAX));
    }
}

/// Returns the datagrams that have arrived completely.
fn split(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (length, rest) = bytes.split_first_chunk::<PREFIX_LEN>()?;
        let (datagram, rest) = rest.split_at_checked(u16::from_be_bytes(*length).into())?;
        bytes = rest;
        Some(datagram)
    })
}

/// Returns the length of the datagrams that have arrived completely, with their lengths.
fn complete(bytes: &[u8]) -> usize {
    split(bytes).map(|datagram| PREFIX_LEN + datagram.len()).sum()
}

#[cfg(test)]
mod tests {
    use super::super::start;
    use super::*;
    use crate::tunnel::{Device, KEY_LEN};

    #[tokio::test]
    async fn connection_of_an_aborted_task_is_forgotten() {
        let (notices, _) = mpsc::unbounded_channel();
        let packets = start(Device::new(1, None), None, None, notices).unwrap();
        let commands = packets.commands();
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let socket = TcpStream::connect(address).await.unwrap();
        let peer = PublicKey::from_bytes([1; KEY_LEN]);
        let connection = dialed(&commands, peer, socket, address).await.unwrap();
        let open = || commands.run(|packets, _| packets.tcp.open.len());
        assert_eq!(open().await, Ok(1));
        drop(connection.run());
        assert_eq!(open().await, Ok(0));
    }

    #[tokio::test]
    async fn silent_connection_is_closed_sooner_once_reports_have_begun() {
        let (notices, _) = mpsc::unbounded_channel();
        let packets = start(Device::new(1, None), None, None, notices).unwrap();
        let (commands, from) = (packets.commands(), SocketAddr::from(([192, 0, 2, 1], 443)));
        let silent_after = async |bytes: &[u8]| {
            let (mut peer, reader) = tokio::io::duplex(64);
            peer.write_all(bytes).await.unwrap();
            receive(&commands, from.into(), reader, &mut false).await.unwrap_err().kind()
        };
        tokio::select! {
            biased;
            error = async {
                // With the same timeout for both, this one would be closed last.
                tokio::time::sleep(Duration::from_millis(20)).await;
                silent_after(&[0, 1, 1]).await
            } => assert_eq!(error, io::ErrorKind::TimedOut),
            _ = silent_after(&[0, 2, 7, 7]) => panic!("the one without a report was closed first"),
        }
    }

    #[test]
    fn connection_that_other_traffic_has_filled_takes_a_resend() {
        let (mut tcp, (datagrams, _queue)) = (TcpTransport::default(), mpsc::channel(MAX_QUEUED));
        let (stream, to) = (tcp.add(datagrams), SocketAddr::from(([192, 0, 2, 1], 443)).into());
        let transmit = Transmit { to, ecn: Ecn::NotCapable, contents: &[0; 32], segment_size: 32 };
        let fill = |is_gossip| {
            (0..10_000).take_while(|_| tcp.send(stream, &transmit, is_gossip).is_ok()).count()
        };
        assert_eq!(fill(false), BUSY_THRESHOLD);
        assert!((MAX_RESENT..MAX_QUEUED).contains(&fill(true)));
    }

    #[test]
    fn datagrams_are_split_wherever_a_segment_ends() {
        let bytes = [0, 1, 7, 0, 3, 1, 2, 3, 0, 0, 1, 0];
        let whole = [(3, 1), (8, 2), (10, 3)];
        for end in 0..=bytes.len() {
            let expected = whole.iter().rev().find(|(at, _)| *at <= end).unwrap_or(&(0, 0));
            let arrived = &bytes[..end];
            assert_eq!((complete(arrived), split(arrived).count()), *expected, "{arrived:?}");
        }
        assert_eq!(split(&bytes).collect::<Vec<_>>(), [&[7][..], &[1, 2, 3], &[]]);
    }
}
