//! Relays Alertmanager's notifications to systemd, while hushwire is its parent.
//!
//! systemd listens only to a unit's main process. Without `READY=1` from there, it kills a unit of
//! `Type=notify` at each start timeout, and likewise without the watchdog's pings.

use std::ffi::OsString;
use std::iter::successors;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};

use super::log::warn;
use crate::alertmanager::observe::discover::Process;
use crate::sys::notify::{Inbox, Notifier};

/// The assignments that hold only for their sender, or need its descriptors.
const PRIVATE_PREFIXES: [&str; 3] = ["MAINPID", "FD", "BARRIER="];

/// The service manager of this process.
#[derive(Clone, Default)]
pub(crate) struct Manager {
    /// `$NOTIFY_SOCKET`.
    pub(crate) socket: Option<OsString>,
    /// True if `$WATCHDOG_PID` names this process.
    pub(crate) watches_us: bool,
}

/// The relay for one child. Dropping it sends the remaining messages, and ends it.
pub(crate) struct Relay {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

struct Shared {
    inbox: Inbox,
    manager: Notifier,
    is_restarting: AtomicBool,
}

impl Relay {
    /// Makes a command send its notifications to a new relay. Returns `None` if no service manager
    /// listens; the command is then unchanged.
    pub(crate) fn prepare(manager: &Manager, command: &mut Command) -> Option<Self> {
        let notifier = Notifier::connect(manager.socket.as_ref()?).ok()?;
        let inbox = Inbox::open().inspect_err(warn_of_failure).ok()?;

        command.env("NOTIFY_SOCKET", inbox.address());
        // Alertmanager pings the watchdog only if this variable is unset, or names its own process.
        if manager.watches_us {
            command.env_remove("WATCHDOG_PID");
        }
        let shared = Shared { inbox, manager: notifier, is_restarting: false.into() };
        Some(Self { shared: Arc::new(shared), thread: None })
    }

    /// Starts to relay the messages of a child and its descendants.
    pub(crate) fn start(mut self, child: Process) -> Self {
        let shared = Arc::clone(&self.shared);
        let thread = thread::Builder::new().spawn(move || shared.run(child));
        self.thread = thread.inspect_err(warn_of_failure).ok();
        if self.thread.is_none() {
            // Otherwise the child would block once the socket is full.
            self.shared.inbox.close();
        }
        self
    }

    /// Hides from systemd that the child stops, and pings the watchdog in its place. Call this
    /// before and during a restart, or systemd would stop the unit.
    pub(super) fn cover_restart(&self) {
        self.shared.is_restarting.store(true, Ordering::SeqCst);
        self.shared.send("WATCHDOG=1");
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.shared.inbox.close();
        // A panic of the thread has been printed already.
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

impl Shared {
    fn run(&self, child: Process) {
        while let Some((pid, message)) = self.inbox.receive() {
            // A rehearsal's copy of Alertmanager has the same environment, but is no descendant.
            if successors(Some(Process { pid }), Process::parent).any(|process| process == child) {
                let lines: Vec<_> = message.lines().filter(|line| self.is_relayed(line)).collect();
                if !lines.is_empty() {
                    self.send(&lines.join("\n"));
                }
            }
        }
    }

    fn is_relayed(&self, line: &str) -> bool {
        let is_hidden = line == "STOPPING=1" && self.is_restarting.load(Ordering::SeqCst);
        !is_hidden && !PRIVATE_PREFIXES.iter().any(|prefix| line.starts_with(prefix))
    }

    fn send(&self, lines: &str) {
        // Alertmanager could do nothing about a manager that does not read either.
        let _ = self.manager.send(lines);
    }
}

fn warn_of_failure(error: &std::io::Error) {
    warn(&format!("cannot relay Alertmanager's notifications to systemd: {error}"));
}
