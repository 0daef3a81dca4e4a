//! `hushwire check --json`: what automation learns about a machine. scripts/ansible.sh tests it for
//! units and containers.

use std::process::Output;
use std::thread::{scope, sleep};

use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::rollout::old_cluster::{old_flags, tls_flag};
use crate::support::alertmanager::Alertmanager;
use crate::support::lab::{Family, Lab};
use crate::support::tunnel::{GOSSIP_ONLY, HUSHWIRE, Identity, Tunnel, shared_file};
use crate::support::{Scratch, seconds, wait_for};

#[test]
fn state_follows_a_member_from_its_first_start_to_the_overlay() {
    let lab = Lab::new(2);
    let state = || parse(&check_without_tunnel(&lab, &[]))["member"]["state"].clone();
    assert_eq!(state(), "none");
    let mut first = Alertmanager::start(lab.machine(1), &old_flags(1)[..1]);
    assert_eq!(state(), "alone");
    let mut second = Alertmanager::start(lab.machine(2), &old_flags(2));
    wait_for("a live cluster", seconds(60), || (state() == "outside").then_some(()));

    let tunnels = Tunnel::start_all(&lab, &identities());
    first.restart_through(&tunnels[0].launcher(&[]), &old_flags(1));
    let member = |index: usize| report(&tunnels[index])["member"].clone();
    assert_eq!(member(0)["state"], "overlay");
    assert_eq!(member(0)["launcher"], true);
    wait_for("the other member to be named", seconds(60), || {
        (member(0)["peers_outside"] == json!(["machine2"])).then_some(())
    });
    assert_eq!(member(1)["state"], "outside");
    assert_eq!(member(1)["exception"], Value::Null);

    // A member that stalls for longer than one request is still outside.
    second.process().signal(Signal::SIGSTOP);
    scope(|scope| {
        let check = scope.spawn(|| member(0));
        sleep(seconds(5));
        second.process().signal(Signal::SIGCONT);
        assert_eq!(check.join().expect("no panic")["peers_outside"], json!(["machine2"]));
    });
}

#[test]
fn member_that_cannot_roll_has_its_exception() {
    let scratch = Scratch::new("tls");
    for (kind, listen, port, tls) in [
        ("one_address", "192.0.2.1", 9094, None),
        ("other_port", "0.0.0.0", 6783, None),
        ("tls", "192.0.2.1", 9094, Some(tls_flag(&scratch))),
    ] {
        let lab = Lab::new(2);
        let _members = [(1, listen), (2, "192.0.2.2")].map(|(number, listen)| {
            let mut flags = vec![
                format!("--cluster.listen-address={listen}:{port}"),
                format!("--cluster.advertise-address=192.0.2.{number}:{port}"),
                format!("--cluster.peer=192.0.2.{}:{port}", 3 - number),
            ];
            flags.extend(tls.clone());
            Alertmanager::start(lab.machine(number), &flags)
        });

        let member = &parse(&check_without_tunnel(&lab, &[]))["member"];
        assert_eq!(member["state"], "outside", "{kind}");
        assert_eq!(member["exception"]["kind"], kind);
    }
}

#[test]
fn member_that_stalls_or_has_lost_its_peer_for_a_moment_is_not_alone() {
    let lab = Lab::new(2);
    let mut first = Alertmanager::start(lab.machine(1), &old_flags(1));
    let member = || parse(&check_without_tunnel(&lab, &[]))["member"].clone();
    assert_eq!(member()["awaits_peers"], true);

    first.process().signal(Signal::SIGSTOP);
    scope(|scope| {
        let check = scope.spawn(member);
        sleep(seconds(3));
        first.process().signal(Signal::SIGCONT);
        sleep(seconds(2));
        let _second = Alertmanager::start(lab.machine(2), &old_flags(2));
        assert_eq!(check.join().expect("no panic")["state"], "outside");
    });
}

