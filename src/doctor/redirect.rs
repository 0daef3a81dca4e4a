//! Tells a redirect of the gossip port, such as that of a service mesh, from a host firewall.
//!
//! Both lose the ingress probes. But a firewall drops them after hushwire's filter has accepted them, whereas a redirect
//! changes their port before, so that the filter refuses and counts them. That holds for nftables and legacy iptables.

use std::thread;
use std::time::Duration;

use super::facts::Facts;
use super::finding::Check;
use crate::cause::{Cause, Context};
use crate::control::uapi::fetch_status;
use crate::health::status::Status;

/// Interval and number of polls. They outlast the 7 s between two rounds of ingress probes.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const POLLS: usize = 32;

/// Returns a failure if the filter is what refuses the lost ingress probes of this machine.
pub(super) fn check(facts: &Facts, status: &Status, firewall_fix: &str) -> Option<Check> {
    let port = facts.config.as_ref()?.gossip_port().to_string();
    if !keeps_refusing(status) {
        return None;
    }

    let context = Context { detail: &port, ..Context::default() };
    // A peer that sends to a closed port is counted too.
    let fix = format!("{}. If there is none, {firewall_fix}", Cause::Redirect.fix(context));
    Some(Check::failed(Cause::Redirect, context).with_fix(fix))
}

/// Returns true if the filter has refused inbound packets, and refuses more by the next probe.
fn keeps_refusing(status: &Status) -> bool {
    let before = status.interface.refused.incoming;
    if before == 0 {
        return false;
    }

    for _ in 0..POLLS {
        thread::sleep(POLL_INTERVAL);
        // hushwire may be reloading, and responds to a later poll.
        if let Ok(now) = fetch_status(&status.interface.name)
            && now.interface.refused.incoming > before
        {
            return true;
        }
    }
    false
}
