//! The worker: reads the keys, carries packets, and answers clients and Docker. It has no capabilities, and
//! asks its parent to change the machine.

mod orphaned_netns;
mod peers;
mod query;
mod recorder;
pub(super) mod report;
mod servers;
mod settings;
mod underlay;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;
use rustix::thread::CapabilitySet;
use serde_json::Value;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{MissedTickBehavior, interval, timeout};
use tracing::{debug, warn};

use crate::config::{self, Config, Environment, Keys, PeerEndpoint, Protocol};
use crate::container::driver::{self, Driver, Step};
use crate::control::uapi::{Call, Errno, ReloadOutcome, Reply, Request, render_get, with_label};
use crate::health::status::{Refused, STRAY_DROPS};
use crate::packets::{self, Handle, Notice, egress_probe};
use crate::process::channel::{self, FromWorker, Link, Socket, State, ToWorker};
use crate::process::clock::Clock;
use crate::process::error::Error;
use crate::process::{Signals, block_on, new_device};
use crate::sys::locked;
use crate::sys::netlink::ChangeMonitor;
use crate::sys::sandbox::{self, Files, Rights};
use crate::sys::tun::Tun;
use crate::sys::udp::{Paths, Udp};
use crate::tunnel::{Device, Health, PublicKey};
use orphaned_netns::Interfaces;
use query::cluster::Look;
use query::history::Waiting;
use recorder::Recorder;
use servers::Servers;
use settings::Settings;
use underlay::dns::{Names, Resolved};
use underlay::endpoint_cache::{Endpoints, content};
use underlay::source_port::SourcePort;
use underlay::tcp_transport::Streams;
use underlay::uplinks::Uplinks;

/// Interval of messages to the parent that the packet loop is running.
const HEARTBEAT: Duration = Duration::from_millis(500);
/// Time to send the answer of a reload to a client.
const REPLY_TIMEOUT: Duration = Duration::from_millis(300);

/// Runs a worker until its parent ends or replaces it. The socket to the parent is standard input.
///
/// # Errors
/// [`Error`] if it cannot start or continue.
pub fn run(environment: &Environment) -> Result<(), Error> {
    sandbox::drop_rights(CapabilitySet::empty()).map_err(Error::Sandbox)?;
    // The program is /proc/self/exe, so `ps` and `ss` would show the name `exe`.
    let _ = rustix::thread::set_name(c"hushwire");
    block_on(async {
        // Ignore signals: a terminal sends them to both processes, and the parent handles them.
        let _signals = Signals::listen()?;
        let stdin = io::stdin().as_fd().try_clone_to_owned();
        let link = stdin.and_then(Link::new).map_err(|error| Error::Start("the worker", error))?;
        match Worker::start(link, environment).await? {
            Some((worker, inputs)) => worker.run(inputs).await,
            None => Ok(()),
        }
    })
}

/// The sources of events other than the parent.
struct Inputs {
    notices: mpsc::UnboundedReceiver<Notice>,
    calls: mpsc::Receiver<Call>,
    docker: mpsc::Receiver<driver::Call>,
    resolved: mpsc::UnboundedReceiver<Resolved>,
    interfaces: Interfaces,
}

/// A question that only the parent can answer.
enum Question {
    /// A client wants the status, which has the packets that the firewall has refused.
    Status(oneshot::Sender<Reply>),
    /// Docker wants another container to have the interface. The JSON is the answer if the parent agrees.
    Docker(oneshot::Sender<Result<Value, String>>, Value),
}

struct Worker {
    link: Arc<Link>,
    /// The state of the machine, as the parent has published it last.
    state: State,
    servers: Servers,
    config: Config,
    packets: Handle,
    names: Names,
    streams: Streams,
    /// The sockets with the configured port.
    udp: Arc<Udp>,
    paths: Paths,
    endpoints: Endpoints,
    settings: Settings,
    uplinks: Uplinks,
    /// `None` if other machines may call this one.
    source_port: Option<SourcePort>,
    /// The underlay port in use.
    port: u16,
    /// `None` if the kernel sends no notifications: then each look counts.
    changes: Option<ChangeMonitor>,
    /// True if another interface has a network; `None` before the first look after a change.
    has_other_interface: Option<bool>,
    driver: Driver,
    rights: Rights,
    clock: Clock,
    /// The state of each peer that was logged last.
    health: BTreeMap<PublicKey, Health>,
    /// `None` if there is no file for it.
    recorder: Option<Recorder>,
    /// Clients that wait for the records of the peers.
    waiting: Vec<Waiting>,
    /// Unknown keys about which a warning was logged.
    warned: BTreeSet<PublicKey>,
    look: Look,
    /// The question that waits for the parent. The next one waits as well: its answer can depend on this one.
    question: Option<Question>,
    /// Clients that wait for the outcome of a reload.
    reloads: Vec<(oneshot::Sender<Reply>, oneshot::Receiver<()>)>,
    /// True if another worker takes over. The questions of clients are for that one.
    is_ending: bool,
    mtu: u16,
    /// False while the machine has no network beside the overlay.
    is_online: bool,
    /// False while the machine has no route to any peer.
    has_network: bool,
}

