//! The parent: reconciles the overlay and supervises the worker.
//!
//! ```text
//!   file ──text──> parent ──text──> worker: reads the keys, finds its [[peer]] block
//!                    │ <──block──────┘
//!                    │ applies the overlay
//!                    └──sockets────> worker: carries packets
//! ```
//!
//! A first start, a reload and a restart after a crash all take this path, from [`ConfigSource`]
//! through [`Startup`] to [`Active`]. The parent never reads a key, or any input from a peer or the
//! control socket.
//!
//! A *check* compares the host with the declared state. It runs twice a second while something is
//! wrong or in progress. Otherwise the parent is *idle*: it checks only every 5 s, and after one of
//! its [`Events`] or a status request. Most of the periodic checks skip the overlay, and read only
//! state for which the kernel sends no events, such as Alertmanager's listeners.

mod active;
mod alertmanager_exit;
mod alertmanager_watch;
mod blocked_prefixes;
mod child;
mod config_source;
mod conflicts;
mod container_events;
mod container_watcher;
mod declared;
mod dns;
mod events;
mod exposure;
mod firewall_watch;
mod latch;
mod loaded_config;
mod managed_overlay;
mod overlay_status;
mod scan_schedule;
mod service;
mod sockets;
mod startup;
mod state_dir;
mod tcp_ports;
mod watch;

pub(crate) use blocked_prefixes::{blocked_while_stopped, open_network_warnings};
pub(crate) use declared::declared;
pub use service::{Service, ServiceEnvironment};
pub(super) use sockets::bind_control;
pub(crate) use sockets::without_metrics;
pub(crate) use state_dir::in_service::InService;
pub(crate) use state_dir::last_known_good::LastKnownGood;
pub(crate) use state_dir::removed::Removed;
pub(crate) use tcp_ports::without_tcp;

use std::os::fd::AsFd;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use rustix::thread::CapabilitySet;
use tokio::time::{Instant, sleep_until, timeout_at};
use tracing::{debug, error, info, warn};

use crate::config::model::Config;
use crate::config::{self, Mtu};
use crate::daemon::channel::{FromWorker, ToWorker};
use crate::daemon::error::Error;
use crate::daemon::orphaned_netns::NetnsWatcher;
use crate::daemon::timer::Timer;
use crate::daemon::{Signals, block_on};
use crate::deployment::Deployment;
use crate::health::status::{ParentStatus, RELOAD_DELAYED};
use crate::overlay::{self, NetnsTarget, Overlay};
use crate::sys::sandbox;
use crate::sys::tun::Tun;
use active::{Active, Generation, Replaced};
use blocked_prefixes::BlockedPrefixes;
use child::Child;
use config_source::ConfigSource;
use container_watcher::ContainerWatcher;
use declared::{foreign_addresses, usable_routes};
use dns::Resolvers;
use events::Events;
use firewall_watch::FirewallWatch;
use loaded_config::LoadedConfig;
use managed_overlay::{Declaration, ManagedOverlay};
use sockets::Sockets;
use startup::{Attempt, Startup};
use state_dir::membership_file::MembershipFile;
use state_dir::outage_file::OutageFile;

/// Interval between checks of the overlay and the workers, unless the parent is idle.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// How often the overlay is reconciled even without an event, because some settings of the
/// interface can change without causing one.
const RECONCILE_INTERVAL: Duration = Duration::from_secs(30);
/// Interval at which an invalid file is read again, and failed writes are retried.
const REPAIR_INTERVAL: Duration = Duration::from_secs(5);
/// How long a replaced worker may take to send its last responses. It carries packets until then.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
/// How long `--watch` keeps the tunnel up after SIGTERM, so that Alertmanager can send its leave
/// message.
const LINGER_TIME: Duration = Duration::from_secs(2);
/// Capabilities for interfaces, addresses, routes and the firewall, and for a port below 1024.
const BASE_CAPABILITIES: CapabilitySet =
    CapabilitySet::NET_ADMIN.union(CapabilitySet::NET_BIND_SERVICE);
