//! The container image, which scripts/image.sh must build before these tests.

use std::path::{Path, PathBuf};

use crate::support::docker::Docker;
use crate::support::lab::Family;
use crate::support::machine::Machine;
use crate::support::tunnel::{Identity, Tunnel, shared_file};
use crate::support::{seconds, wait_for};

fn context() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("target/image")
}

#[test]
fn image_finds_its_peer_by_name() {
    assert!(context().join("hushwire").exists(), "scripts/image.sh builds the binary");
    let machine = Machine::new("machine1");
    let docker = Docker::start(&machine, &[]);
    docker.cli(&["build", "--tag", "hushwire", context().to_str().expect("a path of ASCII")]);
    docker.cli(&["network", "create", "underlay"]);

    // Docker's DNS server resolves the names of the containers on this network.
    let mut identities = Identity::all(2, Family::V4, &[Family::V4]);
    for identity in &mut identities {
        identity.endpoint = Some(format!("{}:51820", identity.name));
    }
    let file = shared_file("", &identities);
    let files: Vec<_> =
        identities.iter().map(|identity| Tunnel::write_files(identity, &file)).collect();
    for (identity, files) in identities.iter().zip(&files) {
        let volume = format!("{}:/etc/hushwire:ro", files.path().display());
        docker.cli(
            &[
                &["run", "--detach", "--name", &identity.name, "--network", "underlay"][..],
                &["--cap-drop", "ALL", "--cap-add", "NET_ADMIN", "--device", "/dev/net/tun"],
                &["--read-only", "--tmpfs", "/var/run", "--volume", &volume, "hushwire"],
            ]
            .concat(),
        );
    }
    for identity in &identities {
        let name = identity.name.as_str();
        wait_for("a session with the peer", seconds(20), || {
            let wait = ["exec", name, "/hushwire", "wait", "--peers", "1", "--timeout", "1"];
            docker.attempt(&wait).status.success().then_some(())
        });
        wait_for("the container to be healthy", seconds(30), || {
            (docker.inspect(name, "{{.State.Health.Status}}") == "healthy").then_some(())
        });
    }
}

#[test]
fn image_makes_a_bare_device() {
    let machine = Machine::new("machine1");
    let docker = Docker::start(&machine, &[]);
    docker.cli(&["build", "--tag", "hushwire", context().to_str().expect("a path of ASCII")]);
    docker.cli(
        &[
            &["run", "--detach", "--name", "bare", "--cap-drop", "ALL", "--cap-add", "NET_ADMIN"][..],
            &["--device", "/dev/net/tun", "--read-only", "--tmpfs", "/var/run"],
            &["--env", "LOG_LEVEL=info", "hushwire", "--foreground", "bare0"],
        ]
        .concat(),
    );
    wait_for("the device to be made", seconds(20), || {
        let log = docker.logs("bare");
        assert_eq!(docker.inspect("bare", "{{.State.Status}}"), "running", "{log}");
        log.contains("device created").then_some(())
    });
}

/// scripts/release.sh must build it before this test.
#[test]
fn image_of_a_release_has_the_names_of_the_recipes() {
    let machine = Machine::new("machine1");
    let docker = Docker::start(&machine, &[]);
    let page = include_str!("../../../config/docs/operations.md");
    let row = page.lines().find(|line| line.contains("<!-- row:load-image -->")).expect("the row");
    let command = row.split('`').nth(1).unwrap().replace("x86_64", std::env::consts::ARCH);
    let packages = concat!("cd '", env!("CARGO_MANIFEST_DIR"), "/target/packages' && ");
    machine.run("sh", &["-ec", &format!("{packages}{command}")]);
    let version = env!("CARGO_PKG_VERSION");
    for name in ["hushwire", &format!("hushwire:{version}")] {
        assert_eq!(docker.cli(&["run", "--rm", name, "--version"]), format!("hushwire {version}"));
    }
}
