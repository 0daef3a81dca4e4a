//! An Alertmanager rejoins the cluster with its underlay address: every machine names it, and
//! `strict` stops the leak.

use std::io::{ErrorKind, Read, Write};

use crate::rollout::old_cluster::tls_flag;
use crate::support::alertmanager::{Alertmanager, SIGNATURE, members};
use crate::support::capture::Capture;
use crate::support::doctor::assert_says;
use crate::support::lab::{Family, Lab};
use crate::support::tunnel::{GOSSIP_ONLY, Identity, Tunnel, shared_file};
use crate::support::{Scratch, http, random_text, seconds, wait_for};

/// Restarts the second of two members without its flags. Returns true if it gets plaintext.
fn leaks(strict: &str) -> bool {
    let is_off = strict.ends_with("false");
    let lab = Lab::new(3);
    let mut identities = Identity::all(3, Family::V4, &[Family::V4]);
    identities[2].extra = "alertmanager = false".into();
    let head = format!("{GOSSIP_ONLY}{strict}\n[metrics]\nlisten = \":9586\"\n");
    let tunnels = Tunnel::start_all_with(&lab, &head, &identities);
    let [first, mut second] = [0, 1].map(|index: usize| {
        let flags =
            [tunnels[index].alertmanager_flags(), vec!["--cluster.reconnect-interval=1s".into()]];
        Alertmanager::start(tunnels[index].machine(), &flags.concat())
    });
    first.wait_for_members(&members(2, Family::V4), seconds(20));
    let metric = |number: usize, series: &str| {
        let server = ([127, 0, 0, 1], 9586).into();
        let (_, text) = http::request(lab.machine(number), server, "GET", "/metrics", "").ok()?;
        text.lines().find_map(|line| line.strip_prefix(series)?.trim().parse::<u64>().ok())
    };
    let strays = || metric(1, "hushwire_dropped_packets_total{reason=\"member_outside_overlay\"}");
    assert_eq!(strays(), Some(0));
    let healthy = crate::support::doctor::diagnosed(&tunnels[0], "healthy", &[]);
    assert_eq!(healthy.contains("strict is off"), is_off, "{healthy}");

    let capture = Capture::start(lab.machine(2), "eth0");
    second.restart(&["--cluster.advertise-address=192.0.2.2:9094".into()]);
    wait_for("the metric to rise", seconds(30), || strays().filter(|count| *count > 0));
    wait_for("the gauge to name only the second machine", seconds(30), || {
        let gauges = [1, 2, 3].map(|number| metric(number, "hushwire_member_outside_overlay"));
        (gauges == [Some(0), Some(1), Some(0)]).then_some(())
    });
    first.silence(&random_text(2000));
    for tunnel in &tunnels {
        let (said, _) = wait_for("doctor to name the member", seconds(30), || {
            Some(tunnel.said("doctor"))
                .filter(|said| said.to_lowercase().contains("member 192.0.2.2:9094"))
        });
        println!("{said}");
        assert_eq!(said.contains("in plaintext"), is_off, "{said}");
    }
    wait_for("a warning in the status", seconds(20), || {
        tunnels[0].said("status").contains("gossiped to a member outside").then_some(())
    });
    let waited = tunnels[0].hushwire("wait", &["--cluster", "--timeout", "3"]);
    assert_eq!(waited.status.code(), Some(1));
    let captured = capture.stop();
    captured.count(SIGNATURE) > 0 || captured.datagrams.iter().any(|it| it.destination_port == 9094)
}

#[test]
fn stray_member_is_named_on_every_machine() {
    assert!(leaks("strict = false"), "the test cannot see plaintext");
}

#[test]
fn stray_member_gets_no_plaintext_with_strict() {
    assert!(!leaks("strict = \"root\""));
}

