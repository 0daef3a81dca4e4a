//! The egress probe: tests whether gossip from this host reaches the tunnel, or an outbound firewall drops it.
//!
//! What such a firewall drops never reaches the interface, so the worker cannot count it.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use tokio::net::UdpSocket;

use super::{Ended, Handle};
use crate::tunnel::PublicKey;

/// Interval of the probes.
pub const INTERVAL: Duration = Duration::from_secs(5);

/// Sends a datagram to the gossip port of each member through this interface. The packet loop intercepts it.
///
/// Also retransmits SYNs that the firewall of a peer has dropped.
///
/// # Errors
/// [`Ended`].
pub async fn send(
    packets: &Handle,
    interface: &str,
    members: &[(PublicKey, SocketAddr)],
) -> Result<(), Ended> {
    for any in [IpAddr::from(Ipv4Addr::UNSPECIFIED), Ipv6Addr::UNSPECIFIED.into()] {
        let is_ipv4 = any.is_ipv4();
        let members = members.iter().filter(|(_, address)| address.is_ipv4() == is_ipv4);
        let members: Vec<_> = members.copied().collect();
        if members.is_empty() {
            continue;
        }
        // A new socket makes each probe a new flow for a stateful firewall.
        let Ok((socket, port)) = open(any, interface).await else { continue };
        let peers: Vec<_> = members.iter().map(|(peer, _)| *peer).collect();
        packets.with(move |device, _| device.begin_egress_probe(port, is_ipv4, &peers)).await?;
        for (peer, address) in members {
            let sent = socket.send_to(&[], address).await;
            // A firewall drops it with EPERM, or without an error.
            if sent.is_err_and(|error| error.raw_os_error() != Some(libc::EPERM)) {
                packets.with(move |device, _| device.cancel_egress_probe(&peer)).await?;
            }
        }
    }
    // Waiting for the result would cost a wakeup.
    packets.command(|packets, now| packets.device.retransmit_lost_syns(now));
    Ok(())
}

/// Opens a socket that is bound to the interface, and returns its port.
///
/// This fails if the interface is in another namespace, and before Linux 5.7, which requires a capability for it.
async fn open(any: IpAddr, interface: &str) -> io::Result<(UdpSocket, u16)> {
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.bind_device(Some(interface.as_bytes()))?;
    let port = socket.local_addr()?.port();
    Ok((socket, port))
}
