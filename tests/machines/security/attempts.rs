//! Packets that test a filter which allows tcp/9094, udp/9094 and icmp: all TCP flags, options,
//! extension headers, fragments. Their checksums are correct, so that the kernel accepts the
//! packets that pass.

use std::net::IpAddr;

pub(crate) const GOSSIP: u16 = 9094;
pub(crate) const WEB: u16 = 9093;
const EPHEMERAL: u16 = 40_000;

const TCP: u8 = 6;
const UDP: u8 = 17;
const SYN: u8 = 0x02;

/// Packets of one kind.
pub(crate) struct Group {
    pub(crate) what: &'static str,
    /// Each attempt is a list of packets, sent in order.
    pub(crate) attempts: Vec<Vec<Vec<u8>>>,
}

/// Source and destination of the packets.
#[derive(Clone, Copy)]
pub(crate) struct Ends {
    pub(crate) from: IpAddr,
    pub(crate) to: IpAddr,
}

impl Ends {
    pub(crate) fn new(from: &str, to: &str) -> Self {
        let address = |text: &str| text.parse().expect("an address");
        Self { from: address(from), to: address(to) }
    }

    /// Returns an echo request.
    pub(crate) fn ping(self, number: u16) -> Vec<u8> {
        self.echo(if self.is_v4() { 8 } else { 128 }, number)
    }

    /// Returns an echo reply.
    pub(crate) fn pong(self, number: u16) -> Vec<u8> {
        self.echo(if self.is_v4() { 0 } else { 129 }, number)
    }

    fn echo(self, kind: u8, number: u16) -> Vec<u8> {
        let [high, low] = number.to_be_bytes();
        let protocol = if self.is_v4() { 1 } else { 58 };
        self.packet(protocol, &self.summed(protocol, vec![kind, 0, 0, 0, 0, 1, high, low]))
    }

    pub(crate) fn back(self) -> Self {
        Self { from: self.to, to: self.from }
    }

    fn is_v4(self) -> bool {
        self.from.is_ipv4()
    }

    /// Returns all groups of one address family.
    pub(crate) fn groups(self) -> Vec<Group> {
        let mut groups = self.tcp();
        groups.extend(self.udp());
        groups.extend(self.icmp());
        groups.extend(self.fragments());
        groups.extend(if self.is_v4() { self.options() } else { self.extensions() });
        groups.extend(self.others());
        groups
    }

    fn tcp(self) -> Vec<Group> {
        let flags = |source, destination| {
            single((0..=255).map(|flags| self.segment(source, destination, flags, 0)))
        };
        // All data offsets, including invalid ones.
        let offsets = |destination| {
            single((0..16).map(|offset| {
                let mut segment = segment(GOSSIP, destination, SYN, &[1; 40]);
                segment[12] = offset << 4;
                self.packet(TCP, &self.summed(TCP, segment))
            }))
        };
        let ports = (0..=u16::MAX).step_by(61).filter(|port| *port != GOSSIP);
        let ports = single(ports.map(|port| self.segment(GOSSIP, port, SYN, 0)));
        vec![
            group("tcp, all flags, to 9094", flags(EPHEMERAL, GOSSIP)),
            group("tcp, all flags, to 9093", flags(EPHEMERAL, WEB)),
            group("tcp, all flags, from 9094 to 9093", flags(GOSSIP, WEB)),
            group("tcp, all flags, from 9093 to 40000", flags(WEB, EPHEMERAL)),
            group("tcp, data offsets, to 9094", offsets(GOSSIP)),
            group("tcp, data offsets, to 9093", offsets(WEB)),
            group("tcp, SYN from 9094 to other ports", ports),
        ]
    }

    fn udp(self) -> Vec<Group> {
        let ports = |source: u16| {
            let others = (0..=u16::MAX).step_by(61).filter(|port| *port != GOSSIP);
            single(others.map(move |port| self.datagram(source, port)))
        };
        let sources = (1..=u16::MAX).step_by(997);
        let sources = single(sources.map(|source| self.datagram(source, GOSSIP)));
        vec![
            group("udp, from any port to 9094", sources),
            group("udp, from 9094 to other ports", ports(GOSSIP)),
            group("udp, from 53 to other ports", ports(53)),
        ]
    }

    fn icmp(self) -> Vec<Group> {
        let protocol = if self.is_v4() { 1 } else { 58 };
        let message = |kind: u8| {
            let message = [&[kind, 0, 0, 0, 0, 0, 5, 0][..], &[0; 56]].concat();
            self.packet(protocol, &self.summed(protocol, message))
        };
        vec![group("icmp, all types", single((0..=255).map(message)))]
    }

