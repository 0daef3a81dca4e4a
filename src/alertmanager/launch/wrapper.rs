//! Tells a wrapper from a plain prefix, and finds the flags that the launcher must not repeat behind it.
//!
//! A script's behaviour cannot be predicted, and Alertmanager refuses a repeated flag. So a flag counts as set wherever the
//! code names it, and a script gets no timers. `systemd/launch.sh` reads the same text, for a machine without the binary.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use crate::alertmanager::command::{
    binary_in_line, contains, executable, find_binary, is_binary, is_elf,
};
use crate::alertmanager::flags::{ADVERTISE, Flags, LISTEN};

/// The programs that run text, without a version at the end of their names.
const INTERPRETERS: &str =
    "sh ash bash dash hush ksh mksh zsh csh tcsh fish execlineb python perl ruby node php lua";
/// Limits for what a wrapper includes or calls, and for each file.
const MAX_FILES: usize = 64;
const MAX_FILE_LEN: u64 = 16 << 20;
/// A larger file without a shebang is data, such as a log.
const MAX_PLAIN_FILE_LEN: usize = 256 << 10;
/// How our own log lines begin, after `hushwire: `. They quote flags, and a wrapper may read the log of its last start.
const LOG_LINES: [&str; 4] = ["Alertmanager ", "gossip may ", "migration step ", "the "];

/// The environment in which the launcher's command runs.
pub(crate) struct CommandEnvironment<'a> {
    /// The value of `$PATH`.
    pub(crate) search_path: &'a OsStr,
    pub(crate) variables: &'a [(OsString, OsString)],
}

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
    /// True for a script, a shell line, or a compiled program that names a cluster flag.
    may_set_flags: bool,
    /// True if it would take another flag as its own, and fail.
    refuses_flags: bool,
    lines: Vec<Line>,
}

/// A line of code, without its comment.
struct Line {
    place: String,
    text: String,
}

impl Invocation {
    /// Splits a command, which must not be empty.
    pub(crate) fn parse(words: &[OsString], environment: &CommandEnvironment<'_>) -> Self {
        let binary = find_binary(words, environment.search_path);
        let wrapper = Wrapper::find(words, binary, environment);
        // In `sh -c '… "$@"' --`, the last word is the name of the shell.
        let is_script = wrapper.as_ref().is_some_and(|wrapper| wrapper.may_set_flags);
        let searched = &words[..words.len() - usize::from(!is_script)];
        let end = binary.or(searched.iter().rposition(|word| word == "--")).unwrap_or_default();
        let (prefix, flags) = words.split_at(end + 1);
        Self { prefix: prefix.to_vec(), flags: Flags::parse(flags), wrapper }
    }
}

impl Wrapper {
    /// Returns the wrapper among the words in front of Alertmanager's binary; `None` for a plain prefix.
    ///
    /// Without a `binary`, Alertmanager is hidden in one of the words.
    fn find(
        command: &[OsString],
        binary: Option<usize>,
        environment: &CommandEnvironment<'_>,
    ) -> Option<Self> {
        let first_flag = || command.iter().position(|word| is_for_alertmanager(word));
        let words = &command[..binary.or_else(first_flag).unwrap_or(command.len())];
        let refuses_flags = binary.is_none() && refuses_flags(words);
        let mut wrapper = Self { refuses_flags, ..Self::default() };
        let mut scripts = Vec::new();
        for word in words {
            scripts.extend(wrapper.read_word(word, binary.is_some(), environment.search_path));
        }
        if wrapper.may_set_flags {
            wrapper.read_included(&scripts, environment);
        }
        (wrapper.may_set_flags || binary.is_none()).then_some(wrapper)
    }

    /// Returns true if it may set a timer itself.
    pub(crate) fn may_set_timers(&self) -> bool {
        self.may_set_flags
    }

    /// Returns why one more flag could keep Alertmanager from starting.
    pub(crate) fn objection(&self) -> Option<String> {
        match self.place_of(LISTEN) {
            Some(place) => Some(format!("{place} names a listen address")),
            None => self.refuses_flags.then(|| "it takes no further flags".to_owned()),
        }
    }

    /// Returns where it names an address flag.
    pub(crate) fn place_of(&self, flag: &str) -> Option<&str> {
        self.line_with(flag).map(|line| line.place.as_str())
    }

