//! Two devices joined by a path that delays, loses, duplicates and reorders datagrams, over hours
//! of virtual time. `now` and boringtun's mock clock advance together from event to event, without
//! sleeping.
//!
//! Each device also has an IPv6 address. Listing it as an endpoint adds a second UDP path.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};
use std::fmt;
use std::net::{Ipv6Addr, SocketAddr};
use std::time::{Duration, SystemTime};

use hushwire::internals::tunnel::{DropReason, Gossip};
use mock_instant::MockClock;

use crate::wire::{Delivery, GOSSIP, PORT, STREAM, Station, TCP_PORT, Wire, gossip, kind, udp};

/// Number of datagrams that the log keeps.
const LOG_LINES: usize = 50_000;
/// A port whose packets are not gossip.
const OTHER_PORT: u16 = 53;

pub const fn seconds(n: u64) -> Duration {
    Duration::from_secs(n)
}

pub const fn millis(n: u64) -> Duration {
    Duration::from_millis(n)
}

/// Returns and prints the seed of a randomised test: `HUSHWIRE_SEED`, or the test's default.
#[expect(clippy::disallowed_methods, reason = "a developer sets the seed to repeat a run")]
pub fn seed(test: &str, own: u64) -> u64 {
    let seed = match std::env::var("HUSHWIRE_SEED") {
        Ok(text) => text.parse().expect("HUSHWIRE_SEED is a number"),
        Err(_) => own,
    };
    println!("{test}: HUSHWIRE_SEED={seed}");
    seed
}

/// Returns the IPv6 address of a station, which changes with its IPv4 address.
pub fn ipv6_address(station: &Station) -> SocketAddr {
    let SocketAddr::V4(address) = station.address else { panic!("a station has an IPv4 address") };
    let prefix = Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 0).to_bits();
    (Ipv6Addr::from_bits(prefix | u128::from(address.ip().to_bits())), address.port()).into()
}

/// Returns the UDP address of a station in the address family of `other`.
fn address_like(station: &Station, other: SocketAddr) -> SocketAddr {
    if other.is_ipv6() { ipv6_address(station) } else { station.address }
}

/// Delays and losses of a path.
#[derive(Clone, Copy, Debug)]
pub struct Path {
    /// Shortest and longest delay of a datagram, in milliseconds.
    pub delay: (u64, u64),
    /// Share of datagrams that are lost.
    pub loss: f64,
    /// Share of datagrams that arrive twice.
    pub twice: f64,
    /// Share of datagrams that are delayed by up to half a second, so that later ones overtake
    /// them.
    pub held: f64,
}

impl Path {
    /// A delay of 1 to 30 ms and no losses.
    pub const GOOD: Path = Path { delay: (1, 30), loss: 0.0, twice: 0.0, held: 0.0 };
}

/// A sent datagram.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    pub at: Duration,
    pub from_a: bool,
    pub to: SocketAddr,
    pub kind: &'static str,
    pub len: usize,
    /// Times of arrival: none if it was lost, two if it was duplicated.
    pub arrives: Vec<Duration>,
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { at, to, kind, len, .. } = self;
        let arrow = if self.from_a { "A -> B" } else { "B -> A" };
        write!(f, "{:>12.6} {arrow} at {to} {kind} {len} B ", at.as_secs_f64())?;
        match self.arrives.as_slice() {
            [] => write!(f, "lost"),
            times => times.iter().try_for_each(|at| write!(f, "-> {:.6} ", at.as_secs_f64())),
        }
    }
}

/// Counters of the packets in one direction.
#[derive(Default)]
pub struct Flow {
    pub sent: u64,
    pub delivered: u64,
    pub twice: u64,
    /// The longest time between two arrivals, and its end.
    pub silence: Duration,
    pub silence_ended: Duration,
    last: Option<Duration>,
    seen: Vec<bool>,
}

impl fmt::Debug for Flow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { sent, delivered, twice, silence, silence_ended, .. } = self;
        write!(f, "{delivered} of {sent}, {twice} twice, silence {silence:?} to {silence_ended:?}")
    }
}