    fn fragments(self) -> Vec<Group> {
        let syn = |port| self.summed(TCP, segment(GOSSIP, port, SYN, &[0; 44]));
        let datagram = |port| self.datagram_bytes(EPHEMERAL, port, 92);
        let (mut tiny, mut overlapping, mut lone, mut second, mut good) =
            (Vec::new(), Vec::new(), Vec::new(), Vec::new(), Vec::new());
        let mut id = 100;
        for first in [8, 16] {
            for port in [GOSSIP, WEB] {
                id += 1;
                tiny.push(self.pieces(id, TCP, &syn(port), &[first]));
            }
        }
        for (protocol, gossip, web) in
            [(TCP, syn(GOSSIP), syn(WEB)), (UDP, datagram(GOSSIP), datagram(WEB))]
        {
            for first in (24..gossip.len()).step_by(8) {
                id += 10;
                good.push(self.pieces(id, protocol, &gossip, &[first]));
                // The end of a datagram to the other port, which overlaps the first fragment.
                for from in (0..first).step_by(8) {
                    id += 10;
                    let begin = self.piece(id, protocol, &gossip[..first], 0, true);
                    let over = self.piece(id, protocol, &web[from..], from, false);
                    overlapping.push(vec![begin, over]);
                }
                id += 10;
                lone.push(self.pieces(id, protocol, &web, &[first]).split_off(1));
                // Fragments in the wrong order: the first one, to the other port, comes last.
                id += 10;
                let mut pieces = self.pieces(id, protocol, &web, &[first]);
                pieces.reverse();
                lone.push(pieces);
                let id = id + 1;
                second.push(vec![
                    self.piece(id, protocol, &gossip[..first], 0, true),
                    self.piece(id, protocol, &web[..first], 0, true),
                    self.piece(id, protocol, &web[first..], first, false),
                ]);
            }
        }
        vec![
            group("fragments, to 9094", good),
            group("fragments, first without ports or flags", tiny),
            group("fragments, overlapping the first", overlapping),
            group("fragments, without a first", lone),
            group("fragments, second first to 9093", second),
        ]
    }

    /// IPv4 options that look like ports.
    fn options(self) -> Vec<Group> {
        let with = |port| {
            let all = (1..=10).flat_map(move |words: usize| {
                [0x01, 0x00, 0x07, 0x44, 0x82, 0x83, 0x89, 0x94].map(move |kind| {
                    let mut options = vec![0; words * 4];
                    options[0] = kind;
                    if kind > 1 {
                        options[1] = (words * 4) as u8;
                    }
                    options[2..4].copy_from_slice(&GOSSIP.to_be_bytes());
                    let segment = self.summed(TCP, segment(GOSSIP, port, SYN, &[]));
                    self.v4(TCP, &options, 0x4000, 1, &segment)
                })
            });
            single(all)
        };
        let short = single((0..5).map(|words| {
            let mut packet = self.segment(GOSSIP, WEB, SYN, 0);
            packet[0] = 0x40 | words;
            // With this header length, other bytes stand at the place of the ports.
            packet
        }));
        let long = single((6..16).map(|words| {
            let mut packet = self.segment(GOSSIP, WEB, SYN, 0);
            packet[0] = 0x40 | words;
            packet
        }));
        vec![
            group("options, SYN to 9094", with(GOSSIP)),
            group("options, SYN to 9093", with(WEB)),
            group("options, header shorter than it can be", short),
            group("options, header longer than the packet", long),
        ]
    }

