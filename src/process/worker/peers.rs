//! The worker's view of its peers: who is up, at which address, and how large a packet can be.

use std::sync::Arc;

use tracing::{debug, info, warn};

use super::Worker;
use super::underlay::dns::Resolved;
use super::underlay::source_port::Next;
use crate::config::{Mtu, Protocol};
use crate::overlay::routing::foreign;
use crate::packets;
use crate::process::channel::{FromWorker, State};
use crate::process::clock::Clock;
use crate::process::join;
use crate::sys::netlink::ChangeMonitor;
use crate::sys::udp::Udp;
use crate::tunnel::{Device, Event, Health, PublicKey, Trouble};

/// The most unknown keys to log a warning about: anyone can make new keys.
const MAX_WARNED: usize = 100;
/// Bytes that WireGuard adds to a packet over IPv4: IPv4 20, UDP 8, message header 16, tag 16.
const OVERHEAD_IPV4: u32 = 60;
/// The same over IPv6, whose header has 40 bytes.
const OVERHEAD_IPV6: u32 = 80;
/// The largest datagram that hushwire chooses to send. A machine can have jumbo frames while a switch on the way drops
/// them without an error, and gossip gains nothing from more.
const LARGEST_DATAGRAM: u32 = 1500;

impl Worker {
    /// Logs each peer that has come up, gone down, or has another problem than before.
    pub(super) async fn check_peers(&mut self) -> Result<(), packets::Ended> {
        let has_changed = self.changes.as_ref().is_none_or(ChangeMonitor::has_changed);
        self.check_network(has_changed).await?;
        let State { attached, missing, astray, .. } = &self.state;
        let (attached, missing, astray) = (*attached, missing.clone(), astray.clone());
        let look = move |device: &mut Device, now| {
            device.test_way_in(now, |peer, own| {
                attached
                    && missing.iter().all(|missing| missing.addr() != own)
                    && !astray.contains(&peer)
            });
            (device.health(now), device.endpoints())
        };
        let (health, endpoints) = self.packets.with(look).await?;
        let has_no_route = |(_, now): &(_, Health)| now.trouble == Some(Trouble::NoRoute);
        let has_network = health.is_empty() || !health.iter().all(has_no_route);
        if !has_network && std::mem::replace(&mut self.has_network, has_network) {
            warn!("this machine has no route to any peer: waiting for its network");
        }
        self.has_network = has_network;
        self.record(&health);
        let is_up = |(_, health): &(_, Health)| health.down_since.is_none();
        let is_alone = has_network && !health.is_empty() && !health.iter().any(is_up);
        let next = self.source_port.as_mut().and_then(|port| port.next(Clock::now(), is_alone));
        match next {
            Some(Next::Configured(udp)) => self.set_source_port(udp).await,
            Some(Next::Other) => self.send(&FromWorker::ChangePort),
            None => {}
        }
        for (key, now) in health {
            let before = self.health.insert(key, now);
            let (peer, is_up) = (self.label(&key), now.down_since.is_none());
            let was_up = before.is_some_and(|before| before.down_since.is_none());
            if is_up && !was_up {
                info!(peer, "peer up");
            }
            let kind = |health: Health| health.trouble.map(|it| std::mem::discriminant(&it));
            match now.trouble {
                Some(trouble) if has_network && before.and_then(kind) != kind(now) => {
                    let state = if is_up { "up" } else { "down" };
                    warn!(peer, "peer {state}: {trouble}; `hushwire doctor` finds the cause");
                }
                _ => {}
            }
            if !is_up && has_changed {
                // The name server may have a route at last.
                self.names.resolve_again(&key);
            }
        }
        for peer in self.uplinks.moved(endpoints, has_changed) {
            info!(peer = self.label(&peer), "the route to the peer leaves by another interface");
            // This tells the peer our new address.
            self.packets.with(move |device, now| device.change_source(now, &peer)).await?;
        }
        Ok(())
    }

    /// Sends datagrams from other sockets. Handshakes begin at once.
    pub(super) async fn set_source_port(&mut self, udp: Arc<Udp>) {
        self.port = udp.port();
        debug!("sending from UDP port {}", self.port);
        // `run` notices as well when the packet loop has ended.
        let _ = self.packets.set_udp(Some(udp)).await;
    }

    /// Notices that the machine has lost its network, or has one at last.
    async fn check_network(&mut self, has_changed: bool) -> Result<(), packets::Ended> {
        if has_changed {
            self.has_other_interface = None;
        }
        let are_up = self.health.values().all(|health| health.down_since.is_none());
        let interface = std::slice::from_ref(&self.config.interface.name);
        let look = || foreign::have_network(interface);
        let is_online = are_up || *self.has_other_interface.get_or_insert_with(look);
        if is_online != std::mem::replace(&mut self.is_online, is_online) {
            self.packets.with(move |device, _| device.set_online(is_online)).await?;
        }
        Ok(())
    }

