//! Probes a peer's gossip port through the tunnel, over TCP and UDP, for `wait --tunnels` and
//! `doctor`.
//!
//! A host without a firewall responds even if nothing listens: with a reset, or an ICMP error.
//! The probes never bind the gossip port, which would keep an Alertmanager from starting.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr, TcpStream, UdpSocket};
use std::os::fd::OwnedFd;
use std::time::Duration;

use rustix::io::Errno;
use rustix::net::sockopt::{self, Timeout};
use rustix::net::{self, AddressFamily, Protocol, SocketFlags, SocketType, ipproto};

use crate::alertmanager::memberlist;
use crate::net::memberlist::ping_request;
use crate::net::tcp::RST;

/// The timeout for a response. It allows for one retransmitted SYN.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The type-of-service byte of our SYN, which tells a closed port from a firewall. Linux copies the
/// byte into the reset for a closed IPv4 port, whereas a firewall's `reject with tcp reset` sends
/// zero.
const SYN_TOS: u8 = 0x20;

/// The result of probing one peer.
#[derive(Debug)]
pub(super) enum Verdict {
    Passes,
    /// TCP passes. UDP may pass too, but the program on the port does not respond to our datagram.
    UdpUnknown,
    /// A probe has failed. The text says what was observed, as the start of a message.
    Blocked(String),
}

/// The response to one probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Response {
    /// A process has accepted the connection, or replied to the datagram.
    Open,
    Closed,
    Rejected,
    Silent,
}

/// Sends probes from this machine's overlay address, in the namespace of the calling thread.
pub(super) struct PortProbe {
    own: IpAddr,
    label: String,
    /// How the local gossip port responds to a datagram. The peers probably have the same setup, so
    /// expect the same response from them. `None` if the local probe could not be set up.
    own_udp_response: Option<Response>,
}

impl PortProbe {
    /// `own` is the gossip address of this machine, and `label` the cluster label.
    pub(super) fn new(own: SocketAddr, label: String) -> Self {
        Self { own: own.ip(), own_udp_response: ping(own.ip(), own, &label).ok(), label }
    }

    /// Probes one peer. `is_linux` is false if the peer's operating system is unknown.
    pub(super) fn run(&self, peer: SocketAddr, is_linux: bool) -> Verdict {
        self.try_run(peer, is_linux)
            .unwrap_or_else(|error| Verdict::Blocked(format!("cannot probe {peer}: {error}")))
    }

    fn try_run(&self, peer: SocketAddr, is_linux: bool) -> io::Result<Verdict> {
        let dropped = |protocol| Verdict::Blocked(format!("{protocol} to {peer} gets no response"));
        let rejected = |protocol| Verdict::Blocked(format!("{protocol} to {peer} is rejected"));
        let is_open = match connect(self.own, peer, is_linux)? {
            Response::Open => true,
            Response::Closed => false,
            Response::Rejected => return Ok(rejected("TCP")),
            Response::Silent => return Ok(dropped("TCP")),
        };

        let is_member = || is_open && memberlist::ping(peer, &self.label, b"", TIMEOUT);
        Ok(match (ping(self.own, peer, &self.label)?, self.own_udp_response) {
            (Response::Rejected, _) => rejected("UDP"),
            // A member listens on both TCP and UDP, unless it has TLS or is behind a proxy. Our own
            // member responds over UDP, so the peer's "closed" must come from a firewall.
            (Response::Closed, Some(Response::Open)) if is_member() => rejected("UDP"),
            (Response::Open | Response::Closed, _) => Verdict::Passes,
            // Our own gossip port is silent too, so a relay such as socat probably has the port on
            // both machines.
            (Response::Silent, Some(Response::Silent)) => Verdict::UdpUnknown,
            (Response::Silent, _) if !is_open || is_member() || memberlist::speaks_tls(peer) => {
                dropped("UDP")
            }
            // A member with another cluster label ignores the ping.
            (Response::Silent, _) => Verdict::UdpUnknown,
        })
    }
}

/// Returns true if a process accepts TCP connections at an address of this machine.
pub(super) fn is_listening(own: SocketAddr) -> bool {
    TcpStream::connect_timeout(&own, TIMEOUT).is_ok()
}

fn ping(own: IpAddr, to: SocketAddr, label: &str) -> io::Result<Response> {
    Ok(UdpPing::new(own, to, label, TIMEOUT)?.send())
}

