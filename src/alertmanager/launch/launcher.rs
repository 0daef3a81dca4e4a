//! Starts Alertmanager on the overlay, or alone with its gossip port closed.
//!
//! Normally the launcher execs Alertmanager. Only if no interface has the overlay address yet does it stay as the parent,
//! to restart Alertmanager when the overlay comes up with an address that it lacks. It has no key and needs no capability.

use std::convert::Infallible;
use std::ffi::{OsStr, OsString};
use std::io::{self, Write};
use std::os::unix::net::UnixDatagram;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command};
use std::thread::sleep;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use super::migration_guard::{self, Refusal};
use super::wrapper::{Invocation, Wrapper};
use super::{leave_opt_out, rehearsal, timers};
use crate::alertmanager::flags::{self, Migration};
use crate::alertmanager::membership::{Membership, Sources};
use crate::alertmanager::observe::discover::{
    ADVICE_VARIABLE, MODE_VARIABLE, Process, REFUSAL_VARIABLE,
};
use crate::overlay::{self, JoinSignal};
use crate::sys::end_with_starter;
use crate::sys::signals::{self, Blocked};
use crate::text::shell;

/// How often to check the overlay before the start, and while Alertmanager runs alone.
const WAIT_INTERVAL: Duration = Duration::from_millis(50);
const ALONE_INTERVAL: Duration = Duration::from_millis(500);
/// How often to check whether an Alertmanager that could not start again has been fixed.
const REHEARSAL_INTERVAL: Duration = Duration::from_secs(10);
/// The wait for a signal once nothing is left to check.
const IDLE_INTERVAL: Duration = Duration::from_secs(3600);
/// The time for Alertmanager to save its state before the restart.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

const SHELL: &str = "/bin/sh";

/// The signals that stop Alertmanager.
const STOPPING: [Signal; 3] = [Signal::TERM, Signal::INT, Signal::QUIT];
const OTHERS: [Signal; 4] = [Signal::HUP, Signal::USR1, Signal::USR2, Signal::CHILD];

/// One start of an Alertmanager.
pub(crate) struct Launcher {
    pub(crate) invocation: Invocation,
    /// The words that run this launcher, up to the command, as a shell line.
    pub(crate) own_line: String,
    pub(crate) sources: Sources,
    pub(crate) migration: Option<Migration>,
    /// True if a given `--cluster.peer-name` gets the name of the `[[peer]]` block.
    pub(crate) replaces_peer_name: bool,
    /// True if it adds the cluster timers that the operator has not set.
    pub(crate) adds_timers: bool,
    /// True if systemd has passed sockets, as for `--web.systemd-socket`.
    pub(crate) is_socket_activated: bool,
}

#[expect(clippy::disallowed_methods, reason = "the launcher measures its own timeouts")]
impl Launcher {
    /// Becomes Alertmanager, after waiting at most this long for the overlay. Returns only if it cannot be executed.
    pub(crate) fn run(&self, wait: Duration) -> io::Result<Infallible> {
        let signals = Blocked::new(STOPPING.into_iter().chain(OTHERS))?;
        let started = Instant::now();
        while self.check_live().is_err() && started.elapsed() < wait {
            // A request to reload needs no action: Alertmanager has yet to read its configuration.
            if let Some(signal) = signals.wait(WAIT_INTERVAL).filter(|it| STOPPING.contains(it)) {
                signals::die_of(signal);
            }
        }
        loop {
            // Before the check, or an overlay that comes up in between would be neither used nor awaited.
            let had_overlay = self.has_overlay();
            let checked = self.check();
            let is_live = checked.as_ref().is_ok_and(Membership::is_assigned);
            let refusal = self.refusal(&checked).or_else(|| self.refusal_by_peers(&checked));
            if let Some(Refusal { instead: None, .. }) = &refusal {
                // The other members will go on to the next step, so this one is taken as soon as the overlay is up.
                let stays = !had_overlay && self.can_restart();
                let mut command = self.command(stays, &signals);
                let Invocation { prefix, flags, .. } = &self.invocation;
                command.args(&prefix[1..]).args(flags.with_addresses(&flags.addresses()));
                self.report(command.env(MODE_VARIABLE, "unchanged"), refusal.as_ref());
                if !stays {
                    return Err(command.exec());
                }
                let mut child = end_with_starter(&mut command).spawn()?;
                self.supervise(&mut child, None, &signals, || self.has_overlay())?;
                continue;
            }
            let stays = !is_live && self.can_restart();
            let mut command = self.command(stays, &signals);
            self.report(&mut command, refusal.as_ref());
            let step = refusal.and_then(|refusal| refusal.instead).or(self.migration);
            self.prepare(&mut command, &checked, step);
            let _no_leave = checked.as_ref().ok().and_then(|it| self.turn_leave_off(it));
            // A table of an older version would pass the signal on to the gossip port.
            if let (Ok(membership), true) = (&checked, is_live && self.survives_reset())
                && overlay::protects([membership.own.ip()])
            {
                JoinSignal::Starting.send(membership.own);
            }
            if !stays {
                return Err(command.exec());
            }
            let mut child = end_with_starter(&mut command).spawn()?;
            self.supervise(&mut child, checked.ok(), &signals, || self.check_live().is_ok())?;
        }
    }

