//! The launcher's command: finds Alertmanager among its words, behind any prefix such as `env`, `nice` or `tini --`.
//!
//! `systemd/launch.sh` has the same search, for a machine without the binary.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::Read;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// The help for `--config.file` in every Alertmanager. It is stored in two parts, so that hushwire does not contain it.
const HELP_TEXT: [&str; 2] = ["Alertmanager configuration", "file name."];

/// Returns the position of Alertmanager's binary in a command. `search_path` is the value of `$PATH`.
pub(super) fn find_binary(words: &[OsString], search_path: &OsStr) -> Option<usize> {
    let files: Vec<_> = words.iter().map(|word| executable(word, search_path)).collect();
    let candidates = || {
        let files = files.iter().enumerate().filter(|(at, _)| may_be_binary(words, *at));
        files.filter_map(|(at, file)| Some((at, file.as_deref()?))).filter(|(_, file)| is_elf(file))
    };
    let named = candidates().find(|(_, file)| has_name(file));
    named.or_else(|| candidates().find(|(_, file)| has_help(file))).map(|(at, _)| at)
}

/// Returns true if the words after this one are all flags, as Alertmanager takes no other argument.
fn may_be_binary(words: &[OsString], at: usize) -> bool {
    let words: Vec<_> = words.iter().map(|word| word.to_string_lossy()).collect();
    let rest = &words[at..];
    let is_argument = |(index, pair): (usize, &[_])| {
        let [previous, word]: &[std::borrow::Cow<'_, str>] = pair else { return false };
        let is_value = previous.starts_with("--") && previous != "--" && !previous.contains('=');
        match word.as_ref() {
            "--" => index + 2 == rest.len(),
            word => word.starts_with("--") || word.starts_with('@') || is_value,
        }
    };
    // A bare name may also be a user or a container, as in `docker start -a alertmanager`.
    let may_be_value = |previous: &str| {
        previous.contains(' ')
            || previous.starts_with('-') && previous != "--" && !previous.contains('=')
    };
    let is_doubtful = || rest.len() == 1 && !rest[0].contains('/') && may_be_value(&words[at - 1]);
    at == 0 || rest.windows(2).enumerate().all(is_argument) && !is_doubtful()
}

/// Returns true if a file is Alertmanager's binary.
pub(super) fn is_binary(path: &Path) -> bool {
    has_name(path) || has_help(path)
}

fn has_name(path: &Path) -> bool {
    path.as_os_str().as_bytes().ends_with(b"alertmanager")
}

/// Returns the file that a word would execute.
pub(super) fn executable(word: &OsStr, search_path: &OsStr) -> Option<PathBuf> {
    let is_executable = |path: &PathBuf| {
        path.metadata().is_ok_and(|it| it.is_file() && it.permissions().mode() & 0o111 != 0)
    };
    if word.as_bytes().contains(&b'/') {
        return Some(PathBuf::from(word)).filter(is_executable);
    }
    std::env::split_paths(search_path).map(|directory| directory.join(word)).find(is_executable)
}

/// Returns true if `execvp` certainly finds no file for a word.
pub(crate) fn is_missing(word: &OsStr, search_path: &OsStr) -> bool {
    let is_absent = |path: &Path| matches!(path.try_exists(), Ok(false));
    if word.as_bytes().contains(&b'/') {
        return is_absent(Path::new(word));
    }
    std::env::split_paths(search_path).all(|directory| is_absent(&directory.join(word)))
}

/// Returns true for a compiled program. A script has to be readable, so an unreadable file counts.
pub(super) fn is_elf(path: &Path) -> bool {
    let mut start = [0; 4];
    File::open(path)
        .map_or(true, |mut file| file.read_exact(&mut start).is_ok() && start == *b"\x7fELF")
}

/// Returns true if a binary with another name is an Alertmanager. Grafana has its cluster code, but not its flags.
fn has_help(path: &Path) -> bool {
    contains(path, &HELP_TEXT.join(" "))
}

/// Returns true if a file of any size contains a text.
pub(super) fn contains(path: &Path, text: &str) -> bool {
    const CHUNK_LEN: u64 = 1 << 16;
    let (text, mut window) = (text.as_bytes(), Vec::new());
    let (Ok(file), Some(first)) = (File::open(path), text.first()) else { return false };
    while (&file).take(CHUNK_LEN).read_to_end(&mut window).is_ok_and(|count| count > 0) {
        let mut starts = window.iter().enumerate().filter(|(_, byte)| *byte == first);
        if starts.any(|(at, _)| window[at..].starts_with(text)) {
            return true;
        }
        window.drain(..window.len().saturating_sub(text.len()));
    }
    false
}

/// Returns the position of a word that looks like Alertmanager's binary with its arguments.
pub(super) fn binary_in_line(line: &str) -> Option<usize> {
    let words: Vec<_> = line.split(' ').collect();
    let mut at = 0;
    for (index, word) in words.iter().enumerate() {
        let is_named = word.trim_matches(['"', '\'', '}']).to_lowercase().ends_with("alertmanager")
            && !word.contains('=');
        let previous = index.checked_sub(1).map_or("", |index| words[index]);
        let next = words[index + 1..].iter().find(|word| !word.is_empty());
        let has_arguments = next.is_some_and(|next| {
            ["--", "$", "@", "\\"]
                .iter()
                .any(|it| next.trim_start_matches(['"', '\'']).starts_with(it))
        });
        let is_value = previous.starts_with("--") && previous != "--" && !previous.contains('=');
        if is_named && !is_value && (has_arguments || previous.ends_with("exec")) {
            // A quote that the word does not close belongs to `sh -c`.
            return Some(
                at + usize::from(
                    word.starts_with(['"', '\'']) && word.matches(['"', '\'']).count() == 1,
                ),
            );
        }
        at += word.len() + 1;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn binary_is_found_in_the_lines_of_wrappers() {
        for marked in [
            "exec ^bin/alertmanager/alertmanager \\",
            "^\"$DIR/alertmanager\" \"$@\"",
            "exec nice ^${ALERTMANAGER}  --config.file=a.yml",
            "ExecStart=/bin/sh -c '^/usr/bin/prometheus-alertmanager $ARGS'",
            "cd /opt/alertmanager",
            "--storage.path /var/lib/alertmanager \\",
            "--storage.path=/var/lib/alertmanager \\",
        ] {
            assert_eq!(binary_in_line(&marked.replace('^', "")), marked.find('^'), "{marked}");
        }
    }
}
