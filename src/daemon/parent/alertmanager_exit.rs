//! Tells the worker when the local Alertmanager has exited, so that the worker sends the peers a
//! leave message.
//!
//! Only a closed gossip port or a stopped container counts as an exit. If the parent merely fails
//! to list the sockets, it reports nothing.

use std::net::SocketAddr;
use std::time::Duration;

use crate::alertmanager::observe::sockets::{Sockets, accepts};
use crate::daemon::channel::ToWorker;
use crate::daemon::clock::monotonic;
use crate::launcher::leave_opt_out;
use crate::overlay::{NetnsTarget, Reconciler};

/// How long the parent keeps polling after Alertmanager's exit. For 10 s, the worker repeats the
/// leave message after each poll.
const REPEAT_PERIOD: Duration = Duration::from_secs(11);

#[derive(Debug, Default)]
pub(super) struct ExitWatch {
    /// The socket cookies of the gossip port's most recent listeners. Empty if the port never had a
    /// listener, as when Alertmanager is behind a NAT.
    listeners: Vec<u64>,
    /// True if this Alertmanager's launcher has turned the leave message off.
    is_leave_disabled: bool,
    /// True if the current worker has been sent the value of `is_leave_disabled`.
    is_worker_informed: bool,
    /// True if the gossip port had a UDP socket at the last poll. The kernel notifies us when such
    /// a socket closes, so no polling is needed then.
    has_udp_socket: bool,
    /// The monotonic time of the first poll that found the port closed.
    closed_at: Option<Duration>,
}

impl ExitWatch {
    /// Returns the message for the worker after a poll of the gossip port, which began at
    /// `polled_at`.
    ///
    /// `sockets` lists the sockets in the interface's namespace, and is `None` if listing them
    /// failed. Returns `None` if there is nothing to tell the worker.
    pub(super) fn update(
        &mut self,
        reconciler: &Reconciler,
        address: SocketAddr,
        sockets: Option<&Sockets>,
        polled_at: Duration,
    ) -> Option<ToWorker> {
        let has_stopped = match reconciler.place() {
            NetnsTarget::Absent(_) => true,
            NetnsTarget::Of(process, _) => process.has_ended() && sockets.is_none(),
            _ => false,
        };
        let no_sockets = Sockets::default();
        let sockets = if has_stopped { &no_sockets } else { sockets? };

        let listeners: Vec<_> = sockets.accepting(address).map(|socket| socket.cookie).collect();
        self.has_udp_socket = sockets.udp.iter().any(|socket| accepts(socket.address, address));

        // Count an exit only if the UDP socket is gone too, because the kernel's list of TCP
        // listeners can skip an entry while other listeners are opened or closed.
        let has_exited = listeners.is_empty() && !self.has_udp_socket && !self.listeners.is_empty();
        self.closed_at = has_exited.then(|| self.closed_at.unwrap_or(polled_at));
        if listeners.is_empty() {
            let is_wanted = has_exited && !self.is_leave_disabled;
            return is_wanted.then_some(ToWorker::GossipPortClosed(polled_at));
        }

        if listeners != self.listeners {
            self.is_leave_disabled = match reconciler.place() {
                NetnsTarget::Own => leave_opt_out::is_turned_off(address),
                _ => reconciler.in_interface_namespace(|| leave_opt_out::is_turned_off(address))?,
            };
            self.listeners = listeners;
            self.is_worker_informed = false;
        }

        let is_unsent = !std::mem::replace(&mut self.is_worker_informed, true);
        is_unsent.then_some(ToWorker::SendsLeave(!self.is_leave_disabled))
    }

    /// Returns true if the parent must keep polling: either no event would report the running
    /// member's exit, or the leave message is still being repeated.
    pub(super) fn needs_polls(&self, is_running: bool) -> bool {
        is_running && !self.has_udp_socket
            || self.closed_at.is_some_and(|at| monotonic() < at + REPEAT_PERIOD)
    }

    /// Makes the next update tell the new worker whether to send the leave message.
    pub(super) fn worker_replaced(&mut self) {
        self.is_worker_informed = false;
    }
}
