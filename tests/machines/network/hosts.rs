//! Host names for the endpoints of machines.

use std::fs;

use crate::support::Scratch;
use crate::support::lab::Family;
use crate::support::machine::Machine;
use crate::support::tunnel::Identity;

/// A hosts file that only one machine sees.
pub(crate) struct Hosts(Scratch);

impl Hosts {
    pub(crate) fn new(machine: &Machine) -> Self {
        let hosts = Self(Scratch::new("hosts"));
        hosts.set(&[]);
        let file = hosts.0.path().join("hosts").display().to_string();
        machine.run("mount", &["--bind", &file, "/etc/hosts"]);
        hosts
    }

    /// Sets the addresses of `machine2.test`. Writes to the same file, because it is mounted.
    pub(crate) fn set(&self, addresses: &[&str]) {
        let lines = addresses.iter().map(|address| format!("{address} machine2.test\n"));
        let file = self.0.path().join("hosts");
        fs::write(file, lines.collect::<String>()).expect("cannot write a file");
    }
}

/// machine1 knows machine2 by its name. machine2 has no endpoint and cannot initiate.
pub(crate) fn identities() -> Vec<Identity> {
    let mut identities = Identity::all(2, Family::V4, &[Family::V4]);
    identities[0].endpoint = None;
    identities[1].endpoint = Some("machine2.test:51820".to_owned());
    identities
}