impl Flow {
    /// Returns true if a packet has arrived.
    pub fn has_arrived(&self, number: u64) -> bool {
        self.seen[number as usize]
    }

    fn arrived(&mut self, at: Duration, number: u64) {
        if std::mem::replace(&mut self.seen[number as usize], true) {
            self.twice += 1;
            return;
        }
        self.delivered += 1;
        let silence = at - self.last.unwrap_or(at);
        if silence > self.silence {
            (self.silence, self.silence_ended) = (silence, at);
        }
        self.last = Some(at);
    }

    /// Resets the longest silence. A present silence counts from its beginning.
    pub fn measure_from_here(&mut self) {
        self.silence = Duration::ZERO;
        self.silence_ended = Duration::ZERO;
    }

    /// Returns the time of the last arrival.
    pub fn last(&self) -> Option<Duration> {
        self.last
    }
}

/// A datagram on the path. The order of the fields is the order of arrival.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Flying {
    arrives: Duration,
    number: u64,
    from_a: bool,
    /// The sender's UDP address at the time of sending.
    source: SocketAddr,
    to: SocketAddr,
    datagram: Vec<u8>,
}

type Fate = Box<dyn FnMut(bool, &[u8]) -> Delivery>;

/// Two devices, the path between them, and the time.
pub struct Net {
    pub wire: Wire,
    pub rng: fastrand::Rng,
    pub path: Path,
    /// Decides about each datagram before `path` does.
    pub fate: Fate,
    /// For IPv4 and for IPv6: true while UDP is blocked from A, and from B.
    pub udp_blocks: [[bool; 2]; 2],
    pub log: VecDeque<Line>,
    /// Number of datagrams by sender (true for A) and kind.
    pub counts: BTreeMap<(bool, &'static str), u64>,
    /// Gossip from A to B, then from B to A.
    pub flows: [Flow; 2],
    /// The same for packets to a port other than the gossip port.
    pub other_flows: [Flow; 2],
    /// When A and B last sent transport data that the path did not lose, to the right address.
    pub last_sent: [Duration; 2],
    /// When A and B last received something on the TCP connection.
    pub last_heard_by_tcp: [Duration; 2],
    /// Time of the next packet of A and of B, and the interval.
    send_at: [Option<(Duration, Duration)>; 2],
    /// Gossip settings of both devices. `None` for bare devices.
    gossip: Option<Gossip>,
    now: Duration,
    start: std::time::Instant,
    /// Number of datagrams on the TCP connection.
    pub by_tcp: u64,
    /// True while the TCP connection delivers nothing from A, and from B.
    pub tcp_stalls: [bool; 2],
    /// Datagrams on the path, ordered by arrival, then by number.
    flight: BinaryHeap<Reverse<Flying>>,
    order: u64,
}

impl Net {
    /// Returns two bare devices that are peers without endpoints.
    pub fn unconnected(seed: u64, path: Path) -> Self {
        Self::with(seed, path, None)
    }

    /// Returns two devices with the gossip settings of `hushwire up`, as peers without endpoints.
    pub fn gossiping(seed: u64, path: Path) -> Self {
        Self::with(seed, path, Some(gossip()))
    }

    /// Returns a device with gossip as A, and another WireGuard as B.
    pub fn with_a_bare_peer(seed: u64, path: Path) -> Self {
        let mut net = Self::with(seed, path, None);
        net.gossip = Some(gossip());
        net.restart(true, Duration::ZERO);
        net
    }

    fn with(seed: u64, path: Path, gossip: Option<Gossip>) -> Self {
        MockClock::set_time(Duration::ZERO);
        let wire = Wire::with(gossip.clone());
        let mut net = Self {
            start: wire.now,
            wire,
            rng: fastrand::Rng::with_seed(seed),
            path,
            fate: Box::new(|_, _| Delivery::Deliver),
            udp_blocks: Default::default(),
            log: VecDeque::new(),
            counts: BTreeMap::new(),
            flows: Default::default(),
            other_flows: Default::default(),
            last_sent: Default::default(),
            last_heard_by_tcp: Default::default(),
            send_at: [None; 2],
            gossip,
            now: Duration::ZERO,
            by_tcp: 0,
            tcp_stalls: [false; 2],
            flight: BinaryHeap::new(),
            order: 0,
        };
        let (a, b) = (&mut net.wire.a, &mut net.wire.b);
        a.add_peer(net.start, b, false);
        b.add_peer(net.start, a, false);
        net
    }

