//! Runs Alertmanager as the launcher's child, and forwards signals to it. Once the overlay is up,
//! stops Alertmanager so that the launcher can restart it on the overlay.
//!
//! The operator has not asked for that restart. So the launcher first checks that Alertmanager
//! would start again, and leaves Alertmanager running if it would not.
#![expect(clippy::disallowed_methods, reason = "the launcher measures its own timeouts")]

use std::io;
use std::process::{Child, Command, ExitStatus};
use std::thread::sleep;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use super::handover::Handover;
use super::handover::plan::Plan;
use super::log::{log, warn};
use super::relay::{Manager, Relay};
use crate::alertmanager::membership::Membership;
use crate::alertmanager::observe::discover::Process;
use crate::alertmanager::rehearsal;
use crate::sys::kill_on_parent_exit;
use crate::sys::signals::{self, Blocked};

/// The signals that stop Alertmanager, and the other signals that the launcher handles as
/// Alertmanager's parent.
pub(crate) const STOP_SIGNALS: [Signal; 3] = [Signal::TERM, Signal::INT, Signal::QUIT];
pub(crate) const OTHER_SIGNALS: [Signal; 4] =
    [Signal::HUP, Signal::USR1, Signal::USR2, Signal::CHILD];

/// How often to check the overlay.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How often to repeat a failed rehearsal, to see whether the operator has fixed the error.
const REHEARSAL_INTERVAL: Duration = Duration::from_secs(10);
/// How long to wait for a signal once the overlay no longer needs polling.
const IDLE_INTERVAL: Duration = Duration::from_hours(1);
/// The time for Alertmanager to save its state before the restart.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);
/// How often to check whether a wrapper's child has exited. We get no SIGCHLD for a grandchild.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Runs Alertmanager as a child, and exits with its status. Returns instead if Alertmanager was
/// stopped for a restart.
///
/// Alertmanager is stopped for the restart once `is_ready` returns true. `initial_membership` is
/// the membership that Alertmanager's flags already contain, if any. If an interface gets that
/// membership's address, no restart is needed. `handover` is for a pod of a StatefulSet.
pub(super) fn run(
    command: &mut Command,
    initial_membership: Option<&Membership>,
    handover: Option<Plan>,
    manager: &Manager,
    signals: &Blocked,
    is_ready: impl Fn() -> bool,
) -> io::Result<()> {
    let relay = Relay::prepare(manager, command);
    let child = kill_on_parent_exit(command).spawn()?;
    let relay = relay.map(|relay| relay.start(Process { pid: child.id() }));
    let handover = handover.map(Handover::start);
    let mut member =
        ChildMember { child, signals, handover, relay, is_stopping: false, failed_rehearsal: None };

    let mut needs_restart = true;
    loop {
        let interval = if needs_restart { POLL_INTERVAL } else { IDLE_INTERVAL };
        if let Some(status) = member.wait(interval)? {
            drop(member.relay);
            signals::exit_like(status);
        }

        if member.is_stopping || initial_membership.is_some_and(Membership::is_assigned) {
            needs_restart = false;
        }
        if needs_restart && member.is_rehearsal_due() && is_ready() && member.rehearse() {
            return member.stop_for_restart();
        }
    }
}

struct ChildMember<'a> {
    child: Child,
    signals: &'a Blocked,
    handover: Option<Handover>,
    relay: Option<Relay>,
    /// True once the launcher itself has been told to stop.
    is_stopping: bool,
    /// The most recent rehearsal that failed.
    failed_rehearsal: Option<FailedRehearsal>,
}

struct FailedRehearsal {
    time: Instant,
    /// Alertmanager's own error message.
    error: String,
}

impl ChildMember<'_> {
    /// Waits for a signal, and forwards it. Returns the child's status if it has exited.
    fn wait(&mut self, timeout: Duration) -> io::Result<Option<ExitStatus>> {
        if let Some(signal) = self.signals.wait(timeout)
            && signal != Signal::CHILD
        {
            self.is_stopping |= STOP_SIGNALS.contains(&signal);
            // SIGQUIT asks for the stacks of a process that hangs.
            if let (Some(handover), Signal::TERM | Signal::INT) = (&mut self.handover, signal) {
                handover.begin_stop();
            }
            kill_process(Pid::from_child(&self.child), signal)?;
        }

        let status = self.child.try_wait()?;
        if let Some(handover) = &mut self.handover {
            handover.reap();
            if status.is_some() {
                handover.finish();
            }
        }
        Ok(status)
    }

    fn is_rehearsal_due(&self) -> bool {
        self.failed_rehearsal
            .as_ref()
            .is_none_or(|failed| failed.time.elapsed() > REHEARSAL_INTERVAL)
    }

    /// Runs a copy of Alertmanager, and returns true if it starts. Each new error is logged.
    fn rehearse(&mut self) -> bool {
        let has_cluster = true;
        let Some(error) = rehearsal::start_error(self.process(), None, has_cluster) else {
            return true;
        };

        if self.failed_rehearsal.as_ref().is_none_or(|failed| failed.error != error) {
            warn(&format!(
                "the overlay is up, but Alertmanager is not restarted until it would start again: {error}"
            ));
        }
        self.failed_rehearsal = Some(FailedRehearsal { time: Instant::now(), error });
        false
    }

    /// Stops Alertmanager. If the launcher is told to stop meanwhile, it exits instead of
    /// returning.
    fn stop_for_restart(mut self) -> io::Result<()> {
        log("the overlay is up: restarting Alertmanager");
        self.cover_restart();
        self.stop_descendant();
        kill_process(Pid::from_child(&self.child), Signal::TERM)?;

        let since = Instant::now();
        loop {
            let status = self.wait(POLL_INTERVAL)?;
            self.cover_restart();
            match status {
                Some(status) if self.is_stopping => signals::exit_like(status),
                Some(_) => return Ok(()),
                None if since.elapsed() > STOP_TIMEOUT => self.child.kill()?,
                None => {}
            }
        }
    }

    /// Stops an Alertmanager that a wrapper has started as its child. If we signalled only the
    /// wrapper, a shell would exit and leave Alertmanager running on its ports.
    fn stop_descendant(&self) {
        let wrapper = self.process();
        let Some(process) = wrapper.find_alertmanager().filter(|found| *found != wrapper) else {
            return;
        };
        let Some(pid) = Pid::from_raw(process.pid.cast_signed()) else { return };

        let since = Instant::now();
        // Ignore errors: Alertmanager may have exited already, and the wait below has a timeout.
        let _ = kill_process(pid, Signal::TERM);
        while process.is_running() && since.elapsed() < STOP_TIMEOUT {
            self.cover_restart();
            sleep(EXIT_POLL_INTERVAL);
        }
    }

    fn cover_restart(&self) {
        self.relay.iter().for_each(Relay::cover_restart);
    }

    fn process(&self) -> Process {
        Process { pid: self.child.id() }
    }
}
