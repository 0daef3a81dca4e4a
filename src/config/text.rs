//! Normalizes configuration text as editors, web pages and word processors write it.
//!
//! TOML syntax uses only ASCII quotes and spaces. Look-alike characters, such as typographic
//! quotes, can mean nothing else here, and an operator could not see the difference. So they are
//! read as their ASCII equivalents. Every character stays on its line, so error positions match the
//! operator's file.

use std::borrow::Cow;

use toml::de::DeTable;

/// A Markdown code fence, which is often copied along with the text.
const FENCE: &str = "```";

/// Returns a text with invisible characters removed and look-alikes replaced.
pub(super) fn plain(text: &str) -> Cow<'_, str> {
    // Classic Mac OS ends lines with a bare `\r`.
    let has_cr_newlines = text.contains('\r') && !text.contains('\n');
    let is_fenced = text.trim_start().starts_with(FENCE);
    if text.is_ascii() && !has_cr_newlines && !is_fenced {
        return text.into();
    }

    let mut visible = text.replace(is_invisible, "");
    if has_cr_newlines {
        visible = visible.replace('\r', "\n");
    }
    if is_fenced {
        let lines = visible.lines().map(|line| if line.starts_with(FENCE) { "" } else { line });
        visible = lines.collect::<Vec<_>>().join("\n");
    }

    // Replace look-alikes only if the text is not valid TOML. In valid TOML they are inside a
    // comment or a string such as a path, and may be intended.
    if DeTable::parse(&visible).is_err() {
        visible = visible.chars().map(ascii).collect();
    }
    visible.into()
}

/// Returns a hash of a configuration, which is the same on every machine and in every version
/// (FNV-1a).
///
/// The hash has only 48 bits, so that it stays exact when Prometheus stores it as a floating-point
/// number.
pub(super) fn hash(text: &str) -> u64 {
    crate::text::fnv::hash64(text) & 0xffff_ffff_ffff
}

/// Returns a value with look-alikes replaced by ASCII, and nested quotes stripped.
pub(super) fn plain_value(value: &str) -> String {
    let value: String = value.chars().map(ascii).collect();
    value.trim_matches(|c: char| c.is_whitespace() || "\"'".contains(c)).to_owned()
}

/// Returns true if a text has only ASCII letters and digits, and characters of `others`.
pub(super) fn is_alphanumeric_or(text: &str, others: &str) -> bool {
    text.chars().all(|c| c.is_ascii_alphanumeric() || others.contains(c))
}

/// Returns true for a byte order mark or a zero-width character. Concatenated files can have a byte
/// order mark in the middle.
fn is_invisible(c: char) -> bool {
    matches!(c, '\u{feff}' | '\u{200b}'..='\u{200d}' | '\u{2060}' | '\u{ad}')
}

/// Returns the ASCII character that looks like this one.
pub(super) fn ascii(c: char) -> char {
    match c {
        '\u{201c}'..='\u{201f}' | '«' | '»' | '″' => '"',
        '\u{2018}'..='\u{201b}' | '′' => '\'',
        '\u{2010}'..='\u{2015}' | '−' => '-',
        // The fullwidth forms of Chinese and Japanese keyboards, which are in ASCII order.
        '！'..='～' => char::from((c as u32 - '！' as u32) as u8 + b'!'),
        _ if c.is_whitespace() && !c.is_ascii() => ' ',
        _ => c,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn characters_that_look_like_toml_are_toml() {
        for text in [
            "[interface]\nname = “hush1”",
            "[interface]\nname = „hush1“",
            "[interface]\nname = \"hush1”",
            "[interface]\nname = «hush1»",
            "[interface]\nname = ‘hush1’",
            "[interface]\n\u{a0}\u{a0}name\u{a0}=\u{3000}\"hush1\"",
            "\u{feff}[interface]\n\u{feff}name = \"hush1\u{200b}\"",
            "［interface］\nname ＝ ＂hush1＂",
            "[interface]\rname = \"hush1\"\r",
            "```toml\n[interface]\nname = \"hush1\"\n```\n",
        ] {
            assert_eq!(
                plain(text).replace(' ', "").replace('\'', "\"").trim(),
                "[interface]\nname=\"hush1\"",
                "{text}"
            );
        }
    }

    #[test]
    fn text_that_is_toml_is_not_changed() {
        let text = "# “quoted”\u{a0}— a comment\nprivate_key_file = \"/srv/Zoë’s keys/a–b\"\r\n";
        assert_eq!(plain(text), text);
    }
}
