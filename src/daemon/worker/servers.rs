//! The worker's servers for the control socket and Prometheus, and the requests that wait for a
//! response from the parent.

use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixListener;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot};
use tokio::task::AbortHandle;
use tokio::time::timeout;

use crate::control::metrics;
use crate::control::uapi::{Call, Listener, ReloadOutcome, Reply};
use crate::daemon::channel::{FromWorker, Link, Socket};

/// Maximum number of queued requests.
const MAX_QUEUED: usize = 16;
/// The timeout for sending the outcome of a reload to a client.
const REPLY_TIMEOUT: Duration = Duration::from_millis(300);

pub(super) struct Servers {
    parent: Arc<Link>,
    control_sender: mpsc::Sender<Call>,
    control_requests: mpsc::Receiver<Call>,
    control_server: Option<AbortHandle>,
    /// False once another worker takes over.
    is_serving: bool,
    /// The client whose status waits for the firewall's counters. Only the parent can read them.
    status_client: Option<oneshot::Sender<Reply>>,
    reload_clients: Vec<ReloadClient>,
}

/// A client that waits for the outcome of a reload.
struct ReloadClient {
    reply: oneshot::Sender<Reply>,
    /// Completes when the reply has been written to the client's socket.
    reply_sent: oneshot::Receiver<()>,
}

impl Servers {
    pub(super) fn new(parent: Arc<Link>) -> Self {
        let (control_sender, control_requests) = mpsc::channel(MAX_QUEUED);
        Self {
            parent,
            control_sender,
            control_requests,
            control_server: None,
            is_serving: true,
            status_client: None,
            reload_clients: Vec::new(),
        }
    }

    /// Serves a listening socket, replacing the earlier one for the same purpose.
    pub(super) fn serve(&mut self, purpose: Socket, socket: OwnedFd) -> io::Result<()> {
        match purpose {
            Socket::Control => {
                let listener = Listener::new(UnixListener::from(socket))?;
                let server = tokio::spawn(listener.serve(self.control_sender.clone()));
                if let Some(earlier) = self.control_server.replace(server.abort_handle()) {
                    earlier.abort();
                }
            }
            Socket::Metrics => {
                let listener = TcpListener::from_std(socket.into())?;
                tokio::spawn(metrics::serve(listener, self.control_sender.clone()));
            }
            Socket::Tun
            | Socket::Udp4
            | Socket::Udp6
            | Socket::Tcp
            | Socket::Path
            | Socket::OutageLog
            | Socket::Watchdog => {}
        }
        Ok(())
    }

    /// Waits for the next request. After [`Self::shut_down`], returns `None`. Cancel safe.
    pub(super) async fn next(&mut self) -> Option<Call> {
        match (&self.status_client, self.is_serving) {
            (Some(_), _) => std::future::pending().await,
            (None, true) => self.control_requests.recv().await,
            (None, false) => None,
        }
    }

    /// Stops accepting requests, so that new requests go to the next worker.
    pub(super) fn shut_down(&mut self) {
        self.is_serving = false;
    }

    /// Asks the parent for the counters that a client's status needs.
    pub(super) fn begin_status(&mut self, client: oneshot::Sender<Reply>) {
        match self.parent.send(&FromWorker::Count, &[]) {
            // The socket is full, because the parent is not reading. Drop the request, which sends
            // its client an error.
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            // If the parent has exited, the request stays open until this process exits too. Then
            // the client retries.
            _ => self.status_client = Some(client),
        }
    }

    /// Returns the client that waits for the status.
    pub(super) fn take_status_client(&mut self) -> Option<oneshot::Sender<Reply>> {
        self.status_client.take()
    }

    /// Asks the parent to reload.
    pub(super) fn begin_reload(
        &mut self,
        client: oneshot::Sender<Reply>,
        reply_sent: oneshot::Receiver<()>,
    ) {
        self.reload_clients.push(ReloadClient { reply: client, reply_sent });
        self.parent.notify(&FromWorker::Reload);
    }

    /// Sends the outcome of a reload to the clients that have requested it.
    pub(super) async fn finish_reloads(&mut self, outcome: &ReloadOutcome) {
        let mut in_flight = Vec::new();
        for ReloadClient { reply, reply_sent } in self.reload_clients.drain(..) {
            if reply.send(Reply::Reload(outcome.clone())).is_ok() {
                in_flight.push(reply_sent);
            }
        }

        // Wait until the replies are written, because the worker may exit next. The timeout keeps a
        // client that does not read from delaying the exit.
        let all_sent = async {
            for reply_sent in in_flight {
                let _ = reply_sent.await;
            }
        };
        let _ = timeout(REPLY_TIMEOUT, all_sent).await;
    }
}
