//! Prepares a child process for a supervisor: its privileges, its session and its lifetime.
#![expect(unsafe_code, reason = "each block says why it is sound")]

use std::io;
use std::os::unix::process::CommandExt;
use std::process::Command;

use rustix::io::Errno;
use rustix::process::{Signal, getpid, getppid, set_parent_process_death_signal, setsid};
use rustix::thread::{CapabilitySet, set_no_new_privs};

use super::impersonate::Ids;
use super::sandbox::{keep_across_exec, keep_only};

/// Makes a command start with `no_new_privs`, with these ids, and with only these capabilities. If
/// `ids` is `None`, the command keeps our ids and gets no capability.
pub(crate) fn drop_privileges_in(
    command: &mut Command,
    ids: Option<Ids>,
    capabilities: CapabilitySet,
) {
    let drop_privileges = move || {
        set_no_new_privs(true)?;
        match &ids {
            Some(ids) if !capabilities.is_empty() => {
                ids.assume()?;
                Ok(keep_across_exec(capabilities)?)
            }
            Some(ids) => {
                keep_only(CapabilitySet::SETUID | CapabilitySet::SETGID)?;
                ids.assume()?;
                Ok(keep_only(CapabilitySet::empty())?)
            }
            None => Ok(keep_only(CapabilitySet::empty())?),
        }
    };
    // SAFETY: between fork and exec, the closure makes system calls and allocates nothing.
    unsafe { command.pre_exec(drop_privileges) };
}

/// Makes a command start in its own session, and get SIGTERM when this process dies.
///
/// Ctrl-C in a terminal then reaches only this process. Call this after [`drop_privileges_in`],
/// because a change of user cancels the request for SIGTERM.
pub(crate) fn supervise(command: &mut Command) {
    let supervisor = getpid();
    let detach = move || -> io::Result<()> {
        setsid()?;
        set_parent_process_death_signal(Some(Signal::TERM))?;
        // Fail if the supervisor has already died since the fork, because SIGTERM would then never
        // arrive.
        if getppid() == Some(supervisor) { Ok(()) } else { Err(Errno::SRCH.into()) }
    };
    // SAFETY: between fork and exec, the closure makes system calls and allocates nothing.
    unsafe { command.pre_exec(detach) };
}

/// Restores the default action of SIGCHLD. While SIGCHLD is ignored, the kernel discards the exit
/// statuses of child processes.
pub(crate) fn keep_exit_statuses() {
    // SAFETY: no handler is installed.
    unsafe { libc::signal(libc::SIGCHLD, libc::SIG_DFL) };
}
