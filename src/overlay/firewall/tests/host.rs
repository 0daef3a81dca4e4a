//! A test host whose interfaces are TUN devices. It reports the fate of each packet.
//!
//! The kernel handles a packet within the call that sends it, so a drop needs no waiting.

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::OwnedFd;
use std::time::Duration;

use ipnet::IpNet;
use nix::sched::{CloneFlags, unshare};
use nix::sys::socket::{setsockopt, sockopt::BindToDevice};
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketType, ipproto, socket};

use super::super::{REFUSED_IN, REFUSED_OUT, STRAY_COUNTER, nftables};
use super::run;
use crate::net::ip::{Headers, ICMP, ICMPV6, TCP, UDP, checksum};
use crate::net::tcp::{ACK, RST, SYN};
use crate::net::vnet::VnetHeader;
use crate::overlay::group;
use crate::sys::netlink::Netlink;
use crate::sys::tun::{self, Tun};

/// The name of the table under test.
pub(super) const TABLE: &str = "tested";

/// The tunnel, the tunnel of another overlay, and the underlay.
const INTERFACES: [&str; 3] = ["hush0", "hush1", "eth0"];

/// The addresses by their names. The IPv6 address of each ends with the same four bytes.
const ADDRESSES: [(&str, [u8; 4]); 14] = [
    ("own", [10, 99, 0, 1]),
    ("peer", [10, 99, 0, 2]),
    // A peer with rules of its own.
    ("monitor", [10, 99, 0, 3]),
    // An address that the interface still has, though the overlay has not.
    ("former", [10, 99, 0, 9]),
    // Addresses in the closed subnet 10.99.7.0/24. A test may give the second to `eth0`.
    ("unlisted", [10, 99, 7, 7]),
    ("overlap", [10, 99, 7, 1]),
    // This host and another one in the subnet 172.20.1.0/24 behind this host.
    ("gateway", [172, 20, 1, 1]),
    ("near", [172, 20, 1, 7]),
    // A peer and another host in the subnet 172.20.2.0/24 behind that peer.
    ("router", [172, 20, 2, 1]),
    ("far", [172, 20, 2, 7]),
    ("underlay", [192, 0, 2, 1]),
    ("neighbour", [192, 0, 2, 2]),
    // An address outside the overlay, which another program has routed into the tunnel.
    ("misrouted", [203, 0, 113, 7]),
    ("multicast", [224, 0, 0, 251]),
];

/// A network namespace that forwards packets, and uses one address family.
pub(super) struct Host {
    is_ipv6: bool,
    tuns: [Tun; 3],
    /// Raw sockets, which get a copy of each packet that is delivered locally.
    inboxes: [OwnedFd; 3],
    kernel: Netlink,
    /// The number of the last packet, with which that packet ends.
    number: u32,
}

impl Host {
    /// Moves the calling thread to a new host.
    pub(super) fn new(is_ipv6: bool) -> Self {
        unshare(CloneFlags::CLONE_NEWNET).unwrap();
        // The firewall must not depend on the kernel's own checks of a source address.
        run("cd /proc/sys/net; exec >/dev/null
             echo 1 | tee ipv[46]/conf/all/forwarding ipv4/conf/all/accept_local
             echo 0 | tee ipv4/conf/*/rp_filter ipv4/conf/*/send_redirects");
        let icmp = if is_ipv6 { ipproto::ICMPV6 } else { ipproto::ICMP };
        let inbox = |protocol| socket(family(is_ipv6), SocketType::RAW, Some(protocol)).unwrap();
        let host = Self {
            is_ipv6,
            tuns: INTERFACES.map(|name| Tun::create(name).unwrap()),
            inboxes: [ipproto::TCP, ipproto::UDP, icmp].map(inbox),
            kernel: Netlink::netfilter().unwrap(),
            number: 0,
        };

        let (ip, mut script) = (host.ip(), "ip link set lo up".to_owned());
        for (name, metric) in INTERFACES.into_iter().zip([3, 2, 1]) {
            let group = if name == "eth0" { 0 } else { group(name) };
            script += &format!("; ip link set {name} addrgenmode none; ip link set {name} up");
            script += &format!("; ip link set {name} group {group}");
            script += &format!("; {ip} route add default dev {name} metric {metric}");
        }
        for name in ["peer", "monitor", "router", "far", "misrouted"] {
            script += &format!("; ip route add {} dev hush0", host.address(name));
        }
        run(&script);
        for (name, interface) in [("own", "hush0"), ("underlay", "eth0"), ("gateway", "eth0")] {
            host.add_address(name, interface);
        }
        host
    }

    pub(super) fn add_address(&self, name: &str, interface: &str) {
        let address = self.address(name);
        // The kernel adds the route of an IPv6 address after the call.
        let routes = format!("{} route show table local {address} dev {interface}", self.ip());
        run(&format!(
            "ip address add {address} dev {interface}
             timeout 60 sh -c 'until {routes} | grep -q ^local; do sleep 0.01; done'"
        ));
    }

    fn ip(&self) -> &'static str {
        if self.is_ipv6 { "ip -6" } else { "ip -4" }
    }

