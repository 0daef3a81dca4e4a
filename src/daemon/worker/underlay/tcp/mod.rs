//! The TCP fallback: connections to peers that carry datagrams while UDP is blocked.
//!
//! This machine connects to each peer that has a TCP endpoint, and keeps the connection open while
//! UDP works. So failover needs no new connection, and both ends use the connection to learn in
//! which direction UDP fails.

mod backoff;

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr, TcpStream as StdStream};
use std::os::fd::{AsFd, OwnedFd};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use rustix::io::Errno;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{sleep, timeout};
use tracing::debug;

use self::backoff::Backoff;
use crate::control::listener;
use crate::daemon::channel::{FromWorker, Link};
use crate::daemon::clock::Clock;
use crate::daemon::packets::tcp::transport;
use crate::daemon::packets::{Commands, Ended};
use crate::sys::{tcp, udp};
use crate::tunnel::PublicKey;

/// The delay before the first connection, so that the first UDP handshake precedes it.
const START_DELAY: Duration = Duration::from_millis(100);
/// The minimum interval between connection attempts. It is short enough to reach a restarted peer
/// before Alertmanager marks it as failed.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The timeout for connecting to one address.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a connection attempt runs before the next address is dialed in parallel. UDP uses the
/// same delay (RFC 8305 section 8).
const NEXT_ADDRESS_DELAY: Duration = Duration::from_millis(250);
/// The maximum number of unauthenticated connections per source.
const MAX_PER_SOURCE: usize = 8;

/// The connections that this machine opens and accepts.
pub(super) struct TcpTransport {
    link: Arc<Link>,
    packets: Commands,
    dialers: HashMap<PublicKey, DialerTask>,
    /// The number that was given to the newest [`DialerTask`].
    last_number: usize,
    unauthenticated: Unauthenticated,
}

/// The task that dials one peer.
struct DialerTask {
    number: usize,
    addresses: watch::Sender<Vec<SocketAddr>>,
    /// Passes the task the sockets that the parent has opened.
    sockets: UnboundedSender<Option<OwnedFd>>,
    handle: AbortHandle,
}

impl Drop for DialerTask {
    fn drop(&mut self) {
        self.handle.abort();
    }
}

impl TcpTransport {
    pub(super) fn new(link: Arc<Link>, packets: Commands) -> Self {
        Self {
            link,
            packets,
            dialers: HashMap::new(),
            last_number: 0,
            unauthenticated: Unauthenticated::default(),
        }
    }

    /// Sets the TCP addresses of a peer, and connects to them in turn.
    pub(super) fn set_addresses(&mut self, peer: PublicKey, addresses: Vec<SocketAddr>) {
        if addresses.is_empty() {
            return;
        }

        transport::set_endpoints(&self.packets, peer, addresses.clone());
        if let Some(task) = self.dialers.get(&peer) {
            // Sending fails only if the task has ended, which means that the packet loop has
            // stopped.
            let _ = task.addresses.send(addresses);
            return;
        }

        let (sender, addresses) = watch::channel(addresses);
        let (sockets, opened_sockets) = unbounded_channel();
        self.last_number += 1;
        let number = self.last_number;
        let link = self.link.clone();
        let dialer =
            Dialer { number, peer, link, opened_sockets, last_connected: None, last_heard: None };

        let task = tokio::spawn(dialer.keep_connected(addresses, self.packets.clone()));
        let handle = task.abort_handle();
        self.dialers.insert(peer, DialerTask { number, addresses: sender, sockets, handle });
    }

    /// Stops connecting to a peer.
    pub(super) fn forget(&mut self, peer: &PublicKey) {
        self.dialers.remove(peer);
    }

    /// Receives a socket that the parent has opened; `None` if that failed.
    pub(super) fn receive_socket(&self, number: usize, socket: Option<OwnedFd>) {
        if let Some(task) = self.dialers.values().find(|task| task.number == number) {
            // Fails only when the worker is exiting.
            let _ = task.sockets.send(socket);
        }
    }

    /// Accepts connections from peers.
    ///
    /// # Errors
    /// The socket cannot be registered with the runtime.
    pub(super) fn listen(&self, socket: OwnedFd) -> io::Result<()> {
        let listener = TcpListener::from_std(socket.into())?;
        let unauthenticated = self.unauthenticated.clone();
        let packets = self.packets.clone();
        tokio::spawn(async move {
            let accept = |context: &mut Context<'_>| unauthenticated.accept(&listener, context);
            let handle =
                |(socket, from, permit)| authenticate(packets.clone(), socket, from, permit);
            listener::serve(accept, std::future::pending(), handle).await;
        });
        Ok(())
    }
}

