//! `alertmanager-flags --remove-from`: removes the overlay's flags from an environment file, a unit
//! or a script.
//!
//! This is the only code that edits a file of the operator. It refuses whatever it cannot parse,
//! keeps a backup, and replaces the file atomically.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use crate::alertmanager::flags::{address_flag, is_listen_flag, mentions_address_flag};
use crate::alertmanager::words::{self, Unclosed, Word};
use crate::sys::file;

/// Why the text cannot be parsed.
#[derive(Debug)]
struct ParseError {
    /// The byte offset in the text.
    at: usize,
    problem: &'static str,
}

/// Removes the address flags from a file if the listen address in the file is empty, or has the
/// same host as `own_listen_flag`. Returns the removed flags and the path of the backup, or `None`
/// if nothing was removed.
pub(crate) fn remove_flags(
    path: &Path,
    own_listen_flag: &str,
) -> io::Result<Option<(Vec<String>, PathBuf)>> {
    let path = path.canonicalize()?;
    let bytes = file::read(&path, file::MAX_LEN)?;
    if bytes.contains(&0) {
        return Err(io::Error::other(
            "it is binary or UTF-16, which neither systemd nor a shell reads",
        ));
    }
    let text = str::from_utf8(&bytes).map_err(|_| io::Error::other("it is not UTF-8"))?;

    let (rest, removed) =
        without_flags(text, own_listen_flag).map_err(|ParseError { at, problem }| {
            io::Error::other(format!("line {}: {problem}", text[..at].matches('\n').count() + 1))
        })?;
    if removed.is_empty() {
        return Ok(None);
    }

    let original = path.metadata()?;
    let mut backup = backup_path(&path);
    while backup.exists() {
        backup.as_mut_os_string().push("~");
    }
    file::replace_like(&backup, &bytes, &original)?;

    if let Err(error) = file::replace_like(&path, rest.as_bytes(), &original) {
        // Delete the backup, because an uninstall would take it as evidence that the flags were
        // removed. If this fails too, still report the first error.
        let _ = std::fs::remove_file(&backup);
        return Err(error);
    }
    Ok(Some((removed, backup)))
}

/// Returns the path of the first backup of a file.
pub(crate) fn backup_path(path: &Path) -> PathBuf {
    let mut backup = path.canonicalize().unwrap_or_else(|_| path.to_owned());
    backup.as_mut_os_string().push(".hushwire-backup");
    backup
}

/// Returns the text without the overlay's flags, and those flags.
fn without_flags(text: &str, own_listen_flag: &str) -> Result<(String, Vec<String>), ParseError> {
    let (flags, spans) = find_flags(text)?;
    let is_ours =
        |flag: &String| is_listen_flag(flag) && ["", host(own_listen_flag)].contains(&host(flag));
    // Keep the flags of an Alertmanager that listens on another address: they belong to a cluster
    // that does not use the overlay.
    if !flags.iter().any(is_ours) {
        return Ok((text.to_owned(), Vec::new()));
    }

    let mut rest = text.to_owned();
    for Range { start, end } in spans.into_iter().rev() {
        // Remove one space with each word: the following space, or else the preceding space.
        if rest[end..].starts_with(' ') {
            rest.drain(start..=end);
        } else {
            let space = usize::from(rest[..start].ends_with(' '));
            rest.drain(start - space..end);
        }
    }

    // The quick start of version 0.2 appended a second `ARGS=` line. If that line is now empty,
    // delete it, because it would override the operator's own line.
    const EMPTY: &str = "\nARGS=\"\"\n";
    let has_emptied_a_line = rest.matches(EMPTY).count() > text.matches(EMPTY).count();
    if has_emptied_a_line
        && let Some(at) = rest.rfind(EMPTY)
        && rest[..at].lines().any(|line| line.starts_with("ARGS="))
    {
        rest.drain(at..at + EMPTY.len() - 1);
    }
    Ok((rest, flags))
}

/// Returns the address flags, and the spans of their words.
fn find_flags(text: &str) -> Result<(Vec<String>, Vec<Range<usize>>), ParseError> {
    let mut all = Vec::new();
    if mentions_address_flag(text) {
        let split = words::split(text).and_then(|words| flatten(words, &mut all));
        split.map_err(|Unclosed(at)| ParseError { at, problem: "a quote is not closed" })?;
    }

    let mut flags = Vec::new();
    let mut spans = Vec::new();
    for (index, word) in all.iter().enumerate() {
        if !mentions_address_flag(&word.text()) {
            continue;
        }
        let count = if word.text().contains('=') { 1 } else { 2 };
        let words = all.get(index..index + count).unwrap_or_default();
        let flag = words.iter().map(Word::text).collect::<Vec<_>>().join(" ");
        let (name, value) = flag.split_once(['=', ' ']).unwrap_or_default();

        let is_yaml_item = all[..index].last().is_some_and(|previous| previous.text() == "-");
        if address_flag(name).is_none() || is_yaml_item {
            let problem = "a cluster flag is not a plain argument with a value";
            return Err(ParseError { at: word.span.start, problem });
        }

        let is_address = |c: char| c.is_ascii_alphanumeric() || ".:[]_-%${}".contains(c);
        let has_own_quotes = |word: &Word| words::split(&text[word.span.clone()]).is_ok();
        if value.starts_with('-')
            || !value.chars().all(is_address)
            || !words.iter().all(has_own_quotes)
        {
            let problem = "the value of a cluster flag is not a plain address";
            return Err(ParseError { at: word.span.start, problem });
        }

        spans.extend(words.iter().map(|word| word.span.clone()));
        flags.push(flag);
    }
    Ok((flags, spans))
}

