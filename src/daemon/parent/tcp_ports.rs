//! The listening ports of the TCP fallback.
//!
//! Such a port can be in use by another program. The UDP tunnel does not depend on that port, so
//! hushwire continues, and retries binding it.

use std::io;
use std::net::TcpListener;
use std::os::fd::{AsFd, BorrowedFd};
use std::rc::Rc;

use tracing::info;

use super::child::Child;
use crate::config::Interface;
use crate::daemon::channel::{Socket, ToWorker};
use crate::health::warning::{Kind, Warning};
use crate::sys::tcp;

/// The ports of one configuration.
#[derive(Clone, Default)]
pub(super) struct TcpPorts {
    open: Vec<(u16, Rc<TcpListener>)>,
    /// Ports that could not be opened, each with the reason.
    failed_ports: Vec<(u16, String)>,
}

impl TcpPorts {
    /// Opens the TCP ports of a configuration. Listeners in `current` are reused if their port is
    /// still configured.
    pub(super) fn open(interface: &Interface, current: Option<&Self>) -> Self {
        let mut ports = Self::default();
        for &port in &interface.tcp_ports {
            let mut existing = current.into_iter().flat_map(|current| &current.open);
            match existing.find(|(open, _)| *open == port) {
                Some(existing) => ports.open.push(existing.clone()),
                None => match tcp::listen(port, interface.fwmark) {
                    Ok(listener) => ports.open.push((port, Rc::new(listener))),
                    Err(error) => ports.failed_ports.push((port, without_tcp(&error))),
                },
            }
        }
        ports
    }

    /// Retries the ports that could not be opened, and sends their sockets to the worker.
    pub(super) fn retry_failed(&mut self, fwmark: u32, worker: Option<&Child>) {
        for (port, problem) in std::mem::take(&mut self.failed_ports) {
            let Ok(listener) = tcp::listen(port, fwmark) else {
                // The status keeps showing the first reason.
                self.failed_ports.push((port, problem));
                continue;
            };

            info!(port, "the TCP port is free: using it");
            if let Some(worker) = worker {
                worker.send(&ToWorker::Listen(Socket::Tcp), &[listener.as_fd()]);
            }
            self.open.push((port, Rc::new(listener)));
        }
    }

    /// Changes the firewall mark of the connections that peers will open.
    pub(super) fn change_fwmark(&self, fwmark: u32) -> io::Result<()> {
        for (_, listener) in &self.open {
            tcp::change_fwmark(listener, fwmark)?;
        }
        Ok(())
    }

    /// Returns the reasons why ports are not open.
    pub(super) fn problems(&self) -> impl Iterator<Item = Warning> {
        self.failed_ports.iter().map(|(port, problem)| Warning::new(Kind::TcpPort(*port), problem))
    }

    /// Returns the descriptors for a worker.
    pub(super) fn all(&self) -> impl Iterator<Item = (Socket, BorrowedFd<'_>)> {
        self.open.iter().map(|(_, listener)| (Socket::Tcp, listener.as_fd()))
    }
}

/// Describes the problem of a TCP port that cannot be bound.
pub(crate) fn without_tcp(error: &io::Error) -> String {
    format!("no peer can connect by TCP yet: {error}")
}
