//! The events on the host that wake the parent: changes of routes, IPsec policies and files, and
//! the closing of the gossip port.
//!
//! An event only schedules the next check. A changed firewall cannot wait for that check, so
//! firewall_watch.rs watches the firewall separately.

use std::future::pending;
use std::path::Path;

use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
use rustix::io::Errno;

use super::container_events::ContainerEvents;
use crate::config::model::Config;
use crate::daemon::notifications::Notifications;
use crate::overlay::{self, NetnsTarget, Reconciler};
use crate::sys::netlink::{self, ChangeMonitor};

pub(super) struct Events {
    routes: Notifications,
    files: Notifications,
    /// True if the limit on inotify watches is reached.
    lacks_watches: bool,
    /// Changes of IPsec policies. Subscribed only if the overlay has an IPv6 address and the host
    /// uses IPsec.
    ipsec: Option<Notifications>,
    /// The gossip port, and notifications that a UDP socket on that port was closed, as happens
    /// when Alertmanager exits.
    closed_ports: Option<(u16, Notifications)>,
    container: Option<ContainerEvents>,
}

impl Events {
    /// Subscribes to the events that do not depend on the configuration. Must run inside a tokio
    /// runtime.
    pub(super) fn new() -> Self {
        let files = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK);
        Self {
            routes: Notifications::new("routes", ChangeMonitor::subscribe()),
            files: Notifications::new("files", files.map_err(Into::into)),
            lacks_watches: false,
            ipsec: None,
            closed_ports: None,
            container: None,
        }
    }

    /// Subscribes to the events that depend on the configuration, and discards old notifications.
    /// Call this before a check, so that a change during the check is not missed.
    ///
    /// Returns true if an IPsec policy may have changed.
    pub(super) fn resubscribe<'a>(
        &mut self,
        config: &Config,
        files: impl Iterator<Item = &'a Path>,
    ) -> bool {
        let port = config.gossip_port();
        if self.closed_ports.as_ref().is_none_or(|(watched, _)| *watched != port) {
            let closed = netlink::subscribe_udp_socket_closes(port);
            self.closed_ports = Some((port, Notifications::new("the gossip port", closed)));
        }

        let mut has_ipsec_changed = self.ipsec.as_ref().is_some_and(Notifications::drain);
        if self.ipsec.is_none() && config.interface.address.iter().any(|own| own.addr().is_ipv6()) {
            self.ipsec =
                overlay::ipsec_changes().map(|changes| Notifications::new("IPsec", changes));
            has_ipsec_changed = self.ipsec.is_some();
        }

        if let Some((_, closed_ports)) = &self.closed_ports {
            closed_ports.drain();
        }
        self.files.drain();

        self.lacks_watches = false;
        for file in files {
            // `NOSPC` means that the inotify limit is reached. Other errors, such as a missing
            // directory, are ignored, because the periodic check finds the change.
            if self.watch(file) == Err(Errno::NOSPC) {
                self.lacks_watches = true;
            }
        }

        has_ipsec_changed
    }

    /// Like [`Self::resubscribe`], for the container that has the interface. Returns true if
    /// something may have changed in that container.
    pub(super) fn resubscribe_container(
        &mut self,
        reconciler: &Reconciler,
        gossip_port: u16,
    ) -> bool {
        match &self.container {
            Some(events) if events.is_current(reconciler, gossip_port) => events.drain(),
            _ => {
                self.container = ContainerEvents::subscribe(reconciler, gossip_port);
                *reconciler.place() != NetnsTarget::Own
            }
        }
    }

    /// Returns true if changes in the interface's namespace cause events.
    ///
    /// A namespace that is given by a path must be polled. No event reports its deletion, and a
    /// netlink socket for other events would keep the namespace alive.
    pub(super) fn covers_namespace(&self, place: &NetnsTarget) -> bool {
        *place == NetnsTarget::Own || self.container.is_some()
    }

    /// Watches a file, and also its directory, to notice when the file is replaced.
    fn watch(&self, file: &Path) -> Result<(), Errno> {
        let Some(inotify) = self.files.fd() else { return Ok(()) };
        let itself = WatchFlags::ATTRIB | WatchFlags::DELETE_SELF | WatchFlags::MOVE_SELF;
        let entries = WatchFlags::CREATE | WatchFlags::DELETE | WatchFlags::MOVE;
        let directory = file.parent().map(|parent| parent.join(".")).unwrap_or_default();

        // The file may be missing, or unreadable for the parent.
        let _ = inotify::add_watch(inotify, file, itself | WatchFlags::MODIFY);
        inotify::add_watch(inotify, directory, itself | entries | WatchFlags::CLOSE_WRITE).map(drop)
    }

    /// Waits for a change. Cancel safe.
    pub(super) async fn next(&mut self) {
        async fn wait(notifications: Option<&mut Notifications>) {
            match notifications {
                Some(notifications) => notifications.wait().await,
                None => pending().await,
            }
        }

        // If a file could not be watched, return at once, so that the parent keeps polling.
        if self.lacks_watches {
            return;
        }

        let in_container = async {
            match &mut self.container {
                Some(events) => events.next().await,
                None => pending().await,
            }
        };
        tokio::select! {
            () = self.routes.wait() => {}
            () = self.files.wait() => {}
            () = wait(self.ipsec.as_mut()) => {}
            () = wait(self.closed_ports.as_mut().map(|(_, closed_ports)| closed_ports)) => {}
            () = in_container => {}
        }
    }

    /// Returns true if an interface, an address, a route or a policy rule has changed since the
    /// last call.
    pub(super) fn have_routes_changed(&self) -> bool {
        self.routes.drain()
    }
}
