//! System calls and netlink, with a new process and network namespace for each test.
//!
//! ```text
//!   +-----------------------------------------------------------------+
//!   |  lo    hushN = the TUN under test    underN = the "underlay"    |
//!   +-----------------------------------------------------------------+
//! ```
//!
//! `scripts/test.sh sys` runs them. The program `ip` shows the kernel's state. TUN names differ
//! between tests, because `/proc/PID/fdinfo` shows the TUNs of all namespaces.

mod descriptors;
mod netns;
mod tcp;
mod udp;
