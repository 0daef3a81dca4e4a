//! Lets an unprivileged process check whether a firewall table currently protects an address in its
//! network namespace.
//!
//! The process sends itself a datagram that names the address. The table drops the datagram, and
//! the send call fails with `EPERM`. Nothing leaves the machine. A launcher may probe the table of
//! another version, so the datagram's format must never change.
//!
//! ```text
//! chain probe { hook output
//!               oif "lo" udp @th,64,64 "hushwire" @th,128,128 { every overlay address } drop }
//! ```

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, UdpSocket};

use ipnet::IpNet;

use super::nftables::{self, DROP, L4PROTO, LOOPBACK, OIF, Table, is, transport_has};
use crate::sys::netlink::Netlink;

const MARK: &[u8] = b"hushwire";
pub(super) const UDP_HEADER_LEN: usize = 8;

pub(super) fn add_chain(table: &mut Table, addresses: impl Iterator<Item = IpAddr>) {
    let addresses: Vec<_> = addresses.map(encode).collect();

    // `probe`: an output hook that drops a probe datagram from [`protects`] if the datagram names a
    // protected address.
    table.chain("probe", Some(libc::NF_INET_LOCAL_OUT));
    if !addresses.is_empty() {
        let is_probe = [
            is(OIF, LOOPBACK),
            is(L4PROTO, &[libc::IPPROTO_UDP as u8]),
            transport_has(UDP_HEADER_LEN, MARK),
            table.transport_has_any(UDP_HEADER_LEN + MARK.len(), &addresses),
        ];
        table.rule(&is_probe, DROP);
    }
}

/// Returns the addresses that an installed table protects.
pub(super) fn installed_addresses(kernel: &Netlink, table: &str) -> io::Result<Vec<IpNet>> {
    let keys = nftables::looked_up(kernel, table, "probe")?;
    let keys = keys.into_iter().filter_map(|key| <[u8; 16]>::try_from(key).ok());
    Ok(keys.map(|key| IpAddr::from(key).to_canonical().into()).collect())
}

/// Returns true if an installed table keeps packets to all of these addresses from leaving outside
/// the tunnel.
pub(crate) fn protects(addresses: impl IntoIterator<Item = IpAddr>) -> bool {
    // A probe that cannot be sent proves no protection.
    let Ok(socket) = open_probe_socket() else { return false };
    addresses.into_iter().all(|address| {
        let sent = socket.send(&[MARK, &encode(address)].concat());
        sent.is_err_and(|error| error.kind() == ErrorKind::PermissionDenied)
    })
}

/// Returns a socket that can send to itself.
fn open_probe_socket() -> io::Result<UdpSocket> {
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
    socket.connect(socket.local_addr()?)?;
    // First send a datagram that our table does not drop. If even that fails, another firewall is
    // dropping datagrams, and a dropped probe would not prove that our table exists.
    socket.send(MARK)?;
    Ok(socket)
}

/// Returns an address of either family as 16 bytes.
pub(super) fn encode(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    }
}
