//! The configuration in service, with its overlay, its sockets and its worker.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::os::fd::{AsFd, BorrowedFd};
use std::rc::Rc;
use std::time::Duration;

use ipnet::IpNet;
use tokio::time::Instant;
use tracing::{info, warn};

use super::alertmanager_exit::ExitWatch;
use super::alertmanager_watch::MemberWatch;
use super::child::Child;
use super::config_source::ConfigSource;
use super::conflicts::{Conflicts, RouteConflicts, describe_misrouted};
use super::declared::usable_routes;
use super::exposure::{Exposure, NamespaceSockets};
use super::latch::{LatchWatch, Observation};
use super::loaded_config::LoadedConfig;
use super::managed_overlay::{Declaration, ManagedOverlay, Pass};
use super::scan_schedule::ScanSchedule;
use super::service::Service;
use super::sockets::Sockets;
use crate::alertmanager::observe::sockets;
use crate::config::model::Config;
use crate::config::strict::Latch;
use crate::daemon::channel::{self, Socket, State, ToWorker};
use crate::daemon::clock::monotonic;
use crate::daemon::error::Error;
use crate::deployment::Deployment;
use crate::health::status::{ConfigurationStatus, ParentStatus};
use crate::health::strict::StrictState;
use crate::health::warning::{Outside, Warning};
use crate::overlay::{JoinSignal, NetnsTarget, Reconciler};
use crate::sys::sandbox;
use crate::sys::udp::Paths;

/// How long the worker's watchdog may stay expired before the worker is replaced.
const WORKER_TIMEOUT: Duration = Duration::from_secs(1);

/// The state that each start or reload replaces as a unit.
pub(super) struct Generation {
    pub(super) loaded: Rc<LoadedConfig>,
    /// The configuration of this machine.
    pub(super) config: Config,
    pub(super) sockets: Sockets,
}

/// The previous worker and overlay, which the caller must shut down after a configuration change.
#[derive(Default)]
pub(super) struct Replaced {
    pub(super) worker: Option<Child>,
    /// The old overlay and its sockets, if the interface name has changed. The sockets stay open
    /// until the old overlay is removed.
    pub(super) overlay: Option<(Reconciler, Sockets)>,
}

pub(super) struct Active {
    /// The serving worker; `None` while it is being replaced. This field comes first so that it is
    /// dropped first, because the worker holds copies of all descriptors.
    worker: Option<Child>,
    overlay: ManagedOverlay,
    current: Generation,
    shares_netns: bool,
    /// The worker's summary of its peers, such as `2 of 2 peers up`. Empty until the worker is
    /// ready to carry packets.
    peer_summary: String,
    /// True once the tunnel has become ready with the current configuration.
    has_been_ready: bool,
    /// The first line of the reason why the last reload was refused.
    reload_error: Option<String>,
    /// Why this configuration could not be saved as the last good one.
    save_problem: Option<String>,
    conflicts: Conflicts,
    scan_schedule: ScanSchedule,
    /// The conflicts with other interfaces' addresses and routes, cached until the next
    /// reconciliation.
    route_conflicts: Option<RouteConflicts>,
    member_watch: MemberWatch,
    exit_watch: ExitWatch,
    exposure: Exposure,
    latch_watch: LatchWatch,
    /// True if the last poll could not get the list of sockets from the kernel.
    lacks_socket_list: bool,
}

impl Active {
    /// Puts a first configuration into service, without a worker yet.
    pub(super) fn new(
        current: Generation,
        overlay: ManagedOverlay,
        shares_netns: bool,
        deployment: &Deployment,
    ) -> Self {
        let mut active = Self {
            worker: None,
            overlay,
            current,
            shares_netns,
            peer_summary: String::new(),
            has_been_ready: false,
            reload_error: None,
            save_problem: None,
            conflicts: Conflicts::default(),
            scan_schedule: ScanSchedule::default(),
            route_conflicts: None,
            member_watch: MemberWatch::default(),
            exit_watch: ExitWatch::default(),
            exposure: Exposure::new(deployment.clone()),
            latch_watch: LatchWatch::default(),
            lacks_socket_list: false,
        };

        // Record the current listeners now, so that an Alertmanager that is already running is not
        // mistaken for a new one that is joining its peers.
        active.poll_alertmanager();
        active
    }

