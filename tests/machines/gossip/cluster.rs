//! Two and three Alertmanagers form a cluster over their overlay addresses, with only the flags
//! that `hushwire alertmanager-flags` prints.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use crate::support::alertmanager::{Alertmanager, NEXT_STATE_EXCHANGE, members};
use crate::support::capture::{Capture, Captured, Datagram, HOP_BY_HOP, ICMP, ICMPV6, IGMP, UDP};
use crate::support::lab::{Family, Lab, overlay};
use crate::support::message::Message;
use crate::support::tunnel::{Identity, PORT, Tunnel};
use crate::support::{median_and_worst, millis, random_text, seconds, wait_for};

/// A silence that has not arrived after this time counts as missed by gossip.
const GOSSIP_TIMEOUT: Duration = seconds(2);

/// The tunnels must deliver all gossip, silences must usually arrive in well under a second, and
/// all members must agree.
fn forms_a_cluster(count: usize, outside: Family, inside: Family) {
    let lab = Lab::new(count);
    let tunnels = Tunnel::start_all(&lab, &Identity::all(count, outside, &[inside]));
    let alertmanagers = Alertmanager::start_all(&lab, &tunnels);
    for alertmanager in &alertmanagers {
        alertmanager.wait_until_ready(&members(count, inside));
    }

    let mut silences = Vec::new();
    delivers_all_gossip(&lab, count, inside, || {
        for (index, from) in alertmanagers.iter().enumerate() {
            let others = Vec::from_iter(alertmanagers.iter().filter(|it| !std::ptr::eq(*it, from)));
            let mut times = Vec::new();
            for number in 0..20 {
                let comment = format!("silence {number}");
                let id = from.silence(&comment);
                times.extend(arrival_times(&id, &others));
                silences.push((id, comment));
                // Start at a random point of the 200 ms gossip interval, or every measurement would
                // be the same.
                std::thread::sleep(millis(fastrand::u64(..200)));
            }
            let (median, worst) = median_and_worst(times);
            let who = format!("{count} members, {inside:?} in {outside:?}, machine{}", index + 1);
            println!("{who}: 20 silences, median {median:.0?}, worst {worst:.0?}");
            // Gossip is sent every 200 ms: the median without a tunnel is about 125 ms.
            assert!(median < millis(400), "{who}: median {median:?}");
        }
    });

    // With two members, each copy of a message goes to the other one.
    let limit = if count == 2 { seconds(10) } else { NEXT_STATE_EXCHANGE };
    for alertmanager in &alertmanagers {
        for (id, comment) in &silences {
            assert_eq!(alertmanager.wait_for_silence(id, limit).0, *comment);
        }
        alertmanager.assert_calm();
    }
}

/// Returns the time that a new silence takes to each member, or about [`GOSSIP_TIMEOUT`] for one
/// that it misses.
fn arrival_times(id: &str, members: &[&Alertmanager<'_>]) -> Vec<Duration> {
    let start = Instant::now();
    let arrival = |member: &&Alertmanager<'_>| {
        let is_over = || member.comment(id).is_some() || start.elapsed() > GOSSIP_TIMEOUT;
        wait_for("a silence", seconds(10), || is_over().then(|| start.elapsed())).0
    };
    members.iter().map(arrival).collect()
}

/// Asserts that each gossip datagram which enters a hush0 during `action` leaves the hush0 of its
/// destination.
fn delivers_all_gossip(lab: &Lab, count: usize, inside: Family, action: impl FnOnce()) {
    let start = || Vec::from_iter((1..=count).map(|it| Capture::start(lab.machine(it), "hush0")));
    let stop = |captures: Vec<Capture>| Vec::from_iter(captures.into_iter().map(Capture::stop));
    let pairs = (1..=count).flat_map(|from| (1..=count).map(move |to| (from, to)));
    let pairs = Vec::from_iter(pairs.filter(|(from, to)| from != to));

    // Gossip never pauses, so the receivers' captures begin earlier and end later than the
    // senders'.
    let receivers = start();
    let senders = start();
    action();
    let senders = stop(senders);
    for &(from, to) in &pairs {
        // The echo follows the datagrams that are still in the tunnel.
        lab.machine(from).wait_for_echo(&overlay(to, inside));
    }
    let receivers = stop(receivers);

    for (from, to) in pairs {
        let path = [from, to].map(|it| overlay(it, inside).parse().expect("an address"));
        let sent = gossip(&senders[from - 1], path);
        // hushwire hands the kernel consecutive datagrams as one, so only the payload can be
        // compared.
        let mut arrived = gossip(&receivers[to - 1], path).concat();
        let mut lost = 0;
        for payload in &sent {
            match arrived.windows(payload.len()).position(|it| it == *payload) {
                Some(at) => _ = arrived.drain(at..at + payload.len()),
                None => lost += 1,
            }
        }
        let what = format!("of {} datagrams from machine{from} to machine{to}", sent.len());
        println!("{lost} {what} were lost");
        assert!(lost == 0 && !sent.is_empty(), "the tunnel lost {lost} {what}");
    }
}

