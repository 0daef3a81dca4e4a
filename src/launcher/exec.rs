//! Starts Alertmanager on the overlay, or alone with its gossip port closed.
//!
//! Normally the launcher execs Alertmanager. If the overlay is not usable yet, the launcher runs
//! Alertmanager as a child instead, so that it can restart Alertmanager with the overlay address
//! later. In a StatefulSet's pod it also stays, for the handover of the state. The launcher has no
//! key and needs no capability.

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::net::UnixDatagram;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use rustix::process::Signal;

use super::handover::plan::Plan;
use super::log::{log, warn};
use super::migration_guard::{self, Refusal};
use super::parent::{self, OTHER_SIGNALS, STOP_SIGNALS};
use super::relay::Manager;
use super::wrapper::{Invocation, Wrapper};
use super::{container_hints, leave_opt_out, timers};
use crate::alertmanager::flags::{self, Migration};
use crate::alertmanager::launch_mode::LaunchMode;
use crate::alertmanager::membership::{Membership, Sources};
use crate::alertmanager::observe::discover::{
    ADVICE_VARIABLE, MODE_VARIABLE, REASON_VARIABLE, REFUSAL_VARIABLE,
};
use crate::deployment::{Advice, Deployment};
use crate::overlay::{self, JoinSignal};
use crate::sys::signals::{self, Blocked};
use crate::text::shell;

/// How often to check the overlay before the start.
const WAIT_INTERVAL: Duration = Duration::from_millis(50);

const SHELL: &str = "/bin/sh";

/// One start of an Alertmanager.
pub(crate) struct Launcher {
    pub(crate) invocation: Invocation,
    /// The launcher's own command line without Alertmanager's command, quoted for a shell.
    pub(crate) launcher_command_line: String,
    pub(crate) membership_sources: Sources,
    pub(crate) deployment: Deployment,
    pub(crate) migration: Option<Migration>,
    /// True if the value of an existing `--cluster.peer-name` is replaced with the name in this
    /// machine's `[[peer]]` block.
    pub(crate) replaces_peer_name: bool,
    /// True if the launcher adds the cluster timers that the operator has not set.
    pub(crate) adds_timers: bool,
    /// True if systemd has passed sockets, as for `--web.systemd-socket`.
    pub(crate) is_socket_activated: bool,
    pub(crate) manager: Manager,
}

impl Launcher {
    /// Waits up to `wait` for the overlay, and then runs Alertmanager. Returns only with an error,
    /// such as when Alertmanager cannot be executed.
    pub(crate) fn run(&self, wait: Duration) -> io::Result<!> {
        // Go prints its stacks on SIGABRT, which the launcher would otherwise ignore as process 1.
        let signals = STOP_SIGNALS.into_iter().chain(OTHER_SIGNALS).chain([Signal::ABORT]);
        let signals = Blocked::new(signals)?;
        self.wait_for_overlay(wait, &signals);
        if let Some(hint) =
            container_hints::missing_overlay(&self.membership_sources, &self.deployment, wait)
        {
            log(&hint);
        }
        if let Some(hint) = container_hints::missing_flags(&self.invocation, &self.deployment) {
            log(hint);
        }

        // Each iteration starts Alertmanager once. The loop repeats only if the launcher has
        // stopped Alertmanager for a restart.
        loop {
            // Read this before `check`. In the other order, if the overlay came up between the two
            // calls, Alertmanager would start without it and never be restarted.
            let had_overlay = self.has_overlay();
            let checked_membership = self.check();

            match self
                .refusal(&checked_membership)
                .or_else(|| self.refusal_at_start(&checked_membership))
            {
                Some(refusal) if refusal.fallback_step.is_none() => {
                    self.start_unchanged(&refusal, had_overlay, &signals)?
                }
                refusal => self.start_rewritten(&checked_membership, refusal.as_ref(), &signals)?,
            }
        }
    }

    /// Returns the command as a shell line, and warnings if the command would not put Alertmanager
    /// on the overlay now.
    pub(crate) fn dry_run(&self) -> (String, Vec<String>) {
        let membership = self.membership_sources.find();
        let mut words = vec![self.program().to_owned()];
        if let Some(Refusal { cause, fix, .. }) = self.refusal(&membership) {
            words.extend(self.unchanged_arguments());
            let warning = format!("the flags would be unchanged, because {cause}: {fix}");
            return (shell::line(&words), vec![warning]);
        }
        words.extend(self.arguments(membership.as_ref().ok(), self.migration));

        let mut warnings = Vec::new();
        // Unlike `check`, do not try to bind the address: the running Alertmanager has the port.
        if let Err(problem) = membership.and_then(require_assigned) {
            warnings.push(format!("for now, Alertmanager would run alone: {problem}"));
        }
        if let Some(wrapper) = &self.invocation.wrapper {
            let advice = wrapper.advice(&self.launcher_command_line);
            warnings.push(format!("the flags may not reach Alertmanager. To be safe, {advice}"));
        }
        (shell::line(&words), warnings)
    }