/// Capabilities to enter another network namespace, and to open the namespace of another user's
/// process.
const NETNS_CAPABILITIES: CapabilitySet = CapabilitySet::SYS_ADMIN.union(CapabilitySet::SYS_PTRACE);

/// Options from the command line and the environment.
#[derive(Clone, Debug, Default)]
pub struct Options {
    pub config: PathBuf,
    pub(crate) log_level: Option<String>,
    /// `$STATE_DIRECTORY`.
    pub state_directory: Option<PathBuf>,
    /// `Some` with `--watch`, which reloads when a file changes. Holds the environment variables
    /// that are needed to find the key files.
    pub(crate) watch: Option<config::Environment>,
    /// `--sidecar`: the network namespace is Alertmanager's own.
    pub(crate) shares_netns: bool,
    pub(crate) deployment: Deployment,
}

/// Runs the tunnel until SIGTERM or SIGINT.
///
/// # Errors
/// [`Error`] if it cannot start or continue.
pub fn run(options: Options, service: Service) -> Result<(), Error> {
    // Drop capabilities before anything is spawned, so that no child process can regain them.
    sandbox::drop_rights(BASE_CAPABILITIES | NETNS_CAPABILITIES).map_err(Error::Sandbox)?;

    block_on(async { Parent::new(options, service)?.run().await })
}

/// Returns the capabilities needed for an interface in another network namespace.
///
/// # Errors
/// Fails if `granted` lacks a needed capability.
pub(crate) fn netns_capabilities(
    config: &Config,
    granted: &[String],
) -> Result<CapabilitySet, Error> {
    let needed = match &config.interface.netns {
        Some(netns) if netns.is_of_process() => NETNS_CAPABILITIES,
        None => CapabilitySet::empty(),
        Some(_) => CapabilitySet::SYS_ADMIN,
    };

    match needed.iter_names().all(|(name, _)| granted.contains(&format!("CAP_{name}"))) {
        true => Ok(needed),
        false => Err(Error::NoRightToEnter),
    }
}

/// The event loop. It decides the order of the steps; its components own the state.
struct Parent {
    shares_netns: bool,
    deployment: Deployment,
    /// True if a failed start is retried instead of ending the process, as in a sidecar, whose exit
    /// would mark its pod as not ready.
    retries_failed_start: bool,
    is_watching: bool,
    source: ConfigSource,
    blocked_prefixes: BlockedPrefixes,
    outage_log: OutageFile,
    membership: MembershipFile,
    service: Service,
    /// The TUN that the service manager has stored, until the first worker serves.
    stored_tun: Option<Tun>,
    active: Option<Active>,
    startup: Startup,
    container_watcher: ContainerWatcher,
    resolvers: Resolvers,
    events: Events,
    /// True if an event has occurred since the last check, so the parent must not go idle.
    is_dirty: bool,
    last_check: Instant,
    /// The earliest time of the next check.
    next_check: Instant,
    next_repair: Instant,
    last_reconcile: Instant,
    status: ParentStatus,
}

impl Parent {
    fn new(options: Options, mut service: Service) -> Result<Self, Error> {
        let last_known_good =
            LastKnownGood::of(&options.config, options.state_directory.as_deref());

        Ok(Self {
            shares_netns: options.shares_netns,
            retries_failed_start: options.shares_netns || options.deployment.is_run(),
            deployment: options.deployment,
            is_watching: options.watch.is_some(),
            startup: Startup::new(options.config.clone(), options.log_level, &mut service)?,
            blocked_prefixes: BlockedPrefixes::new(&last_known_good),
            outage_log: OutageFile::beside(&last_known_good),
            membership: MembershipFile::beside(&last_known_good),
            source: ConfigSource::new(options.config, last_known_good, options.watch),
            // The interface may have been deleted since. The reconciler then creates another one.
            stored_tun: service.take_stored("tun").and_then(|tun| Tun::from_fd(tun).ok()),
            service,
            active: None,
            container_watcher: ContainerWatcher::default(),
            resolvers: Resolvers::default(),
            events: Events::new(),
            is_dirty: true,
            last_check: Instant::now(),
            next_check: Instant::now(),
            next_repair: Instant::now() + REPAIR_INTERVAL,
            last_reconcile: Instant::now(),
            status: ParentStatus { pid: std::process::id(), ..ParentStatus::default() },
        })
    }

