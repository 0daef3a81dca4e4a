//! Network namespaces: opens and compares them, finds that of a process, and runs code inside.
//!
//! Do not keep one open: the descriptor would keep the namespace alive after its container has exited.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, PidfdFlags, pidfd_open};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

/// The namespace of the calling thread.
pub const OWN: &str = "/proc/thread-self/ns/net";

/// An open network namespace.
#[derive(Debug)]
pub struct Namespace(File);

impl Namespace {
    /// Opens the namespace that is mounted at a path.
    ///
    /// # Errors
    /// The kernel's error; `EINVAL` if the file is not a namespace.
    pub fn open(path: &Path) -> io::Result<Self> {
        // Non-blocking, because the path may name a pipe.
        let flags = libc::O_NONBLOCK;
        let file = File::options().read(true).custom_flags(flags).open(path)?;
        match rustix::fs::fstatfs(&file)?.f_type == libc::NSFS_MAGIC {
            true => Ok(Self(file)),
            false => Err(io::Error::from_raw_os_error(libc::EINVAL)),
        }
    }

    /// Returns true if both are the same namespace.
    pub fn is(&self, other: &Self) -> bool {
        let id = |this: &Self| this.0.metadata().map(|found| (found.dev(), found.ino()));
        matches!((id(self), id(other)), (Ok(one), Ok(two)) if one == two)
    }

    /// Runs `work` on a temporary thread in the namespace.
    ///
    /// # Errors
    /// `EPERM` without `CAP_SYS_ADMIN`, `EINVAL` if the file is not a network namespace.
    pub fn inside<T: Send>(&self, work: impl FnOnce() -> T + Send) -> io::Result<T> {
        thread::scope(|scope| {
            let thread = thread::Builder::new().name("namespace".into());
            let thread = thread.spawn_scoped(scope, || {
                move_into_link_name_space(self.as_fd(), Some(LinkNameSpaceType::Network))?;
                Ok(work())
            })?;
            thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }
}

impl AsFd for Namespace {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

impl From<OwnedFd> for Namespace {
    fn from(fd: OwnedFd) -> Self {
        Self(fd.into())
    }
}

/// A process. Its PID can be reused, but this value never refers to another process.
#[derive(Clone, Debug)]
pub struct Process {
    number: i32,
    /// Keeps neither the process nor its namespaces alive.
    fd: Arc<OwnedFd>,
}

impl Process {
    /// Finds the process that currently has this PID.
    ///
    /// # Errors
    /// `ESRCH` if there is none, `ENOSYS` before Linux 5.3.
    pub fn find(number: i32) -> io::Result<Self> {
        let pid = Pid::from_raw(number.max(0)).ok_or(io::ErrorKind::InvalidInput)?;
        Ok(Self::new(number, pidfd_open(pid, PidfdFlags::empty())?))
    }

    /// Wraps a pidfd that another process has opened.
    pub fn new(number: i32, fd: OwnedFd) -> Self {
        Self { number, fd: Arc::new(fd) }
    }

    /// Returns the PID.
    pub fn number(&self) -> i32 {
        self.number
    }

    /// Returns true if the process has exited.
    pub fn has_ended(&self) -> bool {
        self.wait(Some(&Timespec::default())).unwrap_or(true)
    }

    /// Waits until the process has exited.
    ///
    /// # Errors
    /// The error of poll(2).
    pub fn wait_for_end(&self) -> io::Result<()> {
        self.wait(None).map(|_| ())
    }

    fn wait(&self, limit: Option<&Timespec>) -> io::Result<bool> {
        let fds = &mut [PollFd::new(&*self.fd, PollFlags::IN)];
        Ok(rustix::io::retry_on_intr(|| poll(fds, limit))? > 0)
    }

    /// Returns the path of its network namespace, as long as it runs.
    pub fn path(&self) -> PathBuf {
        format!("/proc/{}/ns/net", self.number).into()
    }

    /// Opens its network namespace; `None` if it has exited.
    ///
    /// # Errors
    /// `EACCES` without `CAP_SYS_PTRACE`.
    pub fn namespace(&self) -> io::Result<Option<Namespace>> {
        let opened = Namespace::open(&self.path());
        // Its PID cannot be reused while it runs, so check after opening the path.
        if self.has_ended() { Ok(None) } else { opened.map(Some) }
    }
}

impl AsFd for Process {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }
}

impl PartialEq for Process {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.fd, &other.fd)
    }
}

impl Eq for Process {}