    /// Returns two bare devices with a session that A initiated.
    pub fn connected(seed: u64, path: Path) -> Self {
        let mut net = Self::unconnected(seed, Path::GOOD);
        net.connect(true);
        net.run(seconds(1));
        net.path = path;
        net
    }

    /// Sets the endpoint of one device's peer, which starts a handshake if there is no session.
    pub fn connect(&mut self, a: bool) {
        let now = self.wire.now;
        let (from, to) = self.pair(a);
        from.add_peer(now, to, true);
        self.carry();
    }

    /// Opens a TCP connection from one device to the other.
    pub fn open_stream(&mut self, a: bool) {
        let now = self.wire.now;
        let (from, to) = self.pair(a);
        from.device.tcp_dialed(now, &to.public_key(), to.by_tcp());
        from.collect();
        self.carry();
    }

    /// Closes the TCP connection at both ends. Datagrams in flight on it are lost.
    pub fn close_stream(&mut self) {
        self.flight.retain(|Reverse(flying)| flying.to.port() != TCP_PORT);
        self.wire.a.device.close_stream(STREAM);
        self.wire.b.device.close_stream(STREAM);
    }

    /// Replaces a device by a new one with the same key, as a restart does, and starts a handshake.
    ///
    /// Its wall clock was set back by `set_back`.
    pub fn restart(&mut self, a: bool, set_back: Duration) {
        self.restart_without_endpoint(a, set_back);
        self.connect(a);
    }

    /// Like [`Self::restart`], but the new device does not know where its peer is.
    pub fn restart_without_endpoint(&mut self, a: bool, set_back: Duration) {
        // boringtun stamps initiations with the wall clock, plus the time since its mock clock
        // started. The wall clock does not advance here, so a device made now would send older
        // stamps, which count as replays. Make it at time zero.
        MockClock::set_time(set_back);
        let (seed, now, gossip) = (self.rng.u64(..), self.wire.now, self.gossip.clone());
        let (new, other) = self.pair(a);
        new.restart(seed, now, gossip);
        new.add_peer(now, other, false);
        MockClock::set_time(self.now);
    }

    /// Sets the endpoints of one device's peer, which starts a handshake if there is no session.
    pub fn set_endpoints(&mut self, a: bool, endpoints: Vec<SocketAddr>) {
        let now = self.wire.now;
        let (from, to) = self.pair(a);
        from.device.set_endpoints(now, &to.public_key(), endpoints);
        from.collect();
        self.carry();
    }

    /// Sets the wall clock of a device right, which was set back by `behind`.
    pub fn correct_clock(&mut self, a: bool, behind: Duration) {
        // As in `restart`. Without sockets, the device sends nothing at time zero.
        let (now, wall) = (self.wire.now, SystemTime::UNIX_EPOCH);
        let (station, _) = self.pair(a);
        station.device.set_underlay(now, None);
        MockClock::set_time(Duration::ZERO);
        station.device.handle_clock(now, wall);
        station.device.handle_clock(now, wall + behind);
        MockClock::set_time(self.now);
        let (station, _) = self.pair(a);
        station.device.set_underlay(now, Some(PORT));
        station.collect();
        self.carry();
    }

    pub fn pair(&mut self, a: bool) -> (&mut Station, &mut Station) {
        let (first, second) = (&mut self.wire.a, &mut self.wire.b);
        if a { (first, second) } else { (second, first) }
    }

    /// Returns the time since the start.
    pub fn now(&self) -> Duration {
        self.now
    }

    /// Lets both devices send packets from now on, B half an interval after A.
    pub fn send_every(&mut self, interval: Duration) {
        self.send_at = [self.now, self.now + interval / 2].map(|at| Some((at, interval)));
    }

