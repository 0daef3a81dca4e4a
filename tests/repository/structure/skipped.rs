//! Names the suites that plain `cargo test` omits. Cargo itself says nothing of a suite with
//! `test = false`.

use std::io::{Write, stderr};

/// Each omitted suite, and what it needs.
const SUITES: [(&str, &str); 8] = [
    ("compromised_worker", "namespaces, /dev/net/tun"),
    ("containers", "root, Docker, podman (--all)"),
    ("machines", "namespaces, /dev/net/tun, Alertmanager, nft, wg"),
    ("netns", "namespaces, /dev/net/tun, iperf3 (--all)"),
    ("overlay", "namespaces, /dev/net/tun, nft"),
    ("package", "namespaces"),
    ("running", "a writable /run"),
    ("sys", "namespaces, /dev/net/tun"),
];

/// The tests outside of this package.
const APART: &str =
    "It also runs the tests in virtual time. `scripts/test.sh --list` shows all parts.\n";

#[test]
fn every_omitted_suite_is_named() {
    let tables = include_str!("../../../Cargo.toml").split("\n[[test]]\n").skip(1);
    let omitted = tables.filter(|table| table.lines().any(|line| line == "test = false"));
    let omitted: Vec<_> = omitted.filter_map(|table| table.split('"').nth(1)).collect();
    assert_eq!(omitted, SUITES.map(|(name, _)| name));

    let rows = SUITES.map(|(name, needs)| format!("  {name:<20}needs {needs}\n")).concat();
    // The test harness captures the output of `eprintln!`.
    writeln!(
        stderr(),
        "\nOnly scripts/test.sh runs the ignored tests, and these suites:\n{rows}{APART}"
    )
    .expect("cannot write to standard error");
}
