//! The commands log in to a protected API, and only the member gets the password.

use std::fs;

use serde_json::json;

use super::paging::{identities, start, warned};
use crate::rollout::alerts;
use crate::rollout::old_cluster::tls_flag;
use crate::support::alertmanager::{Alertmanager, CONFIGURATION};
use crate::support::capture::Capture;
use crate::support::doctor::{assert_says, diagnosed};
use crate::support::lab::Lab;
use crate::support::machine::Machine;
use crate::support::tunnel::Tunnel;
use crate::support::{Scratch, guides, seconds, wait_for};

const PATH: &str = "/etc/hushwire/api.password";
/// The bcrypt hash of "password".
const HASH: &str = "$2b$04$J/W6dEYtzi/OBbZxiu79h.vVxoZdXieTrm3AC9huKaa8l/HmI39Be";
const UNCHECKED: &[&str] = &["Alertmanager: not checked"];

/// Returns the flag that protects the API as the security page does.
fn password_flag(files: &Scratch) -> String {
    let path = files.path().join("web.yml");
    let users = guides::block("block:password-in-alertmanager").replace("HASH", HASH);
    fs::write(&path, users).expect("cannot write a file");
    format!("--web.config.file={}", path.display())
}

/// Gives a machine its own /etc, with the password's file.
fn create_file(machine: &Machine, line: &str) {
    let own_etc = "mkdir /run/etc /run/work
        mount -t overlay -o lowerdir=/etc,upperdir=/run/etc,workdir=/run/work etc /etc
        mkdir -p /etc/hushwire";
    machine.run("sh", &["-ec", own_etc]);
    machine.run("sh", &["-ec", &guides::block("block:password-for-hushwire")]);
    save(machine, line);
}

fn save(machine: &Machine, line: &str) {
    machine.run("sh", &["-c", "echo \"$1\" >\"$0\"", PATH, line]);
}

#[test]
fn doctor_names_the_file_until_it_has_the_password() {
    let (lab, files) = (Lab::new(2), Scratch::new("web"));
    let (machine, tunnels) = (lab.machine(1), Tunnel::start_all(&lab, &identities(2)));
    let flags = [&password_flag(&files), "--cluster.settle-timeout=1s"];
    let _all =
        [start(&tunnels[0], alerts::CONFIGURATION, &flags), start(&tunnels[1], CONFIGURATION, &[])];
    let text = diagnosed(&tunnels[0], "no file", UNCHECKED);
    assert_says(&text, "✓ its cluster has every healthy peer: machine2");
    assert_says(&text, &format!("its API requires a password save USER:PASSWORD in {PATH}"));

    create_file(machine, "sre:a-wrong-one");
    let text = warned(&tunnels[0], &["Wrong password"]);
    assert_says(&text, &format!("its API refuses the user and the password in {PATH}"));
    assert!(!text.contains("a-wrong-one"), "{text}");

    save(machine, "sre:password");
    warned(&tunnels[0], &[]);
    // Nothing listens at the receiver's address.
    let alert = json!([{"labels": {"alertname": "Refused"}}]).to_string();
    let url = "sre:password@localhost:9093/api/v2/alerts";
    machine.run("curl", &["--noproxy", "*", "-fsS", "--json", &alert, url]);
    assert_says(&warned(&tunnels[0], &["Failing receiver"]), " to webhook");
}

#[test]
fn members_with_gossip_over_tls_are_listed_only_with_the_password() {
    let (lab, files) = (Lab::new(2), Scratch::new("web"));
    let tunnels = Tunnel::start_all(&lab, &identities(2));
    let (password, tls) = (password_flag(&files), tls_flag(&files));
    let _all = [0, 1].map(|index| start(&tunnels[index], CONFIGURATION, &[&password, &tls]));
    let text = diagnosed(&tunnels[0], "a password and TLS", UNCHECKED);
    assert_says(&text, "members and version not checked");

    create_file(lab.machine(1), "sre:password");
    let has_members = || tunnels[0].said("doctor").contains("members: 2 of 2").then_some(());
    wait_for("the members", seconds(60), has_members);
}

#[test]
fn only_the_member_gets_the_password() {
    let (lab, files) = (Lab::new(1), Scratch::new("web"));
    let (machine, tunnels) = (lab.machine(1), Tunnel::start_all(&lab, &identities(1)));
    let password = password_flag(&files);
    create_file(machine, "sre:password");
    let passwords_sent = || {
        let capture = Capture::start(machine, "lo");
        tunnels[0].hushwire("doctor", &[]);
        tunnels[0].hushwire("check", &["--json"]);
        tunnels[0].hushwire("wait", &["--cluster", "--timeout", "1"]);
        tunnels[0].hushwire("wait", &["--joined", "--timeout", "1"]);
        let captured = capture.stop();
        assert_ne!(captured.count("401 Unauthorized"), 0);
        captured.count("Authorization: Basic")
    };

    // While the member is down, another Alertmanager has its API's port, or its gossip port too.
    for gossip in ["", "0.0.0.0:9094"] {
        let listen = format!("--cluster.listen-address={gossip}");
        let advertise = "--cluster.advertise-address=192.0.2.1:9094".to_owned();
        let _neighbour = Alertmanager::start(machine, &[password.clone(), listen, advertise]);
        assert_eq!(passwords_sent(), 0, "{gossip}");
    }
    let _member = start(&tunnels[0], CONFIGURATION, &[&password]);
    assert_ne!(passwords_sent(), 0);
}