#[test]
fn misspelled_name_beside_a_running_alertmanager_is_an_error() {
    let lab = Lab::new(1);
    let _member = Alertmanager::start(lab.machine(1), &old_flags(1)[..1]);
    let output = check_without_tunnel(&lab, &["--member", "misspelled"]);
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(said.contains("unclear: misspelled does not run, but the Alertmanager"), "{said}");
    assert_eq!((output.status.code(), output.stdout.len()), (Some(1), 0));
}

#[test]
fn strict_is_in_force_from_the_reload_on_and_stays_after_a_stop() {
    let (lab, identities) = (Lab::new(2), identities());
    let mut tunnel = Tunnel::start_all(&lab, &identities).remove(0);
    let _member = Alertmanager::start(lab.machine(1), &tunnel.alertmanager_flags()[..1]);
    let summary = |tunnel: &Tunnel<'_>| {
        let report = report(tunnel);
        let strict = &report["strict"];
        json!([report["daemon"], strict["configured"], strict["in_force"], strict["misses_member"]])
    };
    let file = |uid| shared_file(&format!("{GOSSIP_ONLY}\nstrict = {uid}\n"), &identities);
    assert_eq!(summary(&tunnel), json!(["current", false, false, false]));

    tunnel.write_config(&file(4711));
    assert_eq!(summary(&tunnel), json!(["outdated", true, false, true]));
    tunnel.write_config(&file(0));
    assert!(tunnel.hushwire("reload", &[]).status.success());
    assert_eq!(summary(&tunnel), json!(["current", true, true, false]));
    tunnel.terminate();
    assert_eq!(summary(&tunnel), json!(["stopped", true, true, false]));
}

#[test]
fn silent_hushwire_is_never_taken_for_a_stopped_one() {
    let lab = Lab::new(2);
    let tunnel = Tunnel::start_all(&lab, &identities()).remove(0);
    let outcome = |command, arguments: &[&str]| {
        let output = tunnel.hushwire(command, arguments);
        (
            output.status.code(),
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned(),
        )
    };

    tunnel.signal_both(Signal::SIGSTOP);
    let (code, said) = outcome("check", &["--json"]);
    assert!(
        code == Some(1) && said.starts_with("hushwire: the state of hushwire is unclear"),
        "{said}"
    );
    let (code, said) = outcome("firewall", &["--remove"]);
    assert!(code == Some(1) && said.contains("belongs to a running hushwire"), "{said}");

    scope(|scope| {
        let patient = scope.spawn(|| report(&tunnel));
        // This one gives up first, and must not keep a script from restarting hushwire.
        let (code, said) = outcome("check", &[]);
        tunnel.signal_both(Signal::SIGCONT);
        assert!(
            code == Some(0) && said.contains("not checked") && !said.contains("in use"),
            "{said}"
        );
        assert_eq!(patient.join().expect("no panic")["daemon"], "current");
    });
}

#[test]
fn silence_of_another_wireguard_is_no_error() {
    let lab = Lab::new(1);
    let machine = lab.machine(1);
    let other = machine.start("wireguard-go", &["--foreground", "wg0"]);
    wait_for("its socket", seconds(30), || {
        machine.attempt("wg", &["show", "wg0"]).status.success().then_some(())
    });
    other.signal(Signal::SIGSTOP);
    assert_eq!(parse(&check_without_tunnel(&lab, &[]))["daemon"], "stopped");
}

fn identities() -> Vec<Identity> {
    Identity::all(2, Family::V4, &[Family::V4])
}

/// Checks a file on machine1, with which hushwire has never run.
fn check_without_tunnel(lab: &Lab, arguments: &[&str]) -> Output {
    let identities = identities();
    let files = Tunnel::write_files(&identities[0], &shared_file(GOSSIP_ONLY, &identities));
    let config = format!("--config={}/hushwire.toml", files.path().display());
    lab.machine(1).attempt(HUSHWIRE, &[&["check", "--json", &config], arguments].concat())
}

#[track_caller]
fn report(tunnel: &Tunnel<'_>) -> Value {
    parse(&tunnel.hushwire("check", &["--json"]))
}

#[track_caller]
fn parse(output: &Output) -> Value {
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).expect("it prints JSON")
}
