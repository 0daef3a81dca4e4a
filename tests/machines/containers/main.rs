//! hushwire with real containers. Each test starts its own Docker.
//!
//! ```text
//!      machine1                                      machine2
//!   +------------------------------------+        +-------------------------------+
//!   |  dockerd      container am         |        |  hushwire up, Alertmanager    |
//!   |     |         hush0 10.99.0.1      |        |      hush0 10.99.0.2          |
//!   |  hushwire, on the machine          |        |                               |
//!   |  or in a container beside am       |        |                               |
//!   |  eth0 192.0.2.1  (underlay)        |--------|  eth0 192.0.2.2               |
//!   +------------------------------------+        +-------------------------------+
//! ```
//!
//! `scripts/test.sh --all` runs this suite as root. scripts/unstable.sh does so with a newer
//! Docker, first in `PATH`.
#![allow(clippy::disallowed_methods, reason = "a test reads the clock and the environment")]
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "tests print measurements")]

mod access;
mod compose;
mod following;
mod image;
mod operator;
mod page;
mod pod;
mod podman;
#[expect(dead_code, reason = "other suites use the rest")]
#[path = "../../support/mod.rs"]
mod support;

use std::fs;
use std::net::SocketAddr;

use support::alertmanager::{Alertmanager, members};
use support::lab::{Family, Lab};
use support::machine::Machine;
use support::tunnel::{Identity, Tunnel, shared_file};
use support::{http, seconds, wait_for};

/// The member on machine2, which runs without containers.
struct Member<'lab> {
    _tunnel: Tunnel<'lab>,
    alertmanager: Alertmanager<'lab>,
}

impl<'lab> Member<'lab> {
    fn start(lab: &'lab Lab, identities: &[Identity]) -> Self {
        Self::start_with(lab, &identities[1], &shared_file("", identities))
    }

    fn start_with(lab: &'lab Lab, identity: &Identity, file: &str) -> Self {
        let mut tunnel = Tunnel::start(lab.machine(2), identity, file);
        tunnel.wait_until_attached();
        let alertmanager = Alertmanager::start(lab.machine(2), &tunnel.alertmanager_flags());
        Self { _tunnel: tunnel, alertmanager }
    }

    /// Runs `act`, and waits until the member in the container has joined the cluster.
    #[track_caller]
    fn sees_joining<T>(&self, what: &str, act: impl FnOnce() -> T) {
        let joined = || self.alertmanager.metric("alertmanager_cluster_peers_joined_total");
        let before = joined();
        act();
        let (_, time) = wait_for(&format!("a member to join after {what}"), seconds(40), || {
            (joined() > before).then_some(())
        });
        self.alertmanager.wait_for_members(&members(2, Family::V4), seconds(40));
        println!("{what}: joined {:.1} s later", time.as_secs_f64());
    }

    /// Runs `act`, and waits until the container answers a ping again.
    #[track_caller]
    fn sees_staying(&self, lab: &Lab, what: &str, act: impl FnOnce()) {
        act();
        let ping = ["-n", "-c", "1", "-W", "1", "10.99.0.1"];
        let (_, time) = wait_for(&format!("an echo after {what}"), seconds(4), || {
            lab.machine(2).attempt("ping", &ping).status.success().then_some(())
        });
        println!("{what}: packets pass {:.1} s later", time.as_secs_f64());
    }

    /// Returns how often this member has lost the other.
    fn losses(&self) -> f64 {
        self.alertmanager.metric("alertmanager_cluster_peers_left_total")
    }
}

/// Panics unless this process is an Alertmanager with the launcher's timers.
#[track_caller]
fn assert_has_timers(pid: Option<u32>) {
    let pid = pid.expect("the container runs");
    let command = fs::read_to_string(format!("/proc/{pid}/cmdline")).expect("the process exists");
    assert!(command.starts_with("/bin/alertmanager\0"), "{command:?}");
    for timer in ["--cluster.probe-interval=", "--cluster.pushpull-interval="] {
        assert!(command.contains(timer), "{command:?}");
    }
}

/// Waits until a container's Alertmanager reports that it has no gossip port.
#[track_caller]
fn wait_until_alone(machine: &Machine) {
    let status = request(machine, "GET", "/api/v2/status", "");
    assert!(status.contains(r#""status":"disabled""#), "{status}");
}

#[track_caller]
fn add_silence(machine: &Machine) {
    let silence = r#"{"matchers": [{"name": "a", "value": "b", "isRegex": false}], "createdBy": "t",
        "startsAt": "2020-01-01T00:00:00Z", "endsAt": "2100-01-01T00:00:00Z", "comment": "preserved"}"#;
    request(machine, "POST", "/api/v2/silences", silence);
}

/// Panics unless a container's Alertmanager has the silence of [`add_silence`].
#[track_caller]
fn assert_has_silence(machine: &Machine) {
    let silences = request(machine, "GET", "/api/v2/silences", "");
    assert!(silences.contains("preserved"), "{silences}");
}

/// Repeats a request to the API on the machine's port 9093 until it succeeds, and returns the body.
#[track_caller]
fn request(machine: &Machine, method: &str, path: &str, body: &str) -> String {
    let web = SocketAddr::from(([127, 0, 0, 1], 9093));
    let (body, _) = wait_for("the container's API to answer", seconds(30), || {
        let response = http::request(machine, web, method, path, body).ok();
        response.filter(|(code, _)| *code == 200).map(|(_, body)| body)
    });
    body
}
