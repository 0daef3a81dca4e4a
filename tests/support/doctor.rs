//! Runs `hushwire doctor` and reads its findings, and starts a cluster that it finds healthy.

use std::process::Output;

use super::alertmanager::{Alertmanager, NEXT_STATE_EXCHANGE};
use super::lab::Lab;
use super::machine::Machine;
use super::manual::{PROGRAM, section, subsections};
use super::seconds;
use super::stopwatch::Stopwatch;
use super::tunnel::{Identity, Tunnel};

/// Members of the cluster connect again each second, and not each 10 s.
pub(crate) const FAST_RECONNECT: [&str; 2] =
    ["--cluster.reconnect-interval=1s", "--cluster.pushpull-interval=1s"];

/// Returns the failures that `hushwire doctor` has printed, as "subject: cause". The text fits a
/// terminal.
#[track_caller]
pub(crate) fn failures(output: &Output) -> Vec<String> {
    let text = String::from_utf8_lossy(&output.stdout);
    let (mut failures, mut subject, mut is_failure) = (Vec::new(), "", false);
    for line in text.lines() {
        assert!(line.chars().count() <= 80 || line.contains("/hushwire.toml"), "{text}");
        if !line.starts_with(' ') && !line.is_empty() {
            subject = line;
        } else if line == "  - clock not checked: it has sent no report" {
            // A slow or lossy link causes that line, and so does another WireGuard.
            is_failure = false;
        } else if line.starts_with("  - ") {
            failures.push(format!("{subject}: not checked"));
        } else if let Some(cause) = line.strip_prefix("      see hushwire(8), ") {
            let cause = cause.trim_matches('"');
            let paragraphs = subsections(section(PROGRAM, "DIAGNOSIS"));
            assert!(paragraphs.contains(cause), "no paragraph for {cause}");
            failures.extend(is_failure.then(|| format!("{subject}: {cause}")));
        } else if !line.starts_with("    ") {
            is_failure = line.starts_with("  ✗ ");
        }
    }
    let code = i32::from(text.contains(" ✗ "));
    assert_eq!(output.status.code(), Some(code), "{}", String::from_utf8_lossy(&output.stderr));
    failures
}

/// Panics unless a text has these words, wherever its lines end.
#[track_caller]
pub(crate) fn assert_says(text: &str, expected: &str) {
    assert!(text.split_whitespace().collect::<Vec<_>>().join(" ").contains(expected), "{text}");
}

/// Waits until `hushwire doctor` names exactly these causes, and returns its text.
#[track_caller]
pub(crate) fn diagnosed(tunnel: &Tunnel<'_>, what: &str, expected: &[&str]) -> String {
    let watch = Stopwatch::start();
    loop {
        let output = tunnel.hushwire("doctor", &[]);
        let text = String::from_utf8_lossy(&output.stdout);
        if failures(&output) == expected {
            println!("== {what}, after {:.1?}\n{text}", watch.elapsed());
            return text.into_owned();
        }
        assert!(!watch.is_over(seconds(30)), "{what}: {text}, expected {expected:?}");
    }
}

/// Returns an answer in the summary of `hushwire doctor`, such as that for `encrypted:`.
#[track_caller]
pub(crate) fn answer(text: &str, label: &str) -> String {
    let (_, summary) =
        text.rsplit_once("Summary\n").unwrap_or_else(|| panic!("no summary: {text}"));
    assert!(!summary.contains(['✓', '✗', '!']), "{summary}");
    let unwrapped = summary.replace(&format!("\n{:15}", ""), " ");
    let answer = unwrapped.lines().find_map(|line| line.trim_start().strip_prefix(label));
    answer.unwrap_or_else(|| panic!("no {label} in {summary}")).trim().to_owned()
}

/// Waits until an answer in the summary has these words, and returns all of the output.
#[track_caller]
pub(crate) fn summarized(tunnel: &Tunnel<'_>, label: &str, words: &str) -> String {
    let watch = Stopwatch::start();
    loop {
        let text = String::from_utf8_lossy(&tunnel.hushwire("doctor", &[]).stdout).into_owned();
        if answer(&text, label).contains(words) {
            return text;
        }
        assert!(!watch.is_over(seconds(60)), "{text}, expected {label} {words}");
    }
}

/// Starts Alertmanager beside a tunnel.
pub(crate) fn alertmanager<'lab>(
    lab: &'lab Lab,
    number: usize,
    flags: &[&str],
) -> Alertmanager<'lab> {
    let flags: Vec<_> = FAST_RECONNECT.iter().chain(flags).map(|flag| (*flag).to_owned()).collect();
    Alertmanager::start(lab.machine(number), &flags)
}

/// Starts hushwire and Alertmanager on machines 1, 2, …, and waits until all are healthy.
pub(crate) fn healthy<'lab>(
    lab: &'lab Lab,
    identities: &[Identity],
) -> (Vec<Tunnel<'lab>>, Vec<Alertmanager<'lab>>) {
    let tunnels = Tunnel::start_all(lab, identities);
    let alertmanagers = (1..).zip(&tunnels).map(|(number, tunnel)| {
        let flags = tunnel.alertmanager_flags();
        alertmanager(lab, number, &flags.iter().map(String::as_str).collect::<Vec<_>>())
    });
    let alertmanagers = alertmanagers.collect();
    all_healthy(&tunnels);
    (tunnels, alertmanagers)
}

#[track_caller]
pub(crate) fn all_healthy(tunnels: &[Tunnel<'_>]) {
    for tunnel in tunnels {
        diagnosed(tunnel, "healthy", &[]);
    }
}

/// Applies the firewall commands and rules in the output of `hushwire doctor`, as an operator
/// would. An nftables rule goes to the end of its chain in `inet host`, unless the text says first.
#[track_caller]
pub(crate) fn apply_firewall_fix(machine: &Machine, text: &str) {
    let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let verb = if words.contains("first in the") { "insert" } else { "add" };
    for line in text.lines().map(str::trim).filter(|line| !line.contains('`')) {
        let command = match line.split([' ', '-']).next() {
            Some("iptables" | "ip6tables" | "ufw") => line.to_owned(),
            Some("iifname") => format!("nft '{verb} rule inet host input {line}'"),
            Some("oifname") => format!("nft '{verb} rule inet host output {line}'"),
            _ => continue,
        };
        machine.run("sh", &["-c", &command]);
    }
}

/// Waits until each of two members gets an answer over UDP, and its silences reach the other.
#[track_caller]
pub(crate) fn gossip_flows(pair: &[Alertmanager<'_>]) {
    for (member, other) in pair.iter().zip(pair.iter().rev()) {
        member.wait_for_answered_probe();
        other.wait_for_silence(&member.silence("after the fix"), NEXT_STATE_EXCHANGE);
    }
}