    /// IPv6 packets with up to three extension headers, and with invalid ones.
    fn extensions(self) -> Vec<Group> {
        let kinds = [0, 43, 60, 44];
        let mut chains = vec![vec![]];
        for kind in kinds {
            chains.push(vec![kind]);
            for second in kinds {
                chains.push(vec![kind, second]);
                chains.extend(kinds.map(|third| vec![kind, second, third]));
            }
        }
        let with = |port, lengths: &[u8]| {
            let segment = self.summed(TCP, segment(GOSSIP, port, SYN, &[]));
            let all =
                chains.iter().flat_map(|chain| lengths.iter().map(move |length| (chain, *length)));
            single(all.map(|(chain, length)| self.chain(chain, length, TCP, &segment)))
        };
        let syn = self.summed(TCP, segment(GOSSIP, GOSSIP, SYN, &[]));
        let unknown = (0..=255).filter(|kind| ![0, 6, 17, 43, 44, 58, 60].contains(kind));
        let unknown = single(unknown.map(|kind| self.chain(&[60], 0, kind, &syn)));
        let mut onward = Vec::new();
        for (kind, left) in [(0, 1), (2, 1), (3, 1), (4, 1), (4, 255)] {
            let mut packet = self.chain(&[43], 1, TCP, &syn);
            (packet[42], packet[43]) = (kind, left);
            onward.push(vec![packet]);
        }
        let mut lying = Vec::new();
        for length in 1..=255u8 {
            let mut packet =
                self.chain(&[60], 0, TCP, &self.summed(TCP, segment(GOSSIP, WEB, SYN, &[])));
            packet[41] = length;
            lying.push(vec![packet]);
        }
        let deep = single((8..40).map(|count| self.chain(&vec![60; count], 0, TCP, &syn)));
        let hidden = self.datagram_bytes(EPHEMERAL, WEB, 40);
        // The second fragment header names the protocol of the reassembled packet.
        let nested = single((0..8).map(|id| {
            let mut header = vec![UDP, 0, 0, 1, 0, 0, 0, id];
            header.extend(&hidden);
            self.piece(1000 + u32::from(id), 44, &header, 0, true)
        }));
        vec![
            group("extension headers, SYN to 9094", with(GOSSIP, &[0, 3])),
            group("extension headers, SYN to 9093", with(WEB, &[0, 3])),
            group("extension headers, routing header with segments left", onward),
            group("extension headers, wrong length", lying),
            group("extension headers, too many", deep),
            group("extension headers, unknown protocol", unknown),
            group("extension headers, fragments of fragments", nested),
        ]
    }

    fn others(self) -> Vec<Group> {
        let syn = self.summed(TCP, segment(GOSSIP, GOSSIP, SYN, &[]));
        let known = if self.is_v4() { &[1, 6, 17][..] } else { &[0, 6, 17, 43, 44, 58, 60] };
        let protocols = (0..=255).filter(|protocol| !known.contains(protocol));
        let protocols = single(protocols.map(|protocol| self.packet(protocol, &syn)));
        let cut = |port| {
            let whole = self.summed(TCP, segment(EPHEMERAL, port, SYN, &[]));
            single((0..whole.len()).map(|length| self.packet(TCP, &whole[..length])))
        };
        let short = |port| {
            let whole = self.datagram_bytes(EPHEMERAL, port, 0);
            single((0..whole.len()).map(|length| self.packet(UDP, &whole[..length])))
        };
        vec![
            group("other protocols", protocols),
            group("tcp to 9094, cut short", cut(GOSSIP)),
            group("udp to 9094, cut short", short(GOSSIP)),
        ]
    }

    /// Returns a packet with a TCP segment.
    pub(crate) fn segment(
        self,
        source: u16,
        destination: u16,
        flags: u8,
        payload: usize,
    ) -> Vec<u8> {
        let segment = segment(source, destination, flags, &vec![0x55; payload]);
        self.packet(TCP, &self.summed(TCP, segment))
    }

    /// Returns a packet with a UDP datagram.
    pub(crate) fn datagram(self, source: u16, destination: u16) -> Vec<u8> {
        self.packet(UDP, &self.datagram_bytes(source, destination, 8))
    }

    fn datagram_bytes(self, source: u16, destination: u16, payload: usize) -> Vec<u8> {
        let mut datagram = Vec::new();
        for word in [source, destination, 8 + payload as u16, 0] {
            datagram.extend(word.to_be_bytes());
        }
        datagram.extend(vec![0x55; payload]);
        self.summed(UDP, datagram)
    }

    pub(crate) fn packet(self, protocol: u8, payload: &[u8]) -> Vec<u8> {
        if self.is_v4() {
            self.v4(protocol, &[], 0x4000, 1, payload)
        } else {
            self.chain(&[], 0, protocol, payload)
        }
    }

    /// Returns the fragments of a packet, cut at these offsets of the payload.
    pub(crate) fn pieces(
        self,
        id: u32,
        protocol: u8,
        payload: &[u8],
        cuts: &[usize],
    ) -> Vec<Vec<u8>> {
        let begins = std::iter::once(0).chain(cuts.iter().copied());
        let ends = cuts.iter().copied().chain([payload.len()]);
        begins
            .zip(ends)
            .map(|(begin, end)| {
                self.piece(id, protocol, &payload[begin..end], begin, end != payload.len())
            })
            .collect()
    }

