//! The worker: reads the keys, carries packets, and serves clients. It has no capabilities, and
//! asks its parent to change the machine.
//!
//! [`Worker`] only routes events: to the [`Underlay`], the [`Monitor`] and the [`Servers`], which
//! own the state.

mod handover;
mod monitor;
mod query;
pub(super) mod report;
mod rounds;
mod servers;
mod settings;
mod underlay;

use std::fs::File;
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;
use rustix::thread::CapabilitySet;
use tokio::sync::{mpsc, oneshot};
use tracing::{debug, info, warn};

use crate::config::model::{Config, Keys};
use crate::config::{Document, Environment, PeerEndpoint, loader};
use crate::control::uapi::{
    Call, Change, Errno, PeerChange, ReloadOutcome, Reply, Request, render_get, with_label,
    with_second_keys,
};
use crate::daemon::channel::{self, FromWorker, Link, Socket, State, ToWorker};
use crate::daemon::clock::{Clock, monotonic, unix_time};
use crate::daemon::error::Error;
use crate::daemon::notifications::Notifications;
use crate::daemon::orphaned_netns::NetnsWatcher;
use crate::daemon::packets::{self, Ended, Handle, Notice, Wakeups, egress_probe};
use crate::daemon::timer::Timer;
use crate::daemon::{Signals, block_on, new_device};
use crate::deployment::Deployment;
use crate::health::outages::log::OutageLog;
use crate::health::status::{Refused, STRAY_DROPS};
use crate::health::strict::StrictState;
use crate::health::warning::Outside;
use crate::sys::locked;
use crate::sys::netlink::ChangeMonitor;
use crate::sys::sandbox::{self, Files, Rights};
use crate::sys::tun::Tun;
use crate::sys::udp::{Paths, Udp};
use crate::tunnel::{Candidate, Device, Event, Origin, PublicKey};
use handover::Handover;
use monitor::Monitor;
use report::Reading;
use rounds::Rounds;
use servers::Servers;
use settings::Settings;
use underlay::{EndpointCache, Underlay, read_memfd};

/// The shortest interval of heartbeats, whatever the service manager asks for.
const MIN_HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);

/// Runs a worker until its parent exits or replaces it. The socket to the parent is standard input.
///
/// # Errors
/// [`Error`] if it cannot start or continue.
pub(crate) fn run(deployment: &Deployment, environment: &Environment) -> Result<(), Error> {
    sandbox::drop_rights(CapabilitySet::empty()).map_err(Error::Sandbox)?;
    // Set the process name. The parent runs /proc/self/exe, so `ps` and `ss` would show `exe`. A
    // failure is harmless.
    let _ = rustix::thread::set_name(c"hushwire");

    block_on(async {
        // Ignore signals: a terminal sends them to both processes, and the parent handles them.
        let _signals = Signals::listen()?;
        let stdin = io::stdin().as_fd().try_clone_to_owned();
        let link = stdin.and_then(Link::new).map_err(|error| Error::Start("the worker", error))?;
        match Worker::start(link, environment, deployment).await? {
            Some((worker, notices)) => worker.run(notices).await,
            None => Ok(()),
        }
    })
}

/// The events of the packet loop.
type Notices = mpsc::UnboundedReceiver<Notice>;

/// The descriptors that the parent hands to a new worker, each with its purpose.
struct Descriptors(Vec<(Socket, OwnedFd)>);

impl Descriptors {
    fn take(&mut self, purpose: Socket) -> Option<OwnedFd> {
        let index = self.0.iter().position(|(socket, _)| *socket == purpose)?;
        Some(self.0.swap_remove(index).1)
    }
}

struct Worker {
    parent: Arc<Link>,
    /// The state of the machine, as last published by the parent.
    state: State,
    config: Config,
    deployment: Deployment,
    settings: Settings,
    handover: Handover,
    packets: Arc<Handle>,
    wakeups: Arc<Wakeups>,
    /// How often to send the parent a heartbeat, which shows that the packet loop is running.
    heartbeat: Option<Duration>,
    route_changes: Notifications,
    underlay: Underlay,
    monitor: Monitor,
    rounds: Rounds,
    servers: Servers,
    rights: Rights,
    clock: Clock,
}

