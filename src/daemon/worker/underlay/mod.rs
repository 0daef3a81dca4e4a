//! The worker's side of the underlay: endpoints, DNS, source ports, uplinks, the path MTU and the
//! TCP fallback.
//!
//! It supplies the device with sockets and addresses. The device chooses among them.

mod dns;
mod endpoint_cache;
mod mtu;
mod source_port;
mod tcp;
mod uplinks;

use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use tracing::{debug, info};

use crate::config::model::Config;
use crate::config::{Mtu, Protocol};
use crate::daemon::channel::{FromWorker, HostNameIndex, Link};
use crate::daemon::clock::Clock;
use crate::daemon::join;
use crate::daemon::packets::{Ended, Handle};
use crate::net::datagram::Endpoint;
use crate::overlay::foreign;
use crate::sys::udp::{Paths, Udp};
use crate::tunnel::{Candidate, Device, Origin, PublicKey};
use dns::{Dns, Resolved};
pub(super) use endpoint_cache::{ENDPOINTS_LEN, EndpointCache, read_memfd};
use source_port::{Next, SourcePort};
use tcp::TcpTransport;
use uplinks::Uplinks;

pub(super) struct Underlay {
    parent: Arc<Link>,
    packets: Arc<Handle>,
    dns: Dns,
    tcp: TcpTransport,
    endpoint_cache: EndpointCache,
    /// The endpoints that this worker has put into the cache, so that it writes only changes.
    cached_endpoints: Vec<(PublicKey, SocketAddr)>,
    uplinks: Uplinks,
    /// The sockets with the configured port.
    udp: Arc<Udp>,
    /// The UDP port in use.
    port: u16,
    /// The rotation of the source port; `None` if the port must stay fixed, because peers may
    /// connect to it.
    source_port: Option<SourcePort>,
    paths: Paths,
    /// The MTU that was set last; 0 until one is set.
    mtu: u16,
    /// Caches whether an interface other than the TUN has a carrier and an address that is not
    /// link-local. A change of the interfaces or routes resets it to `None`.
    has_other_interface: Option<bool>,
}

impl Underlay {
    /// Starts to resolve host names, and to connect to TCP endpoints.
    pub(super) fn start(
        config: &Config,
        parent: Arc<Link>,
        packets: Arc<Handle>,
        udp: Arc<Udp>,
        paths: Paths,
        endpoint_cache: EndpointCache,
    ) -> Self {
        let dns = Dns::start(config, &parent);
        let mut tcp = TcpTransport::new(parent.clone(), packets.commands());
        for peer in &config.peers {
            tcp.set_addresses(peer.public_key, dns.addresses(peer, Protocol::Tcp));
        }

        let may_rotate = SourcePort::may_rotate(config);
        Self {
            parent,
            packets,
            dns,
            tcp,
            endpoint_cache,
            cached_endpoints: Vec::new(),
            uplinks: Uplinks::new(config.interface.fwmark),
            source_port: may_rotate.then(|| SourcePort::new(udp.clone(), Clock::now())),
            udp,
            port: config.interface.listen_port,
            paths,
            mtu: 0,
            has_other_interface: None,
        }
    }

    /// Returns the UDP port in use.
    pub(super) fn port(&self) -> u16 {
        self.port
    }

    /// Returns the endpoints whose host name has no address.
    pub(super) fn unresolved(&self, config: &Config) -> Vec<String> {
        self.dns.unresolved(config)
    }

    /// Re-resolves the host names of failing endpoints, remembers where peers have roamed, and
    /// detects routes that have moved to another uplink.
    ///
    /// `down` are the peers that are down, and `have_routes_changed` is true after a change of the
    /// machine's interfaces or routes.
    pub(super) async fn poll(
        &mut self,
        config: &Config,
        down: &[PublicKey],
        have_routes_changed: bool,
    ) -> Result<(), Ended> {
        if have_routes_changed {
            self.has_other_interface = None;
            // After a change of the network, the name server may have become reachable.
            for peer in down {
                self.dns.resolve_again(peer);
            }
        }

        let has_network = || foreign::have_network(std::slice::from_ref(&config.interface.name));
        let is_online =
            down.is_empty() || *self.has_other_interface.get_or_insert_with(has_network);

        let peers_with_names = self.dns.peers();
        let update = move |device: &mut Device, now| {
            device.set_online(is_online);
            let failing: Vec<_> =
                peers_with_names.iter().map(|peer| device.failing(now, peer)).collect();
            (device.endpoints(), failing)
        };
        let (endpoints, failing) = self.packets.with(update).await?;

        self.remember_endpoints(&endpoints);
        self.dns.refresh(&failing, down);
        for peer in self.uplinks.moved_peers(endpoints, have_routes_changed) {
            let label = config.peer_label(&peer);
            info!(peer = label, "the route to the peer leaves by another interface");
            // Send from the new source address, so that the peer learns it.
            self.packets.with(move |device, now| device.change_source(now, &peer)).await?;
        }
        Ok(())
    }

