//! The summary of `hushwire doctor` agrees with a packet capture, and with what Alertmanager lists.

use std::fs;
use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt;

use nix::sys::signal::Signal;

use crate::rollout::old_cluster::{
    behind_forwarders, forwarders, plaintext, tls_flag, wait_until_ready,
};
use crate::support::alertmanager::{Alertmanager, CONFIGURATION, NEXT_STATE_EXCHANGE, SIGNATURE};
use crate::support::capture::Capture;
use crate::support::doctor::{answer, assert_says, healthy, summarized};
use crate::support::lab::{Family, Lab};
use crate::support::tunnel::{GOSSIP_ONLY, HUSHWIRE, Identity, Tunnel, shared_file};
use crate::support::{Scratch, random_text, seconds, wait_for};

const ENCRYPTED: &str = "encrypted:";
const MEMBERS: &str = "members:";
const NEXT_START: &str = "next start:";

fn identities(count: usize) -> Vec<Identity> {
    Identity::all(count, Family::V4, &[Family::V4])
}

/// Returns true if gossip crosses the underlay in plaintext while each member creates a silence.
fn has_plaintext(tunnels: &[Tunnel<'_>], members: &[Alertmanager<'_>]) -> bool {
    let captures: Vec<_> =
        tunnels.iter().map(|tunnel| Capture::start(tunnel.machine(), "eth0")).collect();
    for member in members {
        // A large silence goes to every member at once, over TCP.
        let silence = member.silence(&random_text(2000));
        for other in members {
            other.wait_for_silence(&silence, NEXT_STATE_EXCHANGE);
        }
    }
    captures.into_iter().map(Capture::stop).any(|captured| {
        assert!(!captured.packets.is_empty(), "the capture sees nothing");
        captured.count(SIGNATURE) > 0
            || captured.datagrams.iter().any(|datagram| datagram.destination_port == 9094)
    })
}

/// Checks that the wire has plaintext or not, and that each machine's summary says so.
#[track_caller]
fn assert_encrypted(tunnels: &[Tunnel<'_>], members: &[Alertmanager<'_>], expected: bool) {
    let all = format!("{0} of {0}", members.len());
    for tunnel in tunnels {
        summarized(tunnel, MEMBERS, &all);
    }
    if expected {
        tunnels.iter().for_each(|tunnel| _ = summarized(tunnel, ENCRYPTED, "yes, "));
    }
    assert_eq!(has_plaintext(tunnels, members), !expected);

    for tunnel in tunnels.iter().filter(|_| !expected) {
        wait_for("the answer no", seconds(60), || {
            let said = String::from_utf8(tunnel.hushwire("doctor", &[]).stdout).expect("text");
            assert!(!answer(&said, ENCRYPTED).starts_with("yes"), "{said}");
            answer(&said, ENCRYPTED).starts_with("no; ").then_some(())
        });
    }
}

#[test]
fn encrypted_agrees_with_a_capture_through_a_rolling_restart_and_its_rollback() {
    let lab = Lab::new(2);
    let old = plaintext("advertise");
    let mut members = [0, 1].map(|index| Alertmanager::start(lab.machine(index + 1), &old[index]));
    let identities = identities(2);
    let mut tunnels = Tunnel::start_all_with(&lab, GOSSIP_ONLY, &identities);
    assert_encrypted(&tunnels, &members, false);

    for index in [1, 0] {
        members[index].restart_through(&tunnels[index].launcher(&[]), &old[index]);
        assert_encrypted(&tunnels, &members, index == 0);
    }
    for (line, words) in [
        ("strict = \"root\"", "yes, and `strict` blocks plaintext"),
        ("strict = 54321", "yes, but `strict` does not cover"),
        ("strict = false", "yes, but `strict` is off"),
    ] {
        tunnels[0].write_config(&shared_file(&format!("{GOSSIP_ONLY}{line}"), &identities));
        tunnels[0].reload();
        summarized(&tunnels[0], ENCRYPTED, words);
    }

    for index in [0, 1] {
        members[index].restart(&old[index]);
        assert_encrypted(&tunnels, &members, false);
    }
    tunnels.iter_mut().for_each(|tunnel| _ = tunnel.terminate());
    assert_encrypted(&tunnels, &members, false);
}

/// Members in step 2 advertise their overlay addresses, and still redial each other's old ones.
#[test]
fn migrated_member_does_not_say_yes_before_the_others_have_finished() {
    let lab = Lab::new(2);
    let old = plaintext("advertise");
    let tunnels = Tunnel::start_all(&lab, &identities(2));
    let start = |index: usize, step| {
        Alertmanager::start_through(
            lab.machine(index + 1),
            &tunnels[index].launcher(step),
            CONFIGURATION,
            &old[index],
        )
    };
    let mut members = [start(0, &[]), start(1, &["--migrate", "advertise"])];
    summarized(&tunnels[0], ENCRYPTED, "no; machine2 has a gossip port open outside the overlay");

    members[1].restart_through(&tunnels[1].launcher(&[]), &old[1]);
    assert_encrypted(&tunnels, &members, true);
}

#[test]
fn member_that_the_file_lacks_is_not_encrypted() {
    let lab = Lab::new(3);
    let identities = identities(3);
    let mut tunnels = Tunnel::start_all(&lab, &identities[..2]);
    lab.machine(1).ip("route add default via 192.0.2.254");
    let all = shared_file("", &identities);
    tunnels[1].write_config(&all);
    tunnels[1].reload();
    tunnels.push(Tunnel::start(lab.machine(3), &identities[2], &all));
    tunnels[2].wait_until_attached();

    let capture = Capture::start(lab.machine(1), "eth0");
    let _members = Alertmanager::start_all(&lab, &tunnels);
    let said = summarized(&tunnels[0], MEMBERS, "3 of 2");
    assert_says(&answer(&said, ENCRYPTED), "unknown; 10.99.0.3:9094 is listed outside the overlay");
    summarized(&tunnels[1], ENCRYPTED, "unknown; the file on machine1 lacks machine3");
    let third = IpAddr::from([10, 99, 0, 3]);
    assert!(capture.stop().packets.iter().any(|(_, to, _)| *to == third), "nothing has leaked");
}

