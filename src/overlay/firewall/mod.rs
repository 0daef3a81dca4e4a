//! The firewall of the overlay: the nftables table `inet hushwire_INTERFACE`.
//!
//! A packet from or to an overlay address passes through the interface or is dropped, and only allowed traffic passes
//! through the interface. The table also protects while the interface is missing or hushwire is not running.
//!
//! Another interface can have such an address too, through a misconfiguration or a network that was added later. On
//! that interface the rules block only the gossip ports, so that the machine stays reachable. A neighbour cannot
//! exploit this: the rules check which interface owns the address, whatever the packet claims.
//!
//! Operators save the entire ruleset with `nft list ruleset`, and restore it later. So `nft` must be able to load the
//! table, and a restored table, which may be stale, is replaced at once.
//!
//! ```text
//! table inet hushwire_hush0 {          # 9094 stands for the interface's group, and for each port of gossip
//!   chain beside  { ip daddr { every overlay address and `closed` } return; accept }
//!   chain clear   { tcp dport 9094 drop; udp dport 9094 drop }
//!   chain enter   { jump beside; jump clear; fib daddr . iif type local accept;
//!                   ip saddr { networks behind this machine } jump onward; drop }
//!   chain onward  { ip daddr { peers } accept }
//!   chain own     { jump clear; fib saddr . oif type local return; drop }
//!   chain exit    { ip saddr { ours } jump own; jump beside; jump clear;
//!                   ip saddr { closed networks } jump home; drop }
//!   chain home    { fib saddr . oif type local accept }
//!   chain gossip  { see `allowed.rs` }
//!   chain send    { see `egress.rs` }
//!   chain dial    { see `fast_start.rs` }
//!   chain receive { see `strict.rs` }
//!   chain probe   { see `probe.rs` }
//!   chain arrive  { hook prerouting;   iifgroup != 9094 iif != "lo" jump enter }
//!   chain deliver { hook input;        iifgroup != 9094 iif != "lo" jump enter
//!                                      iifgroup != 9094 accept
//!                                      ip daddr { ours } jump gossip
//!                                      counter name refused_in drop }
//!   chain inward  { ip daddr { networks behind this machine } jump gossip; ip daddr { the same } drop
//!                   tcp dport 9094 reject with tcp reset; drop }
//!   chain outward { ip saddr { ours } drop; ip saddr { networks behind this machine } jump gossip; drop }
//!   chain forward { hook forward;      iifgroup 9094 jump inward; oifgroup 9094 jump outward }
//!   chain leave   { hook postrouting;  oifgroup != 9094 oif != "lo" jump exit
//!                                      oifgroup != 9094 accept
//!                                      jump gossip
//!                                      counter name refused_out drop }
//! }
//! ```

mod allowed;
mod egress;
pub(super) mod fast_start;
pub(super) mod nftables;
pub(super) mod probe;
mod stale;
pub(super) mod strict;
pub(super) mod tables;

use std::collections::BTreeSet;
use std::io;

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use libc::{IPPROTO_TCP as TCP, IPPROTO_UDP as UDP};

use super::{Overlay, group};
use crate::health::status::Refused;
use crate::net::ip::is_single;
use crate::sys::netlink::Netlink;
use allowed::UdpReplies;
use egress::Egress;
use nftables::{
    ACCEPT, DADDR_OF_IIF, DPORT, DROP, IIF, IIFGROUP, L4PROTO, LOOPBACK, OIF, OIFGROUP, RETURN,
    SADDR, SADDR_OF_OIF, Table, counter, is, is_not, jump,
};
use strict::Confined;

/// The prefix of the table names.
const PREFIX: &str = "hushwire_";

/// The common prefix of all table names, including those of earlier versions.
pub const ALL_TABLES: &str = "hushwire";

/// The table of version 0.1.
const OLD_TABLE: &str = "hushwire";
/// The prefix of the table names in version 0.2.
const OLD_PREFIX: &str = "hushwire-";

/// The maximum number of installation attempts while another program changes its own tables.
const INSTALLATIONS: usize = 3;

/// The two counters of packets through the interface that no rule allows.
const REFUSED: [&str; 2] = ["refused_in", "refused_out"];

/// The counter of gossip packets that are blocked because a member is outside the overlay.
const STRAY: &str = "stray";

/// Optional kernel features: `CONFIG_NFT_FIB_INET`, `CONFIG_NFT_REJECT_INET`, and dynamic sets or `CONFIG_NFT_CT`.
#[derive(Clone, Copy)]
struct Features {
    has_fib: bool,
    can_reject: bool,
    udp_replies: UdpReplies,
}

