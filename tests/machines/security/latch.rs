//! `strict` turns itself on in a file that lacks it, and off again for the documented reasons.
//!
//! Everything runs as root, so a datagram that root sends to the gossip port outside the overlay
//! shows whether `strict` is on.

use std::io::ErrorKind;
use std::thread::sleep;
use std::time::Instant;

use serde_json::{Value, json};

use crate::support::alertmanager::{Alertmanager, CONFIGURATION, SIGNATURE, members};
use crate::support::capture::Capture;
use crate::support::lab::{Family, Lab};
use crate::support::tunnel::{GOSSIP_ONLY, Identity, Tunnel, shared_file};
use crate::support::{Scratch, random_text, seconds, wait_for};

use super::strict::{assert_second_cluster_works, plaintext, second_alertmanager};

fn identities(count: usize) -> Vec<Identity> {
    Identity::all(count, Family::V4, &[Family::V4])
}

fn member<'lab>(tunnel: &Tunnel<'lab>) -> Alertmanager<'lab> {
    Alertmanager::start_through(tunnel.machine(), &tunnel.launcher(&[]), CONFIGURATION, &[])
}

fn is_blocked(tunnel: &Tunnel<'_>) -> bool {
    is_blocked_on(tunnel, 9094)
}

fn is_blocked_on(tunnel: &Tunnel<'_>, port: u16) -> bool {
    let socket = tunnel.machine().udp("0.0.0.0:0").expect("a free port");
    let sent = socket.send_to(b"gossip", ("192.0.2.77", port));
    sent.is_err_and(|error| error.kind() == ErrorKind::PermissionDenied)
}

fn membership(tunnel: &Tunnel<'_>) -> Value {
    let text = tunnel.machine().run("sh", &["-c", "cat /run/state/*.member"]);
    serde_json::from_str(&text).expect("JSON")
}

fn has_latch(tunnel: &Tunnel<'_>) -> bool {
    membership(tunnel).get("latch").is_some()
}

/// Starts hushwire on machine1 as if its latch had closed for this uid in an earlier run.
fn latched<'lab>(lab: &'lab Lab, identities: &[Identity], uid: u32) -> Tunnel<'lab> {
    let file = shared_file(GOSSIP_ONLY, identities);
    let mut tunnel = Tunnel::start(lab.machine(1), &identities[0], &file);
    tunnel.wait_until_attached();
    tunnel.terminate();

    let mut stored = membership(&tunnel);
    stored["latch"] = json!({"uid": uid, "in_other_netns": false});
    let write = "for file in /run/state/*.member; do echo \"$0\" >$file; done";
    tunnel.machine().run("sh", &["-c", write, &stored.to_string()]);
    tunnel.restart();
    tunnel.wait_until_attached();
    assert!(has_latch(&tunnel));
    tunnel
}

#[track_caller]
fn wait_until_open(tunnel: &Tunnel<'_>) {
    wait_for("the latch to open", seconds(60), || {
        (!has_latch(tunnel) && !is_blocked(tunnel)).then_some(())
    });
}

#[track_caller]
fn wait_for_reason(tunnel: &Tunnel<'_>, reason: &str) {
    for command in ["status", "doctor"] {
        wait_for(reason, seconds(60), || tunnel.said(command).contains(reason).then_some(()));
    }
}

#[test]
fn latch_closes_after_a_quiet_minute_and_holds_for_a_member_without_the_launcher() {
    let lab = Lab::new(2);
    let mut tunnels = Tunnel::start_all_with(&lab, GOSSIP_ONLY, &identities(2));
    let start = Instant::now();
    let [first, mut second] = [0, 1].map(|index| member(&tunnels[index]));
    first.wait_for_members(&members(2, Family::V4), seconds(30));
    wait_for("both latches", seconds(180), || {
        sleep(seconds(1));
        tunnels.iter().all(has_latch).then_some(())
    });
    assert!(start.elapsed() >= seconds(60));
    assert!(tunnels[0].said("check").contains("strict for user 0 (automatic)"));

    // As at boot, only the stored files remain.
    tunnels[1].terminate();
    lab.machine(2).run("nft", &["flush ruleset"]);
    assert!(!is_blocked(&tunnels[1]));
    assert!(tunnels[1].hushwire("firewall", &[]).status.success());
    assert!(is_blocked(&tunnels[1]));

    let capture = Capture::start(lab.machine(2), "eth0");
    second.restart(&plaintext(2, 1, 9094, &["--cluster.peer=10.99.0.1:9094"]));
    tunnels[1].restart();
    first.silence(&random_text(2000));
    second.silence(&random_text(2000));
    sleep(seconds(15));
    let captured = capture.stop();
    assert_eq!(captured.count(SIGNATURE), 0);
    assert!(captured.datagrams.iter().all(|it| it.destination_port != 9094));
    assert!(tunnels.iter().all(has_latch));
}

