//! Control messages of `sendmsg`: local address, ECN bits and segment size of a datagram.
//!
//! They are written here, because nix allocates for each message that it sends. Nothing here makes
//! a system call.
#![expect(unsafe_code, reason = "each block says why it is sound")]

use std::mem::size_of;
use std::net::IpAddr;
use std::ptr;

use crate::net::datagram::Source;
use crate::net::ip::Ecn;

/// Total size of the three control messages of a datagram: packet information (IPv6 has the larger
/// form), TOS or traffic class, and segment size.
const CONTROL_LEN: usize = space::<libc::in6_pktinfo>() + 2 * space::<libc::c_int>();

/// Returns the size of a control message with a value of this type, with padding.
const fn space<T>() -> usize {
    // SAFETY: CMSG_SPACE is arithmetic on its argument.
    unsafe { libc::CMSG_SPACE(size_of::<T>() as libc::c_uint) as usize }
}

/// Size of a control message's header.
const CONTROL_HEADER_LEN: usize =
    // SAFETY: CMSG_LEN is arithmetic on its argument.
    unsafe { libc::CMSG_LEN(0) } as usize;

/// The control messages of one datagram.
#[repr(C)]
#[derive(Clone, Copy)]
pub(super) struct Control {
    /// `cmsghdr` must be aligned to a machine word.
    align: [libc::cmsghdr; 0],
    bytes: [u8; CONTROL_LEN],
}

impl Control {
    /// Returns a buffer without control messages.
    pub(super) fn empty() -> Self {
        Self { align: [], bytes: [0; CONTROL_LEN] }
    }

    /// Returns the buffer, for `recvmsg` to fill.
    pub(super) fn as_mut_bytes(&mut self) -> &mut [u8] {
        &mut self.bytes
    }

    /// Adds the packet information that makes a datagram leave from `source`.
    ///
    /// The interface is set only for a link-local source, whose address is ambiguous without it.
    /// For any other source, setting it would force the datagram out of that interface: the kernel
    /// then treats an IPv4 destination without a route as a neighbour (net/ipv4/route.c,
    /// `ip_route_output_key_hash_rcu`: "Assume, that the destination is on link"), and datagrams
    /// would vanish after a route has moved. Kernel WireGuard, too, sets the address alone.
    pub(super) fn put_source(&mut self, source: &Source, message: &mut libc::msghdr) {
        match source.address {
            IpAddr::V4(address) => {
                let info = libc::in_pktinfo {
                    ipi_ifindex: if address.is_link_local() { source.interface as i32 } else { 0 },
                    ipi_spec_dst: libc::in_addr { s_addr: u32::from(address).to_be() },
                    ipi_addr: libc::in_addr { s_addr: 0 },
                };
                self.put(libc::IPPROTO_IP, libc::IP_PKTINFO, info, message);
            }
            IpAddr::V6(address) => {
                let link_local = address.is_unicast_link_local();
                let info = libc::in6_pktinfo {
                    ipi6_addr: libc::in6_addr { s6_addr: address.octets() },
                    ipi6_ifindex: if link_local { source.interface } else { 0 },
                };
                self.put(libc::IPPROTO_IPV6, libc::IPV6_PKTINFO, info, message);
            }
        }
    }

    /// Adds the ECN bits of the datagram's IP header.
    pub(super) fn put_ecn(&mut self, ecn: Ecn, ipv4: bool, message: &mut libc::msghdr) {
        let (level, kind) = if ipv4 {
            (libc::IPPROTO_IP, libc::IP_TOS)
        } else {
            (libc::IPPROTO_IPV6, libc::IPV6_TCLASS)
        };
        self.put(level, kind, ecn as libc::c_int, message);
    }

    /// Adds the size of the datagrams into which the kernel segments the payload.
    pub(super) fn put_segment_size(&mut self, bytes: u16, message: &mut libc::msghdr) {
        self.put(libc::IPPROTO_UDP, libc::UDP_SEGMENT, bytes, message);
    }

