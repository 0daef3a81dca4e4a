//! A copied key is reported, and a peer that is only slow is not.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use hushwire::internals::tunnel::Trouble;
use mock_instant::MockClock;

use crate::net::{millis, seconds};
use crate::wire::{PORT, Station, Wire, gossip, udp};

const A: usize = 0;
const B: usize = 1;
const TICK: Duration = millis(10);

/// The machines A and B, and possibly a third one that talks to A.
struct Machines {
    stations: Vec<Station>,
    start: Instant,
    now: Instant,
    rng: fastrand::Rng,
    /// True if a datagram to a configured endpoint arrives from the sender's [`nat_address`], as
    /// between pods. The reply comes from the configured endpoint, so there are two paths.
    has_nat: bool,
    /// The additional delay of datagrams to a configured endpoint.
    backlog: Duration,
    /// A machine that receives nothing, but keeps sending.
    cut_off: Option<usize>,
    has_alertmanagers: bool,
    in_flight: Vec<Datagram>,
    /// The last report of a copied key by each machine.
    reports: [Option<Trouble>; 3],
}

struct Datagram {
    arrives: Instant,
    from: SocketAddr,
    to: SocketAddr,
    bytes: Vec<u8>,
}

fn nat_address(machine: usize) -> SocketAddr {
    SocketAddr::from(([198, 51, 100, machine as u8], PORT))
}

impl Machines {
    fn connected(seed: u64, has_nat: bool) -> Self {
        MockClock::set_time(Duration::ZERO);
        let Wire { now, mut a, mut b, .. } = Wire::with(Some(gossip()));
        a.add_peer(now, &b, true);
        b.add_peer(now, &a, true);
        let mut machines = Self {
            stations: vec![a, b],
            start: now,
            now,
            rng: fastrand::Rng::with_seed(seed),
            has_nat,
            backlog: Duration::ZERO,
            cut_off: None,
            has_alertmanagers: true,
            in_flight: Vec::new(),
            reports: [None; 3],
        };
        let time = millis(machines.rng.u64(3000..4000));
        machines.run(&[A, B], time);
        machines
    }

    /// Gives a machine a new device, as a reload does. `Net::restart` explains the clock.
    fn reload(&mut self, machine: usize) {
        let peer = if machine == A { B } else { A };
        let [station, peer] = self.stations.get_disjoint_mut([machine, peer]).unwrap();
        MockClock::set_time(Duration::ZERO);
        station.restart(self.rng.u64(..), self.now, Some(gossip()));
        station.add_peer(self.now, peer, false);
        MockClock::set_time(self.now - self.start);
        station.add_peer(self.now, peer, true);
    }

    /// Advances the time. Only these machines get the CPU, and datagrams for the others wait.
    fn run(&mut self, running: &[usize], time: Duration) {
        let end = self.now + time;
        while self.now < end {
            self.now += TICK;
            MockClock::set_time(self.now - self.start);
            for &machine in running {
                self.step(machine);
            }
        }
    }

    fn step(&mut self, machine: usize) {
        let (now, station) = (self.now, &mut self.stations[machine]);
        station.timeout(now);
        if self.has_alertmanagers && self.rng.u8(..20) == 0 {
            let to = if machine == A { "10.99.0.2" } else { "10.99.0.1" };
            station.send(now, &udp(&station.overlay, to, b"gossip"));
        }

        let (own, nat) = (station.address, nat_address(machine));
        let has_arrived = |it: &mut Datagram| it.arrives <= now && [own, nat].contains(&it.to);
        for datagram in self.in_flight.extract_if(.., has_arrived) {
            if self.cut_off != Some(machine) {
                station.receive(now, datagram.from, &datagram.bytes);
            }
        }

        for (to, bytes) in station.sent.drain(..) {
            let is_reply = (0..3).any(|other| to == nat_address(other));
            let from = if self.has_nat && !is_reply { nat } else { own };
            let arrives = now + if is_reply { TICK } else { TICK + self.backlog };
            self.in_flight.push(Datagram { arrives, from, to, bytes });
        }

        let trouble = station.device.health(now)[0].1.trouble;
        if matches!(trouble, Some(Trouble::OurKeyInUse | Trouble::KeyInUseAt(_))) {
            self.reports[machine] = trouble;
        }
    }

    /// Reloads A, and stops when B has responded to the handshake but not yet seen it confirmed.
    fn begin_reload(&mut self) {
        self.reload(A);
        self.run(&[A], TICK);
        self.run(&[B], TICK);
    }

