//! Analyses the part of a command that precedes Alertmanager's binary. A plain prefix, such as
//! `nice`, passes the arguments on unchanged. A wrapper, such as a script, may drop them or set
//! flags of its own.
//!
//! A script's behaviour cannot be predicted, and Alertmanager refuses a repeated flag. So a flag
//! counts as set if the wrapper's code mentions it anywhere, and the launcher adds no timer flags
//! to a script. When the hushwire binary is missing, `systemd/launch.sh` makes a similar search.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::patterns;
use crate::alertmanager::command::{
    binary_in_line, contains, executable, find_binary, is_binary, is_elf,
};
use crate::alertmanager::flags::{ADVERTISE, Flags, LISTEN};
use crate::alertmanager::words::tokens;
use crate::text::flag;

/// The names of script interpreters, without a version suffix such as the 3 in `python3`.
const INTERPRETERS: &str =
    "sh ash bash dash hush ksh mksh zsh csh tcsh fish execlineb python perl ruby node php lua";
/// How many files of a wrapper are read, including those that it sources or calls, and how many
/// bytes of each.
const MAX_FILES: usize = 64;
const MAX_FILE_LEN: u64 = 16 << 20;
/// The size above which a file without a shebang counts as data, such as a log, and is not
/// searched.
const MAX_PLAIN_FILE_LEN: usize = 256 << 10;
/// The prefixes of our own log lines, after `hushwire: `. The search for flags skips these lines:
/// they quote flags, and a wrapper may read the log of its last start.
const LOG_LINE_PREFIXES: [&str; 4] = ["Alertmanager ", "gossip may ", "migration step ", "the "];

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
    /// `Some` if no word is Alertmanager's binary, or if a script comes before the binary.
    pub(crate) wrapper: Option<Wrapper>,
}

/// A program that stands between the launcher and Alertmanager, and may not pass on its arguments.
#[derive(Default)]
pub(crate) struct Wrapper {
    /// True for a script, a shell line, or a compiled program that names a cluster flag.
    may_set_flags: bool,
    /// True if the wrapper would parse an added flag as one of its own options, and fail.
    refuses_flags: bool,
    /// The error if the launcher cannot read a script. The script may still run, for example as
    /// another user under `sudo`.
    read_error: Option<String>,
    lines: Vec<Line>,
}

/// A line of code, without its comment.
struct Line {
    place: String,
    text: String,
}

/// A word of the command, in front of Alertmanager's binary.
struct Word<'a> {
    text: &'a OsStr,
    /// The executable that the word resolves to, or else the word itself as a path.
    path: PathBuf,
    is_executable: bool,
}

/// The content of the file that a word of the command names.
enum Content {
    /// A file that is not executed, such as the lock file of `flock`, or no file at all.
    Data,
    /// A compiled program.
    Program,
    Script(Vec<Line>),
}

impl Invocation {
    /// Splits a command, which must not be empty.
    pub(crate) fn parse(words: &[OsString], environment: &CommandEnvironment<'_>) -> Self {
        let binary = find_binary(words, environment.search_path);
        let wrapper = Wrapper::find(words, binary, environment);

        // If the binary is not among the words, the flags begin after the last `--`. A `--` at the
        // very end counts only for a script: in `sh -c '… "$@"' --`, it is the shell's `$0`.
        let is_script = wrapper.as_ref().is_some_and(|wrapper| wrapper.may_set_flags);
        let searched = &words[..words.len() - usize::from(!is_script)];
        let end = binary.or(searched.iter().rposition(|word| word == "--")).unwrap_or_default();

        let (prefix, flags) = words.split_at(end + 1);
        Self { prefix: prefix.to_vec(), flags: Flags::parse(flags), wrapper }
    }
}