/// Appends the words to `all`. A quoted argument list that contains an address flag is split into
/// its own words first.
fn flatten(words: Vec<Word>, all: &mut Vec<Word>) -> Result<(), Unclosed> {
    for word in words {
        let text = word.text();
        let is_list =
            word.is_quoted_value || text.contains(char::is_whitespace) || !text.starts_with('-');
        let inner =
            if is_list && mentions_address_flag(&text) { word.split()? } else { Vec::new() };
        match inner.first() {
            Some(first) if first.span != word.span => flatten(inner, all)?,
            _ => all.push(word),
        }
    }
    Ok(())
}

/// Returns the host in a flag, without the port that the operator may have chosen. A value without
/// a host, such as `:9094`, is returned whole.
fn host(flag: &str) -> &str {
    let (_, value) = flag.split_once(['=', ' ']).unwrap_or_default();
    value.rsplit_once(':').map(|(host, _)| host).filter(|host| !host.is_empty()).unwrap_or(value)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::alertmanager::flags::LISTEN;

    const OWN: &str = "--cluster.listen-address=10.99.0.1:9094";

    #[track_caller]
    fn assert_rest(text: &str, expected: &str) {
        assert_eq!(without_flags(text, OWN).unwrap().0, expected);
    }

    #[test]
    fn flags_of_the_operator_stay() {
        assert_rest(
            "# ARGS=\"--cluster.listen-address=10.99.0.1:9094\"\nARGS=\"--log.level=debug \
             --cluster.listen-address=10.99.0.1:9095 --cluster.peer=10.99.0.2:9095 \
             --cluster.peer-timeout=1s --cluster.peer=10.99.0.3:9095\"\n",
            "# ARGS=\"--cluster.listen-address=10.99.0.1:9094\"\nARGS=\"--log.level=debug \
             --cluster.peer-timeout=1s\"\n",
        );
        assert_rest(
            "ARGS='--cluster.listen-address=10.99.0.1:9094 \\\n  --cluster.peer=10.99.0.2:9094'",
            "ARGS='\\\n '",
        );
        assert_rest(
            "ARGS=\"--cluster.listen-address 10.99.0.1:9094 --cluster.peer 10.99.0.2:9094 \
             --cluster.peer-timeout 1s --cluster.peer 10.99.0.3:9094\"\n",
            "ARGS=\"--cluster.peer-timeout 1s\"\n",
        );
    }

    #[test]
    fn flag_is_removed_with_its_quotes() {
        for (text, expected) in [
            (r#"am -x --L="A" '--cluster.peer=a:1' -y # it's --L=A"#, "am -x -y # it's --L=A"),
            ("Description=Bob's\nExecStart=am --L=A", "Description=Bob's\nExecStart=am"),
            (r#"ARGS='--L=""'"#, "ARGS=''"),
            (r#"ARGS="--L=\"A\" -x='a b'""#, r#"ARGS="-x='a b'""#),
            (r#"ARGS=--L "A" -x"#, "ARGS=-x"),
            (r#"Environment="ARGS=--L=A""#, r#"Environment="ARGS=""#),
            (
                "; it's\r\nam \\\r\n --L \\\r\n 'A'\\\r\n -x\r\n",
                "; it's\r\nam \\\r\n \\\r\n\\\r\n -x\r\n",
            ),
        ] {
            assert_rest(&spell_out(text), &spell_out(expected));
        }
    }

    #[test]
    fn text_that_cannot_be_parsed_is_refused() {
        for text in [
            "ARGS=\"--L=A",
            "am --L=A --cluster.peer=$(hostname -i):9094",
            "am --L=A --cluster.peer --log.level=debug",
            "am --L=A; echo",
            "am -x\u{a0}--L=A",
            "ARGS=\"-x --L=\"A",
            "command:\n  - --L=A",
            "command: [\"--L=A\"]",
        ] {
            assert!(without_flags(&spell_out(text), OWN).is_err(), "{text}");
        }
    }

    fn spell_out(text: &str) -> String {
        text.replace("ARGS", "args").replace('A', "10.99.0.1:9094").replace("--L", LISTEN)
    }

    #[test]
    fn another_cluster_stays() {
        for text in [
            "ARGS=\"--cluster.listen-address=10.99.0.10:9094 --cluster.peer=10.99.0.2:9094\"",
            "ARGS=\"--cluster.peer=192.0.2.2:9094\"",
            "am --cluster.listen-address=\"0.0.0.0:9094\" --cluster.peer=\"mon1:9094\"",
            "ARGS=--cluster.listen-address=:9094",
            "",
        ] {
            assert_rest(text, text);
        }
    }

    #[test]
    fn added_line_is_removed_entirely() {
        let before = "# Flags\nARGS=\"--log.level=debug\"\n";
        assert_rest(&format!("{before}ARGS=\"{OWN}\"\n"), before);
        assert_rest(&format!("ARGS=\"{OWN}\"\n"), "ARGS=\"\"\n");
        assert_rest("ARGS=\"--cluster.listen-address= -x\"\n", "ARGS=\"-x\"\n");
        let advertise = OWN.replace("listen", "advertise");
        assert_rest(&format!("ARGS=\"-x {OWN} {advertise}\"\n"), "ARGS=\"-x\"\n");
    }
}
