//! The sockets of `hushwire up`. The parent owns them, and each worker gets copies.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tracing::{debug, warn};

use super::child::Child;
use super::service::Service;
use super::tcp_ports::TcpPorts;
use crate::config::model::Config;
use crate::control::metrics;
use crate::control::uapi::{self, BindError, SocketFile};
use crate::daemon::PREDECESSOR_TIMEOUT;
use crate::daemon::channel::{Socket, ToWorker};
use crate::daemon::error::Error;
use crate::deployment::Deployment;
use crate::health::warning::{Kind, Warning};
use crate::sys::tcp;
use crate::sys::udp::{Family, Udp};

/// A listening Unix socket and its file.
struct Listener {
    /// Declared first, so that the file is removed before the socket closes. Otherwise a client
    /// could find a file without a listener.
    file: SocketFile,
    socket: UnixListener,
}

impl Listener {
    fn shared((file, socket): (SocketFile, UnixListener)) -> Rc<Self> {
        Rc::new(Self { file, socket })
    }
}

/// The sockets of one configuration.
#[derive(Clone)]
pub(super) struct Sockets {
    udp: Rc<Udp>,
    control: Rc<Listener>,
    metrics: Option<Rc<TcpListener>>,
    /// Why metrics are not served, although the configuration has an address for them.
    metrics_problem: Option<Warning>,
    /// Why a removed socket cannot be recreated.
    restore_problem: Option<String>,
    tcp: TcpPorts,
}

impl Sockets {
    /// Opens the sockets of a configuration. Sockets in `current` are reused if the new
    /// configuration still needs them.
    ///
    /// # Errors
    /// [`Error`] if a port or a file is in use.
    pub(super) async fn open(
        config: &Config,
        current: Option<(&Config, &Sockets)>,
        service: &mut Service,
    ) -> Result<Self, Error> {
        // Wait for a port in use only at the first start. During a reload, waiting would keep the
        // parent from checking the overlay and the worker.
        let timeout = if current.is_none() { PREDECESSOR_TIMEOUT } else { Duration::ZERO };
        let (metrics, metrics_problem) = bind_metrics(config, current, timeout).await?;

        let wanted = &config.interface;
        let control = match current {
            Some((before, sockets)) if before.interface.name == wanted.name => {
                sockets.control.clone()
            }
            _ => Listener::shared(bind_control(&wanted.name, timeout).await?),
        };

        let current = current.map(|(_, sockets)| sockets);
        let udp = open_udp(config, current, service, timeout).await?;
        let tcp = TcpPorts::open(wanted, current.map(|current| &current.tcp));

        Ok(Self { udp, control, metrics, metrics_problem, restore_problem: None, tcp })
    }

    /// Changes the firewall mark of the underlay sockets. After an error, they keep the current
    /// mark.
    pub(super) fn change_fwmark(&self, current: u32, wanted: u32) -> Result<(), Error> {
        if current == wanted {
            return Ok(());
        }

        if let Err(error) = self.set_fwmark(wanted) {
            // Roll back, and ignore errors: a socket that refused the new mark still has the old
            // mark.
            let _ = self.set_fwmark(current);
            return Err(Error::Underlay(error));
        }
        Ok(())
    }

    fn set_fwmark(&self, fwmark: u32) -> io::Result<()> {
        self.udp.set_fwmark(fwmark)?;
        self.tcp.change_fwmark(fwmark)
    }

    /// Stores the underlay sockets with the service manager.
    pub(super) fn store(&self, service: &Service) {
        for (family, socket) in self.udp.sockets() {
            service.store(stored_name(family), socket);
        }
    }

