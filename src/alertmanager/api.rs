//! Reads the cluster status and the version from Alertmanager's HTTP API.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::time::Duration;

use serde::Deserialize;

const API_TIMEOUT: Duration = Duration::from_millis(500);
/// A reply has the whole configuration of Alertmanager.
const REPLY_MAX: u64 = 16 << 20;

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

/// Asks an Alertmanager for its status.
pub(crate) fn ask(listener: SocketAddr) -> io::Result<Api> {
    // On all addresses means IPv4 as well, and Docker's containers often have no IPv6.
    let is_everywhere = listener.ip().is_unspecified();
    let ip = if is_everywhere { Ipv4Addr::LOCALHOST.into() } else { listener.ip() };
    let address = SocketAddr::new(ip, listener.port());
    let (_, body) = get(address, "/api/v2/status")?;
    serde_json::from_str(&body).or_else(|_| {
        // With --web.route-prefix, the first page redirects there.
        let (head, _) = get(address, "/")?;
        let prefix = head.lines().find_map(|line| line.strip_prefix("Location: "));
        let prefix = prefix.ok_or(ErrorKind::InvalidData)?.trim_end_matches('/');
        let (_, body) = get(address, &format!("{prefix}/api/v2/status"))?;
        Ok(serde_json::from_str(&body)?)
    })
}

/// Returns head and body of the reply to a GET request.
fn get(address: SocketAddr, path: &str) -> io::Result<(String, String)> {
    let mut stream = TcpStream::connect_timeout(&address, API_TIMEOUT)?;
    stream.set_read_timeout(Some(API_TIMEOUT))?;
    // A server that speaks TLS closes the connection after the first bytes.
    stream.write_all(format!("GET {path} HTTP/1.0\r\nHost: {address}\r\n\r\n").as_bytes())?;
    let mut reply = Vec::new();
    let end = stream.take(REPLY_MAX).read_to_end(&mut reply);
    end.map(|_| ()).or_else(|error| if reply.is_empty() { Err(error) } else { Ok(()) })?;
    let reply = String::from_utf8_lossy(&reply);
    let (head, body) = reply.split_once("\r\n\r\n").ok_or(ErrorKind::InvalidData)?;
    let refused = |text| Err(io::Error::new(ErrorKind::PermissionDenied, text));
    if head.split(' ').nth(1) == Some("401") {
        return refused("wants a password");
    }
    if body.contains("HTTP request to an HTTPS server") {
        return refused("speaks TLS");
    }
    Ok((head.to_owned(), body.to_owned()))
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::thread;

    use super::*;

    /// These are the replies of Alertmanager 0.25 with `--web.config.file`.
    #[test]
    fn page_with_a_password_or_tls_is_named() {
        for (reply, expected) in [
            (
                "HTTP/1.0 401 Unauthorized\r\nWww-Authenticate: Basic\r\n\r\nUnauthorized\n",
                "wants a password",
            ),
            (
                "HTTP/1.0 400 Bad Request\r\n\r\nClient sent an HTTP request to an HTTPS server.\n",
                "speaks TLS",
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
