//! New connections to the gossip port, which tell of a host firewall that drops what the overlay carries.
//!
//! The first packet of a TCP connection (SYN) always gets an answer: SYN-ACK, or RST if no program listens. A firewall
//! that denies by default lets nothing back. UDP gossip cannot tell that, because a firewall remembers earlier flows. A
//! firewall for what leaves drops packets before they reach the tunnel: a datagram of our own tests that way.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use super::ingress::{GossipPort, WayIn};
use crate::net::ip::{Headers, TCP};
use crate::net::tcp::{ACK, RST, SYN};
use crate::tunnel::health::Trouble;

/// Time for an answer.
const PATIENCE: Duration = Duration::from_secs(1);
/// The time after which lost requests are forgotten. Alertmanager connects to a member once a minute.
const MEMORY: Duration = Duration::from_secs(150);

/// A single packet may be lost for another reason.
const ENOUGH: u32 = 3;

const ICMP: u8 = 1;
const ICMPV6: u8 = 58;
/// ICMP's "destination unreachable", and its code for "fragmentation needed", which no firewall sends.
const UNREACHABLE: u8 = 3;
const TOO_LARGE: u8 = 4;
/// The same type in ICMPv6, where "too large" is another type.
const UNREACHABLE_V6: u8 = 1;

/// A packet that begins a connection to the gossip port, or answers one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Its sender wants to connect to this address.
    Request(IpAddr),
    /// Its sender answers a request.
    Answer,
    /// A firewall of its sender rejects a request.
    Rejection,
}

impl Step {
    /// Returns the step that a packet is, if it is one.
    pub(crate) fn of(headers: &Headers, packet: &[u8], port: u16) -> Option<Self> {
        let byte = |at| packet.get(headers.transport + at).copied();
        match (headers.protocol, headers.ports) {
            (TCP, Some((source, destination))) if source == port || destination == port => {
                match byte(13)? & (SYN | RST | ACK) {
                    SYN if destination == port => Some(Self::Request(headers.destination)),
                    flags if source == port && (flags == SYN | ACK || flags & RST != 0) => {
                        Some(Self::Answer)
                    }
                    _ => None,
                }
            }
            (ICMP, _) if byte(0)? == UNREACHABLE && byte(1)? != TOO_LARGE => {
                Self::rejection(headers, packet, port)
            }
            (ICMPV6, _) if byte(0)? == UNREACHABLE_V6 => Self::rejection(headers, packet, port),
            _ => None,
        }
    }

    /// Returns a rejection if an ICMP error quotes a request to its own sender.
    fn rejection(error: &Headers, packet: &[u8], port: u16) -> Option<Self> {
        let quoted = packet.get(error.transport + 8..error.length)?;
        let request = Self::of(&Headers::of(quoted)?, quoted, port)?;
        (request == Self::Request(error.source)).then_some(Self::Rejection)
    }
}

/// The requests in one direction since the last answer.
#[derive(Debug, Default)]
struct Requests {
    /// Requests without an answer, before the last one.
    lost: u32,
    last: Option<Instant>,
}

impl Requests {
    /// Handles a request. `heard` is the last sign that the tunnel works.
    fn requested(&mut self, now: Instant, heard: Instant) {
        match self.last {
            Some(last) if now < last + PATIENCE => return,
            Some(last) if now >= last + MEMORY => self.lost = 0,
            _ => self.lost += u32::from(self.is_last_lost(now, heard)),
        }
        self.last = Some(now);
    }

    fn is_last_lost(&self, now: Instant, heard: Instant) -> bool {
        self.last.is_some_and(|last| now >= last + PATIENCE && heard > last)
    }

    /// Returns true if enough requests got no answer.
    fn are_lost(&self, now: Instant, heard: Instant) -> bool {
        let is_recent = self.last.is_some_and(|last| now < last + MEMORY);
        is_recent && self.lost + u32::from(self.is_last_lost(now, heard)) >= ENOUGH
    }
}

