//! Decides which datagrams are evidence of a copied private key. health.rs counts the evidence.
//!
//! Two machines with one key each have their own session with a peer. That peer sees both sessions
//! in use, and each of the two machines receives datagrams for the other's session. A slow machine
//! shows the same pattern briefly after a handshake, and must never be reported as a copy.

use std::time::{Duration, Instant};

/// How long two sessions may alternate after each handshake, because datagrams were reordered.
const SETTLE_TIME: Duration = Duration::from_secs(1);
/// Minimum time between two pieces of evidence that the peer's key was copied. A congested path can
/// deliver an old session's datagrams for seconds, while another path already carries the new
/// session.
const OLDER_SESSION_INTERVAL: Duration = Duration::from_secs(2);
/// Minimum time between two pieces of evidence that our key was copied, so that a burst counts only
/// once. The interval is short, because the machine with the copy diverts the peer's traffic from
/// us for only 3 s, until our next handshake.
const UNKNOWN_SESSION_INTERVAL: Duration = Duration::from_millis(250);

/// How one peer has used its sessions.
#[derive(Debug, Default)]
pub(super) struct CopyDetector {
    /// True if the peer has sent transport data since we last discarded all sessions.
    has_used_any_session: bool,
    /// True if the peer has used the newest session since it last sent in an older session.
    has_used_newest_session: bool,
    /// When the peer first went back to an older session after the last handshake.
    reverted_at: Option<Instant>,
    last_evidence: Option<Instant>,
}

impl CopyDetector {
    /// Records a completed handshake.
    pub(super) fn session_established(&mut self) {
        self.has_used_newest_session = false;
        self.reverted_at = None;
    }

    /// Records transport data in the newest session.
    pub(super) fn newest_session_used(&mut self) {
        self.has_used_any_session = true;
        self.has_used_newest_session = true;
    }

    /// Records transport data in an older session, from a different address than the peer's
    /// previous datagram.
    ///
    /// Returns true if that is evidence that the peer's key was copied. Only two machines keep
    /// alternating between two sessions. A single machine can return to an older session once: if
    /// both ends have initiated at the same time, they may disagree on which session is newer.
    ///
    /// If a copy is already reported (`is_copy_reported`), every alternation counts, so that the
    /// report does not flap.
    pub(super) fn older_session_used(&mut self, now: Instant, is_copy_reported: bool) -> bool {
        if !std::mem::take(&mut self.has_used_newest_session) {
            return false;
        }
        if is_copy_reported {
            return true;
        }
        let reverted_at = *self.reverted_at.get_or_insert(now);
        if now < reverted_at + SETTLE_TIME {
            return false;
        }
        self.record_evidence(now, OLDER_SESSION_INTERVAL)
    }

    /// Records transport data in a session that we do not have.
    ///
    /// Returns true if that is evidence that our key was copied. Until the peer has used one of our
    /// sessions, it may simply be sending in the session from before our reload or restart.
    pub(super) fn unknown_session_used(&mut self, now: Instant) -> bool {
        if !self.has_used_any_session {
            return false;
        }
        self.record_evidence(now, UNKNOWN_SESSION_INTERVAL)
    }

    /// Records evidence of a copied key, at most once per `interval`. Returns true if it was
    /// recorded.
    fn record_evidence(&mut self, now: Instant, interval: Duration) -> bool {
        let is_due = self.last_evidence.is_none_or(|last| now >= last + interval);
        if is_due {
            self.last_evidence = Some(now);
        }
        is_due
    }
}
