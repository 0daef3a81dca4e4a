//! Tests whether gossip from this machine reaches the tunnel, or a firewall for what leaves drops it.
//!
//! No packet that such a firewall drops reaches the interface, so the worker cannot count them.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use tokio::net::UdpSocket;

use super::{Ended, Handle};
use crate::tunnel::PublicKey;

/// Interval of the tests.
pub const INTERVAL: Duration = Duration::from_secs(5);

impl Handle {
    /// Sends a datagram to the gossip port of each member, through the interface of this name. The packet loop takes it out
    /// of the tunnel. Also tries connections again that the firewall of a peer has dropped.
    ///
    /// # Errors
    /// [`Ended`].
    pub async fn test_way_out(
        &self,
        interface: &str,
        members: &[(PublicKey, SocketAddr)],
    ) -> Result<(), Ended> {
        for any in [IpAddr::from(Ipv4Addr::UNSPECIFIED), Ipv6Addr::UNSPECIFIED.into()] {
            let is_ipv4 = any.is_ipv4();
            let members = members.iter().filter(|(_, address)| address.is_ipv4() == is_ipv4);
            let members: Vec<_> = members.copied().collect();
            // Each test is a new flow for a firewall.
            let Ok((socket, port)) = open(any, interface).await else { continue };
            let peers: Vec<_> = members.iter().map(|(peer, _)| *peer).collect();
            self.with(move |device, _| device.begin_test(port, is_ipv4, &peers)).await?;
            for (peer, address) in members {
                let sent = socket.send_to(&[], address).await;
                // A firewall drops it with this error, or without one.
                if sent.is_err_and(|error| error.raw_os_error() != Some(libc::EPERM)) {
                    self.with(move |device, _| device.cancel_test(&peer)).await?;
                }
            }
        }
        self.with(|device, now| device.repeat_lost_requests(now)).await
    }
}

/// Opens a socket that sends through the interface alone, and returns its port.
///
/// This fails if the interface is in another namespace, and before Linux 5.7, which takes a right for it.
async fn open(any: IpAddr, interface: &str) -> io::Result<(UdpSocket, u16)> {
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.bind_device(Some(interface.as_bytes()))?;
    let port = socket.local_addr()?.port();
    Ok((socket, port))
}
