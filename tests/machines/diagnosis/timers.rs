//! `doctor` warns of a flag that overrides the launcher's timer with Alertmanager's default.

use std::process::Output;

use super::paging::warned;
use crate::support::alertmanager::{Alertmanager, CONFIGURATION};
use crate::support::doctor::{assert_says, gossip_flows};
use crate::support::lab::{Family, Lab};
use crate::support::tunnel::{HUSHWIRE, Identity, Tunnel};
use crate::support::{random_text, seconds, wait_for};

const TIMERS: &str = "Timers";

fn words(line: &str) -> Vec<String> {
    line.split_whitespace().map(String::from).collect()
}

fn launch<'lab>(tunnel: &Tunnel<'lab>, options: &[&str], flags: &str) -> Alertmanager<'lab> {
    Alertmanager::start_through(
        tunnel.machine(),
        &tunnel.launcher(options),
        CONFIGURATION,
        &words(flags),
    )
}

/// Runs a command as in a sidecar, which cannot see Alertmanager's process.
fn in_pod(tunnel: &Tunnel<'_>, arguments: &[&str]) -> Output {
    let config = tunnel.config_path().display().to_string();
    let pod = ["--pid", "--fork", "--mount-proc", "env", "KUBERNETES_SERVICE_HOST=127.0.0.1"];
    let command = [&pod[..], &[HUSHWIRE], arguments, &["--config", &config]].concat();
    tunnel.machine().attempt("unshare", &command)
}

/// Returns what `doctor` says in a sidecar.
fn said_in_pod(tunnel: &Tunnel<'_>) -> String {
    let doctor = || String::from_utf8(in_pod(tunnel, &["doctor"]).stdout).ok();
    wait_for("the API", seconds(60), || doctor().filter(|said| said.contains("✓ version"))).0
}

#[test]
fn flag_that_repeats_a_default_is_named_until_it_is_removed() {
    let lab = Lab::new(2);
    let tunnels = Tunnel::start_all(&lab, &Identity::all(2, Family::V4, &[Family::V4]));
    let harmless = "--cluster.peer-timeout=15s --cluster.gossip-interval=200ms";
    let mut pair = [
        launch(&tunnels[0], &[], &format!("{harmless} --cluster.pushpull-interval=60s")),
        launch(
            &tunnels[1],
            &[],
            "--cluster.pushpull-interval 1m0s --cluster.probe-interval=1000ms",
        ),
    ];
    assert_says(&warned(&tunnels[0], &[TIMERS]), "--cluster.pushpull-interval=60s repeats");
    assert_says(&warned(&tunnels[1], &[TIMERS; 2]), "--cluster.probe-interval=1000ms repeats");
    assert_says(&said_in_pod(&tunnels[0]), "remove that flag on all members");

    for (member, tunnel) in pair.iter_mut().zip(&tunnels) {
        member.restart_through(&tunnel.launcher(&[]), &words(harmless));
        warned(tunnel, &[]);
    }
    gossip_flows(&pair);
    let said = said_in_pod(&tunnels[0]);
    assert!(!said.contains("\n  ! ") && !said.contains("not visible"), "{said}");
}

#[test]
fn wait_in_a_pod_reads_the_timers_from_the_api() {
    let lab = Lab::new(2);
    let tunnels = Tunnel::start_all(&lab, &Identity::all(2, Family::V4, &[Family::V4]));
    let slow = "--cluster.gossip-interval=1h --cluster.settle-timeout=24h";
    let _members = [launch(&tunnels[0], &[], slow), launch(&tunnels[1], &[], "")];
    wait_for("a day of settling", seconds(60), || {
        let output = in_pod(&tunnels[0], &["wait", "--cluster", "--timeout", "1"]);
        let said = String::from_utf8_lossy(&output.stderr);
        said.contains("machine2's Alertmanager may be settling for another 86").then_some(())
    });
}

#[test]
fn deliberate_timers_give_no_warning() {
    let lab = Lab::new(2);
    let tunnels = Tunnel::start_all(&lab, &Identity::all(2, Family::V4, &[Family::V4]));
    let all = "--cluster.probe-interval=1s --cluster.probe-timeout=500ms --cluster.pushpull-interval=1m \
        --cluster.reconnect-interval=10s --cluster.reconnect-timeout=6h";
    let _without_timers = launch(&tunnels[1], &["--no-timers"], all);
    let large =
        launch(&tunnels[0], &[], "--cluster.probe-interval=2s --cluster.pushpull-interval=1m");
    warned(&tunnels[1], &[]);
    assert_says(&tunnels[1].said("doctor"), "it has the default cluster timers");

    warned(&tunnels[0], &[TIMERS]);
    for _ in 0..10 {
        large.silence(&random_text(50_000));
    }
    warned(&tunnels[0], &[]);
}
