//! Uses a child process without privileges or keys to decode the responses of a gossip port or an
//! API.
//!
//! A command may run as root and hold the keys, so it only connects and sends its request. It then
//! passes the socket as standard input to `hushwire decode-in-sandbox`, a fresh execution of this
//! binary. That process can only read the socket and write its output, which consists of:
//!
//! 1. [`READY`], once it is in its sandbox
//! 2. any number of [`ITEM`], each followed by a [`Item`]
//! 3. [`RESULT`], followed by JSON
//!
//! A compromised decoder can print anything. So its output has a size limit and a timeout, and is
//! trusted no more than a peer.
#![cfg_attr(
    not(test),
    deny(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, clippy::panic)
)]

use std::io::{self, BufRead, BufReader, BufWriter, ErrorKind, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command};
use std::sync::{Once, OnceLock};
use std::time::Duration;

use rustix::process::geteuid;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::sys::sandbox;
use crate::sys::timed_stream::TimedStream;

const READY: u8 = 0;
const ITEM: u8 = 1;
const RESULT: u8 = 2;

/// How long the decoder may take to start. That normally takes milliseconds, but far longer on a
/// busy machine. The startup time does not count against the timeout for the server's response.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum size of a decoder's JSON result: twice the size of the largest HTTP body.
const MAX_RESULT_LEN: u64 = 32 << 20;
const MAX_MESSAGE_LEN: u64 = 500;

/// The error kind for a failure of the decoder itself, which says nothing about the server.
pub(super) const FAILED: ErrorKind = ErrorKind::Unsupported;

/// The function that reports a decoder's failure. Until [`enable`] sets this function, responses
/// are decoded in the calling process.
static FAILURE_REPORTER: OnceLock<fn(String)> = OnceLock::new();

/// A part of a response that is streamed to the caller, so that memory use does not depend on the
/// response's size.
pub(super) type Item = [u64; 4];
pub(super) type Visit<'a> = &'a mut dyn FnMut(Item);

/// A kind of response, and the function that decodes it.
pub(crate) struct Format<T> {
    /// The command-line argument that selects this format in the child.
    pub(super) name: &'static str,
    pub(super) decode: fn(&mut dyn BufRead, Visit<'_>) -> io::Result<T>,
}

/// An error of [`Format::decode`], in the form in which the child sends it to the command.
#[derive(Serialize, Deserialize)]
struct DecodeError {
    is_malformed: bool,
    message: String,
}

/// Turns on decoding in child processes. `report` is called with a message the first time that a
/// child fails.
///
/// Only the `hushwire` binary may call this. Another program that links this library lacks the
/// `decode-in-sandbox` command, and decodes in its own process.
pub(crate) fn enable(report: fn(String)) {
    // This fails only on a second call, when decoding in children is already enabled.
    let _ = FAILURE_REPORTER.set(report);
}

impl<T: Serialize + DeserializeOwned> Format<T> {
    /// Decodes the response that arrives on a stream, and passes its items to `visit`.
    ///
    /// # Errors
    /// `TimedOut` after the stream's deadline, `InvalidData` if the response is malformed, or
    /// [`FAILED`].
    pub(super) fn read(&self, stream: TimedStream, visit: Visit<'_>) -> io::Result<T> {
        let Some(report) = FAILURE_REPORTER.get() else {
            return (self.decode)(&mut BufReader::new(stream), visit);
        };

        let failed = |error: io::Error| {
            static ONCE: Once = Once::new();
            ONCE.call_once(|| {
                report(format!("hushwire: cannot decode Alertmanager's responses: {error}"));
            });
            io::Error::new(FAILED, "the decoding process has failed")
        };

        let (socket, time_left) = stream.into_socket()?;
        let (_process, output) = match start(self.name, &socket, time_left) {
            // If the child cannot start and we have no privileges, decode in this process. The
            // command may run as `ExecStartPost=` in Alertmanager's unit, whose system call filter
            // may forbid creating a sandbox. If the command failed there, systemd would stop
            // Alertmanager.
            Err(_) if !geteuid().is_root() && sandbox::capabilities().is_empty() => {
                return (self.decode)(
                    &mut BufReader::new(TimedStream::new(socket, time_left)),
                    visit,
                );
            }
            started => started.map_err(failed)?,
        };

        match receive(BufReader::new(output), visit) {
            Ok(result) => result.map_err(io::Error::from),
            Err(error) if error.kind() == ErrorKind::TimedOut => Err(error),
            Err(_) => Err(failed(io::Error::other("the process has ended without a result"))),
        }
    }

    /// Decodes standard input in the child. Returns `None` if `name` selects another format. The
    /// caller must have entered the sandbox.
    pub(crate) fn serve(&self, name: &str, out: &mut dyn Write) -> Option<io::Result<()>> {
        (name == self.name).then(|| self.send(&mut io::stdin().lock(), out))
    }