    #[track_caller]
    fn assert_recovery_without_a_report(&mut self, seed: u64) {
        (self.cut_off, self.backlog) = (None, Duration::ZERO);
        self.run(&[A, B], seconds(10));
        assert_eq!(self.reports, [None; 3], "seed {seed}");
        for station in &self.stations[..2] {
            assert_eq!(station.device.health(self.now)[0].1.down_since, None, "seed {seed}");
        }
    }
}

#[test]
fn burst_of_the_old_session_after_a_reload_is_no_copy() {
    let mut machines = Machines::connected(0, false);
    machines.begin_reload();
    machines.run(&[A], millis(1500));
    for _ in 0..5 {
        machines.stations[B].send(machines.now, &udp("10.99.0.2", "10.99.0.1", b"late"));
    }
    machines.assert_recovery_without_a_report(0);
}

#[test]
fn peer_that_stays_with_the_old_session_after_a_reload_is_no_copy() {
    let mut machines = Machines::connected(0, false);
    machines.begin_reload();
    machines.cut_off = Some(B);
    machines.run(&[A, B], seconds(20));
    machines.assert_recovery_without_a_report(0);
}

/// The removed machine keeps sending in its last session, from the same IP address as B.
#[test]
fn removed_machine_behind_the_router_of_a_stalled_peer_is_no_copy() {
    let mut machines = Machines::connected(0, false);
    let mut removed = Station::new(3, machines.now, Some(gossip()));
    removed.address = SocketAddr::new(machines.stations[B].address.ip(), PORT + 1);
    machines.stations[A].add_peer(machines.now, &removed, false);
    removed.add_peer(machines.now, &machines.stations[A], true);
    machines.stations.push(removed);
    machines.run(&[A, B, 2], seconds(2));

    machines.reload(A);
    machines.run(&[A, B, 2], seconds(2));
    machines.run(&[A, 2], seconds(5));
    machines.assert_recovery_without_a_report(0);
}

/// Lets two pods get the CPU at random, and calls `disturb` before each turn.
fn stall_at_random(disturb: impl Fn(&mut Machines)) {
    for seed in 0..30 {
        let mut machines = Machines::connected(seed, true);
        for _ in 0..40 {
            disturb(&mut machines);
            let running = machines.rng.choice([&[A][..], &[B], &[A, B], &[]]).unwrap();
            let longest = machines.rng.choice([100, 5000]).unwrap();
            let time = millis(machines.rng.u64(1..longest));
            machines.run(running, time);
        }
        machines.assert_recovery_without_a_report(seed);
    }
}

#[test]
fn stalled_peer_behind_nat_is_no_copy() {
    stall_at_random(|_| {});
}

#[test]
fn stalled_peer_with_one_congested_path_is_no_copy() {
    stall_at_random(|machines| machines.backlog = millis(machines.rng.u64(..3000)));
}

#[test]
fn stalled_peer_that_reloads_is_no_copy() {
    stall_at_random(|machines| {
        machines.backlog = millis(machines.rng.u64(..1000));
        if let machine @ (A | B) = machines.rng.usize(..10) {
            machines.reload(machine);
        }
    });
}

#[test]
fn real_copy_is_reported_by_all_three_machines_until_it_stops() {
    const COPY: usize = 2;
    for seed in 0..20 {
        let mut machines = Machines::connected(seed, seed % 2 == 0);
        machines.has_alertmanagers = seed % 4 < 2;
        let address = SocketAddr::from(([192, 0, 2, 3], PORT));
        machines.stations.push(Station { address, ..Station::new(2, machines.now, None) });
        machines.reload(COPY);

        // Keepalives alone give fewer signs.
        let limit = seconds(if machines.has_alertmanagers { 10 } else { 20 });
        machines.run(&[A, B, COPY], limit);
        for _ in 0..30 {
            let Some(Trouble::KeyInUseAt(named)) = machines.reports[A].take() else {
                panic!("seed {seed}: A reports no copy")
            };
            // Behind NAT, neither machine has the configured address, so A cannot tell them apart.
            assert!(machines.has_nat || named == address, "seed {seed}: {named}");
            machines.run(&[A, B, COPY], seconds(1));
        }
        assert_eq!(machines.reports[B..], [Some(Trouble::OurKeyInUse); 2], "seed {seed}");

        // A may stay in the copy's session until an idle B initiates, after up to 30 s. The
        // evidence then lasts for another 10 s.
        machines.run(&[A, B], seconds(45));
        machines.reports = [None; 3];
        machines.assert_recovery_without_a_report(seed);
    }
}