    /// Lets only one device send packets, or none.
    pub fn send_from(&mut self, a: Option<bool>, interval: Duration) {
        self.send_at = [true, false].map(|side| (a == Some(side)).then_some((self.now, interval)));
    }

    /// Sends one gossip packet of 200 bytes, and returns its number in `flows`.
    pub fn send(&mut self, a: bool) -> u64 {
        self.send_to(a, GOSSIP)
    }

    /// Sends one packet that is not gossip, and returns its number in `other_flows`.
    pub fn send_other(&mut self, a: bool) -> u64 {
        self.send_to(a, OTHER_PORT)
    }

    fn send_to(&mut self, a: bool, port: u16) -> u64 {
        let flow = self.flow(a, port);
        let (number, mut payload) = (flow.sent, [0; 172]);
        payload[..8].copy_from_slice(&number.to_le_bytes());
        flow.sent += 1;
        flow.seen.push(false);
        let now = self.wire.now;
        let (from, to) = self.pair(a);
        let mut packet = udp(&from.overlay, &to.overlay, &payload);
        packet[22..24].copy_from_slice(&port.to_be_bytes());
        from.send(now, &packet);
        self.carry();
        number
    }

    fn flow(&mut self, from_a: bool, port: u16) -> &mut Flow {
        let flows = if port == GOSSIP { &mut self.flows } else { &mut self.other_flows };
        &mut flows[usize::from(!from_a)]
    }

    /// Advances the time.
    pub fn run(&mut self, time: Duration) {
        let end = self.now + time;
        while self.step(end) {}
        self.advance(end);
    }

    /// Advances the time until `done` returns true. Returns how long that took, or `None` after
    /// `time`.
    pub fn run_until(
        &mut self,
        time: Duration,
        mut done: impl FnMut(&Self) -> bool,
    ) -> Option<Duration> {
        let (start, end) = (self.now, self.now + time);
        while !done(self) {
            if !self.step(end) {
                self.advance(end);
                return None;
            }
        }
        Some(self.now - start)
    }

    /// Advances to the next event. Returns false if it is after `end`.
    fn step(&mut self, end: Duration) -> bool {
        let timeout = |station: &Station| {
            station.device.next_timeout().map(|at| at.saturating_duration_since(self.start))
        };
        let next = [
            self.flight.peek().map(|Reverse(first)| first.arrives),
            timeout(&self.wire.a),
            timeout(&self.wire.b),
            self.send_at[0].map(|(at, _)| at),
            self.send_at[1].map(|(at, _)| at),
        ];
        let Some(next) = next.into_iter().flatten().min().filter(|&next| next <= end) else {
            return false;
        };
        self.advance(next.max(self.now));
        while self.flight.peek().is_some_and(|Reverse(first)| first.arrives <= self.now) {
            let Some(Reverse(flying)) = self.flight.pop() else { break };
            let Flying { from_a, source, to, datagram, .. } = flying;
            let now = self.wire.now;
            let (from, target) = self.pair(from_a);
            if to == address_like(target, to) {
                target.receive(now, source, &datagram);
            } else if to == target.by_tcp().address {
                target.receive_from(now, from.by_tcp(), &datagram);
                self.last_heard_by_tcp[usize::from(from_a)] = self.now;
            }
            self.carry();
        }
        self.wire.a.timeout(self.wire.now);
        self.wire.b.timeout(self.wire.now);
        self.carry();
        for (side, a) in [(0, true), (1, false)] {
            if let Some((at, interval)) = self.send_at[side].filter(|(at, _)| *at <= self.now) {
                self.send_at[side] = Some((at + interval, interval));
                self.send(a);
            }
        }
        true
    }

    fn advance(&mut self, to: Duration) {
        self.now = to;
        self.wire.now = self.start + to;
        MockClock::set_time(to);
    }

    /// Moves datagrams of both devices to the path, and counts the received packets.
    fn carry(&mut self) {
        for a in [true, false] {
            let sent = std::mem::take(&mut self.pair(a).0.sent);
            for (to, datagram) in sent {
                self.transmit(a, to, datagram);
            }
            let received = std::mem::take(&mut self.pair(a).0.received);
            for packet in received {
                let number = packet[28..36].try_into().expect("eight bytes");
                let (now, port) = (self.now, u16::from_be_bytes([packet[22], packet[23]]));
                self.flow(!a, port).arrived(now, u64::from_le_bytes(number));
            }
        }
    }

