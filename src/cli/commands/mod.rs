//! The subcommands, one file each, and the functions that they share.
//!
//! A command writes its result to `out` and its remarks to standard error, and returns a [`Failure`]. It
//! never exits the process: main.rs does.

mod alertmanager_flags;
mod attach;
mod check;
mod container;
mod decode;
mod device;
mod doctor;
mod exec;
mod firewall;
mod history;
mod init;
mod init_site;
mod keyfile;
mod keys;
mod package;
mod reload;
mod resolve;
mod status;
mod up;
mod wait;

use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};

use crate::alertmanager::decoder;
use crate::cli::additions::{AddedCommand, InitOptions, ResolveOptions, UpOptions, WaitOptions};
use crate::cli::{Command, CommandLine, DEFAULT_CONFIG, Running};
use crate::config::{self, Errors};
use crate::control::uapi::{self, ClientError, fetch_state};
use crate::doctor::Pod;
use crate::health::state::DaemonState;
use crate::process::unit::Unit;
use crate::process::{self, LastKnownGood, ServiceEnvironment};
use crate::text::{shell, wrap};

pub use device::{DeviceEnvironment, run as run_device};

/// The environment variables of the process, which main.rs reads once.
#[derive(Clone, Debug, Default)]
pub struct Environment {
    pub config: config::Environment,
    pub device: DeviceEnvironment,
    /// Variables that a service manager sets for `up`.
    pub service: ServiceEnvironment,
    /// `$STATE_DIRECTORY`: the directory in which `up` keeps the last good configuration.
    pub state_directory: Option<PathBuf>,
}

/// The reason why a command failed.
#[derive(Debug)]
pub enum Failure {
    /// An error message; exit code 1.
    Failed(String),
    /// The errors of a configuration; exit code 2.
    Configuration(String),
    /// The error message and the exit code of the worker.
    Worker(String, u8),
    /// The reader has closed standard output. This is not an error.
    OutputClosed,
}

impl Failure {
    fn failed(error: impl std::fmt::Display) -> Self {
        Failure::Failed(format!("hushwire: {error}"))
    }
}

impl From<Errors> for Failure {
    fn from(errors: Errors) -> Self {
        Failure::Configuration(errors.to_string())
    }
}

impl From<process::Error> for Failure {
    fn from(error: process::Error) -> Self {
        match error.exit_code() {
            1 => Failure::failed(error),
            2 => Failure::Configuration(error.to_string()),
            code => Failure::Worker(format!("hushwire: {error}"), code),
        }
    }
}

impl From<io::Error> for Failure {
    /// Converts a write error on standard output: commands use `?` with an I/O error for nothing else.
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::BrokenPipe {
            Failure::OutputClosed
        } else {
            Failure::failed(format_args!("cannot write to standard output: {error}"))
        }
    }
}

/// Runs a command line to completion, for main.rs.
///
/// # Errors
/// The [`Failure`] has the error message and the exit code.
#[doc(hidden)]
pub fn run_line(
    mut line: CommandLine,
    environment: &Environment,
    pod: Option<&Pod>,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let added = line.added_command();
    // The launcher has only Alertmanager's privileges, and its service may forbid the system calls of a sandbox.
    if !matches!(added, Some(AddedCommand::Exec(_))) {
        decoder::enable(remark);
    }
    if let Some(command) = added {
        return match command {
            AddedCommand::Exec(arguments) => exec::run(&arguments, environment, out),
            AddedCommand::Attach(arguments) => attach::attach(&arguments, environment, out),
            AddedCommand::Detach(arguments) => attach::detach(&arguments, out),
            AddedCommand::InitSite(arguments) => init_site::run(&arguments, out),
            AddedCommand::MaintainerScript(script) => package::run(&script, environment, out),
            AddedCommand::DecodeInSandbox { format } => decode::run(&format, out),
            AddedCommand::InstallLauncher { directory } => exec::install_launcher(&directory, out),
        };
    }
    match (line.arguments.command.take(), &line.arguments.name) {
        (Some(Command::Up(up)), _) => up::run(&up, &line.added_options(), environment, false),
        (Some(Command::Init(init)), _) => init::run(&init, &line.added_options(), out),
        (Some(Command::Wait(wait)), _) => wait::run(&wait, &line.added_options(), environment, out),
        (Some(Command::Doctor(doctor)), _) => doctor::run(&doctor, environment, pod, out),
        (Some(Command::Resolve(it)), _) => {
            resolve::run(&it.name, line.added_options(), environment, out)
        }
        (Some(command), _) => run(command, environment, out),
        (None, Some(name)) => run_device(name, line.arguments.foreground, environment),
        // Without arguments, the parser has returned the help.
        (None, None) => Ok(()),
    }
}

