//! Removes the leftovers of hushwire 0.1 in the kernel: policy rules and `unreachable` routes.
//!
//! After an upgrade, they would remain until the next reboot. This file stays as long as upgrades
//! from 0.1 are supported.

use std::io;

use crate::sys::netlink::{Netlink, attribute, bytes_at, message, number, value};

/// The protocol number (`FRA_PROTOCOL`) that identifies the policy rules of version 0.1.
const RULE_PROTOCOL: u8 = 107;
const FRA_PROTOCOL: u16 = 21;
const FR_ACT_BLACKHOLE: u8 = 6;
/// The metric that identifies the `unreachable` routes of version 0.1.
const METRIC: u32 = u32::MAX - 1;

/// Removes the leftovers in the network namespace of the calling thread, if there are any.
///
/// # Errors
/// The kernel's error.
pub fn remove() -> io::Result<()> {
    let kernel = Netlink::route()?;
    for family in [libc::AF_INET, libc::AF_INET6] {
        remove_rules(&kernel, family as u8)?;
    }
    remove_routes(&kernel)
}

fn remove_rules(kernel: &Netlink, family: u8) -> io::Result<()> {
    let list = message(libc::RTM_GETRULE, libc::NLM_F_DUMP, &[&[family], &[0; 11]]);
    let mut rules = match kernel.request(&list) {
        // The kernel lacks policy routing or this address family.
        Err(error)
            if matches!(error.raw_os_error(), Some(libc::EOPNOTSUPP | libc::EAFNOSUPPORT)) =>
        {
            return Ok(());
        }
        rules => rules?,
    };
    rules.retain(|rule| {
        rule.get(12..).and_then(|attributes| value(attributes, FRA_PROTOCOL))
            == Some(&[RULE_PROTOCOL])
    });
    // Delete the blackhole rules first. The other rules are exceptions to them, so with only the
    // blackhole rules left, the machine could not reach itself. Byte 7 of a rule is its action.
    rules.sort_by_key(|rule| rule.get(7) != Some(&FR_ACT_BLACKHOLE));
    rules
        .iter()
        .try_for_each(|rule| kernel.request(&message(libc::RTM_DELRULE, 0, &[rule])).map(|_| ()))
}

fn remove_routes(kernel: &Netlink) -> io::Result<()> {
    let header = [0, 0, 0, 0, libc::RT_TABLE_MAIN, 0, 0, libc::RTN_UNREACHABLE, 0, 0, 0, 0];
    let routes = kernel.request(&message(libc::RTM_GETROUTE, libc::NLM_F_DUMP, &[&header]))?;
    for route in routes {
        let header: [u8; 12] = bytes_at(&route, 0)?;
        let attributes = route.get(12..).unwrap_or_default();
        if number(attributes, libc::RTA_PRIORITY) == Some(METRIC)
            && let Some(network) = value(attributes, libc::RTA_DST)
        {
            let network = attribute(libc::RTA_DST, network);
            let metric = attribute(libc::RTA_PRIORITY, &METRIC.to_ne_bytes());
            kernel.request(&message(libc::RTM_DELROUTE, 0, &[&header, &network, &metric]))?;
        }
    }
    Ok(())
}