impl Worker {
    /// Reads configuration and keys, and waits for the sockets; `None` if the parent ends the worker before that.
    async fn start(link: Link, environment: &Environment) -> Result<Option<(Self, Inputs)>, Error> {
        let lost = |error| Error::Start("the worker", error);
        let start = link.receive().await.map_err(lost)?;
        let Some((ToWorker::Start { path, revoked }, mut files)) = start else { return Ok(None) };
        let (Some(settings), Some(endpoints), Some(text)) = (files.pop(), files.pop(), files.pop())
        else {
            return Ok(None);
        };
        let (mut config, mut keys) = match read(text, &path, environment) {
            Ok(read) => read,
            Err(errors) => {
                link.send(&FromWorker::Refused(channel::errors(&errors)), &[]).map_err(lost)?;
                return Ok(None);
            }
        };
        config.revoke(&revoked, Some(&mut keys));
        let clock = Clock::start();
        let landlock = sandbox::confine(&Files::default()).map_err(Error::Sandbox)?;
        let seccomp = sandbox::refuse_calls().map_err(Error::Sandbox)?;
        let rights = Rights::read(landlock, seccomp);
        link.send(&FromWorker::Machine(config.interface.block), &[]).map_err(lost)?;

        let Some((ToWorker::Serve { sockets }, fds)) = link.receive().await.map_err(lost)? else {
            return Ok(None);
        };
        let Some((ToWorker::State(state), _)) = link.receive().await.map_err(lost)? else {
            return Ok(None);
        };
        let mut sockets: Vec<_> = sockets.into_iter().zip(fds).collect();
        let mut take_socket = |kind| {
            let index = sockets.iter().position(|(socket, _)| *socket == kind)?;
            Some(sockets.swap_remove(index).1)
        };
        let tun = take_socket(Socket::Tun).and_then(|tun| Tun::from_fd(tun).ok());
        let port = config.interface.listen_port;
        let udp = Udp::from_sockets(port, take_socket(Socket::Udp4), take_socket(Socket::Udp6));
        let udp = Arc::new(udp);
        let paths = [take_socket(Socket::Path), take_socket(Socket::Path)];
        let paths = paths.into_iter().flatten().collect();
        let ((call, calls), (ask, docker)) = (mpsc::channel(16), mpsc::channel(16));
        let recorder = take_socket(Socket::Record).map(|file| Recorder::start(file.into()));
        let recorder = recorder.transpose().map_err(lost)?;
        let mut servers = Servers::new(call, ask);
        let by_tcp = sockets.extract_if(.., |(purpose, _)| *purpose == Socket::Tcp);
        let by_tcp: Vec<_> = by_tcp.collect();
        for (purpose, socket) in sockets {
            servers.serve(purpose, socket).map_err(lost)?;
        }

        let endpoints = Endpoints::new(endpoints.into());
        let (link, (resolve, resolved)) = (Arc::new(link), mpsc::unbounded_channel());
        let names = Names::new(&config, &link, &resolve);
        let device = device(&config, &keys, &endpoints.read())?;
        let (notify, notices) = mpsc::unbounded_channel();
        let packets = packets::start(device, Some(udp.clone()), tun, notify)
            .map_err(|error| Error::Start("the packet loop", error))?;
        if let Some(error) = locked::refusal() {
            warn!(%error, "keys may be swapped out: raise the limit on locked memory (ulimit -l)");
        }
        let streams = Streams::new(link.clone(), packets.commands());
        for (_, socket) in by_tcp {
            streams.serve(socket).map_err(lost)?;
        }
        let mut worker = Self {
            link,
            state: *state,
            uplinks: Uplinks::new(config.interface.fwmark),
            port,
            source_port: SourcePort::needed(&config)
                .then(|| SourcePort::new(udp.clone(), Clock::now())),
            changes: ChangeMonitor::subscribe().ok(),
            has_other_interface: None,
            servers,
            config,
            packets,
            names,
            streams,
            udp,
            paths: Paths::from_sockets(paths),
            endpoints,
            settings: Settings::new(settings.into()),
            driver: Driver::default(),
            rights,
            clock,
            health: BTreeMap::new(),
            recorder,
            waiting: Vec::new(),
            warned: BTreeSet::new(),
            look: Look::default(),
            question: None,
            reloads: Vec::new(),
            is_ending: false,
            mtu: 0,
            is_online: true,
            has_network: true,
        };
        for peer in &worker.config.peers {
            worker.streams.set(peer.public_key, worker.names.addresses(peer, Protocol::Tcp));
        }
        let interfaces = Interfaces::watch();
        Ok(Some((worker, Inputs { notices, calls, docker, resolved, interfaces })))
    }