#[test]
fn tls_and_proxies_outside_the_overlay_are_unknown() {
    let scratch = Scratch::new("tls");
    let tls = tls_flag(&scratch);
    let with_tls = plaintext("listen").map(|flags| [flags, vec![tls.clone()]].concat());

    for (old, reason) in [(with_tls, "over TLS"), (behind_forwarders(), "through a proxy")] {
        let lab = Lab::new(2);
        let _forwarders = [(1, 2), (2, 1)].map(|(own, peer)| forwarders(lab.machine(own), peer));
        let members = [0, 1].map(|index| Alertmanager::start(lab.machine(index + 1), &old[index]));
        wait_until_ready(&members);

        let tunnels = Tunnel::start_all(&lab, &identities(2));
        let said = summarized(&tunnels[0], MEMBERS, "2 of 2");
        assert_says(&answer(&said, ENCRYPTED), &format!("unknown; Alertmanager gossips {reason}"));
    }
}

#[test]
fn members_are_counted_after_a_cut_and_while_hushwire_is_stopped() {
    let lab = Lab::new(2);
    let (mut tunnels, _members) = healthy(&lab, &identities(2));
    assert_eq!(answer(&summarized(&tunnels[0], MEMBERS, "2 of 2"), MEMBERS), "2 of 2");

    tunnels[1].terminate();
    let said =
        summarized(&tunnels[0], MEMBERS, "1 of 2; machine2 is missing, so alerts can page twice");
    assert_says(&answer(&said, ENCRYPTED), "yes for the listed members; the missing ones");
    let said = summarized(&tunnels[1], MEMBERS, "so alerts can page twice");
    assert_eq!(answer(&said, ENCRYPTED), "unknown; hushwire is not running");

    lab.machine(2).run("nft", &["flush ruleset"]);
    summarized(&tunnels[1], ENCRYPTED, "no; ");
    for arguments in [&["--json"][..], &["--at", "now"]] {
        let said =
            String::from_utf8(tunnels[0].hushwire("doctor", arguments).stdout).expect("text");
        assert!(!said.is_empty() && !said.contains(ENCRYPTED), "{said}");
    }
}

#[test]
fn refused_reload_is_a_risk_until_the_file_is_corrected() {
    let lab = Lab::new(2);
    let (tunnels, mut members) = healthy(&lab, &identities(2));
    let mut reload = |text: &str| {
        fs::write(members[0].config_path(), text).expect("cannot write a file");
        members[0].process().signal(Signal::SIGHUP);
    };

    reload("route: {receiver: mistyped}");
    let said = summarized(
        &tunnels[0],
        NEXT_START,
        "will not start with the configuration that it refused",
    );
    assert_says(&said, "! it refused its configuration at the last reload");
    reload(CONFIGURATION);
    summarized(&tunnels[0], NEXT_START, "unknown: its restart policy");
}

#[test]
fn changed_file_makes_the_next_start_unknown_until_a_reload() {
    let lab = Lab::new(2);
    let (tunnels, mut members) = healthy(&lab, &identities(2));
    let path = members[0].config_path();
    let is_unchanged = || {
        let said = String::from_utf8(tunnels[0].hushwire("doctor", &[]).stdout).expect("text");
        (answer(&said, NEXT_START) == "unknown: its restart policy").then_some(())
    };
    wait_for("an unchanged file", seconds(60), is_unchanged);

    let edit = || fs::write(&path, format!("{CONFIGURATION}\n# An edit.\n"));
    let chmod = || fs::set_permissions(&path, fs::Permissions::from_mode(0o600));
    for change in [&edit as &dyn Fn() -> _, &chmod] {
        change().expect("cannot change the file");
        let said = summarized(&tunnels[0], NEXT_START, "the file has changed since its last load");
        assert!(!said.contains("Next start"), "{said}");
        members[0].process().signal(Signal::SIGHUP);
        wait_for("the reload", seconds(60), is_unchanged);
    }
}

#[test]
fn missing_key_is_a_risk_for_the_next_start() {
    let lab = Lab::new(2);
    let tunnels = Tunnel::start_all(&lab, &identities(2));
    fs::remove_file(tunnels[0].config_path().with_file_name("private.key")).expect("a key");
    summarized(&tunnels[0], NEXT_START, "a restarted member runs alone");
}

#[test]
fn marks_are_coloured_only_on_a_terminal_without_no_color() {
    let lab = Lab::new(1);
    let doctor = format!("{HUSHWIRE} doctor");
    let is_coloured = |variable, command: &[&str]| {
        let output = lab.machine(1).attempt("env", &[&["TERM=xterm", variable], command].concat());
        let said = String::from_utf8(output.stdout).expect("text");
        assert!(said.contains('✗'), "{said}");
        said.contains("\x1b[31m✗\x1b[0m")
    };
    let on_terminal = ["script", "--quiet", "--command", &doctor, "/dev/null"];
    assert!(is_coloured("NO_COLOR=", &on_terminal));
    assert!(!is_coloured("NO_COLOR=1", &on_terminal));
    assert!(!is_coloured("NO_COLOR=", &[HUSHWIRE, "doctor"]));
}
