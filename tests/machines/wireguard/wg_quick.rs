//! A machine without hushwire, which wg-quick connects to two that have it.

use crate::support::lab::{Family, underlay};
use crate::support::machine::Machine;
use crate::support::tunnel::Identity;
use crate::support::{Scratch, guides};

/// Starts another WireGuard as the third of these machines, with the file of the guide.
pub(crate) fn up<'lab>(machine: &'lab Machine, identities: &[Identity]) -> Deleted<'lab> {
    let mut text = guides::block("block:wg-quick-peer");
    for (number, identity) in (1..).zip(identities) {
        let private_key = identity.private_key.to_base64();
        text = text
            .replace(&format!("PUBLIC_KEY_OF_MACHINE{number}"), &identity.public_key())
            .replace(&format!("PRIVATE_KEY_OF_MACHINE{number}"), &private_key)
            .replace(&format!("machine{number}.example.org"), &underlay(number, Family::V4));
    }
    let files = Scratch::new("wg-quick");
    let path = files.path().join("gossip.conf");
    std::fs::write(&path, text).expect("cannot write a file");
    machine.run("wg-quick", &["up", &path.display().to_string()]);
    // wireguard-go runs in the background, and ends with its interface.
    Deleted(machine)
}

/// Deletes the interface `gossip` at the end.
pub(crate) struct Deleted<'lab>(&'lab Machine);

impl Drop for Deleted<'_> {
    fn drop(&mut self) {
        self.0.attempt("ip", &["link", "delete", "gossip"]);
    }
}
