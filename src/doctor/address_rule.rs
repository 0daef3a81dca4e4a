//! Finds a rule of the host's firewall that drops the overlay's addresses, as Tailscale's does for
//! 100.64.0.0/10. An added accept does not help against it: it comes too late, or does not last.
//!
//! This follows one gossip packet through the listed rules. A rule that is not understood counts as
//! no match. So it is never blamed itself, but if it accepts the packet, a later rule can be.

use std::net::IpAddr;
use std::process::{Command, Stdio};

use ipnet::IpNet;

/// The kernel's limit on nested jumps.
const MAX_DEPTH: usize = 16;

/// The direction of packets on the overlay interface, as the firewall sees it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    In,
    Out,
}

/// The first packet of a TCP connection to the gossip port, on the overlay interface.
pub(super) struct Packet<'a> {
    pub(super) direction: Direction,
    pub(super) interface: &'a str,
    pub(super) source: IpAddr,
    pub(super) destination: IpAddr,
    pub(super) port: u16,
}

/// The chains of the firewalls, except for hushwire's own.
pub(super) struct Ruleset(Vec<Chain>);

struct Chain {
    table: String,
    name: String,
    /// The packets that enter it by a hook; `None` if only a jump leads there.
    direction: Option<Direction>,
    rules: Vec<Rule>,
}

struct Rule {
    /// The rule as its tool lists it, without the counter.
    text: String,
    /// The rule in the syntax of nft(8), with each set as one word of comma-separated values.
    words: Vec<String>,
}

/// The verdict of a chain on a packet.
enum Fate<'a> {
    Accepted,
    /// A rule of this chain drops it for its address.
    Dropped(&'a Chain, &'a Rule),
}

impl Ruleset {
    /// Lists the rules of nftables and of legacy iptables, as far as their tools are installed.
    pub(super) fn read() -> Self {
        let mut chains = parse_nft(&output("nft", &["list", "ruleset"]));
        for tool in ["iptables-legacy-save", "ip6tables-legacy-save"] {
            chains.extend(parse_iptables(tool, &output(tool, &[])));
        }
        Self(chains)
    }

    /// Returns the chain's name and the text of a rule that drops the packet for its address.
    pub(super) fn find_drop(&self, packet: &Packet<'_>) -> Option<(&str, &str)> {
        let mut hooked = self.0.iter().filter(|chain| chain.direction == Some(packet.direction));
        hooked.find_map(|chain| match self.follow(chain, packet, 0)? {
            Fate::Dropped(chain, rule) => Some((chain.name.as_str(), rule.text.as_str())),
            Fate::Accepted => None,
        })
    }

    /// Returns `None` if the packet leaves the chain undecided.
    fn follow<'a>(
        &'a self,
        chain: &'a Chain,
        packet: &Packet<'_>,
        depth: usize,
    ) -> Option<Fate<'a>> {
        for rule in &chain.rules {
            let words = Vec::from_iter(rule.words.iter().map(String::as_str));
            let names_address = words.iter().any(|word| matches!(*word, "saddr" | "daddr"));
            match verdict(&words, packet) {
                Some(["accept", ..]) => return Some(Fate::Accepted),
                Some(["return", ..]) => return None,
                Some(["drop" | "reject", ..]) if names_address => {
                    return Some(Fate::Dropped(chain, rule));
                }
                Some([verb @ ("jump" | "goto"), name, ..]) if depth < MAX_DEPTH => {
                    let next = self.0.iter().find(|it| it.table == chain.table && it.name == *name);
                    let fate = next.and_then(|next| self.follow(next, packet, depth + 1));
                    // A packet does not come back from a goto.
                    if fate.is_some() || *verb == "goto" {
                        return fate;
                    }
                }
                _ => {}
            }
        }
        None
    }
}