/// Runs one subcommand to completion.
///
/// # Errors
/// The [`Failure`] has the error message and the exit code.
pub fn run(
    command: Command,
    environment: &Environment,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    match command {
        Command::Up(arguments) => up::run(&arguments, &UpOptions::default(), environment, false),
        Command::DockerPlugin(arguments) => {
            up::run(&arguments, &UpOptions::default(), environment, true)
        }
        Command::Worker(_) => up::run_worker(environment),
        Command::Resolve(arguments) => {
            resolve::run(&arguments.name, ResolveOptions::default(), environment, out)
        }
        Command::Container(arguments) => container::run(&arguments),
        Command::Firewall(arguments) => firewall::run(&arguments, environment, out),
        Command::Check(arguments) => check::run(&arguments, environment, out),
        Command::Reload(arguments) => reload::run(&arguments, environment, out),
        Command::Status(arguments) => status::run(&arguments, environment, out),
        Command::Wait(arguments) => {
            wait::run(&arguments, &WaitOptions::default(), environment, out)
        }
        Command::Doctor(arguments) => doctor::run(&arguments, environment, None, out),
        Command::Init(arguments) => init::run(&arguments, &InitOptions::default(), out),
        Command::AlertmanagerFlags(arguments) => {
            alertmanager_flags::run(&arguments, environment, out)
        }
        Command::Genkey(output) => keys::genkey(output.out.as_deref(), out),
        Command::Pubkey => keys::pubkey(out),
        Command::Genpsk(output) => keys::genpsk(output.out.as_deref(), out),
    }
}

/// Prints lines on standard error. A closed standard error does not fail the command.
///
/// They are wrapped for a terminal. A script gets each message on one line.
pub fn remark(text: impl std::fmt::Display) {
    let text = match io::stderr().is_terminal() {
        true => wrap::lines(&text.to_string()),
        false => format!("{text}\n"),
    };
    let _ = io::stderr().write_all(text.as_bytes());
}

/// Returns the command that starts hushwire with a configuration file: its systemd service, if there is one.
fn start_command(file: &Path) -> String {
    start_command_by(file, "start")
}

/// Returns the command that also starts the service after each boot.
fn enable_command(file: &Path) -> String {
    start_command_by(file, "enable --now")
}

fn start_command_by(file: &Path, verb: &str) -> String {
    match Unit::find(file) {
        Some(unit) => format!("systemctl {verb} {}", unit.name),
        None if file == Path::new(DEFAULT_CONFIG) => "hushwire up".to_owned(),
        None => format!("hushwire up --config {}", shell::quote(file)),
    }
}

/// Returns the failure to reach hushwire, with the command that starts it.
fn unanswered(error: ClientError, running: &Running) -> Failure {
    Failure::failed(error.with_start(|| start_command(running.file.path())))
}

/// Returns the name of the interface from the arguments, else from the configuration, else `hush0`.
///
/// The default configuration file may be missing, a file that `--config` names may not.
fn interface_name(running: &Running) -> Result<String, Failure> {
    let configured = || config::interface_name(running.file.path());
    Ok(match (&running.interface, &running.file.config) {
        (Some(name), _) => name.clone(),
        (None, Some(_)) => configured()?,
        (None, None) => configured().unwrap_or_else(|_| config::DEFAULT_NAME.to_owned()),
    })
}

/// Reads a configuration. If it is invalid, falls back to the last good one.
///
/// A new error in the file must not keep the firewall or Alertmanager from starting at boot.
fn read_or_last_known_good<T>(
    path: &Path,
    environment: &Environment,
    read: impl Fn(&str) -> Result<T, Errors>,
) -> Result<T, Errors> {
    let errors = match config::read(path).and_then(|text| read(&text)) {
        Ok(config) => return Ok(config),
        Err(errors) => errors,
    };
    let last_known_good = LastKnownGood::of(path, environment.state_directory.as_deref());
    let Some(Ok(config)) = last_known_good.read().map(|text| read(&text)) else {
        return Err(errors);
    };
    remark(format_args!("{errors}"));
    remark(format_args!(
        "hushwire: falling back to the last good configuration, {}",
        last_known_good.usable_path().display()
    ));
    Ok(config)
}

/// Returns the status of the hushwire that runs with a configuration file.
fn running_with(path: &Path) -> Option<DaemonState> {
    let mut all = uapi::interfaces().filter_map(|name| fetch_state(&name).ok());
    all.find(|status| {
        status.configuration.as_ref().is_some_and(|running| is_same_file(&running.path, path))
    })
}

/// Returns true if both paths refer to the same file.
fn is_same_file(one: &Path, other: &Path) -> bool {
    let real = |path: &Path| path.canonicalize().ok();
    one == other || real(one).is_some_and(|one| real(other) == Some(one))
}
