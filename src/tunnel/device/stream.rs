//! TCP connections with peers. way.rs decides which datagrams take them.

use std::time::Instant;

use super::Device;
use crate::net::datagram::{Endpoint, Stream};
use crate::tunnel::keys::PublicKey;
use crate::tunnel::message::Message;
use crate::tunnel::peer::Peer;

impl Device {
    /// Starts a handshake with a peer on a connection that this machine has opened.
    pub fn call_on(&mut self, now: Instant, key: &PublicKey, stream: Endpoint) {
        if let Some(id) = self.by_key.get(key).copied() {
            self.with_peer(now, id, |peer, cx| peer.start_on(cx, stream));
        }
    }

    /// Answers the first datagram on a connection that another machine has opened. Returns the peer, or `None` if it is not
    /// an authentic handshake initiation: close the connection then.
    pub fn answer_on(
        &mut self,
        now: Instant,
        stream: Endpoint,
        datagram: &[u8],
    ) -> Option<PublicKey> {
        if Message::parse(datagram) != Some(Message::Initiation) {
            return None;
        }
        let answered = self.receive_initiation(now, stream, datagram);
        answered.inspect_err(|reason| self.drops.count(*reason)).ok().flatten()
    }

    /// Returns true if a connection with the peer carries datagrams, or could.
    pub fn has_stream(&self, key: &PublicKey) -> bool {
        let id = self.by_key.get(key);
        id.and_then(|id| self.peers.get(id)).is_some_and(|peer| peer.way.has_stream())
    }

    /// Handles the end of a connection.
    pub fn close_stream(&mut self, stream: Stream) {
        self.peers.values_mut().filter(|peer| peer.way.has(stream)).for_each(|it| it.way.close());
    }

    /// Handles a report whether our datagrams arrive by UDP. Only the peer of the connection can send it, and whoever is in
    /// between. That one could stop all datagrams as well.
    pub(super) fn receive_report(&mut self, now: Instant, stream: Stream, arrives: bool) {
        let is_its = |peer: &Peer| peer.way.has(stream);
        let found = self.peers.iter().find(|(_, peer)| is_its(peer)).map(|(id, _)| *id);
        if let Some(id) = found {
            self.with_peer(now, id, |peer, cx| peer.receive_report(cx, arrives));
        }
    }
}