    async fn run(&mut self) -> Result<(), Error> {
        let mut signals = Signals::listen()?;
        let mut firewall = FirewallWatch::new();
        // Detect the exit of the container whose namespace we share. The worker does that too, but
        // a sidecar has no worker while it waits for a failed start to be fixed.
        let mut netns = self.shares_netns.then(|| NetnsWatcher::watch(&self.deployment));
        let timer = Timer::new()?;
        let mut exit_at = None;

        self.start()?;
        loop {
            // Publish the state before handling the next event, so that a status request reflects
            // all earlier events.
            if let Some(active) = &mut self.active {
                active.publish(&self.status);
            }

            let idle_until = self.idle_until();
            let next_check = self.next_check.max(idle_until.unwrap_or(self.next_check));
            let worker = self.active.as_ref().and_then(Active::worker);
            tokio::select! {
                _ = signals.terminate.recv() => {
                    if exit_at.is_some() || !self.must_linger() {
                        break;
                    }
                    exit_at = Some(Instant::now() + LINGER_TIME);
                }
                () = sleep_until(exit_at.unwrap_or(self.next_check)), if exit_at.is_some() => break,
                _ = signals.interrupt.recv() => break,
                _ = signals.hangup.recv() => self.reload(),
                message = Child::next(worker) => match message {
                    Some(message) => self.on_message(message),
                    None => self.on_worker_exit().await?,
                },
                message = Child::next(self.startup.worker()) => match message {
                    Some(message) => self.on_startup_message(message).await?,
                    None => self.on_startup_exit().await?,
                },
                () = self.outage_log.synced() => self.activate_ready_worker().await?,
                target = self.container_watcher.next() => self.on_container_change(target),
                Some(name) = async { Some(netns.as_mut()?.orphaned().await) } => {
                    return Err(Error::Stranded(name));
                }
                () = firewall.change() => {
                    self.is_dirty = true;
                    self.check().await?;
                }
                () = self.events.next(), if idle_until.is_some() => self.is_dirty = true,
                () = Child::timeout(worker), if idle_until.is_some() => self.is_dirty = true,
                () = timer.sleep_until(next_check) => self.check().await?,
            }
        }

        self.stop().await;
        Ok(())
    }

    /// Shuts down after a signal. The firewall table stays installed.
    async fn stop(&mut self) {
        self.service.stopping();
        if let Some(active) = &self.active {
            active.overlay().reconciler().remove_rules();
            info!(interface = active.config().interface.name, "overlay down");
        }

        self.stop_worker().await;
        self.outage_log.end();
    }

    /// Returns the time of the next check if the parent may stay idle until then.
    fn idle_until(&self) -> Option<Instant> {
        let is_busy =
            self.startup.is_busy() || self.source.is_changing() || !self.resolvers.is_idle();
        if self.is_dirty || is_busy {
            return None;
        }

        let active = self.active.as_ref()?;
        if !self.events.covers_namespace(active.overlay().reconciler().place()) {
            return None;
        }
        active.idle_until()
    }

