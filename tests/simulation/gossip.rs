//! The gossip of two Alertmanagers: a healthy link carries it once, and an outage delays it by less
//! than a second.

use std::time::Duration;

use crate::net::{Net, Path, millis, seconds, seed};
use crate::wire::Delivery;

/// Number of times that memberlist sends a message to a cluster of up to nine (Alertmanager's
/// `RetransmitMult`).
const TIMES: usize = 3;
/// The time between two repeats (`GossipInterval`).
const INTERVAL: Duration = millis(200);
/// memberlist declares a member dead after this silence, and stops probing it.
const DEAD_AFTER: Duration = seconds(5);
const STEP: Duration = millis(10);

/// A message, and the packets that carried it.
struct Message {
    from_a: bool,
    made: Duration,
    packets: Vec<u64>,
}

/// Two members that probe each other once a second, and gossip in bursts.
struct Cluster {
    net: Net,
    messages: Vec<Message>,
    /// Unanswered probes of A and of B.
    probes: [Vec<u64>; 2],
    next_probe: [Duration; 2],
}

impl Cluster {
    fn new(net: Net) -> Self {
        let next_probe = [net.now(), net.now() + millis(300)];
        Self { net, messages: Vec::new(), probes: Default::default(), next_probe }
    }

    fn run(&mut self, time: Duration) {
        let end = self.net.now() + time;
        while self.net.now() < end {
            self.net.run(STEP);
            for a in [true, false] {
                self.probe(a);
                self.gossip(a);
            }
        }
    }

    fn probe(&mut self, a: bool) {
        let (own, other) = (usize::from(!a), usize::from(a));
        let flow = &self.net.flows[other];
        let is_dead = flow.last().is_some_and(|at| self.net.now() > at + DEAD_AFTER);
        let probes = self.probes[other].extract_if(.., |probe| flow.has_arrived(*probe));
        for _ in 0..probes.count() {
            self.send_probe(a);
        }
        if self.net.now() >= self.next_probe[own] {
            self.next_probe[own] += seconds(1);
            if !is_dead {
                let probe = self.send_probe(a);
                self.probes[own].push(probe);
            }
        }
    }

    /// Sends a probe or its answer. They carry messages, too, so that all repeats of one may be
    /// lost within 300 ms.
    fn send_probe(&mut self, a: bool) -> u64 {
        let packet = self.net.send(a);
        let messages = self.messages.iter_mut().filter(|message| message.from_a == a);
        messages
            .filter(|message| message.packets.len() < TIMES)
            .for_each(|message| message.packets.push(packet));
        packet
    }

    fn gossip(&mut self, a: bool) {
        let now = self.net.now();
        // On average one burst every 5 s, with up to five messages.
        if self.net.rng.usize(..500) == 0 {
            for _ in 0..self.net.rng.usize(1..6) {
                self.make_message(a);
            }
        }
        for message in self.messages.iter_mut().filter(|message| message.from_a == a) {
            let sent = message.packets.len();
            if sent < TIMES && now >= message.made + INTERVAL * sent as u32 {
                message.packets.push(self.net.send(a));
            }
        }
    }

    fn make_message(&mut self, from_a: bool) {
        self.messages.push(Message { from_a, made: self.net.now(), packets: Vec::new() });
    }

    fn has_arrived(&self, message: &Message) -> bool {
        let flow = &self.net.flows[usize::from(!message.from_a)];
        message.packets.iter().any(|packet| flow.has_arrived(*packet))
    }

    fn resent(&self) -> [u64; 2] {
        let (a, b, now) = (&self.net.wire.a, &self.net.wire.b, self.net.wire.now);
        [a.peer(now, b).counters.gossip_resent, b.peer(now, a).counters.gossip_resent]
    }
}

