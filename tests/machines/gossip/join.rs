//! Unreachable peers do not delay Alertmanager's start, and the connections of a running one are
//! left alone.

use std::io::ErrorKind;
use std::thread::{scope, sleep};
use std::time::Instant;

use nix::sys::signal::Signal;

use crate::support::alertmanager::{Alertmanager, CONFIGURATION, members};
use crate::support::lab::{Family, Lab};
use crate::support::tunnel::{GOSSIP_ONLY, HUSHWIRE, Identity, Tunnel, shared_file};
use crate::support::{seconds, wait_for};

/// Starts an Alertmanager that would wait an hour for each peer, unless its connection is reset.
fn start<'lab>(tunnel: &Tunnel<'lab>, what: &str) -> Alertmanager<'lab> {
    let (began, flags) = (Instant::now(), ["--cluster.tcp-timeout=1h".to_owned()]);
    let started =
        Alertmanager::start_through(tunnel.machine(), &tunnel.launcher(&[]), CONFIGURATION, &flags);
    println!("{what}: the API opens after {:.1?}", began.elapsed());
    started
}

#[test]
fn api_opens_with_nine_peers_down() {
    for (family, version, gateway) in
        [(Family::V4, 4, "192.0.2.254"), (Family::V6, 6, "2001:db8::fe")]
    {
        let lab = Lab::new(1);
        let machine = lab.machine(1);
        machine.ip(&format!("route add default via {gateway}"));
        machine.sysctl(&format!("net/ipv{version}/ip_nonlocal_bind"), "1");
        let identities = Identity::all(10, Family::V4, &[family]);
        let mut tunnel =
            Tunnel::start(machine, &identities[0], &shared_file(GOSSIP_ONLY, &identities));
        tunnel.wait_until_attached();
        drop(start(&tunnel, "hushwire has just started"));
        drop(start(&tunnel, "hushwire is running"));
        tunnel.terminate();
        drop(start(&tunnel, "hushwire is stopped"));
    }
}

#[test]
fn api_opens_while_no_hushwire_serves_the_join() {
    let lab = Lab::new(1);
    let machine = lab.machine(1);
    machine.ip("route add default via 192.0.2.254");
    machine.sysctl("net/ipv4/ip_nonlocal_bind", "1");
    let identities = Identity::all(4, Family::V4, &[Family::V4]);
    let mut tunnel = Tunnel::start(machine, &identities[0], &shared_file(GOSSIP_ONLY, &identities));
    tunnel.wait_until_attached();
    scope(|scope| {
        let config = tunnel.config_path().display().to_string();
        scope.spawn(move || {
            wait_for("a SYN", seconds(60), || {
                machine.run("ss", &["-Htn", "state", "syn-sent"]).contains(":9094").then_some(())
            });
            // By now, the first worker has heard of the start.
            sleep(seconds(1));
            machine.run(HUSHWIRE, &["reload", "--config", &config]);
        });
        drop(start(&tunnel, "hushwire is reloaded"));
    });
    tunnel.signal_both(Signal::SIGSTOP);
    drop(start(&tunnel, "hushwire is frozen"));
    tunnel.signal_both(Signal::SIGCONT);
    tunnel.terminate();
    let rules = "table inet host { chain input { type filter hook input priority 0; ct state invalid drop; }; }";
    machine.run("nft", &[rules]);
    drop(start(&tunnel, "hushwire is stopped, behind a firewall"));
}

#[test]
fn api_opens_although_the_firewalls_of_peers_drop_the_join() {
    let lab = Lab::new(10);
    let tunnels = Tunnel::start_all(&lab, &Identity::all(10, Family::V4, &[Family::V4]));
    let rules = "table inet host { chain input { type filter hook input priority 0; iifname hush0 drop; }; }";
    for number in 2..10 {
        lab.machine(number).run("nft", &[rules]);
    }
    let _last = Alertmanager::start(lab.machine(10), &tunnels[9].alertmanager_flags()[..1]);
    assert!(tunnels[0].hushwire("wait", &["--peers", "9"]).status.success());
    let first = start(&tunnels[0], "eight firewalls");
    // On a busy machine, the last peer may miss its round trip. Alertmanager's own retry would hang
    // for the hour.
    println!("members at the start: {:?}", first.cluster().1);
}

