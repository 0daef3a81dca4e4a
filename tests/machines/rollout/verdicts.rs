//! What `check --json`, `wait --joined` and `doctor` answer on machine1 of a pair, in each
//! situation. The answers differ on purpose, because the commands tolerate different things.
//!
//! `attach` needs systemd, so the step `attach_verdicts` of scripts/boot.sh pins its answers.

use std::process::Output;

use nix::sys::signal::Signal;
use serde_json::Value;

use crate::rollout::old_cluster::{behind_forwarders, forwarders, old_flags, plaintext, tls_flag};
use crate::support::alertmanager::Alertmanager;
use crate::support::lab::{Family, Lab};
use crate::support::machine::filter;
use crate::support::tunnel::{GOSSIP_ONLY, HUSHWIRE, Identity, Tunnel};
use crate::support::{Scratch, seconds, wait_for};

const CLOSED: &str =
    "nothing listens on 10.99.0.1:9094, so Alertmanager is stopped or listens elsewhere";

#[test]
fn before_midway_and_after_a_migration() {
    let lab = Lab::new(2);
    let mut members = start_members(&lab, [1, 2].map(old_flags));
    let tunnels = start_tunnels(&lab, "strict = false");
    answers(
        &tunnels[0],
        ["outside", "joined: machine2 still to move: machine1 and machine2 (0)", "Open port"],
    );

    members[0].restart_through(&tunnels[0].launcher(&[]), &old_flags(1));
    answers(
        &tunnels[0],
        [
            "overlay machine2",
            "joined: machine2 still to move: machine2 (0)",
            "Member outside the overlay",
        ],
    );

    members[1].restart_through(&tunnels[1].launcher(&[]), &old_flags(2));
    answers(&tunnels[0], ["overlay", "joined: machine2 (0)", ""]);

    members[1].process().terminate(seconds(20));
    answers(
        &tunnels[0],
        ["overlay", "runs alone; on machine2, nothing listens on 10.99.0.2:9094", "Gossip port"],
    );

    members[0].process().terminate(seconds(20));
    answers(&tunnels[0], ["none", CLOSED, "Gossip port"]);
}

#[test]
fn separate_members() {
    let lab = Lab::new(2);
    let _members = start_members(&lab, [1, 2].map(|number| old_flags(number)[..1].to_vec()));
    answers(
        &start_tunnels(&lab, "")[0],
        [
            "alone",
            "machine1's Alertmanager runs alone (1)",
            "Member outside the overlay, Open port",
        ],
    );
}

#[test]
fn tls() {
    let (lab, files) = (Lab::new(2), Scratch::new("tls"));
    let tls = tls_flag(&files);
    let _members =
        start_members(&lab, [1, 2].map(|it| [old_flags(it), vec![tls.clone()]].concat()));
    answers(
        &start_tunnels(&lab, "")[0],
        ["outside tls", "only members with a certificate can query it (1)", "Open port"],
    );
}

#[test]
fn proxy() {
    let lab = Lab::new(2);
    let _proxies = [(1, 2), (2, 1)].map(|(own, peer)| forwarders(lab.machine(own), peer));
    let _members = start_members(&lab, behind_forwarders());
    answers(&start_tunnels(&lab, "")[0], ["outside proxy", CLOSED, "Gossip port"]);
}

#[test]
fn one_address() {
    let lab = Lab::new(2);
    let _members = start_members(&lab, plaintext("listen"));
    answers(&start_tunnels(&lab, "")[0], ["outside one_address", CLOSED, "Gossip port, Open port"]);
}

#[test]
fn strict_without_the_launcher() {
    let lab = Lab::new(2);
    let tunnels = start_tunnels(&lab, "strict = 0");
    let _members =
        start_members(&lab, [old_flags(1)[..1].to_vec(), tunnels[1].alertmanager_flags()]);
    answers(
        &tunnels[0],
        ["alone", "runs without the launcher, and strict blocks its gossip", "Open port"],
    );
}

#[test]
fn wrong_label() {
    let lab = Lab::new(2);
    let tunnels = start_tunnels(&lab, "strict = false");
    let _members = Alertmanager::start_all(&lab, &tunnels);
    // Debian 12's Alertmanager has no labels, so the command gets the wrong one.
    answers_with(
        &tunnels[0],
        &[],
        &["--label=other"],
        ["overlay", "as it does if its --cluster.label is not \"other\" (1)", ""],
    );
}

#[test]
fn hidden_process() {
    let lab = Lab::new(2);
    let tunnels = start_tunnels(&lab, "strict = false");
    let _members = Alertmanager::start_all(&lab, &tunnels);
    let hide = ["unshare", "--pid", "--fork", "--mount-proc"];
    answers_with(&tunnels[0], &hide, &[], ["none", "joined: machine2 (0)", ""]);
}

