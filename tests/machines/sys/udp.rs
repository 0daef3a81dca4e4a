//! The sockets of the underlay.

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;

use hushwire::internals::net::datagram::{Endpoint, Source, Transmit};
use hushwire::internals::net::ip::Ecn;
use hushwire::internals::sys::tun::{HEADROOM, Tun};
use hushwire::internals::sys::udp::{Family, Paths, Received, Sent, Udp};
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use crate::netns::{drop_capabilities, eventually, in_namespace, ip, ip_json, make_link};

/// Makes an interface with the addresses `.1` and `.2` of each family.
fn underlay() {
    make_link("under40");
    for address in ["192.0.2.1/24", "192.0.2.2/24", "2001:db8::1/64", "2001:db8::2/64"] {
        ip(&format!(
            "address add {address} dev under40{}",
            if address.contains(':') { " nodad" } else { "" }
        ));
    }
    ip("link set under40 up");
    eventually("duplicate address detection is through", || {
        !ip("-6 address show").contains("tentative")
    });
}

fn peer(address: &str) -> UdpSocket {
    let socket = UdpSocket::bind(address).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
    socket
}

/// Waits for datagrams.
fn wait_for<'a>(udp: &Udp, family: Family, buffer: &'a mut [u8]) -> Received<'a> {
    let socket = udp.fd(family).unwrap();
    let limit = Timespec { tv_sec: 5, tv_nsec: 0 };
    let ready = poll(&mut [PollFd::new(&socket, PollFlags::IN)], Some(&limit)).unwrap();
    assert_eq!(ready, 1, "no datagram within 5 s");
    udp.recv(family as usize, buffer).unwrap().unwrap()
}

/// Receives one datagram.
fn receive(udp: &Udp, family: Family) -> (Endpoint, Vec<u8>) {
    let mut buffer = [0; 2048];
    let received = wait_for(udp, family, &mut buffer);
    (received.from, received.datagrams().next().unwrap().to_vec())
}

/// Sends one datagram.
fn send(udp: &Udp, to: &Endpoint, datagram: &[u8]) -> io::Result<Sent> {
    send_all(udp, to, Ecn::NotCapable, datagram, datagram.len())
}

/// Sends datagrams of one size.
fn send_all(
    udp: &Udp,
    to: &Endpoint,
    ecn: Ecn,
    contents: &[u8],
    segment_size: usize,
) -> io::Result<Sent> {
    udp.send(&Transmit { to: *to, ecn, contents, segment_size })
}

#[test]
fn segmented_datagrams_arrive_unchanged_with_their_ecn_mark() {
    in_namespace(|| {
        underlay();
        let (from, to) = (Udp::bind(0, 0).unwrap(), Udp::bind(0, 0).unwrap());
        let contents: Vec<u8> = (0..10 * 1000 + 7).map(|i| (i / 1000) as u8).collect();
        for (family, server) in [(Family::V4, "192.0.2.2"), (Family::V6, "2001:db8::2")] {
            let server = Endpoint::from(SocketAddr::new(server.parse().unwrap(), to.port()));
            for mark in [Ecn::NotCapable, Ecn::Capable0, Ecn::Capable1, Ecn::Congested] {
                let sent = send_all(&from, &server, mark, &contents, 1000).unwrap();
                assert_eq!(sent, Sent::AsAsked);
                let mut buffer = vec![0; 65_536];
                let mut arrived: Vec<u8> = Vec::new();
                while arrived.len() < contents.len() {
                    let received = wait_for(&to, family, &mut buffer);
                    assert_eq!(received.ecn, mark, "{family:?}");
                    assert!(received.datagrams().all(|datagram| datagram.len() <= 1000));
                    arrived.extend(received.datagrams().flatten());
                }
                assert_eq!(arrived, contents, "{family:?}, {mark:?}");
            }
        }
    });
}

#[test]
fn replies_leave_from_the_called_address_while_it_exists() {
    in_namespace(|| {
        underlay();
        let udp = Udp::bind(0, 0).unwrap();
        let families = [
            (Family::V4, "192.0.2.1:0", "192.0.2.2", "192.0.2.2/24"),
            (Family::V6, "[2001:db8::1]:0", "2001:db8::2", "2001:db8::2/64"),
        ];
        for (family, client, server, prefix) in families {
            let client = peer(client);
            let server = SocketAddr::new(server.parse().unwrap(), udp.port());
            client.send_to(b"question", server).unwrap();
            let (from, datagram) = receive(&udp, family);
            assert_eq!(datagram, b"question");
            assert_eq!(from.address, client.local_addr().unwrap());
            assert_eq!(from.source.map(|source| source.address), Some(server.ip()));

            let mut buffer = [0; 64];
            assert_eq!(send(&udp, &from, b"answer").unwrap(), Sent::AsAsked);
            let (length, answered_from) = client.recv_from(&mut buffer).unwrap();
            assert_eq!((&buffer[..length], answered_from), (&b"answer"[..], server));

            // Without a source, the kernel uses the other address, so this test can fail.
            let no_source = Endpoint::from(from.address);
            assert_eq!(send(&udp, &no_source, b"answer").unwrap(), Sent::AsAsked);
            let other = client.recv_from(&mut buffer).unwrap().1;
            assert_ne!(other, server);

            ip(&format!("address delete {prefix} dev under40"));
            assert_eq!(send(&udp, &from, b"answer").unwrap(), Sent::WithoutSource);
            assert_eq!(client.recv_from(&mut buffer).unwrap().1, other);
        }
    });
}

