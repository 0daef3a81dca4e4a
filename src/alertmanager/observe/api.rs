//! Reads Alertmanager's status, metrics, alerts, silences and flags from its HTTP API.
//!
//! The responses are untrusted: any program can listen on the API's port, and anybody can post
//! alerts. So [`crate::alertmanager::decoder`] parses them in a sandbox.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{self, BufRead, ErrorKind};
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use jiff::Timestamp;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::listeners;
use super::password::{self, Password};
use crate::alertmanager::decoder::Format;
use crate::alertmanager::flags::Flags;
use crate::alertmanager::memberlist::Alive;
use crate::alertmanager::silence::Silence;
use crate::sys::http::{self, Response};
use crate::sys::timed_stream::TimedStream;

/// A reply may hold thousands of routes, metrics or alerts.
const TIMEOUT: Duration = Duration::from_secs(3);
const STATUS_PATH: &str = "/api/v2/status";

pub(crate) const STATUS: Format<Reply<Status>> = Format {
    name: "status",
    decode: |input, _| Reply::decode(input, |body| serde_json::from_slice(body).ok()),
};
pub(crate) const METRICS: Format<Reply<Metrics>> = Format {
    name: "metrics",
    decode: |input, _| Reply::decode(input, |body| Some(Metrics::parse(body))),
};
pub(crate) const ALERTS: Format<Reply<Vec<Alert>>> = Format {
    name: "alerts",
    decode: |input, _| Reply::decode(input, |body| serde_json::from_slice(body).ok()),
};
pub(crate) const SILENCES: Format<Reply<Vec<Silence>>> = Format {
    name: "silences",
    decode: |input, _| Reply::decode(input, |body| serde_json::from_slice(body).ok()),
};
pub(crate) const COMMAND_LINE: Format<Reply<String>> = Format {
    name: "command-line",
    decode: |input, _| Reply::decode(input, |body| String::from_utf8(body.to_vec()).ok()),
};

/// An API that has answered, and its status at that time.
pub(crate) struct Api {
    address: SocketAddr,
    password: Option<Password>,
    /// The value of `--web.route-prefix`, without a slash at its end.
    prefix: String,
    cluster: Cluster,
    /// When Alertmanager set up its API. That is after its first attempt to reach each peer.
    pub(super) opened: Option<Timestamp>,
    pub(crate) version: String,
    /// The loaded configuration as YAML, without its secrets.
    pub(crate) configuration: String,
}

/// Why a protected API does not answer. Its text completes the sentence "its API …".
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Denied {
    #[error("requires TLS")]
    Tls,
    /// No password was sent.
    #[error("requires a password")]
    Password,
    #[error("requires a password, and {path} {0}", path = password::PATH)]
    PasswordFile(String),
    #[error("refuses the user and the password in {path}", path = password::PATH)]
    WrongPassword,
}

impl Denied {
    pub(crate) fn of(error: &io::Error) -> Option<&Self> {
        error.get_ref()?.downcast_ref()
    }
}

impl From<Denied> for io::Error {
    fn from(reason: Denied) -> Self {
        Self::new(ErrorKind::PermissionDenied, reason)
    }
}

/// The labels of an alert.
pub(crate) type Labels = BTreeMap<String, String>;

/// The samples of a scrape: each metric's name with its unparsed labels, and the value.
#[derive(Serialize, Deserialize)]
pub(crate) struct Metrics(Vec<(String, f64)>);

/// A decoded HTTP response.
#[derive(Serialize, Deserialize)]
pub(crate) struct Reply<T> {
    status: u16,
    /// The target of a redirect.
    location: Option<String>,
    requires_tls: bool,
    /// The parsed body; `None` if it does not have the expected format.
    content: Option<T>,
}

/// The reply to `/api/v2/status`.
#[derive(Serialize, Deserialize)]
pub(crate) struct Status {
    cluster: Cluster,
    #[serde(rename = "versionInfo")]
    version: Version,
    #[serde(default)]
    config: Configuration,
    /// Despite its name, this is a point in time.
    #[serde(default)]
    uptime: String,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Cluster {
    /// The name of this member.
    name: String,
    status: String,
    peers: Vec<ListedPeer>,
}

#[derive(Serialize, Deserialize)]
struct ListedPeer {
    name: String,
    address: String,
}

#[derive(Serialize, Deserialize)]
struct Version {
    version: String,
}

#[derive(Default, Serialize, Deserialize)]
struct Configuration {
    original: String,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Alert {
    labels: Labels,
}

impl Api {
    /// Returns `settling`, `ready` or `disabled`.
    pub(crate) fn cluster_status(&self) -> &str {
        &self.cluster.status
    }

