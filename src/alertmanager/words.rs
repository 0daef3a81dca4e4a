//! Splits text into words by the quoting rules that shell scripts, units and environment files have
//! in common.
//!
//! Each word keeps its span in the original text, also inside a quoted list such as
//! `ARGS="--a='b' --c"`. Nothing is expanded.

use std::ops::Range;

/// A character, and its byte range in the original text.
type Char = (char, Range<usize>);

/// A word without its quotes.
#[derive(Debug, Default)]
pub(super) struct Word {
    chars: Vec<Char>,
    /// The word's bytes in the original text, with its quotes.
    pub(super) span: Range<usize>,
    /// True for a quoted value after `NAME=`.
    pub(super) is_quoted_value: bool,
}

/// The position of a quote that is never closed.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Unclosed(pub(super) usize);

impl Word {
    pub(super) fn text(&self) -> String {
        self.chars.iter().map(|(c, _)| c).collect()
    }

    /// Splits the word's unquoted content into further words.
    pub(super) fn split(&self) -> Result<Vec<Word>, Unclosed> {
        split_chars(&self.chars)
    }
}

/// Returns the words of a text without its comments. `NAME=` is a word of its own.
pub(super) fn split(text: &str) -> Result<Vec<Word>, Unclosed> {
    split_chars(&text.char_indices().map(|(at, c)| (c, at..at + c.len_utf8())).collect::<Vec<_>>())
}

/// Returns the text of each word. If a quote is not closed, which systemd tolerates, the text is
/// split at whitespace instead.
pub(super) fn unquoted(text: &str) -> Vec<String> {
    match split(text) {
        Ok(words) => words.iter().map(Word::text).collect(),
        Err(_) => text.split_whitespace().map(str::to_owned).collect(),
    }
}

fn split_chars(mut rest: &[Char]) -> Result<Vec<Word>, Unclosed> {
    let mut words: Vec<Word> = Vec::new();
    let mut is_line_start = true;
    while let [(c, span), tail @ ..] = rest {
        if let Some(tail) = after_continuation(rest) {
            rest = tail;
        } else if c.is_ascii_whitespace() || *c == '\u{feff}' {
            is_line_start |= *c == '\n';
            rest = tail;
        } else if *c == '#' || is_line_start && is_prose(rest) {
            rest = &rest[rest.iter().position(|(c, _)| *c == '\n').unwrap_or(rest.len())..];
        } else {
            let follows_name = words.last().is_some_and(|last| last.span.end == span.start);
            let is_quoted_value = follows_name && matches!(c, '"' | '\'');
            words.push(Word { is_quoted_value, ..take_word(&mut rest)? });
            is_line_start = false;
        }
    }
    Ok(words)
}

/// Returns true for a comment or description in a unit, where an apostrophe is not a quote.
fn is_prose(line: &[Char]) -> bool {
    let starts_with =
        |start: &&str| line.iter().map(|(c, _)| *c).take(start.len()).eq(start.chars());
    [";", "Description="].iter().any(starts_with)
}

/// Removes the first word from `rest`, which must begin with a word, and returns it.
fn take_word(rest: &mut &[Char]) -> Result<Word, Unclosed> {
    let all = *rest;
    let mut chars: Vec<Char> = Vec::new();
    // The open quote, and its position.
    let mut quote: Option<(char, usize)> = None;

    loop {
        let open = quote.map(|(quote, _)| quote);
        *rest = match *rest {
            [] => break,
            [(c, _), ..] if open.is_none() && c.is_ascii_whitespace() => break,
            _ if open.is_none() && after_continuation(rest).is_some() => break,
            [('\\', backslash), (c, span), tail @ ..]
                if open.is_none() || open == Some('"') && "\"\\$`".contains(*c) =>
            {
                chars.push((*c, backslash.start..span.end));
                tail
            }
            [(c @ ('"' | '\''), span), tail @ ..] if open.is_none_or(|open| open == *c) => {
                quote = quote.xor(Some((*c, span.start)));
                tail
            }
            [next, tail @ ..] => {
                chars.push(next.clone());
                tail
            }
        };

        // `NAME=` is a word of its own.
        if let (None, [name @ .., ('=', _)]) = (quote, &chars[..])
            && name.iter().all(|(c, _)| c.is_ascii_alphanumeric() || "_+".contains(*c))
        {
            break;
        }
    }

    if let Some((_, at)) = quote {
        return Err(Unclosed(at));
    }
    let span = all[0].1.start..all[all.len() - rest.len() - 1].1.end;
    Ok(Word { chars, span, is_quoted_value: false })
}

/// If the text begins with a line continuation (a backslash and a newline), returns the rest.
fn after_continuation(text: &[Char]) -> Option<&[Char]> {
    match text {
        [('\\', _), ('\n', _), tail @ ..] | [('\\', _), ('\r', _), ('\n', _), tail @ ..] => {
            Some(tail)
        }
        _ => None,
    }
}

/// Returns the paths and names in a line, whatever its quotes.
pub(super) fn tokens(line: &str) -> impl Iterator<Item = &str> {
    let parts = line.split(|c: char| !c.is_ascii_alphanumeric() && !"_./@-".contains(c));
    parts.filter(|token| !token.is_empty())
}
