//! Transfers through the tunnel, in the topology of `main.rs`: 1 GiB by TCP (`iperf3 -n 1G`), and
//! 8 MiB by UDP.
//!
//! There are 32 cases: TCP and UDP, IPv4 and IPv6 inside, both directions, IPv4 and IPv6 outside,
//! at the default MTU (1,420) and at 34,736 (34,816 bytes without 80 of overhead; loopback carries
//! 65,536). Every datagram must arrive unchanged. Speeds are printed and not asserted.

use serde_json::Value;

use crate::device::{Device, Topology, connect};
use crate::support::iperf3::iperf3;
use crate::support::lab::with_port;
use crate::support::seconds;

const SIZE: u64 = 1 << 30;
const LENGTH: [&str; 2] = ["-n", "1G"];
const UDP_SIZE: usize = 8 << 20;
/// The bytes of a burst of datagrams. A socket buffer of Linux's default size holds them with their
/// overhead.
const BURST_SIZE: usize = 70_000;
const DEFAULT_MTU: u32 = 1420;
const LARGE_MTU: u32 = 34_816 - 80;

#[test]
fn gibibyte_passes_over_ipv4_at_the_default_mtu() {
    every_case("127.0.0.1", DEFAULT_MTU);
}

#[test]
fn gibibyte_passes_over_ipv4_at_a_large_mtu() {
    every_case("127.0.0.1", LARGE_MTU);
}

#[test]
fn gibibyte_passes_over_ipv6_at_the_default_mtu() {
    every_case("[::1]", DEFAULT_MTU);
}

#[test]
fn gibibyte_passes_over_ipv6_at_a_large_mtu() {
    every_case("[::1]", LARGE_MTU);
}

fn every_case(underlay: &str, mtu: u32) {
    let topology = Topology::new();
    let [wg1, wg2] = topology.devices();
    for device in [&wg1, &wg2] {
        let shown = device.place.ip(&format!("link show {}", device.interface));
        assert!(shown.contains(&format!("mtu {DEFAULT_MTU} ")), "{shown}");
        device.place.ip(&format!("link set {} mtu {mtu}", device.interface));
    }
    connect(&wg1, &wg2, underlay);
    for network in ["10.99.0.", "fd00:99::"] {
        for (sender, receiver, number) in [(&wg1, &wg2, 2), (&wg2, &wg1, 1)] {
            let to = format!("{network}{number}");
            let before = (sender.transfer().1, receiver.transfer().0, receiver.statistics());
            let tcp = iperf3(sender.place, receiver.place, &to, &LENGTH);
            println!("over {underlay}, MTU {mtu}: TCP to {to:10} {}", speed(&tcp));
            // When the sender ends, the receiver may leave up to a receive buffer unread. The
            // counters include packet headers, so they exceed the bytes that were read.
            let (sent, received) = (bytes(&tcp, "sum_sent"), bytes(&tcp, "sum_received"));
            assert!(
                sent >= SIZE && received > SIZE - (16 << 20),
                "{sent} sent, {received} received"
            );
            let (rx, tx) = (receiver.transfer().0 - before.1, sender.transfer().1 - before.0);
            assert!(tx >= rx && rx > received, "{tx} B sent and {rx} received by the devices");
            let delivered = receiver.statistics().rx_bytes - before.2.rx_bytes;
            assert!(delivered > received && delivered < rx, "{delivered} of {rx} B delivered");

            let count = every_datagram_arrives(sender, receiver, &to, mtu);
            println!("over {underlay}, MTU {mtu}: UDP to {to:10} all {count} datagrams arrived");
        }
    }
    for device in [&wg1, &wg2] {
        print_drops(device);
    }
    topology.end([wg1, wg2]);
}

/// Sends datagrams that fill the MTU, and returns their number.
///
/// Each burst waits until the one before has arrived, so no queue overflows, however busy the
/// machine is.
fn every_datagram_arrives(sender: &Device<'_>, receiver: &Device<'_>, to: &str, mtu: u32) -> usize {
    let (any, headers) = if to.contains(':') { ("[::]:0", 48) } else { ("0.0.0.0:0", 28) };
    let (address, len) = (with_port(to, 5202), mtu as usize - headers);
    let output = sender.place.udp(any).expect("a free port");
    let input = receiver.place.udp(&address).expect("the port is free");
    input.set_read_timeout(Some(seconds(30))).expect("it is open");

    let mut burst = vec![vec![0; len]; BURST_SIZE / len];
    let mut buffer = vec![0; len + 1];
    let mut count = 0;
    while count * len < UDP_SIZE {
        for datagram in &mut burst {
            fastrand::fill(datagram);
            output.send_to(datagram, &address).expect("cannot send a datagram");
        }
        for datagram in &burst {
            count += 1;
            let what = format!("datagram {count} to {address}");
            let arrived =
                input.recv(&mut buffer).unwrap_or_else(|it| panic!("{what} is lost: {it}"));
            assert!(buffer[..arrived] == datagram[..], "{what} is lost, late or changed");
        }
    }
    count
}

fn bytes(report: &Value, sum: &str) -> u64 {
    report["end"][sum]["bytes"].as_u64().unwrap_or_else(|| panic!("no bytes in {sum}: {report}"))
}

fn speed(report: &Value) -> String {
    let gigabits = |sum: &str| report["end"][sum]["bits_per_second"].as_f64().unwrap_or(0.0) / 1e9;
    format!("{:5.2} Gbit/s", gigabits("sum_received"))
}

fn print_drops(device: &Device<'_>) {
    let status = device.status();
    let all = status.drops.iter().chain(status.peers.iter().flat_map(|peer| &peer.drops));
    let counted: Vec<_> = all.filter(|(_, count)| **count > 0).collect();
    println!("{}: drops {counted:?}", device.interface);
}
