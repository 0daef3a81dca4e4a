//! Small datagrams during TCP transfers. Times are printed and not asserted, because the machine
//! may be busy.

use std::io::{Read, Write};
use std::net::{TcpStream, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;

use crate::support::capture::Capture;
use crate::support::process::resident;
use crate::support::tunnel::HUSHWIRE;
use crate::support::{millis, seconds, wait_for};
use crate::wireguard::pair::Pair;

const STREAMS: usize = 4;
const ECHOES: usize = 200;
const LARGE_PACKETS: usize = 12;
/// As many as the packet loop receives in a turn.
const ARRIVING: usize = 64;

/// Runs a function while TCP streams fill the tunnel from left to right.
fn beside_streams<T>(pair: &Pair, run: impl FnOnce() -> T) -> T {
    for machine in &pair.places {
        // BBR ignores ECN marks and losses. A namespace may set CUBIC only if the host allows it;
        // Reno is always allowed.
        machine.sysctl("net/ipv4/tcp_congestion_control", "reno");
    }
    let listener = pair.places[1].listen("10.99.0.2:0").expect("cannot listen");
    let address = listener.local_addr().expect("it is bound");
    let over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        for _ in 0..STREAMS {
            let near = pair.places[0].connect(address, seconds(5)).expect("cannot connect");
            let (far, _) = listener.accept().expect("cannot accept");
            let over = &over;
            scope.spawn(move || fill(near, over));
            scope.spawn(move || empty(far));
        }
        // Wait until slow start is over.
        std::thread::sleep(millis(300));
        let end = End(&over);
        let result = run();
        drop(end);
        result
    })
}

/// Ends the streams on drop. When a test fails, the scope would otherwise wait for them forever.
struct End<'a>(&'a AtomicBool);

impl Drop for End<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn fill(mut stream: TcpStream, over: &AtomicBool) {
    stream.set_write_timeout(Some(seconds(10))).expect("an option of sockets");
    let bytes = vec![7; 256 * 1024];
    while !over.load(Ordering::Relaxed) {
        stream.write_all(&bytes).expect("cannot write");
    }
}

fn empty(mut stream: TcpStream) {
    let mut buffer = vec![0; 256 * 1024];
    while stream.read(&mut buffer).expect("cannot read") > 0 {}
}

/// Sends echo requests one after the other and returns the round-trip times; none may be lost.
fn echoes(sender: &UdpSocket, echo: &UdpSocket) -> Vec<Duration> {
    let (mut buffer, to) = ([0; 300], echo.local_addr().expect("it is bound"));
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let mut buffer = [0; 300];
            for _ in 0..ECHOES {
                let (len, from) = echo.recv_from(&mut buffer).expect("a request is lost");
                echo.send_to(&buffer[..len], from).expect("cannot answer");
            }
        });
        let times = (0..ECHOES).map(|number| {
            let (start, request) = (Instant::now(), [number as u8; 200]);
            sender.send_to(&request, to).expect("cannot send");
            let len = sender.recv(&mut buffer).expect("an answer is lost");
            assert_eq!(buffer[..len], request);
            let took = start.elapsed();
            std::thread::sleep(millis(5));
            took
        });
        times.collect()
    })
}

#[test]
fn no_datagram_is_lost_during_four_tcp_streams() {
    let pair = Pair::new([HUSHWIRE; 2], "");
    pair.adjust(1420, 1500, "192.0.2.2");
    let [sender, echo] = [(0, "10.99.0.1:0"), (1, "10.99.0.2:9094")].map(|(index, address)| {
        let socket = pair.places[index].udp(address).expect("cannot bind");
        socket.set_read_timeout(Some(seconds(3))).expect("an option of sockets");
        socket
    });
    let print = |what: &str, mut times: Vec<Duration>| {
        times.sort();
        let [median, p99] = [ECHOES / 2, ECHOES * 99 / 100].map(|at| times[at]);
        println!("{what}: {ECHOES} echoes, median {median:.0?}, 99th percentile {p99:.0?}");
    };
    print("alone", echoes(&sender, &echo));
    print("during streams", beside_streams(&pair, || echoes(&sender, &echo)));
    let memory = pair.devices.each_ref().map(|device| resident(device.id()) / 1024);
    println!("resident memory afterwards: {memory:?} KiB");
}

