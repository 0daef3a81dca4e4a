//! The rules of the host's firewalls, parsed from the listings of nft and of legacy iptables.
//!
//! A rule that the parser does not understand never matches, so it is never blamed. But if such a
//! rule in fact accepts a packet, a later drop rule can be blamed wrongly.

use std::net::IpAddr;

use ipnet::IpNet;

/// The kernel's limit on nested jumps.
const MAX_DEPTH: usize = 16;

/// The direction of packets on the overlay interface, as the firewall sees it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Direction {
    In,
    Out,
}

/// The first packet of a TCP connection to the gossip port, on the overlay interface.
pub(crate) struct Packet<'a> {
    pub(crate) direction: Direction,
    pub(crate) interface: &'a str,
    pub(crate) source: IpAddr,
    pub(crate) destination: IpAddr,
    pub(crate) port: u16,
}

/// The tables of the firewalls, except for hushwire's own.
#[derive(Default)]
pub(crate) struct Ruleset(Vec<Table>);

struct Table {
    /// The family in nftables, such as `inet`.
    family: String,
    chains: Vec<Chain>,
}

#[derive(Default)]
struct Chain {
    name: String,
    /// The netfilter hook of a base chain; `None` for a chain that is only a jump target.
    hook: Option<String>,
    has_drop_policy: bool,
    rules: Vec<Rule>,
}

struct Rule {
    /// The rule as its tool lists it, without the counter.
    text: String,
    /// The rule in the syntax of nft(8), with each set as one word of comma-separated values.
    words: Vec<String>,
    /// Set if the rule drops packets, and has a counter.
    counted_drop: Option<CountedDrop>,
}

struct CountedDrop {
    /// The rule's conditions and its verdict.
    text: String,
    packets: u64,
}

/// The verdict of a chain on a packet.
enum ChainVerdict<'a> {
    Accepted,
    /// The given rule of the given chain drops the packet by its source or destination address.
    Dropped(&'a Chain, &'a Rule),
}

impl Direction {
    /// Returns the name of the hook that filters this machine's own packets.
    pub(crate) fn hook(self) -> &'static str {
        match self {
            Self::In => "input",
            Self::Out => "output",
        }
    }

    pub(crate) fn opposite(self) -> Self {
        match self {
            Self::In => Self::Out,
            Self::Out => Self::In,
        }
    }
}

impl Ruleset {
    /// Parses the output of `nft list ruleset`.
    pub(crate) fn from_nft(listing: &str) -> Self {
        let mut tables = Vec::new();
        for table in format!("\n{listing}").split("\ntable ") {
            let Some((head, body)) = table.split_once(" {") else { continue };
            let Some((family, name)) = head.split_once(' ') else { continue };
            if family != "inet" || !name.starts_with("hushwire_") {
                let chains = body.split("\n\tchain ").skip(1).map(|chain| nft_chain(chain, body));
                tables.push(Table { family: family.to_owned(), chains: chains.collect() });
            }
        }
        Self(tables)
    }

    /// Adds the tables in the output of `iptables-legacy-save`. `family` is `ip` or `ip6`.
    pub(crate) fn with_iptables(mut self, family: &str, saved: &str) -> Self {
        for table in format!("\n{saved}").split("\n*").skip(1) {
            self.0
                .push(Table { family: family.to_owned(), chains: iptables_chains(table, family) });
        }
        self
    }

    /// Returns the chain's name and the text of a rule that drops the packet by address, as
    /// Tailscale's rule does for 100.64.0.0/10.
    pub(crate) fn find_drop(&self, packet: &Packet<'_>) -> Option<(&str, &str)> {
        let hooks = match packet.direction {
            Direction::In => ["prerouting", "input"],
            Direction::Out => ["output", "postrouting"],
        };
        for table in self.0.iter().filter(|table| table.applies_to_tun()) {
            for chain in &table.chains {
                if chain.hook.as_deref().is_some_and(|hook| hooks.contains(&hook))
                    && let Some(ChainVerdict::Dropped(chain, rule)) =
                        table.evaluate(chain, packet, 0)
                {
                    return Some((&chain.name, &rule.text));
                }
            }
        }
        None
    }

