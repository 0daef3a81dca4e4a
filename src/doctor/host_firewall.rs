//! The rule that a host firewall lacks, in the syntax of the tool that manages it.

use std::fs;
use std::process::{Command, Stdio};

use super::address_rule::{Direction, Packet, Ruleset};
use super::facts::Facts;
use crate::container::overlay_netns::OverlayNetns;
use crate::health::status::Status;

/// Returns advice with the rule that lets overlay traffic pass. `machine` names the peer that needs
/// the rule, or is `None` for this machine.
pub(super) fn overlay_fix(
    facts: &Facts,
    status: &Status,
    machine: Option<&str>,
    direction: Direction,
) -> String {
    // Assume that a peer's interface has the same name as ours, because all machines usually share
    // one file.
    let interface = &status.interface.name;
    let has_filter =
        status.interface.filter.is_some() || status.peers.iter().all(|peer| peer.allow.is_some());
    let port = facts.config.as_ref().map(|it| it.gossip_port()).filter(|_| !has_filter);
    let what = port.map_or(interface.clone(), |port| format!("port {port} on {interface}"));

    let Some(machine) = machine else {
        if let Some(fix) = address_rule_fix(facts, status, direction) {
            return fix;
        }
        let Rule { place, text } = Manager::find().rule(direction, interface, port);
        return format!("allow {what} here{place}:\n{text}");
    };
    let ufw = Manager::Ufw.rule(direction, interface, port).text;
    let nftables = Manager::Nftables.rule(direction, interface, port).text;
    format!(
        "allow {what} on {machine}: `{ufw}`, or for nftables `{nftables}`. If one of its rules \
         drops the overlay's addresses, `hushwire doctor` there quotes it"
    )
}

/// Returns advice that quotes a rule of this machine, if one drops the overlay's addresses.
fn address_rule_fix(facts: &Facts, status: &Status, direction: Direction) -> Option<String> {
    let config = facts.config.as_ref()?;
    let (own, interface) = (config.own_address()?, &status.interface.name);
    let rules = OverlayNetns::of(status, Some(config)).inside(Ruleset::read).ok()?;

    let mut peers = config.peers.iter().filter_map(|peer| config.address_of(peer));
    let (chain, rule) = peers.find_map(|peer| {
        let (source, destination) =
            if direction == Direction::In { (peer, own) } else { (own, peer) };
        let port = config.gossip_port();
        rules.find_drop(&Packet { direction, interface, source, destination, port })
    })?;
    let [chain, rule] = [chain, rule].map(|text| text.replace(char::is_control, " "));
    Some(format!(
        "this rule in the chain {chain} drops the overlay's addresses:\n{rule}\n\
         Exempt {interface} in that rule. If a program such as Tailscale restores the rule at each start, choose \
         other overlay addresses instead"
    ))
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
    /// A clause that says which chain the rule belongs in, if the rule's text does not.
    place: &'static str,
    text: String,
}

impl Manager {
    /// Returns the active firewall tool. Other tools may be installed as well.
    fn find() -> Self {
        // An error below only means that ufw or firewalld is not installed.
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

    /// Returns the rule that lets the interface's packets pass. Without a port, it opens the whole
    /// interface, which is safe only if `[filter]` lets nothing else through.
    fn rule(&self, direction: Direction, interface: &str, port: Option<u16>) -> Rule {
        let is_in = direction == Direction::In;
        match self {
            Self::Ufw => {
                let direction = if is_in { "in" } else { "out" };
                let port = port.map_or(String::new(), |port| format!(" to any port {port}"));
                Rule { place: "", text: format!("ufw allow {direction} on {interface}{port}") }
            }
            // The firewalld zone that our package ships allows only gossip and ping.
            Self::Firewalld if is_in => {
                let add = "firewall-cmd --permanent --zone=hushwire --change-interface";
                Rule { place: "", text: format!("{add}={interface}\nfirewall-cmd --reload") }
            }
            // On a host with firewalld, outbound drops come from separate rules, so give an
            // nftables rule there too.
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
