//! Starts Alertmanager on the overlay, or alone with its gossip port closed. It never falls back to plaintext gossip.
//!
//! Normally the launcher execs Alertmanager. Only while Alertmanager runs alone does it stay as the parent, to restart it
//! once when the overlay is up. It has no key and needs no capability.

use std::convert::Infallible;
use std::ffi::{OsStr, OsString};
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::UnixDatagram;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use super::command::{Invocation, Wrapper};
use super::flags::{self, Migration};
use super::membership::{Membership, Sources};
use super::{leave, timers};
use crate::overlay;
use crate::sys::end_with_starter;
use crate::sys::signals::{self, Blocked};

/// The variable in Alertmanager's environment that tells `doctor` and the package scripts how it was started.
pub(crate) const MODE_VARIABLE: &str = "HUSHWIRE_EXEC";
/// The variable that tells `status` and `doctor` what to change if a wrapper has kept the flags from Alertmanager.
pub(crate) const ADVICE_VARIABLE: &str = "HUSHWIRE_EXEC_ADVICE";

/// How often to check the overlay before the start, and while Alertmanager runs alone.
const WAIT_INTERVAL: Duration = Duration::from_millis(50);
const ALONE_INTERVAL: Duration = Duration::from_millis(500);
/// The time for Alertmanager to save its state before the restart.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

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
        let membership = match self.check() {
            Ok(membership) => membership,
            // The cluster is still in plaintext. Leaving it would lose the silences of a pod without a volume.
            Err(reason) if self.migration == Some(Migration::Listen) => {
                log(&format!("migration step 1 without the overlay: flags unchanged ({reason})"));
                let Invocation { prefix, flags, .. } = &self.invocation;
                let mut command = Command::new(&prefix[0]);
                command.args(&prefix[1..]).args(flags.with_addresses(&flags.addresses()));
                return Err(signals.unblock_in(command.env(MODE_VARIABLE, "listen")).exec());
            }
            Err(reason) => self.run_alone(&reason, &signals)?,
        };
        let (mode, news) = match self.migration {
            None => ("overlay", "Alertmanager joins the overlay"),
            Some(Migration::Listen) => ("listen", "migration step 1, gossip is in plaintext"),
            Some(Migration::Advertise) => ("advertise", "migration step 2, gossip port still open"),
        };
        let mut command = Command::new(self.program());
        self.prepare(&mut command, mode, Some(&membership), news);
        let _no_leave = self.turn_leave_off(&membership);
        Err(signals.unblock_in(&mut command).exec())
    }

    /// Returns the command as a shell line, and warnings if it would not put Alertmanager on the overlay now.
    pub(crate) fn dry_run(&self) -> (String, Vec<String>) {
        let membership = self.sources.find();
        let words = [vec![self.program().to_owned()], self.arguments(membership.as_ref().ok())];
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
    fn arguments(&self, membership: Option<&Membership>) -> Vec<OsString> {
        let Invocation { prefix, flags, .. } = &self.invocation;
        let name = membership.and_then(|it| it.name.as_ref()).filter(|_| self.replaces_peer_name);
        let renamed = name.map(|name| flags.renamed(name));
        let flags = renamed.as_ref().unwrap_or(flags);
        [&prefix[1..], &flags.with_addresses(&self.cluster_flags(membership))].concat()
    }

    /// Returns the socket by which `--no-timers` turns the daemon's leave message off. Alertmanager inherits it.
    fn turn_leave_off(&self, membership: &Membership) -> Option<UnixDatagram> {
        let socket = (!self.adds_timers).then(|| leave::turn_off(membership.own))?;
        socket.inspect_err(|error| log(&format!("cannot turn the leave message off: {error}"))).ok()
    }

    /// Returns the flags that the launcher sets: timers, then addresses.
    fn cluster_flags(&self, membership: Option<&Membership>) -> Vec<String> {
        let Invocation { flags, wrapper, .. } = &self.invocation;
        if wrapper.as_ref().is_some_and(Wrapper::sets_listen_address) {
            return flags.addresses();
        }
        let Some(membership) = membership else { return flags::alone() };
        let adds_timers = self.adds_timers && !wrapper.as_ref().is_some_and(|it| it.may_set_timers);
        let timers = if adds_timers { timers::missing(flags) } else { Vec::new() };
        let migrating = self.migration.map(|step| flags.migrating(step, membership));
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

    /// Runs Alertmanager without a cluster, and stops it when the overlay is up. If it exits first, so does the launcher.
    fn run_alone(&self, reason: &str, signals: &Blocked) -> io::Result<Membership> {
        let mut reason = reason.to_owned();
        loop {
            let mut child = self.spawn_alone(&reason, signals)?;
            self.supervise(&mut child, signals)?;
            // The overlay may have gone down while Alertmanager was stopping.
            match self.check() {
                Ok(membership) => return Ok(membership),
                Err(problem) => reason = problem,
            }
        }
    }

    fn spawn_alone(&self, reason: &str, signals: &Blocked) -> io::Result<Child> {
        let mut command = Command::new(self.program());
        if self.is_socket_activated {
            // Only the process that this variable names accepts the sockets.
            command = Command::new("/bin/sh");
            command.args(["-c", "export LISTEN_PID=$$; exec \"$0\" \"$@\""]).arg(self.program());
        }
        let news = format!(
            "Alertmanager runs alone, with its gossip port closed, until the overlay is up ({reason})"
        );
        if self.invocation.wrapper.is_some() {
            log(&format!("waiting for the overlay, to restart Alertmanager ({reason})"));
        }
        self.prepare(&mut command, "alone", None, &news);
        end_with_starter(signals.unblock_in(&mut command)).spawn()
    }

    /// Forwards signals to Alertmanager. Returns once it has been stopped for the restart.
    fn supervise(&self, child: &mut Child, signals: &Blocked) -> io::Result<()> {
        let pid = Pid::from_child(child);
        let (mut restarting_since, mut is_stopping) = (None::<Instant>, false);
        loop {
            if let Some(signal) = signals.wait(ALONE_INTERVAL).filter(|it| *it != Signal::CHILD) {
                is_stopping |= STOPPING.contains(&signal);
                kill_process(pid, signal)?;
            }
            match (child.try_wait()?, restarting_since) {
                (Some(_), Some(_)) if !is_stopping => return Ok(()),
                (Some(status), _) => signals::exit_like(status),
                (None, Some(since)) if since.elapsed() > STOP_TIMEOUT => child.kill()?,
                (None, None) if !is_stopping && self.check_live().is_ok() => {
                    log("the overlay is up: restarting Alertmanager");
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
        mode: &str,
        membership: Option<&Membership>,
        news: &str,
    ) {
        command.args(self.arguments(membership)).env(MODE_VARIABLE, mode);
        let set = self.cluster_flags(membership);
        let mut removed = self.invocation.flags.addresses();
        removed.retain(|flag| !set.contains(flag));
        let mut line = format!("{news}: set {}", shell_line(&set));
        if let Some(wrapper) = &self.invocation.wrapper {
            let advice = wrapper.advice(&self.own_line);
            let outcome = match wrapper.sets_listen_address() {
                true => "it sets the listen address itself, so no flag was added".to_owned(),
                false => format!("it may not pass on {}", shell_line(&set)),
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
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./:=@,+%".contains(c);
    let quote = |word: &OsStr| match word.to_str() {
        Some(word) if !word.is_empty() && word.chars().all(is_plain) => word.to_owned(),
        Some(word) if !word.contains(char::is_control) => {
            format!("'{}'", word.replace('\'', "'\\''"))
        }
        _ => format!("$'{}'", word.as_bytes().escape_ascii()),
    };
    words.iter().map(|word| quote(word.as_ref())).collect::<Vec<_>>().join(" ")
}
