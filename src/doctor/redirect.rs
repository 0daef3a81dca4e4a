//! Tells a redirect of the gossip port, such as that of a service mesh, from a host firewall.
//!
//! Both make the daemon's ingress probes fail. But a firewall drops the probes after hushwire's
//! filter has accepted them. A redirect changes their port first, so the filter refuses and counts
//! them. This holds for both nftables and legacy iptables.

use std::thread;
use std::time::Duration;

use super::facts::Facts;
use super::finding::Check;
use crate::cause::{Cause, Context};
use crate::control::uapi::fetch_status;
use crate::deployment::Advice;
use crate::health::status::Status;

/// Interval and number of polls. They outlast the 7 s between two rounds of ingress probes.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const POLLS: usize = 32;

/// Returns a failure for a redirect, if hushwire's own filter is refusing this machine's ingress
/// probes.
pub(super) fn check(facts: &Facts, status: &Status, firewall_fix: &str) -> Option<Check> {
    let port = facts.config.as_ref()?.gossip_port();
    if !keeps_refusing(status) {
        return None;
    }

    let context = Context { detail: &port.to_string(), ..Context::default() };
    // Offer the firewall's fix too. The count does not prove a redirect, because it also rises when
    // a peer sends to a port that the filter refuses.
    let fix = format!("{}. If there is none, {firewall_fix}", Cause::Redirect.fix(context));
    Some(
        Check::failed(Cause::Redirect, context)
            .with_fix(Advice::ExemptPort(port).or(&facts.deployment, fix)),
    )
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
