//! Tells a redirect of the gossip port, such as that of a service mesh, from a host firewall.
//!
//! Both lose the ingress probes. But a firewall drops them after hushwire's filter has accepted them, whereas a redirect
//! changes their port before, so that the filter refuses and counts them. That holds for nftables and legacy iptables.

use std::thread;
use std::time::Duration;

use super::facts::Facts;
use super::finding::{Check, Subject};
use crate::cause::Cause;
use crate::control::uapi::fetch_status;
use crate::health::status::Status;

/// Interval and number of polls. They outlast the 7 s between two rounds of ingress probes.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const POLLS: usize = 32;

/// Replaces the diagnosis of a firewall on this machine if the filter is what refuses the probes.
pub(super) fn refine(facts: &Facts, status: &Status, diagnoses: &mut [Check]) {
    let is_firewall = |it: &&mut Check| {
        it.subject == Subject::ThisMachine && it.cause == Some(Cause::IngressFirewall)
    };
    if let Some(firewall) = diagnoses.iter_mut().find(is_firewall)
        && let Some(config) = &facts.config
        && keeps_refusing(status)
    {
        let redirect = Check::failed_here(Cause::Redirect, &config.gossip_port().to_string());
        // A peer that sends to a closed port is counted too.
        let fixes = [&redirect.fix, &firewall.fix].map(|fix| fix.clone().unwrap_or_default());
        *firewall = redirect.with_fix(fixes.join(". If there is none, "));
    }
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
