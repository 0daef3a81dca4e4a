//! The parent's handle to a worker process.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{self, Command, ExitStatus, Stdio};
use std::time::Duration;

use rustix::fs::MemfdFlags;
use tokio::io::unix::AsyncFd;
use tokio::time::{sleep, timeout};
use tracing::warn;

use super::CHECK_INTERVAL;
use super::loaded_config::LoadedConfig;
use crate::daemon::channel::{FromWorker, Link, State, ToWorker};
use crate::sys::{kill_on_parent_exit, readable, watchdog};

/// How long a worker may take to exit when hushwire stops. It normally needs a few milliseconds.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// A worker process. It is killed when this is dropped.
pub(super) struct Child {
    process: process::Child,
    link: Link,
    /// The watchdog timer, which a serving worker keeps resetting.
    watchdog: AsyncFd<OwnedFd>,
    silence: Silence,
    /// The last state that was sent to the worker.
    published_state: Option<State>,
}

/// How long the worker has been unresponsive, excluding time in which the parent did not run
/// either.
#[derive(Debug, Default)]
struct Silence(Duration);

impl Silence {
    /// Adds the time between two checks.
    ///
    /// Each call adds at most one check interval. After a pause of the entire machine, the parent
    /// may run before the worker, and must not count the pause against the worker.
    fn add(&mut self, time: Duration) {
        self.0 += time.min(CHECK_INTERVAL);
    }

    /// Resets the time to zero, because the worker is responsive.
    fn reset(&mut self) {
        self.0 = Duration::ZERO;
    }

    /// Returns true if the worker has been unresponsive for longer than `time`.
    fn exceeds(&self, time: Duration) -> bool {
        self.0 > time
    }
}

impl Child {
    /// Starts a worker, and sends it the text of a configuration.
    pub(super) fn start(
        config: &Path,
        loaded: &LoadedConfig,
        endpoints: &OwnedFd,
        log_level: Option<&str>,
    ) -> io::Result<Self> {
        let (link, theirs) = Link::pair()?;
        let watchdog = readable(watchdog::create()?)?;

        let mut command = Command::new("/proc/self/exe");
        command.arg0("hushwire").arg("worker").stdin(Stdio::from(theirs));
        if let Some(level) = log_level {
            command.args(["--log-level", level]);
        }
        // Only the parent talks to the service manager.
        command.env_remove("NOTIFY_SOCKET").env_remove("WATCHDOG_USEC").env_remove("LISTEN_FDS");

        // Have the kernel kill the worker when the parent exits. A worker normally exits by itself
        // then, but a suspended worker would hold the control socket and block the next hushwire.
        let process = kill_on_parent_exit(&mut command).spawn()?;
        let worker =
            Self { process, link, watchdog, silence: Silence::default(), published_state: None };

        let mut file = File::from(rustix::fs::memfd_create("configuration", MemfdFlags::CLOEXEC)?);
        file.write_all(loaded.document().original().as_bytes())?;
        // Keep a relative path: the worker may be unable to enter a directory above the current
        // one, such as a user's home.
        let start = ToWorker::Start { path: config.to_owned(), revoked: loaded.revoked().clone() };
        worker.link.send(&start, &[file.as_fd(), endpoints.as_fd(), loaded.settings_file()?])?;
        Ok(worker)
    }

    /// Returns the worker's process id.
    pub(super) fn id(&self) -> u32 {
        self.process.id()
    }

    /// Starts the watchdog timer, and returns its descriptor to pass to the worker.
    pub(super) fn start_watchdog(&self) -> BorrowedFd<'_> {
        watchdog::feed(&self.watchdog);
        self.watchdog.as_fd()
    }

    /// Waits until the watchdog expires. Never completes if `worker` is `None`.
    pub(super) async fn timeout(worker: Option<&Self>) {
        let Some(worker) = worker else { return std::future::pending().await };
        if let Ok(mut ready) = worker.watchdog.readable().await {
            ready.clear_ready();
        }
    }

    /// Adds `elapsed` to the worker's unresponsive time if its watchdog has expired, and otherwise
    /// resets that time.
    pub(super) fn tick(&mut self, elapsed: Duration) {
        if watchdog::has_expired(&self.watchdog) {
            self.silence.add(elapsed);
        } else {
            self.silence.reset();
        }
    }

    pub(super) fn is_unresponsive_for(&self, timeout: Duration) -> bool {
        self.silence.exceeds(timeout)
    }

    /// Waits for the next message, and returns `None` once the worker has exited. Never completes
    /// if `worker` is `None`.
    pub(super) async fn next(worker: Option<&Self>) -> Option<FromWorker> {
        let Some(worker) = worker else { return std::future::pending().await };
        match worker.link.receive().await {
            Ok(message) => message.map(|(message, _)| message),
            Err(error) => {
                warn!(%error, "the worker has sent an invalid message");
                None
            }
        }
    }

    /// Sends a message. Logs an error and returns false if that fails. No further handling is
    /// needed, because a worker that has stopped reading will time out and be replaced.
    pub(super) fn send(&self, message: &ToWorker, fds: &[BorrowedFd<'_>]) -> bool {
        let sent = self.link.send(message, fds);
        sent.inspect_err(|error| warn!(%error, "cannot send a message to the worker")).is_ok()
    }

    /// Sends the state of the machine, if it has changed.
    pub(super) fn publish(&mut self, state: State) {
        if self.published_state.as_ref() != Some(&state)
            && self.send(&ToWorker::State(Box::new(state.clone())), &[])
        {
            self.published_state = Some(state);
        }
    }

    /// Makes the worker exit, and gives it a moment to hand over its buffered gossip.
    pub(super) async fn stop(self) {
        if self.link.close().is_ok() {
            let exit = async { while Self::next(Some(&self)).await.is_some() {} };
            // A worker that takes longer is killed when it is dropped.
            let _ = timeout(STOP_TIMEOUT, exit).await;
        }
    }

    /// Waits until a worker that has closed its socket exits, and returns its exit status.
    pub(super) async fn reap(&mut self) -> ExitStatus {
        for _ in 0..100 {
            if let Ok(Some(status)) = self.process.try_wait() {
                return status;
            }
            sleep(Duration::from_millis(1)).await;
        }

        // Both calls fail only for a process that is already gone.
        let _ = self.process.kill();
        self.process.wait().unwrap_or_default()
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        // Both calls fail only for a process that is already gone.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_of_the_machine_is_no_silence_of_the_worker() {
        let (limit, mut silence) = (Duration::from_secs(2), Silence::default());
        silence.add(CHECK_INTERVAL);
        silence.add(Duration::from_mins(1));
        assert!(!silence.exceeds(limit), "{silence:?}");
        (0..4).for_each(|_| silence.add(CHECK_INTERVAL));
        assert!(silence.exceeds(limit), "{silence:?}");
        silence.reset();
        assert!(!silence.exceeds(Duration::ZERO), "{silence:?}");
    }
}