    /// Recreates the control socket if another program has removed its file, and sends it to the
    /// worker. Returns true if it was recreated.
    ///
    /// While that file is missing, `hushwire status` and `wg` cannot find this hushwire.
    pub(super) fn recreate_control(
        &mut self,
        interface: &str,
        worker: Option<&Child>,
        deployment: &Deployment,
    ) -> bool {
        if !self.control.file.is_gone() {
            self.restore_problem = None;
            return false;
        }

        let problem = match uapi::listen_for(interface) {
            Ok((file, listener)) => {
                if let Some(worker) = worker {
                    worker.send(&ToWorker::Listen(Socket::Control), &[listener.as_fd()]);
                }
                self.control = Listener::shared((file, listener));
                None
            }
            // systemd creates the socket's directory. If the directory was removed too, the
            // service's user lacks the permission to recreate it.
            Err(BindError::System(path, error))
                if error.kind() == io::ErrorKind::PermissionDenied && deployment.is_host() =>
            {
                let fix = "restart the service, which creates its directory";
                Some(format!("cannot recreate {}: {error}; {fix}", path.display()))
            }
            Err(error) => Some(error.describe(deployment)),
        };

        if problem != self.restore_problem
            && let Some(problem) = &problem
        {
            warn!("another program has removed a socket of hushwire: {problem}");
        }
        self.restore_problem = problem;
        self.restore_problem.is_none()
    }

    /// Opens the metrics socket if its port was in use at startup, and sends it to the worker.
    /// Returns its address.
    pub(super) fn restore_metrics(
        &mut self,
        config: &Config,
        worker: Option<&Child>,
    ) -> Option<SocketAddr> {
        let address = config.metrics.filter(|_| self.metrics.is_none())?;
        // While this fails, the status shows `metrics_problem`.
        let listener = metrics::listen(address, None).ok()?;

        if let Some(worker) = worker {
            worker.send(&ToWorker::Listen(Socket::Metrics), &[listener.as_fd()]);
        }
        self.metrics = Some(Rc::new(listener));
        self.metrics_problem = None;
        Some(address)
    }

    /// Retries the TCP ports that could not be opened, and sends their sockets to the worker.
    pub(super) fn retry_tcp_ports(&mut self, fwmark: u32, worker: Option<&Child>) {
        self.tcp.retry_failed(fwmark, worker);
    }

    /// Returns the reasons why configured ports are not open.
    pub(super) fn problems(&self) -> impl Iterator<Item = Warning> {
        self.metrics_problem.iter().cloned().chain(self.tcp.problems())
    }

    /// Returns true if every socket is open, and no socket file is missing.
    pub(super) fn are_all_open(&self) -> bool {
        self.restore_problem.is_none() && self.problems().next().is_none()
    }

    /// Returns the file of the control socket.
    pub(super) fn control_path(&self) -> &Path {
        self.control.file.path()
    }

    /// Returns the descriptors for a worker.
    pub(super) fn all(&self) -> impl Iterator<Item = (Socket, BorrowedFd<'_>)> {
        let metrics = self.metrics.as_ref().map(|metrics| (Socket::Metrics, metrics.as_fd()));
        underlay(&self.udp)
            .chain([(Socket::Control, self.control.socket.as_fd())])
            .chain(metrics)
            .chain(self.tcp.all())
    }
}

/// Opens a socket for a TCP connection to a peer, and sends it to the worker.
pub(super) fn send_tcp(worker: &Child, number: usize, is_ipv4: bool, fwmark: u32) {
    let family = if is_ipv4 { Family::V4 } else { Family::V6 };
    let socket = tcp::open(family, fwmark);
    // Log only at DEBUG: on a machine without IPv6, this fails twice a second for an IPv6 peer.
    let socket = socket.inspect_err(|error| debug!(%error, "cannot open a TCP socket")).ok();
    let fds: Vec<_> = socket.iter().map(AsFd::as_fd).collect();
    worker.send(&ToWorker::Tcp(number), &fds);
}

/// Opens underlay sockets with another source port, and sends them to the worker. The parent keeps
/// no copy.
pub(super) fn send_ephemeral_port(worker: &Child, fwmark: u32) {
    match Udp::bind(0, fwmark) {
        Ok(udp) => send_port(worker, &udp),
        Err(error) => warn!(%error, "cannot try another source port"),
    }
}

fn send_port(worker: &Child, udp: &Udp) {
    let (sockets, fds): (Vec<_>, Vec<_>) = underlay(udp).unzip();
    worker.send(&ToWorker::Port { port: udp.port(), sockets }, &fds);
}