impl Features {
    /// Returns all combinations, the best first.
    fn all() -> impl Iterator<Item = Self> {
        let expressions = [(true, true), (false, true), (true, false), (false, false)];
        expressions.into_iter().flat_map(|(has_fib, can_reject)| {
            [UdpReplies::Set, UdpReplies::Conntrack, UdpReplies::Dropped].map(|udp_replies| Self {
                has_fib,
                can_reject,
                udp_replies,
            })
        })
    }
}

/// The table of one interface, in one network namespace.
#[derive(Clone, Debug)]
pub struct Firewall {
    table: String,
    confined: Option<Confined>,
    /// The kernel's listing of the table after the last installation.
    installed: Option<Vec<Vec<u8>>>,
    /// The last nftables generation in which the table was intact and no stale table existed.
    generation: Option<u32>,
}

impl Firewall {
    /// Returns a firewall that is not installed, and therefore not intact.
    pub fn new(interface: &str) -> Self {
        Self { table: table_name(interface), confined: None, installed: None, generation: None }
    }

    /// Installs the table unless it is intact, and deletes stale ones. Returns true if another program had changed it.
    ///
    /// `present` returns the addresses of the interface: a former overlay address stays blocked while it is assigned.
    ///
    /// # Errors
    /// The kernel's error.
    pub fn correct(
        &mut self,
        kernel: &Netlink,
        overlay: &Overlay,
        present: impl FnOnce() -> Vec<IpNet>,
    ) -> io::Result<bool> {
        // Every change to any table starts a new generation.
        let generation = nftables::generation(kernel)?;
        if self.installed.is_some() && self.generation == Some(generation) {
            return Ok(false);
        }
        let was_there = self.installed.is_some();
        let is_intact = match nftables::listing(kernel, &self.table) {
            // Other programs are changing their tables continuously. The next call retries.
            Err(error) if was_there && error.kind() == io::ErrorKind::Interrupted => {
                self.generation = None;
                return Ok(false);
            }
            // A table that was deleted cannot be listed.
            listing => was_there && listing.ok() == self.installed,
        };
        self.generation = Some(generation);
        if !is_intact {
            let (name, present) = (self.table.clone(), present());
            let confined = self.confined.clone();
            self.install(kernel, |features| {
                table(&name, overlay, &present, confined.as_ref(), features)
            })?;
        }
        // Delete stale tables last, so that no packet can leave unencrypted in between.
        if !matches!(stale::remove(kernel, overlay), Ok(true)) {
            self.generation = None;
        }
        Ok(was_there && !is_intact)
    }

    /// Returns true if the table was intact after the last correction, and its rules are still the declared ones.
    pub(super) fn is_settled(&self) -> bool {
        self.installed.is_some() && self.generation.is_some()
    }

    fn install(&mut self, kernel: &Netlink, table: impl Fn(Features) -> Table) -> io::Result<()> {
        self.installed = None;
        for _ in 0..INSTALLATIONS {
            let before = nftables::generation(kernel)?;
            let mut installed = Ok(());
            for features in Features::all() {
                installed = table(features).install(kernel);
                // The errors for an expression that the kernel lacks, and for a set that it rejects.
                let code = installed.as_ref().err().and_then(io::Error::raw_os_error);
                if !matches!(code, Some(libc::ENOENT | libc::EOPNOTSUPP)) {
                    break;
                }
            }
            installed?;
            let listing = nftables::listing(kernel, &self.table);
            let generation = nftables::generation(kernel)?;
            // The listing is valid only if no other program has changed a table in the meantime.
            if generation == before.wrapping_add(1) {
                (self.installed, self.generation) = (Some(listing?), Some(generation));
                break;
            }
        }
        Ok(())
    }

    /// Sets the rules of `strict`.
    pub(super) fn confine(&mut self, confined: Option<Confined>) {
        if self.confined != confined {
            self.confined = confined;
            self.renew();
        }
    }

    /// Returns how many packets were addressed to members outside the overlay.
    pub(super) fn strays(&self, kernel: &Netlink) -> io::Result<u64> {
        nftables::packets(kernel, &self.table, STRAY)
    }

    /// Forces the next correction to reinstall the table.
    pub fn renew(&mut self) {
        self.installed = None;
    }

    /// Returns how many packets were refused since the table was created.
    ///
    /// # Errors
    /// The kernel's error.
    pub fn refused(&self, kernel: &Netlink) -> io::Result<Refused> {
        let [incoming, outgoing] = REFUSED.map(|name| nftables::packets(kernel, &self.table, name));
        Ok(Refused { incoming: incoming?, outgoing: outgoing? })
    }
}

