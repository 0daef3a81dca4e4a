//! `hushwire wait --cluster`: a script restarts one Alertmanager after the other.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{scope, sleep};
use std::time::Instant;

use nix::sys::signal::Signal;

use crate::rollout::alerts::{Alerts, CONFIGURATION, EndOnDrop};
use crate::rollout::old_cluster::tls_flag;
use crate::support::alertmanager::{Alertmanager, members};
use crate::support::lab::{Family, Lab};
use crate::support::tunnel::{
    GOSSIP_ONLY, HUSHWIRE, Identity, Tunnel, shared_file, wait_for_cluster,
};
use crate::support::{Scratch, http, millis, seconds, wait_for};

/// Three Alertmanagers without a disk of their own, as in containers, restart one after the other.
/// All the time, each that answers has the silence, and each alert is notified once.
#[test]
fn each_alert_is_notified_once_in_a_rolling_restart_and_no_silence_is_lost() {
    let lab = Lab::new(3);
    let tunnels = Tunnel::start_all(&lab, &Identity::all(3, Family::V4, &[Family::V4]));
    let start = |number: usize| {
        let flags = tunnels[number - 1].alertmanager_flags();
        Alertmanager::start_with(lab.machine(number), CONFIGURATION, &flags)
    };
    Alerts::watch(&lab, 3, |alerts| {
        let mut all: Vec<_> = (1..=3).map(|number| Some(start(number))).collect();
        for alertmanager in all.iter().flatten() {
            alertmanager.wait_until_ready(&members(3, Family::V4));
        }
        let silence = all[0].as_ref().map(|first| first.silence("a rolling restart"));
        let silence = silence.expect("it runs");
        alerts.fire();
        let ended = AtomicBool::new(false);
        scope(|scope| {
            let _end = EndOnDrop(&ended);
            scope.spawn(|| {
                while !ended.load(Ordering::Relaxed) {
                    assert_has_silence(&lab, &silence);
                }
            });
            for number in 1..=3 {
                alerts.wait_for_notifications();
                all[number - 1] = None;
                all[number - 1] = Some(start(number));
                wait_for_cluster(&tunnels[number - 1]);
                let status = all[number - 1].as_ref().map(|it| it.cluster().0);
                assert_eq!(status.as_deref(), Some("ready"), "machine{number}");
            }
            alerts.assert_notified_once();
        });
    });
}

/// Asks all Alertmanagers. One that restarts does not answer.
fn assert_has_silence(lab: &Lab, silence: &str) {
    for number in 1..=3 {
        let web = SocketAddr::from(([127, 0, 0, 1], 9093));
        let answer = http::request(lab.machine(number), web, "GET", "/api/v2/silences", "");
        let is_missing = |(code, body): (u16, String)| code == 200 && !body.contains(silence);
        assert!(!answer.is_ok_and(is_missing), "machine{number} lacks the silence");
        sleep(millis(10));
    }
}

/// Waits until `wait --cluster` fails for exactly this reason.
#[track_caller]
fn wait_for_refusal(tunnel: &Tunnel<'_>, reason: &str) {
    let expected = format!("hushwire: hush0 is not ready after 1 s: {reason}\n");
    wait_for(&expected, seconds(60), || {
        let output = tunnel.hushwire("wait", &["--cluster", "--timeout", "1"]);
        let text = String::from_utf8_lossy(&output.stderr).into_owned();
        println!("{text}");
        (text == expected && output.status.code() == Some(1)).then_some(())
    });
}

