//! Decides whether a user without capabilities may read a file, as the kernel does by mode and ACL (acl(5)).
//!
//! A refusal stops `check`, so whatever is unknown counts as allowed.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::{Command, Stdio};

use rustix::fs::getxattr;

use crate::alertmanager::accounts;

// The tags of ACL entries (linux/posix_acl.h).
const NAMED_USER: u16 = 0x02;
const OWNING_GROUP: u16 = 0x04;
const NAMED_GROUP: u16 = 0x08;
/// The largest extended attribute (xattr(7)).
const MAX_ATTRIBUTE_LEN: usize = 64 << 10;

/// The identity of a process.
pub(super) struct Account {
    /// `None` for a user that systemd allocates at the start.
    pub(super) uid: Option<u32>,
    /// `None` if they cannot be looked up.
    groups: Option<BTreeSet<u32>>,
}

impl Account {
    /// Looks up a user, who also has the supplementary groups. `group` replaces the primary one.
    pub(super) fn find<'a>(
        user: &str,
        is_dynamic: bool,
        group: Option<&'a str>,
        supplementary: impl Iterator<Item = &'a str>,
    ) -> Self {
        let uid = accounts::uid(user);
        let own = match uid {
            Some(_) => output_of(&["id", "-G", user]),
            None => is_dynamic.then(String::new),
        };
        let groups = own.and_then(|own| {
            // `id` prints the primary group first.
            let own = own.split_whitespace().skip(usize::from(group.is_some())).map(gid_of);
            own.chain(supplementary.chain(group).map(gid_of)).collect()
        });
        Self { uid, groups }
    }

    /// Returns true unless this account surely cannot read a file, or search a directory.
    pub(super) fn may_read(&self, path: &Path) -> bool {
        let Ok(metadata) = fs::metadata(path) else { return true };
        // An NFS server decides by rules of its own.
        if attribute(path, "system.nfs4_acl").is_some() {
            return true;
        }
        let acl = attribute(path, "system.posix_acl_access").unwrap_or_default();
        let needed = if metadata.is_dir() { 0o1 } else { 0o4 };
        self.permissions(metadata.uid(), metadata.gid(), metadata.mode(), &acl) & needed != 0
    }

    /// Returns the permission bits that apply to this account. `acl` is empty for a file without one.
    fn permissions(&self, owner: u32, group: u32, mode: u32, acl: &[u8]) -> u32 {
        if self.uid == Some(owner) {
            return mode >> 6 & 0o7;
        }
        // With an ACL, the group bits of the mode are its mask.
        let (mask, others) = (mode >> 3 & 0o7, mode & 0o7);
        let mut groups = Vec::from_iter(acl.is_empty().then_some((group, mask)));
        for entry in acl.get(4..).unwrap_or_default().chunks_exact(8) {
            let &[t0, t1, bits, _, a, b, c, d] = entry else { continue };
            let (id, bits) = (u32::from_le_bytes([a, b, c, d]), u32::from(bits) & mask);
            match u16::from_le_bytes([t0, t1]) {
                NAMED_USER if self.uid == Some(id) => return bits,
                OWNING_GROUP => groups.push((group, bits)),
                NAMED_GROUP => groups.push((id, bits)),
                _ => {}
            }
        }
        let Some(own) = &self.groups else { return mask | others };
        let matching = groups.iter().filter(|(id, _)| own.contains(id)).map(|(_, bits)| *bits);
        matching.reduce(|all, bits| all | bits).unwrap_or(others)
    }
}

fn attribute(path: &Path, name: &str) -> Option<Vec<u8>> {
    let mut value = vec![0; MAX_ATTRIBUTE_LEN];
    let len = getxattr(path, name, &mut value[..]).ok()?;
    value.truncate(len);
    Some(value)
}

fn gid_of(group: &str) -> Option<u32> {
    let by_name = || output_of(&["getent", "group", group])?.split(':').nth(2)?.parse().ok();
    group.parse().ok().or_else(by_name)
}

/// Returns the output of a lookup. The static binary has no NSS, and a directory service may not respond.
fn output_of(command: &[&str]) -> Option<String> {
    let output =
        Command::new("timeout").arg("2").args(command).stdin(Stdio::null()).output().ok()?;
    String::from_utf8(output.stdout).ok().filter(|_| output.status.success())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn acl(entries: &[(u16, u16, u32)]) -> Vec<u8> {
        let encode = |&(tag, bits, id): &(u16, u16, u32)| {
            [&tag.to_le_bytes()[..], &bits.to_le_bytes(), &id.to_le_bytes()].concat()
        };
        2_u32.to_le_bytes().into_iter().chain(entries.iter().flat_map(encode)).collect()
    }

    #[test]
    fn first_matching_class_decides() {
        let account = Account { uid: Some(7), groups: Some([70, 71].into()) };
        let none = Vec::new();
        for (owner, group, mode, acl, expected) in [
            (7, 0, 0o044, &none, 0),
            (0, 71, 0o640, &none, 4),
            (0, 72, 0o640, &none, 0),
            (0, 71, 0o604, &none, 0),
            (0, 0, 0o640, &acl(&[(NAMED_USER, 4, 7), (OWNING_GROUP, 0, 0)]), 4),
            (0, 0, 0o600, &acl(&[(NAMED_USER, 4, 7), (OWNING_GROUP, 0, 0)]), 0),
            (0, 70, 0o640, &acl(&[(NAMED_USER, 4, 8), (OWNING_GROUP, 0, 0)]), 0),
            (0, 70, 0o640, &acl(&[(OWNING_GROUP, 0, 0), (NAMED_GROUP, 4, 71)]), 4),
        ] {
            assert_eq!(account.permissions(owner, group, mode, acl), expected, "{mode:o} {acl:?}");
        }
        assert_eq!(Account { groups: None, ..account }.permissions(0, 72, 0o640, &none), 4);
    }

    #[test]
    fn acl_of_a_file_is_read() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let gid = file.as_file().metadata().unwrap().gid();
        let account = Account { uid: None, groups: Some([gid].into()) };
        // The owner, the mask and the others have these tags. Both ACLs result in the mode 640.
        for bits in [0, 4] {
            let groups = [(OWNING_GROUP, 0, 0), (NAMED_GROUP, bits, gid)];
            let acl = acl(&[&[(0x01, 6, 0)], &groups[..], &[(0x10, 4, 0), (0x20, 0, 0)]].concat());
            let flags = rustix::fs::XattrFlags::empty();
            rustix::fs::setxattr(file.path(), "system.posix_acl_access", &acl, flags).unwrap();
            assert_eq!(account.may_read(file.path()), bits != 0);
        }
    }
}
