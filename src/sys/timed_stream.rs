//! A blocking stream socket with one deadline for all its operations, so that a slow server cannot
//! stall a command.
#![expect(clippy::disallowed_methods, reason = "the stream measures its own deadline")]

use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::io::Errno;
use rustix::net::sockopt::{Timeout, set_socket_timeout};
use rustix::net::{
    self, AddressFamily, RecvFlags, SendFlags, SocketAddrUnix, SocketFlags, SocketType,
};

/// A connected socket. After the deadline, every operation fails with `TimedOut`.
pub(crate) struct TimedStream {
    socket: OwnedFd,
    deadline: Instant,
}

impl TimedStream {
    pub(crate) fn new(socket: OwnedFd, timeout: Duration) -> Self {
        Self { socket, deadline: Instant::now() + timeout }
    }

    pub(crate) fn tcp(address: SocketAddr, timeout: Duration) -> io::Result<Self> {
        let deadline = Instant::now() + timeout;
        Ok(Self { socket: TcpStream::connect_timeout(&address, timeout)?.into(), deadline })
    }

    pub(crate) fn unix(path: &Path, timeout: Duration) -> io::Result<Self> {
        let socket =
            net::socket_with(AddressFamily::UNIX, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
        let stream = Self::new(socket, timeout);
        let address = SocketAddrUnix::new(path)?;
        // `connect` blocks while the server's backlog is full.
        stream.run(Timeout::Send, |socket| net::connect(socket, &address))?;
        Ok(stream)
    }

    /// Resets the deadline to `timeout` from now.
    pub(crate) fn set_timeout(&mut self, timeout: Duration) {
        self.deadline = Instant::now() + timeout;
    }

    /// Waits for the next byte, and leaves it in the socket. Returns `None` at the end of the
    /// stream.
    pub(crate) fn peek(&self) -> io::Result<Option<u8>> {
        let mut byte = [0];
        let (length, _) =
            self.run(Timeout::Recv, |socket| net::recv(socket, &mut byte, RecvFlags::PEEK))?;
        Ok((length > 0).then_some(u8::from_ne_bytes(byte)))
    }

    /// Returns the socket, with its read timeout cleared, and the time left until the deadline.
    pub(crate) fn into_socket(self) -> io::Result<(OwnedFd, Duration)> {
        set_socket_timeout(&self.socket, Timeout::Recv, None)?;
        Ok((self.socket, self.deadline.saturating_duration_since(Instant::now())))
    }

    fn run<T>(
        &self,
        direction: Timeout,
        mut call: impl FnMut(&OwnedFd) -> rustix::io::Result<T>,
    ) -> io::Result<T> {
        loop {
            let left = self.deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Err(ErrorKind::TimedOut.into());
            }
            set_socket_timeout(&self.socket, direction, Some(left))?;
            match call(&self.socket) {
                Err(Errno::INTR | Errno::AGAIN) => {}
                result => return Ok(result?),
            }
        }
    }
}

impl Read for TimedStream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.run(Timeout::Recv, |socket| rustix::io::read(socket, &mut *buffer))
    }
}

impl Write for TimedStream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.run(Timeout::Send, |socket| net::send(socket, bytes, SendFlags::NOSIGNAL))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
