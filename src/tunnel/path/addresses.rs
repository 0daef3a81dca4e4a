//! The underlay addresses of a peer: the one in use, and the configured ones.

use std::net::{IpAddr, SocketAddr};

use crate::net::datagram::Endpoint;

#[derive(Default)]
pub(crate) struct Addresses {
    /// The address of the peer's last datagram; before the first one, the first of `configured`.
    pub(crate) endpoint: Option<Endpoint>,
    /// The addresses to try when the peer does not answer at `endpoint`.
    configured: Vec<SocketAddr>,
    /// The configured addresses that did not answer when they were last tried, while another one did.
    pub(crate) silent: Vec<SocketAddr>,
    /// Packets since the peer has become silent.
    tries: usize,
    /// True if one of the addresses was tried since the last failure to send a datagram.
    is_tried: bool,
    /// Attempts in a row for which the machine had no route.
    unroutable: usize,
}

impl Addresses {
    /// Replaces the configured addresses. The endpoint stays if it is among them.
    pub(crate) fn configure(&mut self, configured: Vec<SocketAddr>) {
        let stays = self.endpoint.is_some_and(|endpoint| configured.contains(&endpoint.address));
        if !stays && let Some(&first) = configured.first() {
            self.endpoint = Some(first.into());
        }
        self.silent.retain(|address| configured.contains(address));
        self.configured = configured;
    }

    pub(crate) fn is_configured(&self, address: &SocketAddr) -> bool {
        self.configured.contains(address)
    }

    /// Returns the addresses to which initiations are sent: the endpoint first, then the other addresses.
    pub(crate) fn all(&self) -> impl Iterator<Item = Endpoint> + '_ {
        let now = self.endpoint.map(|endpoint| endpoint.address);
        let others = self.configured.iter().filter(move |&&address| Some(address) != now);
        self.endpoint.into_iter().chain(others.map(|&address| address.into()))
    }

    /// Handles an authenticated message of the peer.
    pub(crate) fn heard_at(&mut self, endpoint: Endpoint) {
        let was_silent = std::mem::take(&mut self.tries) > 0;
        if self.endpoint == Some(endpoint) {
            return;
        }
        let before = self.endpoint.replace(endpoint).map(|before| before.address);
        if before != Some(endpoint.address) {
            self.silent
                .retain(|address| ![before, Some(endpoint.address)].contains(&Some(*address)));
            let left = before.filter(|address| was_silent && self.configured.contains(address));
            self.silent.extend(left);
        }
    }

    /// Returns the address for the next packet to a silent peer: all in turn, the endpoint first. The peer answers from the one
    /// at which it hears us.
    pub(crate) fn next_to_try(&mut self) -> Option<Endpoint> {
        let next = self.tries % self.all().count().max(1);
        self.tries = next + 1;
        self.tried();
        self.all().nth(next)
    }

    /// Returns true if one of the addresses has this IP address.
    pub(crate) fn have(&self, address: IpAddr) -> bool {
        self.all().any(|endpoint| endpoint.address.ip() == address)
    }

    /// Makes the kernel choose the local address again.
    pub(crate) fn forget_source(&mut self) {
        if let Some(endpoint) = &mut self.endpoint {
            endpoint.source = None;
        }
    }

    /// Handles an initiation or a packet to one of the addresses.
    pub(crate) fn tried(&mut self) {
        if std::mem::replace(&mut self.is_tried, true) {
            self.unroutable = 0;
        }
    }

    /// Handles that there is no route to one of the addresses.
    pub(crate) fn no_route(&mut self) {
        if std::mem::take(&mut self.is_tried) {
            self.unroutable += 1;
        }
    }

    /// Returns true unless there was no route to any address. They are tried in turn, and one with a route ends the row.
    pub(crate) fn have_route(&self) -> bool {
        self.unroutable < self.all().count().max(1)
    }
}