    /// Stops the worker, which encrypts its buffered gossip for the next start. The next start may
    /// use a rotated key, so first send the worker the public keys that the file now has for this
    /// machine.
    async fn stop_worker(&mut self) {
        let Some(active) = &mut self.active else { return };

        // An invalid file names no new key. The next start reports its errors.
        if let (Ok(next), Some(address)) = (self.source.read(), active.config().own_address()) {
            let blocks = next.shared_config().peers.iter();
            let own =
                blocks.filter(|block| block.single_addresses().any(|own| own.addr() == address));
            let keys = own.flat_map(|block| block.other_key.into_iter().chain([block.public_key]));
            active.send(&ToWorker::Successor(keys.collect()));
        }

        if let Some(worker) = active.set_worker(None) {
            worker.stop().await;
        }
    }

    /// Returns true if the tunnel should stay up briefly after SIGTERM, because Alertmanager may be
    /// stopping too. A container engine stops its containers in no particular order.
    fn must_linger(&self) -> bool {
        self.is_watching && self.active.as_ref().is_some_and(Active::has_member)
    }

    fn worker(&self) -> Option<&Child> {
        self.active.as_ref()?.worker()
    }

    fn tun(&self) -> Option<&Tun> {
        let active = self.active.as_ref().and_then(|active| active.overlay().reconciler().tun());
        active.or(self.stored_tun.as_ref())
    }

    /// Starts the first worker.
    fn start(&mut self) -> Result<(), Error> {
        let started = self.source.read().and_then(|loaded| self.spawn(Attempt::requested(loaded)));
        started
            .or_else(|error| self.start_fallback(error))
            .or_else(|error| self.retry_or_fail(error))
    }

    /// Reads the file again and starts a worker with it. If that fails, nothing changes.
    fn reload(&mut self) {
        self.service.reloading();
        if self.worker().is_some() {
            // This reload supersedes any reload in progress.
            self.startup.cancel();
        }

        if let Err(error) =
            self.source.read().and_then(|loaded| self.spawn(Attempt::requested(loaded)))
        {
            self.refuse_reload(&error);
        }
    }

    /// Starts a worker with a new configuration.
    fn spawn(&mut self, attempt: Attempt) -> Result<(), Error> {
        let config = attempt.loaded.shared_config();
        let in_service = match &self.active {
            Some(active) => InService::running(active.loaded().shared_config()),
            None => InService::read(self.source.last_known_good()),
        };
        in_service.refuse_real_address(config)?;

        // The firewalls of two overlays with the same addresses would block the gossip of both.
        let others = foreign_addresses(config, self.tun(), overlay::is_hushwires);
        match others.iter().find_map(|(address, name)| config.overlap(*address, name)) {
            Some(overlap) => Err(Error::Taken(overlap)),
            None => self.startup.spawn(attempt),
        }
    }

    /// Starts a worker with the last good configuration if the file has caused the error. Otherwise
    /// returns the error.
    fn start_fallback(&mut self, error: Error) -> Result<(), Error> {
        match self.source.fallback(&error) {
            // If the last good copy fails too, report the file's error, because the operator must
            // fix the file.
            Some(loaded) => self.spawn(Attempt::requested(loaded)).map_err(|_| error),
            None => Err(error),
        }
    }

    /// Handles a failed start: schedules a retry if `retries_failed_start` is set, and otherwise
    /// returns the error.
    fn retry_or_fail(&mut self, error: Error) -> Result<(), Error> {
        if !self.retries_failed_start {
            return Err(error);
        }

        self.startup.wait_for_fix(error.describe(&self.deployment));
        Ok(())
    }

    fn refuse_reload(&mut self, error: &Error) {
        let error = &error.describe(&self.deployment);
        error!("reload refused, nothing was changed:\n{error}");
        if let Some(active) = &mut self.active {
            active.refuse_reload(error, &mut self.service);
        }
    }

    /// Tells the client and the service manager that a reload still waits for the disk.
    fn report_stall(&mut self) {
        let path = self.outage_log.path().display();
        let reason = format!(
            "{RELOAD_DELAYED}: the disk of {path} does not respond; the reload continues when it does"
        );
        warn!("{reason}");
        if let Some(active) = &mut self.active {
            active.refuse_reload(&reason, &mut self.service);
        }
    }

