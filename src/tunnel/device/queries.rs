//! Sends and receives the queries between peers. The module `query` has their rules and format.

use std::time::Instant;

use super::Device;
use crate::net::ip::Headers;
use crate::tunnel::drops::DropReason;
use crate::tunnel::keys::PublicKey;
use crate::tunnel::query::{self, Incoming, Outgoing, Queries};
use crate::tunnel::{PeerId, message};

impl Device {
    /// Sends a request to the peer `to`. If `about` is set, that peer forwards the request to the
    /// host `about`. Nothing is sent without a session.
    ///
    /// The response can have `max_len` bytes, or fewer if the MTU is too small. It arrives as
    /// [`Event::Response`](crate::tunnel::Event::Response), if the peer responds within a second.
    pub fn send_request(
        &mut self,
        now: Instant,
        to: &PublicKey,
        about: Option<&PublicKey>,
        payload: &[u8],
        max_len: usize,
    ) {
        let Some(id) = self.peers.id_of(to) else { return };
        self.with_queries(now, |queries, cx| queries.request(cx, id, about, payload, max_len));
    }

    /// Responds to the request that has this number; see
    /// [`Event::Request`](crate::tunnel::Event::Request).
    pub fn send_response(&mut self, now: Instant, to: &PublicKey, number: u64, payload: &[u8]) {
        let Some(id) = self.peers.id_of(to) else { return };
        self.with_queries(now, |queries, _| queries.respond(id, number, payload));
    }

    #[cold]
    pub(super) fn receive_query(
        &mut self,
        now: Instant,
        id: PeerId,
        headers: &Headers,
        packet: &[u8],
    ) {
        match query::Message::parse(headers, packet) {
            Some(message) => {
                let incoming = Incoming { from: id, headers, message: &message };
                self.with_queries(now, |queries, cx| queries.receive(cx, incoming));
            }
            None => self.with_peer(now, id, |peer, _| peer.dropped(DropReason::MalformedInner)),
        }
    }

    /// Runs a method of [`Queries`], and sends the packet that it returns.
    fn with_queries(
        &mut self,
        now: Instant,
        run: impl FnOnce(&mut Queries, &mut query::Context<'_>) -> Option<Outgoing>,
    ) {
        let mut cx = query::Context {
            now,
            mtu: self.mtu,
            own_addresses: &self.own_addresses,
            peers: &self.peers,
            allowed_ips: &self.allowed_ips,
            events: &mut self.events,
            rng: &mut self.rng,
        };
        if let Some(Outgoing { to, mut packet }) = run(&mut self.queries, &mut cx) {
            packet.resize(message::padded_len(packet.len(), self.mtu), 0);
            self.with_peer(now, to, |peer, cx| peer.send_query(cx, &packet));
        }
    }
}
