//! Marks the resolver process, so that the control socket can refuse its connections. The control
//! socket reveals the private key.
//!
//! File permissions cannot keep the resolver out, because it runs as the worker's user. Nor can it
//! be denied Unix sockets, which it needs for nscd, Avahi and systemd-resolved. The mark is a hard
//! `RLIMIT_LOCKS` of 0: Linux does not enforce that limit, children inherit it, and no process
//! without a capability can raise it again.
#![expect(unsafe_code, reason = "each block says why it is sound")]

use std::io;

use rustix::process::{Resource, Rlimit, setrlimit};

use crate::sys::checked;

/// Marks this process and its descendants.
pub(super) fn mark() -> rustix::io::Result<()> {
    setrlimit(Resource::Locks, Rlimit { current: Some(0), maximum: Some(0) })
}

/// Returns true if the process that connected to a socket is marked as the resolver, or has exited.
/// A process that has exited may have passed its connection to a marked process.
///
/// `pid` is 0 for a process outside of our PID namespace.
pub(crate) fn is_untrusted(pid: i32) -> bool {
    let hard_limit = |pid| -> io::Result<libc::rlim_t> {
        let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
        // SAFETY: the kernel writes one `rlimit`, which lives through the call, and reads none from
        // a null pointer.
        checked(unsafe {
            libc::prlimit(pid, libc::RLIMIT_LOCKS, std::ptr::null(), &raw mut limit)
        })?;
        Ok(limit.rlim_max)
    };
    match hard_limit(pid) {
        // If our own limit is 0 too, the limit is not our mark: an operator has set it for all
        // processes.
        Ok(limit) => limit == 0 && hard_limit(0).is_ok_and(|own| own != 0),
        // `ESRCH` means that the process has exited. `EPERM` means that it belongs to another user,
        // and so is not the resolver.
        Err(error) => error.raw_os_error() == Some(libc::ESRCH),
    }
}
