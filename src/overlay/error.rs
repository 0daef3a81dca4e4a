//! The errors of the overlay: why interface, routes or firewall are not as declared.

use std::fmt;
use std::io;
use std::path::PathBuf;

use ipnet::IpNet;

use crate::sys::platform::Platform;
use crate::sys::tun::{self, Owner};

/// A reason why the overlay is not as declared. Its text is one line that also says what to do.
#[derive(Debug)]
pub enum Error {
    /// `/dev/net/tun` cannot be opened.
    NoTunDevice(io::Error),
    /// `CAP_NET_ADMIN` is missing.
    NotPermitted { interface: String, action: String },
    /// Another process holds the TUN.
    Busy { interface: String, owner: Option<Owner> },
    /// The TUN driver failed for another reason.
    Tun { interface: String, error: io::Error },
    /// The network namespace at this path cannot be opened.
    Namespace { path: PathBuf, error: io::Error },
    /// The kernel rejected the firewall table.
    Firewall(io::Error),
    /// The interface was deleted.
    Gone(io::Error),
    /// The kernel rejected a change to the interface.
    Interface { interface: String, action: String, error: io::Error },
    /// All addresses are IPv6, which is disabled.
    Ipv6Disabled { interface: String, network: IpNet },
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoTunDevice(error) => write!(f, "cannot open /dev/net/tun: {error}; {}", Platform::detect().tun_fix()),
            Self::NotPermitted { interface, action } => {
                write!(f, "interface {interface}: cannot {action} without CAP_NET_ADMIN: {}", Platform::detect().net_admin_fix())
            }
            Self::Busy { interface, owner: Some(Owner { pid, command, here: true }) } => write!(
                f,
                "interface {interface}: in use by process {pid} ({command}); stop that process, or choose another \
                 interface name"
            ),
            Self::Busy { interface, .. } => write!(
                f,
                "interface {interface}: in use by a process of another network namespace or container; stop that \
                 process, or choose another interface name"
            ),
            Self::Tun { interface, error } if error.raw_os_error() == Some(libc::EINVAL) => write!(
                f,
                "interface {interface}: exists, and is not a TUN or has other settings; choose another \
                 interface name, or delete that interface if no program needs it"
            ),
            Self::Tun { interface, error } => {
                write!(f, "interface {interface}: cannot create the TUN: {error}")
            }
            Self::Namespace { path, error } => {
                write!(f, "network namespace {}: {error}; ", path.display())?;
                f.write_str(match error.raw_os_error() {
                    Some(libc::ENOENT) => "create it with `ip netns add`, or correct netns",
                    Some(libc::EPERM) => {
                        "CAP_SYS_ADMIN is needed to enter it: run as root, or see \
                         hushwire.service.d/container.conf"
                    }
                    // A file in /proc needs ptrace access to that process, even for root.
                    Some(libc::EACCES) => "name a file that hushwire may open, such as /run/netns/NAME",
                    _ => "name the file of a network namespace, such as /run/netns/NAME",
                })
            }
            Self::Firewall(error) => match error.raw_os_error() {
                Some(libc::EPERM) => {
                    write!(f, "cannot change the firewall table without CAP_NET_ADMIN: {}", Platform::detect().net_admin_fix())
                }
                // Filtered dumps (NETLINK_GET_STRICT_CHK) are the newest kernel feature that has no fallback.
                Some(libc::ENOPROTOOPT) => f.write_str(
                    "this kernel is too old: hushwire needs Linux 4.20 or later; install a newer kernel",
                ),
                Some(
                    libc::EPROTONOSUPPORT | libc::EOPNOTSUPP | libc::EAFNOSUPPORT | libc::ENOENT,
                ) => f.write_str(
                    "the kernel has no nf_tables, without which gossip could be sent unencrypted; load it with \
                     `modprobe nf_tables`, or use a kernel with CONFIG_NF_TABLES_INET",
                ),
                _ => write!(f, "firewall table: {error}"),
            },
            Self::Gone(error) => write!(f, "the interface cannot be found: {error}"),
            Self::Interface { interface, action, error } => {
                write!(f, "interface {interface}: cannot {action}: {error}")
            }
            Self::Ipv6Disabled { interface, network } => write!(
                f,
                "interface {interface}: cannot have {network}, because IPv6 is disabled; enable it \
                 with `sysctl net.ipv6.conf.all.disable_ipv6=0`, or use IPv4 addresses"
            ),
        }
    }
}

impl std::error::Error for Error {}

impl Error {
    /// Returns the error for a TUN that cannot be created.
    pub(super) fn of_tun(interface: &str, error: tun::CreateError) -> Self {
        let interface = interface.to_owned();
        match error {
            tun::CreateError::Device(error) => Self::NoTunDevice(error),
            tun::CreateError::Interface(error) => match error.raw_os_error() {
                Some(libc::EPERM) => {
                    Self::NotPermitted { interface, action: "create the interface".to_owned() }
                }
                Some(libc::EBUSY) => {
                    let owner = tun::owner(&interface);
                    Self::Busy { interface, owner }
                }
                _ => Self::Tun { interface, error },
            },
        }
    }

    /// Returns true if the error persists until an operator intervenes.
    pub fn is_lasting(&self) -> bool {
        match self {
            Self::NoTunDevice(_) | Self::NotPermitted { .. } | Self::Ipv6Disabled { .. } => true,
            // `ip netns add` first creates the file and then mounts the namespace there.
            Self::Namespace { error, .. } => {
                !matches!(error.raw_os_error(), Some(libc::ENOENT | libc::EINVAL))
            }
            Self::Firewall(error) => error.kind() != io::ErrorKind::Interrupted,
            // Another program may release the name.
            Self::Busy { .. } | Self::Tun { .. } | Self::Gone(_) | Self::Interface { .. } => false,
        }
    }
}
