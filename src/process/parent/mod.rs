//! The parent: keeps the overlay as declared and a worker running.
//!
//! ```text
//!   file ──text──> parent ──text──> worker: reads the keys, finds its [[peer]] block
//!                    │ <──block──────┘
//!                    │ applies the overlay
//!                    └──sockets────> worker: carries packets
//! ```
//!
//! A first start, a reload and a restart after a crash all take this path. The parent never reads a key, a byte
//! from a peer or a byte from the control socket.

mod active;
mod blocked_prefixes;
mod change;
mod child;
mod conflicts;
mod container;
mod container_watcher;
mod dns;
mod member;
mod overlay_status;
mod routes;
mod service;
mod sockets;
mod start;
mod state_dir;
mod tables;
mod tcp_ports;
mod watch;

pub(super) use active::declared;
pub use blocked_prefixes::{closed_without_hushwire, open_networks};
pub use change::rights_elsewhere;
pub use service::{Service, ServiceEnvironment};
pub(super) use sockets::bind_control;
pub use sockets::without_metrics;
pub use state_dir::last_known_good::Kept;
pub use state_dir::removed::Removed;
pub use tcp_ports::without_tcp;

use std::io::ErrorKind;
use std::os::fd::{AsFd, OwnedFd};
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use rustix::fs::MemfdFlags;
use rustix::thread::CapabilitySet;
use tokio::time::{Instant, sleep_until};
use tracing::{info, warn};

use crate::alertmanager::membership::Membership;
use crate::config::{self, Mtu};
use crate::container::driver;
use crate::health::status::ParentStatus;
use crate::overlay::{self, Overlay, State};
use crate::process::channel::{FromWorker, ToWorker};
use crate::process::error::Error;
use crate::process::{Signals, block_on, join};
use crate::sys::tun::Tun;
use crate::sys::{inherit, sandbox};
use active::{Serving, Text};
use blocked_prefixes::Closed;
use child::Child;
use container_watcher::Following;
use dns::Names;
use overlay_status::Standing;
use start::{START_TIMEOUT, Starting};
use state_dir::history_file::Record;
use tables::Tables;
use watch::Watch;

/// Interval of checks of the overlay and the workers.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// A worker that sends no message for this time is replaced.
const WORKER_TIMEOUT: Duration = Duration::from_secs(2);
/// Minimum interval between replacements of crashed workers.
const RESTART_INTERVAL: Duration = Duration::from_secs(1);
/// Interval at which what failed on the disk is tried again.
const REPAIR_INTERVAL: Duration = Duration::from_secs(5);
/// Capabilities for interfaces, addresses, routes and the firewall, and for a port below 1024.
const KEPT: CapabilitySet = CapabilitySet::NET_ADMIN.union(CapabilitySet::NET_BIND_SERVICE);
/// Capabilities to enter another network namespace, and to find that of another user's process.
const ELSEWHERE: CapabilitySet = CapabilitySet::SYS_ADMIN.union(CapabilitySet::SYS_PTRACE);

/// The answer to Docker of a hushwire that does not serve it, although systemd holds a socket for that.
const NO_DRIVER: &str =
    "it is not Docker's network driver: hushwire.service.d/docker-plugin.conf makes it one";

/// Options from the command line and the environment.
#[derive(Clone, Debug)]
pub struct Options {
    pub config: PathBuf,
    /// True if Docker gives the interface to its containers, even if the file says otherwise.
    pub docker_plugin: bool,
    pub log_level: Option<String>,
    /// `$STATE_DIRECTORY`.
    pub state_directory: Option<PathBuf>,
}

/// The options for which the public [`Options`] has no field.
#[derive(Debug, Default)]
pub(crate) struct Mode {
    /// Where the key files are, if changed files are to be reloaded.
    pub(crate) watch: Option<config::Environment>,
    /// True if the network namespace is Alertmanager's own, and an exit would mark its pod as not ready.
    pub(crate) is_sidecar: bool,
}

