//! Finds the tools that hold a host's firewall rules, and words an accept rule for each.
//!
//! An accept in one tool's table does not override a drop in another's. So a host can need several.

use std::fs;
use std::process::{Command, Stdio};

use super::address_rule::{Direction, output};

/// A tool that manages firewall rules.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Tool {
    /// An added rule must come before any `deny` rules of the operator.
    Ufw {
        has_deny_rules: bool,
    },
    Firewalld,
    /// The command, such as `iptables` or `ip6tables-legacy`.
    Iptables(String),
    Nftables,
}

/// A tool whose rules can drop packets.
pub(super) struct Firewall {
    pub(super) tool: Tool,
    pub(super) denies_by_default: bool,
}

/// Returns the firewalls for one direction and address family, in the caller's network namespace.
pub(super) fn find(direction: Direction, is_ipv4: bool) -> Vec<Firewall> {
    if let Some(tool) = front_end(direction) {
        return vec![Firewall { tool, denies_by_default: direction == Direction::In }];
    }

    // The plain command is one of two back ends, and the other may have rules too.
    let plain = if is_ipv4 { "iptables" } else { "ip6tables" };
    let other = if output(plain, &["--version"]).contains("legacy") { "nft" } else { "legacy" };
    let mut found = Vec::new();
    for command in [plain.to_owned(), format!("{plain}-{other}")] {
        // Unlike `iptables -S`, this loads no kernel module.
        let saved = output(&format!("{command}-save"), &[]);
        found.extend(in_iptables(command, &saved, direction));
    }
    found.extend(in_nftables(&output("nft", &["--terse", "list", "ruleset"]), direction));
    found
}

/// Returns ufw or firewalld, if one is active. An error only means that it is not installed.
fn front_end(direction: Direction) -> Option<Tool> {
    let read = |name| fs::read_to_string(format!("/etc/ufw/{name}")).unwrap_or_default();
    if read("ufw.conf").lines().any(|line| line.trim().eq_ignore_ascii_case("enabled=yes")) {
        let rules = read("user.rules") + &read("user6.rules");
        let has_deny_rules = rules.contains("### deny") || rules.contains("### reject");
        return Some(Tool::Ufw { has_deny_rules });
    }

    // firewalld's zones do not filter outbound packets.
    let mut firewalld = Command::new("firewall-cmd");
    firewalld.arg("--state").stdout(Stdio::null()).stderr(Stdio::null());
    let is_active = direction == Direction::In && firewalld.status().is_ok_and(|it| it.success());
    is_active.then_some(Tool::Firewalld)
}

/// Returns the firewall in a listing of iptables-save. Docker's rules, in FORWARD, do not count.
fn in_iptables(command: String, saved: &str, direction: Direction) -> Option<Firewall> {
    let table = saved.split_once("*filter\n")?.1.split("\nCOMMIT").next()?;
    let hooked = chain(direction).to_uppercase();
    let mut denies_by_default = table.contains(&format!(":{hooked} DROP"));
    let mut drops = denies_by_default;

    let (mut reached, mut next) = (vec![hooked.as_str()], 0);
    while let Some(name) = reached.get(next) {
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
                target if !reached.contains(&target) => reached.push(target),
                _ => {}
            }
        }
        next += 1;
    }
    drops.then_some(Firewall { tool: Tool::Iptables(command), denies_by_default })
}

