//! The command line as versions 0.3 to 0.10 published it.
//!
//! These types are exhaustive, so a new field or variant would break their users. [`Cli`] does the
//! parsing, and these types are converted back into a [`Cli`] to run. A new command or option
//! passes through, and needs no change here.

use std::io::Write;
use std::mem::take;
use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgMatches, Args, CommandFactory, FromArgMatches, Parser, Subcommand};
use ipnet::IpNet;

use super::doctor::Pod;
use crate::cli::commands::{self, Environment, Failure};
use crate::cli::{Cli, ConfigFile, LogLevel, Running, detect};
use crate::config::values;
use crate::deployment;

/// The parsed command line.
#[derive(Debug)]
pub struct CommandLine {
    /// The arguments that version 0.3 already had. If a caller changes them, [`run_line`] uses the
    /// changed values.
    pub arguments: Arguments,
    /// The command with all its options.
    parsed: Option<commands::Command>,
    /// True if the parsed command is newer than [`Command`], which has no variant for it.
    is_newer_command: bool,
}

impl CommandLine {
    /// Parses the command line, as [`Arguments::read`] does.
    ///
    /// # Errors
    /// A usage error, or the text of `--help` and `--version`.
    pub fn read(for_device: bool) -> Result<Self, clap::Error> {
        let words = Cli::words(std::env::args_os(), for_device);
        Self::from_matches(&Cli::command().try_get_matches_from(words)?, for_device)
    }

    fn from_matches(matches: &ArgMatches, for_device: bool) -> Result<Self, clap::Error> {
        let parsed = Cli::from_arg_matches(matches)?.check(for_device)?.command;
        let arguments = Arguments::from_arg_matches(matches)?;
        let is_newer_command = parsed.is_some() && arguments.command.is_none();
        Ok(Self { arguments, parsed, is_newer_command })
    }

    fn into_current(self) -> Cli {
        let Arguments { command, name, foreground } = self.arguments;
        let command = match self.is_newer_command {
            true => self.parsed,
            false => command.map(|command| command.into_current(self.parsed)),
        };
        Cli { command, name, foreground }
    }
}

/// Runs a command line to completion.
///
/// # Errors
/// The [`Failure`] has the error message and the exit code.
pub fn run_line(
    line: CommandLine,
    environment: &Environment,
    pod: Option<&Pod>,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let cli = line.into_current();
    let pod = pod.map(|pod| deployment::Pod::own(pod.namespace.clone()));
    cli.run(environment, &detect::deployment(cli.command.as_ref(), pod), out)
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
    let command = command.into_current(None);
    command.run(environment, &detect::deployment(Some(&command), None), out)
}

#[derive(Debug, Args)]
pub struct Arguments {
    #[command(subcommand)]
    pub command: Option<Command>,
    /// Instead of a command: create this interface, for `wg` and `wg-quick`
    #[arg(value_parser = values::interface_name)]
    pub name: Option<String>,
    /// With NAME: stay in the foreground
    #[arg(short, long, requires = "name")]
    pub foreground: bool,
}

impl Arguments {
    /// Parses the command line.
    ///
    /// `for_device` is true if an environment variable for a bare device is set. Then any name is
    /// treated as an interface, even if it resembles a command.
    ///
    /// # Errors
    /// A usage error, or the text of `--help` and `--version`.
    pub fn read(for_device: bool) -> Result<Self, clap::Error> {
        Ok(CommandLine::read(for_device)?.arguments)
    }
}

impl Parser for Arguments {}

impl CommandFactory for Arguments {
    fn command() -> clap::Command {
        Cli::command()
    }

    fn command_for_update() -> clap::Command {
        Cli::command_for_update()
    }
}

