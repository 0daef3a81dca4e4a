//! `hushwire doctor` names the causes of duplicate and late pages in Alertmanager itself, and is
//! silent without them.

use std::io::{Read, Write};

use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::rollout::alerts::{self, Alerts};
use crate::support::alertmanager::{Alertmanager, CONFIGURATION, members};
use crate::support::doctor::{all_healthy, answer, assert_says, diagnosed, healthy};
use crate::support::lab::{Family, Lab};
use crate::support::machine::filter;
use crate::support::stopwatch::Stopwatch;
use crate::support::tunnel::{GOSSIP_ONLY, Identity, Tunnel, shared_file, wait_for_poll};
use crate::support::{guides, seconds, wait_for};

/// The routes that kube-prometheus-stack has by default.
const STACK: &str = "\
route:
  {receiver: 'null', group_by: [namespace], group_wait: 30s, group_interval: 5m, repeat_interval: 12h,
   routes: [{receiver: 'null', matchers: ['alertname = \"Watchdog\"']}]}
receivers: [{name: 'null'}]
";
/// With this flag, a member that is gone stays listed for minutes.
const SLOW_PROBES: &str = "--cluster.probe-interval=60s";

pub(super) fn identities(count: usize) -> Vec<Identity> {
    Identity::all(count, Family::V4, &[Family::V4])
}

pub(super) fn start<'lab>(
    tunnel: &Tunnel<'lab>,
    configuration: &str,
    flags: &[&str],
) -> Alertmanager<'lab> {
    let flags: Vec<_> = flags.iter().map(ToString::to_string).collect();
    let launcher = tunnel.launcher(&["--no-timers"]);
    Alertmanager::start_through(tunnel.machine(), &launcher, configuration, &flags)
}

/// Waits until `doctor` passes with exactly these warnings, and returns what they say.
#[track_caller]
pub(super) fn warned(tunnel: &Tunnel<'_>, expected: &[&str]) -> String {
    let watch = Stopwatch::start();
    loop {
        let output = tunnel.hushwire("doctor", &["--json"]);
        let findings: Vec<Value> = serde_json::from_slice(&output.stdout).expect("it prints JSON");
        let warnings = || findings.iter().filter(|finding| finding["warning"] == true);
        let is_checked = findings.iter().all(|finding| finding["result"] == "good");
        if is_checked && warnings().map(|warning| &warning["manual"]).eq(expected) {
            assert!(output.status.success(), "a warning does not change the exit code");
            return warnings().map(|warning| warning["found"].as_str().expect("text")).collect();
        }
        assert!(!watch.is_over(seconds(60)), "{findings:#?}, expected {expected:?}");
    }
}

#[test]
fn stock_configurations_cause_no_warning_until_alerts_differ_in_a_replica_label() {
    let lab = Lab::new(3);
    let tunnels = Tunnel::start_all(&lab, &identities(3));
    let example =
        std::fs::read_to_string("/etc/prometheus/alertmanager.yml").expect("Debian's file");
    let _others = [start(&tunnels[0], &example, &[]), start(&tunnels[1], &example, &[])];
    let stack = start(&tunnels[2], STACK, &[]);
    for value in ["a", "b"] {
        stack.alert(&json!({"alertname": "Watchdog", "site": value, "prometheus_replica": "0"}));
        stack.alert(&json!({"alertname": "Stuck", "replicaset": value}));
    }
    tunnels.iter().for_each(|tunnel| assert_eq!(warned(tunnel, &[]), ""));

    stack.alert(&json!({"alertname": "Watchdog", "site": "a", "prometheus_replica": "1"}));
    let expected = "two alerts \"Watchdog\" differ only in the label prometheus_replica";
    assert_eq!(warned(&tunnels[2], &["Replica label"]), expected);
    let text = diagnosed(&tunnels[2], "a replica label", &[]);
    assert_says(&text, &format!("! {expected} if that label names the sender"));
}

