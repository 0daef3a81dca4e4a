//! The rule that a host firewall lacks, in the syntax of the tool that manages it.

use std::fs;
use std::process::{Command, Stdio};

use super::facts::Facts;
use crate::health::status::Status;

/// The direction of packets on the overlay interface, as the firewall sees it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    In,
    Out,
}

/// Returns the rule that lets overlay traffic pass on a machine. `None` is this one.
pub(super) fn overlay_fix(
    facts: &Facts,
    status: &Status,
    machine: Option<&str>,
    direction: Direction,
) -> String {
    // All machines usually share one file, and so the name.
    let interface = &status.interface.name;
    let has_filter =
        status.interface.filter.is_some() || status.peers.iter().all(|peer| peer.allow.is_some());
    let port = facts.config.as_ref().map(|it| it.gossip_port()).filter(|_| !has_filter);
    let what = port.map_or(interface.clone(), |port| format!("port {port} on {interface}"));

    let Some(machine) = machine else {
        let Rule { place, text } = Manager::find().rule(direction, interface, port);
        return format!("allow {what} here{place}:\n{text}");
    };
    let ufw = Manager::Ufw.rule(direction, interface, port).text;
    let nftables = Manager::Nftables.rule(direction, interface, port).text;
    format!("allow {what} on {machine}: `{ufw}`, or for nftables `{nftables}`")
}

/// Returns the rule that lets the tunnel's datagrams leave this machine for a port.
pub(super) fn underlay_fix(port: u16) -> String {
    let rule = match Manager::find() {
        Manager::Ufw => format!("ufw allow out {port}/udp"),
        Manager::Firewalld | Manager::Nftables => format!("udp dport {port} accept"),
    };
    format!("allow it, for example with `{rule}`")
}

/// The tool that manages the firewall of this machine.
enum Manager {
    Ufw,
    Firewalld,
    Nftables,
}

/// A rule or a command to copy.
struct Rule {
    /// Names its chain where the text does not, as a clause after "here".
    place: &'static str,
    text: String,
}

impl Manager {
    /// Returns the one that is active. Others may be installed as well.
    fn find() -> Self {
        // Neither tool needs to be installed.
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

    /// Returns the rule that lets the interface's packets pass. Without a port, it opens the whole interface, which is
    /// safe only if `[filter]` lets nothing else through.
    fn rule(&self, direction: Direction, interface: &str, port: Option<u16>) -> Rule {
        let is_in = direction == Direction::In;
        match self {
            Self::Ufw => {
                let direction = if is_in { "in" } else { "out" };
                let port = port.map_or(String::new(), |port| format!(" to any port {port}"));
                Rule { place: "", text: format!("ufw allow {direction} on {interface}{port}") }
            }
            // The package's zone opens gossip and ping alone.
            Self::Firewalld if is_in => {
                let add = "firewall-cmd --permanent --zone=hushwire --change-interface";
                Rule { place: "", text: format!("{add}={interface}\nfirewall-cmd --reload") }
            }
            // Under firewalld, outbound drops come from rules outside it.
            Self::Firewalld | Self::Nftables => {
                let (place, name) = match direction {
                    Direction::In => (", in the input chain of nftables", "iifname"),
                    Direction::Out => (", in the output chain of nftables", "oifname"),
                };
                let port = port.map(|port| format!("meta l4proto {{ tcp, udp }} th dport {port} "));
                let text = format!("{name} \"{interface}\" {}accept", port.unwrap_or_default());
                Rule { place, text }
            }
        }
    }
}
