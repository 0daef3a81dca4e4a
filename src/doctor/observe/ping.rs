//! A series of ICMP echo requests through the overlay, to many peers at once.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, UdpSocket};
use std::time::{Duration, Instant};

use rustix::net::{AddressFamily, SocketFlags, SocketType, ipproto, socket_with};

use crate::doctor::facts::tunnels::{PING_COUNT, Replies};
use crate::sys::parallel;

const INTERVAL: Duration = Duration::from_millis(30);
/// How long to wait for replies after the last request.
const TIMEOUT: Duration = Duration::from_millis(1500);
/// The minimum number of round trips for a median.
const MIN_SAMPLES: usize = 3;
/// The lengths of the ICMP messages. The large one is Alertmanager's largest gossip datagram with
/// its UDP header. The small one fits every MTU, but is large enough that a rate limit drops it
/// too, and so does not look like an MTU black hole.
const SMALL_LEN: usize = 512;
const LARGE_LEN: usize = 8 + 1405;

/// The replies from one address so far.
#[derive(Default)]
struct ReceivedReplies {
    /// The round trips of the small requests, by sequence number.
    round_trips: BTreeMap<u16, Duration>,
    has_large: bool,
}

impl ReceivedReplies {
    fn is_complete(&self) -> bool {
        self.round_trips.len() == PING_COUNT && self.has_large
    }

    fn summarize(self) -> Replies {
        let mut times: Vec<_> = self.round_trips.into_values().collect();
        times.sort();
        let median = times.get(times.len() / 2).copied().filter(|_| times.len() >= MIN_SAMPLES);
        Replies { count: times.len(), has_large: self.has_large, round_trip: median }
    }
}

/// Sends [`PING_COUNT`] small requests to each address, and large ones until one is answered.
///
/// # Errors
/// The kernel's error, such as `EPERM` without `CAP_NET_RAW`.
pub(super) fn series(addresses: &[IpAddr]) -> io::Result<BTreeMap<IpAddr, Replies>> {
    let families = parallel::map([true, false], |is_ipv4| {
        let addresses = addresses.iter().filter(|address| address.is_ipv4() == is_ipv4);
        series_in_family(
            addresses.map(|address| (*address, ReceivedReplies::default())).collect(),
            is_ipv4,
        )
    });

    let mut all = BTreeMap::new();
    for replies in families {
        all.extend(replies?.into_iter().map(|(address, replies)| (address, replies.summarize())));
    }
    Ok(all)
}

#[expect(clippy::disallowed_methods, reason = "this function measures time")]
fn series_in_family(
    mut all: BTreeMap<IpAddr, ReceivedReplies>,
    is_ipv4: bool,
) -> io::Result<BTreeMap<IpAddr, ReceivedReplies>> {
    if all.is_empty() {
        return Ok(all);
    }

    let socket = Socket::open(is_ipv4)?;
    let mut sent_at = Vec::new();
    for sequence in (0..).take(PING_COUNT) {
        sent_at.push(Instant::now());
        for (to, replies) in &all {
            socket.send(*to, SMALL_LEN, sequence);
            if !replies.has_large {
                socket.send(*to, LARGE_LEN, sequence);
            }
        }

        let deadline =
            Instant::now() + if sent_at.len() == PING_COUNT { TIMEOUT } else { INTERVAL };
        while !all.values().all(ReceivedReplies::is_complete)
            && let Some(EchoReply { from, length, sequence }) = socket.receive(deadline)?
        {
            match (all.get_mut(&from), length, sent_at.get(usize::from(sequence))) {
                (Some(replies), LARGE_LEN, _) => replies.has_large = true,
                (Some(replies), SMALL_LEN, Some(sent_at)) => {
                    replies.round_trips.entry(sequence).or_insert_with(|| sent_at.elapsed());
                }
                _ => {}
            }
        }
    }
    Ok(all)
}

struct EchoReply {
    from: IpAddr,
    /// The length of the ICMP message.
    length: usize,
    sequence: u16,
}

/// A socket for the ICMP messages of one address family.
struct Socket {
    socket: UdpSocket,
    is_ipv4: bool,
    /// A random value at the start of the payload, which identifies our replies. A raw socket also
    /// receives the replies to other processes.
    token: [u8; 2],
}

impl Socket {
    fn open(is_ipv4: bool) -> io::Result<Self> {
        let (family, protocol) = if is_ipv4 {
            (AddressFamily::INET, ipproto::ICMP)
        } else {
            (AddressFamily::INET6, ipproto::ICMPV6)
        };
        let open = |kind| socket_with(family, kind, SocketFlags::CLOEXEC, Some(protocol));
        // A sidecar lacks CAP_NET_RAW, but container runtimes allow ping sockets.
        let socket = open(SocketType::RAW).or_else(|_| open(SocketType::DGRAM))?;
        // The methods of `UdpSocket` work for any datagram socket with IP addresses.
        Ok(Self { socket: socket.into(), is_ipv4, token: fastrand::u16(..).to_be_bytes() })
    }

    /// Sends an echo request of `length` bytes. An error, such as a missing route, counts as no
    /// reply.
    fn send(&self, to: IpAddr, length: usize, sequence: u16) {
        // The token and its complement cancel out, so the IPv4 checksum depends only on the
        // sequence number. For ICMPv6, the kernel computes the checksum.
        let (kind, checksum) = if self.is_ipv4 { (8, 0xf7ff - sequence) } else { (128, 0) };
        let checksum = checksum.to_be_bytes();
        let sequence = sequence.to_be_bytes();
        let complement = self.token.map(|byte| !byte);
        let mut request = [[kind, 0], checksum, [0, 0], sequence, self.token, complement].concat();
        request.resize(length, 0);
        let _ = self.socket.send_to(&request, (to, 0));
    }

    /// Waits for a reply until the deadline.
    #[expect(clippy::disallowed_methods, reason = "this function measures its own timeout")]
    fn receive(&self, deadline: Instant) -> io::Result<Option<EchoReply>> {
        let mut buffer = [0; 2048];
        loop {
            let time_left = deadline.saturating_duration_since(Instant::now());
            if time_left.is_zero() {
                return Ok(None);
            }
            self.socket.set_read_timeout(Some(time_left))?;
            // Treat any error like the timeout: there is no reply.
            let Ok((length, from)) = self.socket.recv_from(&mut buffer) else { return Ok(None) };
            let received = buffer.get(..length).unwrap_or_default();

            // With IPv4, a raw socket returns the IP header as well. A ping socket does not, but
            // its reply begins with the ICMP type 0, which gives a header length of 0.
            let header = match received {
                [first, ..] if self.is_ipv4 => 4 * usize::from(first & 0x0f),
                _ => 0,
            };
            let reply = received.get(header..).unwrap_or_default();
            if let [kind, _, _, _, _, _, high, low, payload @ ..] = reply
                && *kind == if self.is_ipv4 { 0 } else { 129 }
                && payload.starts_with(&self.token)
            {
                let sequence = u16::from_be_bytes([*high, *low]);
                return Ok(Some(EchoReply { from: from.ip(), length: reply.len(), sequence }));
            }
        }
    }
}