    /// Returns the command as a shell line, and warnings if it would not put Alertmanager on the overlay now.
    pub(crate) fn dry_run(&self) -> (String, Vec<String>) {
        let membership = self.sources.find();
        if let Some(refusal) = self.refusal(&membership) {
            let Invocation { prefix, flags, .. } = &self.invocation;
            let words = [prefix.clone(), flags.with_addresses(&flags.addresses())].concat();
            let Refusal { cause, fix, .. } = refusal;
            return (
                shell_line(&words),
                vec![format!("the flags would be unchanged, because {cause}: {fix}")],
            );
        }
        let arguments = self.arguments(membership.as_ref().ok(), self.migration);
        let words = [vec![self.program().to_owned()], arguments];
        // No bind here: the running Alertmanager has the port.
        let problem = match membership {
            Ok(membership) => (!membership.is_assigned()).then(|| unassigned(&membership)),
            Err(reason) => Some(reason),
        };
        let alone =
            problem.map(|problem| format!("for now, Alertmanager would run alone: {problem}"));
        let wrapper = self.invocation.wrapper.iter().map(|wrapper| {
            format!(
                "the flags may not reach Alertmanager. To be safe, {}",
                wrapper.advice(&self.own_line)
            )
        });
        (shell_line(&words.concat()), alone.into_iter().chain(wrapper).collect())
    }

    pub(crate) fn program(&self) -> &OsStr {
        &self.invocation.prefix[0]
    }

    /// Returns the arguments of the program. Without a membership, Alertmanager runs alone.
    fn arguments(&self, membership: Option<&Membership>, step: Option<Migration>) -> Vec<OsString> {
        let Invocation { prefix, flags, .. } = &self.invocation;
        let name = membership.and_then(|it| it.name.as_ref()).filter(|_| self.replaces_peer_name);
        let renamed = name.map(|name| flags.renamed(name));
        let flags = renamed.as_ref().unwrap_or(flags);
        [&prefix[1..], &flags.with_addresses(&self.cluster_flags(membership, step))].concat()
    }

    /// Returns why the settings rule out the step of a migration. A wrapper that gets no flag has its own warning.
    fn refusal(&self, membership: &Result<Membership, String>) -> Option<Refusal> {
        let step = self.migration.filter(|_| self.objection().is_none())?;
        migration_guard::check_settings(step, &self.invocation, membership)
    }

    /// Returns why the other members are not ready for the second step.
    fn refusal_by_peers(&self, membership: &Result<Membership, String>) -> Option<Refusal> {
        self.migration
            .filter(|step| *step == Migration::Advertise && self.objection().is_none())?;
        migration_guard::check_peers(&self.invocation.flags, membership.as_ref().ok()?)
    }

    /// Writes a refusal to the log, and to Alertmanager's environment for `doctor`.
    fn report(&self, command: &mut Command, refusal: Option<&Refusal>) {
        let (Some(step), Some(Refusal { cause, fix, instead })) = (self.migration, refusal) else {
            command.env_remove(REFUSAL_VARIABLE);
            return;
        };
        let outcome = if instead.is_some() { "stays at step 1" } else { "has its old flags" };
        let message =
            format!("Alertmanager {outcome} despite --migrate {}, because {cause}", step.name());
        let fix = format!("{fix}. Then restart Alertmanager");
        log(&format!("{message}: {fix}"));
        command.env(REFUSAL_VARIABLE, format!("{message}\n{fix}"));
    }

