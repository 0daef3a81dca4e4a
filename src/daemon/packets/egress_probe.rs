//! The egress probe: tests whether gossip from this host reaches the tunnel, or an outbound
//! firewall drops it.
//!
//! A probe is needed because the packets that such a firewall drops never reach the interface, so
//! the worker cannot see them.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::os::fd::AsFd;
use std::time::Duration;

use super::{Ended, Handle};
use crate::sys;
use crate::tunnel::{Device, PublicKey};

/// Interval of the probes.
pub(crate) const INTERVAL: Duration = Duration::from_secs(5);

/// Sends a datagram through `interface` to the gossip port of each member. The packet loop
/// intercepts these datagrams.
///
/// Also retransmits SYNs that the firewall of a peer has dropped.
///
/// # Errors
/// [`Ended`].
pub(crate) async fn send(
    packets: &Handle,
    interface: &str,
    members: &[(PublicKey, SocketAddr)],
) -> Result<(), Ended> {
    let mut probes = Vec::new();
    for unspecified in [IpAddr::from(Ipv4Addr::UNSPECIFIED), Ipv6Addr::UNSPECIFIED.into()] {
        let members =
            members.iter().filter(|(_, address)| address.is_ipv4() == unspecified.is_ipv4());
        let members: Vec<_> = members.copied().collect();
        // A new socket makes each probe a new flow for a stateful firewall.
        if !members.is_empty()
            && let Ok(socket) = open(unspecified, interface)
        {
            probes.push((socket, members));
        }
    }

    // Send the probes from the packet loop's thread. The device then expects each probe before it
    // arrives, and the loop wakes up only once.
    let send = move |device: &mut Device, now| {
        for (socket, members) in &probes {
            send_from(socket, members, device);
        }
        device.retransmit_lost_syns(now);
    };
    packets.with(send).await
}

fn send_from(socket: &UdpSocket, members: &[(PublicKey, SocketAddr)], device: &mut Device) {
    let Ok(own) = socket.local_addr() else { return };
    let peers: Vec<_> = members.iter().map(|(peer, _)| *peer).collect();
    device.begin_egress_probe(own.port(), own.is_ipv4(), &peers);
    for (peer, address) in members {
        let sent = socket.send_to(&[], address);
        // If a firewall drops the probe, the send fails with EPERM, or seems to succeed. Any other
        // error makes the probe inconclusive.
        if sent.is_err_and(|error| error.raw_os_error() != Some(libc::EPERM)) {
            device.cancel_egress_probe(peer);
        }
    }
}

/// Opens a nonblocking socket that is bound to the interface.
///
/// This fails if the interface is in another namespace, and before Linux 5.7, where binding to an
/// interface requires a capability.
fn open(unspecified: IpAddr, interface: &str) -> io::Result<UdpSocket> {
    let socket = UdpSocket::bind((unspecified, 0))?;
    socket.set_nonblocking(true)?;
    sys::bind_to_interface(socket.as_fd(), interface)?;
    Ok(socket)
}