    pub(super) fn loaded(&self) -> &Rc<LoadedConfig> {
        &self.current.loaded
    }

    pub(super) fn config(&self) -> &Config {
        &self.current.config
    }

    pub(super) fn sockets(&self) -> &Sockets {
        &self.current.sockets
    }

    pub(super) fn overlay(&self) -> &ManagedOverlay {
        &self.overlay
    }

    pub(super) fn overlay_mut(&mut self) -> &mut ManagedOverlay {
        &mut self.overlay
    }

    pub(super) fn worker(&self) -> Option<&Child> {
        self.worker.as_ref()
    }

    /// Replaces the worker, and returns the previous one.
    pub(super) fn set_worker(&mut self, worker: Option<Child>) -> Option<Child> {
        std::mem::replace(&mut self.worker, worker)
    }

    /// Sends a message without descriptors to the worker, if there is one.
    pub(super) fn send(&self, message: &ToWorker) {
        if let Some(worker) = &self.worker {
            worker.send(message, &[]);
        }
    }

    /// Returns true if this is a newly loaded configuration, as opposed to a restart of a crashed
    /// worker.
    pub(super) fn is_reload(&self, loaded: &Rc<LoadedConfig>) -> bool {
        !Rc::ptr_eq(&self.current.loaded, loaded)
    }

    /// Switches to another configuration. After an error, the current one stays in service.
    pub(super) fn change(
        &mut self,
        next: Generation,
        declaration: Declaration,
    ) -> Result<Replaced, Error> {
        let is_reload = self.is_reload(&next.loaded);
        let fwmark = self.config().interface.fwmark;
        let reconciler = self.overlay.change(declaration, is_reload, || {
            next.sockets.change_fwmark(fwmark, next.config.interface.fwmark)
        })?;

        if is_reload {
            self.reload_error = None;
        }
        self.peer_summary.clear();
        self.has_been_ready = false;

        let previous = std::mem::replace(&mut self.current, next);
        self.exposure.invalidate();
        self.poll_alertmanager();

        let overlay = reconciler.map(|reconciler| (reconciler, previous.sockets));
        Ok(Replaced { worker: self.worker.take(), overlay })
    }

    /// Gives a new worker its descriptors and the state of the host. This completes a reload.
    pub(super) fn hand_over(
        &mut self,
        worker: Child,
        outage_log: Option<BorrowedFd<'_>>,
        service: &mut Service,
        parent: &ParentStatus,
    ) {
        self.sockets().store(service);

        let paths = Paths::open(self.config().interface.fwmark);
        let paths = paths.fds().map(|path| (Socket::Path, path));
        let tun = self.overlay.reconciler().tun().map(|tun| (Socket::Tun, tun.as_fd()));
        let outage_log = outage_log.map(|file| (Socket::OutageLog, file));
        let all = tun.into_iter().chain(paths).chain(outage_log).chain(self.sockets().all());
        let all = all.chain([(Socket::Watchdog, worker.start_watchdog())]);
        let (sockets, fds): (Vec<_>, Vec<_>) = all.unzip();
        worker.send(&ToWorker::Serve { sockets, heartbeat: service.ping_interval() }, &fds);

        self.worker = Some(worker);
        self.exit_watch.worker_replaced();
        self.publish(parent);
        if let Some(time) = self.member_watch.joining_for() {
            self.send(&ToWorker::AlertmanagerStarted(time));
        }

        service.reloaded(self.status_line());
    }

    /// Tells the client and the service manager that a reload has changed nothing.
    pub(super) fn refuse_reload(&mut self, error: &impl ToString, service: &mut Service) {
        self.send(&ToWorker::ReloadRefused(channel::error_text(error)));
        self.reload_error = Some(error.to_string().lines().next().unwrap_or_default().to_owned());
        service.reloaded(self.status_line());
    }

