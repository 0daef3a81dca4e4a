//! An existing cluster moves to hushwire in the three steps of `--migrate`. Alerts fire all the
//! time, and each is notified once.
//!
//! ```text
//!   machine1                                                          machine2
//!   Alertmanager -> 127.0.0.1:8084 -> HAProxy ====> HAProxy -> 127.0.0.1:9094, Alertmanager
//! ```
//!
//! The same goes from machine2 to machine1. socat brings the datagrams to HAProxy. There is no TLS
//! here, which makes no difference to Alertmanager.

use crate::rollout::alerts::{Alerts, CONFIGURATION};
use crate::rollout::old_cluster::{
    behind_forwarders, forwarders, plaintext, tls_flag, wait_until_ready,
};
use crate::support::alertmanager::{Alertmanager, SIGNATURE, members};
use crate::support::capture::Capture;
use crate::support::doctor::failures;
use crate::support::lab::{Family, Lab};
use crate::support::tunnel::{Identity, Tunnel, wait_for_cluster};
use crate::support::{Scratch, random_text, seconds};

const PAGE: &str = include_str!("../../../config/docs/migration.md");

/// The options of `hushwire exec` and `hushwire attach` in each step.
const STEPS: [&[&str]; 3] = [&["--migrate", "listen"], &["--migrate", "advertise"], &[]];

#[test]
fn each_alert_is_notified_once_in_a_move_from_a_cluster_without_a_tunnel() {
    move_cluster(&Lab::new(2), &plaintext("advertise"), &STEPS[1..], ());
}

#[test]
fn each_alert_is_notified_once_in_a_move_from_explicit_addresses() {
    move_cluster(&Lab::new(2), &plaintext("listen"), &STEPS, ());
}

#[test]
fn each_alert_is_notified_once_in_a_move_from_a_cluster_with_tls() {
    let scratch = Scratch::new("tls");
    let tls = tls_flag(&scratch);
    let flags = plaintext("listen").map(|flags| [flags, vec![tls.clone()]].concat());
    move_cluster(&Lab::new(2), &flags, &STEPS, ());
}

#[test]
fn each_alert_is_notified_once_in_a_move_from_haproxy_and_socat() {
    let lab = Lab::new(2);
    let forwarders = [(1, 2), (2, 1)].map(|(own, peer)| forwarders(lab.machine(own), peer));
    move_cluster(&lab, &behind_forwarders(), &STEPS, forwarders);
}

/// Members redial the old addresses of the others for hours, and send their whole state to whoever
/// accepts.
#[test]
fn gossip_is_encrypted_from_the_step_that_the_page_names() {
    let (_, marked) =
        PAGE.split_once("<!-- mark:encrypted-after-step -->").expect("the page has the mark");
    let claim = marked.split("\n\n").next().unwrap_or_default();
    let last =
        claim.chars().find_map(|c| c.to_digit(10)).expect("the paragraph names a step") as usize;
    let (lab, old) = (Lab::new(2), plaintext("advertise"));
    let mut alertmanagers = [0, 1].map(|it| Alertmanager::start(lab.machine(it + 1), &old[it]));
    let tunnels = Tunnel::start_all(&lab, &Identity::all(2, Family::V4, &[Family::V4]));
    for (step, index) in STEPS[1..last].iter().flat_map(|step| [(step, 0), (step, 1)]) {
        alertmanagers[index].restart_through(&tunnels[index].launcher(step), &old[index]);
        alertmanagers[1 - index].wait_for_silence(&alertmanagers[index].silence("a"), seconds(60));
    }
    let capture = Capture::start(lab.machine(1), "eth0");
    alertmanagers[1].wait_for_silence(&alertmanagers[0].silence(&random_text(2000)), seconds(60));
    std::thread::sleep(seconds(6));
    let captured = capture.stop();
    assert_eq!(captured.count(SIGNATURE), 0);
    assert!(captured.datagrams.iter().all(|datagram| datagram.destination_port != 9094));
    assert!(!captured.datagrams.is_empty(), "the capture sees nothing");
}

/// Starts Alertmanagers with their old flags, and restarts one after the other through the launcher
/// for each step.
fn move_cluster(lab: &Lab, old: &[Vec<String>; 2], steps: &[&[&str]], forwarders: impl Sized) {
    Alerts::watch(lab, 2, |alerts| {
        let start =
            |number| Alertmanager::start_with(lab.machine(number), CONFIGURATION, &old[number - 1]);
        // One after the other: HAProxy and socat never form a cluster if both ends start at once.
        let mut alertmanagers = [start(1), start(2)];
        wait_until_ready(&alertmanagers);
        alerts.fire();

        let tunnels = Tunnel::start_all(lab, &Identity::all(2, Family::V4, &[Family::V4]));
        for (step, index) in steps.iter().flat_map(|step| [(step, 1), (step, 0)]) {
            alertmanagers[index].restart_through(&tunnels[index].launcher(step), &old[index]);
            if *step != STEPS[0] && !old[index].iter().any(|flag| flag.contains("tls")) {
                wait_for_cluster(&tunnels[index]);
            }
            wait_until_ready(&alertmanagers);
            for (from, to) in [(0, 1), (1, 0)] {
                let id = alertmanagers[from].silence("in a migration");
                let (_, time) = alertmanagers[to].wait_for_silence(&id, seconds(2));
                println!("machine{} with {step:?}: a silence takes {time:.1?}", index + 1);
            }
            let found = failures(&tunnels[index].hushwire("doctor", &[]));
            assert_eq!(found.contains(&"Alertmanager: Migration".to_owned()), !step.is_empty());
            alerts.wait_for_notifications();
        }
        for (alertmanager, tunnel) in alertmanagers.iter().zip(&tunnels) {
            alertmanager.wait_for_members(&members(2, Family::V4), seconds(10));
            assert_eq!(tunnel.status().drops["member_outside_overlay"], 0, "gossip was dropped");
        }
        drop(forwarders);
        alerts.assert_notified_once();
    });
}
