//! Reads Alertmanager's status, metrics and alerts from its HTTP API.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;

use serde::Deserialize;

use super::listeners;
use super::memberlist::Alive;
use crate::sys::http::{self, Response};
use crate::sys::timed_stream::TimedStream;

const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// For the metrics and the alerts, of which there may be thousands.
const LIST_TIMEOUT: Duration = Duration::from_secs(3);
const STATUS_PATH: &str = "/api/v2/status";

/// An API that has answered, and its status at that time.
pub(crate) struct Api {
    address: SocketAddr,
    /// The value of `--web.route-prefix`, without a slash at its end.
    prefix: String,
    cluster: Cluster,
    pub(crate) version: String,
    /// The loaded configuration as YAML, without its secrets.
    pub(crate) configuration: String,
}

/// The labels of an alert.
pub(crate) type Labels = BTreeMap<String, String>;

/// Metrics in Prometheus's text format.
pub(crate) struct Metrics(String);

/// The reply to `/api/v2/status`.
#[derive(Deserialize)]
struct Status {
    cluster: Cluster,
    #[serde(rename = "versionInfo")]
    version: Version,
    #[serde(default)]
    config: Configuration,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Cluster {
    /// The name of this member.
    name: String,
    status: String,
    peers: Vec<Member>,
}

#[derive(Deserialize)]
struct Member {
    name: String,
    address: String,
}

#[derive(Deserialize)]
struct Version {
    version: String,
}

#[derive(Default, Deserialize)]
struct Configuration {
    original: String,
}

#[derive(Deserialize)]
struct Alert {
    labels: Labels,
}

impl Api {
    /// Returns `settling`, `ready` or `disabled`.
    pub(crate) fn cluster_status(&self) -> &str {
        &self.cluster.status
    }

    /// Returns the members of its cluster, including itself.
    pub(crate) fn members(&self) -> Alive {
        let member = |it: &Member| Some((it.address.parse().ok()?, it.name.clone().into_bytes()));
        self.cluster.peers.iter().filter_map(member).collect()
    }

    /// Returns the gossip address that it advertises to the other members.
    pub(crate) fn advertised(&self) -> Option<SocketAddr> {
        let Cluster { name, peers, .. } = &self.cluster;
        peers.iter().find(|member| member.name == *name)?.address.parse().ok()
    }

    /// Returns the first two numbers of its version.
    pub(crate) fn release(&self) -> Option<(u32, u32)> {
        let mut numbers = self.version.split('.').map(|number| number.parse().ok());
        Some((numbers.next()??, numbers.next()??))
    }

    /// Requests its metrics.
    pub(crate) fn metrics(&self) -> io::Result<Metrics> {
        Ok(Metrics(String::from_utf8_lossy(&self.list("/metrics")?).into_owned()))
    }

    /// Requests the labels of its firing alerts.
    pub(crate) fn alerts(&self) -> io::Result<Vec<Labels>> {
        let alerts: Vec<Alert> = serde_json::from_slice(&self.list("/api/v2/alerts")?)?;
        Ok(alerts.into_iter().map(|alert| alert.labels).collect())
    }

    fn list(&self, path: &str) -> io::Result<Vec<u8>> {
        let response = get(self.address, &format!("{}{path}", self.prefix), LIST_TIMEOUT)?;
        match response.status {
            200 => Ok(response.body),
            status => Err(io::Error::other(format!("{path} returns status {status}"))),
        }
    }
}

impl Metrics {
    /// Returns the samples of a metric: the labels as they are written, and the value.
    pub(crate) fn samples<'a>(&'a self, name: &'a str) -> impl Iterator<Item = (&'a str, f64)> {
        self.0.lines().filter_map(move |line| {
            let rest = line.strip_prefix(name).filter(|rest| rest.starts_with([' ', '{']))?;
            let (labels, value) = rest.rsplit_once(' ')?;
            Some((labels, value.parse().ok()?))
        })
    }
}

/// Returns the first of these listeners that is an Alertmanager's API.
///
/// # Errors
/// `PermissionDenied` if the API requires a password or TLS, and `NotFound` if none responds.
pub(super) fn find(listeners: impl Iterator<Item = SocketAddr>) -> io::Result<Api> {
    let mut failure = io::Error::new(ErrorKind::NotFound, "does not answer");
    for listener in listeners {
        match ask(listener) {
            Ok(api) => return Ok(api),
            Err(error) if error.kind() == ErrorKind::PermissionDenied => failure = error,
            Err(_) => {}
        }
    }
    Err(failure)
}

/// Returns true if an Alertmanager's API answers on this address, if only to ask for TLS or a password.
pub(super) fn answers(listener: SocketAddr) -> bool {
    ask(listener).map_or_else(|error| error.kind() == ErrorKind::PermissionDenied, |_| true)
}

fn ask(listener: SocketAddr) -> io::Result<Api> {
    let address = listeners::local(listener);
    let get = |path: &str| get(address, path, STATUS_TIMEOUT);
    let (prefix, status) = match serde_json::from_slice(&get(STATUS_PATH)?.body) {
        Ok(status) => (String::new(), status),
        Err(_) => {
            // With --web.route-prefix, the root redirects to the prefix.
            let location = get("/")?.location.ok_or(ErrorKind::InvalidData)?;
            let prefix = location.trim_end_matches('/').to_owned();
            let status = serde_json::from_slice(&get(&format!("{prefix}{STATUS_PATH}"))?.body)?;
            (prefix, status)
        }
    };
    let Status { cluster, version, config } = status;
    Ok(Api { address, prefix, cluster, version: version.version, configuration: config.original })
}

fn get(address: SocketAddr, path: &str, timeout: Duration) -> io::Result<Response> {
    let response = http::get(TimedStream::tcp(address, timeout)?, &address.to_string(), path)?;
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
