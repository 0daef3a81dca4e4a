//! The users and groups of this machine, by name and by id.
//!
//! The static binary has no NSS, so it runs `getent` and `id` to find systemd's dynamic users and
//! the users of a directory service such as LDAP.

use std::collections::BTreeSet;
use std::fs;
use std::ops::RangeInclusive;

use crate::sys::command::run;

/// The uids that systemd allocates to a service with `DynamicUser=`. The service may get a
/// different uid at each start.
pub(crate) const DYNAMIC: RangeInclusive<u32> = 61_184..=65_519;

/// Timeouts for a directory service, in seconds. The parent looks up users, and must not stall.
const USER_TIMEOUT: &str = "0.5";
const GROUP_TIMEOUT: &str = "2";

/// Returns the uid for a user name or a number; `None` if no user has that name at the moment.
pub(crate) fn uid(user: &str) -> Option<u32> {
    user.parse().ok().or_else(|| find(user).map(|(_, uid)| uid))
}

/// Returns the name of a user, or the uid as text if the user has no name.
pub(crate) fn name(uid: u32) -> String {
    find(&uid.to_string()).map_or(uid.to_string(), |(name, _)| name)
}

/// Returns the gid for a group name or a number; `None` if no group has that name.
pub(crate) fn gid(group: &str) -> Option<u32> {
    let by_name = || getent("group", group, GROUP_TIMEOUT)?.split(':').nth(2)?.parse().ok();
    group.parse().ok().or_else(by_name)
}

/// Returns the gids of a user, the primary one first.
pub(crate) fn gids_of(user: &str) -> Option<Vec<u32>> {
    let output = run("timeout", &[GROUP_TIMEOUT, "id", "-G", user]).ok()?;
    output.split_whitespace().map(|gid| gid.parse().ok()).collect()
}

/// Returns the uids in `/etc/passwd`.
pub(crate) fn local_uids() -> BTreeSet<u32> {
    entries(&passwd()).map(|(_, uid)| uid).collect()
}

/// Looks up a user by name or uid.
fn find(user: &str) -> Option<(String, u32)> {
    let find = |passwd: String| {
        let entry = entries(&passwd).find(|(name, uid)| *name == user || uid.to_string() == user);
        entry.map(|(name, uid)| (name.to_owned(), uid))
    };
    find(passwd()).or_else(|| find(passwd_entry(user)?))
}

/// Returns the line that NSS has for a user, in the format of `/etc/passwd`.
pub(super) fn passwd_entry(user: &str) -> Option<String> {
    getent("passwd", user, USER_TIMEOUT)
}

fn getent(database: &str, key: &str, timeout: &str) -> Option<String> {
    run("timeout", &[timeout, "getent", database, key]).ok()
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
