//! Rotates the source port while a machine without an endpoint reaches no peer.
//!
//! A NAT router keeps the mapping of each flow while packets use it. After the router switches to
//! another provider, that mapping is stale, and our own datagrams keep it alive. Another source
//! port begins another flow.
//!
//! Some firewalls allow only the configured port outbound, so every other attempt uses that port.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::config::model::Config;
use crate::sys::udp::Udp;

/// How long all peers must be down before another port is tried.
const ROTATE_INTERVAL: Duration = Duration::from_secs(20);

/// The source port of a machine that has no configured endpoint, such as one behind NAT.
pub(super) struct SourcePort {
    /// The sockets with the configured port.
    configured_sockets: Arc<Udp>,
    /// The last time at which a peer was up, the machine had no network, or the port was changed.
    isolated_since: Instant,
    uses_configured_port: bool,
}

/// The port to try next.
pub(super) enum Next {
    Configured(Arc<Udp>),
    /// A free port, with sockets that the parent opens.
    Ephemeral,
}

impl SourcePort {
    /// Returns true if the source port may rotate, because this machine initiates all its sessions.
    /// Otherwise the port must stay fixed, so that peers can connect to it.
    pub(super) fn may_rotate(config: &Config) -> bool {
        !config.interface.has_endpoint
            && config.peers.iter().any(|peer| peer.udp_endpoints().next().is_some())
    }

    /// Starts on the configured port, whose sockets are `configured_sockets`.
    pub(super) fn new(configured_sockets: Arc<Udp>, now: Instant) -> Self {
        Self { configured_sockets, isolated_since: now, uses_configured_port: true }
    }

    /// Returns the port to try if no peer was up for a while. `is_isolated` is true if the machine
    /// has a network, but no peer is up.
    pub(super) fn next(&mut self, now: Instant, is_isolated: bool) -> Option<Next> {
        if !is_isolated {
            self.isolated_since = now;
        }
        if now < self.isolated_since + ROTATE_INTERVAL {
            return None;
        }

        self.isolated_since = now;
        self.uses_configured_port = !self.uses_configured_port;
        if self.uses_configured_port {
            Some(Next::Configured(self.configured_sockets.clone()))
        } else {
            Some(Next::Ephemeral)
        }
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
