//! Reads the manual pages, from their Markdown.

use std::collections::BTreeSet;

/// hushwire(8).
pub(crate) const PROGRAM: &str = include_str!("../../config/man/hushwire.8.md");
/// hushwire.toml(5).
pub(crate) const CONFIGURATION: &str = include_str!("../../config/man/hushwire.toml.5.md");

/// Returns the text below a heading of the second level, in any Markdown page.
#[track_caller]
pub(crate) fn section<'a>(page: &'a str, title: &str) -> &'a str {
    let (_, rest) = page.split_once(&format!("\n## {title}\n")).expect("the page has the section");
    rest.split_once("\n## ").map_or(rest, |(text, _)| text)
}

/// Returns the headings of the third level.
pub(crate) fn subsections(text: &str) -> BTreeSet<&str> {
    text.lines().filter_map(|line| line.strip_prefix("### ")).collect()
}

/// Returns the section and key of each setting in hushwire.toml(5).
/// tests/repository/guides/manual.rs checks that these are exactly those of the loader.
pub(crate) fn settings() -> BTreeSet<(&'static str, &'static str)> {
    let settings = CONFIGURATION.split("\n### ").skip(1).flat_map(|text| {
        let (section, text) = text.split_once('\n').expect("a heading, then text");
        text.lines().filter_map(move |line| Some((section, line.strip_prefix("#### ")?)))
    });
    settings.collect()
}