/// Returns the firewall in a listing of nft, leaving out the tables of hushwire and of iptables.
fn in_nftables(ruleset: &str, direction: Direction) -> Option<Firewall> {
    let hook = format!(" hook {} ", chain(direction));
    let of_iptables = format!("\tchain {} {{", chain(direction).to_uppercase());
    let is_native = |table: &&str| match table.split_once(' ') {
        Some(("inet", name)) => !name.starts_with("hushwire_"),
        Some(("ip" | "ip6", _)) => !table.contains(&of_iptables),
        _ => false,
    };
    let drops = |table: &&str| table.contains("drop") || table.contains("reject");
    let is_default = |line: &str| {
        let is_counter = |word: &str| {
            matches!(word, "counter" | "packets" | "bytes") || word.parse::<u64>().is_ok()
        };
        let first = line.split_whitespace().find(|word| !is_counter(word));
        line.ends_with("policy drop;") || matches!(first, Some("drop" | "reject"))
    };

    let ruleset = format!("\n{ruleset}");
    let tables = ruleset.split("\ntable ").filter(is_native).filter(drops);
    let hooked = tables.flat_map(|it| it.split("\n\tchain ")).filter(|it| it.contains(&hook));
    let denies_by_default = hooked.map(|chain| chain.lines().any(is_default)).max()?;
    Some(Firewall { tool: Tool::Nftables, denies_by_default })
}

fn chain(direction: Direction) -> &'static str {
    if direction == Direction::In { "input" } else { "output" }
}

impl Tool {
    /// Returns the lines that let the interface's packets pass. Without a port, they open the whole
    /// interface, which is safe only if `[filter]` lets nothing else through.
    pub(super) fn rule(&self, direction: Direction, interface: &str, port: Option<u16>) -> String {
        let is_in = direction == Direction::In;
        match self {
            Self::Ufw { has_deny_rules } => {
                let position = if *has_deny_rules { "prepend " } else { "" };
                let direction = if is_in { "in" } else { "out" };
                let port = port.map_or(String::new(), |port| format!(" to any port {port}"));
                format!("ufw {position}allow {direction} on {interface}{port}")
            }
            // The firewalld zone that our package ships allows only gossip and ping.
            Self::Firewalld => {
                let add = "firewall-cmd --permanent --zone=hushwire --change-interface";
                format!("{add}={interface}\nfirewall-cmd --reload")
            }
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

    /// Returns the rule that lets the tunnel's datagrams leave this machine for a port.
    pub(super) fn underlay_rule(&self, port: u16) -> String {
        match self {
            Self::Ufw { has_deny_rules: true } => format!("ufw prepend allow out {port}/udp"),
            Self::Ufw { has_deny_rules: false } => format!("ufw allow out {port}/udp"),
            Self::Iptables(command) => {
                format!("{command} -I OUTPUT -p udp --dport {port} -j ACCEPT")
            }
            Self::Firewalld | Self::Nftables => format!("udp dport {port} accept"),
        }
    }

    /// Returns a clause that says where a rule belongs, unless its command takes care of that.
    pub(super) fn placement(&self, direction: Direction) -> String {
        match self {
            Self::Ufw { .. } | Self::Firewalld => String::new(),
            Self::Iptables(_) => ", and save your rules so that this survives a reboot".to_owned(),
            Self::Nftables => format!(", first in the {} chain of nftables", chain(direction)),
        }
    }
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
            assert_eq!(found.map(|it| it.denies_by_default), denies_by_default, "{rules}");
        }
    }

    #[test]
    fn nftables_counts_only_for_the_tables_of_the_operator() {
        for (table, chain, rest, denies_by_default) in [
            ("inet filter", "input", "drop;", Some(true)),
            ("ip filter", "input", "accept;\n\t\tcounter packets 0 bytes 0 reject", Some(true)),
            ("inet filter", "INPUT", "accept;\n\t\tudp dport 9094 drop", Some(false)),
            ("inet filter", "input", "accept;", None),
            ("ip filter", "INPUT", "drop;", None),
            ("inet hushwire_hush0", "input", "drop;", None),
        ] {
            let ruleset = format!(
                "table {table} {{\n\tchain {chain} {{\n\t\ttype filter hook input priority 0; policy {rest}\n\t}}\n}}\n"
            );
            let found = in_nftables(&ruleset, Direction::In);
            assert_eq!(found.map(|it| it.denies_by_default), denies_by_default, "{ruleset}");
        }
    }
}
