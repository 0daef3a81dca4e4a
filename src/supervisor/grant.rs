//! Decides which ids, home directory and capabilities the command of `hushwire run` gets.
//!
//! On a host, the command gets only its user's own privileges. In a container, it also keeps the
//! file access that it would have had without `run`. Otherwise Alertmanager might be unable to read
//! a receiver's token, and would send no pages.

use std::ffi::OsString;
use std::fs;
use std::process::Command;

use rustix::process::getgroups;
use rustix::thread::CapabilitySet;

use crate::deployment::Deployment;
use crate::sys::impersonate::Ids;
use crate::sys::spawn;
use crate::sys::user::User;

/// Makes a command start with only the [`Grant`] of `user`. If `user` is `None`, the command runs
/// as the current user, without capabilities.
pub(crate) fn run_as(command: &mut Command, user: Option<&User>, deployment: &Deployment) {
    match user.map(|user| Grant::to(user, deployment)) {
        Some(Grant { ids, home, capabilities }) => {
            spawn::drop_privileges_in(command.env("HOME", home), Some(ids), capabilities);
        }
        None => spawn::drop_privileges_in(command, None, CapabilitySet::empty()),
    }
}

/// The ids, home directory and capabilities of a command.
struct Grant {
    ids: Ids,
    home: OsString,
    /// The capabilities that the command keeps, if this process has them. Empty unless the command
    /// runs as uid 0.
    capabilities: CapabilitySet,
}

impl Grant {
    fn to(user: &User, deployment: &Deployment) -> Self {
        if *deployment != (Deployment::Run { in_container: true }) {
            let ids = Ids::new(user.uid, user.gid, &user.groups);
            return Self { ids, home: (&user.home).into(), capabilities: CapabilitySet::empty() };
        }

        // The container has started as root, so do not pass on root's own home directory and
        // groups.
        let root = User::root();
        #[expect(clippy::disallowed_methods, reason = "it is Alertmanager's environment")]
        let home = std::env::var_os("HOME").filter(|home| *home != *root.home);
        let capabilities =
            if user.uid == 0 { CapabilitySet::DAC_OVERRIDE } else { CapabilitySet::empty() };
        let home = home.unwrap_or_else(|| (&user.home).into());
        Self { ids: ids_in_container(user, &root), home, capabilities }
    }
}

/// Returns the user's ids, with the groups that Docker or podman has added to this process.
fn ids_in_container(user: &User, root: &User) -> Ids {
    // Some user namespaces forbid any change of the groups. Keep the current groups then, which the
    // container's own user would have had too.
    if fs::read_to_string("/proc/self/setgroups").is_ok_and(|setting| setting.trim() == "deny") {
        return Ids::with_current_groups(user.uid, user.gid);
    }

    let present = getgroups().unwrap_or_default().into_iter().map(|gid| gid.as_raw());
    let added = present.filter(|gid| *gid != 0 && !root.groups.contains(gid));
    let mut groups: Vec<_> = user.groups.iter().copied().chain(added).collect();
    groups.sort_unstable();
    groups.dedup();

    // The kernel refuses the whole list if one group is unmapped. `gid_map` is missing only if the
    // kernel has no user namespaces.
    if let Ok(map) = fs::read_to_string("/proc/self/gid_map") {
        groups.retain(|gid| is_mapped(*gid, &map));
    }
    Ids::new(user.uid, user.gid, &groups)
}

/// Returns true if an id is in a map, whose lines are `FIRST_INSIDE FIRST_OUTSIDE COUNT`.
fn is_mapped(id: u32, map: &str) -> bool {
    map.lines().any(|line| {
        let numbers: Vec<u32> = line.split_whitespace().flat_map(str::parse).collect();
        matches!(numbers[..], [first, _, count] if id >= first && id - first < count)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_is_mapped_only_within_a_range() {
        let map = "         0       1000          1\n        10     100000         90\n";
        let mapped = [0, 1, 9, 10, 99, 100, 1000].map(|id| is_mapped(id, map));
        assert_eq!(mapped, [true, false, false, true, true, false, false]);
        assert!(is_mapped(u32::MAX - 1, "0 0 4294967295\n"));
    }
}
