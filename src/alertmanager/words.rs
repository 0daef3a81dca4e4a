//! Splits text into words by the quoting rules that shell scripts, units and environment files have
//! in common.
//!
//! Nothing is expanded.

/// Returns the words of a text without its comments and quotes. `NAME=` is a word of its own.
///
/// If a quote is not closed, which systemd tolerates, the text is split at whitespace instead.
pub(crate) fn unquoted(text: &str) -> Vec<String> {
    split(&text.chars().collect::<Vec<_>>())
        .unwrap_or_else(|| text.split_whitespace().map(str::to_owned).collect())
}

/// Returns the words; `None` if a quote is not closed.
fn split(mut rest: &[char]) -> Option<Vec<String>> {
    let mut words = Vec::new();
    let mut is_line_start = true;
    while let [c, tail @ ..] = rest {
        if let Some(tail) = after_continuation(rest) {
            rest = tail;
        } else if c.is_ascii_whitespace() || *c == '\u{feff}' {
            is_line_start |= *c == '\n';
            rest = tail;
        } else if *c == '#' || is_line_start && is_prose(rest) {
            rest = &rest[rest.iter().position(|c| *c == '\n').unwrap_or(rest.len())..];
        } else {
            words.push(take_word(&mut rest)?);
            is_line_start = false;
        }
    }
    Some(words)
}

/// Returns true for a comment or description in a unit, where an apostrophe is not a quote.
fn is_prose(line: &[char]) -> bool {
    let starts_with = |start: &&str| line.iter().copied().take(start.len()).eq(start.chars());
    [";", "Description="].iter().any(starts_with)
}

/// Removes the first word from `rest`, and returns it; `None` if a quote is not closed.
fn take_word(rest: &mut &[char]) -> Option<String> {
    let mut word = String::new();
    let mut quote: Option<char> = None;

    loop {
        *rest = match *rest {
            [] => break,
            [c, ..] if quote.is_none() && c.is_ascii_whitespace() => break,
            _ if quote.is_none() && after_continuation(rest).is_some() => break,
            ['\\', c, tail @ ..]
                if quote.is_none() || quote == Some('"') && "\"\\$`".contains(*c) =>
            {
                word.push(*c);
                tail
            }
            [c @ ('"' | '\''), tail @ ..] if quote.is_none_or(|open| open == *c) => {
                quote = quote.xor(Some(*c));
                tail
            }
            [c, tail @ ..] => {
                word.push(*c);
                tail
            }
        };

        // `NAME=` is a word of its own.
        if let (None, Some(name)) = (quote, word.strip_suffix('='))
            && name.chars().all(|c| c.is_ascii_alphanumeric() || "_+".contains(c))
        {
            break;
        }
    }
    quote.is_none().then_some(word)
}

/// If the text begins with a line continuation (a backslash and a newline), returns the rest.
fn after_continuation(text: &[char]) -> Option<&[char]> {
    match text {
        ['\\', '\n', tail @ ..] | ['\\', '\r', '\n', tail @ ..] => Some(tail),
        _ => None,
    }
}

/// Returns the paths and names in a line, whatever its quotes.
pub(crate) fn tokens(line: &str) -> impl Iterator<Item = &str> {
    let parts = line.split(|c: char| !c.is_ascii_alphanumeric() && !"_./@-".contains(c));
    parts.filter(|token| !token.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_lose_their_quotes_and_comments() {
        for (text, words) in [
            (r#"am --a="b c" '--d=e' f\ g # it's"#, &["am", "--a=b c", "--d=e", "f g"][..]),
            (r#"ARGS="--a=\"b\" -x='c d'""#, &["ARGS=", r#"--a="b" -x='c d'"#]),
            ("; it's\r\nam \\\r\n 'a'\\\n -x", &["am", "a", "-x"]),
            ("am 'a b", &["am", "'a", "b"]),
        ] {
            assert_eq!(unquoted(text), words, "{text}");
        }
    }
}
