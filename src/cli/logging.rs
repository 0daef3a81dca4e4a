//! Sets up the log of a daemon: its level, its format, and its priorities in the journal.

use std::io::{self, IsTerminal, Write};

use clap::ValueEnum;
use tracing::{Level, Metadata};
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

use super::LogLevel;
use super::variables::{text, variable};
use crate::sys::{journal, log};

/// Starts the log on standard error, with the level from `argument`, else from `$LOG_LEVEL`, else
/// `info`.
pub(super) fn start(argument: Option<LogLevel>) {
    let given = text("LOG_LEVEL");
    let environment_level = given.as_deref().and_then(|value| LogLevel::from_str(value, true).ok());
    let level = match argument.or(environment_level).unwrap_or(LogLevel::Info) {
        LogLevel::Silent => LevelFilter::OFF,
        LogLevel::Error => LevelFilter::ERROR,
        LogLevel::Warn => LevelFilter::WARN,
        LogLevel::Info => LevelFilter::INFO,
        LogLevel::Debug => LevelFilter::DEBUG,
        LogLevel::Trace => LevelFilter::TRACE,
    };
    log::start();
    let layer = tracing_subscriber::fmt::layer()
        .compact()
        .with_target(false)
        .with_writer(LogWriter(Level::INFO))
        .with_ansi(io::stderr().is_terminal() && variable("NO_COLOR").is_none());
    // boringtun logs a line for each packet. hushwire logs the same events once per peer.
    let filter = Targets::new().with_default(level).with_target("boringtun", LevelFilter::OFF);
    // The journal adds the time to each line.
    if variable("JOURNAL_STREAM").is_some() {
        tracing_subscriber::registry().with(layer.without_time()).with(filter).init();
    } else {
        tracing_subscriber::registry().with(layer).with(filter).init();
    }
    if argument.is_none()
        && environment_level.is_none()
        && let Some(given) = given
    {
        // Only warn: a platform may set `LOG_LEVEL` for all its programs, and those may have other
        // level names.
        tracing::warn!(
            given,
            allowed = "silent, error, warn, info, debug, trace",
            "unknown level in LOG_LEVEL; the level is info"
        );
    }
}

/// Logs the error with which the process exits, whatever the log level is. This does not block if
/// nobody reads standard error.
pub(super) fn fatal(message: String) {
    let _ = LogWriter(Level::ERROR).write_all(format!("{message}\n").as_bytes());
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
