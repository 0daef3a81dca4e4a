//! Host firewalls that drop what the tunnel carries: a test by a connection to the gossip port, and the missing rule.

use std::fs;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::process::{Command, Stdio};
use std::time::Duration;

use super::{Finding, Place, Seen};
use crate::health::cluster::GossipPort;
use crate::health::status::Status;

/// Time for an answer. The kernel repeats a lost request after a second.
const TIMEOUT: Duration = Duration::from_millis(2200);

/// Connects to the gossip port of a peer through the tunnel.
pub(super) fn test(place: &Place, address: IpAddr, port: u16) -> GossipPort {
    let connect = || TcpStream::connect_timeout(&SocketAddr::new(address, port), TIMEOUT);
    match place.inside(connect) {
        Ok(Ok(_)) => GossipPort::Open,
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => GossipPort::Closed,
        // A firewall that rejects answers by an ICMP error, such as "host prohibited".
        Ok(Err(_)) => GossipPort::Dropped,
        Err(_) => GossipPort::Unknown,
    }
}

/// Returns the rule that is missing on a machine: None is this one.
pub(super) fn cure(seen: &Seen, status: &Status, machine: Option<&str>, is_in: bool) -> String {
    // Usually, all machines have one file, and so the same name.
    let interface = &status.interface.name;
    let has_filter =
        status.interface.filter.is_some() || status.peers.iter().all(|peer| peer.allow.is_some());
    let port = seen.config.as_ref().map(|it| it.gossip_port()).filter(|_| !has_filter);
    let what = port.map_or(interface.clone(), |port| format!("port {port} on {interface}"));
    let Some(machine) = machine else {
        let (place, rule) = Manager::find().rule(is_in, interface, port);
        return format!("allow {what} here{place}:\n{rule}");
    };
    let (_, ufw) = Manager::Ufw.rule(is_in, interface, port);
    let (_, nftables) = Manager::Nftables.rule(is_in, interface, port);
    format!("allow {what} on {machine}: `{ufw}`, or for nftables `{nftables}`")
}

/// Returns the failure for a firewall on this machine that drops the tunnel's datagrams to a port.
pub(super) fn drops_tunnel(endpoint: SocketAddr) -> Finding {
    let port = endpoint.port();
    let rule = match Manager::find() {
        Manager::Ufw => format!("ufw allow out {port}/udp"),
        Manager::Firewalld | Manager::Nftables => format!("udp dport {port} accept"),
    };
    let text = format!(
        "a firewall on this machine drops UDP to {endpoint}; let it pass, such as by `{rule}`"
    );
    Finding::failed(&text, "One direction")
}

/// The program that manages the firewall of this machine.
enum Manager {
    Ufw,
    Firewalld,
    Nftables,
}

impl Manager {
    /// Returns the one that is active. Others may be installed as well.
    fn find() -> Self {
        let ufw = fs::read_to_string("/etc/ufw/ufw.conf").unwrap_or_default();
        if ufw.lines().any(|line| line.trim().eq_ignore_ascii_case("enabled=yes")) {
            return Self::Ufw;
        }
        let mut firewalld = Command::new("firewall-cmd");
        firewalld.arg("--state").stdout(Stdio::null()).stderr(Stdio::null());
        match firewalld.status() {
            Ok(status) if status.success() => Self::Firewalld,
            _ => Self::Nftables,
        }
    }

    /// Returns the rule that lets packets of the interface in or out, after the place where it belongs. Without a port, it
    /// opens the whole interface, which is safe only if `[filter]` lets nothing else through.
    fn rule(&self, is_in: bool, interface: &str, port: Option<u16>) -> (&'static str, String) {
        match self {
            Self::Ufw => {
                let direction = if is_in { "in" } else { "out" };
                let port = port.map_or(String::new(), |port| format!(" to any port {port}"));
                ("", format!("ufw allow {direction} on {interface}{port}"))
            }
            // The package's zone opens gossip and ping alone.
            Self::Firewalld if is_in => {
                let add = "firewall-cmd --permanent --zone=hushwire --change-interface";
                ("", format!("{add}={interface}\nfirewall-cmd --reload"))
            }
            // Rules beside firewalld drop what leaves.
            Self::Firewalld | Self::Nftables => {
                let (place, name) = match is_in {
                    true => (", in the input chain of nftables", "iifname"),
                    false => (", in the output chain of nftables", "oifname"),
                };
                let port = port.map(|port| format!("meta l4proto {{ tcp, udp }} th dport {port} "));
                (place, format!("{name} \"{interface}\" {}accept", port.unwrap_or_default()))
            }
        }
    }
}
