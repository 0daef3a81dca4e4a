//! `hushwire exec` runs Alertmanager through the launcher; `hushwire install-launcher` copies the binary for that.

use std::io::Write;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use rustix::io::Errno;

use super::{Environment, Failure, remark};
use crate::alertmanager::command::is_missing;
use crate::alertmanager::launch::launcher::{Launcher, shell_line};
use crate::alertmanager::launch::wrapper::{CommandEnvironment, Invocation};
use crate::alertmanager::membership::{Membership, Sources};
use crate::cli::additions::Exec;
use crate::process::LastKnownGood;
use crate::sys::file;

pub(super) fn run(
    arguments: &Exec,
    environment: &Environment,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    #[expect(clippy::disallowed_methods, reason = "the command is found as `execvp` finds it")]
    let search_path =
        std::env::var_os("PATH").unwrap_or_else(|| "/usr/local/bin:/bin:/usr/bin".into());
    let variables: Vec<_> = std::env::vars_os().collect();
    let inherited = CommandEnvironment { search_path: &search_path, variables: &variables };
    let own_words: Vec<_> = std::env::args_os().filter(|word| word != "--dry-run").collect();
    let own_words = &own_words[..own_words.len().saturating_sub(arguments.command.len())];
    let config = arguments.file.path();
    let directories = match arguments.state_directory.as_deref() {
        // Under systemd, $STATE_DIRECTORY is Alertmanager's own.
        None => vec![environment.state_directory.as_deref(), None],
        given => vec![given],
    };
    let published =
        |directory| Membership::path_beside(LastKnownGood::of(config, directory).path());
    let launcher = Launcher {
        invocation: Invocation::parse(&arguments.command, &inherited),
        own_line: shell_line(own_words),
        sources: Sources {
            name: arguments.name.clone(),
            published: directories.into_iter().map(published).collect(),
            config: config.to_owned(),
        },
        migration: arguments.migrate,
        replaces_peer_name: arguments.replace_peer_name,
        adds_timers: !arguments.no_timers,
        is_socket_activated: environment.service.listen_pid == Some(std::process::id().to_string()),
    };
    if arguments.dry_run {
        let (command, warnings) = launcher.dry_run();
        warnings.iter().for_each(|warning| remark(format_args!("hushwire: {warning}")));
        return Ok(writeln!(out, "{command}")?);
    }
    let is_trial = launcher.invocation.wrapper.is_none()
        && arguments.command.last().is_some_and(|word| word == "--version");
    // The first two cases have no use for the overlay, and must not wait for it.
    let error = if is_missing(launcher.program(), &search_path) {
        Errno::NOENT.into()
    } else if is_trial {
        Command::new(launcher.program()).args(&arguments.command[1..]).exec()
    } else {
        let Err(error) = launcher.run(arguments.wait);
        error
    };
    Err(Failure::failed(format_args!("cannot run {}: {error}", shell_line(&[launcher.program()]))))
}

pub(super) fn install_launcher(directory: &Path, out: &mut dyn Write) -> Result<(), Failure> {
    let copy = directory.join("hushwire");
    std::fs::read("/proc/self/exe")
        .and_then(|binary| file::replace(&copy, &binary, 0o755))
        .map_err(|error| {
            Failure::failed(format_args!("cannot write {}: {error}", copy.display()))
        })?;
    Ok(writeln!(out, "installed {}", copy.display())?)
}
