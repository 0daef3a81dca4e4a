//! When a device ends its Alertmanager's connection attempts to an unreachable peer, and when it
//! leaves them alone.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use hushwire::internals::net::ip::Headers;
use hushwire::internals::net::tcp::{ACK, RST, SYN, Segment};
use mock_instant::MockClock;

use crate::net::{millis, seconds};
use crate::wire::{GOSSIP, Station, gossip};

const AT_ONCE: Duration = millis(10);
/// A peer's last keepalive is up to a second older than a cut.
const EARLIEST: Duration = seconds(2);
const LATEST: Duration = millis(3200);

const PAIR: &[(u8, u8)] = &[(1, 2), (2, 1)];
const ANY_DIRECTION: [&[(u8, u8)]; 3] = [PAIR, &[(1, 2)], &[(2, 1)]];
const FIRST_CUT_OFF: &[(u8, u8)] = &[(1, 2), (2, 1), (1, 3), (3, 1)];

/// How memberlist begins a periodic state exchange, and a reconnect.
const STATE: &[u8] = b"\x06\x83\xa4Join\xc2\xa5Nodes\x03\xacUserStateLen\x00";
const JOIN: &[u8] = b"\x06\x83\xa4Join\xc3\xa5Nodes\x03\xacUserStateLen\x00";
/// How `hushwire wait --cluster` asks a member for its state.
const QUERY: &[u8] = b"\x06\x83\xa5Nodes\x00\xacUserStateLen\x00\xa4Join\xc2";

#[test]
fn connections_end_from_the_third_second_of_a_cut_until_the_peer_is_heard() {
    for seed in 0..20 {
        let mut mesh = Mesh::of(3, seed);
        mesh.lost = PAIR;
        let waiting = [mesh.dial(2, GOSSIP), mesh.dial(2, GOSSIP)];
        assert_eq!(mesh.run(EARLIEST), [], "seed {seed}");
        assert_eq!(mesh.run(LATEST - EARLIEST), waiting.map(End::Unreachable), "seed {seed}");

        // The session expires meanwhile.
        for _ in 0..=seed {
            assert_eq!(mesh.run(seconds(11)), [], "seed {seed}");
            let (syn, _) = (mesh.dial(2, GOSSIP), mesh.dial(3, GOSSIP));
            assert_eq!(mesh.run(AT_ONCE), [End::Unreachable(syn)], "seed {seed}");
        }

        mesh.lost = &[];
        let before = mesh.second_heard();
        while mesh.second_heard() == before {
            mesh.run(millis(1));
        }
        assert_eq!(mesh.keep_dialing(seconds(10)), [], "seed {seed}");
    }
}

#[test]
fn cut_in_one_direction_counts_for_both_ends() {
    for (lost, limit) in [(&[(2, 1)], LATEST), (&[(1, 2)], seconds(6))] {
        for seed in 0..10 {
            let mut mesh = Mesh::of(3, seed);
            mesh.lost = lost;
            let syn = mesh.dial(2, GOSSIP);
            assert_eq!(mesh.run(limit), [End::Unreachable(syn)], "{lost:?}, seed {seed}");

            mesh.lost = &[];
            mesh.establish(2);
            assert_eq!(mesh.keep_dialing(seconds(10)), [], "{lost:?}, seed {seed}");
        }
    }
}

/// With TLS, it is the only connection to that member.
#[test]
fn open_connection_is_never_reset() {
    for lost in ANY_DIRECTION {
        let mut mesh = Mesh::of(3, 1);
        let open = mesh.establish(2);
        mesh.lost = lost;
        for _ in 0..60 {
            mesh.send_data(1, open, b"ping");
            assert_eq!(mesh.run(seconds(1)), [], "{lost:?}");
        }
        let syn = mesh.dial(2, GOSSIP);
        assert_eq!(mesh.run(AT_ONCE), [End::Unreachable(syn)], "{lost:?}");
    }
}