#[test]
fn latch_stays_open_for_a_member_that_is_missing_or_outside() {
    let labs = [Lab::new(3), Lab::new(2)];
    let incomplete = Tunnel::start_all_with(&labs[0], GOSSIP_ONLY, &identities(3));
    let _present = [0, 1].map(|index| member(&incomplete[index]));
    let midway = Tunnel::start_all_with(&labs[1], GOSSIP_ONLY, &identities(2));
    let _old = Alertmanager::start(labs[1].machine(2), &plaintext(2, 1, 9094, &[]));
    let _moved = member(&midway[0]);

    sleep(seconds(90));
    assert!(!incomplete.iter().chain(&midway).any(has_latch));
    wait_for_reason(&incomplete[0], "off: it waits for machine3");
    wait_for_reason(&midway[0], "off: it waits for machine2 to move");
}

/// The sockets stand for a member that restarts on the overlay, between two polls of the parent.
#[test]
fn first_status_after_a_move_knows_the_member() {
    let lab = Lab::new(1);
    let machine = lab.machine(1);
    let tunnels = Tunnel::start_all_with(&lab, GOSSIP_ONLY, &identities(1));
    let reason = "no Alertmanager listens only on the overlay";
    for _ in 0..3 {
        let old = machine.listen("0.0.0.0:9094").expect("a free port");
        wait_for(reason, seconds(60), || tunnels[0].said("status").contains(reason).then_some(()));
        sleep(seconds(1));
        drop(old);

        let _moved = machine.listen("10.99.0.1:9094").expect("a free port");
        let said = tunnels[0].said("status");
        assert!(said.contains("it turns itself on once"), "{said}");
    }
}

#[test]
fn strict_in_the_file_deletes_the_latch() {
    let (lab, identities) = (Lab::new(1), identities(2));
    let tunnel = latched(&lab, &identities, 0);
    assert!(is_blocked(&tunnel));
    let report = serde_json::from_slice::<Value>(&tunnel.hushwire("check", &["--json"]).stdout);
    assert_eq!(
        report.expect("JSON")["strict"],
        json!({"configured": true, "in_force": true, "misses_member": false})
    );

    let reload = |line: &str| {
        tunnel.write_config(&shared_file(&format!("{GOSSIP_ONLY}{line}"), &identities));
        assert!(tunnel.hushwire("reload", &[]).status.success());
    };
    reload("strict = false");
    assert!(!is_blocked(&tunnel));
    let _member = member(&tunnel);
    wait_for_reason(&tunnel, "off: the file has `strict = false`; delete that line");
    reload("");
    assert!(!has_latch(&tunnel) && !is_blocked(&tunnel));
}

#[test]
fn latch_does_not_follow_to_another_gossip_port() {
    let head = format!("[gossip]\nport = 9095\n{}", GOSSIP_ONLY.replace("9094", "9095"));
    for is_running in [true, false] {
        let (lab, identities) = (Lab::new(1), identities(2));
        let mut tunnel = latched(&lab, &identities, 0);
        tunnel.write_config(&shared_file(&head, &identities));
        assert!(!tunnel.said("check").contains("strict"));

        if is_running {
            assert!(tunnel.hushwire("reload", &[]).status.success());
        } else {
            tunnel.terminate();
            assert!(tunnel.hushwire("firewall", &[]).status.success());
            assert!(!is_blocked_on(&tunnel, 9095), "the boot unit has applied the latch");
            tunnel.restart();
            tunnel.wait_until_attached();
        }
        assert!(!has_latch(&tunnel) && !is_blocked_on(&tunnel, 9095), "running: {is_running}");
    }
}

#[test]
fn running_daemon_notices_that_a_command_has_deleted_the_latch() {
    let lab = Lab::new(1);
    let mut tunnel = latched(&lab, &identities(2), 0);
    // The daemon keeps its table.
    assert_eq!(tunnel.hushwire("firewall", &["--remove"]).status.code(), Some(1));
    wait_for("the log", seconds(60), || {
        tunnel.process().log().contains("a command has deleted its latch").then_some(())
    });
    wait_until_open(&tunnel);
    assert_eq!(membership(&tunnel)["own"], "10.99.0.1:9094");
}