/// Opens connections to one peer.
struct Dialer {
    number: usize,
    peer: PublicKey,
    link: Arc<Link>,
    opened_sockets: UnboundedReceiver<Option<OwnedFd>>,
    /// The address of the last connection.
    last_connected: Option<SocketAddr>,
    /// The address of the last connection that led to the peer, until the peer is heard elsewhere.
    last_heard: Option<SocketAddr>,
}

impl Dialer {
    /// Keeps a connection to the peer open. Does not dial while the peer's own connection to us is
    /// open. Returns when the packet loop stops.
    async fn keep_connected(
        mut self,
        mut addresses: watch::Receiver<Vec<SocketAddr>>,
        packets: Commands,
    ) {
        let mut backoff = Backoff::default();
        sleep(jitter(START_DELAY)).await;

        while let Ok(is_connected) = transport::is_connected(&packets, self.peer).await {
            let is_needed = !is_connected && transport::is_needed(&packets, self.peer).await;
            let is_new = addresses.has_changed().unwrap_or_default();
            backoff.set_needed(is_needed);

            if is_connected {
                transport::wait_while_connected(&packets, self.peer).await;
                backoff.record(Clock::now(), true);
            } else if is_new || backoff.is_due(Clock::now()) {
                let candidates = addresses.borrow_and_update().clone();
                let has_received = self.connect_and_carry(&packets, candidates).await;
                backoff.record(Clock::now(), has_received);
            } else if !is_needed {
                tokio::select! {
                    () = sleep(backoff.remaining(Clock::now())) => {}
                    () = transport::wait_until_needed(&packets, self.peer) => {}
                    Ok(()) = addresses.changed() => addresses.mark_changed(),
                }
                continue;
            }
            sleep(jitter(POLL_INTERVAL)).await;
        }
    }

    /// Carries datagrams on one connection until it closes. Returns true if anything was received
    /// from the peer on it.
    async fn connect_and_carry(
        &mut self,
        packets: &Commands,
        mut candidates: Vec<SocketAddr>,
    ) -> bool {
        // A DNS answer may be wrong, so keep trying the address at which the peer was last heard.
        let last_ip = transport::last_ip(packets, self.peer).await;
        let mut dialed = self.last_connected.into_iter().chain(self.last_heard);
        self.last_heard = dialed.find(|address| Some(address.ip()) == last_ip);
        candidates.extend(self.last_heard.filter(|address| !candidates.contains(address)));

        // Try the address of the previous connection last, because something other than the peer
        // may be accepting connections there.
        if let Some(last) =
            candidates.iter().position(|address| Some(*address) == self.last_connected)
        {
            candidates.rotate_left(last + 1);
        }

        let Some((socket, address)) = self.connect_any(packets, candidates).await else {
            return false;
        };
        self.last_connected = Some(address);

        match transport::dialed(packets, self.peer, socket, address).await {
            Ok(connection) => connection.run().await,
            // The caller notices next that the packet loop has stopped.
            Err(Ended) => false,
        }
    }

    /// Dials the addresses with staggered starts, and returns the first connection that succeeds.
    async fn connect_any(
        &mut self,
        packets: &Commands,
        addresses: Vec<SocketAddr>,
    ) -> Option<(TcpStream, SocketAddr)> {
        let mut attempts = JoinSet::new();
        let mut has_route = false;
        for address in addresses {
            match self.dial(address).await {
                Ok(socket) => {
                    attempts.spawn(finish_dial(socket, address));
                }
                Err(error) => {
                    debug!(%address, %error, "cannot connect by TCP");
                    // "No route" from `connect` itself means that this machine has no route. The
                    // same error later on would come from a router.
                    if udp::is_no_route(&error) {
                        continue;
                    }
                }
            }

            if !has_route {
                has_route = true;
                transport::set_route(packets, self.peer, true);
            }
            if let Ok(Some(first)) = timeout(NEXT_ADDRESS_DELAY, first_success(&mut attempts)).await
            {
                return Some(first);
            }
        }

        if !has_route {
            transport::set_route(packets, self.peer, false);
        }
        first_success(&mut attempts).await
    }

    /// Starts a non-blocking connect. The parent opens the socket, because setting a firewall mark
    /// needs a capability.
    async fn dial(&mut self, address: SocketAddr) -> io::Result<TcpStream> {
        // Discard sockets that arrived too late for an earlier attempt. They may be of the other
        // address family.
        while self.opened_sockets.try_recv().is_ok() {}

        let request = FromWorker::OpenTcp { number: self.number, is_ipv4: address.is_ipv4() };
        self.link.send(&request, &[])?;
        let socket = timeout(CONNECT_TIMEOUT, self.opened_sockets.recv()).await?.flatten();
        let socket = socket.ok_or_else(|| io::Error::other("no socket"))?;

        tcp::prepare(socket.as_fd())?;
        match rustix::net::connect(&socket, &address) {
            Ok(()) | Err(Errno::INPROGRESS) => TcpStream::from_std(StdStream::from(socket)),
            Err(error) => Err(error.into()),
        }
    }
}