#[test]
fn attempts_stay_unless_the_receiver_is_seen_to_exchange_its_state_every_5_s() {
    type History = fn(&mut Mesh);
    let histories: [(&str, History); 12] = [
        ("nothing is known", |_| {}),
        ("the default of 60 s", |mesh| mesh.exchange_every(seconds(60), STATE)),
        ("20 s", |mesh| mesh.exchange_every(seconds(20), STATE)),
        ("6 s", |mesh| mesh.exchange_every(seconds(6), STATE)),
        ("reconnects", |mesh| mesh.exchange_every(seconds(1), JOIN)),
        ("TLS", |mesh| mesh.exchange_every(seconds(5), b"\x16\x03\x01")),
        ("only the sender is fast", |mesh| {
            for _ in 0..3 {
                let open = mesh.establish(2);
                mesh.send_data(1, open, STATE);
                mesh.close(open);
                mesh.run(seconds(1));
            }
        }),
        ("only the third member is fast", |mesh| {
            for _ in 0..3 {
                let open = mesh.respond(3, STATE, STATE);
                mesh.close(open);
                mesh.run(seconds(1));
            }
        }),
        ("a command polls", |mesh| {
            for _ in 0..3 {
                mesh.respond_to_query();
                mesh.run(seconds(1));
            }
        }),
        ("an outage has delayed a FIN", |mesh| {
            let open = mesh.respond(2, STATE, STATE);
            mesh.run(seconds(28));
            mesh.close(open);
            mesh.run(seconds(2));
            mesh.exchange_every(seconds(20), STATE);
        }),
        ("the peer has reset an exchange", |mesh| {
            mesh.respond(2, STATE, STATE);
            mesh.run(seconds(10));
            mesh.exchange_every(seconds(10), STATE);
        }),
        ("it has restarted with other flags", |mesh| {
            mesh.exchange_every(seconds(5), STATE);
            mesh.respond(2, JOIN, JOIN);
        }),
    ];
    for (name, history) in histories {
        for lost in ANY_DIRECTION {
            let mut mesh = Mesh::without_exchanges(&[Kind::Member; 3], 1);
            history(&mut mesh);
            mesh.lost = lost;
            assert_eq!(mesh.keep_dialing(seconds(30)), [], "{name}, {lost:?}");
        }
    }
}

#[test]
fn query_of_a_command_does_not_hide_the_interval() {
    let mut mesh = Mesh::without_exchanges(&[Kind::Member; 3], 1);
    for _ in 0..2 {
        let open = mesh.respond(2, STATE, STATE);
        mesh.respond_to_query();
        mesh.close(open);
        mesh.run(seconds(5));
    }
    mesh.respond_to_query();
    mesh.lost = PAIR;
    let syn = mesh.dial(2, GOSSIP);
    assert_eq!(mesh.run(LATEST), [End::Unreachable(syn)]);
}

#[test]
fn slow_transfer_of_a_large_state_does_not_hide_the_interval() {
    let mut mesh = Mesh::without_exchanges(&[Kind::Member; 3], 1);
    for _ in 0..2 {
        let open = mesh.respond(2, STATE, STATE);
        mesh.run(seconds(3));
        mesh.close(open);
        mesh.run(millis(5400));
    }
    mesh.lost = PAIR;
    let syn = mesh.dial(2, GOSSIP);
    assert_eq!(mesh.run(LATEST), [End::Unreachable(syn)]);
}

#[test]
fn evidence_of_the_interval_expires_only_while_the_peer_is_heard() {
    for lost in ANY_DIRECTION {
        let mut mesh = Mesh::of(3, 1);
        mesh.lost = lost;
        mesh.run(seconds(600));
        let syn = mesh.dial(2, GOSSIP);
        assert_eq!(mesh.run(AT_ONCE), [End::Unreachable(syn)], "{lost:?}");

        // The peer is heard again, and no exchange has been seen for over five minutes.
        mesh.lost = &[];
        mesh.run(seconds(10));
        mesh.lost = lost;
        assert_eq!(mesh.keep_dialing(seconds(10)), [], "{lost:?}");
    }
}

#[test]
fn member_that_reaches_no_other_keeps_its_connections() {
    let cases =
        [(2, PAIR), (3, FIRST_CUT_OFF), (3, &[(1, 2), (1, 3)][..]), (3, &[(2, 1), (3, 1)][..])];
    for (size, lost) in cases {
        for seed in 0..20 {
            let mut mesh = Mesh::of(size, seed);
            mesh.lost = lost;
            assert_eq!(mesh.keep_dialing(millis(2500 + 370 * seed)), [], "{lost:?}, seed {seed}");
            mesh.lost = &[];
            assert_eq!(mesh.keep_dialing(seconds(8)), [], "after {lost:?}, seed {seed}");
        }
    }
}

