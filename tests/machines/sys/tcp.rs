//! TCP sockets of the underlay.

use std::io::ErrorKind;
use std::net::{SocketAddr, TcpListener, TcpStream};

use hushwire::internals::sys::tcp;
use hushwire::internals::sys::udp::Family;
use nix::sys::socket::{getsockopt, sockopt::Mark};

use crate::netns::{in_namespace, ip, make_link};

#[test]
fn port_is_open_for_both_families_and_its_connections_have_the_mark() {
    in_namespace(|| {
        let listener = tcp::listen(443, 7).unwrap();
        listener.set_nonblocking(false).unwrap();
        for at in ["127.0.0.1:443", "[::1]:443"] {
            let at: SocketAddr = at.parse().unwrap();
            let _peer = TcpStream::connect(at).unwrap();
            let (accepted, from) = listener.accept().unwrap();
            assert_eq!(from.ip().to_canonical(), at.ip());
            assert_eq!(getsockopt(&accepted, Mark).unwrap(), 7);
        }
        let opened = tcp::open(Family::V4, 7).unwrap();
        assert_eq!(getsockopt(&opened, Mark).unwrap(), 7);
    });
}

/// `ss -K` for a server's port would disconnect its clients.
#[test]
fn hint_for_a_taken_port_closes_only_what_may_be_an_outgoing_connection() {
    in_namespace(|| {
        for (port, is_ephemeral) in [(443, false), (32767, false), (32768, true)] {
            let _owner = tcp::listen(port, 0).unwrap();
            let error = tcp::listen(port, 0).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::AddrInUse);
            let hint = error.to_string();
            assert!(hint.contains(&format!("`ss -tanp 'sport = :{port}'` shows it")), "{hint}");
            assert_eq!(hint.contains("ss -K"), is_ephemeral, "{hint}");
            assert!(hint.contains("change the port") && !hint.contains("stop"), "{hint}");
        }
    });
}

#[test]
fn peer_connects_although_dockers_dns_server_has_the_port() {
    in_namespace(|| {
        make_link("under41");
        ip("address add 192.0.2.2/24 dev under41");
        ip("link set under41 up");
        ip("route add default dev under41");
        let _dns_server = TcpListener::bind("127.0.0.11:51820").unwrap();

        let listener = tcp::listen(51820, 7).unwrap();
        listener.set_nonblocking(false).unwrap();
        let _peer = TcpStream::connect("192.0.2.2:51820").unwrap();
        assert_eq!(getsockopt(&listener.accept().unwrap().0, Mark).unwrap(), 7);
        assert_eq!(tcp::listen(51820, 0).unwrap_err().kind(), ErrorKind::AddrInUse);
    });
}
