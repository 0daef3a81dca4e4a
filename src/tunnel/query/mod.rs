//! Queries between peers: which requests are answered, forwarded or ignored. `message.rs` has the
//! wire format.
//!
//! A request gets at most one response, which is no longer than the request. A forwarded request is
//! no longer than the original. So nobody can use this host as an amplifier.

mod message;

use std::collections::VecDeque;
use std::net::IpAddr;
use std::time::{Duration, Instant};

pub(super) use self::message::{Message, is_message};
use super::allowed_ips::AllowedIps;
use super::keys::PublicKey;
use super::peer_table::PeerTable;
use super::{Event, PeerId};
use crate::net::ip::Headers;

/// How long a request is remembered. Within this time, we forward only one request from a given
/// peer to a given host.
const REQUEST_TTL: Duration = Duration::from_secs(1);
/// Maximum number of requests that are accepted from one peer within [`REQUEST_TTL`].
const MAX_REQUESTS: usize = 16;

/// The parts of the device that queries use.
pub(super) struct Context<'a> {
    pub(super) now: Instant,
    pub(super) mtu: usize,
    pub(super) own_addresses: &'a [IpAddr],
    pub(super) peers: &'a PeerTable,
    pub(super) allowed_ips: &'a AllowedIps,
    pub(super) events: &'a mut VecDeque<Event>,
    pub(super) rng: &'a mut fastrand::Rng,
}

/// A message, with the peer that has sent it and the headers of its packet.
#[derive(Clone, Copy)]
pub(super) struct Incoming<'a> {
    pub(super) from: PeerId,
    pub(super) headers: &'a Headers,
    pub(super) message: &'a Message<'a>,
}

/// An unpadded packet for the device to send.
pub(super) struct Outgoing {
    pub(super) to: PeerId,
    pub(super) packet: Vec<u8>,
}

/// The requests of the last second.
#[derive(Debug, Default)]
pub(super) struct Queries {
    sent: Vec<SentRequest>,
    received: Vec<ReceivedRequest>,
}

#[derive(Debug)]
struct SentRequest {
    at: Instant,
    to: PeerId,
    number: u64,
    length: usize,
    /// The host to which the peer should forward the request; `None` if it is for the peer itself.
    about: Option<PublicKey>,
    /// The received request that we are forwarding; `None` if this host made the request itself.
    original: Option<ReceivedRequest>,
    is_answered: bool,
}

#[derive(Clone, Copy, Debug)]
struct ReceivedRequest {
    at: Instant,
    from: PeerId,
    number: u64,
    source: IpAddr,
    destination: IpAddr,
    length: usize,
    is_answered: bool,
}

impl Queries {
    /// Builds a request to a peer, or through that peer to the host `about`.
    ///
    /// The request is padded, so that its response may have a payload of `max_len` bytes.
    pub(super) fn request(
        &mut self,
        cx: &mut Context<'_>,
        to: PeerId,
        about: Option<&PublicKey>,
        payload: &[u8],
        max_len: usize,
    ) -> Option<Outgoing> {
        self.send(cx, to, about.copied(), payload, max_len.max(payload.len()), None)
    }

    /// Builds the response to a peer's request. Returns `None` if the request is unknown or already
    /// answered.
    pub(super) fn respond(&mut self, to: PeerId, number: u64, payload: &[u8]) -> Option<Outgoing> {
        let mut received = self.received.iter_mut();
        let request = received.find(|request| {
            request.from == to && request.number == number && !request.is_answered
        })?;
        request.is_answered = true;
        request.response(payload)
    }

    /// Handles a message of a peer. If the message is for another host, returns the packet that
    /// forwards it.
    pub(super) fn receive(
        &mut self,
        cx: &mut Context<'_>,
        packet: Incoming<'_>,
    ) -> Option<Outgoing> {
        if packet.message.is_response {
            self.receive_response(cx, packet)
        } else {
            self.receive_request(cx, packet)
        }
    }