#[test]
fn resets_begin_when_only_another_peer_returns() {
    let mut mesh = Mesh::of(3, 1);
    mesh.lost = FIRST_CUT_OFF;
    mesh.run(seconds(20));
    mesh.lost = PAIR;
    let syn = mesh.dial(2, GOSSIP);
    assert_eq!(mesh.run(seconds(3)), []);
    assert_eq!(mesh.run(seconds(3)), [End::Unreachable(syn)]);
}

#[test]
fn other_ports_a_bare_device_and_a_pair_beside_a_client_are_left_alone() {
    use Kind::{Bare, Client, Member};
    for (kinds, port) in [
        ([Member, Member, Member], 9093),
        ([Bare, Member, Member], GOSSIP),
        ([Member, Member, Client], GOSSIP),
    ] {
        let mut mesh = Mesh::with(&kinds, 1);
        mesh.lost = PAIR;
        for _ in 0..30 {
            mesh.dial(2, port);
            assert_eq!(mesh.run(seconds(1)), [], "{kinds:?}, port {port}");
        }
    }
}

#[test]
fn silence_of_another_wireguard_is_no_outage() {
    let mut mesh = Mesh::with(&[Kind::Member, Kind::Bare, Kind::Member], 1);
    for pause in 1..40 {
        mesh.exchange_every(AT_ONCE, STATE);
        mesh.dial(2, GOSSIP);
        assert_eq!(mesh.run(seconds(pause)), []);
    }
    mesh.lost = PAIR;
    let syn = mesh.dial(2, GOSSIP);
    assert_eq!(mesh.run(LATEST), [End::Unreachable(syn)]);
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Member,
    /// A machine without an Alertmanager.
    Client,
    /// A member behind another WireGuard.
    Bare,
}

/// What ends a connection of the first machine.
#[derive(Debug, PartialEq)]
enum End {
    /// ICMP's "host unreachable", which quotes this SYN.
    Unreachable(Segment),
    Reset(Segment),
}

/// Machines that are all peers of each other, on links without delay. Their numbers begin with 1.
struct Mesh {
    stations: Vec<Station>,
    /// The senders and receivers between which datagrams are lost.
    lost: &'static [(u8, u8)],
    start: Instant,
    now: Instant,
    next_port: u16,
}

impl Mesh {
    fn of(size: usize, seed: u64) -> Self {
        Self::with(&vec![Kind::Member; size], seed)
    }

    /// The second machine's member has exchanged its state as often as with the launcher's timers.
    fn with(kinds: &[Kind], seed: u64) -> Self {
        let mut mesh = Self::without_exchanges(kinds, seed);
        mesh.exchange_every(seconds(5), STATE);
        mesh
    }

    /// The seed decides the phases of the keepalives.
    #[expect(clippy::disallowed_methods, reason = "a test owns the clock")]
    fn without_exchanges(kinds: &[Kind], seed: u64) -> Self {
        MockClock::set_time(Duration::ZERO);
        let (now, mut rng) = (Instant::now(), fastrand::Rng::with_seed(seed));
        let station =
            |(n, kind): (u8, &Kind)| Station::new(n, now, (*kind != Kind::Bare).then(gossip));
        let stations = (1..).zip(kinds).map(station).collect();
        let mut mesh = Self { stations, lost: &[], start: now, now, next_port: 40_000 };

        for pair in (0..kinds.len()).flat_map(|a| (0..a).map(move |b| [a, b])) {
            for [own, other] in [pair, [pair[1], pair[0]]] {
                let [station, peer] = mesh.stations.get_disjoint_mut([own, other]).unwrap();
                station.add_peer(mesh.now, peer, own < other);
                if kinds[other] != Kind::Client {
                    let [there, here] = [&peer, &station].map(|it| it.overlay.parse().unwrap());
                    station.device.set_members(&peer.public_key(), there, here);
                }
            }
            mesh.run(millis(rng.u64(5000..6000)));
        }
        mesh
    }

    /// Sends a SYN from the first machine, and returns it.
    fn dial(&mut self, machine: u8, port: u16) -> Segment {
        self.next_port += 1;
        let from = SocketAddr::from(([10, 99, 0, 1], self.next_port));
        let to = SocketAddr::from(([10, 99, 0, machine], port));
        let syn = Segment { from, to, sequence: 100, acknowledged: 0, flags: SYN };
        self.send(1, syn);
        syn
    }