impl Worker {
    /// Reads the configuration and keys, and waits for the sockets; `None` if the parent stops the
    /// worker first.
    async fn start(
        link: Link,
        environment: &Environment,
        deployment: &Deployment,
    ) -> Result<Option<(Self, Notices)>, Error> {
        let start_error = |error| Error::Start("the worker", error);
        let start = link.receive().await.map_err(start_error)?;
        let Some((ToWorker::Start { path, revoked }, mut files)) = start else { return Ok(None) };
        let (Some(settings), Some(endpoints), Some(text)) = (files.pop(), files.pop(), files.pop())
        else {
            return Ok(None);
        };

        let document = Document::new(&read_config(text)?, &path);
        let (mut config, mut keys) = match loader::parse(&document, environment, deployment) {
            Ok(read) => read,
            Err(errors) => {
                link.send(&FromWorker::Refused(channel::error_text(&errors)), &[])
                    .map_err(start_error)?;
                return Ok(None);
            }
        };
        config.revoke(&revoked, Some(&mut keys));
        // Commands get this path from the status, and may run in another directory.
        config.path = std::path::absolute(&path).map_err(start_error)?;

        let landlock = sandbox::confine(&Files::default()).map_err(Error::Sandbox)?;
        let seccomp = sandbox::refuse_calls().map_err(Error::Sandbox)?;
        let rights = Rights::read(landlock, seccomp);

        let public_key = keys.private.public_key();
        link.send(&FromWorker::PublicKey(public_key), &[]).map_err(start_error)?;
        link.send(&FromWorker::Machine(config.interface.block), &[]).map_err(start_error)?;

        let Some((ToWorker::Serve { sockets, heartbeat }, fds)) =
            link.receive().await.map_err(start_error)?
        else {
            return Ok(None);
        };
        let Some((ToWorker::State(state), _)) = link.receive().await.map_err(start_error)? else {
            return Ok(None);
        };

        // Count the uptime from here, not from the start of the process. During a reload, the
        // parent can wait a long time for the disk before it sends the sockets.
        let clock = Clock::start();
        let mut sockets = Descriptors(sockets.into_iter().zip(fds).collect());
        // Ignore errors: if the interface has already been deleted, the parent sends a new TUN.
        let tun = sockets.take(Socket::Tun).and_then(|tun| Tun::from_fd(tun).ok());
        let port = config.interface.listen_port;
        let udp = Udp::from_sockets(port, sockets.take(Socket::Udp4), sockets.take(Socket::Udp6));
        let udp = Arc::new(udp);
        let paths = [sockets.take(Socket::Path), sockets.take(Socket::Path)];
        let paths = Paths::from_sockets(paths.into_iter().flatten().collect());
        let Some(watchdog) = sockets.take(Socket::Watchdog) else { return Ok(None) };
        let outage_log = match sockets.take(Socket::OutageLog) {
            Some(file) => {
                Some(OutageLog::start(file.into(), unix_time() as u64).map_err(start_error)?)
            }
            None => None,
        };

        let handover =
            Handover::new(endpoints.try_clone().map_err(start_error)?.into(), public_key);
        let endpoints = EndpointCache::new(endpoints.into());
        let mut device = configure_device(&config, &keys, &endpoints.read())?;
        for gossip in handover.load(&keys.private) {
            device.restore_gossip(Clock::now(), handover::readdress(gossip, &config));
        }

        let (notify, notices) = mpsc::unbounded_channel();
        let packets = packets::start(device, Some(udp.clone()), tun, notify)
            .map_err(|error| Error::Start("the packet loop", error))?;
        if let Some(error) = locked::refusal() {
            warn!(%error, "keys may be swapped out: raise the limit on locked memory (ulimit -l)");
        }

        let parent = Arc::new(link);
        let packets = Arc::new(packets);
        let mut worker = Self {
            underlay: Underlay::start(
                &config,
                parent.clone(),
                packets.clone(),
                udp,
                paths,
                endpoints,
            ),
            monitor: Monitor::new(packets.clone(), outage_log, deployment),
            rounds: Rounds::default(),
            servers: Servers::new(parent.clone()),
            parent,
            state: *state,
            config,
            deployment: deployment.clone(),
            settings: Settings::new(settings.into()),
            handover,
            wakeups: packets.watch(watchdog),
            heartbeat,
            route_changes: Notifications::new("routes", ChangeMonitor::subscribe()),
            packets,
            rights,
            clock,
        };

        for (purpose, socket) in sockets.0 {
            worker.listen(purpose, socket).map_err(start_error)?;
        }
        Ok(Some((worker, notices)))
    }

