//! `endpoint` in a `[[peer]]` block: the underlay address at which other machines reach that
//! block's machine.
//!
//! The value is one endpoint, or a list that is tried in order for failover. An entry with `tcp:`
//! is the TCP fallback while UDP is blocked: the machine listens on that entry's port, and the
//! other machines connect to it.

use std::fmt::{self, Display};
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU16;
use std::str::FromStr;

use super::error::ValueError;
use super::section::Section;
use super::text::is_alphanumeric_or;
use super::values::invalid;

pub(super) const KEY: &str = "endpoint";
/// The maximum number of endpoints per machine. It is small enough that failover tries them all
/// before Alertmanager marks the member as failed.
const MAX_ENDPOINTS: usize = 8;
const ALLOWED: &str = "a name, or an address that other machines can reach, with a port: \
    \"alert1.example.org:51820\", \"192.0.2.1:51820\", \"[2001:db8::1]:51820\"";
const ALLOWED_FOR_TCP: &str = "a name, or an address that other machines can reach, with a TCP port: \
    \"tcp:alert1.example.org:443\"";
const NAT_HINT: &str = "leave the line out for a machine behind NAT";
/// The prefix of a TCP endpoint.
const TCP: &str = "tcp:";
/// Values that templates render for an undefined variable.
const UNDEFINED_VALUES: [&str; 4] = ["None", "undefined", "null", "nil"];

/// The underlay address or name of a machine, and its port.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PeerEndpoint {
    pub protocol: Protocol,
    pub host: Host,
    /// The port, which is never 0.
    pub port: u16,
}

/// The transport protocol of an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Protocol {
    Udp,
    /// The fallback while UDP is blocked.
    Tcp,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Host {
    Address(IpAddr),
    /// A DNS name, which is re-resolved as needed.
    Name(String),
}

impl PeerEndpoint {
    /// Returns the socket address, or `None` for a DNS name.
    pub fn address(&self) -> Option<SocketAddr> {
        match self.host {
            Host::Address(address) => Some(SocketAddr::new(address, self.port)),
            Host::Name(_) => None,
        }
    }

    /// Returns true if a template rendered the host name from an undefined variable.
    fn has_undefined_host(&self) -> bool {
        matches!(&self.host, Host::Name(name) if UNDEFINED_VALUES.contains(&name.as_str()))
    }
}

impl Display for PeerEndpoint {
    /// Formats the endpoint in the syntax of the configuration file.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.protocol == Protocol::Tcp { TCP } else { "" })?;
        match &self.host {
            Host::Address(address) => SocketAddr::new(*address, self.port).fmt(f),
            Host::Name(name) => write!(f, "{name}:{}", self.port),
        }
    }
}

impl FromStr for PeerEndpoint {
    type Err = ValueError;

    /// Parses `name:port`, `address:port` or `[IPv6 address]:port`, each with or without `tcp:`
    /// before it.
    fn from_str(text: &str) -> Result<Self, ValueError> {
        if text.is_empty() {
            return Err(ValueError::new("\"\" is not an endpoint").allowed(ALLOWED).hint(NAT_HINT));
        }

        let lower = text.to_lowercase();
        let (protocol, host_and_port) = match lower.strip_prefix(TCP) {
            // `tcp:` is a prefix only if a host and a port follow. In `tcp:51820`, `tcp` is a host
            // name.
            Some(rest) if rest.contains(':') => (Protocol::Tcp, text.split_at(TCP.len()).1),
            _ => (Protocol::Udp, text),
        };
        if let Some((host, port)) = parse(host_and_port) {
            return Ok(Self { protocol, host, port });
        }

        let allowed = if lower.starts_with(TCP) { ALLOWED_FOR_TCP } else { ALLOWED };
        let error = invalid(KEY, text, allowed);
        Err(match lower.split_once(':') {
            Some(("udp", _)) => error.hint("UDP needs no prefix before the host"),
            Some((_, rest)) if rest.starts_with("//") => error.hint("write the host without //"),
            _ => error,
        })
    }
}

/// Parses a host that other machines can reach, and its port.
fn parse(text: &str) -> Option<(Host, u16)> {
    if let Ok(address) = text.parse::<SocketAddr>() {
        let (ip, port) = (address.ip().to_canonical(), address.port());
        let is_link_local = matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local());
        let is_reachable = !ip.is_unspecified() && !is_link_local && port != 0;
        return is_reachable.then_some((Host::Address(ip), port));
    }

    let (host, port) = text.rsplit_once(':')?;
    let port = port.parse::<NonZeroU16>().ok()?.get();
    is_host_name(host).then(|| (Host::Name(host.to_owned()), port))
}

