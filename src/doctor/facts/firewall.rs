//! The observations of the host's own firewalls.
//!
//! An accept in one tool's table does not override a drop in another's. So a host can need a rule
//! in several tools.

use super::ruleset::{Direction, Ruleset};

/// The firewalls in the namespace of the overlay interface.
#[derive(Default)]
pub(crate) struct Firewalls {
    pub(crate) inbound: Vec<Firewall>,
    pub(crate) outbound: Vec<Firewall>,
    pub(crate) rules: Ruleset,
    /// True if hushwire's own filter keeps refusing inbound packets.
    ///
    /// This distinguishes a redirect of the gossip port from a firewall drop. Both make the
    /// daemon's ingress probes fail. But a redirect rewrites the probes' port first, so hushwire's
    /// filter refuses the probes and counts them.
    pub(crate) is_filter_refusing: bool,
}

/// A tool whose rules can drop packets.
#[derive(Clone, Debug)]
pub(crate) struct Firewall {
    pub(crate) tool: Tool,
    pub(crate) denies_by_default: bool,
}

/// A tool that manages firewall rules.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Tool {
    /// An added rule must come before any `deny` rules of the operator.
    Ufw {
        has_deny_rules: bool,
    },
    /// Only a reload loads the zone that our package installs.
    Firewalld {
        has_our_zone: bool,
    },
    /// `firewall-cmd` has timed out.
    SilentFirewalld,
    /// The command, such as `iptables` or `ip6tables-legacy`.
    Iptables(String),
    Nftables,
}

impl Firewalls {
    pub(crate) fn of(&self, direction: Direction) -> &[Firewall] {
        match direction {
            Direction::In => &self.inbound,
            Direction::Out => &self.outbound,
        }
    }
}