    fn send(&self, input: &mut dyn BufRead, out: &mut dyn Write) -> io::Result<()> {
        let mut out = BufWriter::new(out);
        out.write_all(&[READY])?;
        out.flush()?;

        let result = (self.decode)(input, &mut |item| {
            // Ignore write errors here: writing the result below will fail too, and report the
            // error.
            let _ = out.write_all(&[ITEM]);
            let _ = out.write_all(item.map(u64::to_ne_bytes).as_flattened());
        });

        out.write_all(&[RESULT])?;
        serde_json::to_writer(&mut out, &result.map_err(DecodeError::from))?;
        out.flush()
    }
}

/// A decoding process. Dropping this kills it.
struct Decoder(Child);

impl Drop for Decoder {
    fn drop(&mut self) {
        // Neither call can fail, because nothing else reaps this child.
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// Starts a decoder for a socket, and waits for [`READY`]. Returns the process and its output
/// stream, whose timeout is set to `time_left`.
fn start(
    format: &str,
    socket: &OwnedFd,
    time_left: Duration,
) -> io::Result<(Decoder, TimedStream)> {
    let (ours, theirs) = UnixStream::pair()?;
    let process = Command::new("/proc/self/exe")
        .arg0("hushwire")
        .args(["decode-in-sandbox", format])
        .env_clear()
        .stdin(socket.try_clone()?)
        .stderr(OwnedFd::from(theirs.try_clone()?))
        .stdout(OwnedFd::from(theirs))
        .spawn()
        .map(Decoder)?;

    let mut output = TimedStream::new(ours.into(), START_TIMEOUT);
    if output.peek()? != Some(READY) {
        let mut message = String::new();
        output.take(MAX_MESSAGE_LEN).read_to_string(&mut message)?;
        let message = match message.trim().trim_start_matches("hushwire: ") {
            "" => "it was killed, perhaps by a system call filter",
            message => message,
        };
        return Err(io::Error::other(format!("the process has not started: {message}")));
    }

    output.read_exact(&mut [0])?;
    output.set_timeout(time_left);
    Ok((process, output))
}

/// Reads the items and the result of a decoder.
fn receive<T: DeserializeOwned>(
    mut output: impl Read,
    visit: Visit<'_>,
) -> io::Result<Result<T, DecodeError>> {
    let mut tag = [0];
    let mut item = [[0; 8]; 4];
    loop {
        output.read_exact(&mut tag)?;
        match tag {
            [ITEM] => output.read_exact(item.as_flattened_mut())?,
            [RESULT] => break,
            _ => return Err(ErrorKind::InvalidData.into()),
        }
        visit(item.map(u64::from_ne_bytes));
    }

    let mut json = Vec::new();
    output.take(MAX_RESULT_LEN).read_to_end(&mut json)?;
    Ok(serde_json::from_slice(&json)?)
}

impl From<io::Error> for DecodeError {
    fn from(error: io::Error) -> Self {
        Self { is_malformed: error.kind() == ErrorKind::InvalidData, message: error.to_string() }
    }
}

impl From<DecodeError> for io::Error {
    fn from(DecodeError { is_malformed, message }: DecodeError) -> Self {
        let kind = if is_malformed { ErrorKind::InvalidData } else { ErrorKind::Other };
        // Remove control characters, because this untrusted message is shown in a terminal.
        let printable = message.chars().filter(|c| !c.is_control());
        Self::new(kind, printable.take(MAX_MESSAGE_LEN as usize).collect::<String>())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A test format that yields an item for each digit, and rejects other bytes.
    const DIGITS: Format<usize> = Format {
        name: "digits",
        decode: |input, visit| {
            let bytes = input.fill_buf()?;
            for byte in bytes {
                let malformed = || io::Error::new(ErrorKind::InvalidData, "no\x1b digit");
                let digit = char::from(*byte).to_digit(10).ok_or_else(malformed)?;
                visit([digit.into(), 0, 1, u64::MAX]);
            }
            Ok(bytes.len())
        },
    };

    fn output(mut input: &[u8]) -> Vec<u8> {
        let mut output = Vec::new();
        DIGITS.send(&mut input, &mut output).unwrap();
        assert_eq!(output.remove(0), READY);
        output
    }

    #[test]
    fn records_and_the_result_or_error_reach_the_command() {
        let mut items = Vec::new();
        let result = receive(&output(b"47")[..], &mut |item| items.push(item));
        assert_eq!(result.unwrap().ok(), Some(2));
        assert_eq!(items, [[4, 0, 1, u64::MAX], [7, 0, 1, u64::MAX]]);
        let rejection = receive::<usize>(&output(b"4x")[..], &mut |_| {}).unwrap().unwrap_err();
        let error = io::Error::from(rejection);
        assert_eq!((error.kind(), &*error.to_string()), (ErrorKind::InvalidData, "no digit"));
    }

    #[test]
    fn truncated_or_endless_output_is_no_result() {
        let output = output(b"47");
        for length in 0..output.len() {
            assert!(receive::<usize>(&output[..length], &mut |_| {}).is_err(), "{length} bytes");
        }
        assert!(receive::<usize>([RESULT].chain(io::repeat(b'x')), &mut |_| {}).is_err());
    }

    #[test]
    fn result_and_error_message_are_limited() {
        let mut long = io::repeat(b'x').take(40 << 20);
        assert!(receive::<usize>([RESULT].chain(&mut long), &mut |_| {}).is_err());
        assert_eq!(long.limit(), 8 << 20, "32 MiB are read");

        let rejection = DecodeError { is_malformed: true, message: "x".repeat(9999) };
        assert_eq!(io::Error::from(rejection).to_string().len(), 500);
    }
}
