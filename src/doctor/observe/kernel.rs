//! The counters of packets that this machine drops itself, so that its drops are not blamed on a
//! peer.
//!
//! Most counters cover the whole machine, not just hushwire. So a counter is evidence only if it
//! rises while a peer's datagrams are missing.

use std::collections::BTreeMap;
use std::fs;
use std::thread;
use std::time::{Duration, Instant};

use super::firewall::output;
use crate::control::uapi::fetch_status;
use crate::doctor::facts::ruleset::Ruleset;
use crate::doctor::facts::tunnels::Drops;
use crate::health::cause::Cause;
use crate::health::status::{PeerStatus, Status};
use crate::tunnel::{DropReason, Trouble};

/// How long the counters are watched. A peer sends at least one datagram a second, so at least
/// [`DROP_THRESHOLD`] datagrams fall into this time.
const WINDOW: Duration = Duration::from_millis(2500);
const DROP_THRESHOLD: u64 = 2;

/// The counters as nstat(8) names them.
const NSTAT_COUNTERS: &[(&str, Cause, Scope)] = &[
    ("TcpExtIPReversePathFilter", Cause::ReversePathFilter, Scope::Inbound),
    ("UdpInCsumErrors", Cause::BadChecksums, Scope::Inbound),
    ("Udp6InCsumErrors", Cause::BadChecksums, Scope::Inbound),
    ("UdpSndbufErrors", Cause::SendRefused, Scope::Any),
    ("Udp6SndbufErrors", Cause::SendRefused, Scope::Any),
    ("XfrmInTmplMismatch", Cause::IpsecPolicy, Scope::Inbound),
    ("XfrmInPolBlock", Cause::IpsecPolicy, Scope::Inbound),
    ("XfrmOutPolBlock", Cause::IpsecPolicy, Scope::Any),
    ("XfrmOutNoStates", Cause::IpsecPolicy, Scope::Any),
];

/// The direction of the packets that a counter covers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Scope {
    Any,
    Inbound,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Counter {
    cause: Cause,
    name: String,
    scope: Scope,
    /// The public key of a peer, if the counter covers only that peer's packets.
    peer: Option<String>,
}

impl Counter {
    /// Returns true if this counter's drops could explain why the tunnel to a peer fails.
    fn may_affect(&self, peer: &PeerStatus) -> bool {
        // `Deaf` means that the peer's datagrams do reach us, so inbound drops cannot be the cause.
        let is_refuted = self.scope == Scope::Inbound && peer.trouble == Some(Trouble::Deaf);
        !is_refuted && self.peer.as_ref().is_none_or(|key| *key == peer.public_key)
    }
}

/// The values of all counters at one time.
pub(super) struct DropCounters {
    time: Instant,
    values: BTreeMap<Counter, u64>,
}

impl DropCounters {
    #[expect(clippy::disallowed_methods, reason = "this type measures rates")]
    pub(super) fn read(status: &Status) -> Self {
        let mut values = BTreeMap::new();
        let mut add = |cause, name: &str, scope, peer: Option<&PeerStatus>, value| {
            let peer = peer.map(|peer| peer.public_key.clone());
            let counter = Counter { cause, name: name.to_owned(), scope, peer };
            *values.entry(counter).or_default() += value;
        };

        let text = ["snmp", "netstat", "snmp6", "xfrm_stat"].map(read_net).concat();
        let nstat_values = parse_counters(&text);
        for &(name, cause, scope) in NSTAT_COUNTERS {
            add(cause, name, scope, None, nstat_values.get(name).copied().unwrap_or(0));
        }

        let at_sockets = socket_drops(status);
        add(Cause::ReceiveBufferFull, "drops in /proc/net/udp", Scope::Inbound, None, at_sockets);
        let conntrack = conntrack_drops(&read_net("stat/nf_conntrack"));
        add(Cause::ConntrackFull, "drop in `conntrack -S`", Scope::Any, None, conntrack);

        let port = status.interface.listen_port.to_string();
        let rules = Ruleset::from_nft(&output("nft", &["--terse", "list", "ruleset"]));
        for (rule, packets) in rules.counted_drops() {
            let mentions = |word: &str| rule.split([' ', ',']).any(|token| token == word);
            let is_mentioned = |peer: &&PeerStatus| {
                peer.endpoint.is_some_and(|endpoint| mentions(&endpoint.ip().to_string()))
            };
            let peer = status.peers.iter().find(is_mentioned);
            if peer.is_some() || mentions(&port) {
                add(Cause::DropRule, &format!("`{rule}`"), Scope::Any, peer, packets);
            }
        }

        let label = DropReason::SendFailed.label();
        let name = format!("{label} in `hushwire status`");
        for peer in &status.peers {
            let refused = peer.drops.get(label).copied().unwrap_or(0);
            add(Cause::SendRefused, &name, Scope::Any, Some(peer), refused);
        }

        Self { time: Instant::now(), values }
    }