    fn put<T: Copy>(&mut self, level: i32, kind: i32, value: T, message: &mut libc::msghdr) {
        let end: usize = message.msg_controllen as _;
        let Some(slot) = self.bytes.get_mut(end..end + space::<T>()) else { return };
        // SAFETY: CMSG_LEN is arithmetic.
        let length = unsafe { libc::CMSG_LEN(size_of::<T>() as libc::c_uint) };
        // SAFETY: `cmsghdr` consists of integers, so all zeros is a valid value. A struct literal
        // would not compile with musl, which adds a private field.
        let mut header: libc::cmsghdr = unsafe { std::mem::zeroed() };
        header.cmsg_len = length as _;
        header.cmsg_level = level;
        header.cmsg_type = kind;
        let start = slot.as_mut_ptr();
        // SAFETY: `slot` has CMSG_SPACE bytes: a header, the value and padding. Both are plain data
        // and are written unaligned.
        unsafe {
            start.cast::<libc::cmsghdr>().write_unaligned(header);
            start.add(CONTROL_HEADER_LEN).cast::<T>().write_unaligned(value);
        }
        message.msg_control = ptr::from_mut(self).cast();
        message.msg_controllen = (end + space::<T>()) as _;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the level, type and value of each control message that `put` adds.
    fn written(put: impl Fn(&mut Control, &mut libc::msghdr)) -> Vec<(i32, i32, Vec<u8>)> {
        // SAFETY: plain C data.
        let mut message: libc::msghdr = unsafe { std::mem::zeroed() };
        let mut control = Control::empty();
        put(&mut control, &mut message);

        let mut all = Vec::new();
        // SAFETY: `message` points to `control`, and the macros stay within its length.
        unsafe {
            let mut next = libc::CMSG_FIRSTHDR(&message);
            while let Some(header) = next.as_ref() {
                let length: usize = header.cmsg_len as _;
                let value =
                    ptr::slice_from_raw_parts(libc::CMSG_DATA(next), length - CONTROL_HEADER_LEN);
                all.push((header.cmsg_level, header.cmsg_type, (*value).to_vec()));
                next = libc::CMSG_NXTHDR(&message, next);
            }
        }
        all
    }

    /// Returns the packet information of ip(7) or ipv6(7) for a source.
    fn packet_info(address: &str, interface: u32) -> (i32, i32, Vec<u8>) {
        let interface = &interface.to_ne_bytes()[..];
        match address.parse().unwrap() {
            IpAddr::V4(ip) => {
                (libc::IPPROTO_IP, libc::IP_PKTINFO, [interface, &ip.octets(), &[0; 4]].concat())
            }
            IpAddr::V6(ip) => {
                (libc::IPPROTO_IPV6, libc::IPV6_PKTINFO, [&ip.octets(), interface].concat())
            }
        }
    }

    #[test]
    fn interface_is_set_only_for_a_link_local_source() {
        for (address, interface) in
            [("fe80::1", 7), ("169.254.1.1", 7), ("192.0.2.1", 0), ("2001:db8::1", 0)]
        {
            let source = Source { address: address.parse().unwrap(), interface: 7 };
            let written = written(|control, message| control.put_source(&source, message));
            assert_eq!(written, [packet_info(address, interface)]);
        }
    }

    #[test]
    fn ecn_bits_stand_beside_a_source() {
        for (address, level, kind) in [
            ("192.0.2.1", libc::IPPROTO_IP, libc::IP_TOS),
            ("2001:db8::1", libc::IPPROTO_IPV6, libc::IPV6_TCLASS),
        ] {
            let source = Source { address: address.parse().unwrap(), interface: 0 };
            let written = written(|control, message| {
                control.put_source(&source, message);
                control.put_ecn(Ecn::Congested, source.address.is_ipv4(), message);
            });
            let congested = (level, kind, 3_i32.to_ne_bytes().to_vec());
            assert_eq!(written, [packet_info(address, 0), congested]);
        }
    }
}
