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

pub(super) const PASSWD: &str = "/etc/passwd";

/// Timeouts for a directory service, in seconds. The parent looks up users, and must not stall.
const USER_TIMEOUT: &str = "0.5";
const GROUP_TIMEOUT: &str = "2";

/// Returns the uid for a user name or a number; `None` if no user has that name at the moment.
pub(crate) fn uid(user: &str) -> Option<u32> {
    user.parse().ok().or_else(|| find(user).map(|account| account.uid))
}

/// Returns the name of a user, or the uid as text if the user has no name.
pub(crate) fn name(uid: u32) -> String {
    find(&uid.to_string()).map_or(uid.to_string(), |account| account.name)
}

/// Returns the gid for a group name or a number; `None` if no group has that name.
pub(crate) fn gid(group: &str) -> Option<u32> {
    let by_name = || parse_id(getent("group", group, GROUP_TIMEOUT)?.split(':').nth(2)?);
    group.parse().ok().or_else(by_name)
}

/// Returns the gids of a user, the primary one first.
pub(crate) fn gids_of(user: &str) -> Option<Vec<u32>> {
    let output = run("timeout", &[GROUP_TIMEOUT, "id", "-G", user]).ok()?;
    output.split_whitespace().map(|gid| gid.parse().ok()).collect()
}

/// Returns the uids in `/etc/passwd`.
pub(crate) fn local_uids() -> BTreeSet<u32> {
    accounts(&read(PASSWD)).map(|account| account.uid).collect()
}

/// A line of `/etc/passwd`.
pub(super) struct Account {
    pub(super) name: String,
    pub(super) uid: u32,
    pub(super) gid: u32,
    pub(super) home: String,
}

/// Looks up a user by name or uid.
fn find(user: &str) -> Option<Account> {
    find_in(&read(PASSWD), user).or_else(|| find_by_nss(user))
}

/// Looks up a user by name or uid in a text with the format of `/etc/passwd`.
pub(super) fn find_in(passwd: &str, user: &str) -> Option<Account> {
    accounts(passwd).find(|account| account.name == user || account.uid.to_string() == user)
}

pub(super) fn find_by_nss(user: &str) -> Option<Account> {
    find_in(&getent("passwd", user, USER_TIMEOUT)?, user)
}

fn getent(database: &str, key: &str, timeout: &str) -> Option<String> {
    run("timeout", &[timeout, "getent", database, key]).ok()
}

/// Returns the text of `/etc/passwd` or `/etc/group`, which an image may lack.
pub(super) fn read(path: &str) -> String {
    String::from_utf8_lossy_owned(fs::read(path).unwrap_or_default())
}

fn accounts(passwd: &str) -> impl Iterator<Item = Account> {
    records(passwd).filter_map(|fields| {
        let [name, _, uid, gid, _, home, ..] = fields[..] else { return None };
        let (uid, gid) = (parse_id(uid)?, parse_id(gid)?);
        Some(Account { name: name.to_owned(), uid, gid, home: home.to_owned() })
    })
}

pub(super) fn records(file: &str) -> impl Iterator<Item = Vec<&str>> {
    file.lines().map(|line| line.split(':').collect())
}

/// Parses a uid or gid, except `u32::MAX`. The kernel reads that as "leave the id unchanged", so a
/// command would stay root.
pub(super) fn parse_id(text: &str) -> Option<u32> {
    text.parse().ok().filter(|id| *id != u32::MAX)
}
