//! `doctor` compares the clocks of the machines, whose reports carry their time.

use crate::support::forwarder::{Forwarder, stand_in};
use crate::support::lab::{Family, Lab};
use crate::support::process::need;
use crate::support::tunnel::{GOSSIP_ONLY, Identity, Tunnel, shared_file};
use crate::support::{millis, seconds, wait_for};

#[track_caller]
fn doctor_says(tunnel: &Tunnel<'_>, text: &str) -> String {
    wait_for(text, seconds(60), || Some(tunnel.said("doctor")).filter(|it| it.contains(text))).0
}

/// Starts a tunnel for each identity, with its clock offset by a number of seconds.
fn start_all<'lab>(lab: &'lab Lab, identities: &[Identity], offsets: &[i32]) -> Vec<Tunnel<'lab>> {
    need("faketime");
    let file = shared_file(GOSSIP_ONLY, identities);
    let start = |(index, offset): (usize, &i32)| {
        let library = "LD_PRELOAD=/usr/$LIB/faketime/libfaketime.so.1";
        let offset = format!("FAKETIME={offset:+}");
        let before = ["env", library, &offset, "DONT_FAKE_MONOTONIC=1", "NO_FAKE_STAT=1"];
        Tunnel::start_through(lab.machine(index + 1), &identities[index], &file, &before)
    };
    offsets.iter().enumerate().map(start).collect()
}

#[test]
fn clock_of_a_machine_without_alertmanager_gives_no_warning() {
    let lab = Lab::new(3);
    let mut identities = Identity::all(3, Family::V4, &[Family::V4]);
    identities[2].extra = "alertmanager = false".to_owned();
    let tunnels = start_all(&lab, &identities, &[0, 90, 300]);

    let said = doctor_says(&tunnels[0], "! the clock of machine2");
    assert!(!said.contains("the clock of machine3"), "{said}");
    let said = doctor_says(&tunnels[2], "machine1 ✓ up");
    assert!(!said.contains("the clock of machine"), "{said}");
}

#[test]
fn clock_that_differs_is_named_on_both_machines() {
    let lab = Lab::new(3);
    let tunnels = start_all(&lab, &Identity::all(3, Family::V4, &[Family::V4]), &[0, 90, -5]);

    let said = doctor_says(&tunnels[0], "! the clock of machine2 is 1 min");
    assert!(said.contains(" s ahead of this machine's run a time service"), "{said}");
    let said = doctor_says(&tunnels[0], "✓ its clock is within 15 s of this machine's");
    assert!(!said.contains("clock of machine3"), "{said}");
    let said = doctor_says(&tunnels[1], "! the clock of machine1 is 1 min");
    assert!(said.contains(" s behind this machine's"), "{said}");
}

#[test]
fn equal_clocks_on_a_slow_link_give_no_warning() {
    let lab = Lab::new(2);
    let forwarder = Forwarder::start(&lab.switch, ["192.0.2.1:51820", "192.0.2.2:51820"]);
    let mut identities = Identity::all(2, Family::V4, &[Family::V4]);
    for (number, identity) in (1..).zip(&mut identities) {
        identity.endpoint = Some(stand_in(number));
    }
    let head = format!("[interface]\nlisten_port = 51820\n{GOSSIP_ONLY}");
    let tunnels = Tunnel::start_all_with(&lab, &head, &identities);

    // On the slower link, a report comes too late to be of use.
    for (delay, text) in [(150, "✓ its clock is within 15 s"), (700, "- clock not checked")] {
        forwarder.rules().delay = millis(delay);
        let _members = [1, 2].map(|number| lab.machine(number).listen("0.0.0.0:9094").unwrap());
        wait_for(text, seconds(60), || {
            let said = tunnels[0].said("doctor");
            assert!(!said.contains("the clock of machine2"), "{said}");
            said.contains(text).then_some(())
        });
    }
}