/// Runs the tunnel until SIGTERM or SIGINT.
///
/// # Errors
/// [`Error`] if it cannot start or continue.
pub fn run(options: Options, service: Service) -> Result<(), Error> {
    run_as(Mode::default(), options, service)
}

/// Does the same as [`run`], with more options.
pub(crate) fn run_as(mode: Mode, options: Options, service: Service) -> Result<(), Error> {
    // First of all: a program that this process starts must not regain capabilities.
    sandbox::drop_rights(KEPT | ELSEWHERE).map_err(Error::Sandbox)?;
    let docker = service.copy_stored(sockets::DOCKER);
    block_on(async {
        let mut parent = Parent::new(mode, options, service)?;
        let result = parent.run().await;
        let has_started = parent.service.has_started();
        drop(parent);
        if let (Err(error), Some(docker), false) = (&result, docker, has_started) {
            refuse_docker(docker, error).await;
        }
        result
    })
}

/// Tells Docker for a moment why hushwire cannot start. Without an answer, it would wait at the socket of systemd.
async fn refuse_docker(socket: OwnedFd, error: &Error) {
    // This process is about to end, and must not read from outside with the rights of a parent.
    if let (Ok(()), Ok(socket)) =
        (sandbox::drop_rights(CapabilitySet::empty()), inherit::listener(socket))
    {
        let why = error.to_string();
        driver::refuse(socket, why.lines().next().unwrap_or_default()).await;
    }
}

struct Parent {
    options: Options,
    is_sidecar: bool,
    watch: Option<Watch>,
    /// The reason why a sidecar cannot start, as it was last logged.
    start_error: Option<String>,
    kept: Kept,
    closed: Closed,
    record: Record,
    service: Service,
    /// A file with the last endpoints of the peers, for the next worker. The parent does not read it.
    endpoints: OwnedFd,
    /// The TUN that the service manager has stored, until the first worker serves.
    tun: Option<Tun>,
    serving: Option<Serving>,
    starting: Option<Starting>,
    /// The configuration of a first start that waits, because another process has its port or socket.
    delayed: Option<Rc<Text>>,
    /// The time since which it waits.
    waits_since: Option<Instant>,
    /// The process that asks Docker for the container of `netns`.
    following: Option<Following>,
    follow_failures: container_watcher::Failures,
    names: Names,
    /// The last text of a file that had errors at the start.
    faulty: Option<String>,
    /// The time at which a crashed worker was last replaced.
    replaced: Option<Instant>,
    next_check: Instant,
    last_check: Instant,
    next_repair: Instant,
    next_conflicts: Instant,
    /// Its process id, its capabilities, and how often it has corrected the machine.
    status: ParentStatus,
}

impl Parent {
    fn new(mode: Mode, options: Options, mut service: Service) -> Result<Self, Error> {
        let endpoints = match service.take_stored("endpoints") {
            Some(endpoints) => endpoints,
            None => {
                let endpoints = rustix::fs::memfd_create("endpoints", MemfdFlags::CLOEXEC);
                endpoints.map_err(|error| Error::Start("a memory file", error.into()))?
            }
        };
        service.store("endpoints", &endpoints);
        let kept = Kept::of(&options.config, options.state_directory.as_deref());
        Ok(Self {
            is_sidecar: mode.is_sidecar,
            watch: mode.watch.map(|environment| Watch::new(options.config.clone(), environment)),
            start_error: None,
            closed: Closed::new(&kept),
            record: Record::beside(&kept),
            kept,
            tun: service.take_stored("tun").and_then(|tun| Tun::from_fd(tun).ok()),
            options,
            service,
            endpoints,
            serving: None,
            starting: None,
            delayed: None,
            waits_since: None,
            following: None,
            follow_failures: container_watcher::Failures::default(),
            names: Names::default(),
            faulty: None,
            replaced: None,
            next_check: Instant::now(),
            last_check: Instant::now(),
            next_repair: Instant::now() + REPAIR_INTERVAL,
            next_conflicts: Instant::now(),
            status: ParentStatus { pid: std::process::id(), ..ParentStatus::default() },
        })
    }