#[test]
fn group_interval_must_be_longer_than_the_wait_of_the_last_member() {
    let lab = Lab::new(3);
    let (tunnels, mut others) = healthy(&lab, &identities(3));
    others.remove(0).process().terminate(seconds(20));
    for (interval, timeout, expected) in [
        (
            "30s",
            "15s",
            "a route has a group_interval of 30 s, and the last of 3 members waits 30 s for its turn",
        ),
        ("31s", "15s", ""),
        ("30s", "5s", ""),
    ] {
        let routes = format!("nobody, routes: [{{routes: [{{group_interval: {interval}}}]}}]}}");
        let configuration = CONFIGURATION.replacen("nobody}", &routes, 1);
        let mut first =
            start(&tunnels[0], &configuration, &[&format!("--cluster.peer-timeout={timeout}")]);
        let causes: &[_] = if expected.is_empty() { &[] } else { &["Group interval"] };
        assert_eq!(warned(&tunnels[0], causes), expected);
        first.process().terminate(seconds(20));
    }
}

#[test]
fn receiver_is_named_once_it_has_failed() {
    let lab = Lab::new(1);
    let tunnels = Tunnel::start_all(&lab, &identities(1));
    let alertmanager = start(&tunnels[0], alerts::CONFIGURATION, &["--cluster.settle-timeout=1s"]);
    Alerts::watch(&lab, 1, |alerts| {
        alerts.fire();
        warned(&tunnels[0], &[]);
    });
    alertmanager.alert(&json!({"alertname": "Refused"}));
    assert_says(&warned(&tunnels[0], &["Failing receiver"]), " to webhook");
}

#[test]
fn receiver_that_succeeds_after_the_peer_timeout_is_named() {
    let lab = Lab::new(2);
    let tunnels = Tunnel::start_all(&lab, &identities(2));
    let receiver = lab.switch.listen("192.0.2.254:80").expect("cannot listen");
    std::thread::spawn(move || {
        for mut client in receiver.incoming().flatten() {
            std::thread::spawn(move || {
                let _ = client.read(&mut [0; 10_000]);
                std::thread::sleep(seconds(6));
                let _ = client.write_all(b"HTTP/1.0 200 OK\r\nContent-Length: 0\r\n\r\n");
                let _ = client.read_to_end(&mut Vec::new());
            });
        }
    });
    // The second member's timeout is above the highest bucket.
    let members = [(0, "3s"), (1, "21s")].map(|(index, timeout)| {
        let flags = ["--cluster.settle-timeout=1s", &format!("--cluster.peer-timeout={timeout}")];
        start(&tunnels[index], alerts::CONFIGURATION, &flags)
    });
    warned(&tunnels[0], &[]);

    for (member, name) in members.iter().zip(["First", "Second"]) {
        member.alert(&json!({"alertname": name}));
    }
    let warning = warned(&tunnels[0], &["Slow receiver"]);
    assert_says(&warning, "have taken over 5 s");
    assert_says(&warning, "1 to webhook. The next member waits 3 s");
    let answers = || members[1].metric("alertmanager_notification_latency_seconds_count");
    wait_for("the second member's request", seconds(60), || (answers() > 0.0).then_some(()));
    warned(&tunnels[1], &[]);
}

#[test]
fn configuration_hash_is_that_of_the_member() {
    let lab = Lab::new(1);
    let (tunnels, members) = healthy(&lab, &identities(1));
    let text = diagnosed(&tunnels[0], "healthy", &[]);
    let hash = members[0].metric("alertmanager_config_hash") as u64;
    assert_says(&text, &format!("configuration hash {hash}"));
    assert_says(&answer(&text, "not checked:"), "the same configuration hash");
}