    fn receive_request(&mut self, cx: &mut Context<'_>, packet: Incoming<'_>) -> Option<Outgoing> {
        let Incoming { from: id, headers, message } = packet;
        self.received.retain(|request| cx.now < request.at + REQUEST_TTL);
        if self.received.iter().filter(|request| request.from == id).count() >= MAX_REQUESTS {
            return None;
        }

        let must_forward = message.about != 0;
        let request = ReceivedRequest {
            at: cx.now,
            from: id,
            number: message.number,
            source: headers.source,
            destination: headers.destination,
            length: headers.length,
            // Mark a request that we forward as answered, so that `respond` ignores it. Only the
            // target host may respond.
            is_answered: must_forward,
        };
        self.received.push(request);

        let max_len = message::max_payload_len(headers.source, headers.length);
        if must_forward {
            let mut others = cx.peers.keys().filter(|(_, other)| *other != id);
            let (_, to) = others.find(|(key, _)| message::key_prefix(key) == message.about)?;
            return self.send(cx, to, None, message.payload, max_len, Some(request));
        }
        cx.events.push_back(Event::Request {
            from: cx.peers.get(id)?.public_key(),
            number: message.number,
            max_len,
            payload: message.payload.to_vec(),
        });
        None
    }

    fn receive_response(&mut self, cx: &mut Context<'_>, packet: Incoming<'_>) -> Option<Outgoing> {
        let Incoming { from: id, headers, message } = packet;
        let request = self.sent.iter_mut().find(|request| {
            request.to == id
                && request.number == message.number
                && !request.is_answered
                && cx.now < request.at + REQUEST_TTL
                && headers.length <= request.length
        })?;
        request.is_answered = true;
        if let Some(original) = request.original {
            return original.response(message.payload);
        }
        let from = cx.peers.get(id)?.public_key();
        let about = request.about;
        cx.events.push_back(Event::Response { from, about, payload: message.payload.to_vec() });
        None
    }

    fn send(
        &mut self,
        cx: &mut Context<'_>,
        to: PeerId,
        about: Option<PublicKey>,
        payload: &[u8],
        max_len: usize,
        original: Option<ReceivedRequest>,
    ) -> Option<Outgoing> {
        self.sent.retain(|request| cx.now < request.at + REQUEST_TTL);
        let (source, destination) = overlay_addresses(cx, to)?;

        let requester = original.map(|request| request.from);
        let is_duplicate = |sent: &SentRequest| {
            sent.to == to && sent.original.map(|request| request.from) == requester
        };
        if requester.is_some() && self.sent.iter().any(is_duplicate) {
            return None;
        }

        let limit = original.map_or(cx.mtu, |request| request.length);
        let length = message::packet_len(destination, max_len).min(limit);
        let at = cx.now;
        let number = cx.rng.u64(..);
        let prefix = about.as_ref().map_or(0, message::key_prefix);
        let message = Message { is_response: false, number, about: prefix, payload };
        let packet = message.to_packet(source, destination, length)?;

        self.sent.push(SentRequest { at, to, number, length, about, original, is_answered: false });
        Some(Outgoing { to, packet })
    }
}

impl ReceivedRequest {
    /// Returns the response, unless it would be longer than this request.
    fn response(&self, payload: &[u8]) -> Option<Outgoing> {
        let length = message::packet_len(self.source, payload.len());
        let message = Message { is_response: true, number: self.number, about: 0, payload };
        let packet = message.to_packet(self.destination, self.source, length)?;
        (length <= self.length).then_some(Outgoing { to: self.from, packet })
    }
}

/// Returns overlay addresses of this host and of a peer in the same family.
fn overlay_addresses(cx: &Context<'_>, peer: PeerId) -> Option<(IpAddr, IpAddr)> {
    cx.allowed_ips.of(peer).iter().find_map(|prefix| {
        let theirs = prefix.addr();
        let own = cx.own_addresses.iter().find(|own| own.is_ipv4() == theirs.is_ipv4())?;
        Some((*own, theirs))
    })
}