    /// Routes the addresses of removed machines into the interface. The routes are needed only
    /// while an Alertmanager is running, because only a running Alertmanager may still send to
    /// those machines.
    pub(super) fn route_removed(&mut self, addresses: BTreeSet<IpNet>) {
        let is_needed = self.member_watch.is_running();
        self.overlay.set_extra_routes(if is_needed { addresses } else { BTreeSet::new() });
    }

    /// Reconciles the overlay. `blocked` has the new prefixes to block, or is `None` if no
    /// interface or route of the host has changed.
    pub(super) fn reconcile(
        &mut self,
        blocked: Option<BTreeSet<IpNet>>,
        service: &Service,
    ) -> Pass {
        if let Some(blocked) = blocked {
            self.overlay.set_routes(usable_routes(self.config(), self.overlay.reconciler().tun()));
            self.overlay.set_blocked(blocked);
            self.scan_schedule.on_host_change();
        }

        let pass = self.overlay.reconcile(service, self.worker.as_ref());
        self.route_conflicts = None;
        if pass.has_come_up {
            self.scan_schedule.invalidate();
        }
        pass
    }

    /// Reopens a socket if its file was removed, or if its port was in use. Returns the number of
    /// socket files that were recreated.
    pub(super) fn restore_sockets(&mut self, deployment: &Deployment) -> u64 {
        let Generation { config, sockets, .. } = &mut self.current;
        let worker = self.worker.as_ref();

        let is_recreated = sockets.recreate_control(&config.interface.name, worker, deployment);
        if is_recreated {
            warn!("another program had removed {}: corrected", sockets.control_path().display());
        }

        if let Some(address) = sockets.restore_metrics(config, worker) {
            info!(%address, "the port for Prometheus is free: serving metrics");
        }
        sockets.retry_tcp_ports(config.interface.fwmark, worker);

        is_recreated.into()
    }

    /// Adds `elapsed` to the time for which the worker has been unresponsive, and kills the worker
    /// if that time exceeds the limit.
    pub(super) fn tick(&mut self, elapsed: Duration) {
        let Some(worker) = &mut self.worker else { return };
        worker.tick(elapsed);
        if worker.is_unresponsive_for(WORKER_TIMEOUT) {
            warn!("the worker is unresponsive, and is replaced");
            self.worker = None;
        }
    }

    /// Returns the time until which the parent may sleep, because any urgent change would wake it
    /// with an event. Returns `None` if the parent must keep polling.
    pub(super) fn idle_until(&self) -> Option<Instant> {
        let is_up = self.overlay.status().is_up;
        let has_responsive_worker =
            self.worker.as_ref().is_some_and(|worker| !worker.is_unresponsive_for(Duration::ZERO));

        // With `strict`, keep polling while no Alertmanager runs. The worker reports an
        // Alertmanager that starts on the overlay. But no event reports an Alertmanager that starts
        // outside the overlay, and `strict` must then block its gossip port.
        let may_start_outside = self.config().is_strict()
            && self.config().interface.has_alertmanager
            && !self.has_member();
        let needs_polls = may_start_outside || self.exit_watch.needs_polls(self.has_member());

        (is_up && has_responsive_worker && self.sockets().are_all_open() && !needs_polls)
            .then(|| self.scan_schedule.next_scan())
    }

    /// Polls Alertmanager's sockets, updates the rules of `strict`, and tells the worker if
    /// Alertmanager has started or exited.
    pub(super) fn poll_alertmanager(&mut self) {
        let polled_at = monotonic();
        let port = self.config().gossip_port();
        let member = self.config().own_gossip();

        let reconciler = self.overlay.reconciler();
        let is_elsewhere = *reconciler.place() != NetnsTarget::Own;
        let there = is_elsewhere
            .then(|| reconciler.in_interface_namespace(|| list_sockets(port)).flatten());
        let here = list_sockets(port);
        self.lacks_socket_list = here.is_none();

        let member_sockets = there.as_ref().unwrap_or(&here).as_ref();
        if let Some(member) = member
            && let Some(message) =
                self.exit_watch.update(reconciler, member, member_sockets, polled_at)
        {
            self.send(&message);
        }

        let observed = NamespaceSockets {
            here: here.unwrap_or_default(),
            there: there.map(Option::unwrap_or_default),
        };
        self.update_exposure(&observed);
        if let Some(member) = member {
            self.announce_start(member, &observed);
        }
    }