/// Stops the left device.
fn stop(pair: &Pair) {
    pair.devices[0].signal(Signal::SIGSTOP);
    wait_for("a stopped process", seconds(5), || pair.devices[0].is_stopped().then_some(()));
}

/// All packets wait in the queue of the interface when the process continues, and the small one is
/// the last.
#[test]
fn small_datagram_overtakes_queued_large_packets() {
    let pair = Pair::new([HUSHWIRE; 2], "");
    pair.adjust(1420, 1500, "192.0.2.2");
    // BBR may pace the segments.
    pair.places[0].sysctl("net/ipv4/tcp_congestion_control", "reno");
    let listener = pair.places[1].listen("10.99.0.2:0").expect("cannot listen");
    let address = listener.local_addr().expect("it is bound");
    let connect = |_| {
        let near = pair.places[0].connect(address, seconds(5)).expect("cannot connect");
        (near, listener.accept().expect("cannot accept"))
    };
    let mut streams: Vec<_> = (0..LARGE_PACKETS).map(connect).collect();
    let [sender, receiver] = [(0, "10.99.0.1:9094"), (1, "10.99.0.2:9094")]
        .map(|(index, address)| pair.places[index].udp(address).expect("cannot bind"));
    receiver.set_read_timeout(Some(seconds(5))).expect("an option of sockets");

    stop(&pair);
    let capture = Capture::start(&pair.places[1], "wg0");
    for (near, _) in &mut streams {
        // Less than the initial congestion window.
        near.write_all(&[7; 8 * 1368]).expect("cannot write");
    }
    sender.send_to(&[7; 200], "10.99.0.2:9094").expect("cannot send");
    pair.devices[0].signal(Signal::SIGCONT);
    receiver.recv(&mut [0; 300]).expect("the datagram is lost");
    for (_, (far, _)) in &mut streams {
        far.read_exact(&mut [0; 8 * 1368]).expect("cannot read");
    }

    // Ignore acknowledgements without data, which are shorter.
    let captured = capture.stop();
    let from_left =
        captured.raw().iter().filter(|packet| packet.get(12..16) == Some(&[10, 99, 0, 1]));
    let lengths: Vec<_> = from_left.map(Vec::len).filter(|len| *len > 100).collect();
    assert!(lengths.len() > LARGE_PACKETS, "{lengths:?}");
    assert_eq!(lengths[0], 200 + 28, "{lengths:?}");
}

/// Datagrams of several peers arrive one by one. They must not wait for all that this machine
/// sends.
#[test]
fn datagrams_arrive_before_many_small_packets_have_left() {
    let pair = Pair::new([HUSHWIRE; 2], "");
    pair.adjust(1420, 1500, "192.0.2.2");
    let [left, right] = [(0, "10.99.0.1:9094"), (1, "10.99.0.2:9094")]
        .map(|(index, address)| pair.places[index].udp(address).expect("cannot bind"));

    let received = || {
        let frames = ["$1 == \"eth0:\" { print $3 }", "/proc/net/dev"];
        pair.homes[0].run("awk", &frames).trim().parse::<usize>().expect("a number")
    };
    stop(&pair);
    let before = received();
    for number in 0..ARRIVING {
        // The kernel joins datagrams with the next one unless that is longer.
        right.send_to(&vec![7; 16 * (number + 1)], "10.99.0.1:9094").expect("cannot send");
    }
    wait_for("all datagrams", seconds(5), || (received() >= before + ARRIVING).then_some(()));
    for _ in 0..30 * ARRIVING {
        left.send_to(&[7; 40], "10.99.0.2:9094").expect("cannot send");
    }
    pair.devices[0].signal(Signal::SIGCONT);
    right.set_read_timeout(Some(seconds(5))).expect("an option of sockets");
    for _ in 0..2 * ARRIVING {
        right.recv(&mut [0; 64]).expect("a packet is lost");
    }
    left.set_nonblocking(true).expect("an option of sockets");
    let arrived = (0..ARRIVING).take_while(|_| left.recv(&mut [0; 2048]).is_ok()).count();
    assert_eq!(arrived, ARRIVING);
}