/// Returns the words after a rule's conditions, if the packet meets all of those.
fn verdict<'a>(mut words: &'a [&'a str], packet: &Packet<'_>) -> Option<&'a [&'a str]> {
    let interface =
        if packet.direction == Direction::In { ["iifname", "iif"] } else { ["oifname", "oif"] };
    let family = if packet.source.is_ipv4() { "ip" } else { "ip6" };
    loop {
        let (has, rest): (&dyn Fn(&str) -> bool, _) = match words {
            [ip, "saddr", rest @ ..] if *ip == family => (&|it| covers(it, packet.source), rest),
            [ip, "daddr", rest @ ..] if *ip == family => {
                (&|it| covers(it, packet.destination), rest)
            }
            [name, rest @ ..] if interface.contains(name) => {
                (&|it| names(it, packet.interface), rest)
            }
            ["tcp" | "th", "dport", rest @ ..] => (&|it| in_range(it, packet.port), rest),
            ["meta", "l4proto", rest @ ..] | ["ip", "protocol", rest @ ..] => {
                (&|it| it == "tcp", rest)
            }
            ["ct", "state", rest @ ..] => (&|it| it == "new", rest),
            ["counter" | "log", rest @ ..] | ["prefix" | "level" | "comment", _, rest @ ..] => {
                words = rest;
                continue;
            }
            _ => return Some(words),
        };

        let (is_wanted, rest) = rest.strip_prefix(&["!="]).map_or((true, rest), |it| (false, it));
        let (values, rest) = rest.split_first()?;
        // The elements of a set are not understood if they have comments, counters or timeouts.
        let is_address_condition = matches!(words, [_, "saddr" | "daddr", ..]);
        if !is_wanted && is_address_condition && !values.split(',').all(is_address) {
            return None;
        }
        if values.split(',').any(has) != is_wanted {
            return None;
        }
        words = rest;
    }
}

fn is_address(value: &str) -> bool {
    value.parse::<IpNet>().is_ok() || value.split('-').all(|end| end.parse::<IpAddr>().is_ok())
}

/// Returns true if an address, a prefix or a range has this address.
fn covers(value: &str, address: IpAddr) -> bool {
    value.parse().is_ok_and(|prefix: IpNet| prefix.contains(&address)) || in_range(value, address)
}

/// Returns true if a value is this item, or a range such as `1-9` around it.
fn in_range<T: std::str::FromStr + PartialOrd>(value: &str, item: T) -> bool {
    let (first, last) = value.split_once('-').unwrap_or((value, value));
    first.parse().is_ok_and(|first: T| first <= item) && last.parse().is_ok_and(|last| item <= last)
}

fn names(pattern: &str, interface: &str) -> bool {
    pattern.strip_suffix(['*', '+']).map_or(pattern == interface, |it| interface.starts_with(it))
}

/// Returns a tool's output, which is empty without the tool or the privileges.
pub(super) fn output(tool: &str, arguments: &[&str]) -> String {
    let output = Command::new(tool).args(arguments).stdin(Stdio::null()).output();
    output.map(|it| String::from_utf8_lossy(&it.stdout).into_owned()).unwrap_or_default()
}

fn parse_nft(ruleset: &str) -> Vec<Chain> {
    let mut chains: Vec<Chain> = Vec::new();
    for table in format!("\n{ruleset}").split("\ntable ") {
        let Some((name, body)) = table.split_once(" {") else { continue };
        let sees_tunnel = ["ip ", "ip6 ", "inet "].iter().any(|family| name.starts_with(family));
        if !sees_tunnel || name.starts_with("inet hushwire_") {
            continue;
        }

        for chain in body.split("\n\tchain ").skip(1) {
            let mut lines = chain.lines().take_while(|line| *line != "\t}").map(str::trim);
            let head = lines.next().unwrap_or_default().trim_end_matches(" {");
            let hook = chain.split_once(" hook ").and_then(|(_, rest)| rest.split(' ').next());
            chains.push(Chain {
                table: name.to_owned(),
                name: head.to_owned(),
                direction: hook.and_then(direction_of),
                rules: lines.map(|line| nft_rule(line, body)).collect(),
            });
        }
    }
    chains
}

