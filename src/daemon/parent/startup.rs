//! Starts workers, and tracks each until it serves: timeouts, retries and the restart rate.

use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use rustix::fs::{MemfdFlags, memfd_create};
use tokio::time::Instant;
use tracing::{error, warn};

use super::child::Child;
use super::loaded_config::LoadedConfig;
use super::service::Service;
use crate::daemon::error::Error;

/// How long a new worker may take to read its keys, or the disk to respond. It is below the service
/// manager's timeout of 10 s.
const START_TIMEOUT: Duration = Duration::from_secs(8);
/// How long a first start keeps retrying while its port or socket is in use. Including the first
/// and last attempts, the start stays within the service manager's timeout of 10 s.
const IN_USE_TIMEOUT: Duration = Duration::from_secs(4);
/// Minimum interval between replacements of crashed workers.
const RESTART_INTERVAL: Duration = Duration::from_secs(1);
/// Interval at which a failed start is retried, in a sidecar or under `hushwire run`.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// One attempt to put a configuration into service.
#[derive(Clone)]
pub(super) struct Attempt {
    pub(super) loaded: Rc<LoadedConfig>,
    /// True if nobody has requested this attempt, and the parent is only testing whether an invalid
    /// file was fixed.
    pub(super) is_speculative: bool,
}

impl Attempt {
    pub(super) fn requested(loaded: impl Into<Rc<LoadedConfig>>) -> Self {
        Self { loaded: loaded.into(), is_speculative: false }
    }

    pub(super) fn speculative(loaded: LoadedConfig) -> Self {
        Self { loaded: Rc::new(loaded), is_speculative: true }
    }
}

/// A worker that does not serve yet.
struct StartingWorker {
    worker: Child,
    attempt: Attempt,
    /// The errors that the worker has found in the configuration.
    config_errors: Option<String>,
    /// `None` while the worker reads its keys.
    ready: Option<Ready>,
}

/// A worker that has read its keys, and waits for its sockets.
struct Ready {
    /// The index of this machine's `[[peer]]` block.
    block: Option<usize>,
    /// When the wait for the disk counts as a stall; `None` once the stall has been reported.
    stall_at: Option<Instant>,
}

/// A failed start that will be retried.
struct Failure {
    /// The error, as last logged.
    reason: String,
    retry_at: Instant,
}

pub(super) struct Startup {
    config_path: PathBuf,
    log_level: Option<String>,
    /// A memory file in which a worker saves the peers' last endpoints for the next worker. The
    /// parent never reads this file.
    endpoint_cache: OwnedFd,
    starting: Option<StartingWorker>,
    /// A first start that will be retried, because another process is using its port or socket.
    delayed_attempt: Option<Attempt>,
    delayed_since: Option<Instant>,
    last_restart: Option<Instant>,
    failure: Option<Failure>,
}

impl Startup {
    pub(super) fn new(
        config_path: PathBuf,
        log_level: Option<String>,
        service: &mut Service,
    ) -> Result<Self, Error> {
        let endpoint_cache = match service.take_stored("endpoints") {
            Some(endpoint_cache) => endpoint_cache,
            None => memfd_create("endpoints", MemfdFlags::CLOEXEC)
                .map_err(|error| Error::Start("a memory file", error.into()))?,
        };
        service.store("endpoints", &endpoint_cache);

        Ok(Self {
            config_path,
            log_level,
            endpoint_cache,
            starting: None,
            delayed_attempt: None,
            delayed_since: None,
            last_restart: None,
            failure: None,
        })
    }

    /// Starts a worker, replacing one that is still starting.
    pub(super) fn spawn(&mut self, attempt: Attempt) -> Result<(), Error> {
        self.delayed_attempt = None;

        let log_level = self.log_level.as_deref();
        let started =
            Child::start(&self.config_path, &attempt.loaded, &self.endpoint_cache, log_level);
        let worker = started.map_err(|error| Error::Start("the worker", error))?;
        self.starting = Some(StartingWorker { worker, attempt, config_errors: None, ready: None });
        Ok(())
    }

    /// Replaces a crashed worker, unless the last restart is too recent. Returns true if it has
    /// started one.
    pub(super) fn respawn(&mut self, loaded: &Rc<LoadedConfig>) -> Result<bool, Error> {
        if self.is_busy() || self.last_restart.is_some_and(|last| last.elapsed() < RESTART_INTERVAL)
        {
            return Ok(false);
        }

        self.last_restart = Some(Instant::now());
        self.spawn(Attempt::requested(loaded.clone()))?;
        Ok(true)
    }

