//! A forwarder between two tunnels that can lose, delay, duplicate and reorder datagrams, and that
//! records them.
//!
//! ```text
//!   machine1 <--> 192.0.2.254:52002   Forwarder   192.0.2.254:52001 <--> machine2
//! ```
//!
//! It listens on the switch: port 52002 stands for machine2 and port 52001 for machine1. It sends
//! to the address from which a machine sent last, so that roaming works.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::net::{SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use super::lab::{Family, Lab};
use super::machine::Machine;
use super::message::Message;
use super::millis;
use super::tunnel::Identity;

/// Returns the forwarder's address that stands for a machine of the lab (1 or 2).
pub(crate) fn stand_in(number: usize) -> String {
    format!("192.0.2.254:{}", 52000 + number)
}

/// Changes to the forwarded datagrams; none by default.
#[derive(Default)]
pub(crate) struct Rules {
    /// Loses every datagram.
    pub(crate) cut: bool,
    /// Delays every datagram.
    pub(crate) delay: Duration,
    /// Delivers every datagram twice.
    pub(crate) duplicate: bool,
    /// Delays every n-th datagram by 20 ms, so that later ones overtake it; 0 disables this.
    pub(crate) reorder_every: usize,
}

/// A running forwarder.
pub(crate) struct Forwarder {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

struct Shared {
    start: Instant,
    stop: AtomicBool,
    rules: Mutex<Rules>,
    /// Addresses from which machine1 and machine2 sent last.
    sides: Mutex<[SocketAddr; 2]>,
    sockets: [UdpSocket; 2],
    records: Mutex<Vec<Record>>,
}

/// A recorded datagram.
#[derive(Clone, Debug)]
pub(crate) struct Record {
    pub(crate) at: Duration,
    /// Number of the machine that sent it.
    pub(crate) from: usize,
    pub(crate) message: Message,
    pub(crate) len: usize,
    pub(crate) lost: bool,
    pub(crate) bytes: Vec<u8>,
}

/// A datagram with its delivery time and the index of the machine that gets it.
type Parcel = (Instant, usize, Vec<u8>);

impl Forwarder {
    /// Starts a forwarder on the switch, between the underlay addresses of machine1 and machine2.
    pub(crate) fn start(switch: &Machine, sides: [&str; 2]) -> Self {
        let bind = |number| switch.udp(&stand_in(number)).expect("cannot bind in the switch");
        // Socket 0 exchanges datagrams with machine1 (and stands for machine2), socket 1 with
        // machine2.
        let sockets = [bind(2), bind(1)];
        let sides = sides.map(|side| side.parse().expect("an address and a port"));
        let shared = Arc::new(Shared {
            start: Instant::now(),
            stop: AtomicBool::new(false),
            rules: Mutex::default(),
            sides: Mutex::new(sides),
            sockets,
            records: Mutex::default(),
        });
        let (sender, receiver) = mpsc::channel();
        let mut threads: Vec<_> = (0..2)
            .map(|side| {
                let (shared, sender) = (Arc::clone(&shared), sender.clone());
                std::thread::spawn(move || shared.receive(side, &sender))
            })
            .collect();
        let posting = Arc::clone(&shared);
        threads.push(std::thread::spawn(move || posting.deliver(&receiver)));
        Self { shared, threads }
    }

    /// Returns the rules, to read or change them.
    pub(crate) fn rules(&self) -> MutexGuard<'_, Rules> {
        lock(&self.shared.rules)
    }

    /// Returns the datagrams recorded so far.
    pub(crate) fn records(&self) -> Vec<Record> {
        lock(&self.shared.records).clone()
    }
}

impl Shared {
    /// Receives datagrams from one machine until the forwarder stops.
    fn receive(&self, side: usize, parcels: &mpsc::Sender<Parcel>) {
        let socket = &self.sockets[side];
        socket.set_read_timeout(Some(millis(50))).expect("a timeout above zero");
        let mut buffer = [0; 65_535];
        let mut count = 0;
        while !self.stop.load(Ordering::Relaxed) {
            let Ok((len, from)) = socket.recv_from(&mut buffer) else { continue };
            lock(&self.sides)[side] = from;
            count += 1;
            self.judge(side, count, &buffer[..len], parcels);
        }
    }

    fn judge(&self, side: usize, count: usize, bytes: &[u8], parcels: &mpsc::Sender<Parcel>) {
        let message = Message::of(bytes);
        let rules = lock(&self.rules);
        let lost = rules.cut;
        let record = Record {
            at: self.start.elapsed(),
            from: side + 1,
            message,
            len: bytes.len(),
            lost,
            bytes: bytes.to_vec(),
        };
        lock(&self.records).push(record);
        if lost {
            return;
        }
        let late = rules.reorder_every > 0 && count.is_multiple_of(rules.reorder_every);
        let due = Instant::now() + rules.delay + if late { millis(20) } else { Duration::ZERO };
        for _ in 0..if rules.duplicate { 2 } else { 1 } {
            // The receiver lives as long as the senders.
            let _ = parcels.send((due, 1 - side, bytes.to_vec()));
        }
    }

    /// Sends datagrams when they are due, until the forwarder stops.
    fn deliver(&self, parcels: &mpsc::Receiver<Parcel>) {
        let mut waiting = BTreeMap::new();
        let mut number = 0_u64;
        loop {
            let next = waiting.keys().next().map(|(due, _): &(Instant, u64)| *due);
            let pause =
                next.map_or(millis(50), |due| due.saturating_duration_since(Instant::now()));
            match parcels.recv_timeout(pause) {
                Ok((due, side, bytes)) => {
                    waiting.insert((due, number), (side, bytes));
                    number += 1;
                }
                Err(mpsc::RecvTimeoutError::Timeout) => {}
                Err(mpsc::RecvTimeoutError::Disconnected) => return,
            }
            while let Some(entry) = waiting.first_entry() {
                if entry.key().0 > Instant::now() {
                    break;
                }
                let (side, bytes) = entry.remove();
                let to = lock(&self.sides)[side];
                // A machine without a tunnel refuses datagrams; tests do that on purpose.
                let _ = self.sockets[side].send_to(&bytes, to);
            }
        }
    }
}

impl Drop for Forwarder {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
        if std::thread::panicking() {
            eprintln!("--- datagrams at the forwarder:\n{}", describe(&lock(&self.shared.records)));
        }
    }
}

/// Formats the last 30 datagrams, and the handshake messages and keepalives before them.
fn describe(records: &[Record]) -> String {
    let mut text = String::new();
    for (number, record) in records.iter().enumerate() {
        if record.message == Message::Data && number + 30 < records.len() {
            continue;
        }
        let arrow = if record.from == 1 { "1 -> 2" } else { "2 -> 1" };
        let fate = if record.lost { "  LOST" } else { "" };
        let (at, message, len) = (record.at.as_secs_f64(), record.message, record.len);
        let _ = writeln!(text, "  {at:9.4} s  {arrow}  {message} {len} B{fate}");
    }
    text
}

/// Locks a mutex, also after another thread panicked with it: the content is only printed or
/// counted.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}

/// Starts a forwarder on the switch, and returns two identities whose endpoints are its ports.
pub(crate) fn over_a_forwarder(lab: &Lab) -> (Forwarder, Vec<Identity>) {
    let mut identities = Identity::all(2, Family::V4, &[Family::V4]);
    for (number, identity) in (1..).zip(&mut identities) {
        identity.endpoint = Some(stand_in(number));
    }
    let sides = ["192.0.2.1:52001", "192.0.2.2:52002"];
    (Forwarder::start(&lab.switch, sides), identities)
}