    async fn run(&mut self) -> Result<(), Error> {
        let mut signals = Signals::listen()?;
        let mut tables = Tables::watch();
        self.start()?;
        loop {
            // Before the next event: whoever asks for the status finds all earlier ones in it.
            if let Some(serving) = &mut self.serving {
                serving.publish(&self.status);
            }
            let serving = self.serving.as_ref().and_then(|serving| serving.worker.as_ref());
            let starting = self.starting.as_ref().map(|starting| &starting.worker);
            tokio::select! {
                _ = signals.terminate.recv() => break,
                _ = signals.interrupt.recv() => break,
                _ = signals.hangup.recv() => self.reload(),
                message = Child::next(serving) => match message {
                    Some(message) => self.handle_message(message),
                    None => self.worker_has_ended().await?,
                },
                message = Child::next(starting) => match message {
                    Some(message) => self.handle_start_message(message).await?,
                    None => self.start_has_failed().await?,
                },
                place = Following::next(self.following.as_ref()) => self.follow_to(place),
                () = tables.change() => self.check().await?,
                () = sleep_until(self.next_check) => self.check().await?,
            }
        }
        self.service.stopping();
        if let Some(serving) = &self.serving {
            serving.reconciler.remove_rules();
            info!(interface = serving.config.interface.name, "overlay down");
        }
        self.record.end();
        Ok(())
    }

    /// Corrects the overlay if it is not as declared, and sends a new TUN to the worker. Returns the error if that fails.
    fn apply(&mut self) -> Option<overlay::Error> {
        let closed = self.closed.look();
        if closed.is_some() {
            self.look_at_others();
            self.next_conflicts = Instant::now();
        }
        let serving = self.serving.as_mut()?;
        if let Some(closed) = closed {
            serving.reconciler.close(closed);
        }
        let mut state = serving.reconciler.apply();
        if let State::Down(overlay::Error::Namespace { error, .. }) = &state
            && serving.container.is_some()
            && matches!(error.raw_os_error(), Some(libc::ENOENT | libc::EINVAL))
        {
            // The container ended while hushwire was not running, so Docker could not report it.
            serving.set_container(None);
            state = serving.reconciler.apply();
        }
        if serving.reconciler.has_new_tun() {
            match serving.reconciler.tun() {
                Some(tun) => {
                    self.service.store("tun", tun);
                    if let Some(worker) = &serving.worker {
                        worker.send(&ToWorker::Tun, &[tun.as_fd()]);
                    }
                }
                None => self.service.remove_stored("tun"),
            }
        }
        for part in serving.reconciler.corrected() {
            self.status.corrections += 1;
            warn!("another program had changed {part}: corrected");
        }
        let standing = Standing::of(&state, &serving.reconciler);
        let before = std::mem::replace(&mut serving.standing, standing);
        let Standing { is_up, detail, next_look, .. } = &serving.standing;
        if *is_up && !before.is_up {
            self.next_conflicts = Instant::now();
            let Overlay { interface, addresses, mtu, .. } = serving.reconciler.overlay();
            info!(interface, address = %join(addresses), mtu, "overlay up");
            if let Some(container) = &serving.container
                && let Err(error) = container::remember(container)
            {
                warn!(%error, "cannot remember the container: restart it after hushwire restarts");
            }
        } else if *detail != before.detail {
            match state {
                State::Down(_) | State::Waiting(Some(_)) => warn!("{detail}"),
                _ => info!("{detail}"),
            }
        }
        self.next_check = Instant::now() + *next_look;
        self.report_state();
        match state {
            State::Down(error) => Some(error),
            _ => None,
        }
    }

