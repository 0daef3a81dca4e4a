//! The packet loop, through which every packet passes.
//!
//! One thread owns the TUN, the UDP sockets and the [`Device`]. The functions of [`PacketLoop`] are
//! in the order in which a packet meets them:
//!
//! ```text
//! Alertmanager → TUN → read → seal_or_queue → (seal_bulk) → send → UDP → network
//! network → UDP → receive → write → TUN → Alertmanager
//! ```
//!
//! The loop never knows the configuration file or a host name.
//!
//! While UDP is blocked, TCP connections replace it in `send` and `receive`: see [`tcp`].
//!
//! There is only one thread, because most received packets cause a reply, which would have to wait
//! for a second thread to wake up. The loop takes no lock for a packet, and an error with one
//! packet does not affect others.
#![cfg_attr(
    not(test),
    deny(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, clippy::panic)
)]

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, Instant, SystemTime};

use rustix::event::{EventfdFlags, Timespec, epoll, eventfd};
use tokio::sync::mpsc::UnboundedSender;
use tokio::sync::oneshot;
use tracing::{debug, trace};

use self::buffers::{BUFFER_LEN, Buffers};
use self::bulk::{Bulk, Packet};
use self::idle::IdleWatch;
pub(crate) use self::idle::{COMMAND_INTERVAL, Wakeups};
use self::tcp::connections::{self, Connections};
use self::timer::{QUIET_SLACK, Timer};
use crate::net::datagram::Stream;
use crate::net::ip::Headers;
use crate::net::offload::VnetHeader;
use crate::sys::scheduler;
use crate::sys::tun::{self, Tun};
use crate::sys::udp::{Sent, Udp, is_no_route};
use crate::tunnel::{Device, DropReason, Event, Snapshot};

mod buffers;
mod bulk;
pub(crate) mod egress_probe;
mod idle;
mod reset;
pub(crate) mod tcp;
mod timer;

/// Maximum number of packets to read or datagrams to receive before other work.
const MAX_BATCH: usize = 64;
/// How many bytes of bulk traffic the loop seals before it turns to other work. The last packet may
/// exceed this by 64 KiB.
const SEAL_BUDGET: usize = 32 << 10;
/// How many bytes the loop receives from a socket before it turns to other work. This allows four
/// reads of coalesced datagrams; with only two, parallel streams are slower.
const RECEIVE_BUDGET: usize = 192 << 10;

/// How long the interface must be missing or down before we answer the peers' SYNs with a RST.
///
/// A container that restarts is back within this time, and its Alertmanager then accepts the
/// retransmitted SYN.
const RESET_AFTER: Duration = Duration::from_secs(3);

/// The epoll(7) tokens of the event sources. The UDP sockets have 0 and 1, and the tokens of TCP
/// connections begin at [`connections::FIRST_TOKEN`].
const TUN: u64 = 2;
const COMMANDS: u64 = 3;
const TIMER: u64 = 4;
/// Maximum number of event sources that one round of the loop serves. epoll returns the remaining
/// ones first in the next round.
const MAX_READY: usize = 16;

/// A message from the loop to its owner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Notice {
    /// Something happened to a peer.
    Peer(Event),
    /// The interface was deleted. The loop continues without one.
    TunGone,
}

/// The error that a command returns if the packet loop has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the packet loop has stopped")]
pub(crate) struct Ended;

/// A function that runs in the loop, between two packets.
type Command = Box<dyn FnOnce(&mut PacketLoop, Instant) + Send>;

/// A running packet loop, which stops when this is dropped.
#[derive(Debug)]
pub(crate) struct Handle {
    commands: Commands,
    thread: Option<JoinHandle<()>>,
}

/// A handle for running functions in the packet loop.
#[derive(Clone, Debug)]
pub(crate) struct Commands {
    sender: mpsc::Sender<Command>,
    wake: Arc<OwnedFd>,
}

impl Commands {
    /// Runs a function in the packet loop, and returns its result.
    async fn run<T: Send + 'static>(
        &self,
        run: impl FnOnce(&mut PacketLoop, Instant) -> T + Send + 'static,
    ) -> Result<T, Ended> {
        let (reply, result) = oneshot::channel();
        self.command(|packets, now| drop(reply.send(run(packets, now))));
        result.await.map_err(|_| Ended)
    }

    fn command(&self, command: impl FnOnce(&mut PacketLoop, Instant) + Send + 'static) {
        // If the loop has stopped, the command is dropped with its reply channel, so `run` returns
        // `Ended`.
        let _ = self.sender.send(Box::new(command));
        let _ = rustix::io::write(&*self.wake, &1u64.to_ne_bytes());
    }
}