/// Waits until a connection that [`Dialer::dial`] has begun is established.
async fn finish_dial(socket: TcpStream, address: SocketAddr) -> Option<(TcpStream, SocketAddr)> {
    let established = async {
        timeout(CONNECT_TIMEOUT, socket.writable()).await??;
        socket.take_error()?.map_or(Ok(()), Err)
    };

    if let Err(error) = established.await {
        debug!(%address, %error, "cannot connect by TCP");
        return None;
    }
    Some((socket, address))
}

/// Returns the result of the first attempt that succeeds. Cancel safe.
async fn first_success<T: 'static>(attempts: &mut JoinSet<Option<T>>) -> Option<T> {
    loop {
        if let Ok(Some(result)) = attempts.join_next().await? {
            return Some(result);
        }
    }
}

/// Returns the duration with ±50% jitter, so that two machines do not dial each other in lockstep.
fn jitter(time: Duration) -> Duration {
    time.mul_f64(0.5 + fastrand::f64())
}

async fn authenticate(packets: Commands, socket: TcpStream, from: SocketAddr, permit: Permit) {
    // On an error, drop the connection. A real peer will dial again.
    if tcp::prepare(socket.as_fd()).is_err() {
        return;
    }

    if let Ok(Some(accepted)) = transport::accepted(&packets, socket, from).await {
        drop(permit);
        // Move the authenticated connection to its own task. The listener may abort the current
        // task, to make room for newer connections.
        tokio::spawn(accepted.run());
    }
}

/// The number of unauthenticated connections, by source.
#[derive(Clone, Default)]
struct Unauthenticated(Arc<Mutex<HashMap<IpAddr, usize>>>);

/// Counts an unauthenticated connection against its source, until the permit is dropped.
struct Permit(Unauthenticated, IpAddr);

impl Unauthenticated {
    /// Accepts the next connection, and closes connections from any source that is over its limit,
    /// to leave room for other sources.
    fn accept(
        &self,
        listener: &TcpListener,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<(TcpStream, SocketAddr, Permit)>> {
        loop {
            let (socket, from) = ready!(listener.poll_accept(context))?;
            let from = SocketAddr::new(from.ip().to_canonical(), from.port());
            if let Some(permit) = self.admit(from.ip()) {
                return Poll::Ready(Ok((socket, from, permit)));
            }
        }
    }

    fn admit(&self, from: IpAddr) -> Option<Permit> {
        let source = source(from);
        let mut counts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let count = counts.entry(source).or_default();
        if *count >= MAX_PER_SOURCE {
            return None;
        }
        *count += 1;
        Some(Permit(self.clone(), source))
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let Self(Unauthenticated(counts), source) = self;
        let mut counts = counts.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(count) = counts.get_mut(source) {
            *count -= 1;
            if *count == 0 {
                counts.remove(source);
            }
        }
    }
}

/// Returns the source that an address counts against: an IPv6 host usually controls its entire /64.
fn source(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V4(_) => address,
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use tokio::io::AsyncReadExt;

    use super::*;

    #[test]
    fn one_source_leaves_room_for_others() {
        let unauthenticated = Unauthenticated::default();
        let flood = |at: &str| {
            (0..100).filter_map(|_| unauthenticated.admit(at.parse().unwrap())).collect()
        };
        let first: Vec<_> = flood("192.0.2.1");
        assert_eq!(first.len(), MAX_PER_SOURCE);
        let second: Vec<_> = flood("2001:db8::1");
        assert!(unauthenticated.admit("2001:db8::2".parse().unwrap()).is_none());
        assert_eq!(second.len(), MAX_PER_SOURCE);
        drop((first, second));
        assert!(unauthenticated.0.lock().unwrap().is_empty());
    }

    #[tokio::test]
    async fn listener_closes_the_ninth_unauthenticated_connection_of_a_source() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let connect = || TcpStream::connect(listener.local_addr().unwrap());
        let unauthenticated = Unauthenticated::default();
        let accept = || poll_fn(|context| unauthenticated.accept(&listener, context));
        let mut open = Vec::new();
        for _ in 0..8 {
            open.push((connect().await.unwrap(), accept().await.unwrap()));
        }

        let mut ninth = connect().await.unwrap();
        tokio::select! {
            _ = accept() => panic!("it is accepted"),
            read = ninth.read_u8() => assert_eq!(read.unwrap_err().kind(), io::ErrorKind::UnexpectedEof),
        }
    }
}