    /// Checks the overlay and the workers.
    async fn check(&mut self) -> Result<(), Error> {
        let before = std::mem::replace(&mut self.last_check, Instant::now());
        let serving = self.serving.as_mut().and_then(|serving| serving.worker.as_mut());
        let starting = self.starting.as_mut().map(|starting| &mut starting.worker);
        for worker in serving.into_iter().chain(starting) {
            worker.silence.add(before.elapsed());
        }
        self.next_check = Instant::now() + CHECK_INTERVAL;
        self.names.end_late();
        self.follow();
        self.serving.iter_mut().for_each(|serving| serving.poll_alertmanager(self.is_sidecar));
        // `apply` has logged the error, and `hushwire status` shows it.
        self.apply();
        if self.starting.as_ref().is_some_and(|it| it.worker.silence.exceeds(START_TIMEOUT)) {
            self.start_has_failed().await?;
        }
        if let Some(text) = self.delayed.take() {
            self.start_again(text)?;
        }
        self.watch_files()?;
        let Some(serving) = &mut self.serving else { return Ok(()) };
        let interface = &serving.config.interface.name;
        for path in serving.sockets.restore(interface, serving.worker.as_ref()) {
            self.status.corrections += 1;
            warn!("another program had removed {}: corrected", path.display());
        }
        if let Some(address) =
            serving.sockets.restore_metrics(&serving.config, serving.worker.as_ref())
        {
            info!(%address, "the port for Prometheus is free: serving metrics");
        }
        if serving.sockets.restore_port(&serving.config, serving.worker.as_ref(), &self.service) {
            info!(port = serving.config.interface.listen_port, "the UDP port is free: using it");
        }
        let fwmark = serving.config.interface.fwmark;
        serving.sockets.tcp.restore(fwmark, serving.worker.as_ref());
        if serving.worker.as_ref().is_some_and(|worker| worker.silence.exceeds(WORKER_TIMEOUT)) {
            warn!("the worker does not answer, and is replaced");
            serving.worker = None;
        }
        let may_start = self.replaced.is_none_or(|replaced| replaced.elapsed() >= RESTART_INTERVAL);
        if serving.worker.is_none() && self.starting.is_none() && may_start {
            let text = serving.text.clone();
            self.replaced = Some(Instant::now());
            self.status.worker_restarts += 1;
            self.start_again(text)?;
        }
        if self.next_conflicts <= Instant::now() {
            self.look_for_conflicts();
        }
        if self.next_repair <= Instant::now() {
            self.next_repair = Instant::now() + REPAIR_INTERVAL;
            self.look_for_repair();
            if self.serving.as_ref().is_some_and(|serving| serving.unsaved.is_some()) {
                self.save();
            }
            // Its first failure was logged.
            let _ = self.publish_membership();
        }
        Ok(())
    }

    /// Handles the end of the worker that serves. The next one starts at once.
    async fn worker_has_ended(&mut self) -> Result<(), Error> {
        let Some(mut worker) = self.serving.as_mut().and_then(|serving| serving.worker.take())
        else {
            return Ok(());
        };
        let status = worker.end().await;
        // A worker that exits with an error has logged it, and the next one would fail in the same way.
        if status.code().is_some_and(|code| code != 0) {
            return Err(Error::Worker(status));
        }
        warn!(%status, "the worker has ended, and is replaced");
        self.check().await
    }