/// A memberlist ping over UDP. It names no member, so any member acknowledges it.
pub(crate) struct UdpPing {
    socket: UdpSocket,
    request: Vec<u8>,
}

impl UdpPing {
    pub(crate) fn new(
        own: IpAddr,
        to: SocketAddr,
        label: &str,
        timeout: Duration,
    ) -> io::Result<Self> {
        let socket = UdpSocket::bind((own, 0))?;
        socket.connect(to)?;
        socket.set_read_timeout(Some(timeout))?;
        Ok(Self { socket, request: ping_request(label.as_bytes(), b"") })
    }

    /// Sends the ping, and waits for a response. A late response to an earlier ping counts too.
    pub(crate) fn send(&self) -> Response {
        let sent = self.socket.send(&self.request);
        match sent.and_then(|_| self.socket.recv(&mut [0; 1])).map_err(|error| error.kind()) {
            Ok(_) => Response::Open,
            Err(ErrorKind::ConnectionRefused) => Response::Closed,
            Err(ErrorKind::WouldBlock) => Response::Silent,
            Err(_) => Response::Rejected,
        }
    }
}

/// Opens a TCP connection, and closes it at once.
fn connect(own: IpAddr, to: SocketAddr, is_linux: bool) -> io::Result<Response> {
    let socket = TcpStream::from(bound_socket(own, SocketType::STREAM, None)?);
    sockopt::set_socket_timeout(&socket, Timeout::Send, Some(TIMEOUT))?;
    if own.is_ipv4() {
        sockopt::set_ip_tos(&socket, SYN_TOS)?;
    }
    let port = socket.local_addr()?.port();
    // connect(2) returns the same error for a closed port and for most firewall rejections, so
    // capture the response to tell them apart. Capturing needs CAP_NET_RAW. Without that
    // capability, we rely on the daemon's probes to detect a firewall.
    let capture = Capture::start(own, to.ip()).ok();

    Ok(match net::connect(&socket, &to) {
        Ok(()) => Response::Open,
        Err(Errno::INPROGRESS | Errno::TIMEDOUT) => Response::Silent,
        Err(Errno::CONNREFUSED) => match capture.map(|capture| capture.refusal(port)) {
            Some(Refusal::Icmp) => Response::Rejected,
            Some(Refusal::Reset { tos: Some(0) }) if is_linux => Response::Rejected,
            _ => Response::Closed,
        },
        Err(_) => Response::Rejected,
    })
}

fn bound_socket(own: IpAddr, kind: SocketType, protocol: Option<Protocol>) -> io::Result<OwnedFd> {
    let family = if own.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let socket = net::socket_with(family, kind, SocketFlags::CLOEXEC, protocol)?;
    net::bind(&socket, &SocketAddr::new(own, 0))?;
    Ok(socket)
}

/// The packet that has refused a connection.
enum Refusal {
    /// The type of service is `None` for IPv6.
    Reset {
        tos: Option<u8>,
    },
    Icmp,
}

/// A raw socket that receives a copy of each TCP segment from one peer.
struct Capture {
    socket: UdpSocket,
    is_ipv4: bool,
}

impl Capture {
    fn start(own: IpAddr, peer: IpAddr) -> io::Result<Self> {
        // The methods of `UdpSocket` work for any datagram socket with IP addresses.
        let socket = UdpSocket::from(bound_socket(own, SocketType::RAW, Some(ipproto::TCP))?);
        socket.connect((peer, 0))?;
        socket.set_nonblocking(true)?;
        Ok(Self { socket, is_ipv4: own.is_ipv4() })
    }

    /// Returns the kind of packet that has refused the connection from a local port.
    fn refusal(&self, port: u16) -> Refusal {
        let mut packet = [0; 128];
        while self.socket.recv(&mut packet).is_ok() {
            // With IPv4, a raw socket returns the IP header too, which has at most 60 bytes.
            let header = if self.is_ipv4 { 4 * usize::from(packet[0] & 0x0f) } else { 0 };
            let segment = &packet[header..];
            if segment[2..4] == port.to_be_bytes() && segment[13] & RST != 0 {
                return Refusal::Reset { tos: self.is_ipv4.then_some(packet[1]) };
            }
        }
        Refusal::Icmp
    }
}
