//! The interface in another network namespace than hushwire, given by its path.
//!
//! ```text
//!   machine1                          machine2
//!   +-----------------------------+   +-----------------+
//!   |  namespace am               |   |                 |
//!   |    hush0 10.99.0.1 <-- hushwire --- hushwire, hush0 10.99.0.2
//!   |    in-am ------- out-am     |   |                 |
//!   +-----------------------------+   +-----------------+
//! ```
//!
//! When the kernel deletes the namespace, the veth pair disappears. A kept namespace would keep it.

use std::process::Output;

use crate::support::lab::{Family, Lab, overlay};
use crate::support::machine::Machine;
use crate::support::tunnel::{HUSHWIRE, Identity, Tunnel, shared_file};
use crate::support::{seconds, wait_for};

const HEAD: &str = "[interface]\nnetns = \"/run/netns/am\"";

/// Starts two tunnels, the first with its interface in namespace `am`.
fn pair(lab: &Lab) -> (Tunnel<'_>, Tunnel<'_>) {
    let identities = Identity::all(2, Family::V4, &[Family::V4]);
    let first = Tunnel::start(lab.machine(1), &identities[0], &shared_file(HEAD, &identities));
    let mut second = Tunnel::start(lab.machine(2), &identities[1], &shared_file("", &identities));
    second.wait_until_attached();
    (first, second)
}

fn add_namespace(machine: &Machine) {
    machine.ip("netns add am");
    machine.ip("link add out-am type veth peer name in-am netns am");
}

/// Pings machine2 from the namespace.
#[track_caller]
fn ping(machine: &Machine) {
    let other = overlay(2, Family::V4);
    machine.run("ip", &["netns", "exec", "am", "ping", "-c", "1", "-W", "5", &other]);
}

#[test]
fn interface_is_created_when_its_namespace_appears() {
    let lab = Lab::new(2);
    let machine = lab.machine(1);
    let identities = Identity::all(2, Family::V4, &[Family::V4]);
    let mut first = Tunnel::start(machine, &identities[0], &shared_file(HEAD, &identities));
    let mut second = Tunnel::start(lab.machine(2), &identities[1], &shared_file("", &identities));
    second.wait_until_attached();
    let waits_for = |fix: &str| {
        wait_for(fix, seconds(5), || {
            let detail = first.try_status()?.interface.detail;
            (detail.contains("/run/netns/am: ") && detail.contains(fix)).then_some(())
        });
    };
    waits_for("create it with `ip netns add`");
    // `ip netns add` creates an empty file first. It could also be a wrong path.
    machine.run("sh", &["-c", "mkdir -p /run/netns && touch /run/netns/am"]);
    waits_for("name the file of a network namespace");
    machine.run("rm", &["/run/netns/am"]);

    for _ in 0..2 {
        add_namespace(machine);
        first.wait_until_attached();
        ping(machine);
        assert!(!machine.has_interface("hush0"), "the interface is outside");
        // hushwire does not keep the namespace alive.
        machine.ip("netns del am");
        wait_for("the end of the namespace", seconds(5), || {
            (!machine.has_interface("out-am")).then_some(())
        });
        wait_for("hushwire to notice", seconds(5), || {
            first.try_status().filter(|status| !status.interface.attached)
        });
    }
}

#[test]
fn interface_in_another_namespace_is_corrected_there() {
    let lab = Lab::new(2);
    let machine = lab.machine(1);
    add_namespace(machine);
    let (mut first, _second) = pair(&lab);
    first.wait_until_attached();
    ping(machine);
    for accident in ["link del hush0", "link set hush0 down", "addr flush dev hush0"] {
        machine.ip(&format!("-n am {accident}"));
        wait_for(&format!("an answer after {accident}"), seconds(5), || {
            let ping = ["netns", "exec", "am", "ping", "-c", "1", "-W", "1", "10.99.0.2"];
            machine.attempt("ip", &ping).status.success().then_some(())
        });
    }
    // The firewall is also in that namespace.
    machine.ip("netns exec am nft flush ruleset");
    wait_for("the table after a flush", seconds(5), || {
        let tables = machine.ip("netns exec am nft list tables");
        tables.contains("inet hushwire_hush0").then_some(())
    });
}

/// Asserts that hushwire has ended with exit code 1 and one error.
#[track_caller]
fn assert_refused(output: &Output, expected: &str) {
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(1), "{text}");
    assert!(text.lines().last().is_some_and(|line| line.contains(expected)), "{text}");
}

#[test]
fn start_that_cannot_succeed_says_what_to_do() {
    let lab = Lab::new(1);
    let machine = lab.machine(1);
    add_namespace(machine);
    let identities = Identity::all(2, Family::V4, &[Family::V4]);
    let files = Tunnel::write_files(&identities[0], &shared_file(HEAD, &identities));
    let config = files.path().join("hushwire.toml").display().to_string();
    let up = [HUSHWIRE, "up", "--config", &config];
    for (capability, expected) in [
        ("net_admin", "without CAP_NET_ADMIN: give a container"),
        ("sys_admin", "another network namespace needs CAP_SYS_ADMIN"),
    ] {
        let without = format!("--bounding-set=-{capability}");
        let output = machine.attempt("setpriv", &[&[without.as_str()], &up[..]].concat());
        assert_refused(&output, expected);
    }

    machine.run("mount", &["-t", "tmpfs", "nothing", "/dev/net"]);
    std::fs::write(&config, shared_file("", &identities)).unwrap();
    assert_refused(&machine.attempt(HUSHWIRE, &up[1..]), "cannot open /dev/net/tun: ");
}

#[test]
fn removal_fails_if_the_table_stays_in_the_namespace() {
    let lab = Lab::new(2);
    let machine = lab.machine(1);
    add_namespace(machine);
    let (mut first, _second) = pair(&lab);
    first.wait_until_attached();
    first.terminate();

    let config = first.config_path().display().to_string();
    for (capabilities, is_removed) in [("-sys_admin", false), ("-chown", true)] {
        let limit = ["--inh-caps=-all", "--bounding-set", capabilities];
        let remove = [HUSHWIRE, "firewall", "--remove", "--config", &config];
        let output = machine.attempt("setpriv", &[&limit[..], &remove].concat());
        assert_eq!(machine.ip("netns exec am nft list tables").is_empty(), is_removed);
        assert_eq!(output.status.success(), is_removed, "{output:?}");
    }
}
