//! Runs other programs, such as `systemctl` and `docker`.

use std::process::{Command, Output, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{fmt, io};

use rustix::process::{Pid, Signal, kill_process};

use super::parallel;

static LIMIT: Mutex<Limit> = Mutex::new(Limit { timeout: None, hung_programs: Vec::new() });

struct Limit {
    timeout: Option<Duration>,
    /// The programs that have timed out. They are not run again, so each can delay us only once.
    hung_programs: Vec<String>,
}

/// While this exists, every program that this process runs has a deadline.
///
/// The limit is meant for hushwire's read-only commands. It is global because those commands run
/// programs from many modules. It is opt-in because other commands use the same modules, and would
/// rather wait than fail.
pub(crate) struct TimeLimit(());

impl TimeLimit {
    pub(crate) fn start(timeout: Duration) -> Self {
        limit().timeout = Some(timeout);
        Self(())
    }
}

impl Drop for TimeLimit {
    fn drop(&mut self) {
        *limit() = Limit { timeout: None, hung_programs: Vec::new() };
    }
}

/// Returns the programs that have exceeded the current [`TimeLimit`].
pub(crate) fn hung_programs() -> Vec<String> {
    limit().hung_programs.clone()
}

/// Runs a program, and returns its output. The error includes the command and its error message.
pub(crate) fn run(program: &str, arguments: &[&str]) -> io::Result<String> {
    let failed = |why: &dyn fmt::Display| {
        io::Error::other(format!("`{program} {}` failed: {why}", arguments.join(" ")))
    };
    let output = output(program, arguments).map_err(|error| failed(&error))?;
    match output.status.success() {
        true => Ok(String::from_utf8_lossy_owned(output.stdout)),
        false => Err(failed(&String::from_utf8_lossy(&output.stderr).trim())),
    }
}

/// Runs a program, and returns its exit status and both streams.
pub(crate) fn output(program: &str, arguments: &[&str]) -> io::Result<Output> {
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::null());
    let Some(timeout) = limit().timeout else { return command.output() };

    let name = match (program, arguments) {
        ("timeout", [_, wrapped, ..]) => wrapped,
        _ => program,
    };
    if limit().hung_programs.iter().any(|hung| hung == name) {
        return Err(io::ErrorKind::TimedOut.into());
    }

    let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let pid = Pid::from_child(&child);
    parallel::within(timeout, || child.wait_with_output()).unwrap_or_else(|| {
        // Ignore the error: the program may have exited just now.
        let _ = kill_process(pid, Signal::TERM);
        let hung_programs = &mut limit().hung_programs;
        if hung_programs.iter().all(|hung| hung != name) {
            hung_programs.push(name.to_owned());
        }
        Err(io::ErrorKind::TimedOut.into())
    })
}

fn limit() -> MutexGuard<'static, Limit> {
    LIMIT.lock().unwrap_or_else(PoisonError::into_inner)
}
