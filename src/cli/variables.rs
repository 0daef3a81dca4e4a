//! Reads single environment variables.

use std::ffi::OsString;
use std::io::IsTerminal;

/// Returns true if this stream is a terminal that can show colours, and the user wants them.
pub(super) fn allow_colour(stream: &impl IsTerminal) -> bool {
    stream.is_terminal()
        && variable("NO_COLOR").is_none()
        && text("TERM").as_deref() != Some("dumb")
}

pub(super) fn text(name: &str) -> Option<String> {
    variable(name).map(|value| value.to_string_lossy().into_owned())
}

/// Returns the value of an environment variable. An empty value counts as unset.
#[allow(clippy::disallowed_methods, reason = "this module reads the environment")]
pub(super) fn variable(name: &str) -> Option<OsString> {
    std::env::var_os(name).filter(|value| !value.is_empty())
}
