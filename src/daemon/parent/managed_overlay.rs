//! The overlay in service: its reconciler, and the state after the last pass.

use std::collections::BTreeSet;
use std::os::fd::AsFd;

use ipnet::IpNet;
use tracing::{info, warn};

use super::child::Child;
use super::overlay_status::OverlayStatus;
use super::service::Service;
use crate::daemon::channel::ToWorker;
use crate::daemon::debounce::Debounce;
use crate::daemon::error::Error;
use crate::daemon::join;
use crate::overlay::{self, NetnsTarget, Overlay, Reconciler, State, StrictRules};
use crate::sys::tun::Tun;

/// An overlay to put into service.
pub(super) struct Declaration {
    pub(super) overlay: Overlay,
    pub(super) target: NetnsTarget,
}

/// The result of one reconciliation.
pub(super) struct Pass {
    /// The number of parts of the overlay that were corrected because another program had changed
    /// them.
    pub(super) corrections: u64,
    pub(super) has_come_up: bool,
    /// Why the overlay is down. This error has already been logged.
    pub(super) error: Option<overlay::Error>,
}

pub(super) struct ManagedOverlay {
    reconciler: Reconciler,
    status: OverlayStatus,
    /// Delays the warning that the interface waits for its container. The delay restarts when the
    /// reason for waiting changes.
    wait_warning: Debounce,
}

impl ManagedOverlay {
    /// Creates the overlay's state. `tun` is the interface that a previous hushwire has left, if
    /// any.
    pub(super) fn new(Declaration { overlay, target }: Declaration, tun: Option<Tun>) -> Self {
        let reconciler = Reconciler::new(overlay, target, tun);
        Self { reconciler, status: OverlayStatus::default(), wait_warning: Debounce::default() }
    }

    pub(super) fn reconciler(&self) -> &Reconciler {
        &self.reconciler
    }

    pub(super) fn status(&self) -> &OverlayStatus {
        &self.status
    }

    /// Corrects the host where it differs from the declaration. If that creates a new TUN, sends it
    /// to the worker and the service manager.
    pub(super) fn reconcile(&mut self, service: &Service, worker: Option<&Child>) -> Pass {
        let state = self.reconciler.apply();
        if self.reconciler.has_new_tun() {
            self.share_tun(service, worker);
        }
        for part in self.reconciler.corrected() {
            warn!("another program had changed {part}: corrected");
        }

        Pass {
            corrections: self.reconciler.corrected().len() as u64,
            has_come_up: self.update_status(&state),
            error: if let State::Down(error) = state { Some(error) } else { None },
        }
    }

    /// Sends the current TUN to the service manager and the worker.
    fn share_tun(&self, service: &Service, worker: Option<&Child>) {
        let Some(tun) = self.reconciler.tun() else {
            service.remove_stored("tun");
            return;
        };

        service.store("tun", tun);
        if let Some(worker) = worker {
            worker.send(&ToWorker::Tun, &[tun.as_fd()]);
        }
    }

    /// Logs a change of the state. Returns true if the overlay has come up.
    fn update_status(&mut self, state: &State) -> bool {
        let before =
            std::mem::replace(&mut self.status, OverlayStatus::of(state, &self.reconciler));
        let OverlayStatus { is_up, detail, .. } = &self.status;
        let has_come_up = *is_up && !before.is_up;

        if has_come_up {
            let Overlay { interface, addresses, mtu, .. } = self.reconciler.overlay();
            info!(interface, address = %join(addresses), mtu, "overlay up");
        } else if *detail != before.detail {
            match state {
                State::Down(_) => warn!("{detail}"),
                _ => info!("{detail}"),
            }
        }

        let is_same_wait = matches!(state, State::Waiting(_)) && *detail == before.detail;
        if self.wait_warning.update(is_same_wait) {
            warn!("{detail}");
        }
        has_come_up
    }

    /// Switches to another overlay, and runs `commit` as the last step. After an error, the current
    /// overlay stays declared, and the next reconciliation restores it.
    ///
    /// If the interface name changes, the new interface comes up beside the old one. The old
    /// reconciler is then returned, so that the caller can remove the old interface.
    ///
    /// # Errors
    /// Fails if `commit` fails. A reload also fails if the new overlay cannot come up although the
    /// current overlay can.
    pub(super) fn change(
        &mut self,
        Declaration { overlay: wanted, target }: Declaration,
        is_reload: bool,
        commit: impl FnOnce() -> Result<(), Error>,
    ) -> Result<Option<Reconciler>, Error> {
        let must_work = is_reload && !matches!(self.reconciler.apply(), State::Down(_));
        let commit = |state| match state {
            State::Down(error) if must_work => Err(Error::Overlay(error)),
            _ => commit(),
        };

        let before = self.reconciler.overlay().clone();
        let replaced = if before.interface == wanted.interface {
            let target_before = self.reconciler.place().clone();
            self.reconciler.declare(wanted, target);
            if let Err(error) = commit(self.reconciler.apply()) {
                self.reconciler.declare(before, target_before);
                return Err(error);
            }
            None
        } else {
            // Create the interface before the firewall table. If the name is taken, we then fail
            // before the new table has interrupted the current overlay.
            let tun = match overlay::make_bare(&wanted.interface, wanted.mtu) {
                Err(error) if must_work => return Err(Error::Overlay(error)),
                // The reconciler tries again, and reports the error.
                created => created.ok(),
            };

            let mut next = Reconciler::new(wanted, target, tun);
            if let Err(error) = commit(next.apply()) {
                next.remove();
                return Err(error);
            }
            self.status = OverlayStatus::default();
            Some(std::mem::replace(&mut self.reconciler, next))
        };

        Ok(replaced)
    }

    pub(super) fn set_target(&mut self, target: NetnsTarget) {
        self.reconciler.declare(self.reconciler.overlay().clone(), target);
    }

    pub(super) fn set_routes(&mut self, routes: BTreeSet<IpNet>) {
        let current = self.reconciler.overlay();
        if current.routes != routes {
            let target = self.reconciler.place().clone();
            self.reconciler.declare(Overlay { routes, ..current.clone() }, target);
        }
    }

    pub(super) fn set_extra_routes(&mut self, routes: BTreeSet<IpNet>) {
        self.reconciler.set_extra_routes(routes);
    }

    pub(super) fn set_blocked(&mut self, prefixes: BTreeSet<IpNet>) {
        self.reconciler.close(prefixes);
    }

    pub(super) fn set_mtu(&mut self, mtu: u16) {
        self.reconciler.set_mtu(mtu);
    }

    pub(super) fn set_strict(&mut self, rules: [Option<StrictRules>; 2]) {
        self.reconciler.confine(rules);
    }
}
