//! The launcher's own restart never ends Alertmanager, and takes it off an outdated overlay
//! address.

use std::fs;

use nix::sys::signal::Signal;

use crate::support::alertmanager::{Alertmanager, CONFIGURATION, members};
use crate::support::doctor::{assert_says, diagnosed};
use crate::support::lab::{Family, Lab};
use crate::support::tunnel::{GOSSIP_ONLY, HUSHWIRE, Identity, Tunnel, shared_file};
use crate::support::{Scratch, random_text, seconds, wait_for};

fn launch<'lab>(tunnel: &Tunnel<'lab>) -> Alertmanager<'lab> {
    Alertmanager::start_through(
        tunnel.machine(),
        &tunnel.launcher(&["--wait=0"]),
        CONFIGURATION,
        &[],
    )
}

/// Starts and stops hushwire on machine1, whose only peer never comes.
fn stopped(lab: &Lab) -> (Tunnel<'_>, Vec<Identity>) {
    let identities = Identity::all(3, Family::V4, &[Family::V4]);
    let mut tunnel =
        Tunnel::start(lab.machine(1), &identities[0], &shared_file(GOSSIP_ONLY, &identities));
    tunnel.wait_until_attached();
    tunnel.terminate();
    (tunnel, identities)
}

fn wait_for_log(alertmanager: &mut Alertmanager<'_>, text: &str) {
    wait_for(text, seconds(30), || alertmanager.process().log().contains(text).then_some(()));
}

#[test]
fn reload_during_the_join_does_not_end_alertmanager() {
    let lab = Lab::new(1);
    let (mut tunnel, _) = stopped(&lab);
    let mut alertmanager = launch(&tunnel);
    tunnel.restart();
    wait_for("the join", seconds(30), || {
        lab.machine(1).run("ss", &["-Htn", "state", "syn-sent"]).contains(":9094").then_some(())
    });
    alertmanager.process().signal(Signal::SIGHUP);
    alertmanager.wait_until_it_answers();
    assert_eq!(alertmanager.cluster().1, members(1, Family::V4));

    // Later reloads work.
    fs::write(alertmanager.config_path(), "typo: 1").expect("cannot write a file");
    wait_for("a refused reload", seconds(30), || {
        alertmanager.process().signal(Signal::SIGHUP);
        (alertmanager.metric("alertmanager_config_last_reload_successful") == 0.0).then_some(())
    });
}

#[test]
fn alertmanager_that_would_not_start_again_is_left_running() {
    let lab = Lab::new(1);
    let (mut tunnel, _) = stopped(&lab);
    let mut alertmanager = launch(&tunnel);
    let id = alertmanager.silence("made alone");
    fs::write(alertmanager.config_path(), "typo: 1").expect("cannot write a file");
    tunnel.restart();
    wait_for_log(&mut alertmanager, "not restarted until it would start again");
    assert!(alertmanager.process().log().contains("typo"));
    assert_eq!(alertmanager.cluster().0, "disabled");

    fs::write(alertmanager.config_path(), CONFIGURATION).expect("cannot write a file");
    wait_for_log(&mut alertmanager, "joins the overlay");
    alertmanager.wait_until_it_answers();
    assert_eq!(alertmanager.cluster().1, members(1, Family::V4));
    assert_eq!(alertmanager.comment(&id).as_deref(), Some("made alone"));
}

/// Lets the launcher try a copy while a template is broken, and again once it is fixed.
fn rehearse_twice<'lab>(
    tunnel: &mut Tunnel<'lab>,
    configuration: &str,
    flags: &[String],
    while_broken: impl FnOnce(&Alertmanager<'_>),
) -> Alertmanager<'lab> {
    let configuration = format!("{CONFIGURATION}templates: [own.tmpl]\n{configuration}");
    let launcher = tunnel.launcher(&["--wait=0"]);
    let mut alertmanager =
        Alertmanager::start_through(tunnel.machine(), &launcher, &configuration, flags);
    let template = alertmanager.config_path().with_file_name("own.tmpl");
    fs::write(&template, "{{ typo }}").expect("cannot write a file");
    tunnel.restart();
    wait_for_log(&mut alertmanager, "not restarted until it would start again");
    assert!(alertmanager.process().log().contains("typo"));
    while_broken(&alertmanager);
    fs::remove_file(template).expect("cannot delete a file");
    wait_for_log(&mut alertmanager, "joins the overlay");
    alertmanager.wait_until_it_answers();
    alertmanager
}

#[test]
fn trial_start_does_not_touch_the_storage() {
    let lab = Lab::new(1);
    let (mut tunnel, _) = stopped(&lab);
    rehearse_twice(&mut tunnel, "", &[], |alertmanager| {
        let changed = |name| {
            let file = fs::metadata(alertmanager.config_path().with_file_name(name));
            file.and_then(|file| file.modified()).expect("it exists")
        };
        assert!(changed("data") <= changed("own.tmpl"));
    });
}

