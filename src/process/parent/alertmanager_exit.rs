//! Tells the worker when the local Alertmanager has gone, so that it sends the peers a leave message.
//!
//! Only a closed gossip port or a stopped container counts. What the parent cannot see is never taken for an exit.

use std::net::SocketAddr;
use std::time::Duration;

use crate::alertmanager::launch::leave_opt_out;
use crate::alertmanager::observe::sockets::Sockets;
use crate::overlay::{NetnsTarget, Reconciler};
use crate::process::channel::ToWorker;
use crate::process::clock::monotonic;

/// How long the polls go on after an exit. The worker repeats the leave after each, for 10 s.
const REPEAT_PERIOD: Duration = Duration::from_secs(11);

#[derive(Debug, Default)]
pub(super) struct ExitWatch {
    /// The last listeners that the gossip port had. Empty if it never had one: Alertmanager may be behind a NAT.
    listeners: Vec<u64>,
    /// True if their launcher has turned the leave off.
    is_turned_off: bool,
    /// True if the present worker has been told of that.
    has_told: bool,
    /// True if the port had a UDP socket at the last poll. The kernel reports when that is closed.
    has_udp: bool,
    /// The first of the polls that have found the port closed.
    closed_at: Option<Duration>,
}

impl ExitWatch {
    /// Returns the message for the worker after a poll of the gossip port, which began at `polled`.
    ///
    /// `sockets` are those in the interface's namespace; `None` if they could not be listed.
    pub(super) fn update(
        &mut self,
        reconciler: &Reconciler,
        address: SocketAddr,
        sockets: Option<&Sockets>,
        polled: Duration,
    ) -> Option<ToWorker> {
        let has_stopped = match reconciler.place() {
            NetnsTarget::Nowhere | NetnsTarget::Absent(_) => true,
            NetnsTarget::Of(process, _) => process.has_ended() && sockets.is_none(),
            _ => false,
        };
        let none = Sockets::default();
        let sockets = if has_stopped { &none } else { sockets? };

        let listeners: Vec<_> = sockets.accepting(address).map(|socket| socket.cookie).collect();
        let mut bound = sockets.udp.iter().map(|socket| socket.address.ip());
        self.has_udp = bound.any(|ip| ip == address.ip() || ip.is_unspecified());

        // The kernel's list of all listeners can skip one while others change, so the UDP socket must be gone too.
        let has_exited = listeners.is_empty() && !self.has_udp && !self.listeners.is_empty();
        self.closed_at = has_exited.then(|| self.closed_at.unwrap_or(polled));
        if listeners.is_empty() {
            let is_wanted = has_exited && !self.is_turned_off;
            return is_wanted.then_some(ToWorker::GossipPortClosed(polled));
        }

        if listeners != self.listeners {
            self.is_turned_off = match reconciler.place() {
                NetnsTarget::Own => leave_opt_out::is_turned_off(address),
                _ => reconciler.in_its_namespace(|| leave_opt_out::is_turned_off(address))?,
            };
            self.listeners = listeners;
            self.has_told = false;
        }

        let is_news = !std::mem::replace(&mut self.has_told, true);
        is_news.then_some(ToWorker::SendsLeave(!self.is_turned_off))
    }

    /// Returns true if no event will announce the exit of a running member, or a leave is being repeated.
    pub(super) fn needs_polls(&self, is_running: bool) -> bool {
        is_running && !self.has_udp
            || self.closed_at.is_some_and(|at| monotonic() < at + REPEAT_PERIOD)
    }

    /// Handles a new worker, which knows nothing.
    pub(super) fn worker_replaced(&mut self) {
        self.has_told = false;
    }
}
