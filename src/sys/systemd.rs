//! Detects systemd, and runs `systemctl`.

use std::io;
use std::path::Path;

use super::command::run;

/// Returns true if systemd manages this machine.
pub(crate) fn is_booted() -> bool {
    Path::new("/run/systemd/system").exists()
}

/// Runs `systemctl`, and returns its standard output.
pub(crate) fn systemctl(arguments: &[&str]) -> io::Result<String> {
    run("systemctl", arguments)
}
