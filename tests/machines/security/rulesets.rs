//! Other programs flush, save and load the rules of all firewalls, as a restart of
//! `nftables.service` does.

use std::time::Instant;

use crate::support::alertmanager::Alertmanager;
use crate::support::lab::{Family, Lab};
use crate::support::machine::{Machine, counted_packets, filter};
use crate::support::tunnel::{
    GOSSIP_ONLY, HUSHWIRE, Identity, Tunnel, shared_file, wait_for_cluster,
};
use crate::support::{median_and_worst, millis, seconds, wait_for};

/// Tables of earlier versions and of another interface name, as a saved rule set has them. All drop
/// gossip.
const STALE: &str = "
table inet hushwire { chain in { type filter hook input priority 0; ip daddr 10.99.0.1 drop; }; }
table inet hushwire-hush0 { chain in { type filter hook input priority 0; ip daddr 10.99.0.1 drop; }; }
table inet hushwire_am0 { chain in { type filter hook input priority 0; ip daddr 10.99.0.1 drop; }; }";

/// Returns the table without what it remembers.
fn table(machine: &Machine) -> Option<String> {
    let listing = ["--stateless", "--terse", "list", "table", "inet", "hushwire_hush0"];
    let output = machine.attempt("nft", &listing);
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

fn start(lab: &Lab) -> Vec<Tunnel<'_>> {
    let tunnels = Tunnel::start_all(lab, &Identity::all(2, Family::V4, &[Family::V4]));
    lab.machine(1).wait_for_echo("10.99.0.2");
    tunnels
}

#[test]
fn saved_rule_set_can_be_loaded_at_any_time() {
    let lab = Lab::new(2);
    let tunnels = start(&lab);
    let machine = lab.machine(1);
    let precise = table(machine).expect("a table");
    machine.run("nft", &["add table ip own"]);
    let save = format!("(echo flush ruleset; nft list ruleset; echo '{STALE}') >/run/saved");
    machine.run("sh", &["-c", &save]);
    let config = tunnels[0].config_path().display().to_string();
    for command in ["nft -f /run/saved", "nft flush ruleset", "nft -f /run/saved"] {
        machine.run("sh", &["-c", command]);
        // The boot unit is restarted with nftables.service.
        machine.run(HUSHWIRE, &["firewall", "--config", &config]);
        let is_restored = || {
            let tables = machine.run("nft", &["list", "tables"]);
            let is_alone = tables.matches("hushwire").count() == 1;
            (is_alone && table(machine).as_ref() == Some(&precise)).then_some(())
        };
        wait_for(&format!("the table alone after {command}"), seconds(10), is_restored);
        machine.wait_for_echo("10.99.0.2");
    }
    assert_eq!(machine.run("nft", &["list", "tables", "ip"]), "table ip own\n");
}

/// Configuration management reloads the host's firewall whenever this text has changed.
#[test]
fn rule_set_stays_the_same_beside_an_idle_cluster() {
    let lab = Lab::new(2);
    let machine = lab.machine(1);
    let identities = Identity::all(2, Family::V4, &[Family::V4, Family::V6]);
    let tunnels = Tunnel::start_all_with(&lab, GOSSIP_ONLY, &identities);
    let _alertmanagers = Alertmanager::start_all(&lab, &tunnels);
    wait_for_cluster(&tunnels[0]);

    let rule_set = || machine.run("nft", &["--stateless", "list", "ruleset"]);
    filter(machine, "output", "udp dport 9094 udp length 8 counter");
    let before = rule_set();
    wait_for("two egress probes", seconds(30), || (counted_packets(machine)[0] >= 2).then_some(()));
    assert_eq!(rule_set(), before);
}

mod timed {
    use super::*;

    /// Other events lead to at most two checks a second. A change of the table does not wait for
    /// that.
    #[test]
    fn flushed_table_is_back_at_once() {
        let lab = Lab::new(1);
        let machine = lab.machine(1);
        let identities = Identity::all(2, Family::V4, &[Family::V4]);
        let file = shared_file(GOSSIP_ONLY, &identities);
        // In a container, hushwire has the process id 1. `nft` gives its request the same number.
        let container = ["unshare", "--pid", "--fork", "--kill-child", "--mount-proc"];
        let mut tunnel = Tunnel::start_through(machine, &identities[0], &file, &container);
        tunnel.wait_until_attached();
        let flush = |_| {
            machine.run("nft", &["flush ruleset"]);
            let flushed = Instant::now();
            wait_for("the table", seconds(10), || table(machine));
            flushed.elapsed()
        };
        // The first flush can meet a poll by chance; after a repair, the next one is half a second
        // away.
        flush(0);
        let (median, worst) = median_and_worst((0..10).map(flush).collect());
        println!("the table is back after {median:.0?} (median), {worst:.0?} (worst)");
        assert!(median < millis(250), "{median:?}");
    }
}
