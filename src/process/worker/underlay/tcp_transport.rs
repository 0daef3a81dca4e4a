//! TCP connections with the peers, which carry datagrams where UDP does not pass.
//!
//! This machine connects to each peer with an endpoint for TCP, and keeps the connection open while UDP works. So it costs
//! no time to open one when UDP dies, and both ends learn over it in which direction that happens.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr, TcpStream as StdStream};
use std::os::fd::{AsFd, OwnedFd};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::{sleep, timeout};
use tracing::debug;

use crate::control::listener;
use crate::packets::{Commands, Ended, tcp_transport};
use crate::process::channel::{FromWorker, Link};
use crate::sys::tcp;
use crate::tunnel::PublicKey;

/// Time before the first connection. The first handshake by UDP comes before it.
const START: Duration = Duration::from_millis(100);
/// Time between two connections. A restarted peer is heard again before Alertmanager misses it.
const PAUSE: Duration = Duration::from_millis(500);
/// The longest pause, while another program has the port of the peer.
const LONGEST_PAUSE: Duration = Duration::from_secs(30);
/// Time for a connection to one address.
const CONNECT: Duration = Duration::from_secs(2);
/// The most connections of one source that have not proven to be a peer's.
const PER_SOURCE: usize = 8;

/// The connections that this machine opens and accepts.
pub(crate) struct Streams {
    link: Arc<Link>,
    packets: Commands,
    calls: HashMap<PublicKey, Calls>,
    /// The number of the last [`Calls`].
    last: usize,
    strangers: Strangers,
}

/// The connections to one peer.
struct Calls {
    number: usize,
    addresses: watch::Sender<Vec<SocketAddr>>,
    /// Takes sockets that the parent has opened.
    sockets: UnboundedSender<Option<OwnedFd>>,
    task: AbortHandle,
}

impl Drop for Calls {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Streams {
    pub(crate) fn new(link: Arc<Link>, packets: Commands) -> Self {
        Self { link, packets, calls: HashMap::new(), last: 0, strangers: Strangers::default() }
    }

    /// Sets the addresses of a peer for TCP, and connects to them in turn.
    pub(crate) fn set(&mut self, peer: PublicKey, addresses: Vec<SocketAddr>) {
        if addresses.is_empty() {
            return;
        }
        if let Some(calls) = self.calls.get(&peer) {
            return drop(calls.addresses.send(addresses));
        }
        let (sender, addresses) = watch::channel(addresses);
        let (sockets, opened) = unbounded_channel();
        self.last += 1;
        let number = self.last;
        let caller = Caller { number, peer, link: self.link.clone(), opened };
        let task = tokio::spawn(caller.keep_connected(addresses, self.packets.clone()));
        let task = task.abort_handle();
        self.calls.insert(peer, Calls { number, addresses: sender, sockets, task });
    }

    /// Connects to a peer no more.
    pub(crate) fn forget(&mut self, peer: &PublicKey) {
        self.calls.remove(peer);
    }

    /// Takes a socket that the parent has opened; `None` if that failed.
    pub(crate) fn opened(&self, number: usize, socket: Option<OwnedFd>) {
        if let Some(calls) = self.calls.values().find(|calls| calls.number == number) {
            // Fails only when the worker is ending.
            let _ = calls.sockets.send(socket);
        }
    }

    /// Accepts connections of peers.
    ///
    /// # Errors
    /// The runtime cannot wait for the socket.
    pub(crate) fn serve(&self, socket: OwnedFd) -> io::Result<()> {
        let listener = TcpListener::from_std(socket.into())?;
        let (strangers, packets) = (self.strangers.clone(), self.packets.clone());
        tokio::spawn(async move {
            let accept = |context: &mut Context<'_>| strangers.accept(&listener, context);
            let answer = |(socket, from, stranger)| answer(packets.clone(), socket, from, stranger);
            listener::serve(accept, std::future::pending(), answer).await;
        });
        Ok(())
    }
}

/// Opens connections to one peer.
struct Caller {
    number: usize,
    peer: PublicKey,
    link: Arc<Link>,
    opened: UnboundedReceiver<Option<OwnedFd>>,
}

impl Caller {
    /// Keeps a connection open, unless the peer has opened one. Ends with the packet loop.
    async fn keep_connected(
        mut self,
        addresses: watch::Receiver<Vec<SocketAddr>>,
        packets: Commands,
    ) {
        let (mut pause, mut tries) = (PAUSE, 0);
        sleep(about(START)).await;
        while let Ok(is_connected) = tcp_transport::is_connected(&packets, self.peer).await {
            let address = {
                let addresses = addresses.borrow();
                addresses.get(tries % addresses.len().max(1)).copied()
            };
            if let Some(address) = address.filter(|_| !is_connected) {
                tries += 1;
                pause = match timeout(CONNECT, self.connect(address)).await {
                    Ok(Ok(socket)) => match self.carry(&packets, socket, address).await {
                        Ok(true) => PAUSE,
                        // Another program listens there.
                        Ok(false) => (pause * 2).min(LONGEST_PAUSE),
                        Err(Ended) => return,
                    },
                    _ => PAUSE,
                };
            }
            sleep(about(pause)).await;
        }
    }