#[test]
fn peer_with_other_settings_gets_a_warning_and_one_with_other_comments_does_not() {
    let (lab, identities) = (Lab::new(2), identities(2));
    let (tunnels, _members) = healthy(&lab, &identities);
    let reload = |head: &str| {
        tunnels[1].write_config(&shared_file(head, &identities));
        assert!(tunnels[1].hushwire("reload", &[]).status.success());
    };

    reload(&format!("{GOSSIP_ONLY}strict = false\n"));
    assert_says(&warned(&tunnels[0], &["Different files"]), "different settings");
    reload(&format!("# A comment.\n{GOSSIP_ONLY}"));
    warned(&tunnels[0], &[]);
    assert!(!tunnels[0].said("doctor").contains("differs"));
}

#[test]
fn previous_instance_of_a_killed_member_is_named() {
    let lab = Lab::new(2);
    let tunnels = Tunnel::start_all(&lab, &identities(2));
    // Without a leave message.
    let launch = |number: usize| {
        let (launcher, flags) =
            (tunnels[number - 1].launcher(&["--no-timers"]), [SLOW_PROBES.to_owned()]);
        Alertmanager::start_through(lab.machine(number), &launcher, CONFIGURATION, &flags)
    };
    let (_first, mut second) = (launch(1), launch(2));
    warned(&tunnels[0], &[]);
    // hushwire learns of --no-timers when it first sees the gossip port.
    wait_for_poll(&tunnels[1]);
    second.process().kill();
    let _second = launch(2);
    for (tunnel, machine) in tunnels.iter().zip(["machine2", "this machine"]) {
        let text = diagnosed(tunnel, "a stale member", &["Alertmanager: Stale member"]);
        assert_says(&text, &format!("lists a previous instance of {machine}"));
    }
}

#[test]
fn frozen_alertmanager_is_a_failure() {
    let lab = Lab::new(1);
    let (tunnels, mut members) = healthy(&lab, &identities(1));
    members[0].process().signal(Signal::SIGSTOP);
    let text = diagnosed(&tunnels[0], "frozen", &["Alertmanager: Gossip port"]);
    assert_says(&text, "it responds neither on its API nor on its gossip port");
    assert_says(&text, "first read its log");
    members[0].process().signal(Signal::SIGCONT);
    all_healthy(&tunnels);
}

#[test]
fn member_or_failed_address_that_the_file_lacks_is_named() {
    let (lab, identities) = (Lab::new(3), identities(3));
    let tunnels = Tunnel::start_all(&lab, &identities);
    // The launcher would drop this peer.
    let mut flags = tunnels[1].alertmanager_flags();
    flags.extend([SLOW_PROBES, "--cluster.peer=127.0.0.1:1"].map(String::from));
    let _all = [
        start(&tunnels[0], CONFIGURATION, &[SLOW_PROBES]),
        Alertmanager::start(lab.machine(2), &flags),
        start(&tunnels[2], CONFIGURATION, &[SLOW_PROBES]),
    ];
    warned(&tunnels[0], &[]);
    assert_says(&warned(&tunnels[1], &["Stale member"]), "counts 1 address as failed");
    for tunnel in &tunnels[..2] {
        tunnel.write_config(&shared_file(GOSSIP_ONLY, &identities[..2]));
        assert!(tunnel.hushwire("reload", &[]).status.success());
    }
    let text = diagnosed(&tunnels[0], "a removed machine", &["Alertmanager: Stale member"]);
    assert_says(&text, "the member 10.99.0.3:9094, which is not in the configuration file");
}

#[test]
fn commands_that_confirm_a_cause_print_what_the_page_says() {
    let lab = Lab::new(1);
    let flags = ["--cluster.listen-address=".to_owned()];
    let mut member = Alertmanager::start_with(lab.machine(1), alerts::CONFIGURATION, &flags);
    member.alert(&json!({"alertname": "Disk", "replica": "a"}));
    let search = guides::block("block:find-flushes");
    let word = search.split_once("--grep ").expect("it searches the journal").1.trim();
    wait_for("a flush", seconds(30), || member.process().log().contains(word).then_some(()));
    for (name, expected) in [
        ("block:list-alerts", "Disk"),
        ("block:show-uptime", "uptime"),
        ("block:count-failed-requests", "webhook"),
        ("block:count-slow-requests", "le=\"15\""),
        ("block:list-alert-labels", "replica=\"a\""),
        ("block:show-config-hash", "alertmanager_config_hash "),
    ] {
        assert_says(&lab.machine(1).run("sh", &["-c", &guides::block(name)]), expected);
    }
}

