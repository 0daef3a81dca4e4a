//! `wait --tunnels` gives one verdict on the tunnels and the firewalls, before any member moves.

use std::thread;

use crate::rollout::old_cluster::tls_flag;
use crate::support::Scratch;
use crate::support::alertmanager::Alertmanager;
use crate::support::lab::{Family, Lab};
use crate::support::machine::filter;
use crate::support::tunnel::{GOSSIP_ONLY, Identity, Tunnel, shared_file};

const PASSED: &str = "hush0 is up; 1 of 1 peers are up; no firewall blocks the gossip port\n";

/// What listens on the gossip port of both machines.
#[derive(Clone, Copy, Debug)]
enum Members {
    None,
    Plaintext,
    Tls,
}

#[test]
fn open_tunnels_pass_whatever_listens() {
    let cases = [
        (Members::None, Family::V4),
        (Members::None, Family::V6),
        (Members::Plaintext, Family::V4),
        (Members::Tls, Family::V4),
    ];
    at_once(cases, |(members, family)| {
        with_pair(members, family, |tunnels| {
            at_once(tunnels, |tunnel| assert_eq!(passes(tunnel), PASSED, "{members:?}"));
        });
    });
}

/// The rule is newer than the last probe of the running hushwire.
#[test]
fn inbound_firewall_fails_the_check_on_both_machines_until_it_is_opened() {
    let cases = [
        (Members::None, "ct state new drop"),
        (Members::None, "ct state new reject"),
        (Members::Tls, "ct state new drop"),
        (Members::Tls, "tcp dport 9094 reject with tcp reset"),
        (Members::Plaintext, "ct state new reject with icmpx admin-prohibited"),
    ];
    at_once(cases, |(members, rule)| {
        fails_until_opened(members, "input", &format!("iifname hush0 {rule}"));
    });
}

/// A cluster with TLS has needed only TCP, and a reset looks like that of a closed port.
#[test]
fn rule_for_one_protocol_fails_the_check_on_the_peer() {
    let cases = [
        (Members::None, "tcp dport 9094 reject with tcp reset", "TCP", "is rejected"),
        (Members::None, "udp dport 9094 reject with icmpx admin-prohibited", "UDP", "is rejected"),
        (Members::None, "udp dport 9094 drop", "UDP", "gets no response"),
        (Members::Tls, "udp dport 9094 drop", "UDP", "gets no response"),
        (Members::Plaintext, "udp dport 9094 reject", "UDP", "is rejected"),
    ];
    at_once(cases, |(members, rule, protocol, observed)| {
        with_pair(members, Family::V4, |tunnels| {
            filter(tunnels[1].machine(), "input", &format!("iifname hush0 {rule}"));
            fails(&tunnels[0], rule, &[&format!("{protocol} to 10.99.0.2:9094 {observed}")]);
        });
    });
}

#[test]
fn every_peer_of_the_file_must_be_up_and_allowed_to_gossip() {
    let (lab, identities) = (Lab::new(2), Identity::all(3, Family::V4, &[Family::V4]));
    let tunnels = Tunnel::start_all(&lab, &identities[..2]);
    for (head, count, reloads, expected) in [
        (GOSSIP_ONLY, 3, false, "does not know machine3"),
        (GOSSIP_ONLY, 3, true, "machine3 is "),
        ("[filter]\nallow = [\"tcp/9094\"]\n", 2, true, "[filter] does not allow all gossip"),
        (GOSSIP_ONLY, 1, true, "has no other machine"),
    ] {
        tunnels[0].write_config(&shared_file(head, &identities[..count]));
        assert!(!reloads || tunnels[0].hushwire("reload", &[]).status.success());
        fails(&tunnels[0], expected, &[expected]);
    }
}

