//! Control messages of `sendmsg` and `recvmsg`: local address, ECN bits and segment size of a
//! datagram.
//!
//! Nothing here makes a system call. Family, level, type and length are checked before a value is
//! read.
#![expect(unsafe_code, reason = "each block says why it is sound")]

use std::mem::size_of;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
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

    /// Size of the buffer, which limits how many bytes the kernel may write.
    pub(super) const LEN: usize = CONTROL_LEN;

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

    fn put<T: KernelData>(&mut self, level: i32, kind: i32, value: T, message: &mut libc::msghdr) {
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

    /// Reads the control messages of a received datagram; `length` is the kernel's
    /// `msg_controllen`.
    pub(super) fn read(&self, length: usize) -> Ancillary {
        let mut ancillary = Ancillary::default();
        let mut rest = self.bytes.get(..length.min(CONTROL_LEN)).unwrap_or_default();
        while let Some((header, value, next)) = first_control(rest) {
            ancillary.set(header.cmsg_level, header.cmsg_type, value);
            rest = next;
        }
        ancillary
    }
}

/// The control messages of a received datagram.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Ancillary {
    /// The local address and the interface at which the datagram arrived.
    pub(super) source: Option<Source>,
    /// The ECN bits of its IP header.
    pub(super) ecn: Ecn,
    /// Length of each coalesced datagram but the last; `None` for a single datagram.
    pub(super) segment_size: Option<usize>,
}

impl Ancillary {
    fn set(&mut self, level: i32, kind: i32, value: &[u8]) {
        match (level, kind) {
            (libc::IPPROTO_IP, libc::IP_PKTINFO) => {
                self.source = read::<libc::in_pktinfo>(value).map(|info| Source {
                    address: Ipv4Addr::from(u32::from_be(info.ipi_spec_dst.s_addr)).into(),
                    interface: info.ipi_ifindex as u32,
                });
            }
            (libc::IPPROTO_IPV6, libc::IPV6_PKTINFO) => {
                let source = read::<libc::in6_pktinfo>(value).map(|info| Source {
                    address: Ipv6Addr::from(info.ipi6_addr.s6_addr).into(),
                    interface: info.ipi6_ifindex,
                });
                // A datagram cannot be sent from a multicast address.
                self.source = source.filter(|source| !source.address.is_multicast());
            }
            // The value is one byte for IPv4 (net/ipv4/ip_sockglue.c, ip_cmsg_recv_tos), an int for
            // IPv6.
            (libc::IPPROTO_IP, libc::IP_TOS) | (libc::IPPROTO_IPV6, libc::IPV6_TCLASS) => {
                let class = read::<libc::c_int>(value).map(|class| class as u8);
                self.ecn = Ecn::from_bits(class.or(value.first().copied()).unwrap_or(0));
            }
            (libc::IPPROTO_UDP, libc::UDP_GRO) => {
                let size = read::<libc::c_int>(value).and_then(|size| usize::try_from(size).ok());
                self.segment_size = size.filter(|size| *size > 0);
            }
            _ => {}
        }
    }
}

/// Splits off the first control message: its header, its value, and the remaining bytes.
fn first_control(bytes: &[u8]) -> Option<(libc::cmsghdr, &[u8], &[u8])> {
    let header = read::<libc::cmsghdr>(bytes)?;
    // `cmsg_len` has 32 bits in musl.
    let length: usize = header.cmsg_len as _;
    let value = bytes.get(CONTROL_HEADER_LEN..length)?;
    // The next message is aligned to a machine word (CMSG_ALIGN).
    let next = length.checked_next_multiple_of(size_of::<usize>())?;
    Some((header, value, bytes.get(next..).unwrap_or_default()))
}

/// A type that the kernel writes into a control message.
///
/// # Safety
///
/// Any bytes must be a valid value, as for an integer or a structure of integers.
unsafe trait KernelData: Copy {}

