//! Tracks new connections to the gossip port, to detect a host firewall that drops overlay traffic.
//!
//! A SYN always gets a response: SYN-ACK, or RST if no process listens. Behind a default-deny
//! firewall, there is no response. UDP gossip cannot reveal such a firewall, because a stateful
//! firewall lets flows pass that it already knows.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use crate::net::ip::{Headers, ICMP, ICMPV6, TCP};
use crate::net::tcp::{ACK, RST, SYN};

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long lost SYNs are remembered. Alertmanager connects to a member once a minute.
pub(super) const LOSS_TTL: Duration = Duration::from_secs(150);
/// Lost SYNs that indicate a firewall. A single one may be lost for another reason.
const LOSS_THRESHOLD: u32 = 3;

/// ICMP's "destination unreachable", and its code for "fragmentation needed", which no firewall
/// sends.
const UNREACHABLE: u8 = 3;
const FRAGMENTATION_NEEDED: u8 = 4;
/// The same type in ICMPv6, where "packet too big" is another type.
const UNREACHABLE_V6: u8 = 1;

/// A step of the TCP handshake with a gossip port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::tunnel) enum TcpHandshakeStep {
    /// A SYN to this address.
    Syn(IpAddr),
    /// A SYN-ACK or a RST.
    Response,
    /// An ICMP error by which the sender's firewall rejects a SYN.
    Rejection,
}

impl TcpHandshakeStep {
    /// Classifies a packet. Returns `None` if it is not part of a TCP handshake with `port`.
    pub(in crate::tunnel) fn of(headers: &Headers, packet: &[u8], port: u16) -> Option<Self> {
        let byte = |at| packet.get(headers.transport + at).copied();
        match (headers.protocol, headers.ports) {
            (TCP, Some((source, destination))) if source == port || destination == port => {
                match byte(13)? & (SYN | RST | ACK) {
                    SYN if destination == port => Some(Self::Syn(headers.destination)),
                    flags if source == port && (flags == SYN | ACK || flags & RST != 0) => {
                        Some(Self::Response)
                    }
                    _ => None,
                }
            }
            (ICMP, _) if byte(0)? == UNREACHABLE && byte(1)? != FRAGMENTATION_NEEDED => {
                Self::rejection(headers, packet, port)
            }
            (ICMPV6, _) if byte(0)? == UNREACHABLE_V6 => Self::rejection(headers, packet, port),
            _ => None,
        }
    }

    /// Returns `Rejection` if an ICMP error quotes a SYN, and comes from that SYN's destination.
    fn rejection(error: &Headers, packet: &[u8], port: u16) -> Option<Self> {
        let quoted = packet.get(error.transport + 8..error.length)?;
        let step = Self::of(&Headers::of(quoted)?, quoted, port)?;
        (step == Self::Syn(error.source)).then_some(Self::Rejection)
    }
}

/// The unanswered SYNs between this host and a peer.
#[derive(Debug, Default)]
pub(super) struct SynTracker {
    incoming: UnansweredSyns,
    outgoing: UnansweredSyns,
    last_outgoing: Vec<u8>,
}

impl SynTracker {
    /// Handles a packet of the peer.
    pub(super) fn received(&mut self, now: Instant, step: TcpHandshakeStep) {
        track(now, now, step, &mut self.incoming, &mut self.outgoing);
    }

    /// Handles a packet to the peer, which was last heard at `last_heard`.
    pub(super) fn sent(
        &mut self,
        now: Instant,
        last_heard: Instant,
        step: TcpHandshakeStep,
        packet: &[u8],
    ) {
        if matches!(step, TcpHandshakeStep::Syn(_)) {
            self.last_outgoing = packet.to_vec();
        }
        track(now, last_heard, step, &mut self.outgoing, &mut self.incoming);
    }

    pub(super) fn reset(&mut self) {
        (self.incoming, self.outgoing) = Default::default();
    }

    pub(super) fn reset_incoming(&mut self) {
        self.incoming = UnansweredSyns::default();
    }

    pub(super) fn reset_outgoing(&mut self) {
        self.outgoing = UnansweredSyns::default();
    }

    /// Returns true if this host does not respond to the peer's SYNs.
    pub(super) fn are_incoming_lost(&self, now: Instant) -> bool {
        self.incoming.are_lost(now, now)
    }

    /// Returns true if the peer does not respond to our SYNs, although the peer was heard after we
    /// sent them.
    pub(super) fn are_outgoing_lost(&self, now: Instant, last_heard: Instant) -> bool {
        self.outgoing.are_lost(now, last_heard)
    }

    /// Returns the last SYN to the peer.
    pub(super) fn last_outgoing(&self) -> &[u8] {
        &self.last_outgoing
    }
}

/// Records a handshake step that one of the two hosts has sent.
///
/// `sender_syns` tracks the SYNs of that host, and `receiver_syns` the SYNs that were sent to it.
fn track(
    now: Instant,
    last_heard: Instant,
    step: TcpHandshakeStep,
    sender_syns: &mut UnansweredSyns,
    receiver_syns: &mut UnansweredSyns,
) {
    match step {
        TcpHandshakeStep::Syn(_) => sender_syns.add(now, last_heard),
        TcpHandshakeStep::Response => *receiver_syns = UnansweredSyns::default(),
        // One explicit rejection proves a firewall, so skip to the threshold.
        TcpHandshakeStep::Rejection => {
            *receiver_syns = UnansweredSyns { lost: LOSS_THRESHOLD, last: Some(now) }
        }
    }
}