#[test]
fn live_member_with_tls_is_not_taken_for_gone() {
    let (lab, scratch) = (Lab::new(2), Scratch::new("tls"));
    let tunnels = Tunnel::start_all(&lab, &Identity::all(2, Family::V4, &[Family::V4]));
    let tls = tls_flag(&scratch);
    let addresses = ["192.0.2.1:9094", "192.0.2.2:9094"].map(String::from);
    let [first, _second] = [0, 1].map(|index: usize| {
        let listen = format!("--cluster.listen-address={}", addresses[index]);
        let peer = format!("--cluster.peer={}", addresses[1 - index]);
        Alertmanager::start(lab.machine(index + 1), &[listen, peer, tls.clone()])
    });
    first.wait_for_members(&addresses, seconds(30));

    let said = tunnels[0].said("doctor");
    assert_says(&said, "still outside the overlay: machine1 and machine2");
    assert!(!said.contains("no longer answers"), "{said}");
}

#[test]
fn strict_spares_other_users_loopback_and_other_overlays() {
    let lab = Lab::new(2);
    let machine = lab.machine(1);
    let identities = Identity::all(2, Family::V4, &[Family::V4]);
    let mut tunnels = Tunnel::start_all(&lab, &identities);
    let mut others = Identity::all(2, Family::V4, &[Family::V6]);
    for (number, identity) in (1..).zip(&mut others) {
        identity.endpoint = Some(format!("192.0.2.{number}:51821"));
    }
    let _others = Tunnel::start_all_with(&lab, "[interface]\nname = \"hush1\"", &others);
    let listeners = [lab.machine(2).listen("[::]:9094"), machine.listen("127.0.0.1:9094")];
    let listeners = listeners.map(|listener| listener.expect("a free port"));
    // Returns the start of a gossip stream as the listener receives it, or the error of the sender.
    let connect = |address: &str| {
        let listener = &listeners[usize::from(address == "127.0.0.1")];
        let address = format!("{address}:9094").parse().expect("an address");
        let mut client = machine.connect(address, seconds(30)).expect("a SYN is no gossip");
        client.write_all(b"\x09\x82\xa4Algo").expect("the kernel buffers it");
        let (mut server, _) = listener.accept().expect("it has connected");
        server.set_nonblocking(true).expect("an option of sockets");
        let outcome = || match client.take_error().expect("an option of sockets") {
            Some(error) => Some(Err(error.kind())),
            None => server.read(&mut [0]).ok().map(|_| Ok(())),
        };
        wait_for("the stream or a reset", seconds(30), outcome).0
    };
    let refused = Err(ErrorKind::ConnectionReset);
    for (value, expected, warning) in [
        ("true", refused, ""),
        ("54321", Ok(()), ""),
        ("\"no-such-user\"", Ok(()), "strict has no effect"),
        ("false", Ok(()), ""),
        ("[\"no-such-user\", \"root\"]", refused, ""),
    ] {
        tunnels[0]
            .write_config(&shared_file(&format!("{GOSSIP_ONLY}strict = {value}"), &identities));
        assert!(tunnels[0].hushwire("reload", &[]).status.success());
        for address in ["192.0.2.2", "[2001:db8::2]"] {
            assert_eq!(connect(address), expected, "{value}: {address}");
        }
        for address in ["10.99.0.2", "[fd99::2]", "127.0.0.1"] {
            assert_eq!(connect(address), Ok(()), "{value}: {address}");
        }
        let said = String::from_utf8(tunnels[0].hushwire("check", &[]).stderr).expect("text");
        let said = said.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(said.contains(warning) && said.is_empty() == warning.is_empty(), "{value}: {said}");
    }

    // The rule is in a saved rule set, and in the table that is installed at boot from the last
    // good file.
    tunnels[0].terminate();
    machine.run("sh", &["-ec", "nft list table inet hushwire_hush0 >/run/saved; nft delete table inet hushwire_hush0; nft -f /run/saved"]);
    assert_eq!((connect("192.0.2.2"), connect("[fd99::2]")), (refused, Ok(())));
    machine.run("nft", &["delete table inet hushwire_hush0"]);
    tunnels[0].write_config("broken");
    assert!(tunnels[0].hushwire("firewall", &[]).status.success());
    assert_eq!(connect("192.0.2.2"), refused);
}
