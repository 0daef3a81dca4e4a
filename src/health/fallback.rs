//! The state of the TCP fallback to each peer, which matters before UDP fails.
//!
//! [`Status`] is a public type that cannot gain a field, so a fallback without a connection is a note among its conflicts.
//! Only this file knows their text.

use std::time::Duration;

use serde::Serialize;

use super::status::{PeerStatus, Status};

/// The time without a connection after which the fallback counts as down. It covers a dial that times out.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The state of the TCP fallback to a peer. `status --json` prints it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Fallback {
    Up,
    /// There is no connection, and there has been no time to dial one.
    Connecting,
    Down,
}

impl Fallback {
    /// Returns the state for a peer; `None` if it has no TCP endpoint.
    ///
    /// Our own TCP endpoints do not count: a peer with another WireGuard never connects to them.
    pub(crate) fn of(status: &Status, peer: &PeerStatus) -> Option<Self> {
        let is_noted = |state: &Self| {
            state.note(peer).is_some_and(|note| conflicts(status).any(|it| *it == note))
        };
        let noted = || [Self::Connecting, Self::Down].into_iter().find(is_noted);
        is_configured(peer).then(|| if peer.up { noted().unwrap_or(Self::Up) } else { Self::Down })
    }

    fn note(self, peer: &PeerStatus) -> Option<String> {
        let predicate = match self {
            Self::Up => return None,
            Self::Connecting => "is connecting",
            Self::Down => "has no connection; run `hushwire doctor`",
        };
        Some(format!("the TCP fallback to {} {predicate}", peer.label()))
    }
}

/// Records in the status each peer that is up, and has had no TCP connection for the time that `unconnected_for` returns.
pub(crate) fn record(
    status: &mut Status,
    unconnected_for: impl Fn(&PeerStatus) -> Option<Duration>,
) {
    let peers = status.peers.iter().filter(|it| it.up && is_configured(it));
    let notes = peers.filter_map(|peer| match unconnected_for(peer)? < CONNECT_TIMEOUT {
        true => Fallback::Connecting.note(peer),
        false => Fallback::Down.note(peer),
    });
    if let Some(configuration) = &mut status.configuration {
        configuration.conflicts.extend(notes);
    }
}

/// Returns the conflicts of a status that deserve a warning. A fallback that is connecting does not.
pub(crate) fn warnings(status: &Status) -> impl Iterator<Item = &String> {
    conflicts(status).filter(|text| !is_note(status, Fallback::Connecting, text))
}

/// Returns true if a conflict of the status says that a fallback has this state.
pub(crate) fn is_note(status: &Status, state: Fallback, text: &str) -> bool {
    status.peers.iter().any(|peer| state.note(peer).as_deref() == Some(text))
}

fn conflicts(status: &Status) -> impl Iterator<Item = &String> {
    status.configuration.iter().flat_map(|it| &it.conflicts)
}

fn is_configured(peer: &PeerStatus) -> bool {
    peer.configured_endpoints.iter().any(|endpoint| endpoint.starts_with("tcp:"))
}
