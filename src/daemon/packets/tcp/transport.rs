//! The TCP transport: hands connections to the packet loop, where they carry datagrams while UDP is
//! blocked.
//!
//! A connection must begin with a handshake initiation from a configured peer. Otherwise, it is
//! closed without a response.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use crate::daemon::packets::{Commands, Ended, PacketLoop};
use crate::net::datagram::{Endpoint, Stream};
use crate::tunnel::PublicKey;

/// The length of a handshake initiation.
const INITIATION_LEN: u16 = 148;
/// Timeout for the first datagram.
const INITIATION_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum number of initiations before the first response: during a key rotation, peers send one
/// for each key.
const MAX_INITIATIONS: usize = 2;

/// A connection with a peer. Dropping this value closes it, so an aborted task leaks no connection.
pub(crate) struct TcpConnection {
    packets: Commands,
    stream: Stream,
    end: oneshot::Receiver<bool>,
}

impl TcpConnection {
    /// Waits until one end closes the connection. Returns true if a datagram has arrived on it.
    pub(crate) async fn run(mut self) -> bool {
        (&mut self.end).await == Ok(true)
    }
}

impl Drop for TcpConnection {
    fn drop(&mut self) {
        let stream = self.stream;
        self.packets.command(move |packets, _| {
            packets.tcp.close(&mut packets.device, stream, "no longer wanted");
        });
    }
}

/// Returns true if there is a connection with a peer, whichever side has opened it.
///
/// # Errors
/// [`Ended`].
pub(crate) async fn is_connected(packets: &Commands, peer: PublicKey) -> Result<bool, Ended> {
    packets.run(move |packets, _| packets.device.has_tcp(&peer)).await
}

/// Waits until any TCP connection closes, even one with another peer. Returns at once if `peer` has
/// no connection.
pub(crate) async fn wait_while_connected(packets: &Commands, peer: PublicKey) {
    let (sender, end) = oneshot::channel();
    packets.command(move |packets, _| {
        if packets.device.has_tcp(&peer) {
            packets.tcp.wake_when_closed(sender);
        }
    });
    let _ = end.await;
}

/// Returns true if UDP does not work with a peer, so that a TCP connection would carry traffic
/// instead of being on standby.
pub(crate) async fn is_needed(packets: &Commands, peer: PublicKey) -> bool {
    packets.run(move |packets, now| !packets.device.is_up_by_udp(now, &peer)).await == Ok(true)
}

/// Waits until [`is_needed`] or [`is_connected`] would return true.
pub(crate) async fn wait_until_needed(packets: &Commands, peer: PublicKey) {
    let (sender, needed) = oneshot::channel();
    packets.command(move |packets, now| packets.tcp.wake_when_needed(now, peer, sender));
    let _ = needed.await;
}

/// Returns the IP address of the last connection on which a peer has authenticated.
pub(crate) async fn last_ip(packets: &Commands, peer: PublicKey) -> Option<IpAddr> {
    packets.run(move |packets, _| packets.device.last_tcp_ip(&peer)).await.ok()?
}

/// Tells the device which addresses of a peer this host dials.
pub(crate) fn set_endpoints(packets: &Commands, peer: PublicKey, endpoints: Vec<SocketAddr>) {
    packets.command(move |packets, _| packets.device.set_tcp_endpoints(&peer, endpoints));
}

/// Tells the device whether this host has a route to any TCP endpoint of a peer.
pub(crate) fn set_route(packets: &Commands, peer: PublicKey, has_route: bool) {
    packets.command(move |packets, _| packets.device.set_tcp_route(&peer, has_route));
}

/// Starts a handshake on a connection that this host has dialed.
///
/// # Errors
/// [`Ended`].
pub(crate) async fn dialed(
    packets: &Commands,
    peer: PublicKey,
    socket: TcpStream,
    address: SocketAddr,
) -> Result<TcpConnection, Ended> {
    // This fails only while the runtime shuts down.
    let socket = socket.into_std().map_err(|_| Ended)?;
    let commands = packets.clone();
    let begin = move |PacketLoop { tcp, device, .. }: &mut PacketLoop, now| {
        let stream = tcp.next_stream();
        let endpoint = Endpoint { stream: Some(stream), ..Endpoint::from(address) };
        let end = tcp.add(now, device, peer, (stream, endpoint), socket);
        device.tcp_dialed(now, &peer, endpoint);
        TcpConnection { packets: commands, stream, end }
    };
    packets.run(begin).await
}

