//! Applies `strict` to this machine: resolves its users to uids, and warns if the rule matches too much or nothing.

use std::collections::BTreeSet;
use std::fs;
use std::process::{Command, Stdio};

use super::discover::{self, Process};
use crate::config::Config;
use crate::config::strict::Strict;
use crate::overlay::Confined;

/// Returns the sockets that are confined in hushwire's own network namespace.
pub(crate) fn confined(strict: &Strict, config: &Config, is_sidecar: bool) -> Confined {
    match strict {
        Strict::Off => Confined::default(),
        Strict::Users(users) if !is_sidecar => Confined { uids: uids(users), everyone: false },
        _ => Confined { uids: BTreeSet::new(), everyone: !is_elsewhere(config) },
    }
}

/// Returns the warnings of `hushwire check`.
pub(crate) fn warnings(strict: &Strict, config: &Config) -> Vec<String> {
    let port = config.gossip_port();
    let users = match strict {
        Strict::Namespace if !is_elsewhere(config) && super::systemd::is_booted() => {
            return vec![format!(
                "strict = true blocks port {port} outside the tunnel for every process on this machine; name \
                 Alertmanager's user instead"
            )];
        }
        Strict::Users(users) if !is_elsewhere(config) && !discover::is_in_sidecar() => users,
        _ => return Vec::new(),
    };
    let uids = uids(users);
    if uids.is_empty() && config.interface.has_alertmanager {
        let users = users.join(" or ");
        return vec![format!(
            "strict has no effect: this machine has no user {users}; name the user who runs Alertmanager"
        )];
    }
    let warning = |uid: u32| {
        let others = match uid {
            0 => "all programs of root".to_owned(),
            _ => format!("{} (shared user {})", other_programs(uid)?, user_name(uid)),
        };
        Some(format!(
            "strict also blocks port {port} outside the tunnel for {others}; if they need that port, run Alertmanager \
             as a user of its own"
        ))
    };
    uids.into_iter().filter_map(warning).collect()
}

/// Returns the names of the processes that a user runs besides one Alertmanager, if there are any.
fn other_programs(uid: u32) -> Option<String> {
    let all = discover::processes().filter(|it| it.uid() == Some(uid) && it.is_in_this_namespace());
    let (alertmanagers, others): (Vec<_>, Vec<_>) = all.partition(Process::is_alertmanager);
    let names = others.iter().map(Process::name).filter(|name| name != "hushwire");
    let mut names: BTreeSet<_> = names.collect();
    names.extend((alertmanagers.len() > 1).then(|| "a second Alertmanager".to_owned()));
    (!names.is_empty()).then(|| Vec::from_iter(names).join(", "))
}

/// Returns true if the interface is in another network namespace than hushwire.
fn is_elsewhere(config: &Config) -> bool {
    config.docker_plugin || config.interface.netns.is_some()
}

/// Returns the uids of those users that exist on this machine.
pub(crate) fn uids(users: &[String]) -> BTreeSet<u32> {
    let uid = |user: &String| user.parse().ok().or_else(|| account(user).map(|(_, uid)| uid));
    users.iter().filter_map(uid).collect()
}

/// Returns the name of a user, or the uid of one without a name.
pub(crate) fn user_name(uid: u32) -> String {
    account(&uid.to_string()).map_or(uid.to_string(), |(name, _)| name)
}

/// Looks up a user by name or uid. The static binary has no NSS, so `getent` finds dynamic and directory users.
fn account(user: &str) -> Option<(String, u32)> {
    let find = |passwd: String| {
        passwd.lines().find_map(|line| {
            let mut fields = line.split(':');
            let (name, uid) = (fields.next()?, fields.nth(1)?);
            (name == user || uid == user).then_some((name.to_owned(), uid.parse().ok()?))
        })
    };
    fs::read_to_string("/etc/passwd").ok().and_then(find).or_else(|| {
        // An unreachable directory must not stall the parent.
        let mut getent = Command::new("timeout");
        getent.args(["0.5", "getent", "passwd", user]).stdin(Stdio::null());
        find(String::from_utf8(getent.output().ok()?.stdout).ok()?)
    })
}