/// Each would try again only after it has notified alone. The other member does not know it, and so
/// does not join it.
#[test]
fn slow_start_with_a_slow_retry_joins_at_the_first_try() {
    let slow_script = ["sh", "-c", "sleep 4; exec \"$@\"", "sh"];
    let slow_prefix = ["flock", "--no-fork", "/run/lock"];
    let cases: [(&[&str], &[&str], &[&str]); 3] = [
        (&[], &slow_script, &[]),
        (&["--no-timers"], &slow_prefix, &[]),
        (&[], &slow_prefix, &["--cluster.reconnect-interval=1m"]),
    ];
    let owned = |words: &[&str]| Vec::from_iter(words.iter().map(|word| word.to_string()));
    for (options, delay, flags) in cases {
        let lab = Lab::new(2);
        let tunnels = Tunnel::start_all(&lab, &Identity::all(2, Family::V4, &[Family::V4]));
        let old = Alertmanager::start(lab.machine(2), &tunnels[1].alertmanager_flags()[..1]);
        let silence = old.silence("made before");
        assert!(tunnels[0].hushwire("wait", &["--peers", "1"]).status.success());
        let _lock = lab.machine(1).start("flock", &["/run/lock", "sleep", "4"]);
        let before = [tunnels[0].launcher(options), owned(delay)].concat();
        let new =
            Alertmanager::start_through(lab.machine(1), &before, CONFIGURATION, &owned(flags));
        assert!(new.comment(&silence).is_some(), "{options:?} {delay:?} {flags:?}");
    }
}

#[test]
fn later_connection_survives_an_outage_and_a_restart_of_hushwire() {
    let lab = Lab::new(2);
    let machine = lab.machine(1);
    machine.ip("route add default via 192.0.2.254");
    let mut tunnels = Tunnel::start_all(&lab, &Identity::all(2, Family::V4, &[Family::V4]));
    let _peer = lab.machine(2).listen("10.99.0.2:9094").expect("cannot listen");
    let connect =
        || machine.connect(([10, 99, 0, 2], 9094).into(), seconds(90)).map_err(|it| it.kind());
    // For hushwire, a new listener is a starting Alertmanager.
    lab.unplug(2);
    let _own = machine.listen("10.99.0.1:9094").expect("cannot listen");
    assert_eq!(connect().err(), Some(ErrorKind::ConnectionRefused));
    scope(|scope| {
        let connection = scope.spawn(connect);
        sleep(seconds(4));
        tunnels[0].terminate();
        sleep(seconds(4));
        tunnels[0].restart();
        sleep(seconds(4));
        lab.plug(2);
        connection.join().expect("no panic").expect("the connection was reset");
    });
}

mod timed {
    use super::*;

    #[test]
    fn peer_that_comes_up_within_the_grace_period_is_joined_at_the_first_try() {
        let lab = Lab::new(2);
        let mut tunnels = Tunnel::start_all(&lab, &Identity::all(2, Family::V4, &[Family::V4]));
        let _second = Alertmanager::start(lab.machine(2), &tunnels[1].alertmanager_flags()[..1]);
        tunnels[1].terminate();
        let (flags, machine) = (tunnels[0].alertmanager_flags(), lab.machine(1));
        scope(|scope| {
            let first = scope.spawn(|| Alertmanager::start(machine, &flags).cluster().1);
            let (_, _) = wait_for("a SYN", seconds(20), || {
                machine.run("ss", &["-Htn", "state", "syn-sent"]).contains(":9094").then_some(())
            });
            tunnels[1].restart();
            tunnels[1].wait_until_attached();
            assert_eq!(first.join().expect("it starts"), members(2, Family::V4));
        });
    }
}
