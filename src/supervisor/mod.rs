//! The supervisor of `hushwire run`, which starts and stops the tunnel together with Alertmanager.
//!
//! ```text
//!   run ─┬─ up ── worker
//!        └─ exec, which becomes Alertmanager
//! ```
//!
//! It only starts processes, forwards signals and reaps children, as PID 1 of a container must. It
//! reads no key and no packet, and no failure of the tunnel makes it stop Alertmanager.
#![expect(clippy::disallowed_methods, reason = "the supervisor measures its own timeouts")]

pub(crate) mod grant;
mod state_lock;
mod tunnel;

use std::collections::HashSet;
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Command, ExitStatus};
use std::time::{Duration, Instant};

use rustix::process::{
    Pid, Signal, WaitOptions, getpid, kill_process, kill_process_group, set_child_subreaper,
    test_kill_process_group, wait,
};

use crate::alertmanager::observe::discover::Process;
use crate::deployment::Deployment;
use crate::launcher::log::warn;
use crate::launcher::parent::{OTHER_SIGNALS, STOP_SIGNALS};
use crate::launcher::relay::{Manager, Relay};
use crate::sys::signals::{self, Blocked};
use crate::sys::spawn;
use tunnel::Tunnel;

/// The signals that are forwarded in addition to those that the launcher handles.
const RARE_SIGNALS: [Signal; 5] =
    [Signal::ABORT, Signal::ALARM, Signal::CONT, Signal::POWER, Signal::WINCH];

/// How long the tunnel keeps running after Alertmanager's exit, to notice the exit and send the
/// leave message. The tunnel's leave message is needed even after a clean exit: Alertmanager's own
/// message cannot reach the members that are outside the overlay.
const LEAVE_TIME: Duration = Duration::from_secs(1);
/// How long the tunnel may take to stop. The same timeout then applies to the other children.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);
/// How long an Alertmanager may take to save its state during a shutdown, after its wrapper script
/// has exited.
const SAVE_TIMEOUT: Duration = Duration::from_secs(20);
/// How often to check for processes whose exit may send us no signal.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The timeout for waiting for a signal while no restart is scheduled.
const FOREVER: Duration = Duration::from_secs(i32::MAX as u64);

/// Runs the tunnel and the launcher, and exits with Alertmanager's status. `lock` is the path of
/// the lock file in the state directory.
///
/// Returns only if the launcher cannot be started. No tunnel has run in that case.
pub(crate) fn run(
    mut up: Command,
    mut launcher: Command,
    lock: &Path,
    manager: &Manager,
    deployment: &Deployment,
) -> io::Result<!> {
    spawn::keep_exit_statuses();
    let signals = Blocked::new(STOP_SIGNALS.into_iter().chain(OTHER_SIGNALS).chain(RARE_SIGNALS))?;
    spawn::supervise(signals.unblock_in(&mut up));
    // Unblock only the rare signals for the launcher. The signals that it handles itself stay
    // blocked, so an early SIGHUP cannot kill it.
    spawn::supervise(Blocked::new(RARE_SIGNALS)?.unblock_in(&mut launcher));

    let relay = Relay::prepare(manager, &mut launcher);
    let child = launcher.spawn()?;
    let relay = relay.map(|relay| relay.start(Process { pid: child.id() }));
    let member = Pid::from_child(&child);
    let mut supervisor =
        Supervisor { signals, member, tunnel: Tunnel::new(up, lock), is_stopping: false };
    let status = supervisor.wait_for_member();
    drop(relay);
    supervisor.stop_rest_of_group();
    supervisor.stop_tunnel();
    // On a host, leave the other children running: the caller is responsible for them.
    if *deployment == (Deployment::Run { in_container: true }) || getpid().is_init() {
        supervisor.stop_other_children();
    }
    signals::exit_like(status)
}

struct Supervisor {
    signals: Blocked,
    /// The launcher's process, which becomes Alertmanager by exec.
    member: Pid,
    tunnel: Tunnel,
    /// True once a signal has told Alertmanager to stop.
    is_stopping: bool,
}

impl Supervisor {
    /// Keeps the tunnel running and forwards signals, until Alertmanager exits.
    fn wait_for_member(&mut self) -> ExitStatus {
        loop {
            self.tunnel.start_if_due();
            let timeout = self.tunnel.next_start().map_or(FOREVER, time_until);
            match self.signals.wait(timeout) {
                None | Some(Signal::CHILD) => {}
                Some(signal) => self.forward(signal),
            }

            if let Some(status) = self.reap_children() {
                return status;
            }
        }
    }