#[test]
fn wait_names_what_the_cluster_lacks() {
    let lab = Lab::new(3);
    let tunnels = Tunnel::start_all(&lab, &Identity::all(3, Family::V4, &[Family::V4]));
    let wait_for_text = |expected| wait_for_refusal(&tunnels[0], expected);
    let flags: Vec<_> = tunnels.iter().map(Tunnel::alertmanager_flags).collect();
    // Without the third one among their peers, which they would look for.
    let one = Alertmanager::start(lab.machine(1), &flags[0][..2]);
    let two = Alertmanager::start(lab.machine(2), &flags[1][..2]);
    let expected = "machine3: nothing listens on 10.99.0.3:9094";
    wait_for_text(expected);

    // With the address to listen on alone, it is a cluster by itself.
    let mut three = Alertmanager::start(lab.machine(3), &flags[2][..1]);
    three.silence("first");
    three.silence("second");
    wait_for_text(
        "\
machine1's Alertmanager does not list machine3; machine1 lacks 2 silences that machine3 has; \
machine2's Alertmanager does not list machine3; machine2 lacks 2 silences that machine3 has; \
machine3's Alertmanager does not list machine1 and machine2",
    );

    three.restart(&flags[2]);
    wait_for_cluster(&tunnels[0]);
    assert_eq!((one.silences().len(), two.silences().len()), (2, 2));
    one.assert_calm();
}

/// machine1 relays the probes, so all three stay in every member list.
#[test]
fn wait_refuses_while_two_other_members_cannot_reach_each_other() {
    let lab = Lab::new(3);
    let tunnels = Tunnel::start_all(&lab, &Identity::all(3, Family::V4, &[Family::V4]));
    let _all = Alertmanager::start_all(&lab, &tunnels);
    wait_for_cluster(&tunnels[0]);
    for (machine, other) in [(2, 3), (3, 2)] {
        let rule = format!("ip saddr 192.0.2.{other} drop;");
        let table = format!(
            "table inet cut {{ chain in {{ type filter hook input priority 0; {rule} }}; }}"
        );
        lab.machine(machine).run("nft", &[&table]);
    }
    wait_for_refusal(&tunnels[0], "the tunnel between machine2 and machine3 is down");
    for machine in [2, 3] {
        lab.machine(machine).run("nft", &["delete table inet cut"]);
    }
    wait_for_cluster(&tunnels[0]);
}

/// Members that listen on all addresses are in a migration, which `strict` ends.
#[test]
fn member_outside_the_overlay_is_accepted_only_during_a_migration() {
    let lab = Lab::new(1);
    let identities = Identity::all(1, Family::V4, &[Family::V4]);
    let tunnels = Tunnel::start_all(&lab, &identities);
    let flags =
        ["listen-address=0.0.0.0:9094", "advertise-address=192.0.2.1:9094", "settle-timeout=1s"];
    let _alertmanager =
        Alertmanager::start(lab.machine(1), &flags.map(|it| format!("--cluster.{it}")));
    wait_for_cluster(&tunnels[0]);
    tunnels[0]
        .write_config(&shared_file(&format!("{GOSSIP_ONLY}strict = \"nobody\""), &identities));
    assert!(tunnels[0].hushwire("reload", &[]).status.success());
    wait_for_refusal(&tunnels[0], "member 192.0.2.1:9094 is outside the overlay");
}

#[test]
fn alert_resend_counts_from_the_start_of_the_youngest_member() {
    let lab = Lab::new(2);
    let tunnels = Tunnel::start_all(&lab, &Identity::all(2, Family::V4, &[Family::V4]));
    let mut all = Alertmanager::start_all(&lab, &tunnels);
    wait_for_cluster(&tunnels[0]);
    let restarted = Instant::now();
    all[1].restart(&tunnels[1].alertmanager_flags());
    let wait = |timeout| {
        let output = tunnels[0]
            .hushwire("wait", &["--cluster", "--alert-resend", "20", "--timeout", timeout]);
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    };
    wait("120");
    assert!(restarted.elapsed() >= seconds(20), "{:?}", restarted.elapsed());
    // It does not count from the start of the command.
    wait("15");

    // Nor does it count from a slow reply of the local API. Both members are older than 20 s.
    let (seconds_left, _) = wait_for("a poll after the stall", seconds(120), || {
        all[0].process().signal(Signal::SIGSTOP);
        let output = scope(|scope| {
            let options = ["--cluster", "--alert-resend", "86400", "--timeout", "6"];
            let tunnel = &tunnels[0];
            let wait = scope.spawn(move || tunnel.hushwire("wait", &options));
            sleep(seconds(3));
            all[0].process().signal(Signal::SIGCONT);
            wait.join().expect("the command has run")
        });
        let said = String::from_utf8_lossy(&output.stderr);
        let (_, rest) = said.split_once("machine1's Alertmanager needs another ")?;
        rest.split(' ').next()?.parse::<u32>().ok()
    });
    assert!(seconds_left <= 86_400 - 20, "{seconds_left}");
}