    pub(crate) fn program(&self) -> &OsStr {
        &self.invocation.prefix[0]
    }

    #[expect(clippy::disallowed_methods, reason = "the launcher measures its own timeouts")]
    fn wait_for_overlay(&self, timeout: Duration, signals: &Blocked) {
        let started = Instant::now();
        // `hushwire run` starts the tunnel at the same moment, so a short wait is normal there.
        if !self.deployment.is_run()
            && let Err(reason) = self
                .membership_sources
                .find()
                .and_then(require_interface)
                .and_then(|()| self.check())
            && !timeout.is_zero()
        {
            log(&format!("waiting up to {} s for the overlay ({reason})", timeout.as_secs_f64()));
        }

        while !self.is_overlay_ready() && started.elapsed() < timeout {
            // A request to reload needs no action: Alertmanager has yet to read its configuration.
            if let Some(signal) = signals.wait(WAIT_INTERVAL)
                && STOP_SIGNALS.contains(&signal)
            {
                signals::exit_by_signal(signal);
            }
        }
    }

    /// Starts Alertmanager with its old flags, because a step of a migration was refused.
    fn start_unchanged(
        &self,
        refusal: &Refusal,
        had_overlay: bool,
        signals: &Blocked,
    ) -> io::Result<()> {
        // If the overlay is not up yet, stay as the parent and retry the step once it is up. The
        // other members will go on to the next step, and this member must not be left behind.
        let stays_as_parent = !had_overlay && self.can_restart();
        let mut command = self.command(stays_as_parent, signals);
        command.args(self.unchanged_arguments()).env(MODE_VARIABLE, LaunchMode::Unchanged.name());
        self.report_refusal(&mut command, Some(refusal));

        if !stays_as_parent {
            return Err(command.exec());
        }
        parent::run(&mut command, None, None, &self.manager, signals, || self.has_overlay())
    }

    /// Starts Alertmanager on the overlay, at a step of a migration, or alone.
    fn start_rewritten(
        &self,
        checked_membership: &Result<Membership, String>,
        refusal: Option<&Refusal>,
        signals: &Blocked,
    ) -> io::Result<()> {
        let membership = checked_membership.as_ref().ok();
        let is_overlay_ready = membership.is_some_and(Membership::is_assigned);
        let step = refusal.and_then(|refusal| refusal.fallback_step).or(self.migration);
        let handover = self.plan_handover(membership.filter(|_| is_overlay_ready));
        let stays_as_parent = (!is_overlay_ready || handover.is_some()) && self.can_restart();

        let mut command = self.command(stays_as_parent, signals);
        self.report_refusal(&mut command, refusal);
        self.prepare(&mut command, checked_membership, step);

        let _leave_opt_out_socket =
            membership.and_then(|membership| self.turn_leave_off(membership));
        // Signal to the firewall table that the member is starting, so that the table resets
        // connections to unreachable peers. Send the signal only if `protects` recognizes the
        // table: without it, the signal's datagram would reach the gossip port.
        if let Some(membership) = membership
            && is_overlay_ready
            && self.survives_connection_reset()
            && overlay::protects([membership.own.ip()])
        {
            JoinSignal::Starting.send(membership.own);
        }

        if !stays_as_parent {
            return Err(command.exec());
        }
        let is_ready = || self.is_overlay_ready();
        parent::run(&mut command, membership, handover, &self.manager, signals, is_ready)
    }

    /// Returns `None` outside a StatefulSet, and in a migration, which keeps the pods in one
    /// cluster.
    fn plan_handover(&self, membership: Option<&Membership>) -> Option<Plan> {
        let is_needed = matches!(self.deployment, Deployment::Pod(_)) && self.migration.is_none();
        is_needed.then(|| Plan::new(&self.invocation.flags, membership))?
    }

    /// Returns the arguments to pass to [`Self::program`]. Without a membership, Alertmanager runs
    /// alone.
    fn arguments(&self, membership: Option<&Membership>, step: Option<Migration>) -> Vec<OsString> {
        let Invocation { prefix, flags, .. } = &self.invocation;
        let flags = match membership.and_then(|membership| membership.name.as_ref()) {
            Some(name) if self.replaces_peer_name => &flags.renamed(name),
            _ => flags,
        };
        [&prefix[1..], &flags.with_addresses(&self.cluster_flags(membership, step))].concat()
    }

