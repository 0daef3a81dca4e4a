//! Finds hushwire's table in the rulesets that nftables loads at boot.
//!
//! `nft list ruleset` saves that table with the site's own. After an uninstall, nothing would
//! replace the copy, and its rules would block gossip from the next boot on.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};

use crate::alertmanager::systemd::Service;
use crate::overlay;
use crate::sys::command;

/// The files and directories in which distributions keep their rulesets.
const USUAL_PLACES: [&str; 4] =
    ["/etc/nftables.conf", "/etc/sysconfig/nftables.conf", "/etc/nftables", "/etc/nftables.d"];

/// Returns an obstacle to the uninstall for each saved table of hushwire.
pub(super) fn obstacles() -> Vec<String> {
    let mut pending: Vec<_> = USUAL_PLACES.map(PathBuf::from).into();
    pending.extend(files_of_service());

    let mut obstacles = Vec::new();
    let mut seen = BTreeSet::new();
    while let Some(path) = pending.pop() {
        if !path.canonicalize().is_ok_and(|path| seen.insert(path)) {
            continue;
        }
        let entries = fs::read_dir(&path).into_iter().flatten().flatten();
        pending.extend(entries.map(|entry| entry.path()));

        for (number, line) in (1..).zip(lines(&path)) {
            pending.extend(included_files(&line));
            if let Some(table) = declared_table(&line).filter(|name| overlay::is_our_table(name)) {
                obstacles.push(format!(
                    "{}:{number}: table inet {table}\nThis saved copy would block gossip after the \
                     next boot.\nDelete that table from the file.",
                    path.display()
                ));
            }
        }
    }
    obstacles
}

/// Returns the files that the command of nftables.service names.
fn files_of_service() -> Vec<PathBuf> {
    let Ok(service) = Service::load("nftables.service") else { return Vec::new() };
    let words = service.command().into_iter().map(PathBuf::from);
    words.skip(1).filter(|path| path.is_absolute() && path.is_file()).collect()
}

/// Returns the lines of a regular file, and none for anything else.
fn lines(path: &Path) -> impl Iterator<Item = String> + use<> {
    let file = path.is_file().then(|| File::open(path).ok()).flatten();
    let lines = file.into_iter().flat_map(|file| BufReader::new(file).split(b'\n'));
    lines.map_while(Result::ok).map(String::from_utf8_lossy_owned)
}

/// Returns the files that an `include` line loads. nft looks for a relative path in /etc.
fn included_files(line: &str) -> Vec<PathBuf> {
    let quoted = line.trim_start().strip_prefix("include");
    let Some(pattern) = quoted.and_then(|rest| rest.split('"').nth(1)) else { return Vec::new() };
    let pattern = Path::new("/etc").join(pattern).display().to_string();
    let expanded = command::run("sh", &["-c", r#"IFS=; printf '%s\n' $0"#, &pattern]);
    expanded.unwrap_or_default().lines().map(PathBuf::from).collect()
}

/// Returns the name of the `inet` table that a line creates.
fn declared_table(line: &str) -> Option<&str> {
    let words = line.split([' ', '\t', '\r', '{', ';']).filter(|word| !word.is_empty());
    match words.take(4).collect::<Vec<_>>()[..] {
        ["table", "inet", name, ..] | ["add" | "create", "table", "inet", name] => Some(name),
        _ => None,
    }
}
