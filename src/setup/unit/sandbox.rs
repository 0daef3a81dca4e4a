//! Finds the files that the systemd service cannot read, because of its sandbox or its user.
//!
//! `check` runs as root outside the sandbox, so the service may be unable to read a file that
//! `check` can.

use std::path::{Path, PathBuf};

use rustix::process::geteuid;

use super::Unit;
use crate::config::{self, Netns};
use crate::sys::accounts;
use crate::sys::impersonate::Ids;

const HOME_DIRECTORIES: [&str; 3] = ["/home", "/root", "/run/user"];
const TEMPORARY_DIRECTORIES: [&str; 2] = ["/tmp", "/var/tmp"];

/// A reason why the service cannot read a file.
pub(crate) struct Obstacle {
    /// The problem and its fix.
    pub(crate) text: String,
    /// False if a command of the unit may still create the file before the start.
    pub(crate) is_certain: bool,
}

/// Whether a file may be made readable for all users.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Content {
    Public,
    Secret,
}

/// Returns the reasons why the service with this configuration file could not read its files.
/// `key_files` are the paths as written in the configuration.
pub(crate) fn obstacles(configuration: &Path, key_files: &[PathBuf]) -> Vec<Obstacle> {
    let Some(unit) = Unit::find(configuration) else { return Vec::new() };
    // Skip the key files that are credentials: systemd reads those itself, outside the sandbox.
    let credentials = unit.user().credentials;
    let keys = key_files.iter().filter(|file| credentials.iter().all(|(name, _)| name != *file));
    let keys = keys.map(|file| (configuration.with_file_name(file), Content::Secret));
    let public = [configuration.to_owned(), Netns::path_beside(configuration)];
    let files = public.map(|file| (file, Content::Public)).into_iter().chain(keys);
    let missing = credentials.iter().map(|(_, source)| source);
    let missing =
        missing.filter(|source| source.is_absolute() && matches!(source.try_exists(), Ok(false)));
    let missing = missing.map(|source| Obstacle {
        text: format!(
            "{}.service does not start without {}, which LoadCredential= names; create it, or change the unit",
            unit.name,
            source.display()
        ),
        is_certain: false,
    });
    files.filter_map(|(file, content)| obstacle(&unit, &file, content)).chain(missing).collect()
}

/// Returns why the service cannot reach a socket, even as root with the drop-in `container.conf`.
pub(crate) fn socket_obstacle(unit: &Unit, socket: &Path) -> Option<String> {
    let paths = [socket.to_owned(), socket.canonicalize().ok()?];
    let denied = || {
        let ancestor = denied_ancestor(unit, "root", &paths)?;
        Some(format!("{} belongs to another user", ancestor.display()))
    };
    why_hidden(unit, &paths).or_else(|| why_hidden_by_private_tmp(unit, &paths)).or_else(denied)
}

fn obstacle(unit: &Unit, file: &Path, content: Content) -> Option<Obstacle> {
    let paths = [std::path::absolute(file).ok()?, file.canonicalize().ok()?];
    let [named, real] = &paths;
    let link =
        if named == real { String::new() } else { format!(", a link to {}", real.display()) };
    let obstacle = |reason: String, is_certain| Obstacle {
        text: format!("{}.service cannot read {}{link}: {reason}", unit.name, named.display()),
        is_certain,
    };
    let with_fix = |reason| format!("{reason}; move the file to /etc/hushwire");
    match why_hidden(unit, &paths)
        .map(with_fix)
        .or_else(|| why_denied_by_mode(unit, &paths, content))
    {
        Some(reason) => Some(obstacle(reason, true)),
        None => {
            why_hidden_by_private_tmp(unit, &paths).map(|reason| obstacle(with_fix(reason), false))
        }
    }
}

/// Returns the unit setting that hides a file. `paths` are the file's given path and its canonical
/// path.
fn why_hidden(unit: &Unit, paths: &[PathBuf; 2]) -> Option<String> {
    let inaccessible = listed_paths(unit, "InaccessiblePaths");
    let inaccessible: Vec<_> = inaccessible.iter().map(String::as_str).collect();
    why_hidden_by(unit, "ProtectHome", &HOME_DIRECTORIES, paths)
        .filter(|_| is_on(unit, "ProtectHome"))
        .or_else(|| why_hidden_by(unit, "InaccessiblePaths", &inaccessible, paths))
}

