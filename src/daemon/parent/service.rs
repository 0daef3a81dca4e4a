//! Reports to the service manager (systemd), which also stores descriptors for the next start.
//!
//! Without a service manager, these functions do nothing. An error is logged, and hushwire
//! continues.

use std::ffi::OsString;
use std::os::fd::{AsFd, OwnedFd};
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use tracing::{debug, warn};

use crate::sys::inherit;
use crate::sys::notify::Notifier;

/// The environment variables of a service manager, see systemd.exec(5) and sd_notify(3).
#[derive(Clone, Debug, Default)]
pub struct ServiceEnvironment {
    /// `$NOTIFY_SOCKET`: the address for notifications.
    pub(crate) notify_socket: Option<OsString>,
    /// `$WATCHDOG_USEC`: the maximum time between two watchdog pings, in microseconds.
    pub(crate) watchdog_usec: Option<String>,
    /// `$WATCHDOG_PID`: the process that must send the watchdog pings. The default is this process.
    pub(crate) watchdog_pid: Option<String>,
    /// `$LISTEN_FDS`: the number of passed descriptors.
    pub(crate) listen_fds: Option<String>,
    /// `$LISTEN_PID`: the process to which they are passed.
    pub(crate) listen_pid: Option<String>,
    /// `$LISTEN_FDNAMES`: their names, separated by colons.
    pub(crate) listen_fdnames: Option<String>,
}

/// The service manager of this process, if there is one.
#[derive(Debug)]
pub struct Service {
    notifier: Option<Notifier>,
    /// The longest interval of watchdog pings: a quarter of the timeout.
    ping_interval: Option<Duration>,
    /// The descriptors that the service manager has passed to this process, with their names.
    stored: Vec<(String, OwnedFd)>,
    phase: Phase,
    status: String,
}

/// The state that was last reported to the service manager.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Starting,
    Ready,
    Reloading,
}

impl Service {
    /// Connects to the service manager and takes its descriptors. Call this before opening other
    /// descriptors.
    pub fn connect(environment: &ServiceEnvironment) -> Self {
        let count = parse_number(&environment.listen_fds)
            .filter(|_| is_own_pid(parse_number(&environment.listen_pid)));
        let names = environment.listen_fdnames.as_deref().unwrap_or_default();
        let stored =
            inherit::take_listen_descriptors(count.unwrap_or(0).try_into().unwrap_or(0), names);

        let notifier = environment.notify_socket.as_ref().and_then(|address| {
            let notifier = Notifier::connect(address);
            notifier
                .inspect_err(|error| warn!(?address, %error, "cannot connect to NOTIFY_SOCKET"))
                .ok()
        });

        let is_watched = environment.watchdog_pid.is_none()
            || is_own_pid(parse_number(&environment.watchdog_pid));
        let timeout_usec =
            parse_number(&environment.watchdog_usec).filter(|&usec| usec > 0 && is_watched);

        Self {
            notifier,
            ping_interval: timeout_usec.map(|usec| Duration::from_micros(usec) / 4),
            stored,
            phase: Phase::Starting,
            status: String::new(),
        }
    }

    /// Returns a stored descriptor, and removes it from the list.
    pub(crate) fn take_stored(&mut self, name: &str) -> Option<OwnedFd> {
        let index = self.stored.iter().position(|(stored, _)| stored == name)?;
        Some(self.stored.swap_remove(index).1)
    }

    /// Stores a descriptor for the next start, replacing the one with the same name.
    pub fn store(&self, name: &str, fd: impl AsFd) {
        if let Some(notifier) = &self.notifier
            && let Err(error) = notifier.store(name, fd.as_fd())
        {
            warn!(%error, name, "the service manager does not store this descriptor: a restart creates a new one");
        }
    }

    /// Makes the service manager close a stored descriptor.
    pub(crate) fn remove_stored(&self, name: &str) {
        if let Some(notifier) = &self.notifier {
            // A service manager that cannot be reached has stored nothing, and `store` has already
            // logged a warning.
            let _ = notifier.remove(name);
        }
    }

    /// Reports readiness during startup. After startup, it only updates the status line.
    pub(crate) fn ready(&mut self, status: String) {
        match self.phase {
            Phase::Starting => self.send_ready(status),
            Phase::Ready | Phase::Reloading => self.status(status),
        }
    }

    /// Returns true if startup has completed.
    pub(crate) fn has_started(&self) -> bool {
        self.phase != Phase::Starting
    }

    /// Reports the beginning of a reload. systemd refuses further reloads until
    /// [`Service::reloaded`].
    pub(crate) fn reloading(&mut self) {
        if self.phase == Phase::Starting {
            return;
        }
        self.phase = Phase::Reloading;

        // Use `CLOCK_MONOTONIC`, because systemd compares this timestamp with its own reading of
        // that clock.
        let now = clock_gettime(ClockId::Monotonic);
        let micros = now.tv_sec * 1_000_000 + now.tv_nsec / 1000;
        self.send(&format!("RELOADING=1\nMONOTONIC_USEC={micros}"));
    }

    /// Reports the end of a reload, whatever its outcome.
    pub(crate) fn reloaded(&mut self, status: String) {
        match self.phase {
            Phase::Reloading => self.send_ready(status),
            Phase::Starting | Phase::Ready => self.status(status),
        }
    }

    fn send_ready(&mut self, status: String) {
        self.send(&format!("READY=1\nSTATUS={}", one_line(&status)));
        self.phase = Phase::Ready;
        self.status = status;
    }

    /// Reports that hushwire is stopping.
    pub(crate) fn stopping(&self) {
        self.send("STOPPING=1\nSTATUS=");
    }

    /// Reports the status line if it has changed.
    pub fn status(&mut self, status: String) {
        if status != self.status {
            self.send(&format!("STATUS={}", one_line(&status)));
            self.status = status;
        }
    }

    /// Returns how often the service manager's watchdog needs a ping; `None` without a watchdog.
    pub(super) fn ping_interval(&self) -> Option<Duration> {
        self.ping_interval
    }

    /// Pings the watchdog, if there is one. Call this only when the worker has shown that its
    /// packet loop is running.
    pub(crate) fn alive(&mut self) {
        if self.ping_interval.is_some() {
            self.send("WATCHDOG=1");
        }
    }

    fn send(&self, lines: &str) {
        if let Some(notifier) = &self.notifier
            && let Err(error) = notifier.send(lines)
        {
            debug!(%error, lines, "cannot report to the service manager");
        }
    }
}

/// Parses a variable of the service manager. A value that is not a number counts as unset.
fn parse_number(variable: &Option<String>) -> Option<u64> {
    variable.as_ref()?.parse().ok()
}

fn is_own_pid(pid: Option<u64>) -> bool {
    pid == Some(std::process::id().into())
}

fn one_line(text: &str) -> String {
    text.lines().collect::<Vec<_>>().join("; ")
}
