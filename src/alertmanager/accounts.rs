//! The users of this machine, by name and by uid.

use std::collections::BTreeSet;
use std::fs;
use std::ops::RangeInclusive;
use std::process::{Command, Stdio};

/// The uids that systemd lends to a service with `DynamicUser=`. The next start may get another one.
pub(super) const DYNAMIC: RangeInclusive<u32> = 61_184..=65_519;

/// Returns the uid for a name or a number, if there is such a user now.
pub(crate) fn uid(user: &str) -> Option<u32> {
    user.parse().ok().or_else(|| find(user).map(|(_, uid)| uid))
}

/// Returns the name of a user, or the uid of one without a name.
pub(crate) fn name(uid: u32) -> String {
    find(&uid.to_string()).map_or(uid.to_string(), |(name, _)| name)
}

/// Returns the uids in `/etc/passwd`.
pub(super) fn local_uids() -> BTreeSet<u32> {
    entries(&passwd()).map(|(_, uid)| uid).collect()
}

/// Looks up a user by name or uid. The static binary has no NSS, so `getent` finds dynamic and directory users.
fn find(user: &str) -> Option<(String, u32)> {
    let find = |passwd: String| {
        let entry = entries(&passwd).find(|(name, uid)| *name == user || uid.to_string() == user);
        entry.map(|(name, uid)| (name.to_owned(), uid))
    };
    find(passwd()).or_else(|| {
        // An unreachable directory must not stall the parent.
        let mut getent = Command::new("timeout");
        getent.args(["0.5", "getent", "passwd", user]).stdin(Stdio::null());
        find(String::from_utf8(getent.output().ok()?.stdout).ok()?)
    })
}

fn passwd() -> String {
    String::from_utf8_lossy(&fs::read("/etc/passwd").unwrap_or_default()).into_owned()
}

fn entries(passwd: &str) -> impl Iterator<Item = (&str, u32)> {
    passwd.lines().filter_map(|line| {
        let mut fields = line.split(':');
        Some((fields.next()?, fields.nth(1)?.parse().ok()?))
    })
}
