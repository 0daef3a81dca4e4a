//! The other Alertmanagers mark the member of a removed machine as failed, instead of waiting for
//! it for good.

use crate::support::alertmanager::{Alertmanager, members};
use crate::support::capture::Capture;
use crate::support::lab::{Family, Lab, overlay};
use crate::support::tunnel::{GOSSIP_ONLY, HUSHWIRE, Identity, Tunnel, shared_file};
use crate::support::{seconds, wait_for};

#[test]
fn member_of_a_removed_machine_is_marked_as_failed() {
    for (family, gateway) in [(Family::V4, "192.0.2.254"), (Family::V6, "2001:db8::fe")] {
        let (lab, identities) = (Lab::new(2), Identity::all(2, Family::V4, &[family]));
        let machine = lab.machine(1);
        machine.ip(&format!("route add default via {gateway}"));
        let mut tunnels = Tunnel::start_all(&lab, &identities);
        let mut alertmanagers = Alertmanager::start_all(&lab, &tunnels);
        alertmanagers[0].wait_for_members(&members(2, family), seconds(30));

        let capture = Capture::start(machine, "eth0");
        let successor = Identity::new(3, Family::V4, &[family]);
        tunnels[0].write_config(&shared_file(GOSSIP_ONLY, &[identities[0].clone(), successor]));
        assert!(tunnels[0].hushwire("reload", &[]).status.success());
        let time = alertmanagers[0].wait_for_members(&members(1, family), seconds(60));
        println!("{family:?}: marked as failed after {time:.1?}");
        let removed = overlay(2, family);
        let packets = capture.stop().packets;
        assert!(!packets.iter().any(|(_, to, _)| to.to_string() == removed), "{packets:?}");

        // The route would hide those of other interfaces.
        alertmanagers[0].process().kill();
        wait_for("the route to be deleted", seconds(30), || {
            machine.ip(&format!("route get {removed}")).contains("eth0").then_some(())
        });
        let log = tunnels[0].process().log();
        assert!(!log.contains("corrected"), "{log}");
    }
}

/// In Kubernetes, the new file arrives up to two minutes after Helm has returned.
#[test]
fn wait_follows_a_file_that_loses_a_machine() {
    let (lab, identities) = (Lab::new(2), Identity::all(3, Family::V4, &[Family::V4]));
    let tunnels = Tunnel::start_all(&lab, &identities[..2]);
    let _alertmanagers = Alertmanager::start_all(&lab, &tunnels);
    let path = tunnels[0].config_path().display().to_string();

    tunnels[0].write_config(&shared_file(GOSSIP_ONLY, &identities));
    let waiting = ["--cluster", "--joined", "--tunnels"].map(|option| {
        let wait = [HUSHWIRE, "wait", option, "--timeout", "60", "--config", &path];
        let traced = [&["-e", "trace=%file"][..], &wait].concat();
        let process = lab.machine(1).start("strace", &traced);
        // It reads the key after the configuration.
        wait_for("wait to read the file", seconds(30), || {
            process.log().contains("private.key").then_some(())
        });
        process
    });

    tunnels[0].write_config(&shared_file(GOSSIP_ONLY, &identities[..2]));
    assert!(tunnels[0].hushwire("reload", &[]).status.success());
    for mut process in waiting {
        let (status, _) = wait_for("wait to exit", seconds(90), || process.ended());
        assert!(status.success(), "{}", process.log());
    }
}
