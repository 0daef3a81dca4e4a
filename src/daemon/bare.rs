//! `hushwire NAME`: a WireGuard device that `wg` and `ip` configure.
//!
//! It creates the TUN and the control socket, carries packets while the interface is up, and
//! follows its MTU. It exits when the interface is deleted, the socket file is removed, or a signal
//! arrives. It does not set addresses or routes, and does not bring the interface up.

use std::io;
use std::os::fd::RawFd;
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustix::thread::CapabilitySet;
use tokio::io::unix::AsyncFd;
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval};
use tracing::{debug, error, info};

use super::clock::Clock;
use super::error::Error;
use super::parent::bind_control;
use super::worker::report::{self, Reading};
use super::{PREDECESSOR_TIMEOUT, Signals, block_on, new_device};
use crate::control::uapi::{Call, Change, Errno, Listener, Reply, Request, SocketFile, render_get};
use crate::daemon::packets::{self, Handle, Notice};
use crate::overlay::{self, InterfaceState};
use crate::sys::netlink::LinkMonitor;
use crate::sys::sandbox::{self, Files, Rights};
use crate::sys::tun::Tun;
use crate::sys::udp::Udp;
use crate::sys::{inherit, readable};
use crate::tunnel::{Device, Event};

/// The initial MTU of every WireGuard interface, which fits a 1500-byte path over IPv6.
const MTU: u16 = 1420;
/// The poll interval for the interface and the control socket: the kernel sends no notifications
/// from another network namespace.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Capabilities that `wg` and `ip` commands can need at any time: for a firewall mark and the
/// buffers of new sockets, for a port below 1024, and to read an interface that was moved to
/// another namespace.
const CAPABILITIES: CapabilitySet =
    CapabilitySet::NET_ADMIN.union(CapabilitySet::NET_BIND_SERVICE).union(CapabilitySet::SYS_ADMIN);

/// The name of the device, and the descriptors that another program has opened for it.
#[derive(Clone, Debug)]
pub(crate) struct BareOptions {
    /// Name of the interface. If a TUN is adopted, its own name takes precedence.
    pub(crate) name: String,
    /// Descriptor of a TUN to adopt (`WG_TUN_FD`). Its MTU stays as it is.
    pub(crate) tun: Option<RawFd>,
    /// Descriptor of a listening control socket to adopt (`WG_UAPI_FD`).
    pub(crate) control: Option<RawFd>,
}

/// Runs a device until it is deleted or a signal arrives. Calls `ready` once it can be configured.
///
/// # Errors
/// [`Error`] if it cannot start or continue.
pub(crate) fn run_bare(options: &BareOptions, ready: impl FnOnce()) -> Result<(), Error> {
    // Adopt the inherited descriptors before opening any other. If a variable names a closed
    // descriptor, a newly opened one could get that number and be adopted by mistake.
    let tun =
        adopt("WG_TUN_FD", options.tun, |fd| inherit::take_descriptor(fd).and_then(Tun::from_fd))?;
    let socket = adopt("WG_UAPI_FD", options.control, |fd| {
        inherit::take_descriptor(fd).and_then(inherit::listener)
    })?;
    let name = tun.as_ref().map_or(options.name.as_str(), Tun::name).to_owned();
    block_on(async {
        // Handle signals before creating the socket and the interface, so that an exit always
        // removes them.
        let signals = Signals::listen()?;
        let (file, socket) = match socket {
            Some(socket) => (socket_file(&socket), socket),
            None => {
                let (file, socket) = bind_control(&name, PREDECESSOR_TIMEOUT).await?;
                (Some(file), socket)
            }
        };
        let tun = match tun {
            Some(tun) => tun,
            None => overlay::make_bare(&name, MTU).map_err(Error::Overlay)?,
        };
        let bare = Bare::start(name, file, socket, tun)?;
        ready();
        bare.run(signals).await
    })
}

/// Returns the file of an adopted socket.
fn socket_file(socket: &UnixListener) -> Option<SocketFile> {
    let address = socket.local_addr().ok()?;
    SocketFile::of(address.as_pathname()?.to_owned()).ok()
}

fn adopt<T>(
    variable: &'static str,
    number: Option<RawFd>,
    open: impl FnOnce(RawFd) -> io::Result<T>,
) -> Result<Option<T>, Error> {
    number.map(open).transpose().map_err(|error| Error::Adopt(variable, error))
}

