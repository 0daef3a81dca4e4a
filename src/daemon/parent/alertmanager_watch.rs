//! Watches the local Alertmanager through the kernel. The parent learns when Alertmanager has
//! started, and when it gossips outside the overlay.

use std::time::Duration;

use tokio::time::Instant;

/// How long after its start Alertmanager counts as joining. By then, the worker has aborted
/// Alertmanager's connection attempts to all unreachable peers.
const JOIN_TIMEOUT: Duration = Duration::from_secs(4);
/// How long the warning about a member outside the overlay stays after the last gossip to such a
/// member. Such gossip can be rare: in a large cluster, Alertmanager probes each member only now
/// and then.
const STRAY_TTL: Duration = Duration::from_mins(1);

#[derive(Debug, Default)]
pub(super) struct MemberWatch {
    /// The socket cookies of the listeners at the last poll; `None` before the first.
    listeners: Option<Vec<u64>>,
    last_start: Option<Instant>,
    /// The firewall's count of stray datagrams (to members outside the overlay) at the last poll,
    /// and when the count last increased.
    stray_count: Option<u64>,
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
            // Reset the count of stray datagrams, because the previous Alertmanager sent them.
            self.stray_count = None;
            self.last_stray = None;
        }
        is_new
    }

    /// Returns the time since Alertmanager started, if it may still be joining its peers.
    pub(super) fn joining_for(&self) -> Option<Duration> {
        self.last_start.map(|start| start.elapsed()).filter(|time| *time < JOIN_TIMEOUT)
    }

    /// Returns true if the gossip port had a listener at the last poll.
    pub(super) fn is_running(&self) -> bool {
        self.listeners.as_ref().is_some_and(|listeners| !listeners.is_empty())
    }

    /// Records the count of stray datagrams. Returns true if it has increased recently.
    pub(super) fn update_strays(&mut self, count: u64) -> bool {
        if self.stray_count.replace(count).is_some_and(|before| count > before) {
            self.last_stray = Some(Instant::now());
        }
        self.last_stray.is_some_and(|last| last.elapsed() < STRAY_TTL)
    }
}
