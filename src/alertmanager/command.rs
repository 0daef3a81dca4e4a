//! Finds Alertmanager's binary in the launcher's command, after any prefix such as `env`, `nice`
//! or `tini --`.
//!
//! `systemd/launch.sh` repeats this search, for a machine without the hushwire binary.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::Read;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// The help text of `--config.file`, which identifies an Alertmanager binary. It is stored in two
/// parts, so that hushwire's own binary does not match.
const HELP_TEXT: [&str; 2] = ["Alertmanager configuration", "file name."];

/// Returns the position of Alertmanager's binary in a command. `search_path` is the value of
/// `$PATH`.
pub(crate) fn find_binary(words: &[OsString], search_path: &OsStr) -> Option<usize> {
    let mut candidates = Vec::new();
    for (at, word) in words.iter().enumerate() {
        if let Some(file) = executable(word, search_path)
            && may_be_binary(words, at)
            && is_elf(&file)
        {
            candidates.push((at, file));
        }
    }

    // Check the names of all candidates first, because searching for the help text reads a whole
    // file.
    let named_candidate = candidates.iter().find(|(_, file)| has_alertmanager_name(file));
    let (at, _) =
        named_candidate.or_else(|| candidates.iter().find(|(_, file)| has_help_text(file)))?;
    Some(*at)
}

/// Returns true if the word at `at` can be Alertmanager's binary. The first word always can. A
/// later word can only if nothing but flags follows it, because Alertmanager takes no positional
/// arguments.
fn may_be_binary(words: &[OsString], at: usize) -> bool {
    if at == 0 {
        return true;
    }
    let words: Vec<_> = words.iter().map(|word| word.to_string_lossy()).collect();

    for index in at + 1..words.len() {
        let is_argument = match words[index].as_ref() {
            "--" => index + 1 == words.len(),
            word => {
                word.starts_with("--") || word.starts_with('@') || awaits_value(&words[index - 1])
            }
        };
        if !is_argument {
            return false;
        }
    }

    // A bare name may also be a user or a container, as in `docker start -a alertmanager`.
    let is_bare = at + 1 == words.len() && !words[at].contains('/');
    let previous = &words[at - 1];
    let is_option = previous.starts_with('-') && previous != "--" && !previous.contains('=');
    let may_be_value = is_option || previous.contains(' ');
    !(is_bare && may_be_value)
}

/// Returns true for a long flag whose value may be the next word.
fn awaits_value(word: &str) -> bool {
    word.starts_with("--") && word != "--" && !word.contains('=')
}

/// Returns true if a file is Alertmanager's binary.
pub(crate) fn is_binary(path: &Path) -> bool {
    has_alertmanager_name(path) || has_help_text(path)
}

fn has_alertmanager_name(path: &Path) -> bool {
    path.as_os_str().as_bytes().ends_with(b"alertmanager")
}

/// Returns the file that a word would execute.
pub(crate) fn executable(word: &OsStr, search_path: &OsStr) -> Option<PathBuf> {
    let is_executable = |path: &PathBuf| {
        path.metadata().is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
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

/// Returns true for a compiled program. An unreadable file counts as compiled, because a script
/// must be readable to run.
pub(crate) fn is_elf(path: &Path) -> bool {
    let Ok(mut file) = File::open(path) else { return true };
    let mut start = [0; 4];
    file.read_exact(&mut start).is_ok() && start == *b"\x7fELF"
}

/// Returns true if a binary contains Alertmanager's help text. This recognizes a renamed
/// Alertmanager, but not Grafana, which embeds Alertmanager's cluster code without its flags.
fn has_help_text(path: &Path) -> bool {
    contains(path, &HELP_TEXT.join(" "))
}

/// Returns true if a file of any size contains a text. Returns false if the file cannot be read.
pub(crate) fn contains(path: &Path, text: &str) -> bool {
    const CHUNK_LEN: u64 = 1 << 16;
    let text = text.as_bytes();
    let (Ok(file), Some(first)) = (File::open(path), text.first()) else { return false };

    let mut window = Vec::new();
    while (&file).take(CHUNK_LEN).read_to_end(&mut window).is_ok_and(|count| count > 0) {
        let mut starts = window.iter().enumerate().filter(|(_, byte)| *byte == first);
        if starts.any(|(at, _)| window[at..].starts_with(text)) {
            return true;
        }
        // The text may begin in this chunk, and end in the next.
        window.drain(..window.len().saturating_sub(text.len()));
    }
    false
}

/// Returns the byte offset at which a line of a script or unit seems to invoke Alertmanager.
pub(crate) fn binary_in_line(line: &str) -> Option<usize> {
    const QUOTES: [char; 2] = ['"', '\''];
    let is_argument = |word: &&str| {
        let word = word.trim_start_matches(QUOTES);
        word.starts_with("--") || word.starts_with(['$', '@', '\\'])
    };

    let words: Vec<_> = line.split(' ').collect();
    let mut at = 0;
    for (index, word) in words.iter().enumerate() {
        let is_named = word.trim_matches(['"', '\'', '}']).to_lowercase().ends_with("alertmanager")
            && !word.contains('=');
        let previous = index.checked_sub(1).map_or("", |index| words[index]);
        let next = words[index + 1..].iter().find(|word| !word.is_empty());
        let is_command = next.is_some_and(is_argument) || previous.ends_with("exec");

        if is_named && is_command && !awaits_value(previous) {
            // Skip an opening quote that the word does not close: it encloses the whole command, as
            // in `sh -c '…'`.
            let opens_quote = word.starts_with(QUOTES) && word.matches(QUOTES).count() == 1;
            return Some(at + usize::from(opens_quote));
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
