//! `doctor` fails if a firewall passes only TCP gossip, and for no other reason why UDP is silent.

use crate::rollout::old_cluster::tls_flag;
use crate::support::alertmanager::{Alertmanager, CONFIGURATION, members};
use crate::support::doctor::{
    all_healthy, apply_firewall_fix, assert_says, diagnosed, gossip_flows, healthy,
};
use crate::support::lab::{Family, Lab};
use crate::support::machine::filter;
use crate::support::tunnel::{HUSHWIRE, Identity, Tunnel};
use crate::support::{Scratch, seconds, wait_for};

const BLOCKED: &str = "over TCP, but not over UDP";
const PASSES: &str = "✓ UDP gossip reaches machine2";

fn identities() -> Vec<Identity> {
    Identity::all(2, Family::V4, &[Family::V4])
}

fn launch<'lab>(tunnel: &Tunnel<'lab>, flags: &[String]) -> Alertmanager<'lab> {
    Alertmanager::start_through(tunnel.machine(), &tunnel.launcher(&[]), CONFIGURATION, flags)
}

/// Runs `doctor` until it says `expected`, also without a view of Alertmanager's flags. No run may
/// blame UDP.
#[track_caller]
fn udp_is_not_blamed(tunnel: &Tunnel<'_>, expected: &str) {
    let config = tunnel.config_path().display().to_string();
    for isolation in [&[][..], &["--pid", "--fork", "--mount-proc"]] {
        let words = [isolation, &[HUSHWIRE, "doctor", "--config", &config]].concat();
        wait_for(expected, seconds(60), || {
            let said = String::from_utf8(tunnel.machine().attempt("unshare", &words).stdout)
                .expect("text");
            assert!(!said.contains(BLOCKED), "{said}");
            said.contains(expected).then_some(())
        });
    }
}

#[test]
fn firewall_that_passes_only_tcp_fails_until_its_fix_is_applied() {
    for (family, verdict) in [(Family::V4, "drop"), (Family::V6, "reject")] {
        let lab = Lab::new(2);
        let tunnels = Tunnel::start_all(&lab, &Identity::all(2, Family::V4, &[family]));
        let pair = Vec::from_iter(tunnels.iter().map(|it| launch(it, &[])));
        all_healthy(&tunnels);
        filter(lab.machine(2), "input", &format!("udp dport 9094 {verdict}"));
        let text = diagnosed(&tunnels[0], verdict, &["Alertmanager: Host firewall"]);
        assert_says(&text, &format!("✗ gossip reaches machine2 {BLOCKED}"));

        apply_firewall_fix(lab.machine(2), &text);
        gossip_flows(&pair);
        assert_says(&diagnosed(&tunnels[0], "fixed", &[]), PASSES);
    }
}

/// Only the pings of `doctor` are lost, so that no other check notices the loss first.
#[test]
fn heavy_loss_is_not_blamed_on_a_firewall() {
    let lab = Lab::new(2);
    let (tunnels, _pair) = healthy(&lab, &identities());
    filter(
        lab.machine(2),
        "input",
        "udp sport != 9094 udp dport 9094 numgen inc mod 40 != 39 drop",
    );
    udp_is_not_blamed(&tunnels[0], PASSES);
}

#[test]
fn members_with_tls_need_no_udp() {
    let (lab, files) = (Lab::new(2), Scratch::new("tls"));
    let tunnels = Tunnel::start_all(&lab, &identities());
    let flags = [tls_flag(&files)];
    let _pair = Vec::from_iter(tunnels.iter().map(|it| launch(it, &flags)));
    udp_is_not_blamed(&tunnels[0], "its cluster has every healthy peer");
}

/// A new daemon has not seen the label until the next state exchange.
#[test]
#[ignore = "needs Alertmanager 0.26 or later: scripts/unstable.sh runs it"]
fn label_out_of_sight_is_not_blamed_on_a_firewall() {
    let lab = Lab::new(2);
    let mut tunnels = Tunnel::start_all(&lab, &identities());
    let flags = ["--cluster.label=east", "--cluster.pushpull-interval=10h"].map(String::from);
    let pair = Vec::from_iter(tunnels.iter().map(|it| launch(it, &flags)));
    pair[0].wait_until_ready(&members(2, Family::V4));
    tunnels[0].kill();
    tunnels[0].restart();
    udp_is_not_blamed(&tunnels[0], "its cluster has every healthy peer");
}

#[test]
fn restarting_member_is_not_blamed_on_a_firewall() {
    let lab = Lab::new(2);
    let (tunnels, mut pair) = healthy(&lab, &identities());
    let flags = tunnels[1].alertmanager_flags();
    std::thread::scope(|scope| {
        let doctor = scope.spawn(|| [(); 4].map(|()| tunnels[0].said("doctor")).concat());
        while !doctor.is_finished() {
            pair[1].restart(&flags);
            std::thread::sleep(seconds(1));
        }
        let said = doctor.join().expect("doctor runs");
        assert!(said.contains("✓ version") && !said.contains(BLOCKED), "{said}");
    });
    udp_is_not_blamed(&tunnels[0], PASSES);
}

/// It answers over TCP on its overlay address, because it listens on all addresses.
#[test]
fn member_that_is_not_on_the_overlay_needs_no_udp_there() {
    let lab = Lab::new(2);
    let (tunnels, mut pair) = healthy(&lab, &identities());
    filter(lab.machine(2), "input", "iifname hush0 udp dport 9094 drop");
    let rolled_back =
        ["--cluster.advertise-address=192.0.2.2:9094", "--cluster.peer=10.99.0.1:9094"];
    pair[1].restart(&rolled_back.map(String::from));
    tunnels.iter().for_each(|tunnel| udp_is_not_blamed(tunnel, "192.0.2.2:9094"));
}
