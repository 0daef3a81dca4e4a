//! `hushwire wait --next` and `--ready`, beside real Alertmanagers.

use std::process::Output;
use std::time::Instant;

use crate::rollout::old_cluster::{old_flags, tls_flag};
use crate::support::alertmanager::Alertmanager;
use crate::support::lab::{Family, Lab};
use crate::support::machine::{Machine, filter};
use crate::support::tunnel::{GOSSIP_ONLY, HUSHWIRE, Identity, Tunnel};
use crate::support::{Scratch, seconds, wait_for};

/// Hides the processes of the machine, as from a sidecar.
const HIDE: [&str; 4] = ["unshare", "--pid", "--fork", "--mount-proc"];
/// Shows only their command lines, as in the container of `run`, or to another user.
const RESTRICT: [&str; 2] = ["setpriv", "--bounding-set=-sys_ptrace"];
const PASSED: &str = "the next member may restart";
const SAME_STATE: &str = "these members have the same silences";

#[test]
fn passes_after_each_restart_there_and_back() {
    let lab = Lab::new(2);
    let mut members = [1, 2].map(|it| Alertmanager::start(lab.machine(it), &flags(it)));
    // There is no hushwire yet, and no configuration.
    assert_passes(&wait(lab.machine(1), &[], &["--next", "--alert-resend=0"]), "of 2 members");

    let tunnels = start_tunnels(&lab, "strict = false");
    let began = Instant::now();
    members[0].restart_through(&tunnels[0].launcher(&[]), &flags(1));
    let midway = tunnels[0].hushwire("wait", &["--next", "--alert-resend=8"]);
    assert_passes(&midway, "still to move: machine2");
    assert!(began.elapsed() >= seconds(8) && !words(&midway).contains(SAME_STATE));

    members[1].restart_through(&tunnels[1].launcher(&[]), &flags(2));
    assert_passes(&next(&tunnels[1], &[], &[]), SAME_STATE);
    assert_passes(&next(&tunnels[1], &HIDE, &[]), SAME_STATE);

    for (index, member) in members.iter_mut().enumerate() {
        member.restart(&flags(index + 1));
        assert_passes(&next(&tunnels[index], &[], &[]), "it is in a cluster of 2 members");
        assert_passes(&next(&tunnels[index], &HIDE, &[]), "it is in a cluster of 2 members");
    }
}

#[test]
fn pause_is_the_default_and_is_announced() {
    let lab = Lab::new(2);
    let _members = [1, 2].map(|it| Alertmanager::start(lab.machine(it), &flags(it)));
    assert_passes(&wait(lab.machine(1), &[], &["--next", "--alert-resend=0"]), "of 2 members");

    let output = wait(lab.machine(1), &[], &["--next", "--timeout=1"]);
    assert_fails(&output, "waiting: Alertmanager needs another");
    assert_fails(&output, "s to get its alerts again Restart no other member yet.");
}

#[test]
fn blocked_tunnel_fails() {
    let lab = Lab::new(2);
    let tunnels = start_tunnels(&lab, "");
    let _members = start_on_overlay(&lab, &tunnels);
    filter(lab.machine(2), "input", "udp dport 51820 drop");
    filter(lab.machine(2), "output", "udp sport 51820 drop");
    keeps_failing(&tunnels[0], &[], "the tunnel to machine2 is down");
}

#[test]
fn wrong_label_fails() {
    let lab = Lab::new(2);
    let tunnels = start_tunnels(&lab, "");
    let _members = start_on_overlay(&lab, &tunnels);
    // Debian 12's Alertmanager has no labels, so the command gets the wrong one.
    keeps_failing(&tunnels[0], &["--label=other"], "its --cluster.label is not \"other\"");
}

#[test]
fn missing_launcher_fails_with_and_without_strict() {
    for (strict, cause) in [
        ("strict = 0", "Alertmanager runs without the launcher, and strict blocks its gossip"),
        ("strict = false", "Alertmanager lists no other member. It runs without the launcher"),
    ] {
        let lab = Lab::new(2);
        let tunnels = start_tunnels(&lab, strict);
        let _member = Alertmanager::start(lab.machine(1), &flags(1));
        keeps_failing(&tunnels[0], &[], cause);
    }
}

#[test]
fn member_that_the_launcher_has_started_alone_fails() {
    let lab = Lab::new(2);
    let mut tunnels = start_tunnels(&lab, "");
    let mut members = start_on_overlay(&lab, &tunnels);
    tunnels[0].terminate();
    members[0].restart_through(&tunnels[0].launcher(&[]), &flags(1));
    keeps_failing(&tunnels[0], &[], "the launcher has started Alertmanager alone");
    for prefix in [&HIDE[..], &RESTRICT] {
        assert_fails(&next(&tunnels[0], prefix, &["--timeout=1"]), "has its gossip port closed");
    }
}

