//! Any number of devices in virtual time, each a peer of all others, with TCP standbys.
//!
//! All paths have the same fixed delay. `net.rs` has delays that vary, and losses, for two devices.

use std::collections::VecDeque;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use hushwire::internals::tunnel::{Endpoint, Stream};
use mock_instant::MockClock;

use crate::net::millis;
use crate::wire::{Station, TCP_PORT, gossip, udp};

/// A datagram between two devices, which are given by their index.
#[derive(Clone)]
pub struct Datagram {
    pub sent: Duration,
    pub from: usize,
    pub to: usize,
    pub is_tcp: bool,
    pub bytes: Vec<u8>,
}

/// The devices, the paths between them, and the time.
pub struct Mesh {
    stations: Vec<Station>,
    pub rng: fastrand::Rng,
    /// Returns true if UDP is lost from the first index to the second.
    pub loses_udp: fn(usize, usize) -> bool,
    /// Every datagram that was sent.
    pub log: Vec<Datagram>,
    /// The time, the receiver and the payload of each delivered packet.
    pub delivered: Vec<(Duration, usize, Vec<u8>)>,
    delay: Duration,
    flight: VecDeque<Datagram>,
    now: Duration,
    start: Instant,
}

impl Mesh {
    /// Returns idle devices. They have connected at random times, so their timers are out of step.
    #[expect(clippy::disallowed_methods, reason = "any instant will do")]
    pub fn connected(seed: u64, count: u8, delay: Duration) -> Self {
        MockClock::set_time(Duration::ZERO);
        let start = Instant::now();
        let mut mesh = Self {
            stations: (1..=count).map(|n| Station::new(n, start, Some(gossip()))).collect(),
            rng: fastrand::Rng::with_seed(seed),
            loses_udp: |_, _| false,
            log: Vec::new(),
            delivered: Vec::new(),
            delay,
            flight: VecDeque::new(),
            now: Duration::ZERO,
            start,
        };
        let pairs = (0..count.into()).flat_map(|a| (0..a).map(move |b| [a, b]));
        let mut pairs: Vec<[usize; 2]> = pairs.collect();
        for pair in &pairs {
            let [a, b] = mesh.stations.get_disjoint_mut(*pair).expect("two stations");
            b.add_peer(start, a, false);
            a.add_peer(start, b, true);
        }
        mesh.carry();
        mesh.run(millis(2000));
        // Spread each step over about a second, however many pairs there are.
        let pause = millis(2000) / pairs.len() as u32;
        mesh.rng.shuffle(&mut pairs);
        for &[a, b] in &pairs {
            let (key, connection) = (mesh.stations[b].public_key(), mesh.by_tcp(b));
            mesh.stations[a].device.tcp_dialed(start + mesh.now, &key, connection);
            mesh.stations[a].collect();
            mesh.carry();
            mesh.run_up_to(pause);
        }
        mesh.run(millis(1000));
        for [from, to] in pairs.iter().flat_map(|&[a, b]| [[a, b], [b, a]]) {
            mesh.send(from, to, b"first");
            mesh.run_up_to(pause);
        }
        mesh.run(millis(3000));
        mesh.log.clear();
        mesh.delivered.clear();
        mesh
    }

    /// Returns the time since the start.
    pub fn now(&self) -> Duration {
        self.now
    }

    /// Sends a packet of gossip.
    pub fn send(&mut self, from: usize, to: usize, payload: &[u8]) {
        let packet = udp(&self.stations[from].overlay, &self.stations[to].overlay, payload);
        self.stations[from].send(self.start + self.now, &packet);
        self.carry();
    }

    /// Advances the time by a random part of `limit`.
    pub fn run_up_to(&mut self, limit: Duration) {
        let time = limit.mul_f64(self.rng.f64());
        self.run(time);
    }

    /// Advances the time.
    pub fn run(&mut self, time: Duration) {
        let end = self.now + time;
        while let Some(next) = self.next_event().filter(|&next| next <= end) {
            self.advance(next.max(self.now));
            let now = self.start + self.now;
            while self.flight.front().is_some_and(|first| first.sent + self.delay <= self.now) {
                let Datagram { from, to, is_tcp, bytes, .. } =
                    self.flight.pop_front().expect("a datagram");
                let from =
                    if is_tcp { self.by_tcp(from) } else { self.stations[from].address.into() };
                self.stations[to].receive_from(now, from, &bytes);
            }
            self.stations.iter_mut().for_each(|station| station.timeout(now));
            self.carry();
        }
        self.advance(end);
    }

    fn next_event(&self) -> Option<Duration> {
        let timeouts = self.stations.iter().filter_map(|station| station.device.next_timeout());
        let arrival = self.flight.front().map(|first| first.sent + self.delay);
        timeouts.map(|at| at.saturating_duration_since(self.start)).chain(arrival).min()
    }

    fn advance(&mut self, to: Duration) {
        self.now = to;
        MockClock::set_time(to);
    }

    /// Returns the endpoint of a device on each of its TCP connections.
    fn by_tcp(&self, index: usize) -> Endpoint {
        Endpoint { stream: Some(Stream(index as u32 + 1)), ..self.stations[index].by_tcp() }
    }

    /// Moves the datagrams of all devices to their paths, and records the delivered packets.
    fn carry(&mut self) {
        for (from, station) in self.stations.iter_mut().enumerate() {
            for (address, bytes) in station.sent.drain(..) {
                let (to, is_tcp) = (index_of(address), address.port() == TCP_PORT);
                let datagram = Datagram { sent: self.now, from, to, is_tcp, bytes };
                if is_tcp || !(self.loses_udp)(from, to) {
                    self.flight.push_back(datagram.clone());
                }
                self.log.push(datagram);
            }
            for packet in station.received.drain(..) {
                self.delivered.push((self.now, from, packet[28..].to_vec()));
            }
        }
    }
}

fn index_of(address: SocketAddr) -> usize {
    let IpAddr::V4(ip) = address.ip() else { unreachable!("stations have IPv4 addresses") };
    usize::from(ip.octets()[3]) - 1
}
