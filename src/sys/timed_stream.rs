//! A blocking stream socket with one deadline for all its operations, so that a slow server cannot stall a command.
#![expect(clippy::disallowed_methods, reason = "the stream measures its own deadline")]

use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::io::Errno;
use rustix::net::sockopt::{Timeout, set_socket_timeout};
use rustix::net::{self, AddressFamily, SendFlags, SocketAddrUnix, SocketFlags, SocketType};

/// A connected socket. After the deadline, every operation fails with `TimedOut`.
pub(crate) struct TimedStream {
    socket: OwnedFd,
    deadline: Instant,
}

impl TimedStream {
    pub(crate) fn tcp(address: SocketAddr, timeout: Duration) -> io::Result<Self> {
        let deadline = Instant::now() + timeout;
        Ok(Self { socket: TcpStream::connect_timeout(&address, timeout)?.into(), deadline })
    }

    pub(crate) fn unix(path: &Path, timeout: Duration) -> io::Result<Self> {
        let socket =
            net::socket_with(AddressFamily::UNIX, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
        let (stream, address) =
            (Self { socket, deadline: Instant::now() + timeout }, SocketAddrUnix::new(path)?);
        // `connect` blocks while the server's backlog is full.
        stream.run(Timeout::Send, |socket| net::connect(socket, &address))?;
        Ok(stream)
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
