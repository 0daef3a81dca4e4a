//! The events in a container that wake the parent: a change of its routes or firewall, the closing
//! of its gossip port, and its exit.
//!
//! Our netlink sockets keep the container's network namespace alive, so they must be closed when
//! the container's process exits.

use std::os::fd::AsFd;

use crate::daemon::notifications::Notifications;
use crate::overlay::{NetnsTarget, Reconciler};
use crate::sys::netlink::{self, ChangeMonitor};
use crate::sys::pidfd::PidFd;

pub(super) struct ContainerEvents {
    process: PidFd,
    gossip_port: u16,
    exit: Notifications,
    routes: Notifications,
    tables: Notifications,
    closed_ports: Notifications,
}

impl ContainerEvents {
    /// Subscribes to the events in the interface's namespace. Returns `None` unless `netns` names a
    /// container or a process, and that process is still running.
    pub(super) fn subscribe(reconciler: &Reconciler, gossip_port: u16) -> Option<Self> {
        let process = running_owner(reconciler)?;
        let (routes, tables, closed_ports) = reconciler.in_interface_namespace(|| {
            (
                ChangeMonitor::subscribe(),
                netlink::subscribe_table_changes(),
                netlink::subscribe_udp_socket_closes(gossip_port),
            )
        })?;

        Some(Self {
            process: process.clone(),
            gossip_port,
            exit: Notifications::new("the container's exit", process.as_fd().try_clone_to_owned()),
            routes: Notifications::new("the container's routes", routes),
            tables: Notifications::new("the container's firewall", tables),
            closed_ports: Notifications::new("the container's gossip port", closed_ports),
        })
    }

    /// Returns true if this subscription is still for the right process and gossip port.
    pub(super) fn is_current(&self, reconciler: &Reconciler, gossip_port: u16) -> bool {
        running_owner(reconciler) == Some(&self.process) && gossip_port == self.gossip_port
    }

    /// Discards the notifications. Returns true if there were any.
    pub(super) fn drain(&self) -> bool {
        // Use `|` to drain all three sources. `||` would stop at the first that has a notification.
        self.routes.drain() | self.tables.drain() | self.closed_ports.drain()
    }

    /// Waits for a change. Cancel safe.
    pub(super) async fn next(&mut self) {
        tokio::select! {
            () = self.exit.wait() => {}
            () = self.routes.wait() => {}
            () = self.tables.wait() => {}
            () = self.closed_ports.wait() => {}
        }
    }
}

fn running_owner(reconciler: &Reconciler) -> Option<&PidFd> {
    match reconciler.place() {
        NetnsTarget::Of(process, _) if !process.has_ended() => Some(process),
        _ => None,
    }
}