/// Deletes the table of one interface, or of all. Returns the names of the tables.
///
/// `is_managed` returns true if a running hushwire would reinstall the table of an interface.
///
/// # Errors
/// Fails if a table cannot be deleted; the others are still deleted.
pub fn remove(
    kernel: &Netlink,
    interface: Option<&str>,
    is_managed: impl Fn(&str) -> bool,
) -> io::Result<Vec<String>> {
    let mut tables = nftables::tables(kernel)?;
    tables.retain(|table| match interface {
        Some(interface) => *table == table_name(interface),
        None => is_ours(table) || is_old(table),
    });
    let mut result = Ok(());
    for table in &tables {
        let deleted = match is_managed(&interface_of(table)) {
            true => Err(io::Error::from_raw_os_error(libc::EPERM)),
            false => nftables::delete(kernel, table),
        };
        result = match deleted {
            // The table of a running hushwire 0.2 has an owner.
            Err(error) if error.raw_os_error() == Some(libc::EPERM) => Err(io::Error::other(
                format!("inet {table} belongs to a running hushwire; stop that first"),
            )),
            Err(error) => Err(error),
            Ok(()) => result,
        };
    }
    result.map(|()| tables)
}

/// Returns true if the table name follows this version's scheme.
pub fn is_ours(table: &str) -> bool {
    table.starts_with(PREFIX)
}

/// Returns true if the table name follows the scheme of version 0.1 or 0.2.
pub fn is_old(table: &str) -> bool {
    table == OLD_TABLE || table.starts_with(OLD_PREFIX)
}

/// Returns the name of an interface's table.
///
/// `nft` cannot parse `=` and `+` in it, so they are escaped with `/`, which no interface name contains.
pub fn table_name(interface: &str) -> String {
    format!("{PREFIX}{}", interface.replace('=', "/e").replace('+', "/p"))
}

/// Returns the interface of a table.
pub fn interface_of(table: &str) -> String {
    let name = table.strip_prefix(PREFIX).or_else(|| table.strip_prefix(OLD_PREFIX));
    name.unwrap_or_default().replace("/e", "=").replace("/p", "+")
}

/// Returns the overlay addresses of this machine, or of all machines if its block is unknown.
pub fn own_addresses(overlay: &Overlay) -> Vec<IpNet> {
    match overlay.addresses.is_empty() {
        true => overlay.routes.iter().filter(|route| is_single(route)).copied().collect(),
        false => overlay.addresses.iter().map(single).collect(),
    }
}