impl Wrapper {
    /// Returns the wrapper among the words in front of Alertmanager's binary. Returns `None` if
    /// those words are only a plain prefix, such as `nice`.
    ///
    /// `binary` is the index of Alertmanager's binary in `command`. If no word is that binary, we
    /// assume that the command starts Alertmanager indirectly, and so always return a wrapper.
    fn find(
        command: &[OsString],
        binary: Option<usize>,
        environment: &CommandEnvironment<'_>,
    ) -> Option<Self> {
        let end = binary.or_else(|| command.iter().position(|word| is_alertmanager_argument(word)));
        let words = &command[..end.unwrap_or(command.len())];
        let hides_binary = binary.is_none();
        let mut wrapper =
            Self { refuses_flags: hides_binary && refuses_flags(words), ..Self::default() };

        let mut scripts = Vec::new();
        for (index, text) in words.iter().enumerate() {
            let word = Word::resolve(text, environment.search_path);
            let follows_code = wrapper.may_set_flags || hides_binary;
            wrapper.add_word(&word, hides_binary);

            match word.content(follows_code) {
                Ok(Content::Data) => {}
                Ok(Content::Program) => wrapper.read_program(&word.path),
                Ok(Content::Script(lines)) => {
                    wrapper.may_set_flags = true;
                    wrapper.lines.extend(lines);
                    scripts.push(word.path);
                }
                Err(error) if word.may_run_as_script(&words[..index]) => {
                    wrapper.may_set_flags = true;
                    wrapper.read_error =
                        Some(format!("{} cannot be read ({error})", word.path.display()));
                }
                // The unreadable file is data, or a compiled program with execute permission only.
                Err(_) => {}
            }
        }

        if wrapper.may_set_flags {
            wrapper.read_included_sources(&scripts, environment);
        }
        (wrapper.may_set_flags || hides_binary).then_some(wrapper)
    }

    /// Returns true if the wrapper may set a timer flag itself.
    pub(crate) fn may_set_timers(&self) -> bool {
        self.may_set_flags
    }

    /// Returns why adding a flag to the wrapper's command could keep Alertmanager from starting.
    pub(crate) fn why_not_add_flags(&self) -> Option<String> {
        match self.place_of(LISTEN) {
            Some(place) => Some(format!("{place} names a listen address")),
            None if self.refuses_flags => Some("it takes no further flags".to_owned()),
            None => self.read_error.clone(),
        }
    }

    /// Returns where the wrapper mentions this address flag, such as a file name and line number.
    pub(crate) fn place_of(&self, flag: &str) -> Option<&str> {
        self.line_with(flag).map(|line| line.place.as_str())
    }

    /// Returns advice on how to move the launcher into the wrapper, directly in front of
    /// Alertmanager. `launcher` is the launcher's command line.
    pub(crate) fn advice(&self, launcher: &str) -> String {
        let change = self.lines.iter().rev().find_map(|line| line.advice(launcher));
        let change = change
            .unwrap_or_else(|| format!("put `{launcher}` in front of Alertmanager's own binary"));
        let advice = format!("move the launcher into the wrapper: {change}");

        match self.line_with(LISTEN) {
            Some(Line { place, text }) => {
                format!("remove the listen address from {place} (`{}`), or {advice}", text.trim())
            }
            None => advice,
        }
    }

    fn line_with(&self, flag: &str) -> Option<&Line> {
        if let Some(line) = self.lines.iter().find(|line| names_flag(&line.text, flag)) {
            return Some(line);
        }

        // A backslash may continue the flag's name in the next line.
        for (line, next) in self.lines.iter().zip(self.lines.iter().skip(1)) {
            if line.text.ends_with('\\') && names_flag(&format!("{}{}", line.text, next.text), flag)
            {
                return Some(line);
            }
        }
        None
    }

    /// Adds the text of a word, which may be a whole shell command.
    fn add_word(&mut self, word: &Word<'_>, hides_binary: bool) {
        let text = word.text.to_string_lossy();
        let is_phrase = text.contains(char::is_whitespace);
        let place = if is_phrase { "the shell command" } else { "the command" };
        self.lines.extend(text.lines().map(|line| Line::new(place, line)));

        if word.is_interpreter() || (is_phrase && hides_binary) {
            self.may_set_flags = true;
        }
    }

