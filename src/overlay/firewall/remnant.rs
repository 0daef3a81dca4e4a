//! What remains of a table after hushwire has left: rules that drop only gossip to the overlay.
//!
//! A running Alertmanager redials its former members for hours, and would reach them by the default
//! route. Nothing reinstalls this table, so it ends with its namespace, or at the next boot.
//!
//! ```text
//! table inet hushwire_hush0 {
//!   chain home  { fib saddr . oif type local accept }
//!   chain clear { ip saddr { every overlay address } jump home
//!                 from or to port 9094 drop }
//!   chain leave { hook postrouting; oif "lo" accept
//!                 ip daddr { every overlay address } jump clear }
//! }
//! ```
//!
//! The full table has these chains too, so a hushwire that returns leaves no unused chain behind.

use std::collections::BTreeSet;
use std::io;

use ipnet::IpNet;
use libc::{IPPROTO_TCP as TCP, IPPROTO_UDP as UDP};

use super::nftables::{
    self, ACCEPT, DPORT, DROP, L4PROTO, LOOPBACK, OIF, SADDR, SADDR_OF_OIF, SPORT, Table, is, jump,
};
use super::probe;
use crate::sys::netlink::Netlink;

/// Replaces an installed table with its remnant, atomically. Returns false, and changes nothing, if
/// the table protects no address.
///
/// The addresses and ports come from the table itself, because the configuration may be gone.
pub(super) fn reduce(kernel: &Netlink, name: &str) -> io::Result<bool> {
    if !is_full(kernel, name)? {
        return Ok(!gossip_ports(kernel, name)?.is_empty());
    }

    let addresses = probe::installed_addresses(kernel, name)?;
    let ports = gossip_ports(kernel, name)?;
    if addresses.is_empty() || ports.is_empty() {
        return Ok(false);
    }

    match table(name, &addresses, &ports, true).replace(kernel) {
        // The kernel has no `fib` expression.
        Err(error) if error.raw_os_error() == Some(libc::ENOENT) => {
            table(name, &addresses, &ports, false).replace(kernel)?;
        }
        result => result?,
    }
    Ok(true)
}

/// Returns true if an installed table has the rules for an interface, unlike a remnant.
pub(super) fn is_full(kernel: &Netlink, name: &str) -> io::Result<bool> {
    Ok(!nftables::comparisons(kernel, name, "deliver")?.is_empty())
}

fn gossip_ports(kernel: &Netlink, name: &str) -> io::Result<BTreeSet<[u8; 2]>> {
    let comparisons = nftables::comparisons(kernel, name, "clear")?;
    Ok(comparisons.iter().filter_map(nftables::Comparison::value).collect())
}

fn table(name: &str, addresses: &[IpNet], ports: &BTreeSet<[u8; 2]>, has_fib: bool) -> Table {
    let mut table = Table::new(name);

    // `home`: accepts a packet whose source address belongs to the outgoing interface.
    table.chain("home", None);
    if has_fib {
        table.rule(&[is(SADDR_OF_OIF, &u32::from(libc::RTN_LOCAL).to_ne_bytes())], ACCEPT);
    }

    // `clear`: drops gossip, unless it leaves by an interface that has taken over an overlay
    // address, such as another tunnel.
    table.chain("clear", None);
    table.rules_for(SADDR, addresses.iter().copied(), jump("home"));
    for port in ports {
        for (protocol, field) in [(TCP, DPORT), (TCP, SPORT), (UDP, DPORT), (UDP, SPORT)] {
            table.rule(&[is(L4PROTO, &[protocol as u8]), is(field, port)], DROP);
        }
    }

    // `leave`: the postrouting hook. Sends packets for an overlay address to `clear`.
    table.chain("leave", Some(libc::NF_INET_POST_ROUTING));
    table.rule(&[is(OIF, LOOPBACK)], ACCEPT);
    table.rules_to(addresses.iter().copied(), jump("clear"));
    table
}