/// Parses a rule. `table` has the named sets to which it may refer.
fn nft_rule(line: &str, table: &str) -> Rule {
    let text = match line.split_once("counter packets ") {
        // The counter's remaining words are "N bytes M".
        Some((before, rest)) => before.to_owned() + rest.splitn(4, ' ').nth(3).unwrap_or_default(),
        None => line.to_owned(),
    };

    let elements = |name: &str| {
        let (_, set) = table.split_once(&format!("\tset {name} {{"))?;
        let (_, elements) = set.split("\n\t}").next()?.split_once("elements = {")?;
        Some(elements.split('}').next()?.replace(|c: char| c.is_whitespace() || c == '"', ""))
    };
    let mut words = split(&text.replace("{ ", "").replace(" }", "").replace(", ", ","));
    for word in &mut words {
        if let Some(elements) = word.strip_prefix('@').and_then(elements) {
            *word = elements;
        }
    }
    Rule { text, words }
}

fn parse_iptables(tool: &str, saved: &str) -> Vec<Chain> {
    let family = if tool.starts_with("ip6") { "ip6" } else { "ip" };
    let (mut chains, mut table) = (Vec::<Chain>::new(), String::new());
    for line in saved.lines() {
        match &split(line)[..] {
            [name] if name.starts_with('*') => table = format!("{tool} {name}"),
            [name, ..] if name.starts_with(':') => {
                let name = name.trim_start_matches(':').to_owned();
                let direction = direction_of(&name.to_lowercase());
                chains.push(Chain { table: table.clone(), name, direction, rules: Vec::new() });
            }
            [append, name, options @ ..] if append == "-A" => {
                if let Some(chain) = chains.iter_mut().rfind(|chain| chain.name == *name) {
                    chain
                        .rules
                        .push(Rule { text: line.to_owned(), words: translate(options, family) });
                }
            }
            _ => {}
        }
    }
    chains
}

/// Translates the options of an iptables rule into the words of nft(8). An unknown option stays.
fn translate(mut options: &[String], family: &str) -> Vec<String> {
    let mut words = Vec::new();
    loop {
        let is_negated = options.first().is_some_and(|option| option == "!");
        let [option, value, rest @ ..] = &options[usize::from(is_negated)..] else { return words };
        options = rest;
        let (field, value) = match (option.as_str(), value.as_str()) {
            ("-m" | "--comment", _) => continue,
            ("-s", _) => (vec![family, "saddr"], value.clone()),
            ("-d", _) => (vec![family, "daddr"], value.clone()),
            ("-i", _) => (vec!["iifname"], value.clone()),
            ("-o", _) => (vec!["oifname"], value.clone()),
            ("-p", _) => (vec!["meta", "l4proto"], value.clone()),
            ("--dport" | "--dports", _) => (vec!["th", "dport"], value.replace(':', "-")),
            ("--state" | "--ctstate", _) => (vec!["ct", "state"], value.to_lowercase()),
            ("-j", "ACCEPT" | "DROP" | "REJECT" | "RETURN") => (vec![], value.to_lowercase()),
            ("-j" | "-g", _) => (vec!["jump"], value.clone()),
            (other, _) => (vec![other], value.clone()),
        };
        words.extend(field.into_iter().chain(is_negated.then_some("!=")).map(String::from));
        words.push(value);
    }
}

fn direction_of(hook: &str) -> Option<Direction> {
    match hook {
        "prerouting" | "input" => Some(Direction::In),
        "output" | "postrouting" => Some(Direction::Out),
        _ => None,
    }
}

