//! TCP connections with peers, which carry datagrams where UDP does not pass.
//!
//! Each datagram has its length before it, in two bytes, as in RFC 9329. A connection begins with a handshake initiation. If
//! no peer has sent that, the connection is closed, and nothing has left this machine.
//!
//! tunnel/way.rs decides which datagrams take a connection. Like a UDP socket, a full one drops them.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout, timeout_at};
use tracing::debug;

use super::{Commands, Ended, PacketLoop};
use crate::net::datagram::{Endpoint, Stream, Transmit};
use crate::net::ip::Ecn;
use crate::sys::udp::Sent;
use crate::tunnel::PublicKey;

/// Bytes before each datagram: its length.
const LENGTH: usize = 2;
/// The length of a handshake initiation.
const INITIATION: u16 = 148;
/// Time for the first datagram.
const FIRST: Duration = Duration::from_secs(3);
/// The most initiations before the first answer: while a machine gets a new key, its peers send one for each.
const INITIATIONS: usize = 2;
/// Each end reports twice a second. A connection without a byte for this time is dead, or another one has replaced it.
/// Alertmanager loses a member after 4 s.
const SILENCE: Duration = Duration::from_secs(3);
/// The most datagrams that wait for a connection: the gossip of some seconds.
const WAITING: usize = 256;
/// The most connections of one peer. It needs one, and another one while it replaces that.
const PER_PEER: usize = 4;

/// The open connections.
#[derive(Default)]
pub(super) struct Streams {
    last: u32,
    open: BTreeMap<Stream, Open>,
}

struct Open {
    peer: Option<PublicKey>,
    /// Takes datagrams with their lengths. The connection ends when this is dropped.
    datagrams: mpsc::Sender<Vec<u8>>,
}

