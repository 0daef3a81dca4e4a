//! The launcher's messages, which go to the standard error that Alertmanager inherits.

use std::io::{self, Write};

/// Writes one line to Alertmanager's log. A closed log must not prevent the start.
pub(super) fn log(line: &str) {
    let line = line.replace(char::is_control, " ");
    let _ = io::stderr().write_all(format!("hushwire: {line}\n").as_bytes());
}