    /// Updates the rules of `strict` for these sockets. Schedules a conflict scan if the warning
    /// about an Alertmanager outside the overlay has changed.
    fn update_exposure(&mut self, observed: &NamespaceSockets) {
        let sockets = observed.in_interface_netns();
        let seen = Observation::of(self.config(), sockets, self.overlay.reconciler());
        if self.latch_watch.update(seen, self.config().latch, Instant::now()) {
            info!(
                "strict is off: Alertmanager has another user, or shares it with a second cluster"
            );
            self.set_latch(None);
        }

        let before = self.exposure.warning();
        let config = &self.current.config;
        if let Some(rules) = self.exposure.update(config, self.shares_netns, observed) {
            self.overlay.set_strict(self.latch_watch.dry_run(config, sockets).unwrap_or(rules));
        }
        if self.exposure.warning() != before {
            self.scan_schedule.invalidate();
        }
    }

    /// Looks for a member that has moved to the overlay since the last poll, so that a status
    /// does not give its absence as the reason why `strict` is off.
    pub(super) fn refresh_strict_state(&mut self, parent: &ParentStatus) {
        if self.latch_watch.state(self.config(), Instant::now()) == Some(StrictState::NoMember) {
            self.poll_alertmanager();
            self.publish(parent);
        }
    }

    /// Turns `strict` on if it has had nothing to block for long enough. Returns true if so.
    pub(super) fn on_gossip_round(&mut self) -> bool {
        self.poll_alertmanager();
        let Some(latch) = self.latch_watch.on_round(Instant::now()) else { return false };

        info!(uid = latch.uid, "all gossip stays in the tunnel, so strict is on from now on");
        self.set_latch(Some(latch));
        self.poll_alertmanager();
        true
    }

    /// Closes or opens the latch. The next poll updates the rules.
    pub(super) fn set_latch(&mut self, latch: Option<Latch>) {
        self.current.config.set_latch(latch);
        self.exposure.invalidate();
    }

    /// Tells the worker and the firewall that Alertmanager has started, if the member's address has
    /// a new listener.
    fn announce_start(&mut self, member: SocketAddr, observed: &NamespaceSockets) {
        let listeners = observed.in_interface_netns().accepting(member);
        if self.member_watch.update_listeners(listeners.map(|socket| socket.cookie).collect()) {
            self.send(&ToWorker::AlertmanagerStarted(Duration::ZERO));
            self.overlay.reconciler().in_interface_namespace(|| JoinSignal::Watching.send(member));
        }
    }

    /// Returns true if the gossip port had a listener at the last poll.
    pub(super) fn has_member(&self) -> bool {
        self.member_watch.is_running()
    }

    pub(super) fn is_conflict_scan_due(&self) -> bool {
        self.scan_schedule.is_scan_due()
    }

    /// Scans for conflicts with other software. `open_network_warnings` say why subnets of the
    /// overlay are not blocked outside the tunnel.
    pub(super) fn scan_conflicts(&mut self, open_network_warnings: &[Warning]) {
        let Generation { config, sockets, .. } = &self.current;
        let RouteConflicts { overlaps, misrouted } =
            self.route_conflicts.get_or_insert_with(|| RouteConflicts::find(config, &self.overlay));

        let mut found = [overlaps, open_network_warnings].concat();
        found.extend(describe_misrouted(misrouted, &config.interface.name));
        found.extend(sockets.problems());
        if self.lacks_socket_list && config.interface.has_alertmanager {
            found.push(Warning::no_socket_list());
        }

        let has_strays = self.member_watch.update_strays(self.overlay.reconciler().strays());
        let exposure = match has_strays && config.is_strict() {
            true => self.exposure.warning_after_refused_gossip(),
            false => self.exposure.warning(),
        };
        found.extend(
            exposure.or_else(|| {
                has_strays.then(|| self.exposure.outside_warning(Outside::StrayMember))
            }),
        );

        self.conflicts.update(found, misrouted);
        self.scan_schedule.on_scan();
    }