    async fn carry(
        &self,
        packets: &Commands,
        socket: TcpStream,
        address: SocketAddr,
    ) -> Result<bool, Ended> {
        Ok(tcp_transport::call(packets, self.peer, socket, address).await?.carry().await)
    }

    /// Connects to an address, with a socket of the parent: a firewall mark takes a right.
    async fn connect(&mut self, address: SocketAddr) -> io::Result<TcpStream> {
        // A late one may be of the other family.
        while self.opened.try_recv().is_ok() {}
        let request = FromWorker::OpenTcp { number: self.number, is_ipv4: address.is_ipv4() };
        self.link.send(&request, &[])?;
        let socket = self.opened.recv().await.flatten();
        let socket = socket.ok_or_else(|| io::Error::other("no socket"))?;
        tcp::prepare(socket.as_fd())?;
        let connected = TcpSocket::from_std_stream(StdStream::from(socket)).connect(address).await;
        connected.inspect_err(|error| debug!(%address, %error, "cannot connect by TCP"))
    }
}

/// Returns this time or up to half of it more or less, so that two machines do not call each other in step.
fn about(time: Duration) -> Duration {
    time.mul_f64(0.5 + fastrand::f64())
}

async fn answer(packets: Commands, socket: TcpStream, from: SocketAddr, stranger: Stranger) {
    if tcp::prepare(socket.as_fd()).is_err() {
        return;
    }
    if let Ok(Some(accepted)) = tcp_transport::answer(&packets, socket, from).await {
        drop(stranger);
        // A task of its own: that of the listener gives way to newer strangers.
        tokio::spawn(accepted.carry());
    }
}

/// The number of connections by source that have not proven to be a peer's.
#[derive(Clone, Default)]
struct Strangers(Arc<Mutex<HashMap<IpAddr, usize>>>);

/// Counts a connection while it lives.
struct Stranger(Strangers, IpAddr);

impl Strangers {
    /// Accepts the next connection, and closes those of a source that has too many: the others need the room.
    fn accept(
        &self,
        listener: &TcpListener,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<(TcpStream, SocketAddr, Stranger)>> {
        loop {
            let (socket, from) = ready!(listener.poll_accept(context))?;
            let from = SocketAddr::new(from.ip().to_canonical(), from.port());
            if let Some(stranger) = self.admit(from.ip()) {
                return Poll::Ready(Ok((socket, from, stranger)));
            }
        }
    }

    fn admit(&self, from: IpAddr) -> Option<Stranger> {
        let source = source(from);
        let mut counts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let count = counts.entry(source).or_default();
        if *count >= PER_SOURCE {
            return None;
        }
        *count += 1;
        Some(Stranger(self.clone(), source))
    }
}

impl Drop for Stranger {
    fn drop(&mut self) {
        let Self(Strangers(counts), source) = self;
        let mut counts = counts.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(count) = counts.get_mut(source) {
            *count -= 1;
            if *count == 0 {
                counts.remove(source);
            }
        }
    }
}

/// Returns the source of an address: whoever has one of IPv6 usually has its whole /64.
fn source(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V4(_) => address,
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_source_leaves_room_for_others() {
        let strangers = Strangers::default();
        let flood =
            |at: &str| (0..100).filter_map(|_| strangers.admit(at.parse().unwrap())).collect();
        let first: Vec<_> = flood("192.0.2.1");
        assert_eq!(first.len(), PER_SOURCE);
        let second: Vec<_> = flood("2001:db8::1");
        assert!(strangers.admit("2001:db8::2".parse().unwrap()).is_none());
        assert_eq!(second.len(), PER_SOURCE);
        drop((first, second));
        assert!(strangers.0.lock().unwrap().is_empty());
    }
}