/// The new connections between this machine and a peer.
#[derive(Debug, Default)]
pub(crate) struct Connections {
    from_peer: Requests,
    to_peer: Requests,
    /// The last request to the peer.
    request: Vec<u8>,
    /// Tests of the way into the tunnel in a row that have not arrived, with the present one.
    lost_tests: u32,
    /// Tests of the way out of the tunnel.
    pub(crate) way_in: WayIn,
    is_ignored: bool,
}

impl Connections {
    /// Handles a packet of the peer.
    pub(crate) fn received(&mut self, now: Instant, step: Step) {
        handle(now, now, step, &mut self.from_peer, &mut self.to_peer);
    }

    /// Handles a packet to the peer, which was last heard at the time `heard`.
    pub(crate) fn sent(&mut self, now: Instant, heard: Instant, step: Step, packet: &[u8]) {
        if matches!(step, Step::Request(_)) {
            self.request = packet.to_vec();
        }
        handle(now, heard, step, &mut self.to_peer, &mut self.from_peer);
    }

    /// Returns a request that the peer's firewall has dropped. Repeated, it shows soon that the firewall is open: usually,
    /// Alertmanager connects only once a minute.
    pub(crate) fn lost_request(&self, now: Instant, heard: Instant) -> Option<Vec<u8>> {
        self.to_peer.are_lost(now, heard).then(|| self.request.clone())
    }

    /// Forgets the requests, because the tunnel itself did not work.
    pub(crate) fn forget(&mut self) {
        (self.from_peer, self.to_peer) = Default::default();
    }

    /// Ignores lost packets from now on, because there is no gossip with this peer.
    pub(crate) fn ignore(&mut self) {
        self.is_ignored = true;
    }

    pub(crate) fn test_begins(&mut self) {
        self.lost_tests = self.lost_tests.saturating_add(1);
    }

    /// Handles a test that has arrived, or one that could not be sent for another reason than a firewall.
    pub(crate) fn test_ends(&mut self) {
        self.lost_tests = 0;
    }

    /// Handles the answer to a test of the way out of the tunnel.
    pub(crate) fn way_in_answered(&mut self, found: GossipPort) {
        if self.way_in.answered(found) {
            // The firewall is open at last.
            self.from_peer = Requests::default();
        }
    }

    /// Forgets what was lost on the way out of the tunnel, for another reason than a firewall.
    pub(crate) fn cannot_answer(&mut self) {
        self.way_in.forget();
        self.from_peer = Requests::default();
    }

    /// Returns the firewall that drops packets, if there is one.
    pub(crate) fn trouble(&self, now: Instant, heard: Instant) -> Option<Trouble> {
        if self.is_ignored {
            None
        } else if self.lost_tests >= ENOUGH {
            // It can drop our answers as well.
            Some(Trouble::FirewallOut)
        } else if self.from_peer.are_lost(now, now) || self.gossip_port() == GossipPort::Dropped {
            Some(Trouble::FirewallIn)
        } else if self.to_peer.are_lost(now, heard) {
            Some(Trouble::FirewallThere)
        } else {
            None
        }
    }

    /// Returns what connections from the tunnel meet here. A firewall for what leaves can drop the answers, which the other
    /// test finds out.
    pub(crate) fn gossip_port(&self) -> GossipPort {
        match self.way_in.found {
            GossipPort::Dropped if self.lost_tests > 0 => GossipPort::Unknown,
            found => found,
        }
    }
}