    /// Returns the counters that have risen since this snapshot, and may affect the `failing`
    /// peers.
    pub(super) fn rises(&self, status: &Status, failing: &[&PeerStatus]) -> Vec<Drops> {
        if failing.is_empty() {
            return Vec::new();
        }

        thread::sleep(WINDOW.saturating_sub(self.time.elapsed()));
        // If hushwire has stopped meanwhile, report no drops. The peers' own failures remain.
        let Ok(status) = fetch_status(&status.interface.name) else { return Vec::new() };
        let now = Self::read(&status);
        let time = now.time - self.time;

        let mut all = Vec::new();
        for (counter, value) in now.values {
            let Some(before) = self.values.get(&counter) else { continue };
            let rise = value.saturating_sub(*before);
            let affected_peers = failing.iter().filter(|peer| counter.may_affect(peer));
            let peers: Vec<_> = affected_peers.map(|peer| peer.label().to_owned()).collect();
            if rise >= DROP_THRESHOLD && !peers.is_empty() {
                all.push(Drops { cause: counter.cause, counter: counter.name, rise, time, peers });
            }
        }

        // Duplicates are adjacent, because the counters are sorted by cause.
        all.dedup_by_key(|drops| drops.cause);
        all
    }
}

/// Returns the datagrams that the kernel has dropped at hushwire's UDP sockets, mostly for a full
/// receive buffer.
pub(crate) fn socket_drops(status: &Status) -> u64 {
    let port = format!(":{:04X}", status.interface.udp_port());
    let drops = |line: &str| {
        let mut fields = line.split_whitespace();
        fields.nth(1).filter(|local| local.ends_with(&port))?;
        fields.next_back()?.parse::<u64>().ok()
    };
    ["udp", "udp6"].map(read_net).concat().lines().filter_map(drops).sum()
}

/// Returns the contents of a file in `/proc/net`. The result is empty if the kernel lacks the
/// feature, such as IPv6 or IPsec.
pub(super) fn read_net(file: &str) -> String {
    fs::read_to_string(format!("/proc/thread-self/net/{file}")).unwrap_or_default()
}

/// Parses both formats of `/proc/net`: a line of names and a line of values with the same prefix,
/// or `name value`.
fn parse_counters(text: &str) -> BTreeMap<String, u64> {
    let mut values = BTreeMap::new();
    let mut lines = text.lines();
    while let Some(line) = lines.next() {
        let (prefix, names, numbers) = match line.split_once(':') {
            Some((prefix, names)) => {
                let (_, numbers) =
                    lines.next().and_then(|line| line.split_once(':')).unwrap_or_default();
                (prefix, names, numbers)
            }
            None => {
                let (name, number) = line.split_once(char::is_whitespace).unwrap_or_default();
                ("", name, number)
            }
        };

        for (name, number) in names.split_whitespace().zip(numbers.split_whitespace()) {
            // Settings such as `MaxConn` can be negative, and are not counters.
            if let Ok(number) = number.parse() {
                values.insert(format!("{prefix}{name}"), number);
            }
        }
    }
    values
}

/// Sums the column `drop` of `/proc/net/stat/nf_conntrack`, which has a line of hexadecimal numbers
/// for each CPU.
fn conntrack_drops(table: &str) -> u64 {
    let mut rows = table.lines().map(str::split_whitespace);
    let column = rows.next().and_then(|mut names| names.position(|name| name == "drop"));
    rows.filter_map(|mut row| u64::from_str_radix(row.nth(column?)?, 16).ok()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_get_the_names_of_nstat() {
        let text =
            "Udp: InErrors InCsumErrors\nUdp: 7 3\nTcp: MaxConn\nTcp: -1\nXfrmInPolBlock    \t5\n";
        let expected = [("UdpInCsumErrors", 3), ("UdpInErrors", 7), ("XfrmInPolBlock", 5)];
        assert_eq!(
            parse_counters(text),
            expected.map(|(name, value)| (name.to_owned(), value)).into()
        );
        assert_eq!(conntrack_drops("entries drop early_drop\n0f 0a 01\n0f 10 01\n"), 26);
    }
}