#[test]
#[ignore = "needs Alertmanager 0.33 or later: scripts/unstable.sh runs it"]
fn trial_start_records_no_event() {
    let (lab, scratch) = (Lab::new(1), Scratch::new("events"));
    let (mut tunnel, _) = stopped(&lab);
    let events = scratch.path().join("events");
    let recorder = format!("event_recorder: {{file_outputs: [{{path: {}}}]}}", events.display());
    let flags = ["--enable-feature=classic-mode,event-recorder".to_owned()];
    let mut alertmanager = rehearse_twice(&mut tunnel, &recorder, &flags, |_| {});
    alertmanager.process().terminate(seconds(20));
    let events = fs::read_to_string(events).expect("cannot read a file");
    assert_eq!(events.matches("alertmanagerStartupEvent").count(), 2, "{events}");
}

#[test]
fn wrapper_that_stays_as_the_parent_is_restarted_with_its_child() {
    let lab = Lab::new(1);
    let (mut tunnel, _) = stopped(&lab);
    let wrapper = ["sh", "-c", "setpriv --pdeathsig KILL \"$@\"; exit", "sh"].map(String::from);
    let before = [&tunnel.launcher(&["--wait=0"])[..], &wrapper].concat();
    let mut alertmanager = Alertmanager::start_through(lab.machine(1), &before, CONFIGURATION, &[]);
    // Only a clean exit saves it.
    let id = alertmanager.silence("made alone");
    tunnel.restart();
    wait_for_log(&mut alertmanager, "--cluster.listen-address=10.99.0.1:9094");
    alertmanager.wait_until_it_answers();
    assert_eq!(alertmanager.comment(&id).as_deref(), Some("made alone"));
}

#[test]
fn clone_leaves_the_address_of_its_original() {
    let lab = Lab::new(1);
    let (mut tunnel, identities) = stopped(&lab);
    lab.machine(1).sysctl("net/ipv4/ip_nonlocal_bind", "1");
    let mut alertmanager = launch(&tunnel);
    assert_eq!(alertmanager.cluster().1, ["10.99.0.1:9094"]);
    // The published address also stays outdated.
    lab.machine(1).run("sh", &["-ec", "mount --bind -o ro /run/state /run/state"]);
    tunnel.write_secret("private.key", &identities[2].private_key.to_base64());
    tunnel.restart();
    wait_for_log(&mut alertmanager, "--cluster.listen-address=10.99.0.3:9094");
    alertmanager.wait_until_it_answers();
    assert_eq!(alertmanager.cluster().1, ["10.99.0.3:9094"]);
}

#[test]
fn reload_and_doctor_ask_for_a_restart_after_renumbering() {
    let lab = Lab::new(2);
    let identities = Identity::all(2, Family::V4, &[Family::V4]);
    let tunnels = Tunnel::start_all(&lab, &identities);
    let mut alertmanagers: Vec<_> = tunnels.iter().map(launch).collect();
    for tunnel in &tunnels {
        tunnel.write_config(&shared_file(GOSSIP_ONLY, &identities).replace("10.99.0", "10.98.0"));
        let said = String::from_utf8(tunnel.hushwire("reload", &[]).stderr).expect("text");
        assert!(said.contains("restart it to join the overlay"), "{said}");
    }
    let said = tunnels[0].said("doctor");
    assert!(said.contains("no longer has restart it") && !said.contains("can join"), "{said}");
    for (alertmanager, tunnel) in alertmanagers.iter_mut().zip(&tunnels) {
        alertmanager.restart_through(&tunnel.launcher(&[]), &[]);
    }
    diagnosed(&tunnels[0], "restarted", &[]);
}

#[test]
fn doctor_notes_default_timers_and_heavy_state_exchange() {
    let lab = Lab::new(2);
    let tunnels = Tunnel::start_all(&lab, &Identity::all(2, Family::V4, &[Family::V4]));
    let launched = launch(&tunnels[0]);
    let _plain = Alertmanager::start(lab.machine(2), &tunnels[1].alertmanager_flags());
    let notes = |index: usize| {
        let said = diagnosed(&tunnels[index], "timers", &[]);
        ["default cluster timers", "--cluster.pushpull-interval=20s"]
            .map(|note| said.contains(note))
    };
    assert_eq!([notes(0), notes(1)], [[false, false], [true, false]]);
    let config = tunnels[1].config_path().display().to_string();
    let in_pod = ["KUBERNETES_SERVICE_HOST=127.0.0.1", HUSHWIRE, "doctor", "--config", &config];
    let said = String::from_utf8(lab.machine(2).attempt("env", &in_pod).stdout).expect("text");
    assert_says(&said, "! it has the default cluster timers because it lacks the launcher");
    assert_says(&said, "duplicate pages start it through `hushwire exec` see");
    for _ in 0..10 {
        launched.silence(&random_text(50_000));
    }
    assert_eq!(notes(0), [false, true]);
}
