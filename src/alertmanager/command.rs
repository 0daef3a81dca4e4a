//! The launcher's command: finds Alertmanager among its words, behind any prefix such as `env`, `nice` or `tini --`.
//!
//! Where Alertmanager is hidden in a shell line or a script, nobody can tell whether added flags reach it.
//! `systemd/launch.sh` has the same search, for a machine without the binary.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io::Read;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use super::flags::{Flags, LISTEN};
use crate::sys::file;

/// The help for `--config.file` in every Alertmanager. It is stored in two parts, so that hushwire does not contain it.
const HELP_TEXT: [&str; 2] = ["Alertmanager configuration", "file name."];

/// A command that should start an Alertmanager.
pub(crate) struct Invocation {
    /// The words that the launcher leaves alone, from the program up to Alertmanager's binary.
    pub(crate) prefix: Vec<OsString>,
    pub(crate) flags: Flags,
    /// Present if no word is Alertmanager's binary, or a script comes before it.
    pub(crate) wrapper: Option<Wrapper>,
}

/// A program that stands between the launcher and Alertmanager, and may not pass on its arguments.
#[derive(Default)]
pub(crate) struct Wrapper {
    /// True for a shell or a script. It may set a timer itself, and Alertmanager refuses a repeated flag.
    pub(crate) is_script: bool,
    /// The lines of its scripts and shell words, each with its place.
    lines: Vec<(String, String)>,
}

impl Invocation {
    /// Splits a command, which must not be empty. `search_path` is the value of `$PATH`.
    pub(crate) fn parse(words: &[OsString], search_path: &OsStr) -> Self {
        let files: Vec<_> = words.iter().map(|word| executable(word, search_path)).collect();
        let candidates = || {
            let files = files.iter().enumerate().filter(|(at, _)| may_be_binary(words, *at));
            files.filter_map(|(at, file)| Some((at, file.as_deref()?))).filter(|(_, it)| is_elf(it))
        };
        let binary = candidates()
            .find(|it| has_name(it.1))
            .or_else(|| candidates().find(|it| has_help(it.1)));
        let binary = binary.map(|(at, _)| at);
        let scripts = read_scripts(&words[..binary.unwrap_or(words.len())], &files);
        // In `sh -c '… "$@"' --`, the last word is the name of the shell.
        let searched = &words[..words.len() - usize::from(scripts.is_none())];
        let end = binary.or(searched.iter().rposition(|word| word == "--")).unwrap_or_default();
        let wrapper = match scripts {
            None => binary.is_none().then(Wrapper::default),
            Some(lines) => Some(Wrapper { is_script: true, lines }),
        };
        let (prefix, flags) = words.split_at(end + 1);
        Self { prefix: prefix.to_vec(), flags: Flags::parse(flags), wrapper }
    }
}

impl Wrapper {
    /// Returns true if it gives Alertmanager a listen address of its own, so that a second one would prevent the start.
    pub(crate) fn sets_listen_address(&self) -> bool {
        let text: String = self.lines.iter().map(|(_, line)| format!("{line}\n")).collect();
        text.replace("\\\n", " ").lines().filter(|line| line.contains(LISTEN)).any(|line| {
            // Elsewhere, a script may look for the flag among its arguments, or set it only on request.
            let is_conditional = line.starts_with([' ', '\t'])
                || ["||", "&&", ";", "*"].iter().any(|it| line.contains(it));
            binary_in_line(line).is_some() || !is_conditional
        })
    }

    /// Returns the change that puts `launcher`, a shell line, directly in front of Alertmanager.
    pub(crate) fn advice(&self, launcher: &str) -> String {
        let change = self.lines.iter().rev().find_map(|(place, line)| {
            let line = line.trim();
            let (before, command) = line.split_at(binary_in_line(line)?);
            Some(format!("in {place}, replace `{line}` with `{before}{launcher} {command}`"))
        });
        let general = || format!("put `{launcher}` in front of Alertmanager's own binary");
        format!("move the launcher into the wrapper: {}", change.unwrap_or_else(general))
    }
}

/// Returns the lines of the scripts and shell words in a command, each with its place; `None` if it runs neither.
fn read_scripts(words: &[OsString], files: &[Option<PathBuf>]) -> Option<Vec<(String, String)>> {
    let shells = fs::read_to_string("/etc/shells").unwrap_or_default();
    let shells: Vec<_> = shells.lines().chain(["/bin/sh"]).flat_map(fs::canonicalize).collect();
    let is_shell = |path: &Path| path.canonicalize().is_ok_and(|real| shells.contains(&real));
    let (mut lines, mut has_script) = (Vec::new(), false);
    for (index, (word, file)) in words.iter().zip(files).enumerate() {
        let path = file.as_deref().unwrap_or(Path::new(word));
        // A file that is not executable is data, unless it is the program or follows a shell.
        if path.is_file() && !is_elf(path) && (file.is_some() || index == 0 || has_script) {
            let text = file::read(path, file::MAX_LEN).unwrap_or_default();
            let place = |number| format!("{}, line {number}", path.display());
            let text = String::from_utf8_lossy(&text);
            lines.extend((1..).map(place).zip(text.lines().map(|line| line.to_owned())));
            has_script = true;
        } else if has_script && word.as_bytes().iter().any(u8::is_ascii_whitespace) {
            let (text, place) = (word.to_string_lossy(), "the shell command");
            lines.extend(text.lines().map(|line| (place.to_owned(), line.to_owned())));
        }
        has_script |= is_shell(path);
    }
    lines.retain(|(_, line)| !line.trim_start().starts_with('#'));
    has_script.then_some(lines)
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
fn executable(word: &OsStr, search_path: &OsStr) -> Option<PathBuf> {
    let is_executable = |path: &PathBuf| {
        path.metadata().is_ok_and(|it| it.is_file() && it.permissions().mode() & 0o111 != 0)
    };
    if word.as_bytes().contains(&b'/') {
        return Some(PathBuf::from(word)).filter(is_executable);
    }
    std::env::split_paths(search_path).map(|directory| directory.join(word)).find(is_executable)
}

/// Returns true for a compiled program. A script has to be readable, so an unreadable file counts.
fn is_elf(path: &Path) -> bool {
    let mut start = [0; 4];
    File::open(path)
        .map_or(true, |mut file| file.read_exact(&mut start).is_ok() && start == *b"\x7fELF")
}

/// Returns true if a binary with another name is an Alertmanager. Grafana has its cluster code, but not its flags.
fn has_help(path: &Path) -> bool {
    const CHUNK_LEN: u64 = 1 << 16;
    let (text, mut window) = (HELP_TEXT.join(" "), Vec::new());
    let Ok(file) = File::open(path) else { return false };
    while (&file).take(CHUNK_LEN).read_to_end(&mut window).is_ok_and(|count| count > 0) {
        let mut starts = window.iter().enumerate().filter(|(_, byte)| **byte == b'A');
        if starts.any(|(at, _)| window[at..].starts_with(text.as_bytes())) {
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