    /// Tests whether a firewall on this machine lets gossip into the tunnel.
    pub(super) async fn test_way_out(&self) -> Result<(), packets::Ended> {
        let config = &self.config;
        let members = config.peers.iter().filter(|peer| config.gossips_with(peer));
        let address = |peer| Some((config.address_of(peer)?, config.gossip_port()).into());
        let members = members.filter_map(|peer| Some((peer.public_key, address(peer)?)));
        let members: Vec<_> = members.collect();
        self.packets.test_way_out(&config.interface.name, &members).await
    }

    pub(super) async fn handle_event(&mut self, event: Event) {
        match event {
            Event::Established { peer, endpoint } => {
                self.endpoints.write(peer, endpoint);
                // `run` notices as well when the packet loop has ended.
                let _ = self.check_peers().await;
                // There may have been no route to the peer before, and so no MTU of its path.
                self.measure_mtu().await;
            }
            Event::Unanswered { peer } => self.names.resolve_again(&peer),
            // `run` notices as well when the packet loop has ended.
            Event::Question { from, number, room, text } => {
                let _ = self.answer_peer(from, number, room, &text).await;
            }
            Event::Answer { from, about, text } if !self.take_record(from, &text) => {
                let _ = self.handle_answer(from, about, &text).await;
            }
            Event::Answer { .. } => {}
            Event::UnknownPeer { key, from } => {
                if self.warned.len() < MAX_WARNED && self.warned.insert(key) {
                    warn!(%key, %from, "a machine that is not in the configuration wants to connect: add its [[peer]] block, or stop it");
                }
            }
        }
    }

    /// Sets the addresses of a peer after one of its names was resolved.
    pub(super) async fn set_resolved(&mut self, resolved: Resolved) {
        let config = self.config.peers.iter().find(|it| it.public_key == resolved.peer);
        let Some(config) = config.filter(|_| self.names.update(&resolved)) else { return };
        let peer = self.label(&resolved.peer);
        info!(peer, addresses = %join(&resolved.addresses), "endpoint resolved");
        self.streams.set(resolved.peer, self.names.addresses(config, Protocol::Tcp));
        let (peer, endpoints) = (resolved.peer, self.names.addresses(config, Protocol::Udp));
        let set = move |device: &mut Device, now| device.set_endpoints(now, &peer, endpoints);
        let _ = self.packets.with(set).await;
        self.measure_mtu().await;
    }

    /// Sets the MTU to the largest packet that all paths to the peers carry, but no more than a path of 1500 bytes.
    ///
    /// Alertmanager's largest gossip datagram is an IPv4 packet of 1433 bytes, and a path of 1500 over IPv4
    /// carries 1440.
    pub(super) async fn measure_mtu(&mut self) {
        let measured = || {
            let peers = self.config.peers.iter();
            let endpoints = peers.flat_map(|peer| self.names.addresses(peer, Protocol::Udp));
            let carried = endpoints.filter_map(|endpoint| {
                let overhead = if endpoint.is_ipv4() { OVERHEAD_IPV4 } else { OVERHEAD_IPV6 };
                // An endpoint may have no route at the moment.
                let path = self.paths.mtu(endpoint).ok()?.min(LARGEST_DATAGRAM);
                Some(path.saturating_sub(overhead))
            });
            let has_ipv6 = self.config.interface.address.iter().any(|own| own.addr().is_ipv6());
            // On a path with a smaller MTU, routers fragment the datagrams, which are sent without DF.
            let least = if has_ipv6 { Mtu::MIN_IPV6 } else { Mtu::MIN_IPV4 };
            u16::try_from(carried.min()?).ok().map(|mtu| mtu.max(least))
        };
        let mtu = match self.config.interface.mtu {
            Mtu::Fixed(mtu) => Some(mtu),
            Mtu::Auto => measured(),
        };
        if let Some(mtu) = mtu.filter(|mtu| *mtu != self.mtu) {
            self.mtu = mtu;
            let _ = self.packets.with(move |device, _| device.set_mtu(mtu)).await;
            self.send(&FromWorker::Mtu(mtu));
        }
    }

    /// Returns the summary of the peers for the parent.
    pub(super) fn line(&self) -> String {
        let up = self.health.values().filter(|health| health.down_since.is_none()).count();
        format!("{up} of {} peers up", self.config.peers.len())
    }

    /// Returns the name of a peer for log lines, or its public key if it has none.
    fn label(&self, key: &PublicKey) -> String {
        self.name(key).unwrap_or_else(|| key.to_string())
    }

    pub(super) fn name(&self, key: &PublicKey) -> Option<String> {
        let peer = self.config.peers.iter().find(|peer| peer.public_key == *key);
        peer.and_then(|peer| peer.name.clone())
    }
}
