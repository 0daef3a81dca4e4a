//! An address, a subnet or a port that the machine already uses is refused, until it has been in
//! service.

use std::process::Output;

use crate::support::doctor::assert_says;
use crate::support::lab::{Family, Lab, overlay, underlay, with_port};
use crate::support::machine::Machine;
use crate::support::tunnel::{GOSSIP_ONLY, HUSHWIRE, Identity, Tunnel, shared_file};
use crate::support::{Scratch, seconds, wait_for};

/// Runs a command with the configuration in `files`.
fn hushwire(machine: &Machine, files: &Scratch, command: &str, arguments: &[&str]) -> Output {
    let config = format!("--config={}/hushwire.toml", files.path().display());
    machine.attempt(HUSHWIRE, &[&[command, &config], arguments].concat())
}

#[track_caller]
fn assert_refused(output: &Output, reason: &str) {
    let said = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(2), "{said}");
    assert_says(&said, reason);
}

/// Returns two machines whose overlay addresses are their real ones.
fn with_real_addresses(family: Family) -> Vec<Identity> {
    let mut identities = Identity::all(2, family, &[family]);
    for (number, identity) in (1..).zip(&mut identities) {
        identity.endpoint = Some(format!("machine{number}.test:51820"));
        identity.allowed_ips = vec![underlay(number, family)];
    }
    identities
}

#[test]
fn real_address_is_refused_and_its_alertmanager_runs_alone() {
    for family in [Family::V4, Family::V6] {
        let lab = Lab::new(1);
        let machine = lab.machine(1);
        let identities = with_real_addresses(family);
        let files = Tunnel::write_files(&identities[0], &shared_file(GOSSIP_ONLY, &identities));
        let reason = format!("eth0 already has the address {}", underlay(1, family));
        for command in ["check", "firewall", "up"] {
            assert_refused(&hushwire(machine, &files, command, &[]), &reason);
            assert_eq!(machine.run("nft", &["list ruleset"]), "", "{command}");
        }

        // The stand-in for Alertmanager prints its flags, and exits.
        let script = "#!/bin/sh\necho \"$@\"";
        machine.run(
            "sh",
            &["-c", "echo \"$0\" >/run/alertmanager; chmod +x /run/alertmanager", script],
        );
        for (command, options) in [("exec", &[][..]), ("run", &["--user=0"])] {
            let arguments = [options, &["--wait=0", "--", "/run/alertmanager"]].concat();
            let output = hushwire(machine, &files, command, &arguments);
            let flags = String::from_utf8_lossy(&output.stdout);
            assert_eq!(flags.trim(), "--cluster.listen-address=", "{command}: {output:?}");
        }
    }
}

#[test]
fn real_address_in_a_later_file_leaves_the_last_good_one_in_service() {
    let lab = Lab::new(2);
    let mut tunnels = Tunnel::start_all(&lab, &Identity::all(2, Family::V4, &[Family::V4]));
    lab.machine(1).wait_for_echo(&overlay(2, Family::V4));
    let file = std::fs::read_to_string(tunnels[0].config_path()).expect("a file");
    let file = file.replace("\"192.0.2.", "\"198.51.100.").replace("10.99.0.", "192.0.2.");
    tunnels[0].write_config(&file);
    let reason = "eth0 already has the address 192.0.2.1";
    assert_refused(&tunnels[0].hushwire("reload", &[]), reason);
    tunnels[0].reload();
    wait_for("the refusal of SIGHUP", seconds(10), || {
        tunnels[0].process().log().contains("reload refused").then_some(())
    });

    tunnels[0].terminate();
    assert!(tunnels[0].hushwire("firewall", &[]).status.success());
    lab.machine(1).wait_for_echo(&underlay(2, Family::V4));
    tunnels[0].restart();
    tunnels[0].wait_until_attached();
    lab.machine(1).wait_for_echo(&overlay(2, Family::V4));
}

/// At a boot, the table is installed before the machine has its addresses.
#[test]
fn table_of_a_file_that_was_never_in_service_drops_only_gossip() {
    let filter =
        "[gossip]\nport = 6783\n[filter]\nallow = [\"tcp/6783\", \"udp/6783\", \"tcp/22\"]";
    for (family, typo) in [(Family::V4, ""), (Family::V6, ""), (Family::V4, "typo = 1")] {
        let lab = Lab::new(2);
        let [machine, other] = [1, 2].map(|number| lab.machine(number));
        let identities = with_real_addresses(family);
        let file = shared_file(&format!("{filter}\n{typo}"), &identities);
        let files = Tunnel::write_files(&identities[0], &file);
        let own = match family {
            Family::V4 => "192.0.2.1/24 dev eth0",
            Family::V6 => "2001:db8::1/64 dev eth0 nodad",
        };
        machine.ip(&format!("address del {own}"));
        assert_eq!(hushwire(machine, &files, "firewall", &[]).status.success(), typo.is_empty());
        machine.ip(&format!("address add {own}"));

        let at = |number, port| with_port(&underlay(number, family), port);
        for (from, to, number) in [(machine, other, 2), (other, machine, 1)] {
            let _ssh = to.listen(&at(number, 22)).expect("the port is free");
            let login = from.connect(at(number, 22).parse().expect("an address"), seconds(30));
            assert!(login.is_ok(), "{family:?} {typo}: {login:?}");
        }
        let gossip = machine.udp(&at(1, 0)).expect("a socket").send_to(b"gossip", at(2, 6783));
        assert!(gossip.is_err(), "{family:?} {typo}");
    }
}