    /// Returns the members of Alertmanager's cluster, including itself.
    pub(crate) fn members(&self) -> Alive {
        let member =
            |peer: &ListedPeer| Some((peer.address.parse().ok()?, peer.name.clone().into_bytes()));
        self.cluster.peers.iter().filter_map(member).collect()
    }

    /// Returns the gossip address that Alertmanager advertises to the other members.
    pub(crate) fn advertised(&self) -> Option<SocketAddr> {
        let Cluster { name, peers, .. } = &self.cluster;
        peers.iter().find(|member| member.name == *name)?.address.parse().ok()
    }

    /// Returns Alertmanager's major and minor version.
    pub(crate) fn release(&self) -> Option<(u32, u32)> {
        let mut numbers = self.version.split('.').map(|number| number.parse().ok());
        Some((numbers.next()??, numbers.next()??))
    }

    /// Requests Alertmanager's metrics.
    pub(crate) fn metrics(&self) -> io::Result<Metrics> {
        self.fetch("/metrics", &METRICS)
    }

    /// Requests the labels of the firing alerts.
    pub(crate) fn alerts(&self) -> io::Result<Vec<Labels>> {
        let alerts = self.fetch("/api/v2/alerts", &ALERTS)?;
        Ok(alerts.into_iter().map(|alert| alert.labels).collect())
    }

    /// Requests all silences, including the expired ones.
    pub(crate) fn silences(&self) -> io::Result<Vec<Silence>> {
        self.fetch("/api/v2/silences", &SILENCES)
    }

    /// Requests Alertmanager's flags, for a caller that cannot see the process. Returns `None` if
    /// the API does not serve the command line, or the command line includes an `@file`.
    pub(crate) fn flags(&self) -> Option<Flags> {
        let line = self.fetch("/debug/pprof/cmdline", &COMMAND_LINE).ok()?;
        let (_, arguments) = line.split_once('\0').filter(|_| !line.contains("\0@"))?;
        let arguments: Vec<_> = arguments.split('\0').map(OsString::from).collect();
        Some(Flags::parse(&arguments))
    }

    fn fetch<T: Serialize + DeserializeOwned>(
        &self,
        path: &str,
        format: &Format<Reply<T>>,
    ) -> io::Result<T> {
        let reply =
            get(self.address, self.password.as_ref(), &format!("{}{path}", self.prefix), format)?;
        match reply.status {
            200 => reply
                .content
                .ok_or_else(|| io::Error::other(format!("{path} returns an unknown format"))),
            status => Err(io::Error::other(format!("{path} returns status {status}"))),
        }
    }
}

impl Metrics {
    /// Returns the samples of a metric: the unparsed labels, and the value.
    pub(crate) fn samples<'a>(&'a self, name: &'a str) -> impl Iterator<Item = (&'a str, f64)> {
        self.0.iter().filter_map(move |(series, value)| {
            let labels = series.strip_prefix(name)?;
            (labels.is_empty() || labels.starts_with('{')).then_some((labels, *value))
        })
    }