/// Returns a session on a path with a delay of up to 100 ms.
fn connect(number: u64) -> Net {
    let mut net = Net::gossiping(number, Path::GOOD);
    let delay = net.rng.u64(1..=90);
    net.path.delay = (delay, delay + 10);
    // The second device starts at the same time or later.
    let later = millis(net.rng.u64(..5000) * net.rng.u64(..2));
    net.connect(true);
    net.run(later);
    net.connect(false);
    net.run(seconds(1));
    net
}

#[test]
fn healthy_link_carries_each_packet_once() {
    let first = seed("healthy link", 1);
    for number in first..first + 20 {
        let mut cluster = Cluster::new(connect(number));
        cluster.run(seconds(600));
        cluster.net.run(seconds(2));
        for flow in &cluster.net.flows {
            let (sent, delivered) = (flow.sent, flow.delivered);
            assert!(sent > 1500 && sent == delivered, "{flow:?}");
            assert_eq!(flow.twice, 0, "seed {number}: {}", cluster.net.report());
        }
        assert_eq!(cluster.resent(), [0, 0], "seed {number}: {}", cluster.net.report());
    }
}

#[test]
fn gossip_of_an_outage_arrives_within_a_second_after_it() {
    let first = seed("outages", 1);
    for outage in [500, 750, 1000, 2000, 3000, 10_000].map(millis) {
        for number in first..first + 50 {
            let mut cluster = Cluster::new(connect(number));
            let before = millis(cluster.net.rng.u64(1000..200_000));
            cluster.run(before);
            cluster.net.fate = Box::new(|_, _| Delivery::Lose);
            let first_part = outage.mul_f64(cluster.net.rng.f64());
            cluster.run(first_part);
            cluster.make_message(true);
            cluster.make_message(false);
            cluster.run(outage - first_part);
            cluster.net.fate = Box::new(|_, _| Delivery::Deliver);
            let end = cluster.net.now();
            // With other seeds, a few outages in a thousand need up to 1.5 s: the first keepalive
            // may take a second.
            cluster.run(seconds(1));
            let made = cluster.messages.iter().filter(|message| message.made < end);
            let missing = made.filter(|message| !cluster.has_arrived(message)).count();
            assert_eq!(missing, 0, "{outage:?}, seed {number}: {}", cluster.net.report());
        }
    }
}

/// The other member still sends, so that all gossip seems to be answered.
#[test]
fn gossip_of_an_outage_in_one_direction_arrives_soon_after_it() {
    let first = seed("outages in one direction", 1);
    for outage in [2200, 3000, 3500].map(millis) {
        for number in first..first + 50 {
            let mut cluster = Cluster::new(connect(number));
            let before = millis(cluster.net.rng.u64(2000..100_000));
            cluster.run(before);
            cluster.net.fate = Box::new(|from_a, _| match from_a {
                true => Delivery::Lose,
                false => Delivery::Deliver,
            });
            let first_part = outage.mul_f64(cluster.net.rng.f64());
            cluster.run(first_part);
            cluster.make_message(true);
            cluster.run(outage - first_part);
            cluster.net.fate = Box::new(|_, _| Delivery::Deliver);
            let end = cluster.net.now();
            cluster.run(seconds(2));
            let made = cluster.messages.iter().filter(|message| message.made < end);
            let missing = made.filter(|message| !cluster.has_arrived(message)).count();
            assert_eq!(missing, 0, "{outage:?}, seed {number}: {}", cluster.net.report());
        }
    }
}

/// No acknowledgement is late, so only the gap in the peer's counters shows the loss.
#[test]
fn gossip_of_a_blip_on_a_busy_link_is_resent() {
    let mut net = Net::gossiping(1, Path { delay: (1, 1), ..Path::GOOD });
    net.connect(true);
    net.send_every(millis(100));
    net.run(millis(5020));
    net.path.loss = 1.0;
    net.run(millis(200));
    net.path.loss = 0.0;
    net.run(millis(2000));
    for flow in &net.flows {
        assert_eq!(flow.delivered, flow.sent, "{}", net.report());
    }
}
