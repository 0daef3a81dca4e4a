//! Which packets are joined, and which are not.

use fastrand::Rng;
use hushwire::internals::net::ip::Headers;
use hushwire::internals::net::offload::{Joiner, Offload, VnetHeader};

use super::inner::{ACK, CWR, FIN, Inner, PSH, SYN, UDP};
use super::{cut, join, joiner};

/// Returns how many packets each write has.
fn counts(joiner: &mut Joiner, packets: &[Vec<u8>]) -> Vec<usize> {
    join(joiner, packets).into_iter().map(|(_, count, _)| count).collect()
}

/// Returns packets with 100 bytes of payload that can be joined.
fn streak(first: &Inner, count: usize) -> Vec<Inner> {
    let streak = (0..count).map(|index| Inner {
        id: first.id.wrapping_add(index as u16),
        sequence: first.sequence.wrapping_add(index as u32 * 100),
        payload: vec![index as u8; 100],
        ..first.clone()
    });
    streak.collect()
}

fn bytes(packets: &[Inner]) -> Vec<Vec<u8>> {
    packets.iter().map(Inner::bytes).collect()
}

#[test]
fn segments_are_joined_to_the_original_packet() {
    let mut joiner = joiner(Offload::TcpAndUdp);
    let mut random = Rng::with_seed(2);
    for round in 0..2000 {
        let mut inner = Inner::any(&mut random);
        inner.flags = [ACK, ACK | PSH][random.usize(..2)];
        (inner.ip_options, inner.extensions) = (Vec::new(), Vec::new());
        inner.payload.push(1);
        inner.payload.truncate(65_535 - inner.headers());
        let least = inner.payload.len().div_ceil(64);
        let gso_size = random.usize(least..=least * 2).min(inner.payload.len()) as u16;
        let segments = inner.cut(gso_size);
        let expected = match segments.len() {
            1 => (VnetHeader::default(), 1, segments[0].clone()),
            count => {
                let (header, packet) = inner.large(gso_size);
                (header, count, packet)
            }
        };
        assert!(join(&mut joiner, &segments) == [expected], "round {round}: {inner:?}");
    }
}

