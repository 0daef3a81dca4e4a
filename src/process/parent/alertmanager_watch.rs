//! What the kernel tells the parent about the local Alertmanager: that it has started, or gossips outside the overlay.

use std::time::Duration;

use tokio::time::Instant;

/// The time after which a worker has ended the join to every unreachable peer.
const JOIN_TIMEOUT: Duration = Duration::from_secs(4);
/// How long stray gossip is reported. In a large cluster, Alertmanager probes each member only now and then.
const STRAY_TTL: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct MemberWatch {
    /// The listening sockets at the last poll; `None` before the first.
    listeners: Option<Vec<u64>>,
    last_start: Option<Instant>,
    /// The firewall's count of stray datagrams at the last poll, and when it last increased.
    strays: Option<u64>,
    last_stray: Option<Instant>,
}

impl MemberWatch {
    /// Records the listeners of the gossip port. Returns true if one is new since the last call.
    pub(super) fn update_listeners(&mut self, listeners: Vec<u64>) -> bool {
        let before = self.listeners.replace(listeners.clone());
        let is_new =
            before.is_some_and(|before| listeners.iter().any(|cookie| !before.contains(cookie)));

        if is_new {
            self.last_start = Some(Instant::now());
            // The stray gossip so far was its predecessor's.
            self.strays = None;
            self.last_stray = None;
        }
        is_new
    }

    /// Returns the time since the last start, if its join may still be under way.
    pub(super) fn joining_for(&self) -> Option<Duration> {
        self.last_start.map(|start| start.elapsed()).filter(|time| *time < JOIN_TIMEOUT)
    }

    /// Returns true if the gossip port had a listener at the last poll.
    pub(super) fn is_running(&self) -> bool {
        self.listeners.as_ref().is_some_and(|listeners| !listeners.is_empty())
    }

    /// Records the count of stray datagrams. Returns true if it has increased recently.
    pub(super) fn update_strays(&mut self, count: u64) -> bool {
        if self.strays.replace(count).is_some_and(|before| count > before) {
            self.last_stray = Some(Instant::now());
        }
        self.last_stray.is_some_and(|last| last.elapsed() < STRAY_TTL)
    }
}