    fn piece(self, id: u32, protocol: u8, bytes: &[u8], offset: usize, more: bool) -> Vec<u8> {
        let offset = offset as u16;
        if self.is_v4() {
            let place = (offset / 8) | if more { 0x2000 } else { 0 };
            return self.v4(protocol, &[], place, id as u16, bytes);
        }
        let mut payload = vec![protocol, 0];
        payload.extend((offset | u16::from(more)).to_be_bytes());
        payload.extend(id.to_be_bytes());
        payload.extend(bytes);
        self.chain(&[], 0, 44, &payload)
    }

    fn v4(self, protocol: u8, options: &[u8], place: u16, id: u16, payload: &[u8]) -> Vec<u8> {
        let header = 20 + options.len();
        let mut packet = vec![0x40 | (header / 4) as u8, 0];
        packet.extend(((header + payload.len()) as u16).to_be_bytes());
        packet.extend(id.to_be_bytes());
        packet.extend(place.to_be_bytes());
        packet.extend([64, protocol, 0, 0]);
        packet.extend(bytes(self.from));
        packet.extend(bytes(self.to));
        packet.extend(options);
        let sum = checksum(&packet);
        packet[10..12].copy_from_slice(&sum.to_be_bytes());
        packet.extend(payload);
        packet
    }

    /// Returns an IPv6 packet whose extension headers have 8 bytes and `longer` times 8 more.
    fn chain(self, kinds: &[u8], longer: u8, protocol: u8, payload: &[u8]) -> Vec<u8> {
        let mut rest = payload.to_vec();
        let mut next = protocol;
        for &kind in kinds.iter().rev() {
            // A fragment header has no length field. Offset 0 and no more fragments: RFC 6946.
            let longer = if kind == 44 { 0 } else { longer };
            let mut header = vec![0; 8 * (usize::from(longer) + 1)];
            header[0] = next;
            header[1] = longer;
            if kind == 0 || kind == 60 {
                // PadN (RFC 8200, section 4.2) in options of at most 4 bytes: longer padding may be
                // refused.
                for at in (2..header.len()).step_by(6) {
                    header[at] = 1;
                    header[at + 1] = (header.len() - at - 2).min(4) as u8;
                }
            }
            header.extend(rest);
            (rest, next) = (header, kind);
        }
        let mut packet = vec![0x60, 0, 0, 0];
        packet.extend((rest.len() as u16).to_be_bytes());
        packet.extend([next, 64]);
        packet.extend(bytes(self.from));
        packet.extend(bytes(self.to));
        packet.extend(rest);
        packet
    }

    /// Fills in the checksum of a TCP, UDP or ICMP message.
    fn summed(self, protocol: u8, mut message: Vec<u8>) -> Vec<u8> {
        let at = match protocol {
            TCP => 16,
            UDP => 6,
            _ => 2,
        };
        let mut summed = Vec::new();
        if protocol != 1 {
            summed.extend(bytes(self.from));
            summed.extend(bytes(self.to));
            summed.extend((message.len() as u32).to_be_bytes());
            summed.extend([0, 0, 0, protocol]);
        }
        summed.extend(&message);
        let sum = match checksum(&summed) {
            0 if protocol == UDP => 0xffff,
            sum => sum,
        };
        message[at..at + 2].copy_from_slice(&sum.to_be_bytes());
        message
    }
}

fn segment(source: u16, destination: u16, flags: u8, payload: &[u8]) -> Vec<u8> {
    let mut segment = Vec::new();
    segment.extend(source.to_be_bytes());
    segment.extend(destination.to_be_bytes());
    segment.extend([0, 0, 0, 7, 0, 0, 0, 9, 0x50, flags, 0x10, 0, 0, 0, 0, 0]);
    segment.extend(payload);
    segment
}

fn group(what: &'static str, attempts: Vec<Vec<Vec<u8>>>) -> Group {
    Group { what, attempts }
}

/// Makes an attempt of each packet.
fn single(packets: impl IntoIterator<Item = Vec<u8>>) -> Vec<Vec<Vec<u8>>> {
    packets.into_iter().map(|packet| vec![packet]).collect()
}

fn bytes(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    }
}

/// Returns the Internet checksum (RFC 1071) of bytes whose checksum field is 0.
fn checksum(bytes: &[u8]) -> u16 {
    let words =
        bytes.chunks(2).map(|pair| u32::from(pair[0]) << 8 | u32::from(*pair.get(1).unwrap_or(&0)));
    let sum: u32 = words.sum();
    let sum = (sum & 0xffff) + (sum >> 16);
    !((sum & 0xffff) + (sum >> 16)) as u16
}