    /// Adds the address flags that a compiled program contains.
    fn read_program(&mut self, path: &Path) {
        // Skip Alertmanager's own binary, which contains every flag. A word can resolve to it by
        // accident, if a user or a container is called `alertmanager`.
        if !contains(path, "--cluster.") || is_binary(path) {
            return;
        }

        self.may_set_flags = true;
        for flag in [LISTEN, ADVERTISE] {
            if contains(path, flag) {
                self.lines.push(Line::new(path.display(), flag));
            }
        }
    }

    /// Adds the values of the variables that the wrapper mentions, and the files that it sources or
    /// calls.
    fn read_included_sources(&mut self, scripts: &[PathBuf], environment: &CommandEnvironment<'_>) {
        let directory = scripts.last().and_then(|path| path.parent()).unwrap_or(Path::new(""));
        let mut directories = vec![directory.to_owned()];
        let mut files: BTreeSet<_> = scripts.iter().cloned().collect();
        let mut variables: Vec<_> = environment.variables.iter().collect();

        // Added lines may refer to further files and variables, so the list grows as we iterate.
        let mut next = 0;
        while let Some(line) = self.lines.get(next) {
            next += 1;
            if line.is_shebang() {
                continue;
            }

            let mut added = Vec::new();
            for (name, value) in variables.extract_if(.., |(name, _)| line.has_token(name)) {
                let place = format!("the variable {}", name.to_string_lossy());
                // Add each word as its own line. A warning quotes the line with the flag, and the
                // variable's other words may be secrets.
                let value = value.to_string_lossy();
                added.extend(value.split_whitespace().map(|word| Line::new(&place, word)));
            }
            for directory in added.iter().chain([line]).flat_map(Line::directories) {
                if directories.len() < MAX_FILES && !directories.contains(&directory) {
                    directories.push(directory);
                }
            }
            let following = self.lines.iter().skip(next).map(|line| line.text.as_str());
            let mut paths = line.included_files(&directories, environment.search_path);
            paths.extend(patterns::files_read(
                &line.text,
                following,
                line.reads_files(),
                &directories,
            ));
            for path in paths.into_iter().filter(|path| path.is_file() && !is_elf(path)) {
                if files.len() < MAX_FILES && files.insert(path.clone()) {
                    // Scripts often skip a file that they cannot read, so an error here must not
                    // keep the launcher from adding its flags.
                    let lines = File::open(&path).and_then(|file| read_lines(file, &path));
                    added.extend(lines.unwrap_or_default());
                }
            }
            self.lines.extend(added);
        }
    }
}

impl<'a> Word<'a> {
    fn resolve(text: &'a OsStr, search_path: &OsStr) -> Self {
        match executable(text, search_path) {
            Some(path) => Self { text, path, is_executable: true },
            None => Self { text, path: text.into(), is_executable: false },
        }
    }

    /// Returns true for an interpreter, or a link to one.
    fn is_interpreter(&self) -> bool {
        // In a minimal image, `env` and `sh` are links to one binary, and differ only by name.
        is_interpreter(&self.path)
            || (self.is_executable
                && self.path.canonicalize().is_ok_and(|target| is_interpreter(&target)))
    }

    /// Reads and classifies the file that the word names. `follows_code` means that an earlier word
    /// may be a script or an interpreter, so any text file counts as a script.
    fn content(&self, follows_code: bool) -> io::Result<Content> {
        if !self.path.is_file() {
            return Ok(Content::Data);
        }
        let file = File::open(&self.path)?;
        if is_elf(&self.path) {
            return Ok(Content::Program);
        }

        let lines = read_lines(file, &self.path)?;
        let is_script = match lines.first().and_then(|line| line.text.strip_prefix("#!")) {
            // A file with only a shebang line is a script only if it names an interpreter.
            // Otherwise the file is only an alias for a compiled program, as in
            // `#!/usr/bin/coreutils --coreutils-prog-shebang=env`.
            Some(shebang) if lines.len() == 1 => {
                shebang.split(' ').map(Path::new).any(is_interpreter)
            }
            Some(_) => true,
            None => self.is_executable,
        };
        Ok(if is_script || follows_code { Content::Script(lines) } else { Content::Data })
    }