#[test]
fn slow_member_and_member_with_tls_are_told_apart() {
    let lab = Lab::new(2);
    let tunnels = Tunnel::start_all(&lab, &Identity::all(2, Family::V4, &[Family::V4]));
    let mut all = Alertmanager::start_all(&lab, &tunnels);
    wait_for_cluster(&tunnels[0]);
    all[1].process().signal(Signal::SIGSTOP);
    let slow = "machine2: 10.99.0.2:9094 accepts the connection, but sends nothing within 1 s";
    wait_for_refusal(&tunnels[0], slow);
    all[1].process().signal(Signal::SIGCONT);

    let scratch = Scratch::new("tls");
    all[1].restart(&[tunnels[1].alertmanager_flags()[0].clone(), tls_flag(&scratch)]);
    let tls = "machine2: 10.99.0.2:9094 speaks TLS (--cluster.tls-config), and cannot be queried";
    wait_for_refusal(&tunnels[0], tls);
}

/// Returns a `MeshSilence` with its length, as in Alertmanager's snapshot.
fn encoded_silence(number: u32) -> Vec<u8> {
    let varint = |mut value: u64| {
        let mut bytes = Vec::new();
        while value >= 0x80 {
            bytes.push(value as u8 | 0x80);
            value >>= 7;
        }
        [bytes, vec![value as u8]].concat()
    };
    let delimited = |bytes: &[u8]| [&varint(bytes.len() as u64), bytes].concat();
    let field = |number: u8, bytes: &[u8]| [vec![number << 3 | 2], delimited(bytes)].concat();
    let time = |number, seconds| field(number, &[vec![8], varint(seconds)].concat());
    let silence = [
        field(1, format!("00000000-0000-4000-8000-{number:012}").as_bytes()),
        field(2, &[field(2, b"a"), field(3, b"b")].concat()),
        time(3, 1_600_000_000),
        time(4, 4_100_000_000),
        time(5, 1_600_000_000),
        field(9, &[b'x'; 520]),
    ];
    delimited(&[field(1, &silence.concat()), time(2, 4_100_000_000)].concat())
}

/// Alertmanager gives up a transfer of its state after 10 s, which a busy machine exceeds.
mod timed {
    use super::*;

    /// Each state has 30 MB. The limit lets a decoder hold one, but no process both. It also counts
    /// the untouched stacks of the threads.
    #[test]
    fn large_state_is_compared_in_little_memory() {
        let lab = Lab::new(2);
        let tunnels = Tunnel::start_all(&lab, &Identity::all(2, Family::V4, &[Family::V4]));
        let snapshot: Vec<_> = (0..50_000).flat_map(encoded_silence).collect();
        let all = [1, 2].map(|number| {
            // Without peers, the members never catch up with each other.
            let flags = &tunnels[number - 1].alertmanager_flags()[..1];
            let mut alertmanager = Alertmanager::start(lab.machine(number), flags);
            alertmanager.restart_with_silences(&snapshot, flags);
            alertmanager
        });
        all[1].silence("only here");
        let config = tunnels[0].config_path().display().to_string();
        let wait = [
            "--data=50000000",
            HUSHWIRE,
            "wait",
            "--config",
            &config,
            "--cluster",
            "--timeout",
            "10",
        ];
        wait_for("the missing silence to be named", seconds(120), || {
            let output = lab.machine(1).attempt("prlimit", &wait);
            let text = String::from_utf8_lossy(&output.stderr);
            assert_eq!(output.status.code(), Some(1), "{text}");
            println!("{text}");
            text.contains("machine1 lacks 1 silence that machine2 has").then_some(())
        });
    }
}
