//! Makes a child process run where and as whom another process does.

use std::fs::File;
use std::os::fd::AsFd;
use std::os::unix::process::CommandExt;
use std::process::Command;

use rustix::process::{Gid, Uid, fchdir};
use rustix::thread::{self, LinkNameSpaceType};

/// The state that a child takes over from the other process. Only root can change the namespace and the ids.
pub(crate) struct Surroundings {
    pub(crate) mount_namespace: Option<File>,
    pub(crate) directory: File,
    /// The user, its group and its supplementary groups.
    pub(crate) ids: Option<(u32, u32, Vec<u32>)>,
}

impl Surroundings {
    pub(crate) fn apply_to(self, command: &mut Command) {
        let Self { mount_namespace, directory, ids } = self;
        let ids = ids.map(|(uid, gid, groups)| {
            let groups: Vec<_> = groups.into_iter().map(Gid::from_raw).collect();
            (Uid::from_raw(uid), Gid::from_raw(gid), groups)
        });
        let enter = move || {
            if let Some(namespace) = &mount_namespace {
                thread::move_into_link_name_space(
                    namespace.as_fd(),
                    Some(LinkNameSpaceType::Mount),
                )?;
            }
            fchdir(&directory)?;
            if let Some((uid, gid, groups)) = &ids {
                thread::set_thread_groups(groups)?;
                thread::set_thread_res_gid(*gid, *gid, *gid)?;
                thread::set_thread_res_uid(*uid, *uid, *uid)?;
            }
            Ok(())
        };
        // SAFETY: between fork and exec, the closure makes system calls and allocates nothing.
        unsafe { command.pre_exec(enter) };
    }
}