    /// Returns true if an interface has the member's address.
    fn has_overlay(&self) -> bool {
        self.sources.find().is_ok_and(|membership| membership.is_assigned())
    }

    /// Returns true if the launcher can stay as the parent, and a restart would bring other flags.
    fn can_restart(&self) -> bool {
        self.objection().is_none() && (!self.is_socket_activated || Path::new(SHELL).is_file())
    }

    /// Returns why a wrapper must get no flag.
    fn objection(&self) -> Option<String> {
        self.invocation.wrapper.as_ref()?.objection()
    }

    /// Returns true if Alertmanager is known to repeat a join before it notifies.
    ///
    /// The table resets connections by a timer, and so also those of a slow start to healthy peers.
    fn survives_reset(&self) -> bool {
        let Invocation { flags, wrapper, .. } = &self.invocation;
        self.adds_timers && wrapper.is_none() && timers::reconnects_at_once(flags)
    }

    /// Returns the socket by which `--no-timers` turns the daemon's leave message off. Alertmanager inherits it.
    fn turn_leave_off(&self, membership: &Membership) -> Option<UnixDatagram> {
        let socket = (!self.adds_timers).then(|| leave_opt_out::turn_off(membership.own))?;
        socket.inspect_err(|error| log(&format!("cannot turn the leave message off: {error}"))).ok()
    }

    /// Returns the flags that the launcher sets: timers, then addresses.
    fn cluster_flags(
        &self,
        membership: Option<&Membership>,
        step: Option<Migration>,
    ) -> Vec<String> {
        let Invocation { flags, wrapper, .. } = &self.invocation;
        if self.objection().is_some() {
            return flags.addresses();
        }
        let Some(membership) = membership else { return flags::alone() };
        let adds_timers =
            self.adds_timers && !wrapper.as_ref().is_some_and(Wrapper::may_set_timers);
        let timers = if adds_timers { timers::missing(flags) } else { Vec::new() };
        let migrating = step.map(|step| flags.migrating(step, membership));
        [timers, migrating.unwrap_or_else(|| membership.flags())].concat()
    }

    /// Returns the membership if Alertmanager can safely start with it, else the reason.
    fn check(&self) -> Result<Membership, String> {
        let membership = self.sources.find()?;
        // Without the interface, only the firewall keeps gossip off the default route.
        if !membership.is_assigned() && !overlay::protects(membership.addresses()) {
            return Err(format!("{}, and no firewall table protects it", unassigned(&membership)));
        }
        membership
            .try_bind()
            .map_err(|error| format!("cannot bind {}: {error}", membership.own))?;
        Ok(membership)
    }

    /// Returns the membership if the overlay interface exists as well.
    fn check_live(&self) -> Result<Membership, String> {
        self.check().and_then(|it| if it.is_assigned() { Ok(it) } else { Err(unassigned(&it)) })
    }

    /// Returns the command without its arguments, to exec it or to run it as a child.
    fn command(&self, is_child: bool, signals: &Blocked) -> Command {
        let mut command = Command::new(self.program());
        if is_child && self.is_socket_activated {
            // Only the process that this variable names accepts the sockets.
            command = Command::new(SHELL);
            command.args(["-c", "export LISTEN_PID=$$; exec \"$0\" \"$@\""]).arg(self.program());
        }
        // Alertmanager handles a reload only after its join, and would die of an earlier one. A shell, though, cannot
        // trap a signal that it inherits as ignored.
        if self.invocation.wrapper.is_none() {
            signals::ignore_hangup_in(&mut command);
        }
        signals.unblock_in(&mut command);
        command
    }