    async fn run(mut self, mut notices: Notices) -> Result<(), Error> {
        let mut netns = NetnsWatcher::watch(&self.deployment);

        // Reapply the changes of `wg set` that an earlier worker has accepted.
        for change in self.settings.changes() {
            // Ignore errors: `set` logs the reason, such as a port that is now in use.
            let _ = self.set(vec![change]).await;
        }
        self.underlay.update_mtu(&self.config).await;

        let wanted = self.heartbeat.unwrap_or(Duration::MAX);
        let period = wanted.clamp(MIN_HEARTBEAT_INTERVAL, packets::COMMAND_INTERVAL);
        let heartbeat = Timer::periodic(period)?;
        let probe = Timer::periodic(egress_probe::INTERVAL)?;

        let mut reported_summary = String::new();
        loop {
            let line =
                format!("{} of {} peers up", self.monitor.peers_up(), self.config.peers.len());
            if line != reported_summary {
                self.parent.notify(&FromWorker::Ready(line.clone()));
                reported_summary = line;
            }

            tokio::select! {
                message = self.parent.receive() => match message {
                    Ok(Some((message, fds))) => self.handle_message(message, fds).await,
                    // A worker exits with its parent.
                    _ => break,
                },
                () = probe.tick() => {
                    self.monitor.probe_egress(&self.config).await.map_err(|_| Error::PacketLoop)?;
                    self.poll_rounds().await.map_err(|_| Error::PacketLoop)?;
                }
                () = heartbeat.tick() => self.on_heartbeat().await.map_err(|_| Error::PacketLoop)?,
                () = self.wakeups.health.notified() => {
                    self.poll().await.map_err(|_| Error::PacketLoop)?;
                    self.checkpoint().await.map_err(|_| Error::PacketLoop)?;
                }
                () = self.wakeups.dialed.notified() => {
                    if !self.state.has_member {
                        self.parent.notify(&FromWorker::Dialed);
                    }
                }
                () = self.route_changes.wait() => self.poll().await.map_err(|_| Error::PacketLoop)?,
                interface = netns.orphaned() => return Err(Error::Stranded(interface)),
                resolved = self.underlay.next_resolved() => {
                    self.underlay.update_endpoints(&self.config, resolved).await;
                }
                // A closed channel means that the packet loop has stopped unexpectedly.
                notice = notices.recv() => match notice.ok_or(Error::PacketLoop)? {
                    Notice::TunGone => self.parent.notify(&FromWorker::TunFailed),
                    Notice::Peer(event) => self.handle_event(event).await.map_err(|_| Error::PacketLoop)?,
                },
                request = self.servers.next() => match request {
                    Some(call) => self.handle_control(call).await,
                    None => break,
                },
            }
        }

        let last_state = |device: &Device, now| (device.endpoints(), device.pending_gossip(now));
        if let Ok((endpoints, gossip)) = self.packets.finish(last_state).await {
            self.underlay.remember_endpoints(&endpoints);
            self.handover.save(&gossip);
        }
        Ok(())
    }

    /// Does the periodic work, and sends the heartbeat. If the packet loop hangs, this function
    /// blocks too, and the parent replaces the worker.
    async fn on_heartbeat(&mut self) -> Result<(), Ended> {
        if self.monitor.has_trouble() {
            // Poll while any peer is down or has a symptom. The packet loop announces the end of a
            // fault only if it saw the fault begin, and it can miss a short one.
            self.poll().await?;
        } else {
            self.poll_underlay().await?;
            self.monitor.record_outages(&self.config, &self.state, &self.clock);
        }
        if self.heartbeat.is_some() {
            self.parent.notify(&FromWorker::Alive);
        }
        Ok(())
    }