/// A subcommand and its arguments.
#[derive(Debug, Subcommand)]
#[command(mut_subcommands = current_definition)]
pub enum Command {
    Up(Up),
    DockerPlugin(Up),
    Worker(Up),
    #[command(name = "resolve-endpoint")]
    Resolve(Resolve),
    #[command(name = "follow-container")]
    Container(Container),
    Firewall(Firewall),
    Check(ConfigFile),
    Reload(Running),
    Status(Status),
    Wait(Wait),
    Doctor(Doctor),
    Init(Init),
    AlertmanagerFlags(AlertmanagerFlags),
    Genkey(KeyOutput),
    Pubkey,
    Genpsk(KeyOutput),
}

/// Gives a subcommand its help and all its options, for a caller that embeds [`Command`] in its own
/// parser.
fn current_definition(command: clap::Command) -> clap::Command {
    match Cli::command().find_subcommand(command.get_name()) {
        Some(current) if Command::has_subcommand(command.get_name()) => current.clone(),
        _ => command,
    }
}

impl Command {
    /// Converts the command to its current type. Options that the released type lacks are taken
    /// from `parsed` if that is the same command, and have their defaults otherwise.
    fn into_current(self, parsed: Option<commands::Command>) -> commands::Command {
        macro_rules! update {
            ($variant:ident, |$new:ident| $write:expr) => {{
                let mut arguments = match parsed {
                    Some(commands::Command::$variant(arguments)) => arguments,
                    _ => Default::default(),
                };
                let $new = &mut arguments;
                $write;
                commands::Command::$variant(arguments)
            }};
        }

        match self {
            Self::Up(old) => update!(Up, |new| old.write_to(&mut new.daemon)),
            Self::DockerPlugin(old) => update!(DockerPlugin, |new| old.write_to(&mut new.daemon)),
            Self::Worker(old) => update!(Worker, |new| old.write_to(&mut new.daemon)),
            Self::Resolve(old) => update!(Resolve, |new| old.write_to(new)),
            Self::Container(old) => update!(Container, |new| old.write_to(new)),
            Self::Firewall(old) => update!(Firewall, |new| old.write_to(new)),
            Self::Status(old) => update!(Status, |new| old.write_to(new)),
            Self::Wait(old) => update!(Wait, |new| old.write_to(new)),
            Self::Doctor(old) => update!(Doctor, |new| old.write_to(new)),
            Self::Init(old) => update!(Init, |new| old.write_to(new)),
            Self::AlertmanagerFlags(old) => update!(AlertmanagerFlags, |new| old.write_to(new)),
            Self::Check(old) => update!(Check, |new| new.file = old),
            Self::Reload(old) => update!(Reload, |new| new.running = old),
            Self::Genkey(old) => update!(Genkey, |new| old.write_to(&mut new.output)),
            Self::Genpsk(old) => update!(Genpsk, |new| old.write_to(&mut new.output)),
            Self::Pubkey => update!(Pubkey, |_new| {}),
        }
    }
}

/// Reads a field of the current type. With `by METHOD`, calls that method to derive the value
/// instead.
macro_rules! read {
    ($current:ident.$field:ident) => {
        $current.$field
    };
    ($current:ident.$field:ident by $method:ident) => {
        $current.$method()
    };
}

/// Defines the released form of a command's arguments: a struct with the listed fields of the
/// current type. The struct delegates parsing to the current type.
macro_rules! released {
    ($name:ident of $current:ty { $($field:ident: $type:ty $(= $method:ident)?,)* }) => {
        #[derive(Debug)]
        pub struct $name {
            $(pub $field: $type,)*
        }

        impl $name {
            fn write_to(self, current: &mut $current) {
                $(current.$field = self.$field.into();)*
            }
        }

        impl FromArgMatches for $name {
            fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
                let current = <$current>::from_arg_matches(matches)?;
                Ok(Self { $($field: read!(current.$field $(by $method)?),)* })
            }

            fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
                let mut current = <$current>::default();
                Self { $($field: take(&mut self.$field),)* }.write_to(&mut current);
                let result = current.update_from_arg_matches(matches);
                *self = Self { $($field: read!(current.$field $(by $method)?),)* };
                result
            }
        }

        impl Args for $name {
            fn group_id() -> Option<clap::Id> {
                <$current>::group_id()
            }

            fn augment_args(command: clap::Command) -> clap::Command {
                <$current>::augment_args(command)
            }

            fn augment_args_for_update(command: clap::Command) -> clap::Command {
                <$current>::augment_args_for_update(command)
            }
        }
    };
}