    /// Connects the first machine to another, and returns its last segment.
    fn establish(&mut self, machine: u8) -> Segment {
        let Segment { from, to, .. } = self.dial(machine, GOSSIP);
        self.send(
            machine.into(),
            Segment { from: to, to: from, sequence: 500, acknowledged: 101, flags: SYN | ACK },
        );
        let ack = Segment { from, to, sequence: 101, acknowledged: 501, flags: ACK };
        self.send(1, ack);
        ack
    }

    /// Exchanges a message with the second machine three times, each time on a new connection of
    /// that machine, and with a pause after it.
    fn exchange_every(&mut self, pause: Duration, message: &[u8]) {
        for _ in 0..3 {
            let open = self.respond(2, message, message);
            self.close(open);
            self.run(pause);
        }
    }

    /// Sends the first machine's state to a command on the second one, in a cluster with a label.
    fn respond_to_query(&mut self) {
        let open = self.respond(2, &[b"\xf4\x03lab", QUERY].concat(), STATE);
        self.close(open);
    }

    /// Lets the first machine accept a connection of another, and respond to its request. Returns
    /// the first machine's next segment.
    fn respond(&mut self, machine: u8, request: &[u8], response: &[u8]) -> Segment {
        self.next_port += 1;
        let from = ([10, 99, 0, 1], GOSSIP).into();
        let to = ([10, 99, 0, machine], self.next_port).into();
        let open = Segment { from, to, sequence: 500, acknowledged: 101, flags: ACK };
        self.send(1, Segment { flags: SYN | ACK, ..open });
        self.send_data(machine.into(), Segment { from: to, to: from, ..open }, request);
        self.send_data(1, open, response);
        open
    }

    /// Sends data on a connection. No device checks the checksums.
    fn send_data(&mut self, machine: usize, open: Segment, data: &[u8]) {
        let mut packet = [&open.to_packet().unwrap(), data].concat();
        let length = u16::try_from(packet.len()).unwrap();
        packet[2..4].copy_from_slice(&length.to_be_bytes());
        self.stations[machine - 1].send(self.now, &packet);
        self.deliver();
    }

    fn close(&mut self, open: Segment) {
        const FIN: u8 = 1;
        self.send(1, Segment { flags: FIN | ACK, ..open });
    }

    fn send(&mut self, machine: usize, segment: Segment) {
        self.stations[machine - 1].send(self.now, &segment.to_packet().unwrap());
        self.deliver();
    }

    /// Like [`Self::run`], while the first machine dials the second one five times a second.
    fn keep_dialing(&mut self, time: Duration) -> Vec<End> {
        let (end, mut ends) = (self.now + time, Vec::new());
        while self.now < end {
            self.dial(2, GOSSIP);
            ends.extend(self.run(millis(200).min(end - self.now)));
        }
        ends
    }

    /// Advances the time from timer to timer, and returns what has ended connections of the first
    /// machine.
    fn run(&mut self, time: Duration) -> Vec<End> {
        let end = self.now + time;
        self.deliver();
        while self.now < end {
            let timeouts = self.stations.iter().filter_map(|it| it.device.next_timeout());
            self.now = timeouts.fold(end, Instant::min).max(self.now);
            MockClock::set_time(self.now - self.start);
            self.stations.iter_mut().for_each(|station| station.timeout(self.now));
            self.deliver();
        }

        let segment = |packet: &[u8]| Segment::of(&Headers::of(packet)?, packet);
        let end_of = |packet: Vec<u8>| match segment(&packet) {
            Some(segment) => (segment.flags & RST != 0).then_some(End::Reset(segment)),
            None => {
                assert_eq!(packet[20..22], [3, 1], "ICMP's type and code");
                Some(End::Unreachable(segment(&packet[28..]).unwrap()))
            }
        };
        self.stations[0].received.drain(..).filter_map(end_of).collect()
    }

    fn deliver(&mut self) {
        while let Some((sender, station)) =
            (1..).zip(&mut self.stations).find(|(_, it)| !it.sent.is_empty())
        {
            let (from, (to, datagram)) = (station.address, station.sent.remove(0));
            for (receiver, station) in (1..).zip(&mut self.stations) {
                if station.address == to && !self.lost.contains(&(sender, receiver)) {
                    station.receive(self.now, from, &datagram);
                }
            }
        }
    }

    fn second_heard(&self) -> Option<Instant> {
        self.stations[0].peer(self.now, &self.stations[1]).last_heard
    }
}