    /// Returns true if the word's file, which the launcher cannot read, may still run as a script.
    /// `before` holds the preceding words, such as `sudo`.
    fn may_run_as_script(&self, before: &[OsString]) -> bool {
        // The first word runs as the launcher's user, who could not run an unreadable script. A
        // setuid file is not a script either.
        let Some(previous) = before.last() else { return false };
        let is_setuid =
            self.path.metadata().is_ok_and(|metadata| metadata.mode() & libc::S_ISUID != 0);
        !is_setuid && (self.is_executable || is_interpreter(Path::new(previous)))
    }
}

impl Line {
    fn new(place: impl ToString, text: &str) -> Self {
        Self { place: place.to_string(), text: without_comment(text).to_owned() }
    }

    fn is_shebang(&self) -> bool {
        self.text.starts_with("#!")
    }

    fn has_token(&self, name: &OsStr) -> bool {
        tokens(&self.text).any(|token| name == token)
    }

    /// Returns advice on how to insert `launcher` into this line; `None` unless the line seems to
    /// start Alertmanager.
    fn advice(&self, launcher: &str) -> Option<String> {
        let place = &self.place;
        let line = self.text.trim();
        let (before, command) = line.split_at(binary_in_line(line)?);

        // Advise `exec` if the line lacks it. A shell does not pass SIGTERM on, so Alertmanager
        // would be killed before it has saved its silences.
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
    }

    /// Returns the directories that this line names by an absolute path.
    fn directories(&self) -> impl Iterator<Item = PathBuf> {
        // A token begins with a dash in `${DIR:-/etc/am}`.
        let paths = tokens(&self.text).map(|token| PathBuf::from(token.trim_start_matches('-')));
        paths.filter(|path| path.is_absolute() && path.is_dir())
    }

    /// Returns the line up to its first `>`: an output file may hold the flags of the last start.
    fn code(&self) -> &str {
        self.text.split('>').next().unwrap_or_default()
    }

    fn reads_files(&self) -> bool {
        let code = self.code();
        code.replace("$@", "").contains(['<', '@']) || tokens(code).any(is_file_reader)
    }

    /// Returns the paths of the files that this line may execute or read.
    ///
    /// A path may contain a variable that we cannot expand, so its file name is also looked up in
    /// `directories`. The first of those is the script's own, in which every name is looked up.
    fn included_files(&self, directories: &[PathBuf], search_path: &OsStr) -> Vec<PathBuf> {
        let (code, reads_files) = (self.code(), self.reads_files());

        let mut files = Vec::new();
        for token in tokens(code) {
            let path = Path::new(token.trim_start_matches('@'));
            let name = path.file_name().unwrap_or_default();
            let count = if token.contains('/') && code.contains('$') { usize::MAX } else { 1 };
            let guesses = directories.iter().take(count).map(|directory| directory.join(name));
            for path in guesses.chain([path.to_owned()]) {
                files.extend(executable(path.as_os_str(), search_path));
                if reads_files {
                    files.push(path);
                }
            }
        }
        files
    }
}

/// Returns true if a text names an address flag, however it is quoted or put together.
fn names_flag(text: &str, flag: &str) -> bool {
    let text = text.replace(['"', '\'', '\\'], "");

    // An entrypoint may turn a variable such as `CLUSTER_LISTEN_ADDRESS` into the flag.
    let variable = flag.trim_start_matches('-').replace(['.', '-'], "_");
    if text.to_lowercase().contains(&variable) {
        return true;
    }

    // A script may build the flag as `--cluster.$name`. So a bare `listen-address` counts too,
    // unless it is part of another flag, such as `--web.listen-address`.
    let name = flag.trim_start_matches("--cluster.");
    text.match_indices(name).any(|(at, _)| !ends_in_another_flag(&text[..at]))
}