    /// Returns the change that puts `launcher`, a shell line, directly in front of Alertmanager.
    pub(crate) fn advice(&self, launcher: &str) -> String {
        let change = self.lines.iter().rev().find_map(|Line { place, text }| {
            let line = text.trim();
            let (before, command) = line.split_at(binary_in_line(line)?);
            // A shell does not pass SIGTERM on, so Alertmanager would be killed before it has saved its silences.
            let (exec, note) = if tokens(before).any(|token| token == "exec") {
                ("", "")
            } else if before.is_empty() && !command.contains(['&', '|', ';']) {
                ("exec ", ", as the last command")
            } else {
                ("", ". A shell must start it with `exec`, or it cannot stop cleanly")
            };
            Some(format!(
                "in {place}, replace `{line}` with `{before}{exec}{launcher} {command}`{note}"
            ))
        });
        let general = || format!("put `{launcher}` in front of Alertmanager's own binary");
        let removal = self.line_with(LISTEN).map(|Line { place, text }| {
            format!("remove the listen address from {place} (`{}`), or ", text.trim())
        });
        let (removal, change) = (removal.unwrap_or_default(), change.unwrap_or_else(general));
        format!("{removal}move the launcher into the wrapper: {change}")
    }

    fn line_with(&self, flag: &str) -> Option<&Line> {
        let whole = self.lines.iter().find(|line| names(&line.text, flag));
        let is_continued = |pair: &&[Line]| {
            pair[0].text.ends_with('\\') && names(&(pair[0].text.clone() + &pair[1].text), flag)
        };
        let split = || self.lines.windows(2).find(is_continued).map(|pair| &pair[0]);
        whole.or_else(split)
    }

    /// Reads a word of the command, and the file that it names. Returns that file if it is a script.
    fn read_word(&mut self, word: &OsStr, has_binary: bool, search: &OsStr) -> Option<PathBuf> {
        let text = word.to_string_lossy();
        let is_phrase = text.contains(char::is_whitespace);
        let place = if is_phrase { "the shell command" } else { "the command" };
        self.lines.extend(text.lines().map(|line| Line::new(place, line)));
        let program = executable(word, search);
        let path = program.clone().unwrap_or_else(|| word.into());
        let follows_code = self.may_set_flags || !has_binary;
        // In a minimal image, `env` and `sh` are links to one file. Only the name tells them apart.
        self.may_set_flags |= is_interpreter(&path)
            || path.canonicalize().is_ok_and(|real| program.is_some() && is_interpreter(&real))
            || is_phrase && !has_binary;
        if !path.is_file() {
            return None;
        }
        if is_elf(&path) {
            self.read_program(&path);
            return None;
        }
        let lines = read_lines(&path);
        let shebang = lines.first().and_then(|line| line.text.strip_prefix("#!"));
        // Such links may also be files of one line, as in `#!/usr/bin/coreutils --coreutils-prog-shebang=env`.
        let is_link = lines.len() == 1
            && shebang.is_some_and(|line| !line.split(' ').map(Path::new).any(is_interpreter));
        // Any other file is data, such as the lock of `flock`.
        let is_script = follows_code || !is_link && (program.is_some() || shebang.is_some());
        is_script.then(|| {
            self.may_set_flags = true;
            self.lines.extend(lines);
            path
        })
    }

    fn read_program(&mut self, path: &Path) {
        // Alertmanager's binary may be named as a user or a container.
        if contains(path, "--cluster.") && !is_binary(path) {
            self.may_set_flags = true;
            let flags = [LISTEN, ADVERTISE].into_iter().filter(|flag| contains(path, flag));
            self.lines.extend(flags.map(|flag| Line::new(path.display(), flag)));
        }
    }

    /// Adds the variables that the text names, and the files that it includes or calls.
    fn read_included(&mut self, scripts: &[PathBuf], environment: &CommandEnvironment<'_>) {
        let directory = scripts.last().and_then(|path| path.parent()).unwrap_or(Path::new(""));
        let mut files = BTreeSet::from_iter(scripts.iter().cloned());
        let mut variables = Vec::from_iter(environment.variables);
        let mut next = 0;
        while let Some(line) = self.lines.get(next) {
            next += 1;
            let mut added = Vec::new();
            let is_named = |(name, _): &mut &(OsString, OsString)| {
                !line.is_shebang() && tokens(&line.text).any(|token| *name == token)
            };
            for (name, value) in variables.extract_if(.., is_named) {
                let place = format!("the variable {}", name.to_string_lossy());
                // One word at a time, so that a warning quotes no secret beside the flag.
                let value = value.to_string_lossy();
                added.extend(value.split_whitespace().map(|word| Line::new(&place, word)));
            }
            for path in line.included(directory, environment.search_path) {
                if files.len() < MAX_FILES && files.insert(path.clone()) {
                    added.extend(read_lines(&path));
                }
            }
            self.lines.extend(added);
        }
    }
}

impl Line {
    fn new(place: impl ToString, text: &str) -> Self {
        Self { place: place.to_string(), text: without_comment(text).to_owned() }
    }

    fn is_shebang(&self) -> bool {
        self.text.starts_with("#!")
    }

