//! Signal handling for a supervisor, which forwards signals to its child and exits as the child
//! does, and for a process that must finish a change before it exits.
//!
//! The signals are blocked instead of handled, so that a signal that arrives just before an exec is
//! not lost.
#![expect(unsafe_code, reason = "each block says why it is sound")]

use std::io;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Command, ExitStatus};
use std::ptr::{null, null_mut};
use std::time::Duration;

use rustix::process::Signal;

use super::checked;

/// Signals that stay pending until [`Blocked::wait`] takes them. New threads and child processes
/// inherit the signal mask.
pub(crate) struct Blocked(libc::sigset_t);

impl Blocked {
    pub(crate) fn new(signals: impl IntoIterator<Item = Signal>) -> io::Result<Self> {
        let set = signal_set(signals);
        mask(libc::SIG_BLOCK, &set).map(|()| Self(set))
    }

    /// Returns the next signal, or `None` after the timeout.
    pub(crate) fn wait(&self, timeout: Duration) -> Option<Signal> {
        // SAFETY: a timespec consists of integers.
        let mut limit: libc::timespec = unsafe { std::mem::zeroed() };
        (limit.tv_sec, limit.tv_nsec) = (timeout.as_secs() as _, timeout.subsec_nanos() as _);
        // SAFETY: the set and the timeout live through the call, and the kernel writes nothing.
        Signal::from_named_raw(unsafe { libc::sigtimedwait(&self.0, null_mut(), &limit) })
    }

    /// Makes a command start with these signals unblocked.
    pub(crate) fn unblock_in<'a>(&self, command: &'a mut Command) -> &'a mut Command {
        let set = self.0;
        // SAFETY: between fork and exec, the closure makes one system call and allocates nothing.
        unsafe { command.pre_exec(move || mask(libc::SIG_UNBLOCK, &set)) }
    }
}

/// Returns true if this process ignores a signal, as under `nohup`.
pub(crate) fn is_ignored(signal: Signal) -> bool {
    // SAFETY: zeros are the default action.
    let mut action: libc::sigaction = unsafe { std::mem::zeroed() };
    // SAFETY: no action is installed, and the kernel writes only to `action`.
    unsafe { libc::sigaction(signal.as_raw(), null(), &mut action) };
    action.sa_sigaction == libc::SIG_IGN
}

/// Makes a command start with SIGHUP ignored, until it installs a handler.
pub(crate) fn ignore_hangup_in(command: &mut Command) {
    let ignore = || {
        // SAFETY: no handler is installed.
        unsafe { libc::signal(libc::SIGHUP, libc::SIG_IGN) };
        Ok(())
    };
    // SAFETY: between fork and exec, the closure makes one system call and allocates nothing.
    unsafe { command.pre_exec(ignore) };
}

/// Exits with the status of another process.
pub(crate) fn exit_like(status: ExitStatus) -> ! {
    match status.signal().and_then(Signal::from_named_raw) {
        Some(signal) => exit_by_signal(signal),
        None => std::process::exit(status.code().unwrap_or(1)),
    }
}

/// Terminates this process by a signal. PID 1 in a container cannot kill itself, so it exits with
/// 128 plus the signal's number, as a shell would report.
pub(crate) fn exit_by_signal(signal: Signal) -> ! {
    let _ = mask(libc::SIG_UNBLOCK, &signal_set([signal]));
    let _ = rustix::process::kill_process(rustix::process::getpid(), signal);
    std::process::exit(128 + signal.as_raw())
}

fn signal_set(signals: impl IntoIterator<Item = Signal>) -> libc::sigset_t {
    // SAFETY: on Linux, zeros are the empty set.
    let mut set = unsafe { std::mem::zeroed() };
    for signal in signals {
        // SAFETY: the set is initialized, and the signal is valid.
        unsafe { libc::sigaddset(&mut set, signal.as_raw()) };
    }
    set
}

fn mask(how: libc::c_int, set: &libc::sigset_t) -> io::Result<()> {
    // SAFETY: the set lives through the call, and the kernel writes nothing.
    checked(unsafe { libc::sigprocmask(how, set, null_mut()) }).map(drop)
}