    /// Tries another source port if the machine has been isolated for a while.
    pub(super) async fn rotate_source_port(&mut self, is_isolated: bool) {
        match self.source_port.as_mut().and_then(|port| port.next(Clock::now(), is_isolated)) {
            Some(Next::Configured(udp)) => self.set_source_port(udp).await,
            Some(Next::Ephemeral) => self.parent.notify(&FromWorker::ChangePort),
            None => {}
        }
    }

    /// Switches to these UDP sockets, and so to their source port. Handshakes begin at once.
    pub(super) async fn set_source_port(&mut self, udp: Arc<Udp>) {
        self.port = udp.port();
        debug!("sending from UDP port {}", self.port);
        // The worker's loop notices if the packet loop has stopped.
        let _ = self.packets.set_udp(Some(udp)).await;
    }

    /// Listens on another UDP port, and returns its number. Port 0 chooses a free port.
    pub(super) async fn set_listen_port(&mut self, port: u16) -> io::Result<u16> {
        // When returning to the original port, reuse its sockets. The port cannot be bound again,
        // because the parent still holds those sockets.
        let udp =
            if port == self.udp.port() { self.udp.clone() } else { Arc::new(Udp::bind(port, 0)?) };

        self.port = udp.port();
        if let Some(source_port) = &mut self.source_port {
            *source_port = SourcePort::new(udp.clone(), Clock::now());
        }
        self.packets.set_udp(Some(udp)).await.map_err(io::Error::other)?;
        Ok(self.port)
    }

    /// Stores the endpoints at which the peers were heard, for the next worker.
    pub(super) fn remember_endpoints(&mut self, endpoints: &[(PublicKey, Endpoint)]) {
        // An endpoint gets its source address from a datagram of the peer.
        for (peer, endpoint) in endpoints.iter().filter(|(_, endpoint)| endpoint.source.is_some()) {
            self.remember_endpoint(*peer, endpoint.address);
        }
    }

    /// Stores a peer's endpoint for the next worker.
    pub(super) fn remember_endpoint(&mut self, peer: PublicKey, endpoint: SocketAddr) {
        if !self.cached_endpoints.contains(&(peer, endpoint)) {
            self.cached_endpoints.retain(|(key, _)| *key != peer);
            self.cached_endpoints.push((peer, endpoint));
            self.endpoint_cache.write(peer, endpoint);
        }
    }

    /// Stops resolving the host names of a peer, and connecting to it by TCP.
    pub(super) fn forget_endpoints(&mut self, peer: &PublicKey) {
        self.dns.forget(peer);
        self.tcp.forget(peer);
    }

    /// Receives the output of a resolver process that the parent has started.
    pub(super) fn receive_resolver_output(&self, name: HostNameIndex, output: Option<OwnedFd>) {
        self.dns.receive_output(name, output);
    }

    /// Waits until a host name has new addresses. Cancel safe.
    pub(super) async fn next_resolved(&mut self) -> Resolved {
        self.dns.next_change().await
    }

    /// Gives the device and the TCP fallback the new addresses of a peer.
    pub(super) async fn update_endpoints(&mut self, config: &Config, resolved: Resolved) {
        let key = resolved.peer;
        let Some(peer) = config.peers.iter().find(|peer| peer.public_key == key) else { return };
        if !resolved.are_addresses_known {
            let addresses = join(&resolved.addresses);
            info!(peer = config.peer_label(&key), %addresses, "endpoint resolved");
        }

        self.tcp.set_addresses(key, self.dns.addresses(peer, Protocol::Tcp));
        let mut candidates = self.dns.candidates(peer, Protocol::Udp);
        // The DNS answer may be wrong, so keep trying the address at which the peer was last heard.
        let cached = self.endpoint_cache.read().into_iter().filter(|(peer, _)| *peer == key);
        candidates
            .extend(cached.map(|(_, address)| Candidate { address, origin: Origin::Learned }));
        let set = move |device: &mut Device, now| device.set_candidates(now, &key, candidates);
        // The worker's loop notices if the packet loop has stopped.
        let _ = self.packets.with(set).await;
        self.update_mtu(config).await;
    }

    /// Accepts TCP connections from peers on a listening socket.
    pub(super) fn listen_tcp(&self, socket: OwnedFd) -> io::Result<()> {
        self.tcp.listen(socket)
    }

    /// Receives a TCP socket that the parent has opened; `None` if that failed.
    pub(super) fn receive_tcp_socket(&self, dialer: usize, socket: Option<OwnedFd>) {
        self.tcp.receive_socket(dialer, socket);
    }

    /// Sets the configured MTU, or else derives it from the smallest path MTU to a peer.
    pub(super) async fn update_mtu(&mut self, config: &Config) {
        let mtu = match config.interface.mtu {
            Mtu::Fixed(mtu) => Some(mtu),
            Mtu::Auto => {
                let endpoints =
                    config.peers.iter().flat_map(|peer| self.dns.addresses(peer, Protocol::Udp));
                mtu::from_paths(&self.paths, endpoints, &config.interface)
            }
        };

        if let Some(mtu) = mtu.filter(|mtu| *mtu != self.mtu) {
            self.mtu = mtu;
            // The worker's loop notices if the packet loop has stopped.
            let _ = self.packets.with(move |device, _| device.set_mtu(mtu)).await;
            self.parent.notify(&FromWorker::Mtu(mtu));
        }
    }
}
