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
//! `scripts/test.sh --all` runs this suite as root. scripts/unstable.sh does so with a newer Docker, first in `PATH`.
#![allow(clippy::disallowed_methods, reason = "a test reads the clock and the environment")]
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "tests print measurements")]

mod compose;
mod driver;
mod following;
mod image;
mod page;
mod pod;
#[expect(dead_code, reason = "other suites use the rest")]
#[path = "../support/mod.rs"]
mod support;
mod waiting;

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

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
        let file = shared_file("", identities);
        let mut tunnel = Tunnel::start(lab.machine(2), &identities[1], &file);
        tunnel.wait_until_attached();
        let alertmanager = Alertmanager::start(lab.machine(2), &tunnel.alertmanager_flags());
        Self { _tunnel: tunnel, alertmanager }
    }

    /// Runs `act`, and waits until the member in the container has joined the cluster.
    #[track_caller]
    fn sees_joining(&self, what: &str, act: impl FnOnce()) {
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

/// A private key that was moved out of the way.
struct MissingKey(PathBuf);

impl MissingKey {
    fn new(directory: &Path) -> Self {
        let key = directory.join("private.key");
        fs::rename(&key, key.with_extension("away")).expect("cannot rename the key");
        Self(key)
    }

    fn restore(self) {
        fs::rename(self.0.with_extension("away"), &self.0).expect("cannot rename the key");
    }
}

/// Waits until the published API of a container's Alertmanager reports that it has no gossip port.
#[track_caller]
fn wait_until_alone(machine: &Machine) {
    let web = SocketAddr::from(([127, 0, 0, 1], 9093));
    let (status, _) = wait_for("the published API to answer", seconds(30), || {
        let response = http::request(machine, web, "GET", "/api/v2/status", "").ok();
        response.filter(|(code, _)| *code == 200).map(|(_, body)| body)
    });
    assert!(status.contains(r#""status":"disabled""#), "{status}");
}