    /// Handles a message from the worker that serves.
    fn handle_message(&mut self, message: FromWorker) {
        let Some(serving) = &mut self.serving else { return };
        if let Some(worker) = &mut serving.worker {
            worker.silence.end();
        }
        match message {
            FromWorker::Alive => self.service.alive(),
            FromWorker::Ready(line) => {
                serving.line = line;
                self.report_state();
            }
            FromWorker::Mtu(mtu) => {
                if serving.config.interface.mtu == Mtu::Auto {
                    serving.reconciler.set_mtu(mtu);
                    self.apply();
                }
            }
            FromWorker::ChangePort => {
                let fwmark = serving.config.interface.fwmark;
                serving.worker.iter().for_each(|worker| sockets::send_other_port(worker, fwmark));
            }
            FromWorker::TunFailed => drop(self.apply()),
            FromWorker::Resolve(name) => self.names.resolve(serving, name),
            FromWorker::OpenTcp { number, is_ipv4 } => {
                let fwmark = serving.config.interface.fwmark;
                let worker = serving.worker.iter();
                worker.for_each(|worker| sockets::send_tcp(worker, number, is_ipv4, fwmark));
            }
            FromWorker::Count => {
                let refused = serving.reconciler.refused().unwrap_or_default();
                if let Some(worker) = &serving.worker {
                    worker.send(&ToWorker::Counted(refused, serving.reconciler.strays()), &[]);
                }
            }
            FromWorker::Reload => self.reload(),
            FromWorker::Docker(container) => {
                if serving.config.docker_plugin {
                    serving.set_container(container.clone().filter(container::is_plain));
                    self.apply();
                }
                let Some(serving) = &mut self.serving else { return };
                if serving.container.is_some() && serving.reconciler.tun().is_none() {
                    // Without an interface, Docker must not start the container.
                    serving.set_container(None);
                }
                let answer = match serving.container == container {
                    true => Ok(()),
                    false if !serving.config.docker_plugin => Err(NO_DRIVER.to_owned()),
                    false => Err(serving.standing.detail.clone()),
                };
                // Before the answer: that to Docker's next question depends on the container.
                serving.publish(&self.status);
                if let Some(worker) = &serving.worker {
                    worker.send(&ToWorker::Docker(answer), &[]);
                }
            }
            // Accepted only once, before the worker had a socket.
            FromWorker::Machine(_) | FromWorker::Refused(_) => {}
        }
    }

    /// Reports the state to the service manager. A start ends when packets can pass, or when no container needs the
    /// interface yet.
    fn report_state(&mut self) {
        let Some(serving) = &mut self.serving else { return };
        let line = serving.line();
        // The worker has reported nothing yet, or another one is about to replace it.
        let is_starting = serving.line.is_empty() || self.starting.is_some();
        if is_starting || !(serving.standing.can_end_start || self.service.has_started()) {
            return self.service.status(line);
        }
        self.service.ready(line);
        if !std::mem::replace(&mut serving.is_proven, true) {
            self.save();
        }
    }

    /// Tells `hushwire exec` which member this machine is.
    fn publish_membership(&self) -> std::io::Result<()> {
        let membership = self.serving.as_ref().and_then(|it| Membership::of(&it.config));
        let path = Membership::path_beside(self.kept.path());
        // Without the file, the launcher reads the configuration. An outdated one would mislead it.
        let published = membership.map_or(Ok(()), |membership| membership.publish(&path));
        published.inspect_err(|_| drop(std::fs::remove_file(&path)))
    }

    /// Copies a configuration that works, for a start with a faulty file.
    fn save(&mut self) {
        let Some(serving) = self.serving.as_mut().filter(|it| it.text.problem.is_none()) else {
            return;
        };
        let before = serving.unsaved.take();
        let Err(error) = self.kept.write(&serving.text.text) else { return };
        let path = self.kept.path();
        let mut problem = format!("cannot copy the configuration to {}: {error}", path.display());
        problem += match (error.kind(), path.exists()) {
            (_, true) => "; delete that file, or a start with a faulty file will use it",
            // A container without a volume for the copy.
            (ErrorKind::ReadOnlyFilesystem | ErrorKind::PermissionDenied, false) => {
                return info!("{problem}; a start with a faulty file will fail");
            }
            _ => "; free some space, or a start with a faulty file will fail",
        };
        if before.is_none() {
            warn!("{problem}");
        }
        serving.unsaved = Some(problem);
    }
}