fn why_hidden_by_private_tmp(unit: &Unit, paths: &[PathBuf; 2]) -> Option<String> {
    why_hidden_by(unit, "PrivateTmp", &TEMPORARY_DIRECTORIES, paths)
        .filter(|_| is_on(unit, "PrivateTmp"))
}

fn why_hidden_by(
    unit: &Unit,
    setting: &str,
    directories: &[&str],
    paths: &[PathBuf; 2],
) -> Option<String> {
    let is_hidden = |directory: &&&str| {
        paths.iter().any(|path| path.starts_with(directory) && !is_bound(unit, path))
    };
    Some(format!("{setting}= hides {}", directories.iter().find(is_hidden)?))
}

fn is_on(unit: &Unit, setting: &'static str) -> bool {
    let value = unit.settings.value(setting);
    matches!(value, Some("yes" | "true" | "on" | "1" | "tmpfs" | "disconnected"))
}

/// Returns true if the unit mounts a path into its sandbox.
fn is_bound(unit: &Unit, path: &Path) -> bool {
    let mut mounts = ["BindPaths", "BindReadOnlyPaths"]
        .into_iter()
        .flat_map(|setting| listed_paths(unit, setting));
    mounts.any(|mount| path.starts_with(mount.split(':').nth(1).unwrap_or(&mount)))
}

fn listed_paths(unit: &Unit, setting: &str) -> Vec<String> {
    let paths = unit.settings.words(setting);
    paths.iter().map(|path| path.trim_start_matches(['-', '+']).to_owned()).collect()
}

/// Returns the reason if the mode of a file, or of a directory above it, denies access to the
/// service's user.
///
/// Only root can test another user's access, so any other caller goes by the mode bits. If root's
/// test is not possible, access counts as allowed, because an obstacle would make `check` fail.
fn why_denied_by_mode(unit: &Unit, paths: &[PathBuf; 2], content: Content) -> Option<String> {
    let needs_access_for_all = content == Content::Public && unit.user().is_unprivileged;
    let hint = needs_access_for_all.then(|| config::access_hint(&paths[0])).flatten();
    if !geteuid().is_root() {
        return hint;
    }

    let default = if unit.user().is_unprivileged { &unit.name } else { "root" };
    let user = unit.settings.value("User").unwrap_or(default);
    let overrides_modes =
        |capabilities: Vec<String>| capabilities.iter().any(|name| name.starts_with("CAP_DAC_"));
    if unit.capabilities().map_or_else(|| accounts::uid(user) == Some(0), overrides_modes) {
        return None;
    }
    let ancestor = denied_ancestor(unit, user, paths)?;
    Some(format!(
        "it runs as {user} without CAP_DAC_OVERRIDE, and the mode of {} denies that user; {}",
        ancestor.display(),
        hint.as_deref().unwrap_or("change its owner or mode")
    ))
}

/// Returns the file, or the directory above it, whose mode denies access to `user`. Assumes that
/// the user has no capabilities.
fn denied_ancestor(unit: &Unit, user: &str, [named, real]: &[PathBuf; 2]) -> Option<PathBuf> {
    let ids = ids_of(unit, user)?;
    // Report the topmost denied ancestor, because everything below it is denied too. Try the
    // canonical path first, because a symbolic link to a denied directory is also denied.
    let denied = |path: &Path| {
        path.ancestors().filter(|ancestor| ids.is_denied(ancestor)).last().map(Path::to_owned)
    };
    denied(real).or_else(|| denied(named))
}

/// Returns the ids with which systemd starts the service, if all of them can be looked up.
fn ids_of(unit: &Unit, user: &str) -> Option<Ids> {
    // A dynamic user does not exist before the service starts, and owns no file. So test with an
    // unused uid.
    let unused = *accounts::DYNAMIC.end();
    let (uid, mut gids) = match accounts::uid(user) {
        Some(uid) => (uid, accounts::gids_of(user)?),
        None => unit.user().is_unprivileged.then(|| (unused, vec![unused]))?,
    };
    if let Some(group) = unit.settings.value("Group") {
        *gids.first_mut()? = accounts::gid(group)?;
    }
    for group in unit.settings.words("SupplementaryGroups") {
        gids.push(accounts::gid(&group)?);
    }
    Some(Ids::new(uid, *gids.first()?, &gids))
}
