//! Two Alertmanagers create a silence each in the middle of an outage. The tests measure how long
//! after the outage the other side has it, also with `resend = "0s"` for comparison.
//!
//! Without resent gossip, silences arrive after up to 10 s, when Alertmanager reconnects to a lost
//! member, or with the next full exchange.
//!
//! The forwarder interrupts the path, not the cable. A pulled cable has its own test: the kernel
//! then repeats its neighbour discovery, and drops packets that wait for the answer when the peer
//! is heard again.

use std::fmt;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;

use crate::support::alertmanager::{Alertmanager, members};
use crate::support::forwarder::over_a_forwarder;
use crate::support::lab::{Family, Lab};
use crate::support::tunnel::{GOSSIP_ONLY, Identity, Tunnel, shared_file};
use crate::support::{millis, seconds, wait_for};

/// An outage in seconds: of the link, or of hushwire on machine2, which is stopped.
#[derive(Clone, Copy, Debug)]
enum Accident {
    LinkCut(u64),
    Stopped(u64),
}

const ACCIDENTS: [Accident; 6] = [
    Accident::LinkCut(1),
    Accident::LinkCut(2),
    Accident::LinkCut(3),
    Accident::LinkCut(10),
    Accident::Stopped(2),
    Accident::Stopped(10),
];

/// Time limit for a silence.
const LIMIT: Duration = seconds(15);

/// Times from machine1 to machine2 and back; none after [`LIMIT`].
type Arrivals = [Option<Duration>; 2];

/// Times after the end of an outage.
struct Outage {
    /// Of two silences made in the outage.
    arrivals: Arrivals,
    /// Of two silences made just after that. They take longer on a busy machine, like the others.
    usual: Arrivals,
}

impl Outage {
    /// Waits for silences made in an outage that has just ended, then for two more.
    fn measure(end: Instant, made: &[String; 2], [alpha, beta]: [&Alertmanager<'_>; 2]) -> Self {
        let arrivals = wait_for_both(end, made, [beta, alpha]);
        let start = Instant::now();
        let later = [alpha, beta].map(|alertmanager| alertmanager.silence("after the outage"));
        Self { arrivals, usual: wait_for_both(start, &later, [beta, alpha]) }
    }

    /// Returns true if both silences arrived within `limit`, and the time that a silence takes
    /// without an outage.
    fn arrived_within(&self, limit: Duration) -> bool {
        let usual = self.usual.iter().flatten().max().copied().unwrap_or_default();
        self.arrivals.iter().all(|time| time.is_some_and(|time| time < limit + usual))
    }
}

impl fmt::Display for Outage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (later {})", described(&self.arrivals), described(&self.usual))
    }
}

#[test]
fn silences_made_in_an_outage_arrive_within_a_second_of_its_end() {
    let (with, without) = std::thread::scope(|scope| {
        let with = scope.spawn(|| outages("30s"));
        let without = scope.spawn(|| outages("0s"));
        (with.join().expect("with resend"), without.join().expect("without resend"))
    });
    for ((accident, with), without) in ACCIDENTS.iter().zip(&with).zip(&without) {
        println!("{accident:?}: {with}; with resend = \"0s\": {without}");
    }
    for (accident, outage) in ACCIDENTS.iter().zip(with) {
        assert!(outage.arrived_within(seconds(1)), "{accident:?}: {outage}");
    }
}