    async fn poll_rounds(&mut self) -> Result<(), Ended> {
        if !self.state.strict.is_some_and(StrictState::is_pending) {
            self.rounds = Rounds::default();
        } else if self.rounds.poll(&self.packets, &self.config).await? {
            self.parent.notify(&FromWorker::GossipRound);
        }
        Ok(())
    }

    async fn poll_underlay(&mut self) -> Result<(), Ended> {
        let down: Vec<_> = self.monitor.peers_down().copied().collect();
        self.underlay.poll(&self.config, &down, self.route_changes.drain()).await
    }

    /// Polls the underlay and the peers' health, and reacts to changes.
    async fn poll(&mut self) -> Result<(), Ended> {
        self.poll_underlay().await?;
        self.monitor.poll(&self.config, &self.state, &self.clock).await?;
        self.underlay.rotate_source_port(self.monitor.is_isolated()).await;
        Ok(())
    }

    /// Saves the gossip that is buffered for unreachable peers, in case this process is killed.
    async fn checkpoint(&mut self) -> Result<(), Ended> {
        let gossip = self.packets.with(|device, now| device.lost_gossip(now)).await?;
        self.handover.checkpoint(&gossip);
        Ok(())
    }

    /// Handles a message from the parent.
    ///
    /// Errors from a stopped packet loop are ignored here. [`Self::run`] notices the stop in its
    /// next iteration, and exits with an error.
    async fn handle_message(&mut self, message: ToWorker, mut fds: Vec<OwnedFd>) {
        match message {
            ToWorker::State(state) => {
                let had_strays = self.state.has(Outside::StrayMember);
                self.state = *state;
                let _ = self.poll().await;
                if !had_strays && self.state.has(Outside::StrayMember) {
                    self.monitor
                        .log_members_outside(&self.config, &self.state, &self.deployment)
                        .await;
                }
            }
            ToWorker::AlertmanagerStarted(ago) => {
                let _ = self.packets.with(move |device, now| device.begin_join(now, ago)).await;
            }
            ToWorker::SendsLeave(is_on) => {
                let _ = self.packets.with(move |device, _| device.set_sends_leave(is_on)).await;
            }
            ToWorker::GossipPortClosed(at) => {
                let Some(at) = Clock::now().checked_sub(monotonic().saturating_sub(at)) else {
                    return;
                };
                let _ =
                    self.packets.with(move |device, now| device.gossip_port_closed(now, at)).await;
            }
            ToWorker::Counted(refused, strays) => {
                if let Some(client) = self.servers.take_status_client() {
                    // The client may have closed its connection.
                    let _ = client.send(self.status(refused, strays).await);
                }
            }
            ToWorker::Tun => match fds.pop().map(Tun::from_fd) {
                Some(Ok(tun)) => self.packets.set_tun(tun),
                // Nothing to do: the parent notices the deletion too, and creates another
                // interface.
                _ => debug!("the new interface has already been deleted"),
            },
            ToWorker::Tcp(dialer) => self.underlay.receive_tcp_socket(dialer, fds.pop()),
            ToWorker::Listen(purpose) => {
                if let Some(socket) = fds.pop()
                    && let Err(error) = self.listen(purpose, socket)
                {
                    warn!(%error, ?purpose, "cannot serve a new socket");
                }
            }
            ToWorker::Port { port, sockets } => {
                let (mut v4, mut v6) = (None, None);
                for (socket, fd) in sockets.into_iter().zip(fds) {
                    match socket {
                        Socket::Udp4 => v4 = Some(fd),
                        _ => v6 = Some(fd),
                    }
                }
                self.underlay.set_source_port(Arc::new(Udp::from_sockets(port, v4, v6))).await;
            }
            ToWorker::Resolving(name) => self.underlay.receive_resolver_output(name, fds.pop()),
            ToWorker::ReloadRefused(errors) => {
                self.servers.finish_reloads(&ReloadOutcome::Refused(errors)).await;
            }
            ToWorker::Successor(keys) => self.handover.set_successors(keys),
            ToWorker::End => {
                self.servers.finish_reloads(&ReloadOutcome::Done).await;
                self.servers.shut_down();
            }
            // The parent sends these messages only during `start`.
            ToWorker::Start { .. } | ToWorker::Serve { .. } => {}
        }
    }

