//! `hushwire exec` runs Alertmanager through the launcher; `hushwire install-launcher` copies the binary for that.

use std::io::Write;
use std::path::Path;

use super::{Environment, Failure, remark};
use crate::alertmanager::flags::Flags;
use crate::alertmanager::launcher::{Launcher, is_wrapper, shell_line};
use crate::alertmanager::membership::{Membership, Sources};
use crate::cli::additions::Exec;
use crate::process::LastKnownGood;
use crate::sys::file;

pub(super) fn run(
    arguments: &Exec,
    environment: &Environment,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let Some((program, flags)) = arguments.command.split_first() else { return Ok(()) };
    let config = arguments.file.path();
    let directories = match arguments.state_directory.as_deref() {
        // Under systemd, $STATE_DIRECTORY is Alertmanager's own.
        None => vec![environment.state_directory.as_deref(), None],
        given => vec![given],
    };
    let published =
        |directory| Membership::path_beside(LastKnownGood::of(config, directory).path());
    let launcher = Launcher {
        program: program.clone(),
        flags: Flags::parse(flags),
        sources: Sources {
            name: arguments.name.clone(),
            published: directories.into_iter().map(published).collect(),
            config: config.to_owned(),
        },
        migration: arguments.migrate,
        replaces_peer_name: arguments.replace_peer_name,
        adds_timers: !arguments.no_timers && !is_wrapper(program),
        is_socket_activated: environment.service.listen_pid == Some(std::process::id().to_string()),
    };
    if arguments.dry_run {
        let (command, problem) = launcher.dry_run();
        if let Some(problem) = problem {
            remark(format_args!("hushwire: for now, Alertmanager would run alone: {problem}"));
        }
        return Ok(writeln!(out, "{command}")?);
    }
    let Err(error) = launcher.run(arguments.wait);
    Err(Failure::failed(format_args!("cannot run {}: {error}", shell_line(&[program]))))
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