#[test]
fn frozen_peer() {
    let lab = Lab::new(2);
    let tunnels = start_tunnels(&lab, "strict = false");
    let mut members = start_patient_members(&lab, &tunnels);
    members[1].process().signal(Signal::SIGSTOP);
    answers(
        &tunnels[0],
        ["overlay", "machine2: 10.99.0.2:9094 accepts the connection, but sends nothing", ""],
    );
}

#[test]
fn blocked_tunnel() {
    let lab = Lab::new(2);
    let tunnels = start_tunnels(&lab, "strict = false");
    let _members = start_patient_members(&lab, &tunnels);
    filter(lab.machine(2), "input", "udp dport 51820 drop");
    filter(lab.machine(2), "output", "udp sport 51820 drop");
    answers(
        &tunnels[0],
        [
            "overlay",
            "no other member answers on the overlay; the tunnel to machine2 is down",
            "No answer",
        ],
    );
}

fn start_members(lab: &Lab, flags: [Vec<String>; 2]) -> [Alertmanager<'_>; 2] {
    [1, 2].map(|number| Alertmanager::start(lab.machine(number), &flags[number - 1]))
}

/// Starts a cluster on the overlay, whose members go on listing one that no longer answers.
fn start_patient_members<'lab>(lab: &'lab Lab, tunnels: &[Tunnel<'_>]) -> [Alertmanager<'lab>; 2] {
    let slow = vec!["--cluster.probe-interval=1h".to_owned()];
    let flags = [0, 1].map(|index| [tunnels[index].alertmanager_flags(), slow.clone()].concat());
    let members = start_members(lab, flags);
    assert!(tunnels[0].hushwire("wait", &["--joined", "--timeout=120"]).status.success());
    members
}

fn start_tunnels<'lab>(lab: &'lab Lab, strict: &str) -> Vec<Tunnel<'lab>> {
    let identities = Identity::all(2, Family::V4, &[Family::V4]);
    Tunnel::start_all_with(lab, &format!("{GOSSIP_ONLY}{strict}"), &identities)
}

#[track_caller]
fn answers(tunnel: &Tunnel<'_>, expected: [&str; 3]) {
    answers_with(tunnel, &[], &[], expected);
}

/// Waits for these answers: the member's state, words of `wait`, and `doctor`'s failures. The
/// commands run behind `prefix`, and `wait` gets the options.
#[track_caller]
fn answers_with(tunnel: &Tunnel<'_>, prefix: &[&str], options: &[&str], expected: [&str; 3]) {
    let config = format!("--config={}", tunnel.config_path().display());
    let run = |arguments: &[&str]| {
        tunnel.machine().attempt("env", &[prefix, &[HUSHWIRE], arguments, &[&config]].concat())
    };
    let wait = [&["wait", "--joined", "--timeout=1"], options].concat();
    let found = || {
        [
            state(&run(&["check", "--json"])),
            words(&run(&wait)),
            failures(&run(&["doctor", "--json"])),
        ]
    };
    wait_for(&format!("{expected:?}"), seconds(90), || {
        let [state, words, failures] = found();
        println!("{state} | {words} | {failures}");
        (state == expected[0] && words.contains(expected[1]) && failures == expected[2])
            .then_some(())
    });
}

/// Returns the member's state, with its exception or the peers outside the overlay.
fn state(output: &Output) -> String {
    let Ok(report) = serde_json::from_slice::<Value>(&output.stdout) else { return words(output) };
    let member = &report["member"];
    let outside = member["peers_outside"].as_array().into_iter().flatten();
    let parts = [&member["state"], &member["exception"]["kind"]].into_iter().chain(outside);
    Vec::from_iter(parts.filter_map(Value::as_str)).join(" ")
}

/// Returns the output in one line, followed by the exit status.
fn words(output: &Output) -> String {
    let text = String::from_utf8_lossy_owned([&output.stdout[..], &output.stderr].concat());
    let status = output.status.code().expect("it has exited");
    format!("{} ({status})", Vec::from_iter(text.split_whitespace()).join(" "))
}

fn failures(output: &Output) -> String {
    let findings: Vec<Value> = serde_json::from_slice(&output.stdout).expect("a list of findings");
    let failed = findings.iter().filter(|finding| finding["result"] == "failed");
    let mut causes = Vec::from_iter(failed.filter_map(|finding| finding["manual"].as_str()));
    causes.sort_unstable();
    causes.dedup();
    causes.join(", ")
}
