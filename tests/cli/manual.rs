//! Checks what is generated in `config/man/`: the synopses and options in the Markdown of
//! hushwire(8), and the roff of both pages.
//!
//! The roff generator is a dependency of this test only, so a build needs no program for it. After
//! a change of a page, the command line or the version, run
//! `UPDATE_GOLDEN=1 cargo test --test cli manual` and review `git diff`.

use std::fs;
use std::path::Path;

use pulldown_cmark::{Event, Parser, Tag};

use crate::completions::updates_wanted;
use crate::synopses;

/// The date in the footer of both pages. Set it for each release.
const DATE: &str = "2027-01-08";

/// The name, section and volume title of each page.
const PAGES: [(&str, u8, &str); 2] =
    [("hushwire", 8, "System Administration"), ("hushwire.toml", 5, "File Formats")];

#[test]
fn manual_pages_match_their_sources() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("config/man");
    for (name, section, volume) in PAGES {
        let source = format!("{name}.{section}.md");
        let mut markdown = fs::read_to_string(directory.join(&source)).unwrap();
        if name == "hushwire" {
            markdown = synopses::regenerate(&markdown);
            assert_generated(&directory.join(&source), &markdown, "the command line");
        }

        let title = format!("# {name}({section})\n");
        let body = markdown.strip_prefix(&title).expect("a page begins with its name");
        let roff = mandown::convert(&without_links(body), name, section);

        let (name_in_title, version) = (name.to_uppercase(), env!("CARGO_PKG_VERSION"));
        // `.nh` keeps flags and paths unhyphenated, and `.ss` puts one space after each sentence.
        let made = format!(
            ".\\\" Generated from {source} by tests/cli/manual.rs. Do not edit.\n\
             .TH {name_in_title} {section} {DATE} \"hushwire {version}\" \"{volume}\"\n\
             .nh\n.ad l\n.ss 12 0\n{}",
            fold(&lay_out_commands(&tidy(&roff)))
        );
        assert_generated(&directory.join(format!("{name}.{section}")), &made, &source);
    }
}

/// Asserts that a file has the text generated from `source`. Rewrites it first, if that is wanted.
fn assert_generated(path: &Path, text: &str, source: &str) {
    let is_current = || fs::read_to_string(path).is_ok_and(|recorded| recorded == text);
    if updates_wanted() && !is_current() {
        fs::write(path, text).unwrap();
    }
    assert!(
        is_current(),
        "{} does not match {source}; run UPDATE_GOLDEN=1 cargo test --test cli manual",
        path.display()
    );
}

/// Replaces each link with its text. mandown would add a footnote that `man` cannot follow.
fn without_links(markdown: &str) -> String {
    let mut plain = markdown.to_owned();
    for (event, range) in Parser::new(markdown).into_offset_iter() {
        if let Event::Start(Tag::Link { .. }) = event {
            let link = &markdown[range];
            let (text, _) = link[1..].rsplit_once("](").expect("only inline links are supported");
            plain = plain.replace(link, text);
        }
    }
    plain
}

/// Adapts mandown's output to the conventions of manual pages, and to `mandoc -T lint`.
fn tidy(roff: &str) -> String {
    // mandown keeps the backticks of a code span. Instead, a path is italic, and other code bold.
    let roff = roff.replace("`\\f[CR]/", "\\fI/").replace("`\\f[CR]", "\\fB");
    let roff = roff.replace("\\fP`", "\\fP");

    let mut lines = Vec::new();
    let (mut paragraph, mut follows_heading) = (".PP", false);
    for line in roff.lines().filter(|line| !line.is_empty() && !line.starts_with(".TH ")) {
        let (request, title) = line.split_once(' ').unwrap_or((line, ""));
        let title = title.replace('-', "\\-");
        match request {
            ".SH" | ".SS" => {
                lines.push(format!("{request} {title}"));
                paragraph = ".PP";
            }
            // roff has two levels of headings, so the third becomes a tag with indented paragraphs.
            ".SB" => {
                lines.push(format!(".TP\n.B {title}"));
                paragraph = ".IP";
            }
            ".PP" if follows_heading => {}
            ".PP" => lines.push(paragraph.to_owned()),
            _ => lines.push(line.to_owned()),
        }
        follows_heading = [".SH", ".SS", ".SB"].contains(&request);
    }
    lines.join("\n") + "\n"
}

/// Gives each command's synopsis a hanging indent, and makes each option a tagged paragraph.
fn lay_out_commands(roff: &str) -> String {
    let lines: Vec<_> = roff.lines().collect();
    let (mut rest, mut laid_out) = (lines.as_slice(), String::new());
    while let [first, others @ ..] = rest {
        let text;
        (text, rest) = match rest {
            // mandown writes a hard line break as `.nf` and `.fi`.
            [".IP \\(bu 4", tag, ".nf", ".fi", rest @ ..] => (format!(".TP 4\n{tag}"), rest),
            [heading, synopsis, rest @ ..] if heading.starts_with(".SS \"hushwire ") => {
                // Keep each option on the same line as its value.
                let synopsis = synopsis.replace("\\fP \\fI", "\\fP\\ \\fI");
                let synopsis = synopsis.replace("\\fP [\\fI", "\\fP\\ [\\fI");
                (format!("{heading}\n.HP 4\n{synopsis}"), rest)
            }
            _ => (first.to_string(), others),
        };
        laid_out += &(text + "\n");
    }
    laid_out
}

/// Breaks text lines at 80 bytes, as `mandoc -T lint` asks. This does not change what `man` shows.
fn fold(roff: &str) -> String {
    let mut folded = String::new();
    for line in roff.lines() {
        // A request or a tag must stay on one line. Tags and synopses begin with a change of font.
        let is_text = !line.starts_with(['.', '\\']);
        let mut column = 0;
        for (index, word) in line.split(' ').enumerate() {
            // At the start of a line, these characters would begin a request.
            let can_break = is_text && !word.starts_with("\\.") && !word.starts_with('\'');
            if index > 0 && can_break && column + word.len() > 80 {
                folded.push('\n');
                column = 0;
            } else if index > 0 {
                folded.push(' ');
            }
            folded += word;
            column += word.len() + 1;
        }
        folded.push('\n');
    }
    folded
}