    fn listen(&mut self, purpose: Socket, socket: OwnedFd) -> io::Result<()> {
        match purpose {
            Socket::Tcp => self.underlay.listen_tcp(socket),
            _ => self.servers.serve(purpose, socket),
        }
    }

    /// Handles an event of the device.
    async fn handle_event(&mut self, event: Event) -> Result<(), Ended> {
        match event {
            Event::Established { peer, endpoint } => {
                self.underlay.remember_endpoint(peer, endpoint);
                self.poll().await?;
                // Update the MTU: until now, there may have been no route to the peer, and so no
                // known path MTU.
                self.underlay.update_mtu(&self.config).await;
            }
            // Nothing to do: this event covers only UDP, and `poll` already re-resolves the host
            // names of any failing transport.
            Event::Unanswered { .. } => {}
            Event::Request { from, number, max_len, payload } => {
                if let Some(text) =
                    self.monitor.respond(&self.config, &self.state, &payload, max_len).await
                {
                    let send = move |device: &mut Device, now| {
                        device.send_response(now, &from, number, &text)
                    };
                    self.packets.with(send).await?;
                }
            }
            Event::Response { from, about, payload } => {
                self.monitor.receive_response(from, about, payload)
            }
            Event::UnknownPeer { key, from } => self.monitor.log_unknown_key(key, from),
        }
        Ok(())
    }

    /// Handles a request on the control socket.
    async fn handle_control(&mut self, Call { request, reply: client, reply_sent }: Call) {
        let reply = match request {
            Request::Get => self.get().await.unwrap_or(Reply::Refused(Errno::Io)),
            Request::Set(changes) => {
                self.set(changes).await.map_or_else(Reply::Refused, |()| Reply::Done)
            }
            Request::Status => return self.servers.begin_status(client),
            Request::Reload => return self.servers.begin_reload(client, reply_sent),
            Request::Cluster => {
                let query = self.monitor.query_cluster(&self.config, &self.state).await;
                return reply_later(client, query, Reply::Cluster);
            }
            Request::Outages(from, to) => {
                let query = self.monitor.query_outages(&self.config, from, to).await;
                return reply_later(client, query, Reply::Outages);
            }
        };
        // The client may have closed its connection.
        let _ = client.send(reply);
    }

    /// Returns the state of the device for `wg show`, plus the fields that `doctor` and `wait`
    /// need.
    async fn get(&self) -> Result<Reply, Ended> {
        let read = |device: &mut Device, now| {
            (device.snapshot(now), device.label(), device.second_preshared_keys())
        };
        let (device, label, second_keys) = self.packets.with(read).await?;
        let port = self.underlay.port();
        let fwmark = self.config.interface.fwmark;
        let text = render_get(&device, port, fwmark, &self.clock.wall());
        Ok(Reply::Get(with_second_keys(with_label(text, &label), &second_keys)))
    }

    /// Returns the status, with the counters of the firewall.
    async fn status(&self, refused: Refused, strays: u64) -> Reply {
        let Ok(device) = self.packets.with(Reading::of).await else {
            return Reply::Refused(Errno::Io);
        };
        let Self { config, state, underlay, rights, clock, .. } = self;
        let mut state =
            report::status(config, state, refused, underlay.port(), rights, &device, clock);
        state.drops.insert(STRAY_DROPS.to_owned(), strays);
        state.unresolved = underlay.unresolved(config);
        state.awaited_members = self.rounds.awaited().to_vec();
        Reply::Status(Box::new(state))
    }