#[test]
fn packet_with_other_headers_is_not_joined() {
    type Change = (&'static str, fn(&mut Inner));
    let of_all: [Change; 5] = [
        ("address", |inner| inner.from += 1),
        ("port", |inner| inner.ports[0] += 1),
        ("congestion mark", |inner| inner.tos = 3),
        ("traffic class", |inner| inner.tos = 0x20),
        ("hops", |inner| inner.ttl -= 1),
    ];
    let of_tcp: [Change; 15] = [
        ("FIN", |inner| inner.flags |= FIN),
        ("SYN", |inner| inner.flags |= SYN),
        ("RST", |inner| inner.flags |= 0x04),
        ("URG", |inner| inner.flags |= 0x20),
        ("ECE", |inner| inner.flags |= 0x40),
        ("CWR", |inner| inner.flags |= CWR),
        ("no ACK", |inner| inner.flags = 0),
        ("acknowledgement", |inner| inner.ack += 1),
        ("window", |inner| inner.window += 1),
        ("timestamp", |inner| inner.tcp_options[7] += 1),
        ("more options", |inner| inner.tcp_options.extend([1; 4])),
        ("gap", |inner| inner.sequence += 1),
        ("sent again", |inner| inner.sequence -= 100),
        ("too long", |inner| inner.payload.push(0)),
        ("pure acknowledgement", |inner| inner.payload.clear()),
    ];
    let of_v4: [Change; 2] = [
        ("DF", |inner| inner.dont_fragment = false),
        ("IP options", |inner| inner.ip_options = vec![1; 4]),
    ];
    let of_v6: [Change; 2] = [
        ("flow label", |inner| inner.label += 1),
        ("extension header", |inner| inner.extensions = vec![(60, vec![1, 4, 0, 0, 0, 0])]),
    ];
    let mut joiner = joiner(Offload::TcpAndUdp);
    for (v6, udp) in [(false, false), (false, true), (true, false), (true, true)] {
        let first = if udp { Inner::udp(v6, 0) } else { Inner::tcp(v6, 0) };
        let mut changes = of_all.to_vec();
        changes.extend(if v6 { of_v6.as_slice() } else { &of_v4 });
        changes.extend(of_tcp.iter().filter(|_| !udp));
        for (what, change) in changes {
            let mut streak = streak(&first, 6);
            change(&mut streak[2]);
            let counts = counts(&mut joiner, &bytes(&streak));
            assert_eq!(counts, [2, 1, 3], "{what}, v6 {v6}, udp {udp}");
        }
    }
}

/// The last four flags are next to the data offset: AE of Accurate ECN, and reserved ones.
#[test]
fn packets_with_special_flags_are_never_joined() {
    let mut joiner = joiner(Offload::TcpAndUdp);
    for flag in [0x001, 0x002, 0x004, 0x020, 0x040, 0x080, 0x100, 0x200, 0x400, 0x800u16] {
        let mut packets = bytes(&streak(&Inner::tcp(false, 0), 3));
        for packet in &mut packets {
            packet[32] |= (flag >> 8) as u8;
            packet[33] |= flag as u8;
        }
        assert_eq!(counts(&mut joiner, &packets), [1, 1, 1], "{flag:#x}");
    }
}

#[test]
fn short_packet_and_push_end_a_group() {
    let mut joiner = joiner(Offload::TcpAndUdp);
    let mut shorter = streak(&Inner::tcp(false, 0), 5);
    shorter[1].payload.truncate(60);
    for later in &mut shorter[2..] {
        later.sequence = later.sequence.wrapping_sub(40);
    }
    assert_eq!(counts(&mut joiner, &bytes(&shorter)), [2, 3]);

    let mut push = streak(&Inner::tcp(false, 0), 5);
    push[0].flags |= PSH;
    push[2].flags |= PSH;
    let joined = join(&mut joiner, &bytes(&push));
    let flags: Vec<_> = joined.iter().map(|(_, count, write)| (*count, write[33])).collect();
    assert_eq!(flags, [(1, ACK | PSH), (2, ACK | PSH), (2, ACK)]);
}

#[test]
fn group_has_at_most_64_packets_and_65535_bytes() {
    let mut joiner = joiner(Offload::TcpAndUdp);
    for v6 in [false, true] {
        for first in [Inner::tcp(v6, 0), Inner::udp(v6, 0)] {
            assert_eq!(counts(&mut joiner, &bytes(&streak(&first, 130))), [64, 64, 2]);
        }
        for (more, expected) in [(0, vec![48]), (1, vec![47, 1])] {
            let mut inner = Inner::tcp(v6, 0);
            let max_len = 65_535 - inner.headers();
            inner.payload.resize(max_len, 7);
            let mut packets = inner.cut(1380);
            let last = packets.pop().unwrap();
            inner.sequence = inner.sequence.wrapping_add(packets.len() as u32 * 1380);
            inner.payload.truncate(last.len() - inner.headers() + more);
            packets.push(inner.bytes());
            assert_eq!(counts(&mut joiner, &packets), expected, "v6 {v6}, {more} more");
        }
    }
}

#[test]
fn datagrams_are_joined_if_the_kernel_accepts_them() {
    let mut packets = bytes(&streak(&Inner::udp(false, 0), 3));
    assert_eq!(counts(&mut joiner(Offload::TcpAndUdp), &packets), [3]);
    assert_eq!(counts(&mut joiner(Offload::Tcp), &packets), [1; 3]);
    assert_eq!(counts(&mut joiner(Offload::None), &packets), [1; 3]);
    // When it is cut again, a datagram without a checksum would get one.
    packets[1][26..28].fill(0);
    assert_eq!(counts(&mut joiner(Offload::TcpAndUdp), &packets), [1; 3]);
}

#[test]
fn joined_packets_are_cut_into_the_same_packets() {
    join_and_cut(300);
}

#[test]
#[ignore = "needs seconds of CPU time: scripts/test.sh runs it"]
fn joined_packets_are_cut_into_the_same_packets_in_many_rounds() {
    join_and_cut(6000);
}

fn join_and_cut(rounds: usize) {
    let mut random = Rng::with_seed(3);
    let mut joiner = joiner(Offload::TcpAndUdp);
    let mut joined = 0;
    for round in 0..rounds {
        let stream = stream(&mut random);
        let mut received = Vec::new();
        for (header, count, write) in join(&mut joiner, &stream) {
            joined += count - 1;
            match count {
                1 => received.push(write),
                _ => received.extend(cut(&header, &write).unwrap()),
            }
        }
        let whole = |packet: &Vec<u8>| Some(packet[..Headers::of(packet)?.length].to_vec());
        let sent: Vec<_> = stream.iter().filter_map(whole).collect();
        assert_eq!(received.len(), sent.len(), "round {round}");
        for (received, sent) in received.iter().zip(&sent) {
            assert!(is_alike(received, sent), "round {round}: {received:02x?}, {sent:02x?}");
        }
    }
    assert!(joined > rounds * 10 / 3, "only {joined} packets were joined");
}

/// Returns true if packets differ only in the identification of IPv4, which joined packets lose.
fn is_alike(a: &[u8], b: &[u8]) -> bool {
    let rest = |packet: &[u8]| [&packet[..4], &packet[6..10], &packet[12..]].concat();
    a == b || a[0] == 0x45 && rest(a) == rest(b)
}

/// Returns up to 70 packets of a few flows. Most can be joined; the others have everything that
/// ends a group.
fn stream(random: &mut Rng) -> Vec<Vec<u8>> {
    let mut flows = Vec::new();
    for _ in 0..random.usize(1..4) {
        let mut inner = Inner::any(random);
        (inner.ip_options, inner.extensions, inner.flags) = (Vec::new(), Vec::new(), ACK);
        inner.payload.resize([1, 100, 1380][random.usize(..3)], 7);
        flows.push(inner);
    }
    let mut packets = Vec::new();
    let mut index = 0;
    for _ in 0..random.usize(2..70) {
        if random.u8(..8) == 0 {
            index = random.usize(..flows.len());
        }
        let flow = &mut flows[index];
        let mut inner = flow.clone();
        random.fill(&mut inner.payload);
        match random.u8(..60) {
            0 => inner.flags |= PSH,
            1 => inner.flags |= [FIN, SYN, CWR, 0x20, 0x40, 0x04][random.usize(..6)],
            2 => inner.payload.clear(),
            3 => inner.payload.truncate(random.usize(1..=inner.payload.len())),
            4 => inner.payload.push(1),
            5 => inner.sequence = inner.sequence.wrapping_add(1),
            6 => inner.tos ^= 1,
            7 => inner.tcp_options.extend([1; 4]),
            8 => inner.ip_options = vec![1; 4],
            9 => inner.extensions = vec![(60, vec![1, 4, 0, 0, 0, 0])],
            _ => {}
        }
        flow.sequence = inner.sequence.wrapping_add(inner.payload.len() as u32);
        flow.id = flow.id.wrapping_add(1);
        let mut bytes = inner.bytes();
        match random.u8(..100) {
            0 if !inner.v6 => bytes[6] |= 0x20,
            1 if !inner.v6 => bytes[7] = 1,
            2 => bytes.extend([0; 3]),
            3 => bytes.truncate(inner.headers() - 1),
            4 if inner.protocol == UDP => bytes[inner.headers() - 2..][..2].fill(0),
            5 => bytes[if inner.v6 { 6 } else { 9 }] = if inner.v6 { 58 } else { 1 },
            _ => {}
        }
        packets.push(bytes);
    }
    packets
}
