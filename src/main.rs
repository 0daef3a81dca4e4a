//! Parses the command line, runs the command and turns its result into an exit code.
//!
//! Only this file reads environment variables and starts the log. An error is one message on standard error,
//! never a backtrace. A closed standard output (`hushwire status | head`) is not an error.

#[path = "sys/journal.rs"]
mod journal;

use std::ffi::OsString;
use std::io::{self, IsTerminal, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::ValueEnum;
use hushwire::cli::commands::{self, DeviceEnvironment, Environment, Failure};
use hushwire::cli::{Command, CommandLine, LogLevel};
use hushwire::doctor::Pod;
use hushwire::process::ServiceEnvironment;
use hushwire::sys::log;
use tracing::{Level, Metadata};
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

fn main() -> ExitCode {
    let environment = environment();
    let is_in_journal = journal::is_standard_error();
    let line = match CommandLine::read(environment.device.is_given()) {
        Ok(line) => line,
        Err(error) if error.use_stderr() => {
            let _ = error.print();
            return ExitCode::from(2);
        }
        // clap returns the texts of --help and --version as errors, too.
        Err(help) => {
            let printed = help.print().and_then(|()| io::stdout().flush());
            return exit_code(printed.map_err(Failure::from), commands::remark);
        }
    };
    let arguments = &line.arguments;
    let level = match &arguments.command {
        Some(Command::Up(up) | Command::DockerPlugin(up) | Command::Worker(up)) => {
            Some(up.log_level)
        }
        // A bare device in the background has a log only if $LOG_LEVEL asks for it.
        None if arguments.foreground
            || environment.device.foreground
            || environment.device.keep_output =>
        {
            Some(None)
        }
        _ => None,
    };
    if let Some(level) = level {
        start_log(level);
    }
    let pod = variable("KUBERNETES_SERVICE_HOST").map(|_| Pod { namespace: text("POD_NAMESPACE") });
    let mut out = io::stdout();
    let result = commands::run_line(line, &environment, pod.as_ref(), &mut out)
        .and_then(|()| Ok(out.flush()?));
    match level {
        // The process must exit even if nobody reads standard error.
        Some(_) => {
            let code = exit_code(result, |message| {
                let _ = LogWriter(Level::ERROR).write_all(format!("{message}\n").as_bytes());
            });
            log::finish();
            code
        }
        None if is_in_journal => exit_code(result, |message| {
            let lines = format!("{message}\n");
            let _ = io::stderr().write_all(journal::with_priority(Level::ERROR, &lines).as_bytes());
        }),
        None => exit_code(result, commands::remark),
    }
}

/// Prints the error, if there is one, and returns the exit code.
fn exit_code(result: Result<(), Failure>, print: impl FnOnce(String)) -> ExitCode {
    let (message, code) = match result {
        Ok(()) | Err(Failure::OutputClosed) => return ExitCode::SUCCESS,
        Err(Failure::Failed(message)) => (message, 1),
        Err(Failure::Configuration(message)) => (message, 2),
        Err(Failure::Worker(message, code)) => (message, code),
    };
    // No "hushwire: " in front: configuration errors begin with the path, like compiler errors.
    print(message);
    ExitCode::from(code)
}

fn environment() -> Environment {
    Environment {
        config: hushwire::config::Environment {
            credentials_directory: variable("CREDENTIALS_DIRECTORY")
                .map(Into::into)
                .or_else(key_copies),
            service: None,
        },
        device: DeviceEnvironment {
            tun: text("WG_TUN_FD"),
            control: text("WG_UAPI_FD"),
            foreground: text("WG_PROCESS_FOREGROUND").as_deref() == Some("1"),
            by_wg_quick: variable("WG_QUICK_USERSPACE_IMPLEMENTATION").is_some(),
            keep_output: text("LOG_LEVEL").is_some_and(|level| level != "silent"),
        },
        service: ServiceEnvironment {
            notify_socket: variable("NOTIFY_SOCKET"),
            watchdog_usec: text("WATCHDOG_USEC"),
            watchdog_pid: text("WATCHDOG_PID"),
            listen_fds: text("LISTEN_FDS"),
            listen_pid: text("LISTEN_PID"),
            listen_fdnames: text("LISTEN_FDNAMES"),
        },
        state_directory: variable("STATE_DIRECTORY").map(Into::into),
    }
}

/// Returns the directory that replaces `$CREDENTIALS_DIRECTORY` before systemd 247, if the unit has created it.
fn key_copies() -> Option<PathBuf> {
    variable("HUSHWIRE_KEY_COPIES").map(PathBuf::from).filter(|copies| copies.exists())
}

fn text(name: &str) -> Option<String> {
    variable(name).map(|value| value.to_string_lossy().into_owned())
}

/// Returns the value of an environment variable. An empty value counts as unset.
#[allow(clippy::disallowed_methods, reason = "only this function reads the environment")]
fn variable(name: &str) -> Option<OsString> {
    std::env::var_os(name).filter(|value| !value.is_empty())
}

/// Starts the log on standard error, at the level of the argument, else of `$LOG_LEVEL`, else `info`.
fn start_log(argument: Option<LogLevel>) {
    let given = text("LOG_LEVEL");
    let known = given.as_deref().and_then(|value| LogLevel::from_str(value, true).ok());
    let level = match argument.or(known).unwrap_or(LogLevel::Info) {
        LogLevel::Silent => LevelFilter::OFF,
        LogLevel::Error => LevelFilter::ERROR,
        LogLevel::Warn => LevelFilter::WARN,
        LogLevel::Info => LevelFilter::INFO,
        LogLevel::Debug => LevelFilter::DEBUG,
        LogLevel::Trace => LevelFilter::TRACE,
    };
    log::start();
    let lines = tracing_subscriber::fmt::layer()
        .compact()
        .with_target(false)
        .with_writer(LogWriter(Level::INFO))
        .with_ansi(io::stderr().is_terminal() && variable("NO_COLOR").is_none());
    // boringtun logs a line for each packet. hushwire logs the same events once per peer.
    let filter = Targets::new().with_default(level).with_target("boringtun", LevelFilter::OFF);
    // The journal adds the time to each line.
    if variable("JOURNAL_STREAM").is_some() {
        tracing_subscriber::registry().with(lines.without_time()).with(filter).init();
    } else {
        tracing_subscriber::registry().with(lines).with(filter).init();
    }
    if argument.is_none()
        && known.is_none()
        && let Some(given) = given
    {
        // Other programs have other levels, and a platform may set one variable for all of them.
        tracing::warn!(
            given,
            allowed = "silent, error, warn, info, debug, trace",
            "unknown level in LOG_LEVEL; the level is info"
        );
    }
}

/// Writes complete lines of one level to the log.
struct LogWriter(Level);

impl Write for LogWriter {
    fn write(&mut self, lines: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(lines);
        log::Writer.write_all(journal::with_priority(self.0, &text).as_bytes())?;
        Ok(lines.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl MakeWriter<'_> for LogWriter {
    type Writer = Self;

    fn make_writer(&self) -> Self {
        Self(self.0)
    }

    fn make_writer_for(&self, event: &Metadata<'_>) -> Self {
        Self(*event.level())
    }
}
