//! ICMP echo requests (ping) through the overlay, to many peers at once.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, UdpSocket};
use std::time::{Duration, Instant};

use rustix::net::{AddressFamily, SocketFlags, SocketType, ipproto, socket_with};

use crate::net::ip::Headers;

/// A lost request is sent again.
const ROUNDS: usize = 4;
/// Time for the replies of one round.
const ROUND: Duration = Duration::from_millis(300);

/// The round trips that are measured to each address, and the time between two requests.
const SAMPLES: u16 = 5;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(50);
/// The longest round trip that is measured.
const LONGEST: Duration = Duration::from_secs(2);
/// The length of their ICMP messages, which no other request of this module has.
const SAMPLE_LENGTH: usize = 16;

/// The address of a peer, and the length of the ICMP message.
pub(super) type Echo = (IpAddr, usize);

/// Sends requests, and returns those without a reply.
///
/// # Errors
/// The kernel's error, such as `EPERM` without `CAP_NET_RAW`.
pub(super) fn unanswered(mut requests: BTreeSet<Echo>) -> io::Result<BTreeSet<Echo>> {
    let ipv6 = requests.split_off(&(IpAddr::from([0; 16]), 0));
    Ok(&exchange(requests, true)? | &exchange(ipv6, false)?)
}

/// Sends requests of one address family.
#[expect(clippy::disallowed_methods, reason = "this function measures its own timeout")]
fn exchange(mut requests: BTreeSet<Echo>, is_ipv4: bool) -> io::Result<BTreeSet<Echo>> {
    if requests.is_empty() {
        return Ok(requests);
    }
    let socket = Socket::open(is_ipv4)?;
    for _ in 0..ROUNDS {
        for (to, length) in &requests {
            socket.send(*to, *length, 0);
        }
        let end = Instant::now() + ROUND;
        while !requests.is_empty()
            && let Some((from, length, _)) = socket.receive(end)?
        {
            requests.remove(&(from, length));
        }
    }
    Ok(requests)
}

/// Returns the median of some round trips to each address. Leaves out those that seldom answer.
///
/// All addresses must have the family of the first one.
///
/// # Errors
/// The kernel's error, such as `EPERM` without `CAP_NET_RAW`.
#[expect(clippy::disallowed_methods, reason = "this function measures time")]
pub(super) fn round_trips(
    addresses: impl Iterator<Item = IpAddr>,
) -> io::Result<BTreeMap<IpAddr, Duration>> {
    let mut times: BTreeMap<_, Vec<_>> = addresses.map(|it| (it, Vec::new())).collect();
    let Some((first, _)) = times.first_key_value() else { return Ok(BTreeMap::new()) };
    let socket = Socket::open(first.is_ipv4())?;
    let mut sent = Vec::new();
    for number in 0..SAMPLES {
        sent.push(Instant::now());
        times.keys().for_each(|to| socket.send(*to, SAMPLE_LENGTH, number));
        let is_last = number + 1 == SAMPLES;
        let end = Instant::now() + if is_last { LONGEST } else { SAMPLE_INTERVAL };
        while times.values().any(|it| it.len() < sent.len())
            && let Some((from, length, number)) = socket.receive(end)?
        {
            let sent = sent.get(usize::from(number)).filter(|_| length == SAMPLE_LENGTH);
            if let (Some(sent), Some(times)) = (sent, times.get_mut(&from)) {
                times.push(sent.elapsed());
            }
        }
        if !is_last {
            std::thread::sleep(end.saturating_duration_since(Instant::now()));
        }
    }
    let median = |(to, mut times): (_, Vec<_>)| {
        times.sort();
        let is_enough = times.len() > usize::from(SAMPLES / 2);
        Some((to, *times.get(times.len() / 2).filter(|_| is_enough)?))
    };
    Ok(times.into_iter().filter_map(median).collect())
}

/// A socket for ICMP messages of one address family.
struct Socket {
    socket: UdpSocket,
    is_ipv4: bool,
}

impl Socket {
    fn open(is_ipv4: bool) -> io::Result<Self> {
        let (family, protocol) = match is_ipv4 {
            true => (AddressFamily::INET, ipproto::ICMP),
            false => (AddressFamily::INET6, ipproto::ICMPV6),
        };
        let open = |kind| socket_with(family, kind, SocketFlags::CLOEXEC, Some(protocol));
        // A sidecar lacks CAP_NET_RAW, but container runtimes allow ping sockets.
        let socket = open(SocketType::RAW).or_else(|_| open(SocketType::DGRAM))?;
        // Its functions work for every socket with IP addresses.
        Ok(Self { socket: socket.into(), is_ipv4 })
    }

    /// Sends an echo request of some bytes. An error, such as a missing route, counts as no reply.
    fn send(&self, to: IpAddr, length: usize, number: u16) {
        let mut request = vec![0; length];
        // The type, for IPv4 the checksum of a message without any other content, and the number.
        let [high, low] = if self.is_ipv4 { 0xf7ff - number } else { 0 }.to_be_bytes();
        let kind = if self.is_ipv4 { 8 } else { 128 };
        let [first, second] = number.to_be_bytes();
        let start = [kind, 0, high, low, 0, 0, first, second];
        request.splice(..start.len(), start);
        let _ = self.socket.send_to(&request, (to, 0));
    }

    /// Waits for a reply; returns its sender, its length and its number. Returns none at the `end`.
    #[expect(clippy::disallowed_methods, reason = "this function measures its own timeout")]
    fn receive(&self, end: Instant) -> io::Result<Option<(IpAddr, usize, u16)>> {
        let mut buffer = [0; 2048];
        loop {
            let left = end.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Ok(None);
            }
            self.socket.set_read_timeout(Some(left))?;
            let Ok((length, from)) = self.socket.recv_from(&mut buffer) else { return Ok(None) };
            let received = buffer.get(..length).unwrap_or_default();
            // With IPv4, a raw socket returns the IP header as well.
            let header =
                if self.is_ipv4 { Headers::of(received).map_or(0, |it| it.transport) } else { 0 };
            let reply = received.get(header..).unwrap_or_default();
            if let [kind, _, _, _, _, _, first, second, ..] = reply
                && *kind == if self.is_ipv4 { 0 } else { 129 }
            {
                let number = u16::from_be_bytes([*first, *second]);
                return Ok(Some((from.ip(), reply.len(), number)));
            }
        }
    }
}