#[test]
fn link_local_endpoint_keeps_its_scope() {
    in_namespace(|| {
        underlay();
        ip("address add fe80::aa/64 dev under40 nodad");
        let index = ip_json("link show dev under40")[0]["ifindex"].as_u64().unwrap() as u32;
        let udp = Udp::bind(0, 0).unwrap();
        let client = peer(&format!("[fe80::aa%{index}]:0"));
        let server = format!("[fe80::aa%{index}]:{}", udp.port());
        let mut from = None;
        eventually("the new address works", || {
            client.send_to(b"question", &server).unwrap();
            let mut buffer = [0; 64];
            from = udp.recv(Family::V6 as usize, &mut buffer).unwrap().map(|it| it.from);
            from.is_some()
        });
        let from = from.unwrap();
        assert_eq!(from.address, client.local_addr().unwrap());
        let source = Source { address: "fe80::aa".parse().unwrap(), interface: index };
        assert_eq!(from.source, Some(source));
        assert_eq!(send(&udp, &from, b"answer").unwrap(), Sent::AsAsked);
        assert_eq!(client.recv_from(&mut [0; 64]).unwrap().0, 6);
    });
}

#[test]
fn too_long_datagram_is_skipped() {
    in_namespace(|| {
        let udp = Udp::bind(0, 0).unwrap();
        let client = peer("127.0.0.1:0");
        for length in [1, 100, 101, 0, 50] {
            client.send_to(&vec![7; length], ("127.0.0.1", udp.port())).unwrap();
        }
        let lengths = [0; 6].map(|_| {
            let mut buffer = [0; 100];
            udp.recv(Family::V4 as usize, &mut buffer).unwrap().map(|received| received.len())
        });
        assert_eq!(lengths, [Some(1), Some(100), None, Some(0), Some(50), None]);
    });
}

#[test]
fn unreachable_peer_does_not_break_the_socket() {
    in_namespace(|| {
        let udp = Udp::bind(0, 0).unwrap();
        let gone = peer("127.0.0.1:0").local_addr().unwrap();
        for _ in 0..3 {
            let _ = send(&udp, &Endpoint::from(gone), b"is anybody there?").unwrap();
        }
        let client = peer("127.0.0.1:0");
        client.send_to(b"here", ("127.0.0.1", udp.port())).unwrap();
        assert_eq!(receive(&udp, Family::V4).1, b"here");
    });
}

#[test]
fn datagrams_above_the_path_mtu_are_fragmented() {
    in_namespace(|| {
        let tun = Tun::create("hush41").unwrap();
        ip("address add 192.0.2.1/24 dev hush41");
        ip("link set hush41 mtu 1000 up");
        let udp = Udp::bind(0, 0).unwrap();
        let to = Endpoint::from("192.0.2.9:51820".parse::<SocketAddr>().unwrap());
        let sent = send_all(&udp, &to, Ecn::NotCapable, &[7; 1400 + 100], 1400).unwrap();
        assert_eq!(sent, Sent::AsAsked);
        let mut fragments = Vec::new();
        let mut buffer = [0; 2048];
        while let Ok((_, length)) = tun.recv(&mut buffer) {
            let packet = &buffer[HEADROOM..];
            // Only IPv4: the kernel sends IPv6 packets on a new interface.
            if packet[0] == 0x45 {
                fragments.push((length, packet[6] & 0xe0));
            }
        }
        // Flags: 0x40 would be DF, 0x20 is "more fragments".
        assert_eq!(fragments, [(996, 0x20), (452, 0), (128, 0)]);
    });
}

