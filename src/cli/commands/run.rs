//! `hushwire run` builds the command lines of `up` and `exec`, and hands them to the supervisor.

use std::ffi::OsString;
use std::io::{self, ErrorKind};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use clap::Args;
use rustix::io::Errno;
use rustix::process::geteuid;

use super::up::DaemonArgs;
use super::{Environment, Failure, remark};
use crate::alertmanager::flags::Migration;
use crate::cli::{seconds, tunnel_environment};
use crate::daemon::LastKnownGood;
use crate::deployment::{Deployment, NOT_ROOT_FIX, RUN_VARIABLE};
use crate::supervisor;
use crate::sys::user::User;
use crate::sys::{sandbox, signals, spawn};

const CAPABILITY_FIX: &str =
    "a container needs the capabilities NET_ADMIN, SETUID, SETGID and KILL";

/// Run the tunnel and an Alertmanager together
///
/// Starts `up`, and Alertmanager through `exec`, in a container or on a host.
/// Signals go to Alertmanager, and the tunnel stops after it. The tunnel reloads
/// changed files by itself. While it cannot start, Alertmanager runs alone with its
/// gossip port closed. Needs root with the capabilities NET_ADMIN, SETUID, SETGID
/// and KILL, and /dev/net/tun.
///
/// If the command ends in --version, this is a trial: it checks the key, the file
/// and the privileges, starts no tunnel, and prints Alertmanager's version. It
/// does not check Alertmanager's own files.
#[derive(Debug, Args)]
#[command(
    verbatim_doc_comment,
    after_long_help = "\
Example:
  hushwire run --user nobody -- alertmanager --config.file=alertmanager.yml

Exit codes:
  0  the trial has passed; otherwise, the exit status is Alertmanager's
  1  the command cannot be executed, or the trial has failed
  2  invalid arguments, the user cannot be changed, or the trial has found
     errors in the configuration"
)]
pub(crate) struct RunArgs {
    /// Alertmanager's user and group, as names or numbers; required as root
    ///
    /// In a container, Alertmanager also keeps the groups that Docker or podman has added, but not
    /// root's own: use UID:0 to keep the group 0. It gets no capability, except that root keeps
    /// DAC_OVERRIDE in a container. Without root, it keeps the current user.
    #[arg(long, value_name = "USER[:GROUP]")]
    user: Option<String>,
    #[command(flatten)]
    daemon: DaemonArgs,
    /// hushwire's state directory [default: /var/lib/hushwire]
    #[arg(long, value_name = "DIR")]
    state_directory: Option<PathBuf>,
    /// How long to wait for the tunnel before starting Alertmanager without it
    #[arg(long, value_name = "SECONDS", default_value = "5")]
    #[arg(value_parser = seconds, allow_negative_numbers = true)]
    wait: Duration,
    /// Keep Alertmanager's default timers, and send no leave after a crash
    #[arg(long)]
    no_timers: bool,
    /// Replace the value of --cluster.peer-name with this machine's name
    #[arg(long)]
    replace_peer_name: bool,
    /// Temporarily keep plaintext gossip, while a live cluster migrates
    #[arg(long, value_name = "STEP")]
    migrate: Option<Migration>,
    /// Alertmanager's binary and its flags
    #[arg(required = true, trailing_var_arg = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

pub(super) fn run(
    arguments: &RunArgs,
    environment: &Environment,
    deployment: &Deployment,
) -> Result<(), Failure> {
    let user = arguments.target_user()?;
    let mut launcher = arguments.launcher();
    supervisor::grant::run_as(&mut launcher, user.as_ref(), deployment);
    let problem = privilege_problem(user.as_ref());

    if arguments.command.last().is_some_and(|word| word == "--version") {
        if let Some(problem) = problem {
            return Err(Failure::failed(problem));
        }
        check_tunnel(arguments, user.as_ref())?;
        return Err(launch_failure(&launcher.exec()));
    }

    if let Some(problem) = problem {
        remark(format_args!("hushwire: {problem}"));
    }
    let directory = arguments.state_directory.as_ref().or(environment.state_directory.as_ref());
    let state = LastKnownGood::of(arguments.daemon.file.path(), directory.map(Path::new));
    let (lock, manager) = (state.path().with_extension("lock"), super::exec::manager(environment));
    let Err(error) = supervisor::run(arguments.up(), launcher, &lock, &manager, deployment);
    Err(launch_failure(&error))
}

impl RunArgs {
    /// Returns the user to change to; `None` if this process is not root.
    fn target_user(&self) -> Result<Option<User>, Failure> {
        if !geteuid().is_root() {
            return Ok(None);
        }

        let invalid = |problem: &str| Failure::Configuration(format!("hushwire: --user{problem}"));
        let spec = self.user.as_ref().ok_or_else(|| {
            invalid(
                " is missing, so Alertmanager would run as root; name its user before `--`, \
                 such as --user nobody",
            )
        })?;
        User::resolve(spec).map(Some).map_err(|problem| invalid(&format!(": {problem}")))
    }

