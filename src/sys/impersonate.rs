//! Runs a child process as another user: either with the ids, mounts and working directory of
//! another process, or just to ask the kernel whether that user may read a file.

use std::ffi::CString;
use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use rustix::fs::{Access, access};
use rustix::io::Errno;
use rustix::process::{Gid, Uid, fchdir};
use rustix::thread::{self, CapabilitySet, CapabilitySets, LinkNameSpaceType};

/// A user, its group and its supplementary groups. Only root can assume them.
#[derive(Clone)]
pub(crate) struct Ids {
    uid: Uid,
    gid: Gid,
    groups: Vec<Gid>,
}

impl Ids {
    pub(crate) fn new(uid: u32, gid: u32, groups: &[u32]) -> Self {
        let groups = groups.iter().copied().map(Gid::from_raw).collect();
        Self { uid: Uid::from_raw(uid), gid: Gid::from_raw(gid), groups }
    }

    /// Returns true if a process with these ids and no capability may not read a file, or search a
    /// directory.
    ///
    /// Returns false if this process cannot assume the ids.
    pub(crate) fn is_denied(&self, path: &Path) -> bool {
        let needed = if path.is_dir() { Access::EXEC_OK } else { Access::READ_OK };
        let Ok(path) = CString::new(path.as_os_str().as_bytes()) else { return false };
        let ids = self.clone();
        let ask = move || {
            ids.assume()?;
            // Drop the capabilities explicitly, because assuming uid 0 would keep them.
            let none = CapabilitySet::empty();
            let sets = CapabilitySets { effective: none, permitted: none, inheritable: none };
            thread::set_capabilities(None, sets)?;
            let is_denied = access(path.as_c_str(), needed) == Err(Errno::ACCESS);
            // SAFETY: `_exit` has no precondition, and runs none of the parent's exit handlers.
            unsafe { libc::_exit(is_denied.into()) }
        };
        // The child exits before the exec, so the program does not matter.
        let mut child = Command::new("/");
        // SAFETY: after the fork, the closure makes system calls and allocates nothing.
        unsafe { child.pre_exec(ask) };
        child.status().is_ok_and(|status| status.code() == Some(1))
    }

    pub(super) fn assume(&self) -> io::Result<()> {
        thread::set_thread_groups(&self.groups)?;
        thread::set_thread_res_gid(self.gid, self.gid, self.gid)?;
        Ok(thread::set_thread_res_uid(self.uid, self.uid, self.uid)?)
    }
}

/// The mount namespace, working directory and ids that a child takes over from another process.
/// Only root can change the namespace and the ids.
pub(crate) struct Surroundings {
    pub(crate) mount_namespace: Option<File>,
    pub(crate) directory: File,
    pub(crate) ids: Option<Ids>,
}

impl Surroundings {
    pub(crate) fn apply_to(self, command: &mut Command) {
        let Self { mount_namespace, directory, ids } = self;
        let enter = move || {
            if let Some(namespace) = &mount_namespace {
                thread::move_into_link_name_space(
                    namespace.as_fd(),
                    Some(LinkNameSpaceType::Mount),
                )?;
            }
            fchdir(&directory)?;
            ids.as_ref().map_or(Ok(()), Ids::assume)
        };
        // SAFETY: between fork and exec, the closure makes system calls and allocates nothing.
        unsafe { command.pre_exec(enter) };
    }
}