    async fn run(mut self, mut inputs: Inputs) -> Result<(), Error> {
        self.restore_settings().await;
        self.measure_mtu().await;
        let mut line = String::new();
        let mut heartbeat = interval(HEARTBEAT);
        heartbeat.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut way_out = interval(egress_probe::INTERVAL);
        way_out.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let now = self.line();
            if now != line {
                self.send(&FromWorker::Ready(now.clone()));
                line = now;
            }
            tokio::select! {
                message = self.link.receive() => match message {
                    Ok(Some((message, fds))) => self.handle_message(message, fds).await,
                    // A worker ends with its parent.
                    _ => return Ok(()),
                },
                () = self.look.timeout() => {
                    self.lose_patience().await.map_err(|_| Error::PacketLoop)?;
                }
                _ = way_out.tick() => self.test_way_out().await.map_err(|_| Error::PacketLoop)?,
                _ = heartbeat.tick() => {
                    // If the packet loop hangs, this waits, and the parent replaces the silent worker.
                    self.check_peers().await.map_err(|_| Error::PacketLoop)?;
                    self.send(&FromWorker::Alive);
                }
                interface = inputs.interfaces.container_end() => return Err(Error::Stranded(interface)),
                Some(resolved) = inputs.resolved.recv() => self.set_resolved(resolved).await,
                // The packet loop should not end before the worker.
                notice = inputs.notices.recv() => match notice.ok_or(Error::PacketLoop)? {
                    Notice::TunGone => self.send(&FromWorker::TunFailed),
                    Notice::Peer(event) => self.handle_event(event).await,
                },
                call = inputs.docker.recv(), if self.question.is_none() => match call {
                    Some(call) => self.answer_docker(call),
                    // The channel closes after the last question for a worker that is ending.
                    None => return Ok(()),
                },
                Some(call) = inputs.calls.recv(), if self.question.is_none() && !self.is_ending => {
                    self.answer(call).await;
                }
            }
        }
    }

    async fn handle_message(&mut self, message: ToWorker, mut fds: Vec<OwnedFd>) {
        match message {
            ToWorker::State(state) => self.state = *state,
            ToWorker::Docker(result) => {
                if let Some(Question::Docker(reply, answer)) = self.question.take() {
                    let _ = reply.send(result.map(|()| answer));
                }
            }
            ToWorker::AlertmanagerStarted => drop(self.packets.with(Device::begin_join).await),
            ToWorker::Counted(refused, strays) => {
                if let Some(Question::Status(reply)) = self.question.take() {
                    let _ = reply.send(self.status(refused, strays).await);
                }
            }
            ToWorker::Tun => match fds.pop().map(Tun::from_fd) {
                Some(Ok(tun)) => self.packets.set_tun(tun),
                // The interface has already been deleted again, which the parent notices.
                _ => debug!("the new interface has already been deleted"),
            },
            ToWorker::Tcp(number) => self.streams.opened(number, fds.pop()),
            ToWorker::Listen(purpose) => {
                let served = fds.pop().map(|socket| match purpose {
                    Socket::Tcp => self.streams.serve(socket),
                    _ => self.servers.serve(purpose, socket),
                });
                if let Some(Err(error)) = served {
                    warn!(%error, ?purpose, "cannot serve a new socket");
                }
            }
            ToWorker::Port { port, sockets } => {
                let (mut v4, mut v6) = (None, None);
                for (socket, fd) in sockets.into_iter().zip(fds) {
                    *(if socket == Socket::Udp4 { &mut v4 } else { &mut v6 }) = Some(fd);
                }
                self.set_source_port(Arc::new(Udp::from_sockets(port, v4, v6))).await;
            }
            ToWorker::Resolving(name) => self.names.read(name, fds.pop()),
            ToWorker::ReloadRefused(errors) => {
                self.end_reloads(&ReloadOutcome::Refused(errors)).await;
            }
            ToWorker::End => {
                self.end_reloads(&ReloadOutcome::Done).await;
                // `run` ends with the last answer to Docker, which repeats a question without one, but not its content.
                self.is_ending = true;
                self.servers.end_docker();
            }
            // Only before this worker serves.
            ToWorker::Start { .. } | ToWorker::Serve { .. } => {}
        }
    }

    /// Sends a message to the parent. Errors are ignored: when the parent has ended, its socket is closed.
    fn send(&self, message: &FromWorker) {
        if let Err(error) = self.link.send(message, &[]) {
            debug!(%error, "cannot send a message to the parent");
        }
    }

    /// Sends a question to the parent.
    fn ask(&mut self, message: &FromWorker, question: Question) {
        match self.link.send(message, &[]) {
            // The parent has not read for a long time. Dropping the question sends an error.
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            // If the parent has ended, the question stays open until this process ends as well. Then the client asks again.
            _ => self.question = Some(question),
        }
    }

    /// Answers a request on the control socket.
    async fn answer(&mut self, Call { request, reply, sent }: Call) {
        let answer = match request {
            Request::Get => match self.packets.with(|it, now| (it.snapshot(now), it.label())).await
            {
                Ok((device, label)) => {
                    let fwmark = self.config.interface.fwmark;
                    let text = render_get(&device, self.port, fwmark, &self.clock.wall());
                    Reply::Get(with_label(text, &label))
                }
                Err(_) => Reply::Refused(Errno::Io),
            },
            Request::Set(changes) => match self.set(changes).await {
                Ok(()) => Reply::Done,
                Err(errno) => Reply::Refused(errno),
            },
            Request::Status => return self.ask(&FromWorker::Count, Question::Status(reply)),
            Request::Cluster => return self.look(reply).await,
            Request::Outages(from, to) => return self.answer_outages(from, to, reply).await,
            Request::Reload => {
                self.reloads.push((reply, sent));
                return self.send(&FromWorker::Reload);
            }
        };
        // The client may have closed its connection.
        let _ = reply.send(answer);
    }

    /// Returns the status, with the number of refused packets.
    async fn status(&self, refused: Refused, strays: u64) -> Reply {
        let Ok(device) = self.packets.snapshot().await else { return Reply::Refused(Errno::Io) };
        let Self { config, state, port, rights, clock, .. } = self;
        let mut status = report::status(config, state, refused, *port, rights, &device, clock);
        status.drops.insert(STRAY_DROPS.to_owned(), strays);
        Reply::Status(Box::new(status))
    }

    /// Sends the outcome of a reload to the clients that have requested it.
    async fn end_reloads(&mut self, outcome: &ReloadOutcome) {
        let reloads = self.reloads.drain(..);
        let sent = reloads.filter_map(|(reply, sent)| {
            reply.send(Reply::Reload(outcome.clone())).is_ok().then_some(sent)
        });
        let sent: Vec<_> = sent.collect();
        let all_sent = async {
            for sent in sent {
                let _ = sent.await;
            }
        };
        let _ = timeout(REPLY_TIMEOUT, all_sent).await;
    }

    /// Answers Docker. If the answer changes the container that has the interface, the parent comes first.
    fn answer_docker(&mut self, driver::Call { request, reply }: driver::Call) {
        let present = self.state.container.as_ref();
        let (container, answer) = match self.driver.handle(request, &self.config, present) {
            Ok(Step::Attach(container, answer)) => (Some(container), answer),
            Ok(Step::Detach(answer)) => (None, answer),
            Ok(Step::Answer(answer)) => return drop(reply.send(Ok(answer))),
            Err(error) => return drop(reply.send(Err(error))),
        };
        self.ask(&FromWorker::Docker(container), Question::Docker(reply, answer));
    }
}

fn read(
    text: OwnedFd,
    path: &Path,
    environment: &Environment,
) -> Result<(Config, Keys), config::Errors> {
    // An unreadable file counts as an empty configuration, which has errors.
    let text = content(&File::from(text)).unwrap_or_default();
    config::parse(&text, path, environment)
}

/// Makes the device of a configuration. `last` are the last endpoints of the peers.
fn device(config: &Config, keys: &Keys, last: &[(PublicKey, SocketAddr)]) -> Result<Device, Error> {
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
        peer.other_key.into_iter().for_each(|other| device.add_key(now, key, other));
        peer.allowed_ips.iter().for_each(|prefix| device.add_allowed_ip(key, *prefix));
        let last = last.iter().filter(|(peer, _)| peer == key).map(|(_, at)| *at);
        let literal = peer.udp_endpoints().filter_map(PeerEndpoint::address);
        let mut endpoints: Vec<_> = last.chain(literal).collect();
        endpoints.dedup();
        device.set_endpoints(now, key, endpoints);
        if config.interface.is_unreachable() && peer.endpoints.is_empty() {
            device.set_no_way(key);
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