/// Splits a line at the spaces outside of double quotes, and removes those quotes.
fn split(line: &str) -> Vec<String> {
    let mut is_quoted = false;
    let words = line.split(|c| {
        is_quoted ^= c == '"';
        c == ' ' && !is_quoted
    });
    words.filter(|word| !word.is_empty()).map(|word| word.replace('"', "")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn blamed(chains: Vec<Chain>) -> Option<String> {
        let (source, destination) = ([100, 99, 0, 2].into(), [100, 99, 0, 1].into());
        let packet = Packet {
            direction: Direction::In,
            interface: "hush0",
            source,
            destination,
            port: 9094,
        };
        Ruleset(chains).find_drop(&packet).map(|(_, rule)| rule.to_owned())
    }

    /// Returns a listing whose input chain has these rules, and whose chain `wan` drops the range.
    fn listing(rules: &str) -> String {
        format!(
            "table inet host {{\n\tset bogons {{\n\t\ttype ipv4_addr\n\t\tflags interval\n\
             \t\telements = {{ 10.0.0.0/8,\n\t\t\t     100.64.0.0/10 }}\n\t}}\n\n\
             \tchain input {{\n\t\ttype filter hook input priority filter; policy drop;\n\t\t{rules}\n\t}}\n\n\
             \tchain wan {{\n\t\tip saddr 100.64.0.0/10 drop\n\t}}\n}}\n"
        )
    }

    #[test]
    fn rule_of_nftables_is_blamed_only_if_the_packet_meets_it() {
        for rule in [
            r#"iifname != "tailscale0*" ip saddr 100.64.0.0/10 drop"#,
            "ip saddr { 10.0.0.0/8, 100.64.0.0/10 } reject with icmp port-unreachable",
            r#"ip saddr @bogons log prefix "bogon drop: " drop comment "a b""#,
            "ip daddr 100.99.0.1-100.99.0.9 tcp dport { 22, 9000-9999 } ct state new drop",
            "ip saddr != 192.0.2.0/24 drop",
        ] {
            assert_eq!(blamed(parse_nft(&listing(rule))).as_deref(), Some(rule));
        }
        let jump = blamed(parse_nft(&listing("counter packets 9 bytes 540 jump wan")));
        assert_eq!(jump.as_deref(), Some("ip saddr 100.64.0.0/10 drop"));

        for rules in [
            "drop",
            "ip saddr 10.0.0.0/8 drop",
            "ip6 saddr != fd00::/8 drop",
            r#"iifname "eth0" ip saddr 100.64.0.0/10 drop"#,
            r#"iifname "eth0" jump wan"#,
            "ip saddr 100.64.0.0/10 tcp dport 22 drop",
            "ip saddr 100.64.0.0/10 meta mark 0x00000001 drop",
            "iifname \"hush0\" accept\n\t\tjump wan",
            "jump input",
            "goto missing\n\t\tjump wan",
            "ip saddr != @unknown drop",
        ] {
            assert_eq!(blamed(parse_nft(&listing(rules))), None, "{rules}");
        }
        assert_eq!(blamed(parse_nft(&listing("jump wan").replace("host", "hushwire_hush0"))), None);
        assert_eq!(blamed(parse_nft(&listing("jump wan").replace("inet", "bridge"))), None);
    }

    #[test]
    fn rule_that_exempts_the_interface_by_a_named_set_is_not_blamed() {
        let rule = "iifname != @inside ip saddr @bogons drop";
        for (name, is_blamed) in [("hush0", false), ("wg1", true)] {
            let set =
                format!("\tset inside {{\n\t\telements = {{ \"{name}\", \"wg0\" }}\n\t}}\n\tset");
            let listing = listing(rule).replace("\tset", &set);
            assert_eq!(blamed(parse_nft(&listing)).as_deref(), is_blamed.then_some(rule));
        }
    }

    #[test]
    fn rule_of_legacy_iptables_is_blamed_only_if_the_packet_meets_it() {
        let blamed_with = |rule: &str| {
            let saved =
                format!("*filter\n:INPUT DROP [0:0]\n:ts - [0:0]\n-A INPUT -j ts\n{rule}\n");
            blamed(parse_iptables("iptables-legacy-save", &saved))
        };
        for (rule, is_blamed) in [
            ("-A ts -s 100.64.0.0/10 ! -i tailscale0 -j DROP", true),
            (r#"-A ts -s 100.99.0.2/32 -p tcp -m comment --comment "a b" -j REJECT"#, true),
            ("-A ts -s 100.64.0.0/10 -i eth0 -j DROP", false),
            ("-A ts -s 100.64.0.0/10 -p tcp -m tcp --dport 1:1023 -j DROP", false),
            ("-A ts -s 100.64.0.0/10 -m mark --mark 0x1 -j DROP", false),
        ] {
            assert_eq!(blamed_with(rule).as_deref(), is_blamed.then_some(rule), "{rule}");
        }
    }
}
