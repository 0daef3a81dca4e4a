//! `hushwire NAME` in network namespaces, with all interfaces, sockets and processes removed at the
//! end.
//!
//! ```text
//!      left                          underlay                           right
//!  +-----------------+   +-------------------------------+   +-----------------+
//!  |      wg1 -------+---+--- wg1.sock       wg2.sock ---+---+------ wg2       |
//!  |  10.99.0.1/24   |   |    UDP 10000  lo  UDP 20000   |   |  10.99.0.2/24   |
//!  |  fd00:99::1/64  |   |    127.0.0.1/8, ::1/128       |   |  fd00:99::2/64  |
//!  +-----------------+   +-------------------------------+   +-----------------+
//! ```
//!
//! Both devices are made in `underlay`, where their sockets stay. Then each TUN is moved to a
//! namespace that has no other interface. Tests with another underlay draw it at their top.
//!
//! - [`throughput`]: 1 GiB by TCP and 8 MiB by UDP, for all address families, directions and two
//!   MTUs
//! - [`basics`]: ping, counters, roaming, listen ports, allowed IPs
//! - [`nat`]: a peer behind NAT with a timeout of 2 s; [`sources`]: changing local addresses
//! - [`quiet`]: a routing loop, and 1,000 silent peers
//!
//! Plain `cargo test` omits this suite, because it takes minutes. `HUSHWIRE=FILE` tests another
//! program, such as the optimised one of the packages.
#![allow(clippy::disallowed_methods, reason = "a test reads the clock and the environment")]
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "tests print measurements")]

mod basics;
mod device;
mod nat;
mod quiet;
mod sources;
#[expect(dead_code, reason = "other suites use the rest")]
#[path = "../../support/mod.rs"]
mod support;
mod throughput;
