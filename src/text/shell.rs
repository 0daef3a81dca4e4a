//! Quotes the words of a command that an operator may copy into a shell.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

/// Returns a word, such as a path, in a form that a shell reads back unchanged.
pub(crate) fn quote(word: impl AsRef<OsStr>) -> String {
    let word = word.as_ref();
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./:=@,+%".contains(c);
    match word.to_str() {
        Some(word) if !word.is_empty() && word.chars().all(is_plain) => word.to_owned(),
        Some(word) if !word.contains(char::is_control) => {
            format!("'{}'", word.replace('\'', "'\\''"))
        }
        _ => format!("$'{}'", word.as_bytes().escape_ascii()),
    }
}

/// Joins words into one line that a shell reads back unchanged.
pub(crate) fn line(words: &[impl AsRef<OsStr>]) -> String {
    words.iter().map(quote).collect::<Vec<_>>().join(" ")
}