#[test]
fn doctor_names_the_table_that_blocks_a_restored_member_while_hushwire_is_stopped() {
    let lab = Lab::new(1);
    let mut tunnel = latched(&lab, &identities(2), 0);
    tunnel.terminate();
    let finding = "table, inet hushwire_hush0, still blocks Alertmanager's gossip";
    assert!(!tunnel.said("doctor").contains(finding));

    let _restored = Alertmanager::start(lab.machine(1), &plaintext(1, 2, 9094, &[]));
    let said = tunnel.said("doctor");
    assert!(said.contains(finding) && said.contains("`hushwire firewall --remove`"), "{said}");
    assert!(tunnel.hushwire("firewall", &["--remove"]).status.success());
    assert!(!is_blocked(&tunnel) && !tunnel.said("doctor").contains(finding));
}

#[test]
fn member_with_another_uid_opens_the_latch() {
    let lab = Lab::new(1);
    let tunnel = latched(&lab, &identities(2), 54321);
    let _member = member(&tunnel);
    wait_until_open(&tunnel);
}

/// A peer without the launcher makes the member send gossip outside, as `is_blocked` does here.
#[test]
fn blocked_gossip_leaves_the_latch_closed_beside_another_server_of_the_same_uid() {
    let lab = Lab::new(1);
    let tunnel = latched(&lab, &identities(2), 0);
    let _member = member(&tunnel);
    let _server = (lab.machine(1).udp("0.0.0.0:9125"), lab.machine(1).listen("0.0.0.0:9125"));
    for _ in 0..20 {
        assert!(is_blocked(&tunnel));
        sleep(seconds(1));
    }
    assert!(has_latch(&tunnel));
}

#[test]
fn doctor_names_a_later_cluster_of_the_same_uid_that_dials_the_gossip_port() {
    let (lab, scratch) = (Lab::new(2), Scratch::new("second"));
    let tunnel = latched(&lab, &identities(1), 0);
    let _member = member(&tunnel);
    let _its_peer = Alertmanager::start(lab.machine(2), &plaintext(2, 2, 9094, &[]));
    let _second = second_alertmanager(&lab, &scratch, 9095, 9094);
    let warning =
        "a second cluster with Alertmanager's user: prometheus-alertmanager on 192.0.2.1:9095";
    wait_for(warning, seconds(60), || tunnel.said("doctor").contains(warning).then_some(()));
    assert!(has_latch(&tunnel));
}

#[test]
fn second_cluster_of_the_same_uid_opens_the_latch() {
    let (lab, scratch) = (Lab::new(2), Scratch::new("second"));
    let tunnel = latched(&lab, &identities(2), 0);
    let _member = member(&tunnel);
    let _second = second_alertmanager(&lab, &scratch, 9094, 9094);
    wait_until_open(&tunnel);
    assert_second_cluster_works(&lab, 9094);
    wait_for_reason(&tunnel, "off: it would block a second cluster");
}

/// A latch that closes changes the membership in the same way as this `strict` does.
#[test]
fn full_disk_costs_the_membership_only_if_its_addresses_are_outdated() {
    let (lab, identities) = (Lab::new(1), identities(3));
    let machine = lab.machine(1);
    machine.run("sh", &["-ec", "mkdir -p /run/state; mount -t tmpfs -o size=1m state /run/state"]);
    let mut tunnel = Tunnel::start(machine, &identities[0], &shared_file(GOSSIP_ONLY, &identities));
    tunnel.wait_until_attached();
    assert!(!machine.attempt("cp", &["/dev/zero", "/run/state/log"]).status.success());

    let mut reload = |identities: &[Identity], warning: &str| {
        tunnel.write_config(&shared_file(&format!("{GOSSIP_ONLY}strict = 0"), identities));
        assert!(tunnel.hushwire("reload", &[]).status.success());
        let log = tunnel.process().log();
        assert!(log.lines().any(|line| line.contains("WARN") && line.contains(warning)), "{log}");
        let stored = machine.attempt("sh", &["-c", "cat /run/state/*.member"]).stdout;
        String::from_utf8_lossy(&stored).contains("10.99.0.3:9094")
    };
    assert!(reload(&identities, "cannot update /run/state/"));
    // The removal makes room, so the file may be back already.
    assert!(!reload(&identities[..2], "removed the outdated /run/state/"));
}