    /// Handles a message from the worker that is starting.
    async fn on_startup_message(&mut self, message: FromWorker) -> Result<(), Error> {
        match message {
            FromWorker::PublicKey(key) => {
                if let Some(active) = &self.active {
                    active.send(&ToWorker::Successor(vec![key]));
                }
            }
            FromWorker::Machine(block) => self.on_keys_read(block).await?,
            FromWorker::Refused(errors) => self.startup.set_config_errors(errors),
            // All other messages are accepted only from the active worker.
            _ => {}
        }
        Ok(())
    }

    /// Handles a starting worker that has read its keys and found its `[[peer]]` block.
    async fn on_keys_read(&mut self, block: Option<usize>) -> Result<(), Error> {
        self.startup.set_ready(block);
        // Test the disk first, and activate the new worker once the disk has responded. A stalled
        // disk would block the replacement: the parent writes to the disk, and the old worker
        // cannot exit during a write of its own. Meanwhile the old worker serves, and the event
        // loop keeps feeding the service manager's watchdog.
        if self.worker().is_some() && self.outage_log.start_sync() {
            return Ok(());
        }
        self.activate_ready_worker().await
    }

    /// Activates the starting worker, if it has read its keys.
    async fn activate_ready_worker(&mut self) -> Result<(), Error> {
        let Some((worker, attempt, block)) = self.startup.take_ready() else { return Ok(()) };
        if let Err(error) = self.activate(worker, attempt.loaded.clone(), block).await {
            return self.on_failure(&attempt, error);
        }

        if attempt.is_speculative {
            info!("the configuration file has no errors any more");
        }
        Ok(())
    }

    /// Handles a starting worker that has exited or timed out.
    async fn on_startup_exit(&mut self) -> Result<(), Error> {
        let Some((error, attempt)) = self.startup.take_failed().await else { return Ok(()) };
        self.on_failure(&attempt, error)
    }

    /// Handles a failed attempt. Returns the error if hushwire must exit, for its service manager
    /// to restart it.
    fn on_failure(&mut self, attempt: &Attempt, error: Error) -> Result<(), Error> {
        if attempt.is_speculative {
            debug!("the configuration file cannot be used yet:\n{error}");
            return Ok(());
        }
        if self.active.as_ref().is_some_and(|active| active.is_reload(&attempt.loaded)) {
            self.refuse_reload(&error);
            return Ok(());
        }

        self.active = None;
        if self.startup.delay(attempt, &error) {
            return Ok(());
        }

        let is_fallback = attempt.loaded.fallback_reason().is_some();
        let started = if is_fallback { Err(error) } else { self.start_fallback(error) };
        started.or_else(|error| self.retry_or_fail(error))
    }

    /// Puts a worker and its configuration into service. After an error, the previous worker and
    /// overlay remain.
    async fn activate(
        &mut self,
        worker: Child,
        loaded: Rc<LoadedConfig>,
        block: Option<usize>,
    ) -> Result<(), Error> {
        let mut config = loaded.for_block(block);
        let previous = self.active.as_ref().map(Active::config);
        config.set_latch(self.membership.latch(config.gossip_port(), previous));
        let needed = netns_capabilities(&config, &sandbox::capabilities())?;
        for warning in &config.warnings {
            warn!("{warning}");
        }

        let current = self.active.as_ref().map(|active| (active.config(), active.sockets()));
        let is_first = current.is_none();
        let sockets = Sockets::open(&config, current, &mut self.service).await?;
        let replaced = self.switch_to(Generation { loaded, config, sockets })?;
        if let Some(error) = self.reconcile().filter(|error| is_first && error.is_lasting()) {
            return Err(Error::Overlay(error));
        }

        if is_first {
            self.remove_old_firewalls();
        }
        self.publish_membership();

        let mut is_reload_pending = false;
        if let Some(previous) = replaced.worker {
            is_reload_pending = self.drain(previous).await;
            info!("configuration reloaded");
        }

        self.startup.clear_failure();
        self.is_dirty = true;
        if let Some(active) = &mut self.active {
            let outage_log = self.outage_log.open().map(AsFd::as_fd);
            active.hand_over(worker, outage_log, &mut self.service, &self.status);
            if let Some((mut reconciler, _sockets)) = replaced.overlay {
                reconciler.remove();
            }
            active.scan_conflicts(self.blocked_prefixes.warnings());
            self.container_watcher.watch(active.config().interface.netns.as_ref());
        }

        sandbox::drop_rights(BASE_CAPABILITIES | needed).map_err(Error::Sandbox)?;
        if is_reload_pending {
            // A client requested a reload while the old worker drained. Reload again, because the
            // file may have changed since it was read for this worker.
            self.reload();
        }
        Ok(())
    }

