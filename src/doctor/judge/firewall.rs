//! The advice for a host firewall that drops gossip. The advice must fix both TCP and UDP in one
//! go, and must open no more than gossip needs.

use std::net::IpAddr;

use super::check::Check;
use crate::doctor::facts::Facts;
use crate::doctor::facts::firewall::{Firewall, Firewalls, Tool};
use crate::doctor::facts::ruleset::{Direction, Packet};
use crate::health::status::Status;
use crate::pages::NETWORK_PAGE;

/// How to let overlay traffic pass a firewall.
pub(super) struct OverlayFix {
    pub(super) text: String,
    /// True if the text quotes the rule that drops the traffic. The quote is evidence, so no
    /// deployment-specific advice may replace it.
    quotes_rule: bool,
}

impl OverlayFix {
    /// Sets `prefix`, followed by this advice, as the fix of `failure`.
    pub(super) fn add_to(self, failure: Check, prefix: &str) -> Check {
        let steps = format!("{prefix}{}", self.text);
        if self.quotes_rule { failure.with_fix(steps) } else { failure.with_host_fix(steps) }
    }
}

/// Returns the rule to add. `machine` names the peer that needs it, or is `None` for this machine.
pub(super) fn overlay_fix(
    facts: &Facts,
    status: &Status,
    firewalls: &Firewalls,
    machine: Option<&str>,
    direction: Direction,
) -> OverlayFix {
    let traffic = AllowedTraffic::new(facts, status, direction);
    if let Some(machine) = machine {
        let text = format!(
            "allow {} on {machine}. `hushwire doctor` there prints the exact fix for its firewall",
            traffic.describe(),
        );
        return OverlayFix { text, quotes_rule: false };
    }

    let exemption = address_rule_fix(facts, firewalls, &traffic);
    let quotes_rule = exemption.is_some();
    let mut text = exemption.unwrap_or_else(|| traffic.advice(firewalls.of(direction), "here"));

    // After this fix, a default-deny policy may still drop the traffic. So add advice for such a
    // policy in the opposite direction, and in this direction if the fix only quotes a rule.
    for direction in quotes_rule.then_some(direction).into_iter().chain([direction.opposite()]) {
        let mut default_deny_firewalls = firewalls.of(direction).to_vec();
        default_deny_firewalls.retain(|firewall| firewall.denies_by_default);
        if !default_deny_firewalls.is_empty() {
            let advice =
                AllowedTraffic { direction, ..traffic }.advice(&default_deny_firewalls, "here");
            text += &format!("\nIf you have not yet, also {advice}");
        }
    }
    OverlayFix { text, quotes_rule }
}

/// Returns advice for `peers` that answer only over TCP. Either end may drop UDP, and only
/// this machine's firewall is known.
pub(super) fn udp_fix(
    facts: &Facts,
    status: &Status,
    firewalls: &Firewalls,
    peers: &str,
) -> String {
    let place = format!("on {peers} and here");
    let advice =
        AllowedTraffic::new(facts, status, Direction::In).advice(&firewalls.inbound, &place);
    let guide = match facts.deployment.is_host() {
        true => format!("\"Firewall rules\" in {NETWORK_PAGE}"),
        false => format!("\"Firewall rules\" in {NETWORK_PAGE:#}"),
    };
    format!("{advice}\nFor a machine with another firewall, see {guide}")
}

/// Returns advice with the rule that allows the tunnel's outbound datagrams to a port.
pub(super) fn underlay_fix(firewalls: &[Firewall], port: u16) -> String {
    let rule =
        |tool: &Tool| format!("`{}`{}", tool.underlay_rule(port), tool.placement(Direction::Out));
    format!("allow it with {}", tools(firewalls).map(rule).collect::<Vec<_>>().join("; also with "))
}

/// The overlay traffic that a firewall must allow.
struct AllowedTraffic<'a> {
    direction: Direction,
    /// A peer's interface is assumed to have this name too: machines usually share one file.
    interface: &'a str,
    /// The gossip port; `None` to allow the whole interface, which is safe with `[filter]`.
    port: Option<u16>,
    /// This machine's overlay address and gossip port, unless `[filter]` restricts the traffic.
    unfiltered: Option<(IpAddr, u16)>,
}

impl<'a> AllowedTraffic<'a> {
    fn new(facts: &Facts, status: &'a Status, direction: Direction) -> Self {
        let has_filter = status.interface.filter.is_some()
            || status.peers.iter().all(|peer| peer.allow.is_some());
        let port = facts.config.as_ref().map(|config| config.gossip_port()).filter(|_| !has_filter);
        let mut filters =
            status.peers.iter().flat_map(|peer| &peer.allow).chain(&status.interface.filter);
        let is_open = !has_filter || filters.any(|rules| rules.iter().any(|rule| rule == "all"));
        let config = facts.config.as_ref().filter(|_| is_open);
        let unfiltered =
            config.and_then(|config| Some((config.own_address()?, config.gossip_port())));
        Self { direction, interface: &status.interface.name, port, unfiltered }
    }

