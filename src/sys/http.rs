//! A GET request to a Unix socket. Its time and the length of its reply have limits.

use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;

use rustix::net::sockopt::{Timeout, set_socket_timeout};
use rustix::net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType, connect, socket_with};
use tokio::time::Instant;

/// The most bytes of a reply: a list of some thousand containers.
const MOST: usize = 8 << 20;

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Reply {
    pub(crate) status: u16,
    pub(crate) body: Vec<u8>,
}

/// Sends a request, and returns the reply if all of it comes before `end`.
///
/// # Errors
/// `WouldBlock` or `TimedOut` if it comes too late.
pub(crate) fn get(socket: &Path, path: &str, end: Instant) -> io::Result<Reply> {
    let left = || {
        let left = end.saturating_duration_since(Instant::now());
        if left.is_zero() { Err(io::Error::from(ErrorKind::TimedOut)) } else { Ok(left) }
    };
    let stream = socket_with(AddressFamily::UNIX, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
    // A server that accepts no clients would make `connect` wait.
    set_socket_timeout(&stream, Timeout::Send, Some(left()?))?;
    connect(&stream, &SocketAddrUnix::new(socket)?)?;
    let mut stream = UnixStream::from(stream);
    // In this version, the reply is not cut into chunks, and ends with the connection.
    stream.write_all(format!("GET {path} HTTP/1.0\r\nHost: localhost\r\n\r\n").as_bytes())?;
    let (mut reply, mut part) = (Vec::new(), [0; 4096]);
    loop {
        stream.set_read_timeout(Some(left()?))?;
        let length = match stream.read(&mut part) {
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            length => length?,
        };
        reply.extend_from_slice(part.get(..length).unwrap_or_default());
        if length == 0 || is_complete(&reply) {
            return parse(&reply).ok_or_else(|| ErrorKind::InvalidData.into());
        }
        if reply.len() > MOST {
            return Err(io::Error::other("the answer is too long"));
        }
    }
}

/// Returns head and body, once the head is complete.
fn split(reply: &[u8]) -> Option<(&str, &[u8])> {
    let end = reply.windows(4).position(|bytes| bytes == b"\r\n\r\n")?;
    Some((str::from_utf8(reply.get(..end)?).ok()?, reply.get(end + 4..)?))
}

/// Returns true if the body is as long as the head says. Some servers leave the connection open.
fn is_complete(reply: &[u8]) -> bool {
    let Some((head, body)) = split(reply) else { return false };
    let mut fields = head.lines().filter_map(|line| line.split_once(':'));
    let length = fields.find(|(name, _)| name.eq_ignore_ascii_case("content-length"));
    length
        .and_then(|(_, length)| length.trim().parse().ok())
        .is_some_and(|it: usize| body.len() >= it)
}

fn parse(reply: &[u8]) -> Option<Reply> {
    let (head, body) = split(reply)?;
    let status = head.strip_prefix("HTTP/")?.split(' ').nth(1)?.parse().ok()?;
    Some(Reply { status, body: body.to_owned() })
}

/// Returns a text as a part of a URL (RFC 3986, section 2.1).
pub(crate) fn escape(text: &str) -> String {
    let escape = |byte: u8| match byte {
        b'A'..=b'Z' | b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.' | b'_' | b'~' => {
            char::from(byte).to_string()
        }
        _ => format!("%{byte:02X}"),
    };
    text.bytes().map(escape).collect()
}