impl Handle {
    /// Runs a function on the device, between two packets. A result proves that the loop is
    /// running.
    ///
    /// # Errors
    /// [`Ended`].
    pub(crate) async fn with<T: Send + 'static>(
        &self,
        run: impl FnOnce(&mut Device, Instant) -> T + Send + 'static,
    ) -> Result<T, Ended> {
        self.commands.run(|packets, now| run(&mut packets.device, now)).await
    }

    /// Returns the current state of the device.
    ///
    /// # Errors
    /// [`Ended`].
    pub(crate) async fn snapshot(&self) -> Result<Snapshot, Ended> {
        self.with(|device, now| device.snapshot(now)).await
    }

    /// Runs a final function on the device, and stops the loop. Later packets stay in the TUN and
    /// the sockets.
    pub(crate) async fn finish<T: Send + 'static>(
        &self,
        run: impl FnOnce(&Device, Instant) -> T + Send + 'static,
    ) -> Result<T, Ended> {
        let finish = |packets: &mut PacketLoop, now| {
            packets.is_stopped = true;
            run(&packets.device, now)
        };
        self.commands.run(finish).await
    }

    /// Makes the loop feed the parent's watchdog, as long as the main thread keeps sending
    /// commands.
    ///
    /// Returns the notifications by which the loop wakes the main thread.
    pub(crate) fn watch(&self, watchdog: OwnedFd) -> Arc<Wakeups> {
        let wakeups = Arc::<Wakeups>::default();
        let shared = wakeups.clone();
        self.command(|packets, now| {
            packets.idle_watch = Some(IdleWatch::new(now, watchdog, shared))
        });
        wakeups
    }

    /// Replaces the TUN, and closes the previous one.
    pub(crate) fn set_tun(&self, tun: Tun) {
        self.command(|packets, now| packets.set_tun(now, Some(tun)));
    }

    /// Stops or resumes reading the TUN. During a pause, packets wait in the kernel's queue.
    pub(crate) fn set_tun_paused(&self, is_paused: bool) {
        self.command(move |packets, _| packets.set_tun_paused(is_paused));
    }

    /// Replaces the UDP sockets, or removes them, and closes the previous ones.
    ///
    /// # Errors
    /// [`Ended`].
    pub(crate) async fn set_udp(&self, udp: Option<Arc<Udp>>) -> Result<(), Ended> {
        self.commands.run(|packets, now| packets.set_udp(now, udp)).await
    }

    /// Returns a cloneable handle, with which other tasks hand TCP connections to the loop.
    pub(crate) fn commands(&self) -> Commands {
        self.commands.clone()
    }

    fn command(&self, command: impl FnOnce(&mut PacketLoop, Instant) + Send + 'static) {
        self.commands.command(command);
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.command(|packets, _| packets.is_stopped = true);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// Starts the loop on a thread of its own.
///
/// # Errors
/// Fails if the thread or a file descriptor cannot be created.
pub(crate) fn start(
    device: Device,
    udp: Option<Arc<Udp>>,
    tun: Option<Tun>,
    notices: UnboundedSender<Notice>,
) -> io::Result<Handle> {
    let (sender, commands) = mpsc::channel();
    let wake = Arc::new(eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?);
    let epoll = Arc::new(epoll::create(epoll::CreateFlags::CLOEXEC)?);
    let timer = Timer::new()?;
    for (fd, token) in [(wake.as_fd(), COMMANDS), (timer.as_fd(), TIMER)] {
        let token = epoll::EventData::new_u64(token);
        epoll::add(&epoll, fd, token, epoll::EventFlags::IN)?;
    }

    let mut packets = PacketLoop {
        device,
        udp: None,
        tun: None,
        is_tun_paused: false,
        tun_down_since: None,
        tcp: Connections::new(epoll.clone()),
        epoll,
        timer,
        idle_watch: None,
        wake: wake.clone(),
        commands,
        notices,
        bulk: Bulk::default(),
        buffers: Buffers::default(),
        receive_buffer: vec![0; BUFFER_LEN],
        is_stopped: false,
    };

    let thread = std::thread::Builder::new().name("packets".into()).spawn(move || {
        if let Err(error) = scheduler::take_short_slices() {
            debug!(%error, "other processes may delay packets on a busy machine");
        }
        packets.run(udp, tun);
    })?;
    Ok(Handle { commands: Commands { sender, wake }, thread: Some(thread) })
}

struct PacketLoop {
    device: Device,
    udp: Option<Arc<Udp>>,
    tun: Option<Tun>,
    is_tun_paused: bool,
    /// The time since which there is no TUN, or its interface is down.
    tun_down_since: Option<Instant>,
    /// Waits for the TUN, the sockets, the timer and `wake`.
    epoll: Arc<OwnedFd>,
    timer: Timer,
    /// Feeds the watchdog, and checks the health of the peers. `None` in a bare device (plain
    /// WireGuard, without gossip).
    idle_watch: Option<IdleWatch>,
    wake: Arc<OwnedFd>,
    commands: mpsc::Receiver<Command>,
    notices: UnboundedSender<Notice>,
    /// TCP connections, which replace UDP where it is blocked.
    tcp: Connections,
    bulk: Bulk,
    buffers: Buffers,
    /// The receive buffer for datagrams.
    receive_buffer: Vec<u8>,
    is_stopped: bool,
}

impl PacketLoop {
    #[expect(clippy::disallowed_methods, reason = "the loop reads the clock for all of its code")]
    fn run(&mut self, udp: Option<Arc<Udp>>, tun: Option<Tun>) {
        let mut now = Instant::now();
        self.set_tun(now, tun);
        self.set_udp(now, udp);

        let mut ready = Vec::with_capacity(MAX_READY);
        while !self.is_stopped {
            self.wait(now, &mut ready);
            // Read the system clock first. In the opposite order, a pause between the two readings
            // would look as if the system clock had jumped ahead.
            let wall = SystemTime::now();
            now = Instant::now();
            self.device.handle_clock(now, wall);

            // Run the timers before handling packets only if a timer is clearly overdue. A
            // keepalive that has only just become due can wait, because an outgoing packet may make
            // it unnecessary.
            if self.device.next_timeout().is_some_and(|due| due + QUIET_SLACK <= now) {
                self.device.handle_timeout(now);
            }

            let is_only_event = ready.len() == 1;
            for event in ready.drain(..) {
                if self.is_stopped {
                    break;
                }
                match event.data.u64() {
                    // A command has paused the TUN after epoll reported the TUN as readable.
                    TUN if self.is_tun_paused => {}
                    TUN => self.read(now, is_only_event),
                    COMMANDS => self.run_commands(now),
                    // The timer only wakes the loop. `handle_timeout` below does the work.
                    TIMER => {}
                    token @ connections::FIRST_TOKEN.. => self.receive_tcp(now, token),
                    socket => self.receive(now, socket as usize, is_only_event),
                }
            }

            self.device.handle_timeout(now);
            self.tcp.handle_timeout(now, &mut self.device, &mut self.receive_buffer);
            self.seal_bulk(now);
            if let Some(idle) = &mut self.idle_watch {
                idle.poll(now, &mut self.device);
            }

            // `receive` has already written its own packets to the TUN, but commands and the device
            // itself may have queued more.
            self.write(now);
            self.send(now);
            self.buffers.free_if_idle(now);
        }
    }

    /// Waits for packets, commands or the next timer.
    fn wait(&mut self, now: Instant, ready: &mut Vec<epoll::Event>) {
        self.timer.count_round(now);
        if self.timer.is_quiet() {
            self.device.refresh_timeout(now);
        }
        let idle_check = self.idle_watch.as_ref().map(IdleWatch::deadline);
        let deadlines = [self.device.next_timeout(), self.tcp.next_timeout(), idle_check];
        let timeout = self.timer.prepare(now, deadlines.into_iter().flatten().min());
        let timeout = if self.bulk.is_empty() { timeout } else { Some(Timespec::default()) };
        let space = rustix::buffer::spare_capacity(ready);
        // A signal may interrupt the call, which does no harm.
        let _ = epoll::wait(&self.epoll, space, timeout.as_ref());
    }

    // From Alertmanager to its peers.

    /// Reads packets from the TUN. `is_only_event` is true if no other event source is ready.
    ///
    /// The first packet is sent before more are read, because usually no other packet is waiting.
    fn read(&mut self, now: Instant, is_only_event: bool) {
        for index in 0..MAX_BATCH {
            let Some(tun) = &self.tun else { return };
            let mut buffer = self.buffers.take();
            let (offload, length) = match tun.recv(&mut buffer) {
                Ok(read) => read,
                Err(error) => {
                    self.buffers.recycle(buffer);
                    if error.raw_os_error() == Some(libc::EBADFD) {
                        self.set_tun(now, None);
                        let _ = self.notices.send(Notice::TunGone);
                    }
                    return;
                }
            };

            let packet = buffer.get(tun::HEADROOM..tun::HEADROOM + length).unwrap_or_default();
            match Headers::of(packet) {
                Some(headers) => {
                    trace!(?headers, "packet read from the TUN");
                    self.seal_or_queue(now, Packet { offload, headers, buffer });
                    if index == 0 {
                        self.send(now);
                        if is_only_event && self.bulk.is_empty() && self.timer.is_quiet() {
                            // Skip a read that would probably find nothing. If another packet is
                            // waiting, epoll reports it at once.
                            return;
                        }
                    }
                }
                None => {
                    self.device.dropped(DropReason::MalformedPacket, 1);
                    self.buffers.recycle(buffer);
                }
            }
        }
    }

    /// Seals a small packet at once, and queues a large one.
    fn seal_or_queue(&mut self, now: Instant, mut packet: Packet) {
        if !self.bulk.must_wait(&packet.offload, &packet.headers) {
            self.seal(now, packet, false);
            return;
        }
        let used = tun::HEADROOM + packet.headers.length;
        self.buffers.packet_queued(now, &mut packet.buffer, used, self.bulk.len());
        if let Err(packet) = self.bulk.push(now, packet) {
            self.device.dropped(DropReason::Backlog, 1);
            self.buffers.recycle(packet.buffer);
        }
    }

    /// Seals packets from the bulk queue until [`SEAL_BUDGET`] is used up.
    fn seal_bulk(&mut self, now: Instant) {
        let mut bytes = 0;
        while bytes < SEAL_BUDGET
            && let Some((packet, must_slow_down)) = self.bulk.pop(now)
        {
            bytes += packet.headers.length.max(SEAL_BUDGET / MAX_BATCH);
            self.seal(now, packet, must_slow_down);
        }
    }

    /// Makes the device segment and seal a packet.
    fn seal(&mut self, now: Instant, packet: Packet, must_slow_down: bool) {
        let Packet { offload, headers, buffer } = packet;
        let packet = buffer.get(tun::HEADROOM..).unwrap_or_default();
        self.device.handle_queued(now, &offload, &headers, packet, must_slow_down);
        self.buffers.recycle(buffer);
    }

    /// Sends the datagrams that the device has queued, and reports its events.
    ///
    /// A datagram is dropped if the socket's buffer is full, as on a full link. Waiting would delay
    /// all other peers.
    fn send(&mut self, now: Instant) {
        loop {
            let is_gossip = self.device.is_gossip_next();
            let Some((peer, transmit)) = self.device.poll_transmit() else { break };
            trace!(to = %transmit.to.address, bytes = transmit.contents.len(), "sending datagrams");
            let closed = || Err(io::ErrorKind::NotConnected.into());
            let sent = match transmit.to.stream {
                None => self.udp.as_ref().map_or_else(closed, |udp| udp.send(&transmit)),
                Some(stream) => self.tcp.send(stream, &transmit, is_gossip),
            };

            match sent {
                Ok(Sent::AsAsked) => {}
                Ok(Sent::WithoutSource) => self.device.source_gone(peer),
                Err(error) => {
                    trace!(%error, to = %transmit.to.address, "datagrams not sent");
                    let datagrams = transmit.datagrams().len();
                    let bytes = transmit.contents.len();
                    self.device.send_failed(now, peer, datagrams, bytes);
                    if is_no_route(&error) {
                        self.device.no_route(peer);
                    }
                }
            }
        }

        while let Some(event) = self.device.poll_event() {
            let _ = self.notices.send(Notice::Peer(event));
        }
    }

    // From the peers to Alertmanager.

    /// Receives datagrams from a socket, makes the device open them, and writes the packets.
    /// `is_only_event` is true if no other event source is ready.
    fn receive(&mut self, now: Instant, socket: usize, is_only_event: bool) {
        let mut bytes = 0;
        while bytes < RECEIVE_BUDGET {
            let Some(udp) = &self.udp else { return };
            let received = match udp.recv(socket, &mut self.receive_buffer) {
                Ok(Some(received)) => received,
                Ok(None) => return,
                Err(error) => {
                    debug!(%error, "cannot receive datagrams");
                    return;
                }
            };

            trace!(from = %received.from.address, bytes = received.len(), "datagrams received");
            let (contents, size) = received.burst();
            self.device.handle_burst(now, received.from, received.ecn, contents, size);
            bytes += received.len().max(RECEIVE_BUDGET / MAX_BATCH);

            // Skip the next read if it would probably find nothing: this was a single datagram, and
            // the loop had no other work during which more could have queued up.
            let is_last = !received.is_joined() && is_only_event && self.bulk.is_empty();
            self.write(now);
            if is_last {
                return;
            }
        }
    }

    /// Receives datagrams from the TCP connection with this epoll token, and writes their packets.
    fn receive_tcp(&mut self, now: Instant, token: u64) {
        let stream = Stream((token - connections::FIRST_TOKEN) as u32);
        self.tcp.serve(now, &mut self.device, stream, &mut self.receive_buffer);
        self.write(now);
    }

    /// Writes the packets that the device has queued to the TUN.
    fn write(&mut self, now: Instant) {
        let mut failed_packets = 0;
        let mut resets = Vec::new();
        let must_reset = self.tun_down_since.is_some_and(|since| now >= since + RESET_AFTER);
        while let Some(packet) = self.device.poll_packet() {
            let written = self.tun.as_ref().map(|tun| tun.send(&packet.header, packet.parts()));
            if matches!(written, Some(Ok(()))) {
                self.tun_down_since = None;
            } else {
                trace!(?written, "packet not written to the TUN");
                self.tun_down_since.get_or_insert(now);
                failed_packets += packet.packets();
                if must_reset && let Some(reset) = packet.parts().next().and_then(reset::for_syn) {
                    resets.push(reset);
                }
            }
        }
        for reset in resets {
            if let Some(headers) = Headers::of(&reset) {
                self.device.handle_tun(now, &VnetHeader::default(), &headers, &reset);
            }
        }
        self.device.dropped(DropReason::TunWriteFailed, failed_packets);
    }

    // Commands.

    /// Runs the commands that are already queued. Later ones wait for the next round, so that a
    /// steady flow of commands cannot starve the packets.
    #[cold]
    fn run_commands(&mut self, now: Instant) {
        if let Some(idle) = &mut self.idle_watch {
            idle.command_received(now);
        }
        let mut count = [0; 8];
        let _ = rustix::io::read(&*self.wake, &mut count);
        for _ in 0..u64::from_ne_bytes(count) {
            let Ok(command) = self.commands.try_recv() else { return };
            command(self, now);
        }
    }

    fn set_tun(&mut self, now: Instant, tun: Option<Tun>) {
        if let Some(previous) = self.tun.take() {
            // Closing our descriptor does not remove the TUN from epoll while a duplicate is open.
            let _ = epoll::delete(&self.epoll, previous.as_fd());
        }
        if let Some(tun) = &tun {
            self.device.set_offload(tun.offload());
            self.register(tun.as_fd(), TUN);
        }
        self.tun_down_since = tun.is_none().then_some(now);
        self.is_tun_paused = false;
        self.tun = tun;
    }

    fn set_tun_paused(&mut self, is_paused: bool) {
        self.is_tun_paused = is_paused;
        let Some(tun) = &self.tun else { return };
        let _ = epoll::delete(&self.epoll, tun.as_fd());
        if !is_paused {
            self.register(tun.as_fd(), TUN);
        }
    }

    fn set_udp(&mut self, now: Instant, udp: Option<Arc<Udp>>) {
        if let Some(previous) = self.udp.take() {
            for (_, fd) in previous.fds() {
                let _ = epoll::delete(&self.epoll, fd);
            }
        }
        for (index, fd) in udp.iter().flat_map(|udp| udp.fds()) {
            self.register(fd, index as u64);
        }
        self.device.set_underlay(now, udp.as_ref().map(|udp| udp.port()));
        self.udp = udp;
        self.send(now);
    }

    fn register(&self, fd: impl AsFd, token: u64) {
        let token = epoll::EventData::new_u64(token);
        if let Err(error) = epoll::add(&self.epoll, fd, token, epoll::EventFlags::IN) {
            tracing::error!(%error, "cannot wait for packets");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    /// Sends a command that sends the next one.
    fn send_on(commands: &Commands) {
        let next = commands.clone();
        commands.command(move |_, _| send_on(&next));
    }

    #[test]
    fn commands_without_an_end_do_not_hold_up_the_loop() {
        let (notices, _) = tokio::sync::mpsc::unbounded_channel();
        let handle = start(Device::new(1, None), None, None, notices).unwrap();
        send_on(&handle.commands());
        let (ended, end) = mpsc::channel();
        thread::spawn(move || {
            drop(handle);
            ended.send(())
        });
        end.recv_timeout(Duration::from_mins(1)).expect("the loop goes on with other work");
    }
}