    fn describe(&self) -> String {
        let interface = self.interface;
        self.port.map_or(interface.to_owned(), |port| format!("port {port} on {interface}"))
    }

    /// Returns a sentence and the lines to copy for each firewall. `place` names the machines.
    fn advice(&self, firewalls: &[Firewall], place: &str) -> String {
        let steps = tools(firewalls).map(|tool| {
            let placement = tool.placement(self.direction);
            format!("allow {} {place}{placement}:\n{}", self.describe(), tool.rule(self))
        });
        steps.collect::<Vec<_>>().join("\nAlso ")
    }
}

/// Returns the tool of each firewall, or nftables if none was found.
fn tools(firewalls: &[Firewall]) -> impl Iterator<Item = &Tool> {
    let fallback = firewalls.is_empty().then_some(&Tool::Nftables);
    firewalls.iter().map(|firewall| &firewall.tool).chain(fallback)
}

/// Returns advice that quotes the local rule that drops the overlay's addresses, if there is one.
/// The advice is to change that rule, because a new accept rule would be evaluated too late, or
/// would not persist.
fn address_rule_fix(
    facts: &Facts,
    firewalls: &Firewalls,
    traffic: &AllowedTraffic<'_>,
) -> Option<String> {
    let AllowedTraffic { direction, interface, .. } = *traffic;
    let config = facts.config.as_ref()?;
    let own = config.own_address()?;

    let mut peers = config.peers.iter().filter_map(|peer| config.address_of(peer));
    let (chain, rule) = peers.find_map(|peer| {
        let (source, destination) =
            if direction == Direction::In { (peer, own) } else { (own, peer) };
        let port = config.gossip_port();
        firewalls.rules.find_drop(&Packet { direction, interface, source, destination, port })
    })?;
    let [chain, rule] = [chain, rule].map(|text| text.replace(char::is_control, " "));
    Some(format!(
        "this rule in the chain {chain} drops the overlay's addresses:\n{rule}\n\
         Exempt {interface} in that rule, and in any like it for UDP. If a program such as \
         Tailscale restores the rule at each start, choose other overlay addresses instead"
    ))
}

impl Tool {
    /// Returns the lines that let the interface's packets pass. Without a port, they open the whole
    /// interface, which is safe only if `[filter]` lets nothing else through.
    fn rule(&self, traffic: &AllowedTraffic<'_>) -> String {
        let AllowedTraffic { direction, interface, port, .. } = *traffic;
        let is_in = direction == Direction::In;
        match self {
            Self::Ufw { has_deny_rules } => {
                ufw_commands(&ufw_rule(direction, interface, port), *has_deny_rules).join("\n")
            }
            Self::Firewalld { has_our_zone } => firewalld_commands(traffic, *has_our_zone),
            Self::SilentFirewalld => "systemctl status firewalld".to_owned(),
            Self::Iptables(command) => {
                let chain = if is_in { "INPUT -i" } else { "OUTPUT -o" };
                let insert = format!("{command} -I {chain} {interface}");
                let Some(port) = port else { return format!("{insert} -j ACCEPT") };
                let accept = |protocol| format!("{insert} -p {protocol} --dport {port} -j ACCEPT");
                ["tcp", "udp"].map(accept).join("\n")
            }
            Self::Nftables => {
                let name = if is_in { "iifname" } else { "oifname" };
                let port = port.map(|port| format!("meta l4proto {{ tcp, udp }} th dport {port} "));
                format!("{name} \"{interface}\" {}accept", port.unwrap_or_default())
            }
        }
    }

    /// Returns the rule that allows the tunnel's outbound datagrams to a port.
    fn underlay_rule(&self, port: u16) -> String {
        match self {
            Self::Ufw { has_deny_rules } => {
                ufw_commands(&format!("allow out {port}/udp"), *has_deny_rules).join(" && ")
            }
            Self::Iptables(command) => {
                format!("{command} -I OUTPUT -p udp --dport {port} -j ACCEPT")
            }
            Self::Firewalld { .. } | Self::SilentFirewalld | Self::Nftables => {
                format!("udp dport {port} accept")
            }
        }
    }

    /// Returns a clause that says where to put a rule, or to save it. Empty for ufw and firewalld,
    /// whose commands do both.
    fn placement(&self, direction: Direction) -> String {
        match self {
            Self::Ufw { .. } | Self::Firewalld { .. } => String::new(),
            Self::SilentFirewalld => {
                ". firewalld did not answer, so check it, and run doctor again for the rule"
                    .to_owned()
            }
            Self::Iptables(_) => ", and save your rules so that this survives a reboot".to_owned(),
            Self::Nftables => format!(", first in the {} chain of nftables", direction.hook()),
        }
    }
}