    pub(super) fn address(&self, name: &str) -> IpAddr {
        let (_, bytes) = ADDRESSES.iter().find(|(it, _)| *it == name).expect(name);
        let prefix: u128 = if name == "multicast" { 0xff02 } else { 0xfd99 };
        match self.is_ipv6 {
            true => {
                Ipv6Addr::from_bits(prefix << 112 | u128::from(u32::from_be_bytes(*bytes))).into()
            }
            false => Ipv4Addr::from(*bytes).into(),
        }
    }

    /// Returns the subnet of 256 addresses around an address.
    pub(super) fn subnet(&self, name: &str) -> IpNet {
        let address = IpNet::from(self.address(name));
        IpNet::new_assert(address.addr(), address.max_prefix_len() - 8).trunc()
    }

    pub(super) fn kernel(&self) -> &Netlink {
        &self.kernel
    }

    /// Sends the packet of a case, and returns its fate, as the cases of `rules.rs` spell both.
    ///
    /// A packet on loopback may be late on a busy machine, so this waits for a fate that is
    /// `expected` to include an arrival or a reset.
    pub(super) fn fate(
        &mut self,
        [entry, kind, from, to, exit]: [&str; 5],
        expected: &str,
    ) -> String {
        self.number += 1;
        let [from, to] = [from, to].map(|end| {
            let (name, port) = end.split_once(':').unwrap_or((end, "0"));
            SocketAddr::new(self.address(name), port.parse().unwrap())
        });
        let (packet, before) = (self.packet(kind, from, to), self.counters());
        if entry == "local" {
            self.send(&packet, to.ip(), exit);
        } else {
            self.tun(entry).send(&VnetHeader::default(), [&packet[..]].into_iter()).unwrap();
        }

        let is_awaited = expected == "passes" || expected.starts_with("reset");
        let mut fate = "dropped";
        for _ in 0..if is_awaited { 1000 } else { 1 } {
            let (forwarded, returned) = (self.read(exit), self.read(entry));
            // An ICMP error also ends with the mark, but it is longer than the packet.
            let is_same = |it: &Vec<u8>| it.len() < packet.len() && it.ends_with(&self.mark());
            let ports = [to.port(), from.port()].map(u16::to_be_bytes).concat();
            let is_reset =
                |it: &Vec<u8>| it.starts_with(&ports) && it.get(13).is_some_and(|it| it & RST != 0);
            if forwarded.iter().any(is_same) {
                fate = "passes";
            } else if forwarded.iter().chain(&returned).any(is_reset) {
                fate = "reset";
            } else {
                std::thread::sleep(Duration::from_millis(if is_awaited { 10 } else { 0 }));
                continue;
            }
            break;
        }

        // The kernel's response to a packet that has passed may be counted too.
        let counted = self.counters().into_iter().zip(before).filter(|(now, before)| now != before);
        let counted = counted.filter(|_| fate != "passes").map(|((name, _), _)| name);
        [fate].into_iter().chain(counted).collect::<Vec<_>>().join(" ")
    }

