//! Locates the files of a running Alertmanager, which may have its own mounts and user.

use std::fs;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags, open};

use super::discover::Process;
use crate::alertmanager::command;

/// The default paths of Debian's build, which differ from upstream's.
const DEBIAN_STORAGE: &str = "/var/lib/prometheus/alertmanager/";
const DEBIAN_CONFIGURATION: &str = "/etc/prometheus/alertmanager.yml";

/// The file system as one Alertmanager sees it.
#[derive(Clone)]
pub(crate) struct MemberFiles {
    pub(crate) member: Process,
    /// The `hushwire run` process that has started the member, if any.
    pub(crate) supervisor: Option<Process>,
    pub(super) binary: PathBuf,
}

impl MemberFiles {
    pub(crate) fn of(member: Process) -> Self {
        Self { member, supervisor: None, binary: member.path("exe") }
    }

    /// Returns the `--storage.path`, as the member sees it.
    pub(crate) fn storage(&self) -> Option<PathBuf> {
        self.path_of("--storage.path", "data/", DEBIAN_STORAGE)
    }

    /// Returns the `--config.file`, as the member sees it.
    pub(crate) fn configuration(&self) -> Option<PathBuf> {
        self.path_of("--config.file", "alertmanager.yml", DEBIAN_CONFIGURATION)
    }

    /// Returns true if a path is a bind mount whose source has been deleted or replaced.
    pub(crate) fn is_deleted_mount(&self, path: &Path) -> bool {
        self.mount_source(path).is_some_and(|source| source.ends_with("//deleted"))
    }

    /// Opens one of the member's paths, without access to the contents.
    pub(crate) fn open(&self, path: &Path) -> Option<OwnedFd> {
        // Root in a container is not allowed to follow the `/proc` links of another user's process.
        // So fall back to the supervisor's links: Alertmanager has inherited the supervisor's root
        // and working directory.
        [self.member].into_iter().chain(self.supervisor).find_map(|process| {
            open(process.locate(path), OFlags::PATH | OFlags::CLOEXEC, Mode::empty()).ok()
        })
    }

    /// Returns the root of the mount that contains a path: field 4 in proc_pid_mountinfo(5).
    fn mount_source(&self, path: &Path) -> Option<String> {
        let file = self.open(path)?;
        let details = fs::read_to_string(format!("/proc/self/fdinfo/{}", file.as_raw_fd())).ok()?;
        let id = details.lines().find_map(|line| line.strip_prefix("mnt_id:"))?.trim();

        // The crate procfs would fail if any mount point is not UTF-8.
        let mounts = fs::read(self.member.path("mountinfo")).ok()?;
        let mounts = String::from_utf8_lossy(&mounts);
        let mount = mounts.lines().find(|line| line.split(' ').next() == Some(id))?;
        mount.split(' ').nth(3).map(String::from)
    }

    /// Returns a flag's value or default; `None` if we do not find the flag, but an `@file` that we
    /// may be unable to read could set it.
    fn path_of(&self, flag: &str, default: &str, debian_default: &str) -> Option<PathBuf> {
        if let Some(value) = self.member.flags().value(flag) {
            return Some(value.into());
        }
        if self.member.command().iter().any(|word| word.as_bytes().starts_with(b"@")) {
            return None;
        }
        let is_debians = command::contains(&self.binary, DEBIAN_STORAGE);
        Some(if is_debians { debian_default } else { default }.into())
    }
}