/// Returns the payloads that the member at one address has sent to another.
fn gossip(captured: &Captured, path: [IpAddr; 2]) -> Vec<&[u8]> {
    let datagrams = captured.datagrams.iter().filter(|it| [it.source, it.destination] == path);
    datagrams.filter(|it| it.source_port == 9094).map(|it| &it.payload[..]).collect()
}

/// Alertmanager packs gossip into UDP datagrams of up to 1,400 bytes, and sends messages over 700
/// bytes by TCP. Every size must arrive unchanged, and a burst of silences must fill the datagrams.
#[test]
fn gossip_of_every_size_arrives_unchanged() {
    let lab = Lab::new(2);
    let tunnels = Tunnel::start_all(&lab, &Identity::all(2, Family::V4, &[Family::V4]));
    let alertmanagers = Alertmanager::start_all(&lab, &tunnels);
    let [alpha, beta] = &alertmanagers[..] else { unreachable!() };
    for alertmanager in &alertmanagers {
        alertmanager.wait_until_ready(&members(2, Family::V4));
    }

    // Length of a silence's gossip without its comment.
    let base = gossip_len(beta, || {
        let id = alpha.silence("x");
        beta.wait_for_silence(&id, seconds(10));
    }) - 1;
    for want in [100_usize, 700, 1300, 1400, 4_000, 50_000] {
        // Longer length fields take about 5 bytes more. The smallest possible message is an empty
        // silence.
        let comment = random_text(want.saturating_sub(base + 5).max(1));
        let len = gossip_len(beta, || {
            let id = alpha.silence(&comment);
            let (arrived, time) = beta.wait_for_silence(&id, seconds(10));
            assert!(arrived == comment, "{want} bytes: the comment was changed");
            println!("gossip of about {want} bytes arrives after {time:.0?}");
        });
        let smallest = base + 1;
        println!("  it had {len} bytes");
        assert!(len.abs_diff(want.max(smallest)) <= 16, "expected {want} bytes, got {len}");
    }

    let start = Instant::now();
    let capture = Capture::start(lab.machine(2), "hush0");
    // Three of these silences fill a datagram.
    let made: Vec<_> = (0..300).map(|_| alpha.silence(&random_text(310))).collect();
    let made_in = start.elapsed();
    wait_for("a burst of 300 silences", seconds(60), || {
        let there = beta.silences();
        made.iter().all(|id| there.contains(id)).then_some(())
    });
    let largest = capture.stop().datagrams.iter().map(|datagram| datagram.packet_len).max();
    println!("300 silences created in {made_in:.1?} arrived after {:.1?}", start.elapsed());
    println!("largest overlay packet of the burst: {largest:?} bytes");
    assert!(largest > Some(1_300), "the burst must fill datagrams");
    alertmanagers.iter().for_each(Alertmanager::assert_calm);
}

/// Many data centres give machines an MTU of 9000 and forget a switch, which drops larger frames
/// without an error.
#[test]
fn large_packets_pass_a_switch_without_jumbo_frames() {
    for (outside, mtu) in [(Family::V4, 1440), (Family::V6, 1420)] {
        let lab = Lab::new(2);
        for number in [1, 2] {
            lab.machine(number).ip("link set eth0 mtu 9000");
        }
        let tunnels = Tunnel::start_all(&lab, &Identity::all(2, outside, &[Family::V4]));
        for tunnel in &tunnels {
            wait_for(&format!("an MTU of {mtu}"), seconds(20), || {
                (tunnel.status().interface.mtu == mtu).then_some(())
            });
        }
        lab.machine(1).run("ping", &["-n", "-c", "1", "-W", "5", "-s", "8000", "10.99.0.2"]);
    }
}

/// Returns the mean length of the gossip messages that a member receives while `action` runs.
fn gossip_len(member: &Alertmanager<'_>, action: impl FnOnce()) -> usize {
    let before = settled_gossip(member);
    action();
    let after = settled_gossip(member);
    assert!(after.0 > before.0, "no gossip was received");
    ((after.1 - before.1) / (after.0 - before.0)) as usize
}