// SAFETY: this is a structure of integers.
unsafe impl KernelData for libc::cmsghdr {}
// SAFETY: as above.
unsafe impl KernelData for libc::in_pktinfo {}
// SAFETY: as above.
unsafe impl KernelData for libc::in6_pktinfo {}
// SAFETY: this is an integer.
unsafe impl KernelData for libc::c_int {}
// SAFETY: this is an integer.
unsafe impl KernelData for u16 {}

/// Reads a value from the first bytes; `None` if there are too few.
fn read<T: KernelData>(bytes: &[u8]) -> Option<T> {
    let bytes = bytes.get(..size_of::<T>())?;
    // SAFETY: enough bytes are there, any bytes are a valid T, and the read needs no alignment.
    Some(unsafe { bytes.as_ptr().cast::<T>().read_unaligned() })
}

#[cfg(test)]
mod tests {
    use std::mem::MaybeUninit;

    use super::*;

    fn round_trip(source: Source) -> Option<Source> {
        // SAFETY: plain C data.
        let mut message: libc::msghdr = unsafe { MaybeUninit::zeroed().assume_init() };
        let mut control = Control::empty();
        control.put_source(&source, &mut message);
        control.read(message.msg_controllen as _).source
    }

    #[test]
    fn interface_is_set_only_for_a_link_local_source() {
        let source = |text: &str| Source { address: text.parse().unwrap(), interface: 7 };
        let interface = |text: &str| round_trip(source(text)).unwrap().interface;
        assert_eq!(interface("fe80::1"), 7);
        assert_eq!(interface("169.254.1.1"), 7);
        assert_eq!(interface("192.0.2.1"), 0);
        assert_eq!(interface("2001:db8::1"), 0);
        let address = round_trip(source("2001:db8::1")).unwrap().address;
        assert_eq!(address, source("2001:db8::1").address);
    }

    #[test]
    fn truncated_or_unknown_control_message_gives_no_source() {
        // SAFETY: plain C data.
        let mut message: libc::msghdr = unsafe { MaybeUninit::zeroed().assume_init() };
        let mut control = Control::empty();
        let source = Source { address: "2001:db8::1".parse().unwrap(), interface: 7 };
        control.put_source(&source, &mut message);
        assert_eq!(control.read(0).source, None);
        assert_eq!(control.read(size_of::<libc::cmsghdr>() - 1).source, None);
        // SAFETY: `control` is aligned for a `cmsghdr`, and `put_source` has written one at its
        // start.
        let header = unsafe { &mut *(&raw mut control).cast::<libc::cmsghdr>() };
        header.cmsg_len = (size_of::<libc::cmsghdr>() + 1) as _;
        assert_eq!(control.read(Control::LEN).source, None, "one byte of a value");
        // SAFETY: as above.
        let header = unsafe { &mut *(&raw mut control).cast::<libc::cmsghdr>() };
        header.cmsg_len = usize::MAX as _;
        header.cmsg_type = libc::IPV6_TCLASS;
        assert_eq!(control.read(Control::LEN).source, None, "another type, longer than the buffer");
        assert_eq!(Control::empty().read(Control::LEN).source, None);
    }

    #[test]
    fn ecn_bits_stand_beside_a_source() {
        for (address, ipv4) in [("192.0.2.1", true), ("2001:db8::1", false)] {
            // SAFETY: plain C data.
            let mut message: libc::msghdr = unsafe { MaybeUninit::zeroed().assume_init() };
            let mut control = Control::empty();
            let source = Source { address: address.parse().unwrap(), interface: 0 };
            control.put_source(&source, &mut message);
            control.put_ecn(Ecn::Congested, ipv4, &mut message);
            let read = control.read(message.msg_controllen as _);
            let marked =
                Ancillary { source: Some(source), ecn: Ecn::Congested, segment_size: None };
            assert_eq!(read, marked);
        }
    }
}
