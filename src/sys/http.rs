//! The HTTP client: one GET request to the container engine or to Alertmanager, limited in time and
//! size.

use std::io::{self, ErrorKind, Read, Write};

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::timed_stream::TimedStream;

/// Maximum size of a response body: enough for a list of a few thousand containers, or a large
/// Alertmanager configuration.
const MAX_BODY_LEN: usize = 16 << 20;
const MAX_HEAD_LEN: usize = 64 << 10;
const MAX_HEADERS: usize = 64;

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Response {
    pub(crate) status: u16,
    /// The target of a redirect.
    pub(crate) location: Option<String>,
    pub(crate) body: Vec<u8>,
}

/// Sends a GET request and returns the response.
///
/// # Errors
/// `TimedOut` after the stream's deadline, and `InvalidData` if the server does not speak HTTP.
pub(crate) fn get(mut stream: TimedStream, host: &str, path: &str) -> io::Result<Response> {
    request(&mut stream, host, path, None)?;
    read_response(stream)
}

/// Sends a GET request. `credentials` are for basic authentication, in base64.
pub(crate) fn request(
    stream: &mut TimedStream,
    host: &str,
    path: &str,
    credentials: Option<&str>,
) -> io::Result<()> {
    let authorization =
        credentials.map(|text| format!("Authorization: Basic {text}\r\n")).unwrap_or_default();
    // HTTP/1.0 rules out chunked encoding.
    let head = format!("GET {path} HTTP/1.0\r\nHost: {host}\r\n{authorization}\r\n");
    stream.write_all(head.as_bytes())
}

/// Percent-encodes text for use in a URL (RFC 3986, section 2.1).
pub(crate) fn escape(text: &str) -> String {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');
    utf8_percent_encode(text, RESERVED).to_string()
}

/// Reads the response to a [`request`].
pub(crate) fn read_response(mut stream: impl Read) -> io::Result<Response> {
    let mut received = Vec::new();
    let mut chunk = [0; 4096];
    let (mut response, content_length) = loop {
        let length = stream.read(&mut chunk)?;
        received.extend(chunk.iter().take(length));
        match parse_head(&received)? {
            Some(head) => break head,
            None if length == 0 || received.len() > MAX_HEAD_LEN => {
                return Err(ErrorKind::InvalidData.into());
            }
            None => {}
        }
    };
    // Stop at `Content-Length` instead of waiting for EOF, because some servers leave the
    // connection open after the body.
    let limit = content_length.unwrap_or(usize::MAX).min(MAX_BODY_LEN + 1);
    let rest = limit.saturating_sub(response.body.len());
    match stream.take(rest as u64).read_to_end(&mut response.body) {
        // A reset is not an error here: a server that rejects a request without reading all of it
        // sends its response, and then resets the connection.
        Err(error) if error.kind() != ErrorKind::ConnectionReset => Err(error),
        _ if response.body.len() > MAX_BODY_LEN => {
            Err(io::Error::other("the response is too long"))
        }
        _ if content_length.is_some_and(|expected| response.body.len() < expected) => {
            Err(ErrorKind::UnexpectedEof.into())
        }
        _ => Ok(response),
    }
}

/// Returns the response so far and its `Content-Length`, once the head is complete.
fn parse_head(bytes: &[u8]) -> io::Result<Option<(Response, Option<usize>)>> {
    let mut headers = [httparse::EMPTY_HEADER; MAX_HEADERS];
    let mut head = httparse::Response::new(&mut headers);
    let parsed = head.parse(bytes).map_err(|_| ErrorKind::InvalidData)?;
    let httparse::Status::Complete(head_len) = parsed else { return Ok(None) };
    let header = |name| {
        let header = head.headers.iter().find(|header| header.name.eq_ignore_ascii_case(name))?;
        str::from_utf8(header.value).ok()
    };
    let response = Response {
        status: head.code.unwrap_or_default(),
        location: header("location").map(str::to_owned),
        body: bytes.get(head_len..).unwrap_or_default().to_vec(),
    };
    Ok(Some((response, header("content-length").and_then(|length| length.parse().ok()))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn body_ends_at_its_length_or_with_the_connection() {
        let start = &b"HTTP/1.0 302 Found\r\nlocation: /am\r\nContent-Le"[..];
        let endless = start.chain(&b"ngth: 3\r\n\r\n"[..]).chain(io::repeat(b'a'));
        let expected = Response { status: 302, location: Some("/am".into()), body: b"aaa".into() };
        assert_eq!(read_response(endless).unwrap(), expected);
        assert_eq!(read_response(&b"HTTP/1.0 200 OK\r\n\r\nall"[..]).unwrap().body, b"all");
    }

    #[test]
    fn truncated_or_endless_response_is_an_error() {
        let truncated = &b"HTTP/1.0 200 OK\r\nContent-Length: 9\r\n\r\nshort"[..];
        assert_eq!(read_response(truncated).unwrap_err().kind(), ErrorKind::UnexpectedEof);
        for start in ["HTTP/1.0 200 OK\r\n\r\n", "HTTP/1.0 200 OK\r\nServer: "] {
            assert!(read_response(start.as_bytes().chain(io::repeat(b'a'))).is_err(), "{start}");
        }
    }

    #[test]
    fn head_and_body_are_limited_whatever_length_the_server_claims() {
        let read = |head: &str, length| {
            let head = format!("HTTP/1.0 200 OK\r\n{head}\r\n");
            read_response(head.as_bytes().chain(io::repeat(b'a').take(length))).is_ok()
        };
        for (length, is_accepted) in [(16 << 20, true), ((16 << 20) + 1, false)] {
            assert_eq!(read("", length), is_accepted);
            assert_eq!(read(&format!("Content-Length: {length}\r\n"), length), is_accepted);
        }
        let long = |length| format!("Server: {}\r\n", "a".repeat(length));
        assert_eq!([60 << 10, 70 << 10].map(|length| read(&long(length), 0)), [true, false]);
        assert_eq!([64, 65].map(|count| read(&long(1).repeat(count), 0)), [true, false]);
    }
}
