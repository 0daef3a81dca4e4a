//! The layouts of the structs in netlink messages that the `libc` crate does not have on every
//! target.
//!
//! They serve only `offset_of!` and `size_of`: no bytes are ever cast to them.

/// `struct inet_diag_req_v2` of `linux/inet_diag.h`: a request for sockets.
#[repr(C)]
pub(crate) struct InetDiagReq {
    pub(crate) family: u8,
    pub(crate) protocol: u8,
    _ext: u8,
    _pad: u8,
    pub(crate) states: u32,
    pub(crate) id: InetDiagSockId,
}

/// `struct inet_diag_msg` of `linux/inet_diag.h`: a socket.
#[repr(C)]
pub(crate) struct InetDiagMsg {
    _family: u8,
    _state: u8,
    _timer: u8,
    _retrans: u8,
    pub(crate) id: InetDiagSockId,
    _expires: u32,
    _rqueue: u32,
    _wqueue: u32,
    pub(crate) uid: u32,
    pub(crate) inode: u32,
}

/// `struct inet_diag_sockid` of `linux/inet_diag.h`. Ports and addresses are in network byte order.
#[repr(C)]
pub(crate) struct InetDiagSockId {
    pub(crate) sport: u16,
    _dport: u16,
    pub(crate) src: [u32; 4],
    _dst: [u32; 4],
    _interface: u32,
    pub(crate) cookie: [u32; 2],
}