    fn transmit(&mut self, from_a: bool, to: SocketAddr, datagram: Vec<u8>) {
        if to.port() == TCP_PORT {
            if self.tcp_stalls[usize::from(!from_a)] {
                return;
            }
            // Nothing is overtaken.
            self.by_tcp += 1;
            let at = self.now + Duration::from_millis(self.path.delay.1);
            return self.launch(at, from_a, to, datagram);
        }
        let kind = kind(&datagram);
        *self.counts.entry((from_a, kind)).or_default() += 1;
        let copies = match (self.fate)(from_a, &datagram) {
            _ if self.udp_blocks[usize::from(to.is_ipv6())][usize::from(!from_a)] => 0,
            Delivery::Lose => 0,
            Delivery::Twice => 2,
            Delivery::Deliver if self.rng.f64() < self.path.loss => 0,
            Delivery::Deliver => 1 + u32::from(self.rng.f64() < self.path.twice),
        };
        let mut arrives = Vec::new();
        for _ in 0..copies {
            let (min, max) = self.path.delay;
            let mut delay = Duration::from_micros(self.rng.u64(min * 1000..=max * 1000));
            if self.rng.f64() < self.path.held {
                delay += millis(self.rng.u64(0..=500));
            }
            let at = self.now + delay;
            arrives.push(at);
            self.launch(at, from_a, to, datagram.clone());
        }
        if self.log.len() == LOG_LINES {
            self.log.pop_front();
        }
        let len = datagram.len();
        self.log.push_back(Line { at: self.now, from_a, to, kind, len, arrives });
    }

    /// Puts a datagram on the path.
    fn launch(&mut self, arrives: Duration, from_a: bool, to: SocketAddr, datagram: Vec<u8>) {
        let (from, target) = self.pair(from_a);
        let source = address_like(from, to);
        let is_addressed = [address_like(target, to), target.by_tcp().address].contains(&to);
        if is_addressed && matches!(kind(&datagram), "data" | "keepalive") {
            self.last_sent[usize::from(!from_a)] = self.now;
        }
        self.order += 1;
        let number = self.order;
        self.flight.push(Reverse(Flying { arrives, number, from_a, source, to, datagram }));
    }

    /// Loses each initiation and response from now on.
    pub fn lose_handshakes(&mut self) {
        self.fate = Box::new(|_, datagram| match kind(datagram) {
            "initiation" | "response" => Delivery::Lose,
            _ => Delivery::Deliver,
        });
    }

    /// Returns how many datagrams of a kind a device has sent.
    pub fn count(&self, a: bool, kind: &'static str) -> u64 {
        self.counts.get(&(a, kind)).copied().unwrap_or(0)
    }

    /// Returns the times at which a device sent datagrams of this kind, if the log still has them.
    pub fn times(&self, a: bool, kind: &str) -> Vec<Duration> {
        let sent = self.log.iter().filter(|line| line.from_a == a && line.kind == kind);
        sent.map(|line| line.at).collect()
    }

    /// Returns the drops of both devices by reason, without zeros.
    pub fn drops(&self) -> Vec<(&'static str, u64)> {
        let both = |reason| {
            self.wire.a.dropped(self.wire.now, reason) + self.wire.b.dropped(self.wire.now, reason)
        };
        let all = DropReason::ALL.iter().map(|&reason| (reason.label(), both(reason)));
        all.filter(|&(_, count)| count != 0).collect()
    }

    /// Formats the last datagrams other than data, for messages of failed tests.
    pub fn report(&self) -> String {
        let lines = self.log.iter().rev().filter(|line| line.kind != "data").take(40);
        let mut lines: Vec<String> = lines.map(Line::to_string).collect();
        lines.reverse();
        format!("now {:.6}, drops {:?}\n{}", self.now.as_secs_f64(), self.drops(), lines.join("\n"))
    }
}
