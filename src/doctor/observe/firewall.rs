//! Finds the tools that hold a host's firewall rules, and lists those rules.

use std::fs;
use std::io::ErrorKind;
use std::time::Duration;

use crate::container::overlay_netns::OverlayNetns;
use crate::control::uapi::fetch_status;
use crate::doctor::facts::Facts;
use crate::doctor::facts::cluster_view::ClusterView;
use crate::doctor::facts::firewall::{Firewall, Firewalls, Tool};
use crate::doctor::facts::gossip::Gossip;
use crate::doctor::facts::ruleset::{Direction, Ruleset};
use crate::health::cause::Cause;
use crate::health::status::Status;
use crate::sys::command;
use crate::sys::poll::poll_until;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// This outlasts the 7 s between two rounds of ingress probes.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(8);

/// Reads the firewalls in the interface's namespace, if one of them may be dropping gossip.
pub(super) fn inspect(
    facts: &Facts,
    status: &Status,
    netns: &OverlayNetns,
    view: &ClusterView,
    gossip: &Gossip,
) -> Firewalls {
    let causes = [Cause::IngressFirewall, Cause::EgressFirewall, Cause::ConnectionsUnanswered];
    let is_suspected = causes.into_iter().any(|cause| view.has_local_diagnosis(cause))
        || gossip.listing.as_ref().is_some_and(|listing| !listing.udp_blocked.is_empty());
    if !is_suspected {
        return Firewalls::default();
    }

    let own = facts.config.as_ref().and_then(|config| config.own_address());
    let read = || {
        let listings = Listings::read(own.is_none_or(|own| own.is_ipv4()));
        let inbound = listings.firewalls(Direction::In);
        let outbound = listings.firewalls(Direction::Out);
        let rules = listings
            .nftables
            .with_iptables("ip", &output("iptables-legacy-save", &[]))
            .with_iptables("ip6", &output("ip6tables-legacy-save", &[]));
        Firewalls { inbound, outbound, rules, is_filter_refusing: false }
    };
    // Ignore a failure to enter the namespace, because another check reports it.
    let mut firewalls = netns.inside(read).unwrap_or_default();
    firewalls.is_filter_refusing = view.has_local_diagnosis(Cause::IngressFirewall)
        && facts.config.is_some()
        && keeps_refusing(status);
    firewalls
}

/// Returns the firewalls that can drop the tunnel's datagrams on their way out.
pub(super) fn outbound(is_ipv4: bool) -> Vec<Firewall> {
    Listings::read(is_ipv4).firewalls(Direction::Out)
}

/// The rules for one address family, in the caller's network namespace.
struct Listings {
    /// The rules of both back ends, legacy and nft.
    iptables: [IptablesListing; 2],
    nftables: Ruleset,
}

/// The rules of one iptables back end.
struct IptablesListing {
    /// The command that manages these rules, such as `iptables-legacy`.
    command: String,
    /// The output of its `-save` command.
    saved: String,
}

impl Listings {
    fn read(is_ipv4: bool) -> Self {
        // The unsuffixed command uses either the legacy or the nft back end. The other back end may
        // have rules too.
        let unsuffixed_command = if is_ipv4 { "iptables" } else { "ip6tables" };
        let other_back_end = if output(unsuffixed_command, &["--version"]).contains("legacy") {
            "nft"
        } else {
            "legacy"
        };
        let iptables =
            [unsuffixed_command.to_owned(), format!("{unsuffixed_command}-{other_back_end}")].map(
                |command| {
                    // Unlike `iptables -S`, this loads no kernel module.
                    let saved = output(&format!("{command}-save"), &[]);
                    IptablesListing { command, saved }
                },
            );
        Self { iptables, nftables: Ruleset::from_nft(&output("nft", &["list", "ruleset"])) }
    }

    fn firewalls(&self, direction: Direction) -> Vec<Firewall> {
        if let Some(tool) = front_end(direction) {
            return vec![Firewall { tool, denies_by_default: direction == Direction::In }];
        }

        let mut found = Vec::new();
        for IptablesListing { command, saved } in &self.iptables {
            found.extend(in_iptables(command.clone(), saved, direction));
        }
        if let Some(denies_by_default) = self.nftables.denies_by_default(direction) {
            found.push(Firewall { tool: Tool::Nftables, denies_by_default });
        }
        found
    }
}

