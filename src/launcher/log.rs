//! The messages of the launcher and of `hushwire run`, which go to the standard error that
//! Alertmanager inherits.

use std::io::{self, Write};

use tracing::Level;

use crate::sys::journal;

/// Writes one line to Alertmanager's log.
pub(super) fn log(line: &str) {
    write(Level::INFO, line);
}

/// Writes one line to Alertmanager's log, with the journal's warning priority.
pub(crate) fn warn(line: &str) {
    write(Level::WARN, line);
}

/// Writes a line to standard error. Errors are ignored, because a closed log must not keep
/// Alertmanager from starting.
fn write(level: Level, line: &str) {
    let line = format!("hushwire: {}\n", line.replace(char::is_control, " "));
    let _ = io::stderr().write_all(journal::with_priority(level, &line).as_bytes());
}
