//! The traffic between the machines. Threads of the bench use sockets inside the machines, because
//! other programs would add their own load.

use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use nix::sys::socket::{setsockopt, sockopt};

use crate::link::Tunnel;
use crate::support::iperf3::iperf3;
use crate::support::machine::Machine;
use crate::support::millis;

/// Port of all receivers.
const PORT: u16 = 9094;
/// The default of Linux. Results with another default of the host could not be compared.
pub(crate) const CONGESTION_CONTROL: &str = "cubic";
/// A large receive buffer: datagrams that it cannot hold would count as lost in the tunnel.
const SINK_BUFFER: usize = 4 << 20;
/// Time after which the last datagrams have arrived.
const SETTLE: Duration = millis(200);

/// The direction of a transfer.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Direction {
    LeftToRight,
    RightToLeft,
}

/// The result of a TCP transfer.
pub(crate) struct Transfer {
    pub(crate) gigabits_per_second: f64,
    pub(crate) gigabytes: f64,
    /// TCP segments that were sent again.
    pub(crate) resent: f64,
}

/// Transfers data by TCP for some seconds.
pub(crate) fn tcp(
    tunnel: &Tunnel<'_>,
    direction: Direction,
    streams: u32,
    seconds: u64,
) -> Transfer {
    let [time, streams] = [seconds.to_string(), streams.to_string()];
    let mut options = vec!["--time", &time, "--parallel", &streams];
    options.extend(["--congestion", CONGESTION_CONTROL]);
    if direction == Direction::RightToLeft {
        options.push("--reverse");
    }
    let link = tunnel.link;
    let report = iperf3(&link.left, &link.right, &tunnel.right_address(), &options);
    let sum = |end: &str, what: &str| {
        let value = report["end"][end][what].as_f64();
        value.unwrap_or_else(|| panic!("no {what} in {report}"))
    };
    Transfer {
        gigabits_per_second: sum("sum_received", "bits_per_second") / 1e9,
        gigabytes: sum("sum_received", "bytes") / 1e9,
        resent: sum("sum_sent", "retransmits"),
    }
}

/// The result of a stream of datagrams.
pub(crate) struct Flood {
    pub(crate) delivered: u64,
    pub(crate) time: Duration,
}

impl Flood {
    /// Returns the delivered datagrams per second.
    pub(crate) fn rate(&self) -> f64 {
        self.delivered as f64 / self.time.as_secs_f64()
    }
}

/// Sends datagrams of `payload` bytes at a rate, or as fast as possible.
pub(crate) fn udp(from: &Machine, to: &[Target<'_>], payload: usize, pace: Pace) -> Flood {
    let sender = from.udp("0.0.0.0:0").expect("cannot bind");
    let sinks: Vec<_> = to.iter().map(|target| sink(target.machine)).collect();
    let over = AtomicBool::new(false);
    thread::scope(|scope| {
        let counts: Vec<_> =
            sinks.iter().map(|socket| scope.spawn(|| count_until(socket, &over))).collect();
        let time = send(&sender, to, payload, pace);
        thread::sleep(SETTLE);
        over.store(true, Ordering::Relaxed);
        let delivered = counts.into_iter().map(|count| count.join().expect("a sink failed")).sum();
        Flood { delivered, time }
    })
}

/// A receiver of datagrams.
pub(crate) struct Target<'m> {
    pub(crate) machine: &'m Machine,
    pub(crate) address: String,
}

/// Rate and duration of a stream.
#[derive(Clone, Copy)]
pub(crate) struct Pace {
    /// Datagrams per second; `None` for as fast as possible.
    pub(crate) rate: Option<u32>,
    pub(crate) time: Duration,
}

fn sink(machine: &Machine) -> UdpSocket {
    let socket = machine.udp(&format!("0.0.0.0:{PORT}")).expect("cannot bind");
    setsockopt(&socket, sockopt::RcvBuf, &SINK_BUFFER).expect("cannot size a socket buffer");
    socket.set_read_timeout(Some(millis(20))).expect("cannot set a timeout");
    socket
}

fn count_until(socket: &UdpSocket, over: &AtomicBool) -> u64 {
    let mut buffer = [0; 2048];
    let mut count = 0;
    loop {
        if socket.recv(&mut buffer).is_ok() {
            count += 1;
        } else if over.load(Ordering::Relaxed) {
            return count;
        }
    }
}