    /// Parses Prometheus's text format. Values such as NaN are omitted, because the decoder returns
    /// its result as JSON, which cannot represent them.
    fn parse(text: &[u8]) -> Self {
        let sample = |line: &str| {
            let (series, value) = line.rsplit_once(' ')?;
            Some((series.to_owned(), value.parse().ok().filter(|value: &f64| value.is_finite())?))
        };
        Self(String::from_utf8_lossy(text).lines().filter_map(sample).collect())
    }
}

impl<T> Reply<T> {
    fn decode(input: &mut dyn BufRead, parse: fn(&[u8]) -> Option<T>) -> io::Result<Self> {
        let Response { status, location, body } = http::read_response(input)?;
        let requires_tls =
            status == 400 && String::from_utf8_lossy(&body).contains("to an HTTPS server");
        Ok(Self { status, location, requires_tls, content: parse(&body) })
    }
}

/// Returns the API at a listener. This sends no password.
///
/// # Errors
/// `PermissionDenied` if the API requires a password or TLS, and `NotFound` if it does not respond.
pub(crate) fn query(listener: SocketAddr) -> io::Result<Api> {
    first([query_status(listener, None)])
}

/// Like [`query`], but sends the password from its file if the API asks for one. The listener must
/// belong to this machine's member.
pub(super) fn query_with_password(listener: SocketAddr) -> io::Result<Api> {
    match query(listener) {
        Err(error) if Denied::of(&error) == Some(&Denied::Password) => first([log_in(listener)]),
        result => result,
    }
}

/// Returns the first API that has answered, or else why a protected one has not.
pub(crate) fn first(results: impl IntoIterator<Item = io::Result<Api>>) -> io::Result<Api> {
    let mut failure = io::Error::new(ErrorKind::NotFound, "does not answer");
    for result in results {
        match result {
            Ok(api) => return Ok(api),
            Err(error) if error.kind() == ErrorKind::PermissionDenied => failure = error,
            // This listener is not the API, but another port of Alertmanager or another program.
            Err(_) => {}
        }
    }
    Err(failure)
}

fn log_in(listener: SocketAddr) -> io::Result<Api> {
    let password =
        Password::read(Path::new(password::PATH)).map_err(|error| match error.kind() {
            ErrorKind::NotFound => Denied::Password,
            _ => Denied::PasswordFile(error.to_string()),
        })?;
    query_status(listener, Some(password)).map_err(|error| match Denied::of(&error) {
        Some(Denied::Password) => Denied::WrongPassword.into(),
        _ => error,
    })
}

fn query_status(listener: SocketAddr, password: Option<Password>) -> io::Result<Api> {
    let address = listeners::local(listener);
    let get = |path: &str| get(address, password.as_ref(), path, &STATUS);
    let (prefix, status) = match get(STATUS_PATH)?.content {
        Some(status) => (String::new(), status),
        None => {
            // With --web.route-prefix, the root redirects to the prefix.
            let location = get("/")?.location.ok_or(ErrorKind::InvalidData)?;
            let prefix = location.trim_end_matches('/').to_owned();
            let status = get(&format!("{prefix}{STATUS_PATH}"))?.content;
            (prefix, status.ok_or(ErrorKind::InvalidData)?)
        }
    };

    let Status { cluster, version, config, uptime } = status;
    let (version, configuration) = (version.version, config.original);
    Ok(Api {
        address,
        password,
        prefix,
        cluster,
        opened: uptime.parse().ok(),
        version,
        configuration,
    })
}

fn get<T: Serialize + DeserializeOwned>(
    address: SocketAddr,
    password: Option<&Password>,
    path: &str,
    format: &Format<Reply<T>>,
) -> io::Result<Reply<T>> {
    let mut stream = TimedStream::tcp(address, TIMEOUT)?;
    http::request(&mut stream, &address.to_string(), path, password.map(Password::as_str))?;

    // Wait for the first byte, so that no decoder process is started for a silent port.
    stream.peek()?.ok_or(ErrorKind::InvalidData)?;
    let reply = format.read(stream, &mut |_| {})?;

    match reply {
        Reply { status: 401, .. } => Err(Denied::Password.into()),
        Reply { requires_tls: true, .. } => Err(Denied::Tls.into()),
        _ => Ok(reply),
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpListener;
    use std::thread;

    use super::*;

    #[test]
    fn status_may_take_over_a_second() {
        let page = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = page.local_addr().unwrap();
        thread::spawn(move || {
            let (mut client, _) = page.accept().unwrap();
            let _ = client.read(&mut [0; 1000]);
            thread::sleep(Duration::from_millis(1200));
            let body = r#"{"cluster": {"status": "ready"}, "versionInfo": {"version": "0.25.0"}}"#;
            write!(client, "HTTP/1.0 200 OK\r\n\r\n{body}").unwrap();
        });
        assert_eq!(query_status(address, None).unwrap().cluster_status(), "ready");
    }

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
            assert_eq!(query_status(address, None).err().unwrap().to_string(), expected);
            answer.join().unwrap();
        }
    }
}