#[test]
fn only_a_container_accepts_a_peer_that_has_no_interface_yet() {
    let (lab, identities) = (Lab::new(2), Identity::all(2, Family::V4, &[Family::V4]));
    let on_host = shared_file(GOSSIP_ONLY, &identities);
    let in_container = format!("[interface]\nnetns = \"/run/netns/am\"\n{on_host}");
    let mut first = Tunnel::start(lab.machine(1), &identities[0], &on_host);
    let _second = Tunnel::start(lab.machine(2), &identities[1], &in_container);
    wait_for_peer(&first);
    fails(&first, "no interface", &["the overlay interface is not up on machine2"]);

    lab.machine(1).ip("netns add am");
    lab.machine(1).ip("-n am link set lo up");
    first.write_config(&in_container);
    first.terminate();
    first.restart();
    let said = passes(&first);
    assert!(said.contains("are up\nnot checked: the firewall of machine2"), "{said}");

    lab.machine(2).ip("netns add am");
    assert_eq!(passes(&first), PASSED);
}

/// machine1 depends on machine2's periodic probes here, and waits only a fixed time for them.
mod timed {
    use super::*;

    #[test]
    fn outbound_firewall_fails_the_check_on_both_machines_until_it_is_opened() {
        at_once(["drop", "reject"], |verdict| {
            let rule = format!("oifname hush0 ct state new {verdict}");
            fails_until_opened(Members::None, "output", &rule);
        });
    }
}

/// Asserts that a firewall rule on machine2 fails the check on both machines, until it is deleted.
fn fails_until_opened(members: Members, hook: &str, rule: &str) {
    with_pair(members, Family::V4, |tunnels| {
        filter(tunnels[1].machine(), hook, rule);
        at_once(tunnels, |tunnel| {
            fails(tunnel, rule, &["a firewall on machine2", "allow hush0", "get no response"]);
        });

        tunnels[1].machine().run("nft", &["delete table inet host"]);
        assert_eq!(passes(&tunnels[0]), PASSED, "{rule}");
    });
}

/// Runs a test with two connected machines, whose members have not moved to the overlay.
fn with_pair(members: Members, family: Family, test: impl FnOnce(&[Tunnel<'_>])) {
    let (lab, scratch) = (Lab::new(2), Scratch::new("tls"));
    let tunnels = Tunnel::start_all(&lab, &Identity::all(2, Family::V4, &[family]));
    let flags = match members {
        Members::None => None,
        Members::Plaintext => Some(vec![]),
        Members::Tls => Some(vec![tls_flag(&scratch)]),
    };
    let _members = [1, 2].map(|number| {
        let mut flags = flags.clone()?;
        flags.push(format!("--cluster.advertise-address=192.0.2.{number}:9094"));
        Some(Alertmanager::start(lab.machine(number), &flags))
    });
    tunnels.iter().for_each(wait_for_peer);
    test(&tunnels);
}

fn wait_for_peer(tunnel: &Tunnel<'_>) {
    assert!(tunnel.hushwire("wait", &["--peers", "1", "--timeout", "60"]).status.success());
}

/// Returns all that a successful check prints.
#[track_caller]
fn passes(tunnel: &Tunnel<'_>) -> String {
    let output = tunnel.hushwire("wait", &["--tunnels", "--timeout", "60"]);
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

/// Asserts that the check fails, with one of the expected texts.
#[track_caller]
fn fails(tunnel: &Tunnel<'_>, case: &str, expected: &[&str]) {
    let output = tunnel.hushwire("wait", &["--tunnels", "--timeout", "5"]);
    assert_eq!(output.status.code(), Some(1), "{case}: {output:?}");
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(expected.iter().any(|text| said.contains(text)), "{case}: {said}");
}

/// Runs the cases concurrently, because each of them mostly waits.
fn at_once<T: Send>(cases: impl IntoIterator<Item = T>, test: impl Fn(T) + Sync) {
    thread::scope(|scope| {
        for case in cases {
            scope.spawn(|| test(case));
        }
    });
}