/// Returns the table for `overlay`. Without `fib` expressions, it also blocks addresses that another interface has.
fn table(
    name: &str,
    overlay: &Overlay,
    present: &[IpNet],
    confined: Option<&Confined>,
    features: Features,
) -> Table {
    let Features { has_fib, can_reject, udp_replies } = features;
    let group = group(&overlay.interface).to_ne_bytes();
    let mut table = Table::new(name);
    REFUSED.iter().for_each(|name| table.counter(name));

    // Packets that do not pass through the interface. They are dropped, not rejected: an error would quote the
    // packet, perhaps unencrypted.
    let ours = own_addresses(overlay);
    let addresses = present.iter().chain(&overlay.addresses).map(single);
    // Until the machine's network is up, it is unknown which of the subnets will be local.
    let is_certain = |route: &&IpNet| !overlay.addresses.is_empty() || is_single(route);
    let others = overlay.routes.iter().filter(is_certain).chain(&overlay.closed).copied();
    let closed: BTreeSet<IpNet> = addresses.chain(others).collect();
    let networks = closed.clone().into_iter().filter(|closed| !is_single(closed));
    let local = u32::from(libc::RTN_LOCAL).to_ne_bytes();
    if let Some(&port) = overlay.gossip_ports.first() {
        let (group, ours, closed) = (&group, &ours, &closed);
        let egress = Egress { port, group, ours, closed, confined, can_reject };
        egress.add_chains(&mut table);
        fast_start::add_chains(&mut table, &egress, udp_replies == UdpReplies::Set);
    }
    probe::add_chain(&mut table, closed.iter().filter(|it| is_single(it)).map(IpNet::addr));
    // `beside`: accepts a packet that is not for the overlay, and so ends the check. Returns for one that is.
    table.chain("beside", None);
    table.rules_to(closed, RETURN);
    table.rule(&[], ACCEPT);
    // `clear`: drops gossip that would travel in plaintext ("in the clear").
    table.chain("clear", None);
    for port in &overlay.gossip_ports {
        for protocol in [TCP, UDP] {
            let port = is(DPORT, &port.to_be_bytes());
            table.rule(&[is(L4PROTO, &[protocol as u8]), port], DROP);
        }
    }
    // `onward`: accepts a packet for a peer, which this machine forwards into the tunnel.
    table.chain("onward", None);
    table.rules_to(overlay.routes.iter().filter(|it| is_single(it)).copied(), ACCEPT);
    // `enter`: checks a packet from another interface. One for the overlay passes only if that interface has its address.
    table.chain("enter", None);
    table.rule(&[], jump("beside"));
    table.rule(&[], jump("clear"));
    if has_fib {
        table.rule(&[is(DADDR_OF_IIF, &local)], ACCEPT);
    }
    // Replies bound for the overlay, which `forward` checks.
    table.rules_for(SADDR, overlay.behind.iter().copied(), jump("onward"));
    table.rule(&[], DROP);
    // `own`: drops a packet from our overlay address, unless it is no gossip and its interface has that address too.
    table.chain("own", None);
    table.rule(&[], jump("clear"));
    if has_fib {
        table.rule(&[is(SADDR_OF_OIF, &local)], RETURN);
    }
    table.rule(&[], DROP);
    // `home`: accepts a packet whose source is an address of its interface, in a subnet that overlaps the overlay.
    table.chain("home", None);
    if has_fib {
        table.rule(&[is(SADDR_OF_OIF, &local)], ACCEPT);
    }
    // `exit`: checks a packet that leaves by another interface, and drops it if it belongs in the tunnel.
    table.chain("exit", None);
    table.rules_for(SADDR, present.iter().map(single).chain(ours.clone()), jump("own"));
    table.rule(&[], jump("beside"));
    table.rule(&[], jump("clear"));
    table.rules_for(SADDR, networks, jump("home"));
    table.rule(&[], DROP);

    // Packets through the interface, in both directions.
    allowed::add_chains(&mut table, overlay, &group, udp_replies);

    // `arrive`: the prerouting hook. Sends packets from other interfaces to `enter`.
    table.chain("arrive", Some(libc::NF_INET_PRE_ROUTING));
    table.rule(&[is_not(IIFGROUP, &group), is_not(IIF, LOOPBACK)], jump("enter"));

    // `deliver`: the input hook. Repeats `enter`, and lets in from the tunnel only what `gossip` accepts.
    // Source routing and NAT change the destination after `arrive`.
    table.chain("deliver", Some(libc::NF_INET_LOCAL_IN));
    table.rule(&[is_not(IIFGROUP, &group), is_not(IIF, LOOPBACK)], jump("enter"));
    table.rule(&[is_not(IIFGROUP, &group)], ACCEPT);
    // Peers may reach the overlay addresses and the subnets behind the machine, but none of its other addresses.
    let behind = || overlay.behind.iter().copied();
    table.rules_to(ours.into_iter().chain(behind()), jump("gossip"));
    table.rule(&[counter(REFUSED[0])], DROP);

    // `inward`: forwards from the tunnel only to the subnets behind this machine.
    table.chain("inward", None);
    table.rules_to(behind(), jump("gossip"));
    table.rules_to(behind(), DROP);
    // Docker forwards a published port from every address, also from ours. Silence would look like a host firewall.
    for port in overlay.gossip_ports.iter().filter(|_| can_reject) {
        table.reset(&[is(L4PROTO, &[TCP as u8]), is(DPORT, &port.to_be_bytes())].concat());
    }
    table.rule(&[], DROP);
    // `outward`: forwards into the tunnel only from those subnets.
    table.chain("outward", None);
    // Keep neighbours from spoofing this machine's overlay addresses.
    table.rules_for(SADDR, own_addresses(overlay), DROP);
    table.rules_for(SADDR, behind(), jump("gossip"));
    table.rule(&[], DROP);
    // `forward`: the forward hook. Chooses one of the two by the direction.
    table.chain("forward", Some(libc::NF_INET_FORWARD));
    table.rule(&[is(IIFGROUP, &group)], jump("inward"));
    table.rule(&[is(OIFGROUP, &group)], jump("outward"));

    // `leave`: the postrouting hook, unrelated to the leave message. Applies `exit` to other interfaces, `gossip` to ours.
    // Not in the `output` hook: after it, a mark can still choose another interface.
    table.chain("leave", Some(libc::NF_INET_POST_ROUTING));
    table.rule(&[is_not(OIFGROUP, &group), is_not(OIF, LOOPBACK)], jump("exit"));
    table.rule(&[is_not(OIFGROUP, &group)], ACCEPT);
    table.rule(&[], jump("gossip"));
    // The kernel sends multicast reports on every interface: not worth counting.
    table.rules_to(multicast(), DROP);
    table.rule(&[counter(REFUSED[1])], DROP);
    table
}

fn multicast() -> [IpNet; 2] {
    let v4 = Ipv4Net::new_assert([224, 0, 0, 0].into(), 4);
    let v6 = Ipv6Net::new_assert([0xff00, 0, 0, 0, 0, 0, 0, 0].into(), 8);
    [v4.into(), v6.into()]
}

/// Returns the address as a host prefix, /32 or /128.
fn single(address: &IpNet) -> IpNet {
    address.addr().into()
}

#[cfg(test)]
mod tests;