    /// Declares the overlay of a configuration, and rolls back if that fails.
    fn switch_to(&mut self, next: Generation) -> Result<Replaced, Error> {
        let config = &next.config;
        let target = self.netns_target(config);
        let removed = self.blocked_prefixes.removed().clone();
        let mtu = self.active.as_ref().map(|active| active.overlay().reconciler().overlay().mtu);
        let closed = self.blocked_prefixes.declare(config);
        let routes = usable_routes(config, self.tun());
        let overlay = Overlay { closed, routes, ..declared(config, mtu) };
        let declaration = Declaration { overlay, target };

        let Some(active) = &mut self.active else {
            let tun = self.stored_tun.take().filter(|tun| tun.name() == config.interface.name);
            let overlay = ManagedOverlay::new(declaration, tun);
            self.active = Some(Active::new(next, overlay, self.shares_netns, &self.deployment));
            return Ok(Replaced::default());
        };

        let changed = active.change(next, declaration);
        if changed.is_err() {
            let blocked = self.blocked_prefixes.restore(active.config(), removed);
            active.overlay_mut().set_blocked(blocked);
            self.reconcile();
        }
        changed
    }

    /// Returns the namespace in which the interface belongs.
    fn netns_target(&self, config: &Config) -> NetnsTarget {
        match &self.active {
            Some(active) if active.config().interface.netns == config.interface.netns => {
                active.overlay().reconciler().place().clone()
            }
            _ => container_watcher::initial_target(config.interface.netns.as_ref()),
        }
    }

    /// Stops a replaced worker, once it has responded to its clients.
    ///
    /// Returns true if a client has requested another reload meanwhile.
    async fn drain(&mut self, worker: Child) -> bool {
        worker.send(&ToWorker::End, &[]);
        let Some(active) = &mut self.active else { return false };
        active.set_worker(Some(worker));

        let deadline = Instant::now() + DRAIN_TIMEOUT;
        let mut is_reload_pending = false;
        while let Ok(Some(message)) = timeout_at(deadline, Child::next(self.worker())).await {
            match message {
                FromWorker::Count => self.on_message(message),
                FromWorker::Reload => is_reload_pending = true,
                _ => {}
            }
        }

        if let Some(active) = &mut self.active {
            active.set_worker(None);
        }
        is_reload_pending
    }

    /// Removes firewall tables of earlier runs that would block this overlay.
    fn remove_old_firewalls(&self) {
        let Some(active) = &self.active else { return };
        let target = active.overlay().reconciler().place();
        if let Err(error) = overlay::remove_stale_rules(target) {
            warn!(%error, "cannot remove the routing rules of a deleted interface");
        }

        // Remove the table that blocked the addresses named in an invalid configuration file. That
        // table has the empty string as its interface name.
        overlay::remove_firewall("", target);

        // If the last good configuration has a different interface name, remove that interface's
        // table too.
        if let Some(Ok(previous)) =
            self.source.last_known_good().read().map(|copy| copy.interface_name())
            && previous != active.config().interface.name
        {
            overlay::remove_firewall(&previous, target);
        }
    }