#[test]
fn member_with_tls_and_a_password_needs_a_peer() {
    let (lab, files) = (Lab::new(2), Scratch::new("tls"));
    let more = vec![tls_flag(&files), password_flag(&files)];
    let start = |it| Alertmanager::start(lab.machine(it), &[flags(it), more.clone()].concat());
    let _first = start(1);
    let options = ["--next", "--alert-resend=0"];
    let alone = wait(lab.machine(1), &[], &[&options[..], &["--timeout=3"]].concat());
    assert_fails(&alone, "lists no other member");
    assert_fails(&alone, "hushwire wait --ready --alert-resend");

    let _second = start(2);
    assert_passes(&wait(lab.machine(1), &[], &options), "other members are connected to it");
}

#[test]
fn ready_waits_for_a_protected_api_on_another_port() {
    let (machine, files) = (Machine::new("machine"), Scratch::new("web"));
    assert_fails(&wait(&machine, &[], &["--ready", "--timeout=1"]), "no Alertmanager answers here");

    let config = files.path().join("alertmanager.yml");
    std::fs::write(&config, "{route: {receiver: a}, receivers: [{name: a}]}").unwrap();
    let arguments = [
        &format!("--config.file={}", config.display()),
        &format!("--storage.path={}", files.path().display()),
        &password_flag(&files),
        "--web.listen-address=127.0.0.1:9193",
        "--cluster.advertise-address=127.0.0.1:9094",
    ];
    let began = Instant::now();
    let _member = machine.start("prometheus-alertmanager", &arguments);
    for prefix in [&[][..], &HIDE] {
        let output = wait(&machine, prefix, &["--ready", "--alert-resend=3"]);
        assert!(output.status.success() && words(&output).ends_with("answers"), "{output:?}");
        assert!(began.elapsed() >= seconds(3));
    }
}

/// The members settle within a second.
fn flags(number: usize) -> Vec<String> {
    [old_flags(number), vec!["--cluster.settle-timeout=1s".to_owned()]].concat()
}

fn password_flag(files: &Scratch) -> String {
    let hash = "$2y$10$X0h1gDsPszWURQaxFh.zoubFi6DXncSjhoQNJgRrnGs7EsimhC7zG";
    let path = files.path().join("web.yml");
    std::fs::write(&path, format!("basic_auth_users: {{a: '{hash}'}}")).unwrap();
    format!("--web.config.file={}", path.display())
}

fn start_tunnels<'lab>(lab: &'lab Lab, strict: &str) -> Vec<Tunnel<'lab>> {
    let identities = Identity::all(2, Family::V4, &[Family::V4]);
    Tunnel::start_all_with(lab, &format!("{GOSSIP_ONLY}{strict}"), &identities)
}

fn start_on_overlay<'lab>(lab: &'lab Lab, tunnels: &[Tunnel<'_>]) -> Vec<Alertmanager<'lab>> {
    let members = Alertmanager::start_all(lab, tunnels);
    assert_passes(&next(&tunnels[0], &[], &[]), SAME_STATE);
    members
}

/// Runs `hushwire wait` behind a prefix.
fn wait(machine: &Machine, prefix: &[&str], options: &[&str]) -> Output {
    machine.attempt("env", &[prefix, &[HUSHWIRE, "wait"], options].concat())
}

fn next(tunnel: &Tunnel<'_>, prefix: &[&str], options: &[&str]) -> Output {
    let config = format!("--config={}", tunnel.config_path().display());
    wait(tunnel.machine(), prefix, &[&["--next", "--alert-resend=0", &config], options].concat())
}

/// Repeats the command until it names the cause. It must not pass meanwhile.
#[track_caller]
fn keeps_failing(tunnel: &Tunnel<'_>, options: &[&str], cause: &str) {
    wait_for(cause, seconds(90), || {
        let output = next(tunnel, &[], &[options, &["--timeout=1"]].concat());
        println!("{}", words(&output));
        assert_fails(&output, "Restart no other member yet");
        words(&output).contains(cause).then_some(())
    });
}

#[track_caller]
fn assert_passes(output: &Output, text: &str) {
    let said = words(output);
    assert!(output.status.success() && said.contains(text) && said.ends_with(PASSED), "{said}");
}

#[track_caller]
fn assert_fails(output: &Output, text: &str) {
    let said = words(output);
    assert!(output.status.code() == Some(1) && said.contains(text), "{said}");
}

/// Returns standard error and then standard output, in one line.
fn words(output: &Output) -> String {
    let text = String::from_utf8_lossy_owned([&output.stderr[..], &output.stdout].concat());
    Vec::from_iter(text.split_whitespace()).join(" ")
}
