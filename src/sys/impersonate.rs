//! Runs a child process as another user: either with the ids, mounts and working directory of
//! another process, or just to ask the kernel whether that user may access a file.
#![expect(unsafe_code, reason = "each block says why it is sound")]

use std::ffi::CString;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};

use rustix::fs::{Access, AtFlags, CWD, accessat};
use rustix::io::Errno;
use rustix::process::{Gid, Uid, chroot, fchdir};
use rustix::thread::{self, CapabilitySet, LinkNameSpaceType};

use super::sandbox::keep_across_exec;

/// Timeout in seconds for the child of [`Ids::access`], which a dead file server would otherwise
/// block forever.
const ACCESS_TIMEOUT: u32 = 6;

/// A user, its group and its supplementary groups. Only root can switch to these ids.
#[derive(Clone)]
pub(crate) struct Ids {
    uid: Uid,
    gid: Gid,
    /// `None` leaves the supplementary groups unchanged.
    groups: Option<Vec<Gid>>,
}

impl Ids {
    pub(crate) fn new(uid: u32, gid: u32, groups: &[u32]) -> Self {
        let groups = Some(groups.iter().copied().map(Gid::from_raw).collect());
        Self { groups, ..Self::with_current_groups(uid, gid) }
    }

    pub(crate) fn with_current_groups(uid: u32, gid: u32) -> Self {
        Self { uid: Uid::from_raw(uid), gid: Gid::from_raw(gid), groups: None }
    }

    /// Returns true if a process with these ids and no capability is denied access to `path`. A
    /// file must be readable, and a directory searchable.
    ///
    /// Returns false if this process cannot assume the ids.
    pub(crate) fn is_denied(&self, path: &Path) -> bool {
        let needed = if path.is_dir() { Access::EXEC_OK } else { Access::READ_OK };
        self.access(CapabilitySet::empty(), None, CWD, path, needed) == Some(Err(Errno::ACCESS))
    }

    /// Returns the result of accessat(2) for a process with these ids and capabilities; `None` if
    /// this process cannot switch to them, or the file system does not respond. Absolute paths and
    /// links resolve from `root`, which requires `CAP_SYS_CHROOT`.
    pub(crate) fn access(
        &self,
        capabilities: CapabilitySet,
        root: Option<BorrowedFd<'_>>,
        directory: BorrowedFd<'_>,
        path: &Path,
        needed: Access,
    ) -> Option<Result<(), Errno>> {
        let path = CString::new(path.as_os_str().as_bytes()).ok()?;
        let ids = self.clone();
        let directory = directory.as_raw_fd();
        let root = root.map(|root| root.try_clone_to_owned()).transpose().ok()?;
        let check_access = move || {
            // SAFETY: `alarm` has no precondition.
            unsafe { libc::alarm(ACCESS_TIMEOUT) };
            if let Some(root) = &root {
                fchdir(root)?;
                chroot(c".")?;
            }
            ids.assume()?;
            // Set the capabilities explicitly, because assuming uid 0 would keep all of ours.
            keep_across_exec(capabilities)?;
            // SAFETY: the caller keeps the descriptor open until the child has exited.
            let directory = unsafe { BorrowedFd::borrow_raw(directory) };
            let result = accessat(directory, path.as_c_str(), needed, AtFlags::empty());
            // SAFETY: `_exit` has no precondition, and runs none of the parent's exit handlers.
            unsafe { libc::_exit(result.err().map_or(0, Errno::raw_os_error)) }
        };
        // The child exits before the exec, so the program does not matter.
        let mut child = Command::new("/");
        // Do not pass on our standard streams: a child that hangs on a dead file server would keep
        // our caller's pipes open.
        child.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        // SAFETY: after the fork, the closure makes system calls and allocates nothing.
        unsafe { child.pre_exec(check_access) };
        Some(match child.status().ok()?.code()? {
            0 => Ok(()),
            errno => Err(Errno::from_raw_os_error(errno)),
        })
    }

    pub(super) fn assume(&self) -> io::Result<()> {
        if let Some(groups) = &self.groups {
            thread::set_thread_groups(groups)?;
        }
        thread::set_thread_res_gid(self.gid, self.gid, self.gid)?;
        Ok(thread::set_thread_res_uid(self.uid, self.uid, self.uid)?)
    }
}

/// The mount namespace, working directory and ids that a child takes over from another process.
/// Only root can change the namespace and the ids.
pub(crate) struct ProcessContext {
    pub(crate) mount_namespace: Option<File>,
    pub(crate) directory: File,
    pub(crate) ids: Option<Ids>,
}

impl ProcessContext {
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