released!(Up of commands::up::DaemonArgs {
    file: ConfigFile,
    log_level: Option<LogLevel>,
});

released!(Resolve of commands::resolve::ResolveArgs {
    name: String,
});

released!(Container of commands::container::ContainerArgs {
    socket: PathBuf,
    netns: String,
});

released!(Firewall of commands::firewall::FirewallArgs {
    remove: bool,
    file: ConfigFile,
});

released!(Status of commands::status::StatusArgs {
    json: bool,
    cluster: bool,
    watch: bool,
    running: Running,
});

released!(Wait of commands::wait::WaitArgs {
    peers: usize,
    cluster: bool,
    timeout: Option<Duration>,
    running: Running,
});

released!(Doctor of commands::doctor::DoctorArgs {
    json: bool,
    at: Vec<String>,
    running: Running,
});

released!(Init of commands::init::InitArgs {
    name: String = name,
    endpoint: Vec<String> = endpoints,
    address: Vec<IpNet>,
    block_only: bool,
    file: ConfigFile,
});

released!(AlertmanagerFlags of commands::alertmanager_flags::AlertmanagerFlagsArgs {
    peer_name: bool,
    one_per_line: bool,
    remove_from: Option<PathBuf>,
    file: ConfigFile,
});

released!(KeyOutput of commands::keys::KeyOutput {
    out: Option<PathBuf>,
});

#[cfg(test)]
mod tests {
    use super::*;

    fn matches(line: &str) -> ArgMatches {
        Cli::command().no_binary_name(true).try_get_matches_from(line.split(' ')).unwrap()
    }

    fn read(line: &str) -> CommandLine {
        CommandLine::from_matches(&matches(line), false).unwrap()
    }

    #[track_caller]
    fn assert_runs_as(line: CommandLine, expected: &str) {
        let expected = Cli::from_arg_matches(&matches(expected)).unwrap();
        assert_eq!(format!("{:?}", line.into_current()), format!("{expected:?}"));
    }

    #[test]
    fn later_options_and_commands_pass_through() {
        for line in [
            "up --sidecar --watch",
            "resolve-endpoint a --key-file b",
            "wait --cluster --label a --alert-resend",
            "init --name a --address 10.99.0.1 --strict b",
            "exec --dry-run -- alertmanager",
            "maintainer-script pre-start a",
        ] {
            assert_runs_as(read(line), line);
        }
    }

    #[test]
    fn caller_can_replace_the_command() {
        for replacement in [
            "up --config a --log-level debug",
            "docker-plugin --config a",
            "worker --log-level warn",
            "resolve-endpoint a",
            "follow-container a b",
            "firewall --remove --config a",
            "check --config a",
            "reload --interface a",
            "status --json --cluster --watch --interface a",
            "wait --peers 2 --cluster --timeout 3 --config a",
            "doctor --json --at 03:12 --config a",
            "init --name a --address 10.99.0.1 --endpoint a:1 --block-only --config a",
            "alertmanager-flags --peer-name --one-per-line --config a",
            "alertmanager-flags --remove-from a",
            "genkey --out a",
            "pubkey",
            "genpsk --out a",
            "--foreground wg0",
        ] {
            let line = CommandLine { arguments: read(replacement).arguments, ..read("check") };
            assert_runs_as(line, replacement);
        }
    }

    #[test]
    fn caller_that_changes_an_option_keeps_the_later_ones() {
        let mut line = read("wait --cluster --label a");
        line.arguments.try_update_from(["hushwire", "wait", "--cluster", "--peers", "2"]).unwrap();
        assert_runs_as(line, "wait --cluster --label a --peers 2");
    }
}