    /// Returns whether the operator's own nftables rules deny one direction by default; `None` if
    /// those rules can drop nothing in that direction. Ignores the tables that iptables manages.
    pub(crate) fn denies_by_default(&self, direction: Direction) -> Option<bool> {
        let iptables_chain = direction.hook().to_uppercase();
        let is_native = |table: &&Table| {
            table.family == "inet"
                || table.applies_to_tun()
                    && table.chains.iter().all(|chain| chain.name != iptables_chain)
        };
        let can_drop = |table: &&Table| table.chains.iter().any(Chain::can_drop);

        let chains =
            self.0.iter().filter(is_native).filter(can_drop).flat_map(|table| &table.chains);
        let hooked = chains.filter(|chain| chain.hook.as_deref() == Some(direction.hook()));
        hooked.map(Chain::denies_by_default).max()
    }

    /// Returns the text and the packet count of each drop rule that has a counter.
    pub(crate) fn counted_drops(&self) -> impl Iterator<Item = (&str, u64)> {
        let rules = self.0.iter().flat_map(|table| &table.chains).flat_map(|chain| &chain.rules);
        let drops = rules.filter_map(|rule| rule.counted_drop.as_ref());
        drops.map(|drop| (drop.text.as_str(), drop.packets))
    }
}

impl Table {
    /// Returns true if this table's family filters the packets of a TUN device.
    fn applies_to_tun(&self) -> bool {
        ["ip", "ip6", "inet"].contains(&self.family.as_str())
    }

    /// Evaluates a chain for a packet. Returns `None` if the chain reaches no verdict.
    fn evaluate<'a>(
        &'a self,
        chain: &'a Chain,
        packet: &Packet<'_>,
        depth: usize,
    ) -> Option<ChainVerdict<'a>> {
        for rule in &chain.rules {
            let words: Vec<_> = rule.words.iter().map(String::as_str).collect();
            let has_address_condition = words.iter().any(|word| matches!(*word, "saddr" | "daddr"));
            match match_conditions(&words, packet) {
                Some(["accept", ..]) => return Some(ChainVerdict::Accepted),
                Some(["return", ..]) => return None,
                Some(["drop" | "reject", ..]) if has_address_condition => {
                    return Some(ChainVerdict::Dropped(chain, rule));
                }
                Some([verb @ ("jump" | "goto"), name, ..]) if depth < MAX_DEPTH => {
                    let next = self.chains.iter().find(|next| next.name == *name);
                    let verdict = next.and_then(|next| self.evaluate(next, packet, depth + 1));
                    // After a goto, evaluation does not return to this chain.
                    if verdict.is_some() || *verb == "goto" {
                        return verdict;
                    }
                }
                _ => {}
            }
        }
        None
    }
}

impl Chain {
    fn can_drop(&self) -> bool {
        // Search the text rather than the words: a verdict map joins its verdicts with other values
        // into one word.
        let may_drop = |rule: &Rule| rule.text.contains("drop") || rule.text.contains("reject");
        self.has_drop_policy || self.rules.iter().any(may_drop)
    }

    fn denies_by_default(&self) -> bool {
        let drops_all = |rule: &Rule| {
            rule.words.iter().find(|word| *word != "counter").is_some_and(|word| is_drop(word))
        };
        self.has_drop_policy || self.rules.iter().any(drops_all)
    }
}

fn is_drop(word: &str) -> bool {
    matches!(word, "drop" | "reject")
}

