//! Finds the files that a shell script reads through a pattern, such as `/etc/conf.d/*.env`.
//!
//! A script that merely lists such files, or renders its configuration from them, must still get
//! the overlay's flags. In doubt, a pattern counts, or Alertmanager could get a flag twice.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use crate::alertmanager::words::tokens;

/// The endings of files that hold no shell code, such as a Compose file with Alertmanager's flags.
const DATA_SUFFIXES: [&str; 4] = [".yml", ".yaml", ".json", ".tmpl"];
/// Commands that do not print the content of their files.
const SILENT_COMMANDS: &str =
    "[ [[ test ls rm cp mv ln chmod chown touch stat gzip echo printf logger";
/// The words that may stand in front of a command.
const KEYWORDS: &str = "if then elif else while until do ! { (";

/// Returns the files that `line` reads through a pattern, directly or in the body of a loop.
///
/// `following` has the lines after it. `reads_files` says whether the line itself reads its files.
/// A directory that contains a variable is looked up with each of `directories` as its value.
pub(super) fn files_read<'a>(
    line: &'a str,
    following: impl Iterator<Item = &'a str> + Clone,
    reads_files: bool,
    directories: &[PathBuf],
) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for (index, command) in commands(line).enumerate().filter(|(_, text)| text.contains('*')) {
        let rest = commands(line).skip(index + 1).chain(following.clone().flat_map(commands));
        let uses: Vec<_> = match loop_variable(command) {
            Some(name) => loop_body(rest.clone())
                .filter(|text| tokens(text).any(|token| token == name))
                .collect(),
            None if reads_files => vec![command],
            None => continue,
        };

        // The script may source a file that it has written.
        let sources_later = rest.clone().any(is_source);
        let may_read =
            uses.iter().any(|text| prints_files(text) && (sources_later || !has_output(text)));
        let is_sourced = uses.into_iter().any(is_source);
        for path in command.split_whitespace().flat_map(|word| matching(word, directories)) {
            let is_data = DATA_SUFFIXES.iter().any(|end| path.to_string_lossy().ends_with(end));
            if is_sourced || may_read && !is_data {
                files.push(path);
            }
        }
    }
    files
}

fn commands(line: &str) -> impl Iterator<Item = &str> + Clone {
    line.split(';').flat_map(|part| part.split("&&")).flat_map(|part| part.split("||"))
}

fn loop_variable(command: &str) -> Option<&str> {
    tokens(command).skip_while(|token| *token != "for").nth(1)
}

/// Returns the commands up to the `done` of the loop that has just begun.
fn loop_body<'a>(commands: impl Iterator<Item = &'a str>) -> impl Iterator<Item = &'a str> {
    let mut depth = 0;
    commands.take_while(move |command| match command.split_whitespace().next() {
        Some("do") => {
            depth += 1;
            true
        }
        Some("done") => {
            depth -= 1;
            depth > 0
        }
        _ => true,
    })
}

fn program(command: &str) -> &str {
    let mut words = command.split_whitespace();
    words.find(|word| KEYWORDS.split(' ').all(|keyword| keyword != *word)).unwrap_or_default()
}

fn is_source(command: &str) -> bool {
    matches!(program(command), "." | "source")
}

/// Returns true unless a command is known to use only the names of its files.
fn prints_files(command: &str) -> bool {
    let command = command.replace("$(basename", "").replace("$(dirname", "");
    let is_silent = SILENT_COMMANDS.split(' ').any(|name| name == program(&command));
    !is_silent || command.contains("$(") || command.contains('`')
}

/// Returns true if a command redirects its standard output.
fn has_output(command: &str) -> bool {
    command.replace("2>", "").contains('>')
}

/// Returns the files that a word matches, if it is a pattern.
fn matching(word: &str, directories: &[PathBuf]) -> Vec<PathBuf> {
    let word = word.replace(['"', '\''], "");
    let Some((directory, name)) = word.trim_end_matches([')', '`']).rsplit_once('/') else {
        return Vec::new();
    };
    let (Some((prefix, _)), Some((_, suffix))) = (name.split_once('*'), name.rsplit_once('*'))
    else {
        return Vec::new();
    };
    let below = match directory.rsplit_once('$') {
        Some((_, variable)) => {
            // Braces may hold a slash, as in `${0%/*}`.
            let rest = variable.rsplit('}').next().unwrap_or_default();
            rest.split_once('/').unwrap_or_default().1
        }
        None => directory,
    };

    // Joining an absolute path yields that path.
    let searched: BTreeSet<_> = directories.iter().map(|parent| parent.join(below)).collect();
    let entries = searched.iter().flat_map(fs::read_dir).flatten().flatten();
    let is_match = |name: &str| name.starts_with(prefix) && name.ends_with(suffix);
    entries
        .filter(|entry| is_match(&entry.file_name().to_string_lossy()))
        .map(|entry| entry.path())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pattern_counts_only_if_its_files_can_become_flags() {
        let directory = tempfile::tempdir().unwrap();
        for name in ["a.env", "b.yml"] {
            fs::write(directory.path().join(name), "").unwrap();
        }
        for (script, expected) in [
            ("for f in $D/*.env; do . $f; done", "a.env"),
            ("for f in \"$D\"/*.env\ndo\n  [ -r \"$f\" ] && source \"${f}\"\ndone", "a.env"),
            ("for f in $D/*.env; do A=\"$A $(sed /^#/d $f)\"; done", "a.env"),
            ("for f in $D/*.env; do\nwhile read -r a; do A=$a; done <\"$f\"\ndone", "a.env"),
            ("for f in $D/*.env; do set -- \"$@\" \"@$f\"; done", "a.env"),
            ("load() { . \"$1\"; }\nfor f in $D/*.env; do load $f; done", "a.env"),
            ("exec am $(cat $D/*.env 2>/dev/null)", "a.env"),
            ("for f in $D/*.env; do p=$f; . $p; done", "a.env"),
            ("for f in $D/*.env; do A=$(sed 's/#.*//;/^$/d' $f); done", "a.env"),
            ("cat $D/*.env >$t\n. $t", "a.env"),
            ("for f in $D/*.yml; do . $f; done", "b.yml"),
            ("for f in \"${0%/*}\"/*.env; do . $f; done", "a.env"),
            ("for f in $D/b*; do . $f; done", "b.yml"),
            ("for f in $D/*.yml; do ls $f; done\nfor f in $D/*.env; do . $f; done", "a.env"),
            ("for f in $D/*.yml; do yq . $f; cat $f; done\n. $SETTINGS", ""),
            ("for f in $D/*; do sed s/A/b/ $f >/run/${f##*/}; done", ""),
            ("for f in $D/*; do\nif [ -e $f ]; then ls -l $f; fi\ndone\n. $SETTINGS", ""),
            ("cat $D/*.env >/run/all", ""),
            ("rm -f $D/*.env", ""),
        ] {
            let lines = script.lines();
            let read = lines.clone().enumerate().flat_map(|(index, line)| {
                let following = lines.clone().skip(index + 1);
                files_read(line, following, line.contains("cat"), &[directory.path().into()])
            });
            let names: Vec<_> = read.map(|path| path.file_name().unwrap().to_owned()).collect();
            assert_eq!(names.join(" ".as_ref()), expected, "{script}");
        }
    }
}
