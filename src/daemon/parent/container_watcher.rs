//! Manages the helper process that queries Docker for the container that `netns` names.
//!
//! The parent never talks to Docker, which may respond slowly. It receives a pidfd for the
//! container's init process, and opens that process's network namespace.

use std::future::pending;
use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use tokio::time::Instant;
use tracing::warn;

use crate::config::Netns;
use crate::config::netns::Container;
use crate::container::engine::{self, Absent};
use crate::daemon::channel::Link;
use crate::overlay::NetnsTarget;
use crate::sys::kill_on_parent_exit;
use crate::sys::pidfd::PidFd;

/// The delay before a failed helper is restarted.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Runs a helper process for the container of `netns`, and restarts it if it exits.
#[derive(Default)]
pub(super) struct ContainerWatcher {
    helper: Option<Helper>,
    failures: Failures,
}

impl ContainerWatcher {
    /// Starts a helper for the container that `netns` names, and stops any helper for another
    /// container.
    pub(super) fn watch(&mut self, netns: Option<&Netns>) {
        let wanted = match netns {
            Some(Netns::Container(container)) => Some(container),
            _ => None,
        };
        if self.helper.as_ref().map(|helper| &helper.container) == wanted {
            return;
        }

        self.helper = None;
        let now = Instant::now();
        let Some(container) = wanted.filter(|_| self.failures.allow_start(now)) else { return };

        let is_quiet = self.failures.last.is_some();
        match Helper::start(container, is_quiet) {
            Ok(helper) => self.helper = Some(helper),
            Err(error) => {
                if self.failures.add(now) {
                    warn!(%error, "cannot follow the container; trying again");
                }
            }
        }
    }

    /// Waits until the container starts or stops, or forever if no helper runs. Returns `None` if
    /// the helper has exited.
    pub(super) async fn next(&self) -> Option<NetnsTarget> {
        match &self.helper {
            Some(helper) => helper.next().await,
            None => pending().await,
        }
    }

    /// Records that the helper has sent a report, and forgets earlier failures.
    pub(super) fn on_report(&mut self) {
        if let Some(helper) = &mut self.helper {
            helper.has_reported = true;
        }
        self.failures = Failures::default();
    }

    /// Forgets the helper. The next call of [`Self::watch`] starts another one.
    pub(super) fn on_exit(&mut self) {
        if self.helper.take().is_some_and(|helper| !helper.has_reported) {
            self.failures.add(Instant::now());
        }
    }
}

/// The process that watches one container. It is killed when this is dropped.
struct Helper {
    container: Container,
    process: Child,
    link: Link,
    /// True once the process has sent a report.
    has_reported: bool,
}

/// The last failed start since the helper last worked. Only the first failure is logged.
#[derive(Debug, Default)]
struct Failures {
    last: Option<Instant>,
}

impl Failures {
    /// Returns true if the process may be started now.
    fn allow_start(&self, now: Instant) -> bool {
        self.last.is_none_or(|last| now >= last + RETRY_INTERVAL)
    }

    /// Records a failure. Returns true if it is the first one.
    fn add(&mut self, now: Instant) -> bool {
        self.last.replace(now).is_none()
    }
}

impl Helper {
    /// Starts the process. Its errors go to the log, unless `is_quiet`.
    fn start(container: &Container, is_quiet: bool) -> io::Result<Self> {
        let (link, theirs) = Link::pair()?;

        let mut command = Command::new("/proc/self/exe");
        command.arg0("hushwire").arg("follow-container").arg(&container.socket);
        command.arg(Netns::Container(container.clone()).to_string());
        command.stdin(Stdio::from(theirs)).stdout(Stdio::null());
        if is_quiet {
            command.stderr(Stdio::null());
        }
        // Only the parent talks to the service manager.
        command.env_remove("NOTIFY_SOCKET").env_remove("WATCHDOG_USEC").env_remove("LISTEN_FDS");

        let process = kill_on_parent_exit(&mut command).spawn()?;
        Ok(Self { container: container.clone(), process, link, has_reported: false })
    }

    /// Waits for the next report. Returns `None` once the process has exited.
    async fn next(&self) -> Option<NetnsTarget> {
        // A broken link counts as an exit, after which another helper starts.
        let (report, fds) = self.link.receive::<Result<i32, Absent>>().await.ok()??;
        Some(match report {
            Ok(number) => {
                let process = PidFd::new(number, fds.into_iter().next()?);
                NetnsTarget::Of(process, engine::not_running(&self.container.which))
            }
            Err(Absent::NotRunning(reason)) => NetnsTarget::Absent(reason),
            Err(Absent::Unknown(reason) | Absent::Denied(reason)) => {
                NetnsTarget::Unknown(Some(reason))
            }
        })
    }
}

impl Drop for Helper {
    fn drop(&mut self) {
        // Both calls fail only for a process that is already gone.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Returns the interface's target namespace, as far as it is known without querying Docker.
pub(super) fn initial_target(netns: Option<&Netns>) -> NetnsTarget {
    match netns {
        None => NetnsTarget::Own,
        Some(Netns::At(path)) => NetnsTarget::At(path.clone()),
        Some(Netns::Process(number)) => match engine::find_process(*number) {
            Ok(process) => NetnsTarget::Of(process, engine::has_ended(*number)),
            Err(reason) => NetnsTarget::Absent(reason),
        },
        Some(Netns::Container(_)) => NetnsTarget::Unknown(None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_missing_process_is_said_to_have_exited() {
        let target = |number| initial_target(Some(&Netns::Process(number)));
        assert_eq!(target(i32::MAX), NetnsTarget::Absent(engine::has_ended(i32::MAX)));

        // A user may give a thread ID, because htop lists threads like processes. The kernel
        // refuses to open it.
        let thread =
            std::thread::spawn(move || target(rustix::thread::gettid().as_raw_nonzero().get()));
        let NetnsTarget::Absent(reason) = thread.join().unwrap() else { panic!("it was opened") };
        assert!(reason.starts_with("cannot open process"), "{reason}");
    }

    #[test]
    fn failing_process_is_logged_once_and_started_seldom() {
        let (start, mut failures) = (Instant::now(), Failures::default());
        assert!(failures.allow_start(start) && failures.add(start));
        assert!(!failures.allow_start(start + RETRY_INTERVAL / 2));
        let next = start + RETRY_INTERVAL;
        assert!(failures.allow_start(next) && !failures.add(next));
        assert!(!failures.allow_start(next + RETRY_INTERVAL / 2));
    }
}