/// Responds to the handshake on an accepted connection. Closes the connection and returns `None` if
/// the client is not a peer.
///
/// # Errors
/// [`Ended`].
pub(crate) async fn accepted(
    packets: &Commands,
    mut socket: TcpStream,
    address: SocketAddr,
) -> Result<Option<TcpConnection>, Ended> {
    let deadline = Instant::now() + INITIATION_TIMEOUT;
    for _ in 0..MAX_INITIATIONS {
        let Ok(Some(initiation)) = timeout_at(deadline, read_initiation(&mut socket)).await else {
            break;
        };
        let Ok(std_socket) = socket.into_std() else { break };

        let commands = packets.clone();
        let begin = move |PacketLoop { tcp, device, .. }: &mut PacketLoop, now| {
            let stream = tcp.next_stream();
            let endpoint = Endpoint { stream: Some(stream), ..Endpoint::from(address) };
            let Some(peer) = device.tcp_accepted(now, endpoint, &initiation) else {
                return Err(std_socket);
            };
            let end = tcp.add(now, device, peer, (stream, endpoint), std_socket);
            Ok(TcpConnection { packets: commands, stream, end })
        };

        match packets.run(begin).await?.map_err(TcpStream::from_std) {
            Ok(connection) => return Ok(Some(connection)),
            Err(Ok(returned_socket)) => socket = returned_socket,
            Err(Err(_)) => break,
        }
    }
    Ok(None)
}

/// Reads the first datagram; `None` if it does not have the length of a handshake initiation.
async fn read_initiation(socket: &mut TcpStream) -> Option<[u8; INITIATION_LEN as usize]> {
    if socket.read_u16().await.ok()? != INITIATION_LEN {
        return None;
    }
    let mut initiation = [0; INITIATION_LEN as usize];
    socket.read_exact(&mut initiation).await.ok()?;
    Some(initiation)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use tokio::io::AsyncWriteExt;
    use tokio::net::TcpListener;
    use tokio::time::timeout;

    use super::*;
    use crate::daemon::packets::{Handle, start};
    use crate::tunnel::{Device, DropReason, KEY_LEN};

    const LIMIT: Duration = Duration::from_mins(1);

    /// Returns a packet loop, its connection, and the other end, which has sent these bytes.
    async fn connected(bytes: &[u8]) -> (Handle, TcpConnection, TcpStream) {
        let (notices, _) = tokio::sync::mpsc::unbounded_channel();
        let packets = start(Device::new(1, None), None, None, notices).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let socket = TcpStream::connect(address).await.unwrap();
        let (mut other, _) = listener.accept().await.unwrap();
        other.write_all(bytes).await.unwrap();
        let peer = PublicKey::from_bytes([1; KEY_LEN]);
        let connection = dialed(&packets.commands(), peer, socket, address).await.unwrap();
        (packets, connection, other)
    }

    #[tokio::test]
    async fn connection_of_an_aborted_task_is_closed() {
        let (packets, connection, mut other) = connected(&[]).await;
        let is_open = || packets.commands.run(|packets, _| packets.tcp.next_timeout().is_some());
        drop(connection.run());
        assert_eq!(is_open().await, Ok(false));
        assert_eq!(timeout(LIMIT, other.read(&mut [0])).await.unwrap().unwrap(), 0);
    }

    #[tokio::test]
    async fn silent_connection_is_closed() {
        let (_packets, connection, _other) = connected(&[0, 1, 1]).await;
        assert_eq!(timeout(LIMIT, connection.run()).await, Ok(true));
    }

    /// Offers bytes on an accepted connection that stays open. Returns how many initiations the
    /// device has seen by the time that the connection is refused.
    async fn initiations_until_refusal(bytes: &[u8]) -> u64 {
        let (notices, _) = tokio::sync::mpsc::unbounded_channel();
        let packets = start(Device::new(1, None), None, None, notices).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut other = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        other.write_all(bytes).await.unwrap();
        let (socket, address) = listener.accept().await.unwrap();
        let result = timeout(LIMIT, accepted(&packets.commands, socket, address)).await;
        assert!(matches!(result, Ok(Ok(None))));
        let drops = packets.with(|device, now| device.snapshot(now).drops).await.unwrap();
        drops.get(DropReason::InvalidMac)
    }

    #[tokio::test]
    async fn stranger_has_two_initiations_and_must_not_send_anything_else_or_stay_silent() {
        let frame = |length: u8| [&[0, length, 1][..], &vec![0; usize::from(length) - 1]].concat();
        let (many, longer) = (frame(148).repeat(9), frame(149));
        let counts = tokio::join!(
            initiations_until_refusal(&many),
            initiations_until_refusal(&longer),
            initiations_until_refusal(&many[..100]),
        );
        // A busy machine may reach the timeout before the second initiation.
        assert_matches!(counts, (1..=2, 0, 0));
    }
}