/// Handles a step of one machine. `own` are its requests, and `others` those that it can answer.
fn handle(now: Instant, heard: Instant, step: Step, own: &mut Requests, others: &mut Requests) {
    match step {
        Step::Request(_) => own.requested(now, heard),
        Step::Answer => *others = Requests::default(),
        // This takes no further proof, and no time.
        Step::Rejection => *others = Requests { lost: ENOUGH, last: Some(now) },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PORT: u16 = 9094;
    const SECOND: Duration = Duration::from_secs(1);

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

    fn step(packet: &[u8]) -> Option<Step> {
        Step::of(&Headers::of(packet).unwrap(), packet, PORT)
    }

    #[test]
    fn steps_of_a_connection_to_the_gossip_port_are_recognised() {
        let request = Some(Step::Request("10.99.0.2".parse().unwrap()));
        for (source, destination, flags, expected) in [
            (40000, PORT, SYN, request),
            (40000, PORT, ACK, None),
            (40000, PORT, RST, None),
            (40000, 9093, SYN, None),
            (PORT, 40000, SYN | ACK, Some(Step::Answer)),
            (PORT, 40000, RST | ACK, Some(Step::Answer)),
            (PORT, 40000, ACK, None),
            (9093, 40000, SYN | ACK, None),
        ] {
            let packet = ipv4(TCP, &tcp(source, destination, flags));
            assert_eq!(step(&packet), expected, "{source} {destination} {flags:#x}");
        }
    }

    #[test]
    fn rejection_quotes_a_request_to_its_sender() {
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
            (UNREACHABLE, 10, PORT, Some(Step::Rejection)),
            (UNREACHABLE, 3, PORT, Some(Step::Rejection)),
            (UNREACHABLE, TOO_LARGE, PORT, None),
            (UNREACHABLE, 10, 9093, None),
            (8, 0, PORT, None),
        ] {
            let error = ipv4(ICMP, &quote(kind, code, &turned(ipv4(TCP, &to(port)))));
            assert_eq!(step(&error), expected, "{kind} {code} {port}");
        }
        let request = turned(ipv6(TCP, &to(PORT)));
        let error = ipv6(ICMPV6, &quote(UNREACHABLE_V6, 1, &request));
        assert_eq!(step(&error), Some(Step::Rejection));
        // Not from the machine itself, but from a router behind it.
        let error = ipv4(ICMP, &quote(UNREACHABLE, 1, &ipv4(TCP, &to(PORT))));
        assert_eq!(step(&error), None);
        assert_eq!(step(&ipv4(ICMP, &quote(UNREACHABLE, 10, &[0x45]))), None);
    }

    #[expect(clippy::disallowed_methods, reason = "a test owns the clock")]
    #[test]
    fn three_lost_requests_are_a_firewall_until_one_is_answered() {
        let request = Step::Request("10.99.0.2".parse().unwrap());
        let start = Instant::now();
        let at = |second: u32| start + SECOND * second;
        for (is_ours, expected) in [(true, Trouble::FirewallThere), (false, Trouble::FirewallIn)] {
            let mut connections = Connections::default();
            let handle = |connections: &mut Connections, now, step, from_us| match from_us {
                true => connections.sent(now, now, step, &[]),
                false => connections.received(now, step),
            };
            let trouble = |connections: &Connections, now| connections.trouble(now, now);
            // Many connections at a time count as one, because the same answer is late.
            for second in [0, 1, 3] {
                assert_eq!(trouble(&connections, at(second)), None);
                (0..9).for_each(|_| handle(&mut connections, at(second), request, is_ours));
            }
            assert_eq!(trouble(&connections, at(3)), None, "too early");
            assert_eq!(trouble(&connections, at(4)), Some(expected));
            handle(&mut connections, at(63), request, is_ours);
            assert_eq!(trouble(&connections, at(63)), Some(expected), "still lost");
            assert_eq!(trouble(&connections, at(63) + MEMORY), None, "forgotten");
            handle(&mut connections, at(64), Step::Answer, is_ours);
            assert_eq!(trouble(&connections, at(65)), Some(expected), "wrong side");
            handle(&mut connections, at(64), Step::Answer, !is_ours);
            assert_eq!(trouble(&connections, at(65)), None);
            handle(&mut connections, at(70), Step::Rejection, !is_ours);
            assert_eq!(trouble(&connections, at(70)), Some(expected));
            connections.ignore();
            assert_eq!(trouble(&connections, at(70)), None);
        }
    }

    #[expect(clippy::disallowed_methods, reason = "a test owns the clock")]
    #[test]
    fn requests_to_a_silent_peer_are_no_sign_of_a_firewall() {
        let request = Step::Request("10.99.0.2".parse().unwrap());
        let (heard, mut connections) = (Instant::now(), Connections::default());
        for second in [1, 2, 4, 8, 16] {
            connections.sent(heard + SECOND * second, heard, request, &[]);
            assert_eq!(connections.trouble(heard + SECOND * (second + 1), heard), None);
        }
    }
}