impl Streams {
    /// Sends datagrams on a connection.
    ///
    /// # Errors
    /// `WouldBlock` if too many wait for it, `NotConnected` if it has ended.
    pub(super) fn send(&self, stream: Stream, transmit: &Transmit<'_>) -> io::Result<Sent> {
        let open = self.open.get(&stream).ok_or(io::ErrorKind::NotConnected)?;
        for datagram in transmit.datagrams() {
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
    fn belongs_to(&mut self, stream: Stream, peer: PublicKey) {
        if let Some(open) = self.open.get_mut(&stream) {
            open.peer = Some(peer);
        }
        let mut its = self.open.iter().filter(|(_, open)| open.peer == Some(peer));
        let oldest = its.next().map(|(stream, _)| *stream);
        if its.count() >= PER_PEER
            && let Some(oldest) = oldest
        {
            self.open.remove(&oldest);
        }
    }
}

/// A connection with a peer.
pub struct Carrier {
    entry: Entry,
    endpoint: Endpoint,
    socket: TcpStream,
    waiting: mpsc::Receiver<Vec<u8>>,
}

/// The entry of a connection in the packet loop, which ends with this: a task can be aborted at any moment, and datagrams to
/// the peer would go on to take its connection.
struct Entry(Commands, Stream);

impl Drop for Entry {
    fn drop(&mut self) {
        let Self(packets, stream) = self;
        let stream = *stream;
        packets.command(move |packets, _| {
            packets.streams.open.remove(&stream);
            packets.device.close_stream(stream);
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

/// Starts a handshake on a connection that this machine has opened.
///
/// # Errors
/// [`Ended`].
pub async fn call(
    packets: &Commands,
    peer: PublicKey,
    socket: TcpStream,
    address: SocketAddr,
) -> Result<Carrier, Ended> {
    let (datagrams, waiting) = mpsc::channel(WAITING);
    let begin = move |packets: &mut PacketLoop, now| {
        let stream = packets.streams.add(datagrams);
        packets.streams.belongs_to(stream, peer);
        let endpoint = Endpoint { stream: Some(stream), ..Endpoint::from(address) };
        packets.device.call_on(now, &peer, endpoint);
        (stream, endpoint)
    };
    let (stream, endpoint) = packets.run(begin).await?;
    Ok(Carrier { entry: Entry(packets.clone(), stream), endpoint, socket, waiting })
}

/// Answers the handshake on a connection that another machine has opened. Returns `None` if it is not a peer: close the
/// connection then.
///
/// # Errors
/// [`Ended`].
pub async fn answer(
    packets: &Commands,
    mut socket: TcpStream,
    address: SocketAddr,
) -> Result<Option<Carrier>, Ended> {
    let until = Instant::now() + FIRST;
    for _ in 0..INITIATIONS {
        let Ok(Some(initiation)) = timeout_at(until, first(&mut socket)).await else { break };
        let (datagrams, waiting) = mpsc::channel(WAITING);
        let begin = move |packets: &mut PacketLoop, now| {
            let stream = packets.streams.add(datagrams);
            let endpoint = Endpoint { stream: Some(stream), ..Endpoint::from(address) };
            let peer = packets.device.answer_on(now, endpoint, &initiation);
            match peer {
                Some(peer) => packets.streams.belongs_to(stream, peer),
                None => drop(packets.streams.open.remove(&stream)),
            }
            peer.map(|_| (stream, endpoint))
        };
        if let Some((stream, endpoint)) = packets.run(begin).await? {
            let entry = Entry(packets.clone(), stream);
            return Ok(Some(Carrier { entry, endpoint, socket, waiting }));
        }
    }
    Ok(None)
}

/// Reads the first datagram; `None` if it has another length than an initiation.
async fn first(socket: &mut TcpStream) -> Option<[u8; INITIATION as usize]> {
    if socket.read_u16().await.ok()? != INITIATION {
        return None;
    }
    let mut initiation = [0; INITIATION as usize];
    socket.read_exact(&mut initiation).await.ok()?;
    Some(initiation)
}

impl Carrier {
    /// Carries datagrams in both directions until one end closes the connection. Returns true if one has arrived.
    pub async fn carry(self) -> bool {
        let Self { entry, endpoint, socket, waiting } = self;
        let (reader, writer) = socket.into_split();
        let mut is_heard = false;
        let result = tokio::select! {
            result = receive(&entry.0, endpoint, reader, &mut is_heard) => result,
            result = send(writer, waiting) => result,
        };
        debug!(with = %endpoint.address, ?result, "TCP connection closed");
        is_heard
    }
}

async fn send(mut writer: OwnedWriteHalf, mut waiting: mpsc::Receiver<Vec<u8>>) -> io::Result<()> {
    while let Some(mut datagrams) = waiting.recv().await {
        // Fewer segments and system calls for several at once.
        while let Ok(more) = waiting.try_recv() {
            datagrams.extend(more);
        }
        writer.write_all(&datagrams).await?;
    }
    Ok(())
}

async fn receive(
    packets: &Commands,
    from: Endpoint,
    mut reader: OwnedReadHalf,
    is_heard: &mut bool,
) -> io::Result<()> {
    let mut bytes = Vec::with_capacity(LENGTH + usize::from(u16::MAX));
    loop {
        if timeout(SILENCE, reader.read_buf(&mut bytes)).await?? == 0 {
            return Ok(());
        }
        let complete = complete(&bytes);
        if complete == 0 {
            continue;
        }
        let rest = bytes.split_off(complete);
        let datagrams = std::mem::replace(&mut bytes, rest);
        *is_heard = true;
        // The next ones wait in the socket until the packet loop has handled these.
        let handle = move |packets: &mut PacketLoop, now| {
            for datagram in split(&datagrams) {
                packets.device.handle_udp(now, from, Ecn::NotCapable, datagram);
            }
        };
        packets.run(handle).await.map_err(io::Error::other)?;
        bytes.reserve(LENGTH + usize::from(u16::MAX));
    }
}

/// Returns the datagrams that have arrived as a whole.
fn split(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (length, rest) = bytes.split_first_chunk::<LENGTH>()?;
        let (datagram, rest) = rest.split_at_checked(u16::from_be_bytes(*length).into())?;
        bytes = rest;
        Some(datagram)
    })
}

/// Returns the length of the datagrams that have arrived as a whole, with their lengths.
fn complete(bytes: &[u8]) -> usize {
    split(bytes).map(|datagram| LENGTH + datagram.len()).sum()
}

impl Commands {
    /// Runs a function in the packet loop, and returns its result.
    async fn run<T: Send + 'static>(
        &self,
        run: impl FnOnce(&mut PacketLoop, std::time::Instant) -> T + Send + 'static,
    ) -> Result<T, Ended> {
        let (reply, answer) = oneshot::channel();
        self.command(|packets, now| drop(reply.send(run(packets, now))));
        answer.await.map_err(|_| Ended)
    }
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
        let carrier = call(&commands, peer, socket, address).await.unwrap();
        let open = || commands.run(|packets, _| packets.streams.open.len());
        assert_eq!(open().await, Ok(1));
        drop(carrier.carry());
        assert_eq!(open().await, Ok(0));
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
