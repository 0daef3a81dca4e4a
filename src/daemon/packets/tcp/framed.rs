//! Datagrams on a nonblocking TCP socket. Each has a two-byte big-endian length prefix, which does
//! not count itself.
//!
//! Like a UDP socket, a connection drops datagrams when its queue is full. The limit is higher for
//! gossip, because gossip that is dropped here is not resent: the peer's next datagram would seem
//! to acknowledge it.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::os::fd::{AsFd, BorrowedFd};
use std::time::Duration;

use crate::net::datagram::Transmit;
use crate::tunnel::MAX_RESENT;

/// Bytes of the length prefix.
const PREFIX_LEN: usize = 2;
/// The length of a report, in which the peer says whether it receives our UDP datagrams.
const REPORT_LEN: usize = 1;
/// Read timeout until the peer's first report. It is longer, because the peer reports only after a
/// handshake.
const SETUP_TIMEOUT: Duration = Duration::from_secs(3);
/// Read timeout after the peer's first report.
///
/// Each end reports twice a second, so a silent connection is dead or has been replaced. The
/// timeout leaves time to reconnect before Alertmanager marks the member as failed, after 4 s.
const READ_TIMEOUT: Duration = Duration::from_millis(1500);
/// Once this many datagrams are queued, a connection accepts only gossip.
const BUSY_THRESHOLD: usize = 256;
/// Once this many datagrams are queued, a connection drops gossip too. The limit leaves room for
/// all resends of a full resend buffer.
const MAX_QUEUED: usize = 2 * BUSY_THRESHOLD + MAX_RESENT;

pub(super) struct Framed {
    socket: TcpStream,
    /// The frames that have not been written to the socket yet.
    unsent: VecDeque<Batch>,
    /// The total number of datagrams in `unsent`.
    queued_datagrams: usize,
    /// The beginning of the next frame from the peer.
    partial_frame: Vec<u8>,
    has_received: bool,
    has_received_report: bool,
}

/// Frames that were queued together.
struct Batch {
    frames: Vec<u8>,
    /// The number of datagrams in the batch.
    count: usize,
}

impl Framed {
    pub(super) fn new(socket: TcpStream) -> Self {
        Self {
            socket,
            unsent: VecDeque::new(),
            queued_datagrams: 0,
            partial_frame: Vec::new(),
            has_received: false,
            has_received_report: false,
        }
    }

    /// Queues datagrams for [`Self::flush`].
    ///
    /// # Errors
    /// `WouldBlock` if the queue is full.
    pub(super) fn queue(&mut self, transmit: &Transmit<'_>, is_gossip: bool) -> io::Result<()> {
        let limit = if is_gossip { MAX_QUEUED } else { BUSY_THRESHOLD };
        if self.queued_datagrams >= limit {
            return Err(ErrorKind::WouldBlock.into());
        }
        let count = transmit.datagrams().len();
        let mut frames = Vec::with_capacity(count * PREFIX_LEN + transmit.contents.len());
        for datagram in transmit.datagrams() {
            frames.extend(u16::try_from(datagram.len()).map_err(io::Error::other)?.to_be_bytes());
            frames.extend_from_slice(datagram);
        }
        self.unsent.push_back(Batch { frames, count });
        self.queued_datagrams += count;
        Ok(())
    }

