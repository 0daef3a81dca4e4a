//! Large packets are cut and joined as by a simple reference implementation.

mod inner;
mod joined;

use fastrand::Rng;
use hushwire::internals::net::ip::Headers;
use hushwire::internals::net::offload::{
    GSO_ECN, GSO_NONE, Joiner, Offload, Segments, Unusable, VnetHeader,
};
use inner::Inner;

/// Returns the segments of a packet.
fn cut(header: &VnetHeader, packet: &[u8]) -> Result<Vec<Vec<u8>>, Unusable> {
    let headers = Headers::of(packet).ok_or(Unusable)?;
    let mut segments = Segments::new(header, &headers, packet)?;
    let mut out = vec![0xa5; 1 << 17];
    Ok(std::iter::from_fn(|| segments.next(&mut out).map(|length| out[..length].to_vec()))
        .collect())
}

/// Returns the writes to the TUN for some packets: virtio header, number of packets, and bytes.
fn join(joiner: &mut Joiner, packets: &[Vec<u8>]) -> Vec<(VnetHeader, usize, Vec<u8>)> {
    for packet in packets {
        // A packet that could not be opened, and padding behind a valid one.
        joiner.reserve(packet.len() + 7).fill(0x5a);
        let place = joiner.reserve(packet.len() + 16);
        place.fill(0xa5);
        place[..packet.len()].copy_from_slice(packet);
        if let Some(headers) = Headers::of(packet) {
            joiner.push(&headers);
        }
    }
    let mut joined = Vec::new();
    while let Some(write) = joiner.poll() {
        joined.push((write.header, write.packets(), write.parts().collect::<Vec<_>>().concat()));
    }
    joined
}

fn joiner(offload: Offload) -> Joiner {
    let mut joiner = Joiner::default();
    joiner.set_offload(offload);
    joiner
}

#[test]
fn large_packet_is_cut_as_by_the_reference() {
    compare_with_the_reference(200);
}

#[test]
#[ignore = "needs seconds of CPU time: scripts/test.sh runs it"]
fn large_packet_is_cut_as_by_the_reference_in_many_rounds() {
    compare_with_the_reference(4000);
}

fn compare_with_the_reference(rounds: usize) {
    let mut random = Rng::with_seed(1);
    for round in 0..rounds {
        let inner = Inner::any(&mut random);
        let sizes = [random.u16(1..=64), random.u16(500..=1400), random.u16(1..)];
        let smallest = (inner.payload.len() / 200) as u16;
        let gso_size = sizes[random.usize(..3)].max(smallest).max(1);
        let (mut header, packet) = inner.large(gso_size);
        // The kernel gives this length only as a hint.
        header.hdr_len = random.u16(..);
        if random.bool() {
            header.gso_type |= GSO_ECN;
        }
        let segments = cut(&header, &packet).unwrap();
        assert!(segments == inner.cut(gso_size), "round {round}: {gso_size} of {inner:?}");
    }
}

#[test]
fn partial_checksum_of_a_small_packet_is_completed() {
    let mut random = Rng::with_seed(4);
    for _ in 0..2000 {
        let inner = Inner::any(&mut random);
        let (header, packet) = inner.large(1);
        let unfinished = VnetHeader { gso_type: GSO_NONE, gso_size: 0, ..header };
        let finished = cut(&unfinished, &packet).unwrap();
        assert_eq!(finished, [inner.bytes()]);
        assert_eq!(cut(&VnetHeader::default(), &finished[0]).unwrap(), finished);
    }
}

/// A UDP datagram with a checksum of zero has none (RFC 768).
#[test]
fn checksum_of_zero_is_written_as_all_ones() {
    let mut inner = Inner::udp(false, 2);
    inner.payload.fill(0);
    let missing = [inner.bytes()[26], inner.bytes()[27]];
    inner.payload.copy_from_slice(&missing);
    let (header, packet) = inner.large(2);
    assert_eq!(cut(&header, &packet).unwrap()[0][26..28], [0xff, 0xff]);
}

#[test]
fn invalid_packets_never_panic() {
    cut_and_join_invalid_packets(3000);
}

#[test]
#[ignore = "needs seconds of CPU time: scripts/test.sh runs it"]
fn invalid_packets_never_panic_in_many_rounds() {
    cut_and_join_invalid_packets(60_000);
}

fn cut_and_join_invalid_packets(rounds: usize) {
    let mut random = Rng::with_seed(5);
    let mut joiner = joiner(Offload::TcpAndUdp);
    let mut usable = 0;
    for _ in 0..rounds {
        let mut inner = Inner::any(&mut random);
        inner.payload.truncate(random.usize(..300));
        let (header, mut packet) = inner.large(random.u16(..100));
        let mut header = header.to_bytes();
        for _ in 0..random.usize(..3) {
            header[random.usize(..header.len())] = random.u8(..);
        }
        for _ in 0..random.usize(..4) {
            let at = random.usize(..packet.len().min(80));
            packet[at] = random.u8(..);
        }
        packet.truncate(packet.len().saturating_sub(random.usize(..200).saturating_sub(120)));
        if let Ok(segments) = cut(&VnetHeader::from_bytes(&header), &packet) {
            usable += 1;
            join(&mut joiner, &segments);
        }
        join(&mut joiner, &[packet]);
    }
    assert!(usable > rounds / 12, "only {usable} packets were cut");
}