    /// Forwards signals to Alertmanager, and exits with it. Returns once it has been stopped for a restart.
    ///
    /// `given` is the membership that it was started with; `None` if it runs without one. It is restarted once `is_ready`.
    fn supervise(
        &self,
        child: &mut Child,
        given: Option<Membership>,
        signals: &Blocked,
        is_ready: impl Fn() -> bool,
    ) -> io::Result<()> {
        let (pid, process) = (Pid::from_child(child), Process { pid: child.id() });
        let (mut restarting_since, mut is_stopping) = (None::<Instant>, false);
        let (mut interval, mut refused) = (ALONE_INTERVAL, None::<(Instant, String)>);
        loop {
            if let Some(signal) = signals.wait(interval).filter(|it| *it != Signal::CHILD) {
                is_stopping |= STOPPING.contains(&signal);
                kill_process(pid, signal)?;
            }
            let is_due = refused.as_ref().is_none_or(|(at, _)| at.elapsed() > REHEARSAL_INTERVAL);
            match (child.try_wait()?, restarting_since) {
                (Some(_), Some(_)) if !is_stopping => return Ok(()),
                (Some(status), _) => signals::exit_like(status),
                (None, Some(since)) if since.elapsed() > STOP_TIMEOUT => child.kill()?,
                (None, None) if is_stopping || interval == IDLE_INTERVAL => {}
                (None, None) if given.as_ref().is_some_and(Membership::is_assigned) => {
                    interval = IDLE_INTERVAL
                }
                (None, None) if is_due && is_ready() => {
                    if let Some(error) = rehearsal::obstacle(process, None, true) {
                        if refused.is_none_or(|(_, logged)| logged != error) {
                            log(&format!(
                                "the overlay is up, but Alertmanager is not restarted until it would start again: {error}"
                            ));
                        }
                        refused = Some((Instant::now(), error));
                        continue;
                    }
                    log("the overlay is up: restarting Alertmanager");
                    stop_descendant(process);
                    kill_process(pid, Signal::TERM)?;
                    restarting_since = Some(Instant::now());
                }
                (None, _) => {}
            }
        }
    }

    /// Gives a command the rewritten arguments, and logs what has changed.
    fn prepare(
        &self,
        command: &mut Command,
        checked: &Result<Membership, String>,
        step: Option<Migration>,
    ) {
        let (mode, news) = match (checked, step) {
            _ if self.objection().is_some() => ("unchanged", String::new()),
            (Ok(_), None) => ("overlay", "Alertmanager joins the overlay".to_owned()),
            (Ok(_), Some(step)) => (step.name(), step.describe().to_owned()),
            (Err(reason), _) => {
                if self.invocation.wrapper.is_some() {
                    log(&format!("waiting for the overlay, to restart Alertmanager ({reason})"));
                }
                let news =
                    "Alertmanager runs alone, with its gossip port closed, until the overlay is up";
                ("alone", format!("{news} ({reason})"))
            }
        };
        let membership = checked.as_ref().ok();
        command.args(self.arguments(membership, step)).env(MODE_VARIABLE, mode);
        let set = self.cluster_flags(membership, step);
        let mut removed = self.invocation.flags.addresses();
        removed.retain(|flag| !set.contains(flag));
        let mut line = format!("{news}: set {}", shell_line(&set));
        if let Some(wrapper) = &self.invocation.wrapper {
            let advice = wrapper.advice(&self.own_line);
            let outcome = match wrapper.objection() {
                Some(objection) => format!("{objection}, so no flag was added"),
                None => format!("it may not pass on {}", shell_line(&set)),
            };
            line = format!(
                "gossip may be in plaintext, because a wrapper starts Alertmanager: {outcome}. To be safe, {advice}"
            );
            command.env(ADVICE_VARIABLE, advice);
        } else {
            command.env_remove(ADVICE_VARIABLE);
        }
        if !removed.is_empty() {
            line += &format!("; removed {}", shell_line(&removed));
        }
        log(&line);
    }
}

/// Stops an Alertmanager that a wrapper has started as its child. A shell would exit alone, and leave the ports taken.
#[expect(clippy::disallowed_methods, reason = "the launcher measures its own timeouts")]
fn stop_descendant(wrapper: Process) {
    let Some(process) = wrapper.find_alertmanager().filter(|it| *it != wrapper) else { return };
    let Some(pid) = Pid::from_raw(process.pid.cast_signed()) else { return };
    let since = Instant::now();
    let _ = kill_process(pid, Signal::TERM);
    while process.is_running() && since.elapsed() < STOP_TIMEOUT {
        sleep(WAIT_INTERVAL);
    }
}

fn unassigned(membership: &Membership) -> String {
    format!("no interface has {}", membership.own.ip())
}

/// Writes one line to Alertmanager's log. A closed log must not prevent the start.
fn log(line: &str) {
    let line = line.replace(char::is_control, " ");
    let _ = io::stderr().write_all(format!("hushwire: {line}\n").as_bytes());
}

/// Joins words into one line that a shell reads back unchanged.
pub(crate) fn shell_line(words: &[impl AsRef<OsStr>]) -> String {
    words.iter().map(shell::quote).collect::<Vec<_>>().join(" ")
}
