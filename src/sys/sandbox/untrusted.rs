//! Marks the resolver, so that the control socket, which reveals the private key, can refuse it.
//!
//! The resolver runs as the worker's user, and needs Unix sockets for nscd, Avahi and systemd-resolved. The mark is a hard
//! `RLIMIT_LOCKS` of 0: Linux does not enforce that limit, children inherit it, and no process without a capability can
//! raise it again.

use std::io;

use rustix::process::{Resource, Rlimit, setrlimit};

use crate::sys::checked;

/// Marks this process and its descendants.
pub(super) fn mark() -> rustix::io::Result<()> {
    setrlimit(Resource::Locks, Rlimit { current: Some(0), maximum: Some(0) })
}

/// Returns true if the process that connected to a socket is marked, or has handed the connection to another one.
///
/// `pid` is 0 for a process outside of our PID namespace.
pub(crate) fn is_untrusted(pid: i32) -> bool {
    let hard_limit = |pid| -> io::Result<libc::rlim_t> {
        let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
        // SAFETY: the kernel writes one `rlimit`, which lives through the call, and reads none from a null pointer.
        checked(unsafe {
            libc::prlimit(pid, libc::RLIMIT_LOCKS, std::ptr::null(), &raw mut limit)
        })?;
        Ok(limit.rlim_max)
    };
    match hard_limit(pid) {
        // An operator may have set this limit for all processes.
        Ok(limit) => limit == 0 && hard_limit(0).is_ok_and(|own| own != 0),
        // The other error occurs for a process of another user.
        Err(error) => error.raw_os_error() == Some(libc::ESRCH),
    }
}
