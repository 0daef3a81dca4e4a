//! Spawns the processes that resolve peers' host names, because the worker may not spawn any.
//!
//! Only the worker reads their output. That output is untrusted input from the network, so the
//! parent never reads it.

use std::io;
use std::os::fd::AsFd;

use tokio::time::Instant;
use tracing::warn;

use super::active::Active;
use super::child::Child;
use crate::config::{Host, PeerEndpoint};
use crate::daemon::channel::{HostNameIndex, ToWorker};
use crate::daemon::resolver::{self, Lookup};

/// The maximum number of concurrent lookups. The worker's own limit is lower.
const MAX_PROCESSES: usize = 64;

/// The running resolver processes.
#[derive(Default)]
pub(super) struct Resolvers {
    running: Vec<Running>,
    /// The process ID of the worker that sent the last request.
    worker: u32,
}

struct Running {
    process: Lookup,
    /// When the process is killed.
    deadline: Instant,
}

impl Resolvers {
    /// Starts a lookup of a peer's host name, and passes its output to the worker.
    pub(super) fn resolve(&mut self, active: &Active, worker: &Child, name: HostNameIndex) {
        if std::mem::replace(&mut self.worker, worker.id()) != worker.id() {
            // The worker was replaced. Expire the previous worker's lookups, because nobody will
            // read their results.
            let now = Instant::now();
            for lookup in &mut self.running {
                lookup.deadline = now;
            }
        }

        // Always respond, because the worker is waiting. After an error, the response has no
        // descriptor.
        let output = self.start(active, name);
        if let Err(error) = &output {
            warn!(%error, "cannot resolve the name of a peer");
        }
        let fds: Vec<_> = output.iter().map(AsFd::as_fd).collect();
        worker.send(&ToWorker::Resolving(name), &fds);
    }

    fn start(&mut self, active: &Active, name: HostNameIndex) -> io::Result<io::PipeReader> {
        self.reap();

        let endpoint =
            active.config().peers.get(name.peer).and_then(|peer| peer.endpoints.get(name.endpoint));
        let Some(PeerEndpoint { host: Host::Name(name), .. }) = endpoint else {
            return Err(io::Error::other("its endpoint has no host name"));
        };

        let now = Instant::now();
        // Do not count processes past their deadline: they were killed, but may not have exited
        // yet.
        if self.running.iter().filter(|lookup| lookup.deadline > now).count() >= MAX_PROCESSES {
            return Err(io::Error::other("too many DNS lookups are pending"));
        }

        let (reader, output) = io::pipe()?;
        let process = Lookup::start(active.loaded().key_files(), name, output)?;
        self.running.push(Running { process, deadline: now + resolver::LIMIT });
        Ok(reader)
    }

    pub(super) fn is_idle(&self) -> bool {
        self.running.is_empty()
    }

    /// Kills the processes that have timed out, and reaps those that have exited.
    pub(super) fn reap(&mut self) {
        self.running.retain_mut(|lookup| {
            if lookup.deadline <= Instant::now() {
                lookup.process.kill();
            }
            !lookup.process.has_ended()
        });
    }
}