/// Sends datagrams, and returns how long that took.
fn send(socket: &UdpSocket, to: &[Target<'_>], payload: usize, pace: Pace) -> Duration {
    let datagram = vec![b'u'; payload];
    let addresses: Vec<_> = to.iter().map(|target| address(&target.address)).collect();
    let mut next = addresses.iter().cycle();
    let start = Instant::now();
    let mut sent = 0;
    loop {
        let passed = start.elapsed();
        if passed >= pace.time {
            return passed;
        }
        let due = match pace.rate {
            None => 64,
            Some(rate) => (passed.as_secs_f64() * f64::from(rate)) as u64 - sent,
        };
        for target in next.by_ref().take(due as usize) {
            // Datagrams may also be lost in a full send queue.
            let _ = socket.send_to(&datagram, target);
        }
        sent += due;
        if pace.rate.is_some() {
            // Spread the datagrams evenly: a tunnel may handle bursts at a lower cost.
            thread::sleep(Duration::from_micros(20));
        }
    }
}

fn address(ip: &str) -> SocketAddr {
    format!("{ip}:{PORT}").parse().expect("an address")
}

/// Stand-ins for two Alertmanagers. Without a listener on its gossip port, a hushwire with `strict`
/// polls for one.
pub(crate) struct Members([(UdpSocket, TcpListener); 2]);

impl Members {
    /// Opens the gossip port of two machines on their overlay addresses, and waits until the
    /// tunnels are at rest.
    pub(crate) fn start(ends: [(&Machine, &str); 2]) -> Self {
        let sockets = ends.map(|(machine, own)| {
            let own = address(own).to_string();
            (machine.udp(&own).expect("cannot bind"), machine.listen(&own).expect("cannot bind"))
        });
        // The veth pair gets its IPv6 addresses after 2 s, and hushwire scans for conflicts 2 s
        // after such a change.
        thread::sleep(millis(5000));
        Self(sockets)
    }

    /// Sends a datagram of 200 bytes in each direction every 200 ms.
    pub(crate) fn gossip(&self, time: Duration) {
        let [(left, _), (right, _)] = &self.0;
        thread::scope(|scope| {
            for (socket, other) in [(left, right), (right, left)] {
                let to = other.local_addr().expect("it is bound");
                scope.spawn(move || {
                    let start = Instant::now();
                    while start.elapsed() < time {
                        socket.send_to(&[b'g'; 200], to).expect("cannot send gossip");
                        thread::sleep(millis(200));
                    }
                });
            }
        });
    }
}

/// Runs a function while an echo server runs on a machine.
pub(crate) fn with_echo<T>(machine: &Machine, run: impl FnOnce() -> T) -> T {
    let socket = sink(machine);
    let over = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            let mut buffer = [0; 64];
            while !over.load(Ordering::Relaxed) {
                if let Ok((len, from)) = socket.recv_from(&mut buffer) {
                    let _ = socket.send_to(&buffer[..len], from);
                }
            }
        });
        let _end = SetOnDrop(&over);
        run()
    })
}

/// Sets a flag on drop, also after a panic, so that the other threads of a scope end.
pub(crate) struct SetOnDrop<'o>(pub(crate) &'o AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// A client that sends an echo request every millisecond.
pub(crate) struct EchoClient {
    socket: UdpSocket,
    to: SocketAddr,
    start: Instant,
}

impl EchoClient {
    pub(crate) fn new(machine: &Machine, to: &str) -> Self {
        let socket = machine.udp("0.0.0.0:0").expect("cannot bind");
        socket.set_read_timeout(Some(millis(1))).expect("cannot set a timeout");
        Self { socket, to: address(to), start: Instant::now() }
    }

    /// Sends requests until one of them is answered, and returns the time of the answer. `None`
    /// after `limit`, or when `over` is set. Repeats requests that the kernel refuses because there
    /// is no route yet.
    pub(crate) fn request(&self, limit: Duration, over: &AtomicBool) -> Option<Instant> {
        let first = Instant::now();
        let mut buffer = [0; 64];
        while first.elapsed() < limit && !over.load(Ordering::Relaxed) {
            let question = self.start.elapsed().as_nanos().to_be_bytes();
            if self.socket.send_to(&question, self.to).is_err() {
                thread::sleep(millis(1));
                continue;
            }
            // Wait a millisecond for an answer. Answers to earlier calls do not count.
            while let Ok(len) = self.socket.recv(&mut buffer) {
                let asked = buffer[..len].try_into().map_or(0, u128::from_be_bytes);
                if asked >= (first - self.start).as_nanos() {
                    return Some(Instant::now());
                }
            }
        }
        None
    }

    /// Sends requests until `over` is set, and ignores the answers.
    pub(crate) fn send_until(&self, over: &AtomicBool) {
        while !over.load(Ordering::Relaxed) {
            let _ = self.socket.send_to(b"request", self.to);
            thread::sleep(millis(1));
        }
    }
}

/// Runs `ping` every 2 ms, and returns the sorted round-trip times in microseconds.
pub(crate) fn ping(from: &Machine, to: &str, count: usize) -> Vec<f64> {
    let count = count.to_string();
    let output = from.attempt("ping", &["-n", "-i", "0.002", "-c", &count, "-W", "1", to]);
    let text = String::from_utf8_lossy(&output.stdout);
    let times = text.lines().filter_map(|line| line.split_once("time=")?.1.split(' ').next());
    let mut times: Vec<f64> =
        times.filter_map(|time| Some(1000.0 * time.parse::<f64>().ok()?)).collect();
    assert!(!times.is_empty(), "no answer from {to}: {text}");
    times.sort_by(f64::total_cmp);
    times
}