    fn publish_membership(&mut self) {
        if let Some(active) = &self.active {
            self.membership.publish(active.config());
        }
    }

    /// Reconciles the overlay. If the overlay is down, returns the error, which is already logged.
    fn reconcile(&mut self) -> Option<overlay::Error> {
        let blocked =
            self.events.have_routes_changed().then(|| self.blocked_prefixes.current_prefixes());
        let active = self.active.as_mut()?;
        active.route_removed(self.blocked_prefixes.routed());
        let pass = active.reconcile(blocked, &self.service);

        self.status.corrections += pass.corrections;
        self.last_reconcile = Instant::now();
        self.membership.invalidate();
        self.next_check = Instant::now() + active.overlay().status().poll_interval;
        self.report();
        pass.error
    }

    /// Returns true if the overlay may differ from its declaration, although there was no event.
    fn is_reconcile_due(&self) -> bool {
        let Some(active) = &self.active else { return false };
        self.last_reconcile.elapsed() >= RECONCILE_INTERVAL
            || !active.overlay().reconciler().is_settled()
    }

    /// Reports to the service manager, and saves a configuration that has proved to work.
    fn report(&mut self) {
        if let Some(active) = &mut self.active
            && active.report(&mut self.service, self.startup.is_busy())
        {
            active.save(&self.source);
        }
    }

    /// Runs the checks of the overlay, the workers and the files.
    async fn check(&mut self) -> Result<(), Error> {
        let elapsed = std::mem::replace(&mut self.last_check, Instant::now()).elapsed();
        self.next_check = Instant::now() + CHECK_INTERVAL;

        let mut is_idle = self.idle_until().is_some();
        self.is_dirty = false;
        if let Some(active) = &self.active {
            let files = [active.sockets().control_path()].into_iter().chain(self.source.watched());
            is_idle &= !self.events.resubscribe(active.config(), files);
            let port = active.config().gossip_port();
            is_idle &= !self.events.resubscribe_container(active.overlay().reconciler(), port);
        }

        self.resolvers.reap();
        let netns =
            self.active.as_ref().and_then(|active| active.config().interface.netns.as_ref());
        self.container_watcher.watch(netns);

        if let Some(active) = &mut self.active {
            active.poll_alertmanager();
            active.route_removed(self.blocked_prefixes.routed());
        }
        if is_idle && !self.is_reconcile_due() {
            self.report();
        } else {
            self.reconcile();
        }

        if self.startup.tick(elapsed) {
            self.on_startup_exit().await?;
        }
        if self.startup.take_stall() {
            self.report_stall();
        }
        self.startup.spawn_delayed()?;
        self.poll_files()?;

        let Some(active) = &mut self.active else { return Ok(()) };
        self.status.corrections += active.restore_sockets(&self.deployment);
        active.tick(elapsed);
        if active.worker().is_none() && self.startup.respawn(active.loaded())? {
            self.status.worker_restarts += 1;
        }

        if active.is_conflict_scan_due() {
            active.scan_conflicts(self.blocked_prefixes.warnings());
        }
        if self.next_repair <= Instant::now() {
            self.next_repair = Instant::now() + REPAIR_INTERVAL;
            self.repair();
        }
        Ok(())
    }

    /// Reloads if a watched file has changed, and retries a failed start.
    fn poll_files(&mut self) -> Result<(), Error> {
        if self.startup.is_busy() {
            return Ok(());
        }

        let has_changed = self.source.has_changed();
        if self.active.is_none() && (has_changed || self.startup.is_retry_due()) {
            self.start()?;
        } else if has_changed {
            info!("the configuration or a key has changed");
            self.reload();
        }
        Ok(())
    }

