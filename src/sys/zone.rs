//! The zones of link-local IPv6 addresses, such as `eth0` in `fe80::1%eth0`.

/// Returns the index of a network interface in the namespace of this process.
pub(crate) fn zone_index(name: &str) -> Option<u32> {
    let socket = std::net::UdpSocket::bind("[::]:0").ok()?;
    rustix::net::netdevice::name_to_index(socket, name).ok()
}