    fn up(&self) -> Command {
        let mut command = self.tunnel_command("up");
        command.arg("--watch");
        if let Some(level) = self.daemon.log_level {
            command.arg(format!("--log-level={level}"));
        }
        command
    }

    /// Returns a hushwire subcommand that gets the tunnel's configuration, state directory and
    /// environment variables.
    fn tunnel_command(&self, name: &str) -> Command {
        let mut command = self.subcommand(name);
        command.env_clear().envs(tunnel_environment::variables()).env(RUN_VARIABLE, "1");
        command.stdin(Stdio::null());
        if let Some(directory) = &self.state_directory {
            command.env("STATE_DIRECTORY", directory);
        }
        command
    }

    fn launcher(&self) -> Command {
        let mut command = self.subcommand("exec");
        command.arg(format!("--wait={}", self.wait.as_secs_f64()));
        if let Some(directory) = &self.state_directory {
            command.arg("--state-directory").arg(directory);
        }
        if self.no_timers {
            command.arg("--no-timers");
        }
        if self.replace_peer_name {
            command.arg("--replace-peer-name");
        }
        if let Some(step) = self.migrate {
            command.args(["--migrate", step.name()]);
        }
        command.arg("--").args(&self.command);
        command
    }

    /// Returns a subcommand that runs the current binary, even if an upgrade has replaced its file.
    fn subcommand(&self, name: &str) -> Command {
        let mut command = Command::new("/proc/self/exe");
        command.arg0(std::env::args_os().next().unwrap_or_else(|| "hushwire".into()));
        command.arg(name).env(RUN_VARIABLE, "1");
        if let Some(config) = &self.daemon.file.config {
            command.arg("--config").arg(config);
        }
        command
    }
}

/// Describes a missing privilege that neither the tunnel nor the launcher would report.
fn privilege_problem(user: Option<&User>) -> Option<String> {
    let lacks = |name| sandbox::capabilities().iter().all(|held| held != name);
    match user {
        None if lacks("CAP_NET_ADMIN") => {
            Some(format!("the tunnel cannot start without root: {NOT_ROOT_FIX}"))
        }
        Some(user) if user.uid != 0 && lacks("CAP_KILL") => Some(format!(
            "without CAP_KILL, no signal reaches Alertmanager, so a stop cannot save its silences: \
             {CAPABILITY_FIX}"
        )),
        _ => None,
    }
}

/// Runs the checks of `run … --version` in a child process, because they read the private key.
/// Exits with the child's status if they fail.
fn check_tunnel(arguments: &RunArgs, user: Option<&User>) -> Result<(), Failure> {
    let uid = user.map_or(geteuid().as_raw(), |user| user.uid);
    spawn::keep_exit_statuses();
    match arguments.tunnel_command("check-before-run").arg(uid.to_string()).status() {
        Ok(status) if status.success() => Ok(()),
        // The child has printed the reason.
        Ok(status) => signals::exit_like(status),
        Err(error) => Err(Failure::failed(format_args!("cannot start the trial: {error}"))),
    }
}

/// Explains why the launcher, which is this binary run as Alertmanager's user, could not be
/// started.
fn launch_failure(error: &io::Error) -> Failure {
    let fix = match Errno::from_io_error(error) {
        Some(Errno::PERM) => CAPABILITY_FIX,
        Some(Errno::INVAL) => "choose a user and a group that this user namespace maps",
        Some(Errno::ACCESS) => "give hushwire's binary the mode 0755",
        _ if error.kind() == ErrorKind::NotFound => "mount /proc",
        _ => return Failure::failed(format_args!("cannot start the launcher: {error}")),
    };
    Failure::Configuration(format!("hushwire: cannot start Alertmanager as --user: {error}; {fix}"))
}