    /// Retries failed writes, and retries the configuration file if it was invalid at startup.
    fn repair(&mut self) {
        let Some(active) = &mut self.active else { return };
        let latch = self.membership.latch(active.config().gossip_port(), Some(active.config()));
        if active.config().latch != latch {
            info!("strict is off: a command has deleted its latch");
            active.set_latch(latch);
            self.is_dirty = true;
        }
        self.membership.repair(active.config());
        active.retry_save(&self.source);

        if active.loaded().fallback_reason().is_some()
            && !self.startup.is_busy()
            && let Some(loaded) = self.source.poll_repaired()
        {
            // Ignore errors: the next call tries again.
            let _ = self.spawn(Attempt::speculative(loaded));
        }
    }

    /// Handles the exit of the active worker. The next one starts at once.
    async fn on_worker_exit(&mut self) -> Result<(), Error> {
        let Some(mut worker) = self.active.as_mut().and_then(|active| active.set_worker(None))
        else {
            return Ok(());
        };

        let status = worker.reap().await;
        // A worker that exits with an error has logged it, and its replacement would fail the same
        // way.
        if status.code().is_some_and(|code| code != 0) {
            return Err(Error::Worker(status));
        }

        warn!(%status, "the worker has exited, and is replaced");
        self.check().await
    }

    /// Handles a message from the active worker.
    fn on_message(&mut self, message: FromWorker) {
        let Some(active) = &mut self.active else { return };
        let Some(worker) = active.worker() else { return };
        let fwmark = active.config().interface.fwmark;

        match message {
            FromWorker::Alive => self.service.alive(),
            FromWorker::Dialed => self.is_dirty = true,
            FromWorker::GossipRound => {
                if active.on_gossip_round() {
                    self.reconcile();
                    self.publish_membership();
                }
            }
            FromWorker::Ready(summary) => {
                active.set_summary(summary);
                self.report();
            }
            FromWorker::Mtu(mtu) => {
                if active.config().interface.mtu == Mtu::Auto {
                    active.overlay_mut().set_mtu(mtu);
                    self.reconcile();
                }
            }
            FromWorker::ChangePort => sockets::send_ephemeral_port(worker, fwmark),
            FromWorker::TunFailed => {
                self.reconcile();
            }
            FromWorker::Resolve(name) => self.resolvers.resolve(active, worker, name),
            FromWorker::OpenTcp { number, is_ipv4 } => {
                sockets::send_tcp(worker, number, is_ipv4, fwmark);
            }
            FromWorker::Count => {
                // Respond now, and only schedule a check. Running the check first could delay the
                // response, because another program can hold the kernel's routing lock for seconds.
                self.is_dirty = true;
                active.refresh_strict_state(&self.status);
                let reconciler = active.overlay().reconciler();
                // If the table is missing, report zero. The scheduled check reinstalls the table.
                let refused = reconciler.refused().unwrap_or_default();
                active.send(&ToWorker::Counted(refused, reconciler.strays()));
            }
            FromWorker::Reload => self.reload(),
            // These messages are accepted only from a starting worker, which has no socket yet.
            FromWorker::PublicKey(_) | FromWorker::Machine(_) | FromWorker::Refused(_) => {}
        }
    }

    /// Moves the interface when the container of `netns` has started or stopped.
    fn on_container_change(&mut self, target: Option<NetnsTarget>) {
        self.is_dirty = true;
        let (Some(target), Some(active)) = (target, &mut self.active) else {
            return self.container_watcher.on_exit();
        };
        self.container_watcher.on_report();

        // Poll for Alertmanager's exit before changing the target. While the Docker daemon is
        // stopping, it does not report the container's exit, and only the old target's pidfd shows
        // that exit.
        active.poll_alertmanager();

        let is_running = matches!(target, NetnsTarget::Of(..));
        active.overlay_mut().set_target(target);
        self.reconcile();
        if is_running {
            self.remove_old_firewalls();
        }
    }
}
