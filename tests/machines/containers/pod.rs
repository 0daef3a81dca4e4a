//! podman with `hushwire run` in a single container.

use crate::operator::Operator;
use crate::podman::Podman;
use crate::support::docker::ALERTMANAGER;
use crate::support::guides::block;
use crate::support::lab::{Family, Lab};
use crate::support::tunnel::{Identity, shared_file};
use crate::{Member, add_silence, assert_has_silence};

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
    operator.type_in("install -D -m 644 -t /etc/alertmanager alertmanager/alertmanager.yml");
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
