//! `hushwire exec` runs Alertmanager through the launcher; `hushwire install-launcher` copies the
//! launcher's binary.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use clap::Args;
use rustix::io::Errno;

use super::{Environment, Failure, remark};
use crate::alertmanager::command::is_missing;
use crate::alertmanager::flags::Migration;
use crate::alertmanager::membership::{Membership, Sources};
use crate::cli::output::Output;
use crate::cli::{ConfigFile, seconds};
use crate::daemon::LastKnownGood;
use crate::deployment::Deployment;
use crate::launcher::exec::Launcher;
use crate::launcher::relay::Manager;
use crate::launcher::wrapper::{CommandEnvironment, Invocation};
use crate::sys::file;
use crate::text::shell;

/// Run an Alertmanager on the overlay
///
/// Replaces the listen, advertise and peer flags with the overlay's, adds the
/// cluster timers for a WAN that you have not set, keeps all other arguments, and
/// execs. Needs no privilege and no key.
///
/// Alertmanager always starts. If its overlay address is unknown or cannot be
/// bound, it runs alone with the gossip port closed, and is restarted once when
/// the overlay is up.
#[derive(Debug, Args)]
#[command(
    verbatim_doc_comment,
    after_long_help = "\
Example:
  hushwire exec -- alertmanager --config.file=alertmanager.yml

Exit codes:
  0  with --dry-run; otherwise, the exit status is Alertmanager's
  1  the command cannot be executed
  2  invalid arguments"
)]
pub(crate) struct ExecArgs {
    /// Print the command instead of running it
    #[arg(long)]
    dry_run: bool,
    /// The name of this machine in the configuration [default: what hushwire has published in its
    /// state directory]
    ///
    /// If nothing is published, the launcher finds this machine in the configuration by its
    /// overlay address or its host name.
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// Replace the value of --cluster.peer-name with this machine's name
    ///
    /// For pods that have the same name in two Kubernetes clusters. The flag is never added.
    #[arg(long)]
    replace_peer_name: bool,
    /// Keep Alertmanager's default timers, and send no leave after a crash
    #[arg(long)]
    no_timers: bool,
    /// hushwire's state directory [default: /var/lib/hushwire]
    #[arg(long, value_name = "DIR")]
    state_directory: Option<PathBuf>,
    /// How long to wait for the overlay address before starting without it
    #[arg(long, value_name = "SECONDS", default_value = "2")]
    #[arg(value_parser = seconds, allow_negative_numbers = true)]
    wait: Duration,
    /// Temporarily keep plaintext gossip, while a live cluster migrates
    #[arg(long, value_name = "STEP")]
    migrate: Option<Migration>,
    #[command(flatten)]
    file: ConfigFile,
    /// Alertmanager's binary and its flags
    #[arg(required = true, trailing_var_arg = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

/// Copy this binary into a directory, for a container
///
/// Alertmanager's container mounts the copy and uses `hushwire exec` as its
/// entrypoint. The copy outlives an upgrade, a rollback or a removal of hushwire.
#[derive(Debug, Args)]
#[command(
    verbatim_doc_comment,
    after_long_help = "\
Example:
  hushwire install-launcher /opt/hushwire

Exit codes:
  0  done
  1  the copy cannot be written"
)]
pub(crate) struct InstallLauncherArgs {
    /// The directory, which is created if necessary
    directory: PathBuf,
}

pub(super) fn run(
    arguments: &ExecArgs,
    environment: &Environment,
    deployment: &Deployment,
    out: &mut Output,
) -> Result<(), Failure> {
    #[expect(clippy::disallowed_methods, reason = "the command is found as `execvp` finds it")]
    let search_path =
        std::env::var_os("PATH").unwrap_or_else(|| "/usr/local/bin:/bin:/usr/bin".into());
    let variables: Vec<_> = std::env::vars_os().collect();
    let inherited = CommandEnvironment { search_path: &search_path, variables: &variables };

    let own_arguments: Vec<_> = std::env::args_os().filter(|word| word != "--dry-run").collect();
    let own_arguments =
        &own_arguments[..own_arguments.len().saturating_sub(arguments.command.len())];

    let config = arguments.file.path();
    let directories = match arguments.state_directory.as_deref() {
        // Try the default directory too, because under systemd, $STATE_DIRECTORY is Alertmanager's
        // state directory.
        None => vec![environment.state_directory.as_deref(), None],
        given => vec![given],
    };
    let published = directories
        .into_iter()
        .map(|directory| Membership::path_beside(LastKnownGood::of(config, directory).path()));

    let launcher = Launcher {
        invocation: Invocation::parse(&arguments.command, &inherited),
        launcher_command_line: shell::line(own_arguments),
        membership_sources: Sources {
            name: arguments.name.clone(),
            published: published.collect(),
            config: config.to_owned(),
        },
        deployment: deployment.clone(),
        migration: arguments.migrate,
        replaces_peer_name: arguments.replace_peer_name,
        adds_timers: !arguments.no_timers,
        is_socket_activated: environment.service.listen_pid == Some(std::process::id().to_string()),
        manager: manager(environment),
    };

    if arguments.dry_run {
        let (command, warnings) = launcher.dry_run();
        for warning in warnings {
            remark(format_args!("hushwire: {warning}"));
        }
        return Ok(writeln!(out, "{command}")?);
    }

    let only_prints_version = (launcher.invocation.wrapper.is_none() || deployment.is_run())
        && arguments.command.last().is_some_and(|word| word == "--version");
    // Do not wait for the overlay if the program is missing, or only prints its version.
    let error = if is_missing(launcher.program(), &search_path) {
        Errno::NOENT.into()
    } else if only_prints_version {
        Command::new(launcher.program()).args(&arguments.command[1..]).exec()
    } else {
        let Err(error) = launcher.run(arguments.wait);
        error
    };
    Err(Failure::failed(format_args!("cannot run {}: {error}", shell::line(&[launcher.program()]))))
}

/// Returns the service manager that expects this process's notifications, if any.
pub(super) fn manager(environment: &Environment) -> Manager {
    let service = &environment.service;
    Manager {
        socket: service.notify_socket.clone(),
        watches_us: service.watchdog_pid == Some(std::process::id().to_string()),
    }
}

pub(super) fn install_launcher(
    arguments: &InstallLauncherArgs,
    out: &mut Output,
) -> Result<(), Failure> {
    let copy = arguments.directory.join("hushwire");
    std::fs::read("/proc/self/exe")
        .and_then(|binary| file::replace(&copy, &binary, 0o755))
        .map_err(|error| {
            Failure::failed(format_args!("cannot write {}: {error}", copy.display()))
        })?;
    Ok(writeln!(out, "installed {}", copy.display())?)
}
