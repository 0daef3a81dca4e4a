//! Tries other source ports while a machine that nobody can call hears no peer.
//!
//! A router with address translation keeps the way of each flow while packets use it. If the machine has moved to another
//! provider meanwhile, that way is dead, and our own datagrams keep it alive. Another source port begins another flow.
//!
//! Some firewalls let only the configured port out. So every second try is that one.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::config::Config;
use crate::sys::udp::Udp;

/// The time without a peer after which another port is tried.
const SILENCE: Duration = Duration::from_secs(20);

/// The source port of a machine that nobody can call.
pub(crate) struct SourcePort {
    /// The sockets with the configured port.
    configured: Arc<Udp>,
    /// The last time at which a peer was up, the machine had no network, or the port was changed.
    since: Instant,
    is_configured: bool,
}

/// The port to try next.
pub(crate) enum Next {
    Configured(Arc<Udp>),
    /// A free port, with sockets that the parent opens.
    Other,
}

impl SourcePort {
    /// Returns true if all connections begin on this machine. Otherwise, a peer may call the configured port.
    pub(crate) fn needed(config: &Config) -> bool {
        !config.interface.has_endpoint
            && config.peers.iter().any(|peer| peer.udp_endpoints().next().is_some())
    }

    /// `configured` are the sockets in use.
    pub(crate) fn new(configured: Arc<Udp>, now: Instant) -> Self {
        Self { configured, since: now, is_configured: true }
    }

    /// Returns the port to try if no peer was up for a while. `is_alone` is false while one is up, or without a network.
    pub(crate) fn next(&mut self, now: Instant, is_alone: bool) -> Option<Next> {
        if !is_alone {
            self.since = now;
        }
        if now < self.since + SILENCE {
            return None;
        }
        self.since = now;
        self.is_configured = !self.is_configured;
        let configured = || Next::Configured(self.configured.clone());
        Some(if self.is_configured { configured() } else { Next::Other })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_alternate_while_no_peer_is_up() {
        #[expect(clippy::disallowed_methods, reason = "the start of the test")]
        let start = Instant::now();
        let mut port = SourcePort::new(Arc::new(Udp::from_sockets(51820, None, None)), start);
        let mut changes = Vec::new();
        for second in 0..100 {
            // A peer is up for half a minute, and then silent.
            let next = port.next(start + Duration::from_secs(second), second > 30);
            let is_configured = next.map(|next| matches!(next, Next::Configured(_)));
            changes.extend(is_configured.map(|is_configured| (second, is_configured)));
        }
        assert_eq!(changes, [(50, false), (70, true), (90, false)]);
    }
}