/// Drops the privileges that a bare device does not need.
fn confine(socket: Option<&SocketFile>) -> Result<Rights, Error> {
    // The sandbox must allow access to the socket's directory, so that we can remove the socket
    // file on exit.
    let directory = socket.and_then(|socket| socket.path().parent()).map(Path::to_owned);
    sandbox::drop_rights(CAPABILITIES).map_err(Error::Sandbox)?;
    let files = Files { sockets: directory };
    let landlock = sandbox::confine(&files).map_err(Error::Sandbox)?;
    Ok(Rights::read(landlock, false))
}

struct Bare {
    name: String,
    /// A duplicate of the packet loop's TUN descriptor, used to read the state of the interface.
    tun: Tun,
    packets: Handle,
    notices: mpsc::UnboundedReceiver<Notice>,
    calls: mpsc::Receiver<Call>,
    /// The control socket's file, whose removal stops the device. `None` if the socket was adopted
    /// and its file cannot be found.
    file: Option<SocketFile>,
    monitor: AsyncFd<LinkMonitor>,
    rights: Rights,
    clock: Clock,
    /// The UDP sockets, or `None` while the interface is down.
    udp: Option<Arc<Udp>>,
    is_up: bool,
    port: u16,
    fwmark: u32,
    mtu: u16,
}

impl Bare {
    fn start(
        name: String,
        file: Option<SocketFile>,
        socket: UnixListener,
        tun: Tun,
    ) -> Result<Self, Error> {
        let clock = Clock::start();
        let monitor = LinkMonitor::subscribe().and_then(readable);
        let monitor = monitor.map_err(|error| Error::Start("netlink", error))?;
        // Drop privileges before the first thread starts, and before the first request is read.
        let rights = confine(file.as_ref())?;
        let copy = tun.try_clone().map_err(|error| Error::Start("the TUN", error))?;
        let (notify, notices) = mpsc::unbounded_channel();
        // The port is bound when the interface comes up, as in the kernel and wireguard-go.
        let packets = packets::start(new_device(None)?, None, Some(tun), notify)
            .map_err(|error| Error::Start("the packet loop", error))?;
        packets.set_tun_paused(true);
        let (call, calls) = mpsc::channel(16);
        let listener = Listener::new(socket);
        let listener = listener.map_err(|error| Error::Start("the control socket", error))?;
        tokio::spawn(listener.serve(call));
        info!(interface = name, "device created");
        Ok(Self {
            name,
            tun: copy,
            packets,
            notices,
            calls,
            file,
            monitor,
            rights,
            clock,
            udp: None,
            is_up: false,
            port: 0,
            fwmark: 0,
            mtu: 0,
        })
    }

    async fn run(mut self, mut signals: Signals) -> Result<(), Error> {
        let mut check = interval(CHECK_INTERVAL);
        check.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut is_in_own_netns = false;
        let mut may_have_changed = true;
        let reason = loop {
            if may_have_changed {
                is_in_own_netns = match overlay::interface_state(&self.tun) {
                    Ok(None) => break "the interface was deleted",
                    Ok(Some(interface)) => {
                        self.follow_interface(&interface).await;
                        interface.here
                    }
                    // The interface's state is unknown, so assume that it is up. Open UDP sockets
                    // do no harm if the interface is in fact down.
                    Err(_) => {
                        self.set_link_state(true).await;
                        false
                    }
                };
            }
            may_have_changed = true;
            if self.file.as_ref().is_some_and(|file| !file.is_there()) {
                break "the control socket was removed";
            }
            tokio::select! {
                _ = signals.terminate.recv() => break "SIGTERM",
                _ = signals.interrupt.recv() => break "SIGINT",
                _ = signals.hangup.recv() => break "SIGHUP",
                ready = self.monitor.readable() => {
                    if let Ok(mut ready) = ready {
                        let _ = self.monitor.get_ref().read();
                        ready.clear_ready();
                    }
                }
                // The monitor reports changes only in this network namespace.
                _ = check.tick() => may_have_changed = !is_in_own_netns,
                Some(call) = self.calls.recv() => self.handle_control(call).await,
                notice = self.notices.recv() => match notice {
                    Some(Notice::TunGone) => break "the interface was deleted",
                    Some(Notice::Peer(Event::Established { peer, endpoint })) => {
                        info!(%peer, %endpoint, "peer up");
                    }
                    Some(Notice::Peer(_)) => {}
                    None => return Err(Error::PacketLoop),
                },
            }
        };
        info!(interface = self.name, reason, "device stopped");
        Ok(())
    }