/// A second Alertmanager stands in for Grafana, which has the same cluster code. machine3 has none.
#[test]
fn further_gossip_port_whose_members_are_apart_is_named() {
    let lab = Lab::new(3);
    let mut identities = identities(3);
    identities.iter_mut().for_each(|it| it.extra = "alertmanager = false".to_owned());
    let head = "[filter]\nallow = [\"tcp/9094-9095\", \"udp/9094-9095\", \"icmp\"]\n[gossip]\nport = [9094, 9095]\n";
    let tunnels = Tunnel::start_all_with(&lab, head, &identities);
    let grafana = |number: usize, peers: &[&str]| {
        let mut flags = vec![format!("--cluster.listen-address=10.99.0.{number}:9095")];
        flags.extend(peers.iter().map(|peer| format!("--cluster.peer={peer}")));
        Alertmanager::start(lab.machine(number), &flags)
    };
    let _first = grafana(1, &[]);
    all_healthy(&tunnels);
    filter(lab.machine(2), "input", "th dport 9095 drop");
    diagnosed(&tunnels[0], "a firewall", &["gossip port 9095: not checked"]);
    lab.machine(2).run("nft", &["delete table inet host"]);
    let second = grafana(2, &[]);
    let text = diagnosed(&tunnels[0], "no peers", &["gossip port 9095: Further gossip port"]);
    assert_says(&text, "the cluster at 10.99.0.1:9095 lacks machine2, where");
    drop(second);
    let _second = grafana(2, &["10.99.0.1:9095"]);
    assert_says(&diagnosed(&tunnels[0], "joined", &[]), "that listens there: machine2");
}

/// A new member gets an inhibited alert first, and its source 3 s later.
#[test]
#[ignore = "needs Alertmanager 0.30 or later: scripts/unstable.sh runs it"]
fn start_delay_keeps_an_inhibited_alert_from_paging_and_is_waited_for() {
    let configuration = "\
route: {receiver: nobody, group_by: [alertname], group_wait: 1s, routes: [{receiver: hook, matchers: [alertname=Target]}]}
receivers: [{name: nobody}, {name: hook, webhook_configs: [{url: 'http://127.0.0.1:1/'}]}]
inhibit_rules: [{source_matchers: [alertname=Source], target_matchers: [alertname=Target]}]
";
    let lab = Lab::new(1);
    let tunnels = Tunnel::start_all(&lab, &identities(1));
    let pages =
        |member: &Alertmanager<'_>| member.metric("alertmanager_notification_requests_total");
    let settle = "--cluster.settle-timeout=1s";
    let mut member = start(&tunnels[0], configuration, &[settle]);
    member.alert(&json!({"alertname": "Target"}));
    wait_for("a page without the delay", seconds(30), || (pages(&member) > 0.0).then_some(()));
    member.process().kill();

    let watch = Stopwatch::start();
    let member = start(&tunnels[0], configuration, &[settle, "--dispatch.start-delay=35s"]);
    member.alert(&json!({"alertname": "Target"}));
    member.wait_until_ready(&members(1, Family::V4));
    std::thread::sleep(seconds(3));
    member.alert(&json!({"alertname": "Source"}));
    assert_says(&warned(&tunnels[0], &["Start delay"]), "it notifies nothing for another");
    // The delay is longer than the usual default of the timeout.
    assert!(tunnels[0].hushwire("wait", &["--cluster"]).status.success());
    assert!(watch.elapsed() > seconds(35));
    std::thread::sleep(seconds(3));
    assert_eq!(pages(&member), 0.0);
    warned(&tunnels[0], &[]);
}