/// Returns ufw or firewalld, if one is active. An error only means that the tool is not installed.
fn front_end(direction: Direction) -> Option<Tool> {
    let read = |name| fs::read_to_string(format!("/etc/ufw/{name}")).unwrap_or_default();
    if read("ufw.conf").lines().any(|line| line.trim().eq_ignore_ascii_case("enabled=yes")) {
        let rules = read("user.rules") + &read("user6.rules");
        let has_deny_rules = rules.contains("### deny") || rules.contains("### reject");
        return Some(Tool::Ufw { has_deny_rules });
    }

    // firewalld's zones do not filter outbound packets.
    if direction == Direction::Out {
        return None;
    }
    let ask =
        |option| command::output("firewall-cmd", &[option]).map(|output| output.status.success());
    let zone = match ask("--state") {
        Ok(false) => return None,
        state => state.and_then(|_| ask("--info-zone=hushwire")),
    };
    match zone {
        Ok(has_our_zone) => Some(Tool::Firewalld { has_our_zone }),
        Err(error) if error.kind() == ErrorKind::TimedOut => Some(Tool::SilentFirewalld),
        Err(_) => None,
    }
}

/// Returns the firewall in a listing of iptables-save. Only INPUT or OUTPUT and the chains that it
/// jumps to are read, so Docker's rules in FORWARD are ignored.
fn in_iptables(command: String, saved: &str, direction: Direction) -> Option<Firewall> {
    let (_, from_filter) = saved.split_once("*filter\n")?;
    let table = from_filter.split("\nCOMMIT").next()?;
    let base_chain = direction.hook().to_uppercase();
    let mut denies_by_default = table.contains(&format!(":{base_chain} DROP"));
    let mut drops = denies_by_default;

    let mut reachable_chains = vec![base_chain.as_str()];
    let mut next = 0;
    while let Some(name) = reachable_chains.get(next) {
        let prefix = format!("-A {name}");
        for rule in table.lines().filter_map(|line| line.strip_prefix(&prefix)) {
            let jump = rule.rsplit_once(" -j ").or_else(|| rule.rsplit_once(" -g "));
            let Some((conditions, target)) = jump.filter(|_| rule.starts_with(' ')) else {
                continue;
            };
            match target.split(' ').next()? {
                "DROP" | "REJECT" => {
                    drops = true;
                    denies_by_default |= conditions.is_empty();
                }
                target if !reachable_chains.contains(&target) => reachable_chains.push(target),
                _ => {}
            }
        }
        next += 1;
    }
    drops.then_some(Firewall { tool: Tool::Iptables(command), denies_by_default })
}

/// Returns true if the filter's count of refused inbound packets is nonzero and still rising.
fn keeps_refusing(status: &Status) -> bool {
    let before = status.interface.refused.incoming;
    let has_risen = |_| {
        // Ignore errors: hushwire may be reloading, and will respond to a later poll.
        let now = fetch_status(&status.interface.name).ok()?;
        (now.interface.refused.incoming > before).then_some(())
    };
    before != 0 && poll_until(REFUSAL_TIMEOUT, POLL_INTERVAL, has_risen).is_some()
}

/// Returns a tool's output, which is empty if the tool is missing or we lack the privileges.
pub(super) fn output(tool: &str, arguments: &[&str]) -> String {
    let output = command::output(tool, arguments);
    output.map(|output| String::from_utf8_lossy_owned(output.stdout)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn iptables_counts_only_if_a_drop_can_be_reached_from_the_hook() {
        for (rules, denies_by_default) in [
            (":INPUT DROP [0:0]", Some(true)),
            ("-A INPUT -j REJECT --reject-with icmp-host-prohibited", Some(true)),
            ("-A INPUT -j own\n-A own -j INPUT\n-A own -p udp -j DROP", Some(false)),
            (":FORWARD DROP [0:0]\n-A FORWARD -j DOCKER\n-A DOCKER -j DROP", None),
            ("-A INPUT_old -j DROP\n-A OUTPUT -j DROP", None),
        ] {
            let saved = format!("*filter\n{rules}\nCOMMIT\n");
            let found = in_iptables("iptables".into(), &saved, Direction::In);
            assert_eq!(found.map(|found| found.denies_by_default), denies_by_default, "{rules}");
        }
    }
}