/// Returns true for a valid DNS name. Underscores are allowed, because container names have them.
fn is_host_name(text: &str) -> bool {
    let name = text.trim_suffix('.');
    let are_labels_valid =
        name.split('.').all(|label| !label.is_empty() && is_alphanumeric_or(label, "-_"));

    // A top-level domain is never a number: 192.0.2.256 is a mistyped address.
    let last = name.rsplit('.').next().unwrap_or_default();
    are_labels_valid && !last.bytes().all(|b| b.is_ascii_digit())
}

/// Reads the endpoints of a `[[peer]]` block, each with its position in the file.
pub(super) fn read(section: &mut Section<'_>) -> Vec<(usize, PeerEndpoint)> {
    let Some(mut endpoints) = section.list(KEY, str::parse::<PeerEndpoint>) else {
        return Vec::new();
    };

    if endpoints.is_empty() {
        let error = ValueError::new("this list is empty").allowed(ALLOWED).hint(NAT_HINT);
        section.error(KEY, error);
    }
    if endpoints.len() > MAX_ENDPOINTS {
        let error = ValueError::new(format!("this list has {} values", endpoints.len()));
        let hint = "a name may have several addresses, which count as one value here";
        section.error(KEY, error.allowed(format!("1 to {MAX_ENDPOINTS} endpoints")).hint(hint));
        return Vec::new();
    }

    let is_list = endpoints.len() > 1;
    for (index, (at, endpoint)) in endpoints.iter().enumerate() {
        if is_list && matches!(&endpoint.host, Host::Name(name) if name == "tcp") {
            let error = ValueError::new(format!("{endpoint} has no host"));
            section.error_at(*at, KEY, error.allowed(ALLOWED_FOR_TCP));
        }
        if endpoints.iter().take(index).any(|(_, earlier)| earlier == endpoint) {
            let error = ValueError::new(format!("{endpoint} is in this list twice"));
            section.error_at(*at, KEY, error.hint("remove one of the two"));
        }
    }

    // Skip a host name such as `None`, and only warn. The name never resolves, but an error would
    // reject files that users have stored.
    for (at, endpoint) in endpoints.extract_if(.., |(_, endpoint)| endpoint.has_undefined_host()) {
        let problem = format!("a template has no value for this machine and wrote \"{endpoint}\"");
        section.warn_at(at, KEY, ValueError::new(problem).hint(NAT_HINT));
    }
    endpoints
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoint_is_a_name_or_an_address_with_a_port() {
        let address = |text: &str| Host::Address(text.parse().unwrap());
        let name = |text: &str| Host::Name(text.to_owned());
        for (text, protocol, host, port) in [
            ("192.0.2.1:51820", Protocol::Udp, address("192.0.2.1"), 51820),
            ("[2001:db8::1]:1", Protocol::Udp, address("2001:db8::1"), 1),
            ("[::ffff:192.0.2.1]:1", Protocol::Udp, address("192.0.2.1"), 1),
            ("a.example.org.:65535", Protocol::Udp, name("a.example.org."), 65535),
            ("my_app-1:9", Protocol::Udp, name("my_app-1"), 9),
            ("tcp:9", Protocol::Udp, name("tcp"), 9),
            ("tcp:tcp:443", Protocol::Tcp, name("tcp"), 443),
            ("TCP:[2001:db8::1]:443", Protocol::Tcp, address("2001:db8::1"), 443),
        ] {
            assert_eq!(text.parse(), Ok(PeerEndpoint { protocol, host, port }), "{text}");
        }
        let wrong = ["", ":", ":1", "a", "a:", "a:0", "a:65536", "a: 1", "a..b:1", "a b:1", "[]:1"];
        let addresses = ["2001:db8::1:51820", "[2001:db8::1]", "192.0.2:1", "0.0.0.0:1", "[::]:1"];
        let protocols = ["tcp:", "tcp::1", "tcp://a:1", "udp:a:1", "tcp:a:0", "tcp: a:1", "tcp:a"];
        for text in wrong.iter().chain(&addresses).chain(&protocols) {
            assert!(text.parse::<PeerEndpoint>().is_err(), "{text}");
        }
    }
}