    pub(super) fn set_summary(&mut self, peer_summary: String) {
        self.peer_summary = peer_summary;
    }

    /// Reports the status to the service manager. hushwire counts as ready once the worker is
    /// ready, and the overlay is up or only waits for a container.
    ///
    /// Returns true the first time that this configuration becomes ready.
    pub(super) fn report(&mut self, service: &mut Service, is_being_replaced: bool) -> bool {
        let may_be_ready = self.overlay.status().may_report_ready || service.has_started();
        if self.peer_summary.is_empty() || is_being_replaced || !may_be_ready {
            service.status(self.status_line());
            return false;
        }

        service.ready(self.status_line());
        !std::mem::replace(&mut self.has_been_ready, true)
    }

    /// Saves the configuration as the last good one, unless it was loaded from the last good copy.
    pub(super) fn save(&mut self, source: &ConfigSource) {
        if self.loaded().fallback_reason().is_some() {
            return;
        }

        let problem = source.save(self.loaded()).err();
        if let (Some(problem), None) = (&problem, &self.save_problem) {
            warn!("{problem}");
        }
        self.save_problem = problem;
    }

    /// Retries [`Self::save`] if it has failed.
    pub(super) fn retry_save(&mut self, source: &ConfigSource) {
        if self.save_problem.is_some() {
            self.save(source);
        }
    }

    /// Sends the worker the state of the host, if it has changed.
    pub(super) fn publish(&mut self, parent: &ParentStatus) {
        let Some(worker) = &mut self.worker else { return };
        let Generation { loaded, config, .. } = &self.current;
        let status = self.overlay.status();

        worker.publish(State {
            attached: status.is_up,
            detail: status.detail.clone(),
            missing: status.missing.clone(),
            misrouted: self.conflicts.misrouted().to_vec(),
            mtu: self.overlay.reconciler().overlay().mtu,
            parent: ParentStatus { capabilities: sandbox::capabilities(), ..parent.clone() },
            configuration: ConfigurationStatus {
                path: config.path.clone(),
                problem: loaded.fallback_reason().map(str::to_owned),
                hash: loaded.hash(),
                reload_successful: self.reload_error.is_none()
                    && loaded.fallback_reason().is_none(),
                refusal: self.reload_error.clone(),
                unsaved: self.save_problem.clone(),
                loaded: loaded.loaded_at(),
            },
            warnings: self.conflicts.warnings().to_vec(),
            has_member: self.member_watch.is_running(),
            strict: self.latch_watch.state(config, Instant::now()),
        });
    }

    /// Returns the status line for the service manager.
    fn status_line(&self) -> String {
        let name = &self.config().interface.name;
        let peers = if self.peer_summary.is_empty() { "starting" } else { &self.peer_summary };
        let detail = &self.overlay.status().detail;
        let separator = if detail.is_empty() { "" } else { "; " };
        let refused =
            if self.reload_error.is_some() { "; reload refused, see the log" } else { "" };
        let is_fallback = self.loaded().fallback_reason().is_some();
        let fallback = if is_fallback { "; old configuration, see the log" } else { "" };

        format!("{name}: {peers}{separator}{detail}{refused}{fallback}")
    }
}

/// Lists the sockets of this network namespace; `None` if the kernel cannot list them. The next
/// conflict scan warns of that failure.
fn list_sockets(gossip_port: u16) -> Option<sockets::Sockets> {
    sockets::Sockets::list(gossip_port).ok()
}
