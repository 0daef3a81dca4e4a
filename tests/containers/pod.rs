//! podman with config/pod: the sidecar's pod, and `hushwire run` in a single container.

use crate::operator::Operator;
use crate::podman::Podman;
use crate::support::alertmanager::members;
use crate::support::docker::ALERTMANAGER;
use crate::support::guides::block;
use crate::support::lab::{Family, Lab};
use crate::support::tunnel::{Identity, shared_file};
use crate::support::{seconds, wait_for};
use crate::{Member, add_silence, assert_has_silence, assert_has_timers, wait_until_alone};

#[test]
fn pod_starts_without_a_key_and_rejoins_after_restarts_and_a_boot() {
    let lab = Lab::new(2);
    let machine = lab.machine(1);
    let mut operator = Operator::new(machine);
    let podman = Podman::with_images(machine, &[ALERTMANAGER, "localhost/hushwire"]);
    podman.run(&["tag", ALERTMANAGER, "docker.io/prom/alertmanager"]);

    let other = [Identity::new(2, Family::V4, &[Family::V4])];
    let file = shared_file(&operator.create_key(), &other);
    operator.write("/etc/hushwire/hushwire.toml", &file);
    let member = Member::start_with(&lab, &other[0], &file);

    operator.write("pod.sh", include_str!("../../config/pod/podman/pod.sh"));
    operator.type_in("mv /etc/hushwire/private.key .");
    operator.type_in(&format!("PATH={}:$PATH sh pod.sh", podman.scratch.path().display()));
    wait_until_alone(machine);
    member.sees_joining("the key is there", || operator.type_in("mv private.key /etc/hushwire/"));
    assert_has_timers(podman.pid("alertmanager-app"));

    for container in ["alertmanager-app", "hushwire"] {
        podman.run(&["restart", container]);
        let ping = ["-n", "-c", "1", "-W", "1", "10.99.0.1"];
        wait_for("an echo", seconds(20), || {
            lab.machine(2).attempt("ping", &ping).status.success().then_some(())
        });
        member.alertmanager.wait_for_members(&members(2, Family::V4), seconds(40));
    }

    podman.run(&["pod", "stop", "alertmanager"]);
    // podman-restart.service runs this at boot.
    member.sees_joining("a boot", || {
        podman.run(&["start", "--all", "--filter", "restart-policy=always"])
    });
}

#[test]
fn silences_survive_the_replacement_of_a_pod_with_an_anonymous_volume() {
    let lab = Lab::new(1);
    let machine = lab.machine(1);
    let mut operator = Operator::new(machine);
    let podman = Podman::with_images(machine, &[ALERTMANAGER, "localhost/hushwire"]);
    podman.run(&["tag", ALERTMANAGER, "docker.io/prom/alertmanager"]);
    let mut type_in = |commands: &str| {
        let path = podman.scratch.path().display();
        operator.write("commands.sh", commands);
        operator.type_in(&format!("PATH={path}:$PATH sh -e commands.sh"));
    };
    let script = include_str!("../../config/pod/podman/pod.sh");
    let old_script = script.replace("--volume alertmanager:/alertmanager", "");
    assert_ne!(old_script, script);
    type_in("mkdir /etc/hushwire");
    type_in(&old_script);
    add_silence(machine);

    type_in(&block("block:pod-copy-storage"));
    // The second replacement needs no copy.
    for _ in 0..2 {
        podman.run(&["pod", "rm", "--force", "alertmanager"]);
        type_in(script);
        assert_has_silence(machine);
    }
}

#[test]
fn single_container_joins_and_can_write_a_new_volume() {
    let lab = Lab::new(2);
    let machine = lab.machine(1);
    let mut operator = Operator::new(machine);
    let podman = Podman::with_images(machine, &[ALERTMANAGER]);
    podman.run(&["tag", ALERTMANAGER, "docker.io/prom/alertmanager"]);

    let other = [Identity::new(2, Family::V4, &[Family::V4])];
    let file = shared_file(&operator.create_key(), &other);
    operator.write("/etc/hushwire/hushwire.toml", &file);
    operator.type_in("install -D -m 644 -t /etc/alertmanager alertmanager.yml");
    let member = Member::start_with(&lab, &other[0], &file);

    let command = block("block:run-without-compose").replacen("docker", &podman.path("podman"), 1);
    member.sees_joining("podman run", || operator.type_in(&command));
    add_silence(machine);
    // Without a peer, the silence can come only from the volume.
    drop(member);
    podman.run(&["rm", "--force", "alertmanager"]);
    operator.type_in(&command);
    assert_has_silence(machine);
}