/// Returns commands that need no reload, which would close the ports that others have opened at
/// runtime. Our zone allows only gossip and ping; until it is loaded, runtime rules replace it.
fn firewalld_commands(traffic: &AllowedTraffic<'_>, has_our_zone: bool) -> String {
    let assign =
        |options| format!("firewall-cmd {options} --change-interface={}", traffic.interface);
    let runtime = match traffic.unfiltered {
        _ if has_our_zone => assign("--zone=hushwire"),
        None => assign("--zone=trusted"),
        // hushwire's table closes this address on all other interfaces.
        Some((address, port)) => {
            let family = if address.is_ipv4() { "ipv4" } else { "ipv6" };
            let allow = |protocol| {
                format!(
                    "firewall-cmd --add-rich-rule='rule family={family} destination \
                     address={address} port port={port} protocol={protocol} accept'"
                )
            };
            ["tcp", "udp"].map(allow).join("\n")
        }
    };
    format!("{runtime}\n{}", assign("--permanent --zone=hushwire"))
}

fn ufw_rule(direction: Direction, interface: &str, port: Option<u16>) -> String {
    let direction = if direction == Direction::In { "in" } else { "out" };
    let port = port.map(|port| format!(" to any port {port}")).unwrap_or_default();
    format!("allow {direction} on {interface}{port}")
}

/// Returns the commands that put a rule before the operator's `deny` rules.
fn ufw_commands(rule: &str, has_deny_rules: bool) -> Vec<String> {
    if !has_deny_rules {
        return vec![format!("ufw {rule}")];
    }
    // `ufw prepend` skips a rule that already exists further down, so delete the rule first.
    // Deleting a missing rule succeeds.
    vec![format!("ufw delete {rule}"), format!("ufw prepend {rule}")]
}

#[cfg(test)]
mod tests {
    use super::super::scene::{Findings, Scene, after};
    use super::*;
    use crate::health::cause::Cause;
    use crate::health::cluster::GossipPort;

    /// Judges a machine on which this firewall tool drops packets from the tunnel.
    fn behind(tool: Tool, change: impl FnOnce(&mut Scene)) -> Findings {
        after(|scene| {
            scene.status().interface.gossip_port = GossipPort::Dropped;
            scene.seen.firewalls.inbound.push(Firewall { tool, denies_by_default: true });
            change(scene);
        })
    }

    #[test]
    fn each_tool_gets_its_own_rule() {
        for (tool, rule) in [
            (Tool::Ufw { has_deny_rules: false }, "\nufw allow in on hush0\n"),
            (
                Tool::Ufw { has_deny_rules: true },
                "\nufw delete allow in on hush0\nufw prepend allow in on hush0\n",
            ),
            (
                Tool::Firewalld { has_our_zone: true },
                "\nfirewall-cmd --zone=hushwire --change-interface=hush0\n\
                 firewall-cmd --permanent --zone=hushwire --change-interface=hush0\n(",
            ),
            (
                Tool::Firewalld { has_our_zone: false },
                "\nfirewall-cmd --zone=trusted --change-interface=hush0\nfirewall-cmd --permanent",
            ),
            (
                Tool::Iptables("iptables-legacy".into()),
                "\niptables-legacy -I INPUT -i hush0 -j ACCEPT",
            ),
            (Tool::SilentFirewalld, "firewalld did not answer"),
            (Tool::Nftables, "first in the input chain of nftables:\niifname \"hush0\" accept"),
        ] {
            behind(tool, |_| ()).fails(Cause::IngressFirewall, rule);
        }
    }

    #[test]
    fn only_the_gossip_port_is_opened_without_a_filter() {
        behind(Tool::Nftables, |scene| scene.status().interface.filter = None)
            .says("th dport 9094 accept");
    }

    #[test]
    fn firewalld_trusts_only_an_interface_with_a_filter() {
        for filter in [None, Some(vec!["all".to_owned()])] {
            behind(Tool::Firewalld { has_our_zone: false }, |scene| {
                scene.status().interface.filter = filter;
            })
            .says("destination address=10.99.0.1 port port=9094 protocol=udp accept'\n")
            .omits("trusted");
        }
    }

    #[test]
    fn other_direction_is_opened_too_if_it_denies_by_default() {
        let with = |denies_by_default| {
            let firewall = Firewall { tool: Tool::Nftables, denies_by_default };
            behind(Tool::Nftables, |scene| scene.seen.firewalls.outbound.push(firewall))
        };
        with(true).says("If you have not yet, also allow hush0 here, first in the output chain");
        with(false).omits("output chain");
    }
}