/// Returns the words after a rule's conditions, if the packet matches all conditions.
fn match_conditions<'a>(mut words: &'a [&'a str], packet: &Packet<'_>) -> Option<&'a [&'a str]> {
    let interface =
        if packet.direction == Direction::In { ["iifname", "iif"] } else { ["oifname", "oif"] };
    let family = if packet.source.is_ipv4() { "ip" } else { "ip6" };
    loop {
        let (is_match, rest): (&dyn Fn(&str) -> bool, _) = match words {
            [ip, "saddr", rest @ ..] if *ip == family => {
                (&|value| matches_address(value, packet.source), rest)
            }
            [ip, "daddr", rest @ ..] if *ip == family => {
                (&|value| matches_address(value, packet.destination), rest)
            }
            [name, rest @ ..] if interface.contains(name) => {
                (&|value| matches_interface(value, packet.interface), rest)
            }
            ["tcp" | "th", "dport", rest @ ..] => (&|value| in_range(value, packet.port), rest),
            ["meta", "l4proto", rest @ ..] | ["ip", "protocol", rest @ ..] => {
                (&|value| value == "tcp", rest)
            }
            ["ct", "state", rest @ ..] => (&|value| value == "new", rest),
            ["counter" | "log", rest @ ..] | ["prefix" | "level" | "comment", _, rest @ ..] => {
                words = rest;
                continue;
            }
            _ => return Some(words),
        };

        let (must_match, rest) =
            rest.strip_prefix(&["!="]).map_or((true, rest), |rest| (false, rest));
        let (values, rest) = rest.split_first()?;
        // Set elements with comments, counters or timeouts are not parsed, so a negated match on
        // them would be unreliable.
        let is_address_condition = matches!(words, [_, "saddr" | "daddr", ..]);
        if !must_match && is_address_condition && !values.split(',').all(is_address) {
            return None;
        }
        if values.split(',').any(is_match) != must_match {
            return None;
        }
        words = rest;
    }
}

fn is_address(value: &str) -> bool {
    value.parse::<IpNet>().is_ok() || value.split('-').all(|end| end.parse::<IpAddr>().is_ok())
}

/// Returns true if `value`, which is an address, a prefix or a range, contains `address`.
fn matches_address(value: &str, address: IpAddr) -> bool {
    value.parse().is_ok_and(|prefix: IpNet| prefix.contains(&address)) || in_range(value, address)
}

/// Returns true if `value` equals `item`, or is a range such as `1-9` that contains it.
fn in_range<T: std::str::FromStr + PartialOrd>(value: &str, item: T) -> bool {
    let (first, last) = value.split_once('-').unwrap_or((value, value));
    first.parse().is_ok_and(|first: T| first <= item) && last.parse().is_ok_and(|last| item <= last)
}

fn matches_interface(pattern: &str, interface: &str) -> bool {
    pattern
        .strip_suffix(['*', '+'])
        .map_or(pattern == interface, |prefix| interface.starts_with(prefix))
}

/// Parses the listing of a chain, which starts at its name. `table` is the listing of the whole
/// table, which defines the named sets that the chain's rules may refer to.
fn nft_chain(listing: &str, table: &str) -> Chain {
    let mut lines = listing.lines().take_while(|line| *line != "\t}").map(str::trim);
    let name = lines.next().unwrap_or_default().trim_end_matches(" {").to_owned();

    let mut chain = Chain { name, ..Chain::default() };
    for line in lines {
        match line.strip_prefix("type ").and_then(|rest| rest.split_once(" hook ")) {
            Some((_, rest)) => {
                chain.hook = rest.split(' ').next().map(String::from);
                chain.has_drop_policy = rest.ends_with("policy drop;");
            }
            None => chain.rules.push(nft_rule(line, table)),
        }
    }
    chain
}

fn nft_rule(line: &str, table: &str) -> Rule {
    let (text, counted_drop) = match line.split_once("counter packets ") {
        Some((conditions, counter)) => {
            // The counter's remaining words are "N bytes M".
            let statements = counter.splitn(4, ' ').nth(3).unwrap_or_default();
            (format!("{conditions}{statements}"), counted_drop(conditions, counter))
        }
        None => (line.to_owned(), None),
    };

    let elements = |name: &str| {
        let (_, set) = table.split_once(&format!("\tset {name} {{"))?;
        let (_, elements) = set.split("\n\t}").next()?.split_once("elements = {")?;
        Some(elements.split('}').next()?.replace(|c: char| c.is_whitespace() || c == '"', ""))
    };
    let mut words = split_words(&text.replace("{ ", "").replace(" }", "").replace(", ", ","));
    for word in &mut words {
        if let Some(elements) = word.strip_prefix('@').and_then(elements) {
            *word = elements;
        }
    }
    Rule { text, words, counted_drop }
}

/// Parses the rest of a rule after `counter packets`. Returns `None` unless the rule drops.
fn counted_drop(conditions: &str, counter: &str) -> Option<CountedDrop> {
    let mut words = counter.split(' ');
    let packets = words.next()?.parse().ok()?;
    let verdict = words.find(|word| is_drop(word))?;
    Some(CountedDrop { text: format!("{conditions}{verdict}"), packets })
}

