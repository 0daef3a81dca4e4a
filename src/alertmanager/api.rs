//! Reads the cluster status and the version from Alertmanager's HTTP API.

use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use serde::Deserialize;

use super::listeners::{Listener, Program};
use crate::sys::http::{self, Response};
use crate::sys::timed_stream::TimedStream;

const API_TIMEOUT: Duration = Duration::from_secs(1);
/// The API port to try if the process is in another container.
const DEFAULT_PORT: u16 = 9093;
const STATUS_PATH: &str = "/api/v2/status";

/// The reply of Alertmanager's API to `/api/v2/status`.
#[derive(Deserialize)]
pub(crate) struct Api {
    pub(crate) cluster: Cluster,
    #[serde(rename = "versionInfo")]
    pub(crate) version: Version,
}

#[derive(Deserialize)]
pub(crate) struct Cluster {
    /// The name of this member.
    #[serde(default)]
    pub(crate) name: String,
    /// `settling`, `ready` or `disabled`.
    #[serde(default)]
    pub(crate) status: String,
    #[serde(default)]
    pub(crate) peers: Vec<Member>,
}

#[derive(Deserialize)]
pub(crate) struct Member {
    pub(crate) name: String,
    pub(crate) address: String,
}

#[derive(Deserialize)]
pub(crate) struct Version {
    pub(crate) version: String,
}

/// Requests the status of an Alertmanager by trying its TCP ports, or the default port if `program` is unknown.
///
/// # Errors
/// `PermissionDenied` if the API requires a password or TLS, and `NotFound` if none responds.
pub(crate) fn find(
    listeners: &[Listener],
    program: Option<&Program>,
    gossip_port: u16,
) -> io::Result<Api> {
    let may_be_api = |it: &&Listener| {
        // The API can have the port number of the gossip, on loopback.
        let is_gossip = it.address.port() == gossip_port && !it.address.ip().is_loopback();
        let is_its = match program {
            Some(_) => it.program.as_ref() == program,
            None => it.address.port() == DEFAULT_PORT,
        };
        it.is_tcp && is_its && !is_gossip
    };
    let mut failure = io::Error::new(ErrorKind::NotFound, "does not answer");
    for listener in listeners.iter().filter(may_be_api) {
        match ask(listener.address) {
            Ok(api) => return Ok(api),
            Err(error) if error.kind() == ErrorKind::PermissionDenied => failure = error,
            Err(_) => {}
        }
    }
    Err(failure)
}

/// Requests the status of the Alertmanager whose API listens on this address.
///
/// # Errors
/// `PermissionDenied` if the API requires a password or TLS.
pub(crate) fn ask(listener: SocketAddr) -> io::Result<Api> {
    // A wildcard listener accepts IPv4 too, and Docker's containers often have no IPv6.
    let is_wildcard = listener.ip().is_unspecified();
    let ip = if is_wildcard { Ipv4Addr::LOCALHOST.into() } else { listener.ip() };
    let address = SocketAddr::new(ip, listener.port());
    serde_json::from_slice(&get(address, STATUS_PATH)?.body).or_else(|_| {
        // With --web.route-prefix, the root redirects to the prefix.
        let prefix = get(address, "/")?.location.ok_or(ErrorKind::InvalidData)?;
        let path = format!("{}{STATUS_PATH}", prefix.trim_end_matches('/'));
        Ok(serde_json::from_slice(&get(address, &path)?.body)?)
    })
}

/// Returns true if an Alertmanager's API answers on this address, if only to ask for TLS or a password.
pub(super) fn answers(listener: SocketAddr) -> bool {
    ask(listener).map_or_else(|error| error.kind() == ErrorKind::PermissionDenied, |_| true)
}

fn get(address: SocketAddr, path: &str) -> io::Result<Response> {
    let response = http::get(TimedStream::tcp(address, API_TIMEOUT)?, &address.to_string(), path)?;
    let denied = |text| Err(io::Error::new(ErrorKind::PermissionDenied, text));
    match response.status {
        401 => denied("requires a password"),
        400 if String::from_utf8_lossy(&response.body).contains("to an HTTPS server") => {
            denied("requires TLS")
        }
        _ => Ok(response),
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpListener;
    use std::thread;

    use super::*;

    /// These are the replies of Alertmanager 0.25 with `--web.config.file`.
    #[test]
    fn page_with_a_password_or_tls_is_named() {
        for (reply, expected) in [
            (
                "HTTP/1.0 401 Unauthorized\r\nWww-Authenticate: Basic\r\n\r\nUnauthorized\n",
                "requires a password",
            ),
            (
                "HTTP/1.0 400 Bad Request\r\n\r\nClient sent an HTTP request to an HTTPS server.\n",
                "requires TLS",
            ),
        ] {
            let page = TcpListener::bind("127.0.0.1:0").unwrap();
            let address = page.local_addr().unwrap();
            let answer = thread::spawn(move || {
                let (mut client, _) = page.accept().unwrap();
                let _ = client.read(&mut [0; 1000]);
                client.write_all(reply.as_bytes()).unwrap();
            });
            assert_eq!(ask(address).err().unwrap().to_string(), expected);
            answer.join().unwrap();
        }
    }
}