    /// Handles a request on the control socket.
    async fn handle_control(&mut self, call: Call) {
        let reply = match call.request {
            Request::Set(changes) => match self.set(changes).await {
                Ok(()) => Reply::Done,
                Err(error) => {
                    debug!(%error, "`wg set` was refused");
                    Reply::Refused(errno(&error))
                }
            },
            Request::Get => match self.packets.snapshot().await {
                Ok(device) => {
                    let wall = self.clock.wall();
                    Reply::Get(render_get(&device, self.port, self.fwmark, &wall))
                }
                Err(_) => Reply::Refused(Errno::Io),
            },
            Request::Status => match self.packets.with(Reading::of).await {
                Ok(device) => {
                    let interface = overlay::interface_state(&self.tun).ok().flatten();
                    let Self { name, rights, port, clock, .. } = self;
                    let state =
                        report::bare(name, interface.as_ref(), rights, device, *port, clock);
                    Reply::Status(Box::new(state))
                }
                Err(_) => Reply::Refused(Errno::Io),
            },
            // A bare device has no configuration that names other machines, and no outage log.
            Request::Cluster | Request::Outages(..) => Reply::Refused(Errno::Invalid),
            Request::Reload => Reply::Reload(crate::control::uapi::ReloadOutcome::Refused(
                "a bare device has no configuration; change it with `wg`, or run `hushwire up`"
                    .to_owned(),
            )),
        };
        // The client may have closed its connection.
        let _ = call.reply.send(reply);
    }

    /// Applies the changes of `wg set` atomically: none apply if the sockets cannot be opened.
    async fn set(&mut self, changes: Vec<Change>) -> io::Result<()> {
        let mut port = None;
        let mut fwmark = self.fwmark;
        for change in &changes {
            match change {
                Change::ListenPort(wanted) => port = Some(*wanted),
                Change::Fwmark(wanted) => fwmark = *wanted,
                _ => {}
            }
        }
        if let Some(port) = port.filter(|port| *port != self.port || self.udp.is_none()) {
            // If the interface is down, the new sockets are dropped at once, and binding them only
            // checks that the port is free.
            let udp = Udp::bind(port, fwmark)?;
            if self.is_up {
                self.use_sockets(Some(udp)).await;
            } else {
                self.port = port;
            }
        } else if let Some(udp) = self.udp.as_ref().filter(|_| fwmark != self.fwmark) {
            udp.set_fwmark(fwmark)?;
        }
        self.fwmark = fwmark;
        let apply = |device: &mut Device, now| {
            changes.into_iter().for_each(|change| change.apply(device, now));
        };
        self.packets.with(apply).await.map_err(io::Error::other)
    }

    /// Applies the interface's current MTU and up/down state to the device.
    async fn follow_interface(&mut self, interface: &InterfaceState) {
        let mtu = interface.mtu.try_into().unwrap_or(u16::MAX);
        if mtu != self.mtu && self.packets.with(move |device, _| device.set_mtu(mtu)).await.is_ok()
        {
            info!(interface = interface.name, mtu, "MTU changed");
            self.mtu = mtu;
        }
        // Treat an interface in another namespace as always up. That namespace sends us no
        // notifications, and polling would notice up to a second late that the interface has come
        // up. Its first packets would be lost.
        self.set_link_state(interface.up || !interface.here).await;
    }

    /// Opens the sockets when the interface comes up, and closes them when it goes down.
    ///
    /// The first packet can arrive before we notice that the interface is up. So reading from the
    /// TUN stays paused until the sockets are open.
    async fn set_link_state(&mut self, is_up: bool) {
        if std::mem::replace(&mut self.is_up, is_up) == is_up {
            return;
        }
        if !is_up {
            self.packets.set_tun_paused(true);
            self.use_sockets(None).await;
            return info!(interface = self.name, "interface down");
        }
        match Udp::bind(self.port, self.fwmark) {
            Ok(udp) => {
                self.use_sockets(Some(udp)).await;
                info!(interface = self.name, "interface up");
            }
            // As in wireguard-go, the interface stays up, and no packet passes until another port
            // is set.
            Err(error) => {
                error!(%error, interface = self.name, "interface up, but its port cannot be opened")
            }
        }
        self.packets.set_tun_paused(false);
    }

    async fn use_sockets(&mut self, udp: Option<Udp>) {
        self.udp = udp.map(Arc::new);
        self.port = self.udp.as_ref().map_or(self.port, |udp| udp.port());
        let _ = self.packets.set_udp(self.udp.clone()).await;
    }
}

fn errno(error: &io::Error) -> Errno {
    match error.kind() {
        io::ErrorKind::AddrInUse => Errno::PortInUse,
        io::ErrorKind::PermissionDenied => Errno::NotPermitted,
        _ => Errno::Io,
    }
}