    /// Returns the worker that is starting.
    pub(super) fn worker(&self) -> Option<&Child> {
        self.starting.as_ref().map(|starting| &starting.worker)
    }

    pub(super) fn is_busy(&self) -> bool {
        self.starting.is_some()
    }

    /// Kills the worker that is starting.
    pub(super) fn cancel(&mut self) {
        self.starting = None;
    }

    /// Adds `elapsed` to the time that the starting worker has taken. Returns true if it has timed
    /// out.
    pub(super) fn tick(&mut self, elapsed: Duration) -> bool {
        let Some(StartingWorker { worker, ready: None, .. }) = &mut self.starting else {
            return false;
        };
        worker.tick(elapsed);
        worker.is_unresponsive_for(START_TIMEOUT)
    }

    /// Records the errors that the worker reports before it exits.
    pub(super) fn set_config_errors(&mut self, errors: String) {
        if let Some(starting) = &mut self.starting {
            starting.config_errors = Some(errors);
        }
    }

    /// Records that the worker has read its keys, and found this `[[peer]]` block.
    pub(super) fn set_ready(&mut self, block: Option<usize>) {
        if let Some(starting) = &mut self.starting {
            let stall_at = Some(Instant::now() + START_TIMEOUT);
            starting.ready.get_or_insert(Ready { block, stall_at });
        }
    }

    /// Returns true, once, if a worker has read its keys, and has waited too long for the disk.
    pub(super) fn take_stall(&mut self) -> bool {
        let ready = self.starting.as_mut().and_then(|starting| starting.ready.as_mut());
        ready.is_some_and(|ready| ready.stall_at.take_if(|at| *at <= Instant::now()).is_some())
    }

    /// Takes the worker, its attempt and the index of its `[[peer]]` block, if it has read its
    /// keys.
    pub(super) fn take_ready(&mut self) -> Option<(Child, Attempt, Option<usize>)> {
        let starting = self.starting.take_if(|starting| starting.ready.is_some())?;
        Some((starting.worker, starting.attempt, starting.ready?.block))
    }

    /// Reaps the worker, which has exited or timed out, and returns the reason.
    pub(super) async fn take_failed(&mut self) -> Option<(Error, Attempt)> {
        let StartingWorker { mut worker, attempt, config_errors, .. } = self.starting.take()?;
        let error = match config_errors {
            Some(errors) => Error::Refused(errors),
            None if worker.is_unresponsive_for(START_TIMEOUT) => Error::Silent(START_TIMEOUT),
            None => Error::Worker(worker.reap().await),
        };
        Some((error, attempt))
    }

    /// Schedules a retry if a port or socket is in use, such as by an exiting hushwire. Returns
    /// false for any other error, or once [`IN_USE_TIMEOUT`] has passed.
    pub(super) fn delay(&mut self, attempt: &Attempt, error: &Error) -> bool {
        if !error.is_in_use() {
            return false;
        }

        if self.delayed_since.is_none() {
            warn!("{error}");
            warn!("trying again for {} s", IN_USE_TIMEOUT.as_secs());
        }
        let since = *self.delayed_since.get_or_insert_with(Instant::now);
        self.delayed_attempt = (since.elapsed() < IN_USE_TIMEOUT).then(|| attempt.clone());
        self.delayed_attempt.is_some()
    }

    /// Retries a start that [`Self::delay`] has scheduled.
    pub(super) fn spawn_delayed(&mut self) -> Result<(), Error> {
        match self.delayed_attempt.take() {
            Some(attempt) => self.spawn(attempt),
            None => Ok(()),
        }
    }

    /// Records why the start has failed, and schedules a retry. Logs the reason if it has changed.
    pub(super) fn wait_for_fix(&mut self, text: String) {
        if self.failure.as_ref().is_none_or(|failure| failure.reason != text) {
            error!("cannot start, waiting for a fix:\n{text}");
        }
        self.failure = Some(Failure { reason: text, retry_at: Instant::now() + RETRY_INTERVAL });
    }

    /// Returns true if a failed start should be retried now.
    pub(super) fn is_retry_due(&self) -> bool {
        self.failure.as_ref().is_some_and(|failure| failure.retry_at <= Instant::now())
    }

    /// Forgets a failed start, once a worker serves.
    pub(super) fn clear_failure(&mut self) {
        self.failure = None;
    }
}
