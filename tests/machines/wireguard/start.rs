//! Both ends start and send at the same moment, with 200 new pairs of tunnels, so that their
//! handshakes cross.
//!
//! wireguard-go stalls for 5 to 15 s in most of these starts: each end accepts the other's
//! initiation and drops its own. With hushwire, the first packet of each end must arrive within a
//! second.

use std::net::UdpSocket;
use std::time::{Duration, Instant};

use crate::support::lab::{Family, Lab, overlay};
use crate::support::machine::Machine;
use crate::support::stopwatch::queued;
use crate::support::tunnel::{Identity, Tunnel, shared_file};
use crate::support::{median_and_worst, seconds, wait_for};

const PORT: u16 = 7000;

#[test]
fn first_packets_arrive_within_a_second_of_a_simultaneous_start() {
    // Two labs in parallel, because most of the time is spent on process starts.
    let times = std::thread::scope(|scope| {
        let labs: Vec<_> = (0..2).map(|_| scope.spawn(|| rounds(100))).collect();
        labs.into_iter().flat_map(|lab| lab.join().expect("a round failed")).collect::<Vec<_>>()
    });
    let late = times.iter().find(|(time, queued)| *time >= seconds(1) + *queued);
    let (median, worst) = median_and_worst(times.iter().map(|(time, _)| *time).collect());
    println!(
        "200 new pairs: first packets arrived after {median:.1?} (median), {worst:.1?} (worst)"
    );
    assert_eq!(late, None, "(time, waited for a processor)");
}

fn rounds(count: u32) -> Vec<(Duration, Duration)> {
    let lab = Lab::new(2);
    // Bind only once: a child process of another test has a copy of the socket until it executes
    // its program, which would keep the port in use.
    let inboxes = [1, 2].map(|number| {
        lab.machine(number).udp(&format!("0.0.0.0:{PORT}")).expect("the port is free")
    });
    (0..count).map(|round| first_packets(&lab, &inboxes, round)).collect()
}

/// Starts a new pair. Each end sends a single packet as soon as its interface exists. Returns the
/// time from the later send to the later arrival, and how long the tunnels have waited for a
/// processor.
fn first_packets(lab: &Lab, inboxes: &[UdpSocket; 2], round: u32) -> (Duration, Duration) {
    let identities = Identity::all(2, Family::V4, &[Family::V4]);
    let file = shared_file("", &identities);
    let mut tunnels: Vec<_> =
        (0..2).map(|n| Tunnel::start(lab.machine(n + 1), &identities[n], &file)).collect();
    let (sent, arrived): (Vec<_>, Vec<_>) = std::thread::scope(|scope| {
        let senders: Vec<_> = (1..=2)
            .map(|number| scope.spawn(move || send_one(lab.machine(number), number, round)))
            .collect();
        let receivers: Vec<_> =
            inboxes.iter().map(|inbox| scope.spawn(move || receive(inbox, round))).collect();
        let sent = senders.into_iter().map(|thread| thread.join().expect("sends")).collect();
        (sent, receivers.into_iter().map(|thread| thread.join().expect("receives")).collect())
    });
    let queued = queued(tunnels.iter().flat_map(Tunnel::processes));
    // With SIGTERM, so that the next pair makes new interfaces.
    for tunnel in &mut tunnels {
        tunnel.terminate();
    }
    let (sent, arrived) = (sent.into_iter().max(), arrived.into_iter().max());
    let (sent, arrived): (Instant, Instant) = (sent.expect("two"), arrived.expect("two"));
    (arrived.saturating_duration_since(sent), queued)
}

/// Sends one packet to the other end's overlay address as soon as the address and the route exist.
fn send_one(machine: &Machine, number: usize, round: u32) -> Instant {
    let own = overlay(number, Family::V4);
    let other = format!("{}:{PORT}", overlay(3 - number, Family::V4));
    machine.inside(|| {
        let what = format!("{own} to be there");
        let (socket, _) = wait_for(&what, seconds(5), || UdpSocket::bind((own.as_str(), 0)).ok());
        wait_for("the route", seconds(1), || socket.send_to(&round.to_be_bytes(), &other).ok());
        Instant::now()
    })
}

fn receive(inbox: &UdpSocket, round: u32) -> Instant {
    inbox.set_read_timeout(Some(seconds(10))).expect("a timeout above zero");
    let mut buffer = [0; 16];
    let len = inbox.recv(&mut buffer).expect("the first packet is lost");
    assert_eq!(buffer[..len], round.to_be_bytes(), "a packet of another round");
    Instant::now()
}