/// Returns the UDP sockets of a configuration.
async fn open_udp(
    config: &Config,
    current: Option<&Sockets>,
    service: &mut Service,
    timeout: Duration,
) -> Result<Rc<Udp>, Error> {
    let wanted = &config.interface;
    if let Some(current) = current
        && current.udp.port() == wanted.listen_port
    {
        return Ok(current.udp.clone());
    }

    Ok(Rc::new(bind_underlay(service, wanted.listen_port, wanted.fwmark, timeout).await?))
}

fn underlay(udp: &Udp) -> impl Iterator<Item = (Socket, BorrowedFd<'_>)> {
    udp.sockets().map(|(family, socket)| match family {
        Family::V4 => (Socket::Udp4, socket),
        Family::V6 => (Socket::Udp6, socket),
    })
}

/// Creates the control socket of an interface. Retries for `timeout`, in case a killed previous
/// hushwire has not released the socket yet.
pub(in crate::daemon) async fn bind_control(
    interface: &str,
    timeout: Duration,
) -> Result<(SocketFile, UnixListener), Error> {
    retry(timeout, |error| matches!(error, BindError::InUse(_)), || uapi::listen_for(interface))
        .await
        .map_err(Error::Control)
}

/// Returns the sockets that the service manager has stored, or new ones.
async fn bind_underlay(
    service: &mut Service,
    port: u16,
    fwmark: u32,
    timeout: Duration,
) -> Result<Udp, Error> {
    let stored = [Family::V4, Family::V6].map(|family| service.take_stored(stored_name(family)));
    let stored: Vec<_> = stored.into_iter().flatten().collect();
    if !stored.is_empty() {
        match Udp::adopt(stored, port, fwmark) {
            Ok(udp) => return Ok(udp),
            Err(error) => warn!(%error, "cannot use the stored sockets"),
        }
        for family in [Family::V4, Family::V6] {
            service.remove_stored(stored_name(family));
        }
    }

    retry(timeout, is_in_use, || Udp::bind(port, fwmark)).await.map_err(Error::Underlay)
}

/// Returns the metrics socket, or the reason why there is none yet.
///
/// Gossip does not depend on metrics, so a failure to bind is normally just a warning. It is an
/// error only if a reload changes the address, and binding fails for a reason other than the port
/// being in use.
async fn bind_metrics(
    config: &Config,
    current: Option<(&Config, &Sockets)>,
    timeout: Duration,
) -> Result<(Option<Rc<TcpListener>>, Option<Warning>), Error> {
    let Some(address) = config.metrics else { return Ok((None, None)) };
    let is_changed = current.is_some_and(|(before, _)| before.metrics != config.metrics);
    let before = current.and_then(|(_, sockets)| sockets.metrics.clone());
    if before.is_some() && !is_changed {
        return Ok((before, None));
    }

    match retry(timeout, is_in_use, || metrics::listen(address, before.as_deref())).await {
        Ok(listener) => Ok((Some(Rc::new(listener)), None)),
        Err(error) if is_changed && !is_in_use(&error) => Err(Error::Metrics(error)),
        Err(error) => {
            Ok((None, Some(Warning::new(Kind::TcpPort(address.port()), without_metrics(&error)))))
        }
    }
}

/// Describes the problem of a metrics address that cannot be bound.
pub(crate) fn without_metrics(error: &io::Error) -> String {
    format!("there are no metrics yet: {error}")
}

fn is_in_use(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::AddrInUse
}

/// Retries `bind` for `timeout` while the address is in use.
async fn retry<T, E>(
    timeout: Duration,
    is_in_use: impl Fn(&E) -> bool,
    bind: impl Fn() -> Result<T, E>,
) -> Result<T, E> {
    let until = Instant::now() + timeout;
    loop {
        match bind() {
            Err(error) if is_in_use(&error) && Instant::now() < until => {
                sleep(Duration::from_millis(5)).await;
            }
            result => return result,
        }
    }
}

/// Returns the name of a socket in the service manager's store.
fn stored_name(family: Family) -> &'static str {
    match family {
        Family::V4 => "udp4",
        Family::V6 => "udp6",
    }
}
