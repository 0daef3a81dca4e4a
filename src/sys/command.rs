//! Runs other programs, such as `systemctl` and `docker`.

use std::process::Command;
use std::{fmt, io};

/// Runs a program, and returns its output. The error includes the command and its error message.
pub(crate) fn run(program: &str, arguments: &[&str]) -> io::Result<String> {
    let failed = |why: &dyn fmt::Display| {
        io::Error::other(format!("`{program} {}` failed: {why}", arguments.join(" ")))
    };
    let output = Command::new(program).args(arguments).output().map_err(|error| failed(&error))?;
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        false => Err(failed(&String::from_utf8_lossy(&output.stderr).trim())),
    }
}