/// Returns how long after `start` each of two silences arrives on the other machine.
fn wait_for_both(start: Instant, made: &[String; 2], readers: [&Alertmanager<'_>; 2]) -> Arrivals {
    let mut times: Arrivals = [None; 2];
    while times.contains(&None) && start.elapsed() < LIMIT {
        for ((time, id), reader) in times.iter_mut().zip(made).zip(readers) {
            if time.is_none() && reader.comment(id).is_some() {
                *time = Some(start.elapsed());
            }
        }
        std::thread::sleep(millis(5));
    }
    times
}

fn described(arrivals: &Arrivals) -> String {
    let time = |time: &Option<Duration>| match time {
        Some(time) => format!("{time:.0?}"),
        None => format!("not within {LIMIT:?}"),
    };
    let [there, back] = arrivals;
    format!("1 -> 2 {}, 2 -> 1 {}", time(there), time(back))
}

/// Runs all accidents, one after the other.
fn outages(resend: &str) -> Vec<Outage> {
    let lab = Lab::new(2);
    let (forwarder, identities) = over_a_forwarder(&lab);
    let file = shared_file(&format!("{GOSSIP_ONLY}[gossip]\nresend = \"{resend}\""), &identities);
    let mut tunnels: Vec<_> = (1..)
        .zip(&identities)
        .map(|(number, identity)| Tunnel::start(lab.machine(number), identity, &file))
        .collect();
    tunnels.iter_mut().for_each(Tunnel::wait_until_attached);
    let members = members(2, Family::V4);
    let alertmanagers = Alertmanager::start_all(&lab, &tunnels);
    for alertmanager in &alertmanagers {
        alertmanager.wait_until_ready(&members);
    }
    let [alpha, beta] = &alertmanagers[..] else { unreachable!() };
    let mut all = Vec::new();
    for accident in ACCIDENTS {
        for alertmanager in &alertmanagers {
            alertmanager.wait_for_members(&members, seconds(30));
        }
        // Let the gossip of the last accident end, and start at a random point of memberlist's
        // probe interval of 1 s.
        std::thread::sleep(millis(2000 + fastrand::u64(..1000)));
        let half = match accident {
            Accident::LinkCut(length) => {
                forwarder.rules().cut = true;
                millis(500 * length)
            }
            Accident::Stopped(length) => {
                tunnels[1].signal_both(Signal::SIGSTOP);
                millis(500 * length)
            }
        };
        std::thread::sleep(half);
        let made = [alpha.silence("from machine1"), beta.silence("from machine2")];
        std::thread::sleep(half);
        let end = Instant::now();
        match accident {
            Accident::LinkCut(_) => forwarder.rules().cut = false,
            Accident::Stopped(_) => tunnels[1].signal_both(Signal::SIGCONT),
        }
        all.push(Outage::measure(end, &made, [alpha, beta]));
    }
    let [to_beta, to_alpha] = [("machine2", 0), ("machine1", 1)]
        .map(|(peer, at)| tunnels[at].peer(peer).counters.gossip_resent);
    println!("resend = {resend:?}: {to_beta} and {to_alpha} datagrams were resent since the start");
    all
}

#[test]
fn silences_arrive_after_a_cable_was_pulled_for_three_seconds() {
    const ROUNDS: usize = 8;
    let lab = Lab::new(2);
    let tunnels = Tunnel::start_all(&lab, &Identity::all(2, Family::V4, &[Family::V4]));
    let members = members(2, Family::V4);
    let alertmanagers = Alertmanager::start_all(&lab, &tunnels);
    for alertmanager in &alertmanagers {
        alertmanager.wait_until_ready(&members);
    }
    let [alpha, beta] = &alertmanagers[..] else { unreachable!() };
    let mut all = Vec::new();
    for _ in 0..ROUNDS {
        for alertmanager in &alertmanagers {
            alertmanager.wait_for_members(&members, seconds(30));
        }
        // Start at a random point of the kernel's neighbour discovery, which repeats every second.
        std::thread::sleep(millis(2000 + fastrand::u64(..1000)));
        lab.unplug(2);
        std::thread::sleep(millis(1500));
        let made = [alpha.silence("from machine1"), beta.silence("from machine2")];
        std::thread::sleep(millis(1500));
        lab.plug(2);
        let outage = Outage::measure(Instant::now(), &made, [alpha, beta]);
        println!("cable pulled for 3 s: {outage}");
        all.push(outage);
    }
    // Gossip is resent after up to 1.05 s, because the kernel may drop earlier packets.
    assert!(all.iter().all(|outage| outage.arrived_within(seconds(2))), "see the times above");
}

#[test]
fn gossip_of_an_outage_survives_a_reload() {
    let lab = Lab::new(2);
    let (forwarder, identities) = over_a_forwarder(&lab);
    let tunnels = Tunnel::start_all(&lab, &identities);
    let [sender, receiver] =
        [1, 2].map(|n| lab.machine(n).udp(&format!("10.99.0.{n}:9094")).expect("a free port"));
    forwarder.rules().cut = true;
    let sent = || tunnels[0].peer("machine2").counters.tx_packets;
    wait_for("machine2 to be down", seconds(30), || {
        (!tunnels[0].peer("machine2").up).then_some(())
    });
    let before = sent();
    sender.send_to(b"gossip", "10.99.0.2:9094").expect("a route");
    wait_for("the worker to read it", seconds(10), || (sent() > before).then_some(()));
    assert!(tunnels[0].hushwire("reload", &[]).status.success());
    forwarder.rules().cut = false;
    receiver.set_nonblocking(true).expect("a socket");
    let mut buffer = [0; 16];
    let (length, _) = wait_for("the gossip", seconds(20), || receiver.recv(&mut buffer).ok());
    assert_eq!(&buffer[..length], b"gossip");
}
