//! The file of the outage log, beside the last good configuration.
//!
//! The worker writes the log, but its sandbox cannot open files, so the parent opens it. The parent
//! only records when hushwire stops or replaces the worker, and never reads the log.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use rustix::fs::{MemfdFlags, memfd_create};
use tracing::info;

use super::last_known_good::LastKnownGood;
use crate::health::outages::log_file::{Heartbeat, RunState};
use crate::process::clock::unix_time;

/// The outage log of one configuration file.
pub(crate) struct OutageFile {
    path: PathBuf,
    /// `None` before the first worker.
    file: Option<File>,
}

impl OutageFile {
    pub(crate) fn beside(last_known_good: &LastKnownGood) -> Self {
        Self { path: last_known_good.path().with_extension("record"), file: None }
    }

    /// Returns the log file for the next worker. If it cannot be created, as in a container without
    /// a volume, this returns a memory file, which lasts as long as this process.
    pub(crate) fn open(&mut self) -> Option<&File> {
        let is_first = self.file.is_none();
        match open(&self.path) {
            Ok(file) => self.file = Some(file),
            Err(error) if is_first => {
                let path = self.path.display();
                info!(%error, "cannot keep the outage log in {path}: a restart will clear it");
                // If the memory file fails too, the tunnel runs without an outage log.
                self.file = memfd_create("record", MemfdFlags::CLOEXEC).ok().map(File::from);
            }
            // The previous worker's file stays in use.
            Err(_) => {}
        }

        if !is_first {
            self.write(RunState::Replaced);
        }
        self.file.as_ref()
    }

    /// Records that hushwire stops. The worker must have exited, or its next heartbeat overwrites
    /// this.
    pub(crate) fn end(&self) {
        self.write(RunState::Stopped);
    }

    fn write(&self, state: RunState) {
        if let Some(file) = &self.file {
            // If this fails, the worker's last heartbeat applies.
            let _ = Heartbeat { state, at: unix_time() as u64 }.write(file);
        }
    }
}

fn open(path: &Path) -> io::Result<File> {
    if let Some(directory) = path.parent() {
        fs::create_dir_all(directory)?;
    }

    let flags = libc::O_NONBLOCK | libc::O_NOFOLLOW;
    let mut options = File::options();
    options.read(true).write(true).create(true).truncate(false).mode(0o644).custom_flags(flags);
    let file = options.open(path)?;

    let is_file = file.metadata()?.is_file();
    if is_file { Ok(file) } else { Err(io::Error::other("it is not a regular file")) }
}