    /// Returns the text files that it executes or reads. A path with a variable is looked for in `directory`.
    fn included(&self, directory: &Path, search_path: &OsStr) -> Vec<PathBuf> {
        // A file that it writes may hold the flags of the last start.
        let code = self.text.split('>').next().filter(|_| !self.is_shebang()).unwrap_or_default();
        let is_reader = |token| [".", "source", "cat"].contains(&token);
        let reads = code.replace("$@", "").contains(['<', '@'])
            || tokens(code).any(|token| is_reader(token) || is_interpreter(Path::new(token)));
        let mut files = Vec::new();
        for token in tokens(code) {
            let path = Path::new(token.trim_start_matches('@'));
            let beside = directory.join(path.file_name().unwrap_or_default());
            for path in [path, &beside] {
                files.extend(executable(path.as_os_str(), search_path));
                files.extend(reads.then(|| path.to_owned()));
            }
        }
        files.retain(|path| path.is_file() && !is_elf(path));
        files
    }
}

/// Returns true if a text names an address flag, however it is quoted or put together.
fn names(text: &str, flag: &str) -> bool {
    let text = text.replace(['"', '\'', '\\'], "");
    let variable = flag.trim_start_matches('-').replace(['.', '-'], "_");
    let is_cluster_flag = |(at, _)| {
        let mut words = text[..at].rsplit(|c: char| !c.is_alphanumeric() && c != '.' && c != '-');
        let start = words.next().unwrap_or_default();
        // In `--cluster.$name`, the name stands elsewhere. Only another flag's start rules that out.
        start.ends_with("cluster.") || !start.starts_with('-') && !start.ends_with("web.")
    };
    text.to_lowercase().contains(&variable)
        || text.match_indices(flag.trim_start_matches("--cluster.")).any(is_cluster_flag)
}

/// Returns true if the words end in a command for `su`, `flock -c` or the like, which parse all later options.
fn refuses_flags(words: &[OsString]) -> bool {
    let is_su = |word: &OsString| ["su", "runuser"].iter().any(|su| Path::new(word).ends_with(su));
    let is_line = |pair: &[OsString]| {
        (pair[0] == "-c" || pair[0] == "--command") && pair[1].to_string_lossy().contains(' ')
    };
    let has_shell = words.iter().map(Path::new).any(is_interpreter);
    let last = words.rsplit(|word| word == "--").next().unwrap_or_default();
    last.iter().any(is_su) || !has_shell && last.windows(2).any(is_line)
}

/// Returns true for an `@file`, or a flag with a dot in its name.
fn is_for_alertmanager(word: &OsStr) -> bool {
    let word = word.to_string_lossy();
    let name = word.split('=').next().unwrap_or_default();
    word.starts_with('@') || name.starts_with("--") && name.contains('.')
}

fn is_interpreter(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let name = name.trim_end_matches(|c: char| c.is_ascii_digit() || c == '.');
    INTERPRETERS.split(' ').any(|interpreter| interpreter == name)
}

/// Returns the paths and names in a line.
fn tokens(line: &str) -> impl Iterator<Item = &str> {
    let parts = line.split(|c: char| !c.is_ascii_alphanumeric() && !"_./@-".contains(c));
    parts.filter(|token| !token.is_empty())
}

/// Returns the lines of a file that may be code.
fn read_lines(path: &Path) -> Vec<Line> {
    let mut bytes = Vec::new();
    let _ = File::open(path).and_then(|file| file.take(MAX_FILE_LEN).read_to_end(&mut bytes));
    let has_shebang = bytes.starts_with(b"#!");
    if !has_shebang && bytes.len() > MAX_PLAIN_FILE_LEN {
        return Vec::new();
    }

    let mut lines = Vec::new();
    for (text, number) in String::from_utf8_lossy(&bytes).lines().zip(1_usize..) {
        let place = format!("{}, line {number}", path.display());
        if has_shebang && number == 1 {
            // The kernel runs this line.
            lines.push(Line { place, text: text.to_owned() });
        } else if has_shebang || !is_our_log_line(text) {
            lines.push(Line::new(place, text));
        }
    }
    lines
}

/// Returns true for a line of the launcher's log, also behind a timestamp.
fn is_our_log_line(line: &str) -> bool {
    let mut messages = line.split("hushwire: ").skip(1);
    messages.any(|message| LOG_LINES.iter().any(|start| message.starts_with(start)))
}

/// Returns a line up to its comment. In doubt, as after a backslash, the rest counts as code.
fn without_comment(line: &str) -> &str {
    if line.trim_start().starts_with('#') {
        return "";
    }

    let mut quote = None;
    for (at, character) in line.char_indices() {
        match (character, quote) {
            ('\\', _) => break,
            ('"' | '\'', None) => quote = Some(character),
            (_, Some(open)) if open == character => quote = None,
            (' ' | '\t', None) if matches!(line.get(at + 1..at + 3), Some("# " | "#-")) => {
                return &line[..at];
            }
            _ => {}
        }
    }
    line
}