    /// Applies the changes of `wg set` atomically.
    async fn set(&mut self, request: Vec<Change>) -> Result<(), Errno> {
        let device = self.packets.snapshot().await.map_err(|_| Errno::Io)?;
        let port = self.underlay.port();
        let mut changes = self.settings.validate(request, &self.config, port, device)?;

        // Change the port first. It is the only change that can fail, so a failure leaves
        // everything unchanged.
        for change in &mut changes {
            if let Change::ListenPort(port) = change {
                *port = self.underlay.set_listen_port(*port).await.map_err(|error| {
                    warn!(%error, "`wg set` was refused");
                    Errno::PortInUse
                })?;
                self.config.interface.listen_port = *port;
            }
        }

        for change in &changes {
            match change {
                Change::RemovePeer(key) => {
                    self.underlay.forget_endpoints(key);
                    self.monitor.remove_peer(key);
                    self.settings.remove_peer(&mut self.config, key);
                }
                // Stop resolving the peer's host names, or the next lookup would replace the
                // endpoint from `wg set`.
                Change::Peer(PeerChange { public_key, endpoint: Some(_), .. }) => {
                    self.underlay.forget_endpoints(public_key);
                }
                _ => {}
            }
        }

        let applied = changes.clone();
        let apply = |device: &mut Device, now| {
            for change in applied {
                change.apply(device, now);
            }
        };
        self.packets.with(apply).await.map_err(|_| Errno::Io)?;

        if !changes.is_empty() {
            info!("changed by `wg set`, until the next reload or restart");
            self.settings.add(changes);
        }
        Ok(())
    }
}

/// Replies to a client when a query to the peers has finished. The worker continues meanwhile.
fn reply_later<T: 'static>(
    client: oneshot::Sender<Reply>,
    query: Result<impl Future<Output = Result<T, Ended>> + Send + 'static, Ended>,
    reply: fn(T) -> Reply,
) {
    tokio::spawn(async move {
        let result = async { query?.await }.await;
        // The client may have closed its connection.
        let _ = client.send(result.map_or(Reply::Refused(Errno::Io), reply));
    });
}

/// Reads the text of the configuration from the parent's memory file.
fn read_config(file: OwnedFd) -> Result<String, Error> {
    read_memfd(&File::from(file))
        .map_err(|error| Error::Start("the worker's copy of the configuration", error))
}

/// Creates the device of a configuration. `cached` has the peers' endpoints as the previous worker
/// has cached them.
fn configure_device(
    config: &Config,
    keys: &Keys,
    cached: &[(PublicKey, SocketAddr)],
) -> Result<Device, Error> {
    let now = Clock::now();
    let mut device = new_device(Some(config.gossip.clone()))?;
    device.set_private_key(now, Some(keys.private.clone()));
    device.set_own_addresses(config.interface.address.iter().map(IpNet::addr).collect());
    if config.interface.is_key_changing {
        device.set_key_changing();
    }

    let own = config.own_address();
    for (peer, preshared_key) in config.peers.iter().zip(&keys.preshared) {
        let key = &peer.public_key;
        device.set_peer(now, *key, preshared_key.clone());
        if let Some(second) = keys.standby.get(key) {
            device.add_preshared_key(now, key, second.clone());
        }
        if let Some(other) = peer.other_key {
            device.add_key(now, key, other);
        }
        for prefix in &peer.allowed_ips {
            device.add_allowed_ip(key, *prefix);
        }

        let cached = cached.iter().filter(|(peer, _)| peer == key).map(|(_, at)| *at);
        let learned = cached.map(|address| Candidate { address, origin: Origin::Learned });
        let literal = peer.udp_endpoints().filter_map(PeerEndpoint::address);
        let literal = literal.map(|address| Candidate { address, origin: Origin::Configured });
        device.set_candidates(now, key, literal.chain(learned).collect());

        if config.interface.is_unreachable() && peer.endpoints.is_empty() {
            device.set_no_endpoint(key);
        }

        if !config.gossips_with(peer) {
            device.ignore_connections(key);
        } else if let (Some(address), Some(own)) = (config.address_of(peer), own)
            && address.is_ipv4() == own.is_ipv4()
        {
            device.set_members(key, address, own);
        }
    }
    Ok(device)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unreadable_configuration_is_not_blamed_on_the_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "[interface]").unwrap();
        let write_only = File::options().write(true).open(&file).unwrap();

        let error = read_config(write_only.into()).unwrap_err();
        assert!(error.to_string().contains("Bad file descriptor"), "{error}");
        assert!(!error.is_caused_by_file());
    }
}
