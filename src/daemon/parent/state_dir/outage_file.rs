//! The file of the outage log, beside the last good configuration.
//!
//! The worker writes the log, but its sandbox cannot open files, so the parent opens it. The parent
//! only writes heartbeats, and never reads the log.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::thread;

use rustix::fs::{MemfdFlags, memfd_create};
use tokio::sync::oneshot;
use tracing::info;

use super::last_known_good::LastKnownGood;
use crate::daemon::clock::unix_time;
use crate::health::outages::log_file::{Heartbeat, RunState};

/// The outage log of one configuration file.
pub(crate) struct OutageFile {
    path: PathBuf,
    /// `None` until the file is opened for the first worker.
    file: Option<File>,
    /// A channel that closes when the write of [`Self::start_sync`] has finished.
    sync: Option<oneshot::Receiver<()>>,
}

impl OutageFile {
    pub(crate) fn beside(last_known_good: &LastKnownGood) -> Self {
        Self { path: last_known_good.path().with_extension("record"), file: None, sync: None }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Writes and syncs a heartbeat in a background thread, unless a sync is already in progress.
    /// Returns false if there is nothing to wait for.
    ///
    /// This finds out whether the disk responds, without blocking the caller.
    pub(crate) fn start_sync(&mut self) -> bool {
        if self.sync.is_none()
            && let Some(Ok(file)) = self.file.as_ref().map(File::try_clone)
        {
            let (sender, receiver) = oneshot::channel();
            let thread = thread::Builder::new().spawn(move || {
                // Ignore errors: even a failed write shows that the disk is not stalled.
                let _ = heartbeat(RunState::Running).write(&file).and_then(|()| file.sync_data());
                drop(sender);
            });
            self.sync = thread.is_ok().then_some(receiver);
        }
        self.sync.is_some()
    }

    /// Waits until the disk has responded to [`Self::start_sync`]. Never completes if no sync is in
    /// progress.
    pub(crate) async fn synced(&mut self) {
        let Some(sync) = &mut self.sync else { return std::future::pending().await };
        let _closed = sync.await;
        self.sync = None;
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

    /// Records that hushwire stops. Call this after the worker has exited, or the worker's next
    /// heartbeat overwrites the record.
    pub(crate) fn end(&self) {
        self.write(RunState::Stopped);
    }

    fn write(&self, state: RunState) {
        if let Some(file) = &self.file {
            // Ignore errors: the log then keeps the worker's last heartbeat.
            let _ = heartbeat(state).write(file);
        }
    }
}

fn heartbeat(state: RunState) -> Heartbeat {
    Heartbeat { state, at: unix_time() as u64 }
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