    fn counters(&self) -> [(&'static str, u64); 3] {
        let count = |name| nftables::packets(&self.kernel, TABLE, name).unwrap_or_default();
        [REFUSED_IN, REFUSED_OUT, STRAY_COUNTER].map(|name| (name, count(name)))
    }

    fn tun(&self, name: &str) -> &Tun {
        self.tuns.iter().find(|tun| tun.name() == name).expect(name)
    }

    /// Sends a packet from a local socket through an interface, or to this host.
    fn send(&self, packet: &[u8], to: IpAddr, exit: &str) {
        let raw = socket(family(self.is_ipv6), SocketType::RAW, Some(ipproto::RAW)).unwrap();
        if exit != "local" {
            setsockopt(&raw, BindToDevice, &exit.into()).unwrap();
        }
        match rustix::net::sendto(&raw, packet, SendFlags::empty(), &SocketAddr::new(to, 0)) {
            // The firewall has dropped it.
            Err(error) => assert_eq!(error.kind(), ErrorKind::PermissionDenied),
            Ok(length) => assert_eq!(length, packet.len()),
        }
    }

    /// Returns the packets that have left by an interface or were delivered locally, each from its
    /// transport header on.
    fn read(&self, place: &str) -> Vec<Vec<u8>> {
        let (mut buffer, mut packets) = ([0; 2000], Vec::new());
        let transport = |packet: &[u8]| Some(packet[Headers::of(packet)?.transport..].to_vec());
        if place != "local" {
            while let Ok((_, length)) = self.tun(place).recv(&mut buffer) {
                packets.extend(transport(&buffer[tun::HEADROOM..][..length]));
            }
            return packets;
        }
        for inbox in &self.inboxes {
            while let Ok((length, _)) = rustix::net::recv(inbox, &mut buffer, RecvFlags::DONTWAIT) {
                // Only an IPv4 socket returns the IP header.
                packets.push(buffer[if self.is_ipv6 { 0 } else { 20 }..length].to_vec());
            }
        }
        packets
    }

    fn mark(&self) -> Vec<u8> {
        format!("case {:5}", self.number).into_bytes()
    }

    /// Returns a packet of a kind. A number after a `+` gives the words of its TCP options.
    fn packet(&self, kind: &str, from: SocketAddr, to: SocketAddr) -> Vec<u8> {
        let (kind, options) = kind.split_once('+').unwrap_or((kind, "0"));
        let options: u8 = options.parse().unwrap();
        let ports = [from.port(), to.port()].map(u16::to_be_bytes).concat();
        let tcp = |flags, data: &[u8]| {
            let header = [0, 0, 0, 1, 0, 0, 0, 1, (5 + options) << 4, flags, 9, 0, 0, 0, 0, 0];
            (TCP, 16, [&ports, &header[..], &vec![1; 4 * usize::from(options)], data].concat())
        };
        let icmp = |v4, v6| match self.is_ipv6 {
            true => (ICMPV6, 2, vec![v6, 0, 0, 0, 0, 0, 0, 0]),
            false => (ICMP, 2, vec![v4, 0, 0, 0, 0, 0, 0, 0]),
        };
        let (protocol, checksum_at, mut body) = match kind {
            "udp" => (UDP, 6, [&ports[..], &[0, 8 + self.mark().len() as u8, 0, 0]].concat()),
            "syn" => tcp(SYN, b""),
            "syn-ack" => tcp(SYN | ACK, b""),
            "data" => tcp(ACK, b"POST / HTTP/1.1"),
            "compressed" => tcp(ACK, b"\x09\x82\xa4Algo"),
            "update" => tcp(ACK, b"\x08\x81\xaaUserMsgLen"),
            "tls" => tcp(ACK, b"\x16\x03\x03"),
            "ping" => icmp(8, 128),
            "pong" => icmp(0, 129),
            "unreachable" => icmp(3, 1),
            "too-big" => icmp(3, 2),
            "expired" => icmp(11, 3),
            "bad-header" => icmp(12, 4),
            "redirect" => icmp(5, 137),
            "other-icmp" => icmp(13, 139),
            // IPv6's fragment header, with an offset. The checksum becomes part of its id.
            "later-fragment" => (44, 6, vec![UDP, 0, 0, 8, 0, 0, 0, 0]),
            _ => panic!("{kind}"),
        };
        // `checksum` needs an even number of bytes.
        body.resize(body.len().next_multiple_of(2), b' ');
        body.extend(self.mark());

        let length = body.len() as u8;
        let addresses = [from, to].map(|end| match end.ip() {
            IpAddr::V4(address) => address.octets().to_vec(),
            IpAddr::V6(address) => address.octets().to_vec(),
        });
        let pseudo_header = [&addresses.concat()[..], &[0, protocol, 0, length]].concat();
        let sum =
            checksum(&[if protocol == ICMP { &[][..] } else { &pseudo_header }, &body].concat());
        body[checksum_at..][..2].copy_from_slice(&sum.to_be_bytes());

        if self.is_ipv6 {
            return [vec![0x60, 0, 0, 0, 0, length, protocol, 64], addresses.concat(), body]
                .concat();
        }
        let mut header = vec![0x45, 0, 0, 20 + length, 0, 1, 0, 0, 64, protocol, 0, 0];
        header.extend(addresses.concat());
        let sum = checksum(&header);
        header[10..12].copy_from_slice(&sum.to_be_bytes());
        [header, body].concat()
    }
}

fn family(is_ipv6: bool) -> AddressFamily {
    if is_ipv6 { AddressFamily::INET6 } else { AddressFamily::INET }
}
