//! The state of the TCP fallback to each peer, which matters before UDP fails.
//!
//! [`Status`] is a public type that cannot gain a field, so a broken fallback is one of its warnings. Only this file knows
//! their text.

use super::status::{PeerStatus, Status};

/// Records in the status that a peer is up, but has no TCP connection.
pub(crate) fn mark_broken(status: &mut Status, is_unconnected: impl Fn(&PeerStatus) -> bool) {
    let broken = status.peers.iter().filter(|it| it.up && is_configured(it) && is_unconnected(it));
    if let Some(configuration) = &mut status.configuration {
        configuration.conflicts.extend(broken.map(warning));
    }
}

/// Returns true if the peer has a TCP endpoint.
///
/// Our own TCP endpoints do not count: a peer with another WireGuard never connects to them.
pub(crate) fn is_configured(peer: &PeerStatus) -> bool {
    peer.configured_endpoints.iter().any(|endpoint| endpoint.starts_with("tcp:"))
}

/// Returns true if the peer is up, but would be lost if UDP were blocked.
pub(crate) fn is_broken(status: &Status, peer: &PeerStatus) -> bool {
    status.configuration.as_ref().is_some_and(|it| it.conflicts.contains(&warning(peer)))
}

/// Returns true if this warning of the status is about a TCP fallback.
pub(crate) fn is_warning(status: &Status, text: &str) -> bool {
    status.peers.iter().any(|peer| warning(peer) == text)
}

fn warning(peer: &PeerStatus) -> String {
    format!("the TCP fallback to {} has no connection; run `hushwire doctor`", peer.label())
}