/// The SYNs in one direction since the last response.
#[derive(Debug, Default)]
struct UnansweredSyns {
    /// Lost SYNs before the last one.
    lost: u32,
    last: Option<Instant>,
}

impl UnansweredSyns {
    /// Adds a SYN. `last_heard` is the last time at which the tunnel was known to work.
    fn add(&mut self, now: Instant, last_heard: Instant) {
        match self.last {
            Some(last) if now < last + RESPONSE_TIMEOUT => return,
            Some(last) if now >= last + LOSS_TTL => self.lost = 0,
            _ => self.lost += u32::from(self.is_last_lost(now, last_heard)),
        }
        self.last = Some(now);
    }

    fn is_last_lost(&self, now: Instant, last_heard: Instant) -> bool {
        self.last.is_some_and(|last| now >= last + RESPONSE_TIMEOUT && last_heard > last)
    }

    fn are_lost(&self, now: Instant, last_heard: Instant) -> bool {
        let is_recent = self.last.is_some_and(|last| now < last + LOSS_TTL);
        is_recent && self.lost + u32::from(self.is_last_lost(now, last_heard)) >= LOSS_THRESHOLD
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PORT: u16 = 9094;

    /// Returns a packet from 10.99.0.1 to 10.99.0.2 with this payload.
    fn ipv4(protocol: u8, payload: &[u8]) -> Vec<u8> {
        let mut packet = vec![0; 20];
        (packet[0], packet[3], packet[9]) = (0x45, 20 + payload.len() as u8, protocol);
        packet[12..].copy_from_slice(&[10, 99, 0, 1, 10, 99, 0, 2]);
        [packet, payload.to_vec()].concat()
    }

    /// The same from fd99::1 to fd99::2.
    fn ipv6(protocol: u8, payload: &[u8]) -> Vec<u8> {
        let mut packet = vec![0; 40];
        (packet[0], packet[5], packet[6]) = (0x60, payload.len() as u8, protocol);
        (packet[8], packet[9], packet[23]) = (0xfd, 0x99, 1);
        (packet[24], packet[25], packet[39]) = (0xfd, 0x99, 2);
        [packet, payload.to_vec()].concat()
    }

    fn tcp(source: u16, destination: u16, flags: u8) -> Vec<u8> {
        let mut header = [source.to_be_bytes(), destination.to_be_bytes()].concat();
        header.resize(20, 0);
        header[13] = flags;
        header
    }

    fn step(packet: &[u8]) -> Option<TcpHandshakeStep> {
        TcpHandshakeStep::of(&Headers::of(packet).unwrap(), packet, PORT)
    }

    #[test]
    fn steps_of_a_connection_to_the_gossip_port_are_recognised() {
        let request = Some(TcpHandshakeStep::Syn("10.99.0.2".parse().unwrap()));
        for (source, destination, flags, expected) in [
            (40000, PORT, SYN, request),
            (40000, PORT, ACK, None),
            (40000, PORT, RST, None),
            (40000, 9093, SYN, None),
            (PORT, 40000, SYN | ACK, Some(TcpHandshakeStep::Response)),
            (PORT, 40000, RST | ACK, Some(TcpHandshakeStep::Response)),
            (PORT, 40000, ACK, None),
            (9093, 40000, SYN | ACK, None),
        ] {
            let packet = ipv4(TCP, &tcp(source, destination, flags));
            assert_eq!(step(&packet), expected, "{source} {destination} {flags:#x}");
        }
    }

    #[test]
    fn rejection_quotes_a_syn_to_its_sender() {
        let quote =
            |kind, code, request: &[u8]| [&[kind, code, 0, 0, 0, 0, 0, 0], request].concat();
        let turned = |mut packet: Vec<u8>| {
            let addresses = if packet[0] == 0x45 { 12..20 } else { 8..40 };
            let half = addresses.len() / 2;
            packet[addresses].rotate_left(half);
            packet
        };
        let to = |port| tcp(40000, port, SYN);
        // "Host prohibited" of firewalld, "port unreachable" of a plain REJECT, and "reject route".
        for (kind, code, port, expected) in [
            (UNREACHABLE, 10, PORT, Some(TcpHandshakeStep::Rejection)),
            (UNREACHABLE, 3, PORT, Some(TcpHandshakeStep::Rejection)),
            (UNREACHABLE, FRAGMENTATION_NEEDED, PORT, None),
            (UNREACHABLE, 10, 9093, None),
            (8, 0, PORT, None),
        ] {
            let error = ipv4(ICMP, &quote(kind, code, &turned(ipv4(TCP, &to(port)))));
            assert_eq!(step(&error), expected, "{kind} {code} {port}");
        }
        let request = turned(ipv6(TCP, &to(PORT)));
        let error = ipv6(ICMPV6, &quote(UNREACHABLE_V6, 1, &request));
        assert_eq!(step(&error), Some(TcpHandshakeStep::Rejection));
        // Not from the machine itself, but from a router behind it.
        let error = ipv4(ICMP, &quote(UNREACHABLE, 1, &ipv4(TCP, &to(PORT))));
        assert_eq!(step(&error), None);
        assert_eq!(step(&ipv4(ICMP, &quote(UNREACHABLE, 10, &[0x45]))), None);
    }
}
