//! Long flags on a command line, in both spellings: `--flag=value` and `--flag value`.
//!
//! This module does not know which flags a program has, so the caller must know that a flag takes a
//! value.

use std::ffi::OsStr;
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;

/// Splits a word into a flag's name and, for `--flag=value`, its value.
pub(crate) fn split(word: &str) -> (&str, Option<&str>) {
    word.split_once('=').map_or((word, None), |(name, value)| (name, Some(value)))
}

/// Returns a word without its `=value`.
pub(crate) fn name(word: &str) -> &str {
    split(word).0
}

/// Returns the value of the first flag with this name.
pub(crate) fn value<'a>(words: &'a [impl AsRef<OsStr>], name: &str) -> Option<&'a OsStr> {
    match &words[find(words, name)?] {
        [_, value] => Some(value.as_ref()),
        [word] => word.as_ref().as_bytes().get(name.len() + 1..).map(OsStr::from_bytes),
        _ => None,
    }
}

/// Returns the index range of the first flag with this name, including its value: one word for
/// `--flag=value`, and two for `--flag value`.
pub(crate) fn find(words: &[impl AsRef<OsStr>], name: &str) -> Option<Range<usize>> {
    words.iter().enumerate().find_map(|(at, word)| {
        match word.as_ref().as_bytes().strip_prefix(name.as_bytes())? {
            [] => Some(at..words.len().min(at + 2)),
            [b'=', ..] => Some(at..at + 1),
            _ => None,
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_spellings_give_the_whole_value() {
        for (line, positions, expected) in [
            ("run --config=/a=b --wait", Some(1..2), Some("/a=b")),
            ("run --config /a=b --wait", Some(1..3), Some("/a=b")),
            ("--config= /a", Some(0..1), Some("")),
            ("--configs=/a --config /b --config=/c", Some(1..3), Some("/b")),
            ("run --config", Some(1..2), None),
            ("--label=--config /a", None, None),
        ] {
            let words: Vec<_> = line.split(' ').collect();
            assert_eq!(find(&words, "--config"), positions, "{line}");
            assert_eq!(value(&words, "--config"), expected.map(OsStr::new), "{line}");
        }
    }

    #[test]
    fn value_need_not_be_utf_8() {
        let words = [OsStr::from_bytes(b"--config=/\xff")];
        assert_eq!(value(&words, "--config"), Some(OsStr::from_bytes(b"/\xff")));
    }
}