#[test]
fn path_mtu_follows_the_route() {
    in_namespace(|| {
        underlay();
        let mtu = |fwmark, to: &str| Paths::open(fwmark).mtu(to.parse().unwrap());
        assert_eq!(mtu(0, "192.0.2.9:51820").unwrap(), 1500);
        assert_eq!(mtu(0, "[2001:db8::9]:51820").unwrap(), 1500);
        ip("route add 198.51.100.0/24 dev under40 mtu 1300");
        ip("route add 2001:db8:1::/48 dev under40 mtu 1290");
        assert_eq!(mtu(0, "198.51.100.1:51820").unwrap(), 1300);
        assert_eq!(mtu(0, "[2001:db8:1::1]:51820").unwrap(), 1290);
        let error = mtu(0, "203.0.113.1:51820").unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::NetworkUnreachable);
        // A firewall mark can select another routing table.
        ip("rule add fwmark 7 table 77");
        ip("route add 203.0.113.0/24 dev under40 mtu 1400 table 77");
        assert_eq!(mtu(7, "203.0.113.1:51820").unwrap(), 1400);
    });
}

#[test]
fn adopted_sockets_keep_port_and_queue() {
    in_namespace(|| {
        underlay();
        let copies = |udp: &Udp| -> Vec<_> {
            let sockets = [Family::V4, Family::V6].into_iter().filter_map(|family| udp.fd(family));
            sockets.map(|fd| fd.try_clone_to_owned().unwrap()).collect()
        };
        let before = Udp::bind(0, 0).unwrap();
        let port = before.port();
        peer("192.0.2.2:0").send_to(b"waits", ("192.0.2.1", port)).unwrap();
        let stored = copies(&before);
        drop(before);
        assert!(Udp::bind(port, 0).is_err(), "the descriptors must keep the port");
        let udp = Udp::adopt(stored, port, 7).unwrap();
        assert_eq!(receive(&udp, Family::V4).1, b"waits");
        assert_eq!(udp.port(), port);

        // A missing socket of the other family is opened.
        let stored = copies(&udp).pop().unwrap();
        drop(udp);
        let udp = Udp::adopt(vec![stored], port, 0).unwrap();
        assert!(udp.fd(Family::V4).is_some() && udp.fd(Family::V6).is_some());
        let mut twice = copies(&udp);
        twice.push(twice[0].try_clone().unwrap());
        assert!(Udp::adopt(twice, port, 0).unwrap_err().to_string().contains("a second socket"));
        assert!(Udp::adopt(copies(&udp), port + 1, 0).unwrap_err().to_string().contains("bound"));
        assert!(Udp::adopt(Vec::new(), port, 0).is_err());
    });
}

#[test]
fn bind_error_names_the_fix() {
    in_namespace(|| {
        let taken = Udp::bind(51820, 0).unwrap();
        let error = Udp::bind(51820, 0).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::AddrInUse);
        let error = error.to_string();
        let fix = "`ss -uanp 'sport = :51820'` shows its owner, unless that is the kernel's WireGuard. \
            Change the port in this machine's endpoint, and in listen_port if that is set. Edit your copy of the file";
        assert!(error.contains("UDP port 51820 on IPv4") && error.contains(fix), "{error}");
        drop(taken);
        drop_capabilities();
        let error = Udp::bind(53, 0).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::PermissionDenied);
        let error = error.to_string();
        assert!(error.contains("CAP_NET_BIND_SERVICE") && error.contains("above 1023"), "{error}");
        let error = Udp::bind(51820, 7).unwrap_err().to_string();
        assert!(error.contains("a fwmark needs CAP_NET_ADMIN"), "{error}");
    });
}

#[test]
fn datagrams_pass_although_dockers_dns_server_has_the_port() {
    in_namespace(|| {
        underlay();
        let _dns_server = peer("127.0.0.11:51820");
        let error = Udp::bind(51820, 0).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::AddrInUse, "there is no default route yet");
        ip("route add default dev under40 src 192.0.2.2");
        let udp = Udp::bind(51820, 0).unwrap();

        let peer = peer("192.0.2.1:0");
        peer.send_to(b"request", "192.0.2.2:51820").unwrap();
        let (from, request) = receive(&udp, Family::V4);
        assert_eq!(request, b"request");
        assert_eq!(send(&udp, &from, b"response").unwrap(), Sent::AsAsked);
        let (_, source) = peer.recv_from(&mut [0; 8]).unwrap();
        assert_eq!(source.to_string(), "192.0.2.2:51820");
    });
}

#[test]
fn only_dockers_dns_server_may_share_the_port() {
    in_namespace(|| {
        underlay();
        ip("route add default dev under40 src 192.0.2.2");
        for owners in [
            &["0.0.0.0"][..],
            &["127.0.0.1"],
            &["192.0.2.1"],
            &["127.0.0.11", "127.0.0.1"],
            &["127.0.0.11", "[::1]"],
            &["127.0.0.11", "192.0.2.2"],
        ] {
            let _owners: Vec<_> = owners.iter().map(|ip| peer(&format!("{ip}:51820"))).collect();
            let error = Udp::bind(51820, 0).map(drop).map_err(|error| error.kind());
            assert_eq!(error, Err(io::ErrorKind::AddrInUse), "{owners:?}");
        }
    });
}