fn iptables_chains(table: &str, family: &str) -> Vec<Chain> {
    let mut chains = Vec::<Chain>::new();
    for line in table.lines() {
        match &split_words(line)[..] {
            [name, ..] if name.starts_with(':') => {
                let name = name.trim_start_matches(':').to_owned();
                // A built-in chain has the name of its hook.
                chains.push(Chain { hook: Some(name.to_lowercase()), name, ..Chain::default() });
            }
            [append, name, options @ ..] if append == "-A" => {
                if let Some(chain) = chains.iter_mut().find(|chain| chain.name == *name) {
                    let words = iptables_to_nft(options, family);
                    chain.rules.push(Rule { text: line.to_owned(), words, counted_drop: None });
                }
            }
            _ => {}
        }
    }
    chains
}

/// Translates the options of an iptables rule into nft(8) syntax. Unknown options are kept.
fn iptables_to_nft(mut options: &[String], family: &str) -> Vec<String> {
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

/// Splits a line at the spaces outside of double quotes, and removes those quotes.
fn split_words(line: &str) -> Vec<String> {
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

    fn blamed(rules: Ruleset) -> Option<String> {
        let packet = Packet {
            direction: Direction::In,
            interface: "hush0",
            source: [100, 99, 0, 2].into(),
            destination: [100, 99, 0, 1].into(),
            port: 9094,
        };
        rules.find_drop(&packet).map(|(_, rule)| rule.to_owned())
    }

    /// Returns a listing with these rules in its input chain. Its chain `wan` drops the range.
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
            assert_eq!(blamed(Ruleset::from_nft(&listing(rule))).as_deref(), Some(rule));
        }
        let jump = blamed(Ruleset::from_nft(&listing("counter packets 9 bytes 540 jump wan")));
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
            assert_eq!(blamed(Ruleset::from_nft(&listing(rules))), None, "{rules}");
        }
        assert_eq!(
            blamed(Ruleset::from_nft(&listing("jump wan").replace("host", "hushwire_hush0"))),
            None
        );
        assert_eq!(blamed(Ruleset::from_nft(&listing("jump wan").replace("inet", "bridge"))), None);
    }

    #[test]
    fn rule_that_exempts_the_interface_by_a_named_set_is_not_blamed() {
        let rule = "iifname != @inside ip saddr @bogons drop";
        for (name, is_blamed) in [("hush0", false), ("wg1", true)] {
            let set =
                format!("\tset inside {{\n\t\telements = {{ \"{name}\", \"wg0\" }}\n\t}}\n\tset");
            let listing = listing(rule).replace("\tset", &set);
            assert_eq!(blamed(Ruleset::from_nft(&listing)).as_deref(), is_blamed.then_some(rule));
        }
    }

    #[test]
    fn rule_of_legacy_iptables_is_blamed_only_if_the_packet_meets_it() {
        let blamed_with = |rule: &str| {
            let saved =
                format!("*filter\n:INPUT DROP [0:0]\n:ts - [0:0]\n-A INPUT -j ts\n{rule}\n");
            blamed(Ruleset::default().with_iptables("ip", &saved))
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
            let listing = format!(
                "table {table} {{\n\tchain {chain} {{\n\t\ttype filter hook input priority 0; policy {rest}\n\t}}\n}}\n"
            );
            let found = Ruleset::from_nft(&listing).denies_by_default(Direction::In);
            assert_eq!(found, denies_by_default, "{listing}");
        }
    }

    #[test]
    fn only_counted_drops_of_other_programs_are_read() {
        let listing = "table inet hushwire_hush0 {\n\tchain beside {\n\
            \t\tip daddr 10.99.0.2 counter packets 1 bytes 60 drop\n\t}\n}\n\
            table netdev edge {\n\tchain ingress {\n\t\tudp dport 51820 counter packets 9 bytes 540 drop\n\
            \t\tudp dport 53 counter packets 4 bytes 240 accept\n\t\ttcp dport 22 drop\n\t}\n}\n";
        let rules = Ruleset::from_nft(listing);
        let drops: Vec<_> = rules.counted_drops().collect();
        assert_eq!(drops, [("udp dport 51820 drop", 9)]);
    }
}
