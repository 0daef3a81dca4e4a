//! A simulation of two machines under random faults, which asserts the protocol page's promises.
//!
//! A seed picks the setup and a sequence of faults. Both machines send packets throughout.
//!
//! - At all times, only resent gossip arrives twice.
//! - From [`RECOVERY`] after a fault until the next one, each new packet arrives without a wait,
//!   both ends report health, and each end sends at least every [`MAX_PAUSE`]. After the last
//!   fault, that is checked through two rekeys.
//! - In the end, TCP carries only reports if a UDP path is open in both directions.
//! - Within [`RECOVERY`] of a cut, each end that receives nothing reports its peer as down.
//! - The gossip of an outage arrives after it, within the limits of the resend.
//!
//! tests/README.md says how to play new seeds, and how to repeat one. [`regressions`] scripts what
//! they have found.

mod regressions;

use std::collections::VecDeque;
use std::fmt::Write;
use std::net::SocketAddr;
use std::time::Duration;

use hushwire::internals::tunnel::Health;

use crate::net::{Net, Path, ipv6_address, millis, seconds, seed};
use crate::wire::{Delivery, Station, gossip, kind};

/// The time after a fault from which the tunnel must work.
const RECOVERY: Duration = seconds(10);
/// The shortest outage whose gossip must arrive. The resend can miss a shorter one-way outage.
const MIN_OUTAGE: Duration = seconds(4);
/// The silence after which a device tests a peer that seems to send no keepalives.
const PASSIVE_SILENCE: Duration = seconds(30);
/// The silence after which the peer takes a path for dead.
const MAX_PAUSE: Duration = millis(1250);
/// The age of a session at which it is replaced.
const REKEY_AFTER: Duration = seconds(120);

/// Delays of one direction, in milliseconds. A datagram takes up to a quarter more.
const DELAYS: [u64; 5] = [1, 20, 70, 150, 400];
/// The longest times between two packets, in milliseconds. With the last one, a tunnel is mostly
/// idle.
const PACKET_INTERVALS: [u64; 3] = [200, 2000, 20_000];
/// Times between two changes, in milliseconds: the protocol's timers, a blip, and a short outage.
const DURATIONS: [u64; 7] = [500, 2000, 5000, 20_000, 90_000, 120_000, 180_000];

/// A TCP connection closes after this silence, or after twice as much before it is authenticated.
const TCP_SILENCE: Duration = millis(1500);
/// The longest delay before the worker dials a connection that it needs.
const REDIAL_DELAY: Duration = seconds(2);
/// How often the simulation plays the worker's part for the TCP connection.
const TICK: Duration = millis(100);

#[test]
fn tunnel_keeps_its_promises_under_random_faults() {
    let first = seed("faults", 0);
    (first..first + 300).for_each(play);
}

#[test]
#[ignore = "runs until a seed fails, or until Ctrl-C"]
fn new_seeds() {
    let first = seed("faults", fastrand::u64(..1 << 48));
    for seed in first..=u64::MAX {
        play(seed);
        if (seed + 1 - first).is_multiple_of(1000) {
            println!("{} seeds have passed", seed + 1 - first);
        }
    }
}

fn play(seed: u64) {
    let mut rng = fastrand::Rng::with_seed(seed);
    let mut simulation = Simulation::new(Setup::pick(&mut rng), rng);
    if let Err(broken) = simulation.play() {
        panic!("{}\nHUSHWIRE_SEED={seed}", simulation.report(&broken));
    }
}

/// What stays the same during a simulation.
#[derive(Clone, Copy, Debug)]
struct Setup {
    /// The delay of one direction, in milliseconds.
    delay: u64,
    /// The longest time between two random packets, in milliseconds; `None` if a script sends them.
    packet_interval: Option<u64>,
    is_a_behind_nat: bool,
    has_standby: bool,
    /// True if the endpoints include IPv6 addresses, which are a second UDP path.
    has_ipv6: bool,
}