    /// Writes the queued frames. Returns true if frames remain because the send buffer is full.
    pub(super) fn flush(&mut self) -> bool {
        while let Some(Batch { frames, count }) = self.unsent.front_mut() {
            match self.socket.write(frames) {
                Ok(written) if written < frames.len() => {
                    frames.drain(..written);
                    return true;
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => return true,
                Ok(_) => {}
                // After a write error, shut the socket down, so that the next read reports EOF.
                Err(_) => _ = self.socket.shutdown(Shutdown::Both),
            }
            self.queued_datagrams -= *count;
            self.unsent.pop_front();
        }
        false
    }

    /// Reads once, and passes each complete datagram to `handle`.
    ///
    /// # Errors
    /// `WouldBlock` if nothing has arrived. Any other error means that the connection has ended.
    pub(super) fn receive(
        &mut self,
        buffer: &mut [u8],
        mut handle: impl FnMut(&[u8]),
    ) -> io::Result<()> {
        let length = self.socket.read(buffer)?;
        if length == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        self.partial_frame.extend_from_slice(buffer.get(..length).unwrap_or_default());
        let mut consumed_len = 0;
        for datagram in split(&self.partial_frame) {
            consumed_len += PREFIX_LEN + datagram.len();
            self.has_received = true;
            self.has_received_report |= datagram.len() == REPORT_LEN;
            handle(datagram);
        }
        self.partial_frame.drain(..consumed_len);
        Ok(())
    }

    /// Returns the read timeout, after which a silent connection counts as dead.
    pub(super) fn timeout(&self) -> Duration {
        if self.has_received_report { READ_TIMEOUT } else { SETUP_TIMEOUT }
    }

    /// Returns true if a datagram has arrived.
    pub(super) fn has_received(&self) -> bool {
        self.has_received
    }
}

impl AsFd for Framed {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

/// Returns the datagrams that have arrived completely.
fn split(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (length, rest) = bytes.split_first_chunk::<PREFIX_LEN>()?;
        let (datagram, rest) = rest.split_at_checked(u16::from_be_bytes(*length).into())?;
        bytes = rest;
        Some(datagram)
    })
}

#[cfg(test)]
mod tests {
    use std::net::{SocketAddr, TcpListener};

    use super::*;
    use crate::net::ip::Ecn;

    /// Returns both ends of a connection. They block.
    fn connection() -> (Framed, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let socket = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        (Framed::new(socket), listener.accept().unwrap().0)
    }

    fn transmit(contents: &[u8]) -> Transmit<'_> {
        let to = SocketAddr::from(([192, 0, 2, 1], 443)).into();
        Transmit { to, ecn: Ecn::NotCapable, contents, segment_size: contents.len() }
    }

    #[test]
    fn connection_that_other_traffic_has_filled_takes_a_resend() {
        let (mut framed, _peer) = connection();
        let mut fill = |is_gossip| {
            (0..10_000).take_while(|_| framed.queue(&transmit(&[0; 32]), is_gossip).is_ok()).count()
        };
        assert_eq!(fill(false), BUSY_THRESHOLD);
        assert!((MAX_RESENT..MAX_QUEUED).contains(&fill(true)));
    }

    #[test]
    fn datagrams_pass_a_full_socket_whole_and_in_order() {
        let (mut sender, peer) = connection();
        sender.socket.set_nonblocking(true).unwrap();
        let mut sent = Vec::new();
        while !sender.flush() {
            sent.push(vec![sent.len() as u8; 60_001]);
            sender.queue(&transmit(sent.last().unwrap()), true).unwrap();
        }
        sender.socket.set_nonblocking(false).unwrap();
        let (mut receiver, mut received) = (Framed::new(peer), Vec::new());
        std::thread::spawn(move || while sender.flush() {});
        while receiver.receive(&mut [0; 9999], |datagram| received.push(datagram.to_vec())).is_ok()
        {
        }
        assert!(received == sent, "{} of {} datagrams", received.len(), sent.len());
    }

    #[test]
    fn datagrams_are_split_wherever_a_read_ends() {
        let bytes = [0, 1, 7, 0, 3, 1, 2, 3, 0, 0, 1, 0];
        for size in 1..=bytes.len() {
            let (mut framed, mut peer) = connection();
            peer.write_all(&bytes).unwrap();
            drop(peer);
            let (mut buffer, mut received) = (vec![0; size], Vec::new());
            while framed.receive(&mut buffer, |datagram| received.push(datagram.to_vec())).is_ok() {
            }
            assert_eq!(received, [&[7][..], &[1, 2, 3], &[]], "reads of {size} bytes");
        }
    }

    #[test]
    fn silent_connection_is_dead_sooner_once_reports_have_begun() {
        let (mut framed, mut peer) = connection();
        for (bytes, timeout) in [(&[0, 2, 7, 7][..], SETUP_TIMEOUT), (&[0, 1, 1], READ_TIMEOUT)] {
            peer.write_all(bytes).unwrap();
            framed.receive(&mut [0; 8], |_| {}).unwrap();
            assert_eq!(framed.timeout(), timeout);
        }
    }
}
