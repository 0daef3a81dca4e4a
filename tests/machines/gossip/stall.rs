//! Two of three members cannot reach each other. Their gossip with the third goes on, and no check calls one of them stopped.

use std::io::{ErrorKind, Write};

use crate::diagnosis::doctor::filter;
use crate::support::alertmanager::{Alertmanager, members};
use crate::support::lab::{Family, Lab, overlay, underlay, with_port};
use crate::support::tunnel::{Identity, Tunnel};
use crate::support::{random_text, seconds, wait_for};

#[test]
fn large_messages_reach_the_third_member_and_the_join_check_fails() {
    let lab = Lab::new(3);
    let tunnels = Tunnel::start_all(&lab, &Identity::all(3, Family::V4, &[Family::V4]));
    // No timer of Alertmanager ends a connection, drops the member or repairs the state.
    let timers = ["tcp-timeout", "probe-interval", "pushpull-interval"];
    let timers = timers.map(|name| format!("--cluster.{name}=24h")).to_vec();
    let [_second, third, first] = [2, 3, 1].map(|number| {
        let flags = [tunnels[number - 1].alertmanager_flags(), timers.clone()].concat();
        Alertmanager::start(lab.machine(number), &flags)
    });
    first.wait_for_members(&members(3, Family::V4), seconds(60));
    let joined = |timeout| tunnels[0].hushwire("wait", &["--joined", "--timeout", timeout]);
    assert!(joined("120").status.success());

    cut_first_from_second(&lab);
    // Resets begin while the tunnel still counts as up, so this check's connection gets one.
    let check = joined("1");
    assert_eq!(check.status.code(), Some(1), "{check:?}");
    assert!(!String::from_utf8_lossy(&check.stderr).contains("nothing listens"), "{check:?}");

    // These go by TCP, each after the previous one has reached all members or failed.
    for id in [(); 5].map(|()| first.silence(&random_text(2000))) {
        third.wait_for_silence(&id, seconds(20));
    }
}

#[test]
fn open_connection_is_reset_and_a_new_one_is_not_refused() {
    for family in [Family::V4, Family::V6] {
        let lab = Lab::new(3);
        let _tunnels = Tunnel::start_all(&lab, &Identity::all(3, Family::V4, &[family]));
        filter(lab.machine(1), "input", "ct state invalid drop");
        let address = with_port(&overlay(2, family), 9094);
        let _listener = lab.machine(2).listen(&address).expect("cannot listen");
        let connect = || lab.machine(1).connect(address.parse().expect("an address"), seconds(60));
        lab.machine(1).wait_for_echo(&overlay(3, family));
        let mut open = connect().expect("cannot connect");

        cut_first_from_second(&lab);
        open.write_all(b"request").expect("cannot send");
        assert_eq!(connect().err().map(|it| it.kind()), Some(ErrorKind::HostUnreachable));
        let (error, _) = wait_for("a reset", seconds(30), || open.take_error().expect("a socket"));
        assert_eq!(error.kind(), ErrorKind::ConnectionReset);

        lab.machine(2).run("nft", &["delete table inet cut"]);
        wait_for("a connection", seconds(30), || connect().ok());
    }
}

fn cut_first_from_second(lab: &Lab) {
    let first = underlay(1, Family::V4);
    let chains = [("input", "saddr"), ("output", "daddr")].map(|(hook, field)| {
        format!("chain {hook} {{ type filter hook {hook} priority 0; ip {field} {first} drop; }};")
    });
    lab.machine(2).run("nft", &[&format!("table inet cut {{ {} }}", chains.concat())]);
}
