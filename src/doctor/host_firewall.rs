//! The advice for a host firewall that drops gossip. Following it once must be enough, for TCP and
//! UDP alike, and must open no more than gossip needs.

use std::net::SocketAddr;

use super::address_rule::{Direction, Packet, Ruleset};
use super::facts::Facts;
use super::firewall_tools::{self, Firewall, Tool};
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
    let opening = Opening::new(facts, status, direction);
    if let Some(machine) = machine {
        return format!(
            "allow {} on {machine}: `{}`, or first in the chain of nftables `{}`. `hushwire doctor` \
             there prints the exact fix for its firewall",
            opening.subject(),
            opening.rule(&Tool::Ufw { has_deny_rules: false }),
            opening.rule(&Tool::Nftables),
        );
    }

    // One drop hides the next, so also cover each direction that denies by default.
    let opposite = if direction == Direction::In { Direction::Out } else { Direction::In };
    let (mut fix, hidden) = match address_rule_fix(facts, status, direction) {
        Some(exemption) => (exemption, vec![direction, opposite]),
        None => (opening.advice(local_firewalls(facts, status, direction), "here"), vec![opposite]),
    };
    for direction in hidden {
        let mut firewalls = local_firewalls(facts, status, direction);
        firewalls.retain(|firewall| firewall.denies_by_default);
        if !firewalls.is_empty() {
            let advice = Opening { direction, ..opening }.advice(firewalls, "here");
            fix += &format!("\nIf you have not yet, also {advice}");
        }
    }
    fix
}

/// Returns advice for `peers` that answer only over TCP. Either end may drop UDP, and only
/// this machine's firewall is known.
pub(super) fn udp_fix(facts: &Facts, status: &Status, peers: &str) -> String {
    let firewalls = local_firewalls(facts, status, Direction::In);
    let place = format!("on {peers} and here");
    let advice = Opening::new(facts, status, Direction::In).advice(firewalls, &place);
    let guide = match facts.deployment.is_host() {
        true => "\"Firewall rules\" in /usr/share/doc/hushwire/network/README.md",
        false => "\"Firewall rules\" in config/network/README.md",
    };
    format!("{advice}\nFor a machine with another firewall, see {guide}")
}

/// Returns advice with the rule that lets the tunnel's datagrams leave for an endpoint.
pub(super) fn underlay_fix(endpoint: SocketAddr) -> String {
    let rules = tools(firewall_tools::find(Direction::Out, endpoint.is_ipv4())).map(|tool| {
        format!("`{}`{}", tool.underlay_rule(endpoint.port()), tool.placement(Direction::Out))
    });
    format!("allow it with {}", Vec::from_iter(rules).join("; also with "))
}

/// The overlay traffic that a firewall must allow.
struct Opening<'a> {
    direction: Direction,
    /// A peer's interface is assumed to have this name too: machines usually share one file.
    interface: &'a str,
    /// The gossip port, unless `[filter]` makes it safe to allow the whole interface.
    port: Option<u16>,
}

impl<'a> Opening<'a> {
    fn new(facts: &Facts, status: &'a Status, direction: Direction) -> Self {
        let has_filter = status.interface.filter.is_some()
            || status.peers.iter().all(|peer| peer.allow.is_some());
        let port = facts.config.as_ref().map(|it| it.gossip_port()).filter(|_| !has_filter);
        Self { direction, interface: &status.interface.name, port }
    }

    fn subject(&self) -> String {
        let interface = self.interface;
        self.port.map_or(interface.to_owned(), |port| format!("port {port} on {interface}"))
    }

    fn rule(&self, tool: &Tool) -> String {
        tool.rule(self.direction, self.interface, self.port)
    }

    /// Returns a sentence and the lines to copy for each firewall. `place` names the machines.
    fn advice(&self, firewalls: Vec<Firewall>, place: &str) -> String {
        let steps = tools(firewalls).map(|tool| {
            let placement = tool.placement(self.direction);
            format!("allow {} {place}{placement}:\n{}", self.subject(), self.rule(&tool))
        });
        Vec::from_iter(steps).join("\nAlso ")
    }
}

/// Returns the tool of each firewall, or nftables if none was found.
fn tools(firewalls: Vec<Firewall>) -> impl Iterator<Item = Tool> {
    let fallback = firewalls.is_empty().then_some(Tool::Nftables);
    firewalls.into_iter().map(|firewall| firewall.tool).chain(fallback)
}

fn local_firewalls(facts: &Facts, status: &Status, direction: Direction) -> Vec<Firewall> {
    let config = facts.config.as_ref();
    let is_ipv4 = config.and_then(|it| it.own_address()).is_none_or(|own| own.is_ipv4());
    // Another check reports that the namespace cannot be entered.
    let netns = OverlayNetns::of(status, config);
    netns.inside(|| firewall_tools::find(direction, is_ipv4)).unwrap_or_default()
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
         Exempt {interface} in that rule, and in any like it for UDP. If a program such as \
         Tailscale restores the rule at each start, choose other overlay addresses instead"
    ))
}
