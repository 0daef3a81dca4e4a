//! The servers of the worker: the control socket, Prometheus and Docker. Each has one listening socket.

use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixListener;

use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot};
use tokio::task::AbortHandle;

use crate::container::driver;
use crate::control::metrics;
use crate::control::uapi::{Call, Listener};
use crate::process::channel::Socket;

pub(super) struct Servers {
    calls: mpsc::Sender<Call>,
    docker: Option<mpsc::Sender<driver::Call>>,
    /// The server of the control socket.
    control: Option<AbortHandle>,
    /// While this is there, the server of Docker accepts connections.
    accepting: Option<oneshot::Sender<()>>,
}

impl Servers {
    /// Returns no server yet. Their clients' requests will go to these channels.
    pub(super) fn new(calls: mpsc::Sender<Call>, docker: mpsc::Sender<driver::Call>) -> Self {
        Self { calls, docker: Some(docker), control: None, accepting: None }
    }

    /// Serves a listening socket, instead of the earlier one for the same purpose.
    ///
    /// # Errors
    /// The runtime cannot wait for the socket.
    pub(super) fn serve(&mut self, purpose: Socket, socket: OwnedFd) -> io::Result<()> {
        match purpose {
            Socket::Control => {
                let listener = Listener::new(UnixListener::from(socket))?;
                let server = tokio::spawn(listener.serve(self.calls.clone()));
                if let Some(earlier) = self.control.replace(server.abort_handle()) {
                    earlier.abort();
                }
            }
            Socket::Metrics => {
                let listener = TcpListener::from_std(socket.into())?;
                tokio::spawn(metrics::serve(listener, self.calls.clone()));
            }
            Socket::Docker => {
                let Some(calls) = self.docker.clone() else { return Ok(()) };
                let server = driver::Server::new(UnixListener::from(socket))?;
                let (accepting, is_ending) = oneshot::channel();
                tokio::spawn(server.serve(calls, is_ending));
                self.accepting = Some(accepting);
            }
            Socket::Tun
            | Socket::Udp4
            | Socket::Udp6
            | Socket::Tcp
            | Socket::Path
            | Socket::Record => {}
        }
        Ok(())
    }

    /// Accepts no more questions of Docker. The channel closes after the last open one.
    pub(super) fn end_docker(&mut self) {
        (self.accepting, self.docker) = (None, None);
    }
}