    fn unchanged_arguments(&self) -> Vec<OsString> {
        let Invocation { prefix, flags, .. } = &self.invocation;
        [&prefix[1..], &flags.with_addresses(&flags.addresses())].concat()
    }

    /// Returns why the flags or the configuration rule out the requested migration step. If a
    /// wrapper prevents adding flags, returns `None` at once, because that case has its own
    /// warning.
    fn refusal(&self, membership: &Result<Membership, String>) -> Option<Refusal> {
        if self.why_not_add_flags().is_some() {
            return None;
        }
        migration_guard::check_settings(self.migration?, &self.invocation, membership)
    }

    /// Returns why the gossip port, or the other members, are not ready for the migration step.
    /// Call this only before the local Alertmanager starts, or it would hold the port and count as
    /// a running member.
    fn refusal_at_start(&self, membership: &Result<Membership, String>) -> Option<Refusal> {
        let step = self.migration.filter(|_| self.why_not_add_flags().is_none())?;
        let membership = membership.as_ref().ok()?;
        migration_guard::check_port(membership.own.port()).or_else(|| match step {
            Migration::Listen => None,
            Migration::Advertise => {
                migration_guard::check_peers(&self.invocation.flags, membership)
            }
        })
    }

    /// Writes a refusal to the log, and to Alertmanager's environment for `doctor`.
    fn report_refusal(&self, command: &mut Command, refusal: Option<&Refusal>) {
        let (Some(step), Some(Refusal { cause, fix, fallback_step })) = (self.migration, refusal)
        else {
            command.env_remove(REFUSAL_VARIABLE);
            return;
        };

        let outcome = if fallback_step.is_some() { "stays at step 1" } else { "has its old flags" };
        let message =
            format!("Alertmanager {outcome} despite --migrate {}, because {cause}", step.name());
        let fix = format!("{fix}. Then restart Alertmanager");
        warn(&format!("{message}: {fix}"));
        command.env(REFUSAL_VARIABLE, format!("{message}\n{fix}"));
    }

    /// Returns true if an interface has the member's address.
    fn has_overlay(&self) -> bool {
        self.membership_sources.find().is_ok_and(|membership| membership.is_assigned())
    }

    /// Returns true if the launcher can supervise Alertmanager, and restart it with other flags.
    fn can_restart(&self) -> bool {
        self.why_not_add_flags().is_none()
            && (!self.is_socket_activated || Path::new(SHELL).is_file())
    }

    /// Returns why no flag may be added to the wrapper's command, if there is such a reason.
    fn why_not_add_flags(&self) -> Option<String> {
        self.invocation.wrapper.as_ref()?.why_not_add_flags()
    }

    /// Returns true if Alertmanager is known to retry a failed join before it sends notifications.
    ///
    /// The firewall table may reset Alertmanager's connections only if this holds. The table resets
    /// connections by a timer alone, so after a slow start it also resets those to healthy peers.
    fn survives_connection_reset(&self) -> bool {
        let Invocation { flags, wrapper, .. } = &self.invocation;
        self.adds_timers && wrapper.is_none() && timers::reconnects_at_once(flags)
    }

    /// With `--no-timers`, binds the marker socket that disables the daemon's leave message.
    /// Alertmanager inherits the socket.
    fn turn_leave_off(&self, membership: &Membership) -> Option<UnixDatagram> {
        if self.adds_timers {
            return None;
        }
        match leave_opt_out::turn_off(membership.own) {
            Ok(socket) => Some(socket),
            Err(error) => {
                warn(&format!("cannot turn the leave message off: {error}"));
                None
            }
        }
    }

    /// Returns the flags that the launcher sets: timers, then addresses.
    fn cluster_flags(
        &self,
        membership: Option<&Membership>,
        step: Option<Migration>,
    ) -> Vec<String> {
        let Invocation { flags, wrapper, .. } = &self.invocation;
        if self.why_not_add_flags().is_some() {
            return flags.addresses();
        }
        let Some(membership) = membership else { return flags::alone() };

        let mut cluster_flags = Vec::new();
        if self.adds_timers && !wrapper.as_ref().is_some_and(Wrapper::may_set_timers) {
            cluster_flags.extend(timers::missing(flags));
        }
        cluster_flags.extend(match step {
            Some(step) => flags.migrating(step, membership),
            None => membership.flags(),
        });
        cluster_flags
    }

