//! Two of three members cannot reach each other. If the other one exchanges its state often, a
//! member's gossip with the third goes on, and no check calls one of them stopped. With other
//! timers, and for open connections, hushwire changes nothing.

use std::io::{ErrorKind, Read, Write};

use crate::support::alertmanager::{Alertmanager, members};
use crate::support::lab::{Family, Lab, overlay, underlay, with_port};
use crate::support::machine::filter;
use crate::support::tunnel::{Identity, Tunnel};
use crate::support::{random_text, seconds, wait_for};

/// Three members in which no timer ends a connection or drops a member. Only the member on the
/// machine `fast` exchanges its state.
fn start_members<'lab>(tunnels: &[Tunnel<'lab>], fast: usize) -> [Alertmanager<'lab>; 3] {
    let [second, third, first] = [2, 3, 1].map(|number| {
        let interval = if number == fast { "300ms" } else { "24h" };
        let tunnel: &Tunnel<'_> = &tunnels[number - 1];
        let mut flags = tunnel.alertmanager_flags();
        flags.extend(["tcp-timeout", "probe-interval"].map(|name| format!("--cluster.{name}=24h")));
        flags.push(format!("--cluster.pushpull-interval={interval}"));
        Alertmanager::start(tunnel.machine(), &flags)
    });
    wait_for("three members", seconds(60), || (first.cluster().1.len() == 3).then_some(()));
    [first, second, third]
}

/// Waits until a member has begun three periodic exchanges with the one on another machine, so that
/// hushwire has seen the pause between two.
fn wait_for_exchanges(member: &mut Alertmanager<'_>, machine: usize, family: Family) {
    let partner = with_port(&overlay(machine, family), 9094);
    // A join logs the same words.
    let is_exchange =
        |line: &&str| line.contains("Initiating push/pull sync") && line.contains(&partner);
    let mut count = || member.process().log().lines().filter(is_exchange).count();
    let before = count();
    wait_for("three exchanges", seconds(60), || (count() >= before + 3).then_some(()));
}

#[test]
fn large_messages_reach_the_third_member_and_the_join_check_fails() {
    let lab = Lab::new(3);
    let tunnels = Tunnel::start_all(&lab, &Identity::all(3, Family::V4, &[Family::V4]));
    let [first, mut second, third] = start_members(&tunnels, 2);
    first.wait_for_members(&members(3, Family::V4), seconds(60));
    let joined = |timeout| tunnels[0].hushwire("wait", &["--joined", "--timeout", timeout]);
    assert!(joined("120").status.success());
    wait_for_exchanges(&mut second, 1, Family::V4);

    cut_first_from_second(&lab);
    // Resets begin while the tunnel still counts as up, so this check's connection gets one.
    let check = joined("1");
    assert_eq!(check.status.code(), Some(1), "{check:?}");
    assert!(!String::from_utf8_lossy(&check.stderr).contains("nothing listens"), "{check:?}");

    // These go by TCP, each after the previous one has reached all members or failed. An exchange
    // would deliver them too, so the failures count.
    for id in [(); 5].map(|()| first.silence(&random_text(2000))) {
        third.wait_for_silence(&id, seconds(20));
    }
    let failures = || first.metric("alertmanager_oversized_gossip_message_failure_total");
    wait_for("each message to end", seconds(20), || (failures() >= 5.0).then_some(()));
}

#[test]
fn large_message_outlasts_a_short_cut_if_only_its_sender_exchanges_its_state_often() {
    let lab = Lab::new(3);
    let tunnels = Tunnel::start_all(&lab, &Identity::all(3, Family::V4, &[Family::V4]));
    let [mut first, second, _third] = start_members(&tunnels, 1);
    // An attempt right after the start would count as the join, which ends for every member.
    first.wait_until_ready(&members(3, Family::V4));
    second.wait_for_silence(&first.silence(&random_text(2000)), seconds(60));
    wait_for_exchanges(&mut first, 2, Family::V4);

    cut_first_from_second(&lab);
    let id = first.silence(&random_text(2000));
    // If the receiver had frequent exchanges, the attempt would have ended by then.
    wait_for("machine2 to be down", seconds(30), || {
        (!tunnels[0].peer("machine2").up).then_some(())
    });
    lab.machine(2).run("nft", &["delete table inet cut"]);

    second.wait_for_silence(&id, seconds(60));
    assert_eq!(first.metric("alertmanager_oversized_gossip_message_failure_total"), 0.0);
}

#[test]
fn open_connection_survives_and_a_new_one_is_not_refused() {
    for family in [Family::V4, Family::V6] {
        let lab = Lab::new(3);
        let tunnels = Tunnel::start_all(&lab, &Identity::all(3, Family::V4, &[family]));
        filter(lab.machine(1), "input", "ct state invalid drop");
        let [_first, mut second, _third] = start_members(&tunnels, 2);
        wait_for_exchanges(&mut second, 1, family);
        let address = with_port(&overlay(2, family), 9094);
        let connect = || lab.machine(1).connect(address.parse().expect("an address"), seconds(60));
        let mut open = connect().expect("cannot connect");

        cut_first_from_second(&lab);
        // memberlist closes a connection that begins with an unknown type of message.
        open.write_all(&[99]).expect("cannot send");
        assert_eq!(connect().err().map(|it| it.kind()), Some(ErrorKind::HostUnreachable));

        lab.machine(2).run("nft", &["delete table inet cut"]);
        wait_for("a connection", seconds(30), || connect().ok());
        open.set_read_timeout(Some(seconds(90))).expect("a socket");
        open.read_to_end(&mut Vec::new()).expect("the member closes it, and nobody resets it");
    }
}

fn cut_first_from_second(lab: &Lab) {
    let first = underlay(1, Family::V4);
    let chains = [("input", "saddr"), ("output", "daddr")].map(|(hook, field)| {
        format!("chain {hook} {{ type filter hook {hook} priority 0; ip {field} {first} drop; }};")
    });
    lab.machine(2).run("nft", &[&format!("table inet cut {{ {} }}", chains.concat())]);
}