impl Setup {
    fn pick(rng: &mut fastrand::Rng) -> Self {
        Self {
            delay: pick(rng, DELAYS),
            packet_interval: Some(pick(rng, PACKET_INTERVALS)),
            is_a_behind_nat: rng.bool(),
            has_standby: rng.bool(),
            has_ipv6: rng.bool(),
        }
    }
}

/// One of the two machines. B keeps its address, and A can always reach it there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    A,
    B,
}

const ENDS: [End; 2] = [End::A, End::B];

impl End {
    fn is_a(self) -> bool {
        self == Self::A
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Direction {
    FromA,
    FromB,
    Both,
}

impl Direction {
    fn includes(self, from_a: bool) -> bool {
        self != if from_a { Self::FromB } else { Self::FromA }
    }
}

/// The state of the network between the machines.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Link {
    Healthy,
    /// Nothing passes, by UDP or TCP.
    Cut(Direction),
    UdpBlocked(Direction),
    /// This share of the UDP datagrams is lost.
    Lossy(f64),
    /// UDP datagrams overtake each other, and some arrive twice.
    Reordering,
    /// The UDP datagrams of one kind are lost.
    Losing(&'static str, Direction),
}

#[derive(Clone, Copy, Debug)]
enum Change {
    /// The link has this state until the next such change.
    Link(Link),
    /// UDP is blocked in these directions, by IPv4 and by IPv6, whatever the state of the link.
    Blocks([Option<Direction>; 2]),
    Restart(End),
    /// A sends from another address and port, and is no longer reachable at its old ones.
    NewSourceAddress,
    /// From now on, this end's first endpoint for its peer leads nowhere.
    DeadFirstEndpoint(End),
}

/// A packet that must have arrived by its deadline.
struct Expected {
    deadline: Duration,
    from: End,
    is_gossip: bool,
    number: u64,
}

/// A cut, or a block of all UDP, that has hit a working tunnel.
struct Outage {
    since: Duration,
    /// For an outage in one direction, when the next rekey is due.
    rekey_at: Option<Duration>,
    /// The gossip since then: when it was sent, by which end, and its number.
    gossip: Vec<(Duration, End, u64)>,
}

impl Outage {
    /// Returns true if an outage that ends now is within the limits of the resend.
    fn must_be_resent(&self, now: Duration) -> bool {
        // The peer signals a short one-way outage by a handshake, which a rekey hides.
        let is_hidden = self.rekey_at.is_some_and(|at| at < now + seconds(2));
        now >= self.since + if is_hidden { RECOVERY } else { MIN_OUTAGE }
    }
}

/// The description of a broken promise.
type Broken = String;

struct Simulation {
    net: Net,
    /// Picks the setup and the faults. The path has its own generator, so that a seed tells the
    /// same story after a change to the device.
    rng: fastrand::Rng,
    story: String,
    /// The configured UDP endpoints of A's peer and of B's peer.
    endpoints: [Vec<SocketAddr>; 2],
    setup: Setup,
    link: Link,
    standby: Option<Standby>,
    next_packet: Duration,
    /// From this time on, the tunnel must work; `None` during a fault.
    works_from: Option<Duration>,
    /// True if only the keepalives of B have been lost, and the tunnel has not worked since. A then
    /// takes B for another WireGuard, which sends none.
    may_b_seem_passive: bool,
    /// Until this time, A may overlook a restart of B.
    restart_overlooked_until: Duration,
    expected: VecDeque<Expected>,
    /// The last outage, until the tunnel works again or another fault follows.
    outage: Option<Outage>,
    /// The gossip that the earlier processes of A and of B have resent.
    resent_before_restart: [u64; 2],
}

impl Simulation {
    fn new(setup: Setup, mut rng: fastrand::Rng) -> Self {
        let Setup { delay, packet_interval, is_a_behind_nat, has_standby, has_ipv6 } = setup;
        let net = Net::gossiping(rng.u64(..), Path { delay: (delay, delay * 5 / 4), ..Path::GOOD });
        let endpoints_of = |station: &Station| match has_ipv6 {
            true => vec![station.address, ipv6_address(station)],
            false => vec![station.address],
        };
        let endpoints_of_a = if is_a_behind_nat { vec![] } else { endpoints_of(&net.wire.a) };
        let mut simulation = Self {
            story: format!("{setup:?}"),
            endpoints: [endpoints_of(&net.wire.b), endpoints_of_a],
            setup,
            link: Link::Healthy,
            standby: has_standby.then_some(Standby::Closed { dial_at: TICK }),
            next_packet: packet_interval.map_or(Duration::MAX, |_| Duration::ZERO),
            works_from: Some(RECOVERY),
            may_b_seem_passive: false,
            restart_overlooked_until: Duration::ZERO,
            expected: VecDeque::new(),
            outage: None,
            resent_before_restart: [0; 2],
            net,
            rng,
        };
        ENDS.into_iter().for_each(|end| simulation.configure(end));
        simulation
    }

    /// Returns the last datagrams, and the faults that have led to a broken promise.
    fn report(&self, broken: &str) -> String {
        let now = self.net.now().as_secs_f64();
        format!("{}\n\n{}\n{now:9.3} s  BROKEN: {broken}", self.net.report(), self.story)
    }

    fn play(&mut self) -> Result<(), Broken> {
        for _ in 0..self.rng.usize(1..=8) {
            let duration = self.pick_duration();
            self.run(duration)?;
            let change = self.pick_change();
            self.apply(change);
        }
        let duration = self.pick_duration();
        self.run(duration)?;
        self.apply(Change::Link(Link::Healthy));
        // Without a standby, even a one-way block can prevent a session: see the protocol page.
        if self.works_from.is_none() && self.standby.is_none() {
            self.apply(Change::Blocks([None; 2]));
        }

        self.run(self.recovery())?;
        for _ in 0..2 {
            let before = self.last_handshake();
            // An idle initiator notices the age at its next keepalive, and may then try a dead
            // endpoint first.
            self.run(REKEY_AFTER + seconds(5))?;
            if self.last_handshake() == before {
                return Err("the session was not replaced".to_owned());
            }
        }
        self.check_tcp_is_idle()
    }

    /// Checks that the TCP connection carries only reports, if the ends can find a UDP path.
    fn check_tcp_is_idle(&mut self) -> Result<(), Broken> {
        // Without endpoints for A, B cannot look for another path than the one that A uses.
        let is_blocked = self.net.udp_blocks.as_flattened().contains(&true);
        if !self.has_open_udp_path() || is_blocked && !self.b_has_endpoints() {
            return Ok(());
        }
        // Beside a one-way block, a handshake can cause a brief failover.
        for _ in 0..if self.has_one_way_block() { 3 } else { 1 } {
            let before = self.net.by_tcp;
            self.run(seconds(10))?;
            // Each end reports twice a second.
            if self.net.by_tcp - before <= 42 {
                return Ok(());
            }
        }
        Err("TCP is still in use, although UDP works".to_owned())
    }

    /// Returns one of [`DURATIONS`], give or take half of it, but at most 5 s.
    fn pick_duration(&mut self) -> Duration {
        let duration = pick(&mut self.rng, DURATIONS);
        let spread = (duration / 2).min(5000);
        millis(self.rng.u64(duration - spread..=duration + spread))
    }

    fn pick_change(&mut self) -> Change {
        let rng = &mut self.rng;
        let end = pick(rng, ENDS);
        let direction = pick(rng, [Direction::FromA, Direction::FromB, Direction::Both]);
        let message = pick(rng, ["initiation", "response", "keepalive", "data"]);
        let blocks = [None, Some(Direction::FromA), Some(Direction::FromB), Some(Direction::Both)];
        match rng.u8(..if self.setup.has_ipv6 { 18 } else { 12 }) {
            0..2 => Change::Link(Link::Healthy),
            2..5 => Change::Link(Link::Cut(direction)),
            5 => Change::Link(Link::UdpBlocked(direction)),
            6 => Change::Link(Link::Lossy(pick(rng, [0.3, 0.6, 0.9]))),
            7 => Change::Link(Link::Reordering),
            8 => Change::Link(Link::Losing(message, direction)),
            9 => Change::Restart(end),
            10 => Change::NewSourceAddress,
            12.. => Change::Blocks([pick(rng, blocks), pick(rng, blocks)]),
            // B has no endpoints for a peer behind NAT.
            _ if self.endpoints[end as usize].is_empty() => Change::DeadFirstEndpoint(End::A),
            _ => Change::DeadFirstEndpoint(end),
        }
    }

    fn apply(&mut self, change: Change) {
        let now = self.net.now();
        write!(self.story, "\n{:9.3} s  {change:?}", now.as_secs_f64()).unwrap();
        self.may_b_seem_passive &= self.works_from.is_none_or(|from| now < from);
        match change {
            Change::Link(link) if link == self.link => return,
            Change::Link(link) => self.set_link(link),
            Change::Blocks(blocks) => {
                self.net.udp_blocks = blocks.map(|block| {
                    ENDS.map(|end| block.is_some_and(|direction| direction.includes(end.is_a())))
                });
            }
            Change::Restart(end) => {
                if end == End::B && self.may_b_seem_passive {
                    self.restart_overlooked_until = now + PASSIVE_SILENCE;
                }
                self.resent_before_restart[end as usize] = self.resent(end);
                self.close_standby();
                self.net.restart_without_endpoint(end.is_a(), Duration::ZERO);
                self.configure(end);
            }
            Change::NewSourceAddress => {
                self.close_standby();
                self.net.wire.a.address = ([198, 51, 100, 1], self.rng.u16(1024..)).into();
            }
            Change::DeadFirstEndpoint(end) => {
                let endpoints = &mut self.endpoints[end as usize];
                let dead = ([203, 0, 113, endpoints.len() as u8], 51820).into();
                endpoints.insert(0, dead);
                let endpoints = endpoints.clone();
                self.configure(end);
                // This is no fault while the endpoint in use stays in the list.
                if endpoints.contains(&self.net.pair(end.is_a()).1.address) {
                    return;
                }
            }
        }

        let has_lossless_path = match self.link {
            // A limit that the protocol page states: a handshake can make an end roam to a path
            // that works only towards it.
            Link::Healthy if self.has_open_udp_path() => !self.has_one_way_block(),
            Link::Healthy | Link::UdpBlocked(_) => self.standby.is_some(),
            _ => false,
        };
        let has_worked = self.works_from.is_some_and(|from| now >= from);
        self.outage = match change {
            Change::Link(Link::Cut(direction) | Link::UdpBlocked(direction)) if has_worked => {
                let handshake = self.last_handshake().filter(|_| direction != Direction::Both);
                let age = handshake.map(|at| self.net.wire.now - at);
                let rekey_at = age.map(|age| now + REKEY_AFTER.saturating_sub(age));
                Some(Outage { since: now, rekey_at, gossip: Vec::new() })
            }
            Change::Link(Link::Healthy) => {
                self.outage.take().filter(|outage| outage.must_be_resent(now))
            }
            _ => None,
        };
        self.works_from = has_lossless_path.then_some(now + self.recovery());
        self.expected.clear();
    }

    /// Returns true if IPv4 or IPv6 is blocked in neither direction.
    fn has_open_udp_path(&self) -> bool {
        self.net.udp_blocks.contains(&[false; 2])
    }

    /// Returns true if IPv4 or IPv6 is blocked in exactly one direction.
    fn has_one_way_block(&self) -> bool {
        self.net.udp_blocks.iter().any(|[from_a, from_b]| from_a != from_b)
    }

    /// Returns true if B is configured with the present addresses of A.
    fn b_has_endpoints(&self) -> bool {
        self.endpoints[End::B as usize].contains(&self.net.wire.a.address)
    }

    /// Returns [`RECOVERY`], but more for a limit that the protocol page states: a restarted
    /// B that cannot reach A must wait until A notices the restart.
    fn recovery(&self) -> Duration {
        if self.b_has_endpoints() {
            return RECOVERY;
        }
        RECOVERY + self.restart_overlooked_until.saturating_sub(self.net.now())
    }

    fn set_link(&mut self, link: Link) {
        self.link = link;
        self.may_b_seem_passive |=
            matches!(link, Link::Losing("keepalive", direction) if direction.includes(false));
        let path = Path { delay: self.net.path.delay, ..Path::GOOD };
        self.net.path = match link {
            Link::Lossy(loss) => Path { loss, ..path },
            Link::Reordering => Path { held: 0.4, twice: 0.2, ..path },
            _ => path,
        };
        self.net.tcp_stalls =
            ENDS.map(|end| matches!(link, Link::Cut(cut) if cut.includes(end.is_a())));
        self.net.fate = Box::new(move |from_a, datagram| {
            let is_lost = match link {
                Link::Cut(direction) | Link::UdpBlocked(direction) => direction.includes(from_a),
                Link::Losing(lost, direction) => {
                    direction.includes(from_a) && kind(datagram) == lost
                }
                _ => false,
            };
            if is_lost { Delivery::Lose } else { Delivery::Deliver }
        });
    }

    fn configure(&mut self, end: End) {
        self.net.set_endpoints(end.is_a(), self.endpoints[end as usize].clone());
    }

    fn close_standby(&mut self) {
        if let Some(standby) = &mut self.standby {
            standby.close(&mut self.net);
        }
    }

    /// Advances the time, and checks the promises after each event.
    fn run(&mut self, duration: Duration) -> Result<(), Broken> {
        let end = self.net.now() + duration;
        while self.net.now() < end {
            let until = end.min(self.next_packet).min(self.net.now() + TICK);
            let (works_from, mut result) = (self.works_from, Ok(()));
            self.net.run_until(until - self.net.now(), |net| {
                if works_from.is_some_and(|from| net.now() >= from) {
                    result = check_ends(net);
                }
                result.is_err()
            });
            result?;
            self.check_arrivals()?;
            self.check_cut_is_noticed()?;
            self.check_resend()?;

            if let Some(standby) = &mut self.standby {
                standby.poll(&mut self.net);
            }
            if let Some(interval) = self.setup.packet_interval
                && self.net.now() == self.next_packet
            {
                let (from, is_gossip) = (pick(&mut self.rng, ENDS), self.rng.bool());
                self.next_packet += millis(self.rng.u64(1..=interval));
                self.send_packet(from, is_gossip);
            }
        }
        self.check_duplicates()
    }

    /// Sends a packet, notes what is promised for it, and returns its number.
    fn send_packet(&mut self, from: End, is_gossip: bool) -> u64 {
        let now = self.net.now();
        let send = if is_gossip { Net::send } else { Net::send_other };
        let number = send(&mut self.net, from.is_a());
        let delay = millis(self.net.path.delay.1);
        if self.works_from.is_some_and(|from| now >= from) {
            self.expected.push_back(Expected { deadline: now + delay, from, is_gossip, number });
        } else if is_gossip && let Some(outage) = &mut self.outage {
            // A datagram that was already in flight may seem to acknowledge earlier gossip.
            let mut acknowledged_for = delay;
            // So may a peer that reaches us only by TCP, until the cut closes that connection.
            let only_by_tcp =
                self.net.udp_blocks.iter().all(|blocks| blocks[usize::from(from.is_a())]);
            if only_by_tcp && matches!(self.link, Link::Cut(cut) if cut != Direction::Both) {
                acknowledged_for += TCP_SILENCE + TICK + delay;
            }
            if now > outage.since + acknowledged_for {
                outage.gossip.push((now, from, number));
            }
        }
        number
    }

    fn check_arrivals(&mut self) -> Result<(), Broken> {
        let net = &self.net;
        while self.expected.front().is_some_and(|first| first.deadline <= net.now()) {
            let Expected { deadline, from, is_gossip, number } = self.expected.pop_front().unwrap();
            let flows = if is_gossip { &net.flows } else { &net.other_flows };
            if !flows[from as usize].has_arrived(number) {
                return Err(format!("a packet of {from:?} has not arrived by {deadline:?}"));
            }
        }
        Ok(())
    }

    fn check_cut_is_noticed(&self) -> Result<(), Broken> {
        let (net, Some(outage)) = (&self.net, &self.outage) else { return Ok(()) };
        if let Link::Cut(direction) = self.link
            && net.now() >= outage.since + RECOVERY
        {
            for (end, station) in ENDS.into_iter().zip([&net.wire.a, &net.wire.b]) {
                let (_, health) = station.device.health(net.wire.now)[0];
                if direction.includes(!end.is_a()) && health.down_since.is_none() {
                    return Err(format!("{end:?} reports its peer as up during a cut"));
                }
            }
        }
        Ok(())
    }

    /// Checks that the gossip of an outage has arrived when the tunnel works again, unless it is
    /// too old for a resend. No end sends enough to fill its buffer.
    fn check_resend(&mut self) -> Result<(), Broken> {
        let now = self.net.now();
        let is_over =
            self.works_from.is_some_and(|from| now >= from + millis(self.net.path.delay.1));
        let Some(outage) = self.outage.take_if(|_| is_over) else { return Ok(()) };
        for (sent, from, number) in outage.gossip {
            if now < sent + gossip().resend && !self.net.flows[from as usize].has_arrived(number) {
                return Err(format!("the gossip that {from:?} sent at {sent:?} was not resent"));
            }
        }
        Ok(())
    }

    fn check_duplicates(&mut self) -> Result<(), Broken> {
        for end in ENDS {
            if self.net.other_flows[end as usize].twice > 0 {
                return Err(format!("a packet of {end:?} that is not gossip has arrived twice"));
            }
            // Each resend is followed by a second copy.
            let (twice, resent) = (self.net.flows[end as usize].twice, self.resent(end));
            if twice > 2 * resent {
                return Err(format!("{end:?} has resent {resent} packets, but {twice} came twice"));
            }
        }
        Ok(())
    }

    /// Returns how many gossip packets an end has resent, in all its processes.
    fn resent(&mut self, end: End) -> u64 {
        let now = self.net.wire.now;
        let (station, other) = self.net.pair(end.is_a());
        self.resent_before_restart[end as usize] + station.peer(now, other).counters.gossip_resent
    }

    fn last_handshake(&self) -> Option<std::time::Instant> {
        let wire = &self.net.wire;
        wire.a.peer(wire.now, &wire.b).last_handshake
    }
}

/// Checks that both ends report health, and have not paused.
fn check_ends(net: &Net) -> Result<(), Broken> {
    for (end, station) in ENDS.into_iter().zip([&net.wire.a, &net.wire.b]) {
        let (_, health) = station.device.health(net.wire.now)[0];
        if health != Health::default() {
            let state = if health.down_since.is_some() { "down" } else { "up" };
            return Err(format!("{end:?} reports its peer as {state}, with {:?}", health.trouble));
        }
        let last_sent = net.last_sent[end as usize];
        if net.now() > last_sent + MAX_PAUSE {
            return Err(format!("{end:?} has sent nothing to its peer since {last_sent:?}"));
        }
    }
    Ok(())
}

/// The TCP connection from A to B, as the worker keeps it open.
enum Standby {
    Open { since: Duration },
    Closed { dial_at: Duration },
}

impl Standby {
    /// Closes a silent connection, or dials a new one if TCP's handshake would pass.
    fn poll(&mut self, net: &mut Net) {
        let now = net.now();
        match *self {
            Self::Open { since } => {
                let is_silent = |heard: Duration| match heard > since {
                    true => now >= heard + TCP_SILENCE,
                    false => now >= since + 2 * TCP_SILENCE,
                };
                if net.last_heard_by_tcp.into_iter().any(is_silent) {
                    self.close(net);
                }
            }
            Self::Closed { dial_at } if now < dial_at => {}
            Self::Closed { .. } if net.tcp_stalls.contains(&true) => self.close(net),
            Self::Closed { .. } => {
                net.open_stream(true);
                *self = Self::Open { since: now };
            }
        }
    }

    fn close(&mut self, net: &mut Net) {
        net.close_stream();
        let delay = millis(net.rng.u64(..=REDIAL_DELAY.as_millis() as u64));
        *self = Self::Closed { dial_at: net.now() + delay };
    }
}

fn pick<T: Copy, const N: usize>(rng: &mut fastrand::Rng, choices: [T; N]) -> T {
    choices[rng.usize(..N)]
}
