//! Tunnels are killed, moved, started late, and lose their first packets, and the cluster must not
//! lose a member.
//!
//! In a cluster of two, memberlist declares a silent member dead 4 s after suspicion. A dead member
//! means duplicate notifications, so `alertmanager_cluster_peers_left_total` must stay 0.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::support::alertmanager::{Alertmanager, members};
use crate::support::forwarder::over_a_forwarder;
use crate::support::lab::{Family, Lab};
use crate::support::tunnel::{GOSSIP_ONLY, Identity, Tunnel, shared_file};
use crate::support::{millis, seconds};

/// Kills a tunnel and starts it again. Returns how long it was away.
fn restart(tunnel: &mut Tunnel<'_>, between: impl FnOnce()) -> Duration {
    let start = Instant::now();
    tunnel.kill();
    between();
    tunnel.restart();
    tunnel.wait_until_attached();
    start.elapsed()
}

/// Two Alertmanagers create silences during the `accident` and for 8 s after it, twice the time
/// after which memberlist declares a member dead. All silences must arrive within 5 s, and no
/// member may be lost. Without `[gossip] resend`, gossip from an outage of over a second waits for
/// the next full exchange, up to 90 s.
///
/// The accident returns how long no hushwire ran on a machine. If a busy machine starts it later
/// than Alertmanager repeats its gossip, only the full exchange can bring that.
#[track_caller]
fn survives<'lab>(
    lab: &'lab Lab,
    tunnels: &mut [Tunnel<'lab>],
    what: &str,
    accident: impl FnOnce(&mut [Tunnel<'lab>]) -> Duration,
) {
    let alertmanagers = Alertmanager::start_all(lab, tunnels);
    let [alpha, beta] = &alertmanagers[..] else { unreachable!() };
    alpha.wait_until_ready(&members(2, Family::V4));
    beta.wait_until_ready(&members(2, Family::V4));

    let stop = AtomicBool::new(false);
    let keep_making = |member: &Alertmanager<'_>| {
        let mut made = Vec::new();
        while !stop.load(Ordering::Relaxed) || made.len() < 50 {
            made.push(member.silence("made during the accident"));
            std::thread::sleep(millis(50));
        }
        made
    };
    let (made_by_alpha, made_by_beta, away) = std::thread::scope(|scope| {
        let by_alpha = scope.spawn(|| keep_making(alpha));
        let by_beta = scope.spawn(|| keep_making(beta));
        std::thread::sleep(millis(500));
        let away = accident(tunnels);
        std::thread::sleep(seconds(8));
        stop.store(true, Ordering::Relaxed);
        (by_alpha.join().expect("alpha gossips"), by_beta.join().expect("beta gossips"), away)
    });
    let limit = if away < millis(500) { seconds(5) } else { seconds(90) };
    let end = Instant::now();
    for (made, member) in [(&made_by_alpha, beta), (&made_by_beta, alpha)] {
        for id in made {
            member.wait_for_silence(id, limit);
        }
    }
    println!(
        "{what}, away for {away:.1?}: {} silences arrived, the last after another {:.1?}",
        made_by_alpha.len() + made_by_beta.len(),
        end.elapsed()
    );
    alertmanagers.iter().for_each(Alertmanager::assert_calm);
}

/// With `ip_nonlocal_bind`, Alertmanager can listen on an overlay address before the tunnel starts.
fn joins_over_a_late_tunnel(family: Family) {
    let lab = Lab::new(2);
    let identities = Identity::all(2, Family::V4, &[family]);
    let mut alertmanagers = Vec::new();
    let members = members(2, family);
    for number in 1..=2 {
        let machine = lab.machine(number);
        machine.sysctl("net/ipv4/ip_nonlocal_bind", "1");
        machine.sysctl("net/ipv6/ip_nonlocal_bind", "1");
        let flags = [
            format!("--cluster.listen-address={}", members[number - 1]),
            format!("--cluster.peer={}", members[2 - number]),
            // Alertmanager tries a member that it never reached every 10 s, which would hide the
            // tunnel's delay.
            "--cluster.reconnect-interval=1s".to_owned(),
        ];
        alertmanagers.push(Alertmanager::start(machine, &flags));
    }
    let alone: Vec<_> = alertmanagers.iter().map(|member| member.cluster().1.len()).collect();
    assert_eq!(alone, [1, 1], "without a tunnel, each member is alone");

    let file = shared_file(GOSSIP_ONLY, &identities);
    let start = Instant::now();
    let mut tunnels: Vec<_> =
        (0..2).map(|n| Tunnel::start(lab.machine(n + 1), &identities[n], &file)).collect();
    let met = |start: Instant| {
        for alertmanager in &alertmanagers {
            alertmanager.wait_for_members(&members, seconds(2));
        }
        start.elapsed()
    };
    println!("{family:?}: late tunnels, members met after {:.0?}", met(start));
    for pause in [0, 2, 10] {
        for (number, tunnel) in (1..).zip(&mut tunnels) {
            tunnel.kill();
            std::thread::sleep(seconds(pause));
            tunnel.restart();
            tunnel.wait_until_attached();
            let time = gossips_in_both_directions(&alertmanagers);
            met(Instant::now());
            println!("{family:?}: machine{number} back after {pause} s: gossip in {time:.0?}");
        }
    }
}

/// Returns how long a new silence of each member takes to reach the other.
#[track_caller]
fn gossips_in_both_directions(alertmanagers: &[Alertmanager<'_>]) -> Duration {
    let [alpha, beta] = alertmanagers else { unreachable!() };
    let start = Instant::now();
    let (from_alpha, from_beta) = (alpha.silence("from alpha"), beta.silence("from beta"));
    beta.wait_for_silence(&from_alpha, seconds(2));
    alpha.wait_for_silence(&from_beta, seconds(2));
    start.elapsed()
}

/// Alertmanager gives a silent member 4 s by the wall clock.
mod timed {
    use super::*;

    #[test]
    fn restart_of_a_killed_tunnel_loses_no_member() {
        let lab = Lab::new(2);
        let mut tunnels = Tunnel::start_all(&lab, &Identity::all(2, Family::V4, &[Family::V4]));
        survives(&lab, &mut tunnels, "killed and restarted at once", |tunnels| {
            restart(&mut tunnels[1], || {})
        });
    }

    #[test]
    fn restart_at_another_address_loses_no_member() {
        let lab = Lab::new(2);
        let mut tunnels = Tunnel::start_all(&lab, &Identity::all(2, Family::V4, &[Family::V4]));
        survives(&lab, &mut tunnels, "killed, moved and restarted", |tunnels| {
            restart(&mut tunnels[1], || lab.move_to(2, "192.0.2.22"))
        });
    }

    #[test]
    fn change_of_the_underlay_address_loses_no_member() {
        let lab = Lab::new(2);
        let mut tunnels = Tunnel::start_all(&lab, &Identity::all(2, Family::V4, &[Family::V4]));
        survives(&lab, &mut tunnels, "moved to another address", |_| {
            lab.move_to(2, "192.0.2.22");
            Duration::ZERO
        });
        let endpoint = tunnels[0].peer("machine2").endpoint.map(|address| address.to_string());
        assert_eq!(endpoint.as_deref(), Some("192.0.2.22:51820"));
    }

    #[test]
    fn cable_pulled_for_two_seconds_loses_no_member() {
        let lab = Lab::new(2);
        let mut tunnels = Tunnel::start_all(&lab, &Identity::all(2, Family::V4, &[Family::V4]));
        survives(&lab, &mut tunnels, "cable pulled for 2 s", |_| {
            lab.unplug(2);
            std::thread::sleep(seconds(2));
            lab.plug(2);
            Duration::ZERO
        });
    }

    #[test]
    fn delayed_repeated_and_reordered_datagrams_lose_no_member() {
        let lab = Lab::new(2);
        let (forwarder, identities) = over_a_forwarder(&lab);
        let mut tunnels = Tunnel::start_all(&lab, &identities);
        survives(&lab, &mut tunnels, "datagrams delayed, duplicated and reordered", |_| {
            let mut rules = forwarder.rules();
            rules.delay = millis(30);
            rules.duplicate = true;
            rules.reorder_every = 3;
            Duration::ZERO
        });
    }

    #[test]
    fn alertmanagers_started_before_the_tunnel_join_in_ipv4() {
        joins_over_a_late_tunnel(Family::V4);
    }

    #[test]
    fn alertmanagers_started_before_the_tunnel_join_in_ipv6() {
        joins_over_a_late_tunnel(Family::V6);
    }
}