/// Returns true if a text ends in the prefix of a non-cluster flag, such as `--web.`.
fn ends_in_another_flag(text: &str) -> bool {
    let mut words = text.rsplit(|c: char| !c.is_alphanumeric() && c != '.' && c != '-');
    let last = words.next().unwrap_or_default();
    !last.ends_with("cluster.") && (last.starts_with('-') || last.ends_with("web."))
}

/// Returns true if the words end in `su`, `flock -c` or the like, which would parse any added flag
/// as their own option.
fn refuses_flags(words: &[OsString]) -> bool {
    let last_command = words.rsplit(|word| word == "--").next().unwrap_or_default();
    let mut programs = last_command.iter().map(Path::new);
    if programs.any(|program| program.ends_with("su") || program.ends_with("runuser")) {
        return true;
    }

    let has_shell = words.iter().map(Path::new).any(is_interpreter);
    let has_shell_line = last_command.array_windows().any(|[option, line]| {
        (option == "-c" || option == "--command") && line.to_string_lossy().contains(' ')
    });
    has_shell_line && !has_shell
}

/// Returns true for a command that reads or runs the files among its arguments.
fn is_file_reader(command: &str) -> bool {
    [".", "source", "cat"].contains(&command) || is_interpreter(Path::new(command))
}

/// Returns true for a word that looks like an argument of Alertmanager: an `@file`, or a flag with
/// a dot in its name.
fn is_alertmanager_argument(word: &OsStr) -> bool {
    let word = word.to_string_lossy();
    let name = flag::name(&word);
    word.starts_with('@') || name.starts_with("--") && name.contains('.')
}

fn is_interpreter(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let name = name.trim_end_matches(|c: char| c.is_ascii_digit() || c == '.');
    INTERPRETERS.split(' ').any(|interpreter| interpreter == name)
}

/// Returns the lines of a file that may be code.
fn read_lines(file: File, path: &Path) -> io::Result<Vec<Line>> {
    let mut bytes = Vec::new();
    file.take(MAX_FILE_LEN).read_to_end(&mut bytes)?;
    let has_shebang = bytes.starts_with(b"#!");
    if !has_shebang && bytes.len() > MAX_PLAIN_FILE_LEN {
        return Ok(Vec::new());
    }

    let mut lines = Vec::new();
    for (text, number) in String::from_utf8_lossy(&bytes).lines().zip(1_usize..) {
        let place = format!("{}, line {number}", path.display());
        if has_shebang && number == 1 {
            // Keep the shebang line, which `Line::new` would strip as a comment.
            lines.push(Line { place, text: text.to_owned() });
        } else if has_shebang || !is_our_log_line(text) {
            lines.push(Line::new(place, text));
        }
    }
    Ok(lines)
}

/// Returns true for a line of the launcher's log, even if a timestamp precedes it.
fn is_our_log_line(line: &str) -> bool {
    let mut messages = line.split("hushwire: ").skip(1);
    messages.any(|message| LOG_LINE_PREFIXES.iter().any(|start| message.starts_with(start)))
}

/// Strips the comment from a line. If in doubt, as after a backslash or in a subshell, the rest of
/// the line counts as code.
fn without_comment(line: &str) -> &str {
    if line.trim_start().starts_with('#') {
        return "";
    }

    let mut quote = None;
    for (at, character) in line.char_indices() {
        match (character, quote) {
            ('\\' | '`' | '(', _) => break,
            ('"' | '\'', None) => quote = Some(character),
            (_, Some(open)) if open == character => quote = None,
            (' ' | '\t', None) if begins_comment(&line[at + 1..]) => {
                return &line[..at];
            }
            _ => {}
        }
    }
    line
}

/// Returns true if a word certainly begins a comment. The pattern in `${LINE%% #*}` does not.
fn begins_comment(word: &str) -> bool {
    let Some(rest) = word.strip_prefix('#') else { return false };
    rest.starts_with(|next: char| next.is_ascii_alphabetic() || " \t#-".contains(next))
}