    /// Reaps the children that have exited. Returns Alertmanager's status if it is among them.
    fn reap_children(&mut self) -> Option<ExitStatus> {
        let mut member_status = None;
        while let Some((pid, status)) = reap() {
            if pid == self.member {
                member_status = Some(status);
            } else if Some(pid) == self.tunnel.pid() {
                self.tunnel.retry_after(&format!("the tunnel has exited ({status})"));
            }
        }
        member_status
    }

    /// Stops the processes that remain in the launcher's process group after its exit.
    ///
    /// A wrapper script without `exec` dies of SIGTERM, while its Alertmanager keeps running. Wait
    /// for that Alertmanager to save its state, because the container stops as soon as the
    /// supervisor exits.
    fn stop_rest_of_group(&mut self) {
        // This call fails if the group is empty, as it usually is.
        let _ = kill_process_group(self.member, Signal::TERM);
        let deadline = Instant::now() + SAVE_TIMEOUT;
        while self.is_stopping
            && test_kill_process_group(self.member).is_ok()
            && Instant::now() < deadline
        {
            self.signals.wait(EXIT_POLL_INTERVAL);
            self.reap_children();
        }
    }

    fn forward(&mut self, signal: Signal) {
        self.is_stopping |= STOP_SIGNALS.contains(&signal);
        if let Err(error) = kill_process(self.member, signal) {
            warn(&format!("cannot pass signal {} to Alertmanager: {error}", signal.as_raw()));
        }
    }

    /// Lets the tunnel send the leave message, and then stops it.
    fn stop_tunnel(&self) {
        let Some(tunnel) = self.tunnel.pid() else { return };
        if self.exits_within(tunnel, LEAVE_TIME) {
            return;
        }

        // Send SIGINT, because `up --watch` may delay its exit after SIGTERM. Signalling our own,
        // unreaped child cannot fail.
        let _ = kill_process(tunnel, Signal::INT);
        if !self.exits_within(tunnel, STOP_TIMEOUT) {
            let _ = kill_process(tunnel, Signal::KILL);
            warn("the tunnel did not stop, and was killed");
            self.exits_within(tunnel, STOP_TIMEOUT);
        }
    }

    /// Sends SIGTERM to the background processes that a start script launched before it ran
    /// `exec hushwire run`. The script cannot stop them, because `exec` has discarded its trap.
    /// Without the SIGTERM, they would be killed with the container, and socat, for example, would
    /// leave its socket file behind.
    ///
    /// This never signals our own process group, which may include the caller.
    fn stop_other_children(&self) {
        // Become a subreaper, to adopt the children of a dying subshell even if we are not PID 1.
        // If that fails, they are killed with the container.
        let _ = set_child_subreaper(Some(getpid()));

        let deadline = Instant::now() + STOP_TIMEOUT;
        let mut signalled = HashSet::new();
        loop {
            while reap().is_some() {}
            let children = Process { pid: std::process::id() }.children();
            let children: Vec<_> =
                children.filter_map(|child| Pid::from_raw(child.pid as i32)).collect();
            if children.is_empty() || deadline <= Instant::now() {
                return;
            }

            for child in children.into_iter().filter(|child| signalled.insert(*child)) {
                // This fails only without CAP_KILL, which has already caused a warning at startup.
                let _ = kill_process(child, Signal::TERM);
            }
            self.signals.wait(EXIT_POLL_INTERVAL);
        }
    }

    /// Waits for a child, and returns true if it exits in time.
    fn exits_within(&self, child: Pid, timeout: Duration) -> bool {
        let deadline = Instant::now() + timeout;
        loop {
            if std::iter::from_fn(reap).any(|(pid, _)| pid == child) {
                return true;
            }
            if deadline <= Instant::now() {
                return false;
            }
            self.signals.wait(time_until(deadline));
        }
    }
}

/// Reaps a child that has exited, if there is one. PID 1 also inherits the container's orphans.
fn reap() -> Option<(Pid, ExitStatus)> {
    let (pid, status) = wait(WaitOptions::NOHANG).ok()??;
    Some((pid, ExitStatus::from_raw(status.as_raw())))
}

fn time_until(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(Instant::now())
}