/// Returns the number of gossip messages and bytes received, once none has arrived for a second.
/// Each message is sent about four times, 200 ms apart.
fn settled_gossip(member: &Alertmanager<'_>) -> (f64, f64) {
    let read = || {
        ["", "_size"].map(|what| {
            let name = format!("alertmanager_cluster_messages_received{what}_total");
            member.metric(&format!("{name}{{msg_type=\"update\"}}"))
        })
    };
    let (mut last, mut since) = (read(), Instant::now());
    let what = "the repeats of gossip to end";
    let (seen, _) = wait_for(what, seconds(20), || {
        let now = read();
        if now != last {
            (last, since) = (now, Instant::now());
        }
        (since.elapsed() > seconds(1)).then_some(now)
    });
    (seen[0], seen[1])
}

/// The underlay must carry only well-formed WireGuard messages between hushwire's ports, without
/// any text of a silence. A capture of the overlay proves that the text was sent.
#[test]
fn underlay_carries_only_encrypted_gossip() {
    let lab = Lab::new(2);
    // Without segmentation offload, the capture shows each datagram by itself.
    for number in [1, 2] {
        lab.machine(number).run("ethtool", &["-K", "eth0", "tx-udp-segmentation", "off"]);
    }
    let underlay = Capture::start(lab.machine(1), "eth0");
    let mut tunnels = Tunnel::start_all(&lab, &Identity::all(2, Family::V4, &[Family::V4]));
    tunnels.iter_mut().for_each(Tunnel::wait_until_attached);
    let overlay = Capture::start(lab.machine(1), "hush0");
    let alertmanagers = Alertmanager::start_all(&lab, &tunnels);
    let [alpha, beta] = &alertmanagers[..] else { unreachable!() };
    alpha.wait_for_members(&members(2, Family::V4), seconds(15));

    // Short enough for UDP, by which Alertmanager repeats it.
    let marker = random_text(300);
    let id = alpha.silence(&marker);
    beta.wait_for_silence(&id, seconds(10));
    wait_for("the marker to pass the overlay three times", seconds(10), || {
        (overlay.count(&marker) >= 3).then_some(())
    });
    // Stop the overlay's capture first, so that the underlay's includes all its packets. The reply
    // to a ping proves that earlier packets have been sealed.
    let overlay = overlay.stop();
    lab.machine(1).run("ping", &["-n", "-c", "1", "-W", "5", "10.99.0.2"]);
    let underlay = underlay.stop();

    assert_eq!(underlay.count(&marker), 0, "the marker is readable on the underlay");
    assert_eq!(underlay.count(&marker[..16]), 0, "a part of the marker is readable");
    // Other protocols: neighbour discovery, multicast groups, and "port unreachable" before the
    // other end's tunnel is up.
    for (source, _, protocol) in &underlay.packets {
        let expected = [UDP, ICMP, IGMP, ICMPV6, HOP_BY_HOP].contains(protocol);
        assert!(expected, "{source} sent IP protocol {protocol} unencrypted");
    }
    // hushwire's own probes for a host firewall pass the interface too, and never leave the
    // machine.
    let inside = overlay.datagrams.iter().filter(|datagram| datagram.source_port == 9094).count();
    assert!(inside >= 3, "only {inside} gossip datagrams");
    let is_data = |datagram: &&Datagram| Message::of(&datagram.payload) == Message::Data;
    let data = underlay.datagrams.iter().filter(is_data).count();
    println!("{inside} datagrams in the overlay, {data} transport data messages on the underlay");
    let echoes = 2;
    assert!(data >= inside + echoes, "packets left outside of the tunnel");
    for datagram in &underlay.datagrams {
        assert_eq!((datagram.source_port, datagram.destination_port), (PORT, PORT), "{datagram:?}");
        let message = Message::of(&datagram.payload);
        assert_ne!(message, Message::Unknown, "{datagram:?}");
        let padded = datagram.payload.len() % 16 == 0 || datagram.packet_len == 1_500;
        assert!(message != Message::Data || padded, "{} bytes", datagram.payload.len());
    }
}

mod timed {
    use super::*;

    #[test]
    fn two_alertmanagers_gossip_over_an_ipv4_overlay() {
        forms_a_cluster(2, Family::V4, Family::V4);
    }

    #[test]
    fn three_alertmanagers_gossip_over_an_ipv4_overlay() {
        forms_a_cluster(3, Family::V4, Family::V4);
    }

    #[test]
    fn two_alertmanagers_gossip_over_an_ipv6_underlay() {
        forms_a_cluster(2, Family::V6, Family::V4);
    }

    #[test]
    fn two_alertmanagers_gossip_over_an_ipv6_overlay() {
        forms_a_cluster(2, Family::V4, Family::V6);
    }
}
