//! Resolves `USER[:GROUP]` to ids and a home directory, by the rules of `docker run --user`.
//!
//! It reads `/etc/passwd` and `/etc/group` itself, because an image may have no `getent` or `id`.

use super::accounts::{self, Account, parse_id, records};

/// The user that a command runs as.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct User {
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    /// The supplementary groups.
    pub(crate) groups: Vec<u32>,
    pub(crate) home: String,
}

impl User {
    /// Looks up a user and an optional group, each a name or a number.
    pub(crate) fn resolve(spec: &str) -> Result<Self, String> {
        let passwd = accounts::read(accounts::PASSWD);
        let group_file = accounts::read("/etc/group");
        let (user, group) = spec.split_once(':').unwrap_or((spec, ""));

        let mut found = Self::from_files(user, &passwd, &group_file)
            .or_else(|| Self::from_directory_service(user))
            .or_else(|| Self::without_account(user))
            .ok_or_else(|| format!("there is no user {user:?}; give a uid, such as 65534"))?;
        if !group.is_empty() {
            found.gid = find_gid(group, &group_file)
                .ok_or_else(|| format!("there is no group {group:?}; give a gid, such as 65534"))?;
            found.groups = vec![found.gid];
        }
        Ok(found)
    }

    /// Returns the account of uid 0.
    pub(crate) fn root() -> Self {
        let without_account = Self { uid: 0, gid: 0, groups: Vec::new(), home: "/".to_owned() };
        Self::resolve("0").unwrap_or(without_account)
    }

    fn from_files(user: &str, passwd: &str, group_file: &str) -> Option<Self> {
        Some(Self::with_groups(accounts::find_in(passwd, user)?, group_file))
    }

    fn with_groups(Account { name, uid, gid, home }: Account, group_file: &str) -> Self {
        let memberships = records(group_file).filter_map(|fields| match *fields.as_slice() {
            [_, _, gid, members] if members.split(',').any(|member| member == name) => {
                parse_id(gid)
            }
            _ => None,
        });
        let groups = [gid].into_iter().chain(memberships.filter(|group| *group != gid)).collect();
        Self { uid, gid, groups, home }
    }

    /// Looks up a user that only NSS knows, such as one from LDAP.
    fn from_directory_service(user: &str) -> Option<Self> {
        let found = Self::with_groups(accounts::find_by_nss(user)?, "");
        Some(Self { groups: accounts::gids_of(user).unwrap_or(found.groups), ..found })
    }

    /// Returns the user for a uid that has no account. Docker runs such a user with gid 0, so the
    /// files that the user has stored belong to group 0 too.
    fn without_account(uid: &str) -> Option<Self> {
        Some(Self { uid: parse_id(uid)?, gid: 0, groups: Vec::new(), home: "/".to_owned() })
    }
}

fn find_gid(group: &str, group_file: &str) -> Option<u32> {
    if group.bytes().all(|byte| byte.is_ascii_digit()) {
        return parse_id(group);
    }
    let local = records(group_file).find_map(|fields| match *fields.as_slice() {
        [name, _, gid, ..] if name == group => parse_id(gid),
        _ => None,
    });
    local.or_else(|| accounts::gid(group))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PASSWD: &str = "root:x:0:0::/root:/bin/sh\nbroken\nam:x:1000:100::/srv/am:/bin/false\r\n";
    const GROUPS: &str = "disk:x:6:root,spam\nusers:x:100:am\ncerts:x:200:web,am\r\n";

    #[test]
    fn name_and_uid_find_the_same_groups_and_home() {
        let expected = User { uid: 1000, gid: 100, groups: vec![100, 200], home: "/srv/am".into() };
        for user in ["am", "1000"] {
            assert_eq!(User::from_files(user, PASSWD, GROUPS).as_ref(), Some(&expected));
        }
        assert_eq!(find_gid("certs", GROUPS), Some(200));
    }

    #[test]
    fn numbers_need_no_account() {
        let user = |gid, groups| Ok(User { uid: 4_711_000, gid, groups, home: "/".into() });
        assert_eq!(User::resolve("4711000"), user(0, vec![]));
        assert_eq!(User::resolve("4711000:815"), user(815, vec![815]));
    }

    #[test]
    fn unknown_names_and_ids_that_would_leave_root_are_refused() {
        for spec in
            ["", ":1", "no-such-user", "1:no-such-group", "-1", "4294967295", "1:4294967295"]
        {
            assert!(User::resolve(spec).is_err(), "{spec}");
        }
    }
}
