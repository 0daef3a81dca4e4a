//! Observes how often another member exchanges its state, which decides whether `resets` may abort
//! the connection attempts to that member.
//!
//! memberlist pauses for `--cluster.pushpull-interval` after each periodic exchange. So one short
//! pause proves a short interval. A long pause proves nothing, because an exchange in between may
//! have gone to a third member. With TLS, the gossip is encrypted, so we see no exchange.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// The longest pause between two exchanges that counts as frequent: the launcher's interval of 5 s,
/// plus the time to merge a large state.
const MAX_PAUSE: Duration = Duration::from_millis(5800);
/// If an exchange takes longer than this, we do not trust its FIN to mark when it ended. In an
/// outage, the FIN can leave long after Alertmanager has given up, and the following pause would
/// seem too short.
const MAX_DURATION: Duration = Duration::from_secs(5);
/// How long one short pause counts as proof of frequent exchanges. It expires in case Alertmanager
/// has restarted with other flags, and we have not noticed.
const EVIDENCE_TTL: Duration = Duration::from_mins(5);

/// The local port and the remote address of a TCP connection.
pub(super) type Connection = (u16, SocketAddr);

/// The periodic state exchanges that one other member has begun with the local one.
#[derive(Debug, Default)]
pub(super) struct Exchanges {
    /// The connection and the start time of the exchange in progress.
    in_progress: Option<(Connection, Instant)>,
    /// When the last exchange ended. `None` if we did not see its end, as when the peer resets the
    /// connection.
    last_end: Option<Instant>,
    last_short_pause: Option<Instant>,
}

impl Exchanges {
    /// Handles the start of the local member's response. `dialed_at` is the time of its SYN-ACK.
    pub(super) fn exchange_started(
        &mut self,
        now: Instant,
        connection: Connection,
        dialed_at: Instant,
    ) {
        if self.last_end.is_some_and(|last_end| dialed_at <= last_end + MAX_PAUSE) {
            self.last_short_pause = Some(now);
        }
        self.in_progress = Some((connection, now));
        self.last_end = None;
    }

    /// Handles a local FIN or RST on any connection.
    pub(super) fn connection_closed(&mut self, now: Instant, connection: Connection) {
        if let Some((_, start)) =
            self.in_progress.take_if(|(in_progress, _)| *in_progress == connection)
        {
            self.last_end = (now <= start + MAX_DURATION).then_some(now);
        }
    }

    /// Returns true if the member is seen to exchange its state every 5 s or more often.
    ///
    /// `as_of` is when the peer was last heard, so that an outage does not age the evidence.
    pub(super) fn are_frequent(&self, as_of: Instant) -> bool {
        self.last_short_pause.is_some_and(|at| as_of < at + EVIDENCE_TTL)
    }
}