    /// Returns the membership if Alertmanager can safely start with it. The error says why not.
    fn check(&self) -> Result<Membership, String> {
        let membership = self.membership_sources.find().map_err(|problem| {
            let awaits_tunnel =
                self.deployment.is_run() && self.membership_sources.is_unpublished();
            if awaits_tunnel { "the tunnel has not started".to_owned() } else { problem }
        })?;
        // Without the interface, only the firewall keeps gossip off the default route.
        if !membership.is_assigned() && !overlay::protects(membership.addresses()) {
            return Err(format!(
                "{}, and no firewall table protects it",
                unassigned_message(&membership)
            ));
        }

        membership
            .try_bind()
            .map_err(|error| format!("cannot bind {}: {error}", membership.own))?;
        Ok(membership)
    }

    /// Returns true if Alertmanager can start on the overlay, and an interface has the member's
    /// address.
    fn is_overlay_ready(&self) -> bool {
        self.check().is_ok_and(|membership| membership.is_assigned())
    }

    /// Returns the command without its arguments. `is_child` is true if the launcher will spawn the
    /// command, and false if it will exec the command.
    fn command(&self, is_child: bool, signals: &Blocked) -> Command {
        let mut command = Command::new(self.program());
        if is_child && self.is_socket_activated {
            // Socket activation requires `LISTEN_PID` to be Alertmanager's process ID. So a shell
            // sets the variable to its own ID, and then execs Alertmanager.
            command = Command::new(SHELL);
            command.args(["-c", "export LISTEN_PID=$$; exec \"$0\" \"$@\""]).arg(self.program());
        }

        // Start Alertmanager with SIGHUP ignored. It installs its handler only after joining the
        // cluster, so an earlier reload would kill it. Do not ignore SIGHUP for a wrapper, because
        // a shell cannot trap a signal that it inherits as ignored.
        if self.invocation.wrapper.is_none() {
            signals::ignore_hangup_in(&mut command);
        }
        signals.unblock_in(&mut command);
        command
    }

    /// Gives a command the rewritten arguments, and logs what has changed.
    fn prepare(
        &self,
        command: &mut Command,
        checked_membership: &Result<Membership, String>,
        step: Option<Migration>,
    ) {
        let (mode, summary) = match (checked_membership, step) {
            _ if self.why_not_add_flags().is_some() => (LaunchMode::Unchanged, String::new()),
            (Ok(_), None) => (LaunchMode::Overlay, "Alertmanager joins the overlay".to_owned()),
            (Ok(_), Some(step)) => (LaunchMode::Migrating(step), step.describe().to_owned()),
            (Err(reason), _) => {
                if self.invocation.wrapper.is_some() {
                    log(&format!("waiting for the overlay, to restart Alertmanager ({reason})"));
                }
                let summary =
                    "Alertmanager runs alone, with its gossip port closed, until the overlay is up";
                // A NUL byte in an environment variable would make the exec fail.
                command.env(REASON_VARIABLE, reason.replace(char::is_control, " "));
                (LaunchMode::Alone, format!("{summary} ({reason})"))
            }
        };

        let membership = checked_membership.as_ref().ok();
        command.args(self.arguments(membership, step)).env(MODE_VARIABLE, mode.name());

        let new_flags = self.cluster_flags(membership, step);
        let mut line = format!("{summary}: set {}", shell::line(&new_flags));
        if let Some(wrapper) = &self.invocation.wrapper {
            let advice = Advice::FixWrapper
                .or(&self.deployment, wrapper.advice(&self.launcher_command_line));
            let outcome = match wrapper.why_not_add_flags() {
                Some(reason) => format!("{reason}, so no flag was added"),
                None => format!("it may not pass on {}", shell::line(&new_flags)),
            };
            line = format!(
                "gossip may be in plaintext, because a wrapper starts Alertmanager: {outcome}. To be safe, {advice}"
            );
            command.env(ADVICE_VARIABLE, advice);
        } else {
            command.env_remove(ADVICE_VARIABLE);
        }

        let mut removed_flags = self.invocation.flags.addresses();
        removed_flags.retain(|flag| !new_flags.contains(flag));
        if !removed_flags.is_empty() {
            line += &format!("; removed {}", shell::line(&removed_flags));
        }
        let is_protected = mode == LaunchMode::Overlay && self.invocation.wrapper.is_none();
        if is_protected { log(&line) } else { warn(&line) }
    }
}

fn require_assigned(membership: Membership) -> Result<Membership, String> {
    if membership.is_assigned() { Ok(membership) } else { Err(unassigned_message(&membership)) }
}

/// Like [`require_assigned`], but the error describes a normal wait.
fn require_interface(membership: Membership) -> Result<(), String> {
    let address = membership.own.ip();
    let awaited = || format!("hushwire has yet to add its interface, with the address {address}");
    membership.is_assigned().then_some(()).ok_or_else(awaited)
}

fn unassigned_message(membership: &Membership) -> String {
    format!("no interface has {}", membership.own.ip())
}
