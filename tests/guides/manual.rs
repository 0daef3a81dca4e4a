//! Checks that the manual pages list the commands, options, keys and environment variables of the
//! program.
//!
//! scripts/test.sh checks the format of the pages (mandoc, man) and the units (systemd-analyze).

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use clap::CommandFactory;
use hushwire::cli::Arguments;
use hushwire::config::{Environment, load};
use hushwire::tunnel::DropReason;
use tempfile::TempDir;

use crate::guides::{ROOT, files_below};

const PROGRAM: &str = include_str!("../../config/man/hushwire.8");
const CONFIGURATION: &str = include_str!("../../config/man/hushwire.toml.5");

#[test]
fn configuration_manual_lists_exactly_the_keys_of_the_loader() {
    let sections = keys("x = 1\n", "unknown key at the top level");
    let headings: BTreeSet<_> =
        CONFIGURATION.lines().filter_map(|line| line.strip_prefix(".SS ")).collect();
    assert_eq!(headings.len(), sections.len(), "{headings:?} are not the sections {sections:?}");
    for heading in headings {
        let name = heading.trim_matches(['[', ']']);
        assert!(sections.contains(name), "config/man/hushwire.toml.5 has a section {heading}");
        let known = keys(&format!("{heading}\nx = 1\n"), &format!("unknown key in {heading}"));
        let text = CONFIGURATION.split_once(&format!(".SS {heading}\n")).unwrap().1;
        let text = text.split("\n.SS ").next().unwrap().split("\n.SH ").next().unwrap();
        assert_eq!(tagged(text), known, "config/man/hushwire.toml.5, {heading}");
    }
}

/// The start of a continuation line in a list of allowed keys.
const GOES_ON: &str = "\n           ";

/// Returns the allowed keys, from the loader's error about an unknown one.
fn keys(text: &str, error: &str) -> BTreeSet<String> {
    let directory = TempDir::new().unwrap();
    let path = directory.path().join("hushwire.toml");
    fs::write(&path, text).unwrap();
    let errors = load(&path, &Environment::default()).unwrap_err().to_string();
    let (_, known) = errors.split_once(&format!("{error}\n  allowed: ")).unwrap();
    let known = known.replace(GOES_ON, " ");
    known.lines().next().unwrap().split(", ").map(str::to_owned).collect()
}

/// Returns the bold text behind each `.TP`.
fn tagged(text: &str) -> BTreeSet<String> {
    let tags = text.split(".TP\n").skip(1).map(|item| item.lines().next().unwrap());
    tags.filter_map(|tag| tag.strip_prefix(".B ")).map(|tag| tag.replace("\\-", "-")).collect()
}

#[test]
fn program_manual_is_complete() {
    let section = |name: &str| {
        let text = PROGRAM.split_once(&format!("\n.SH {name}\n")).unwrap().1;
        text.split("\n.SH ").next().unwrap()
    };
    let command = Arguments::command();
    let shown: Vec<_> =
        command.get_subcommands().filter(|command| !command.is_hide_set()).collect();
    let known = shown.iter().map(|command| command.get_name().to_owned()).collect();
    assert_eq!(tagged(section("COMMANDS")), known);
    let reasons = DropReason::ALL.iter().map(|reason| reason.label().to_owned()).collect();
    assert_eq!(tagged(section("DROPPED PACKETS")), reasons);
    for command in shown.into_iter().chain([&command]) {
        for option in command.get_arguments().filter_map(|argument| argument.get_long()) {
            let shown = format!("\\-\\-{}", option.replace('-', "\\-"));
            assert!(PROGRAM.contains(&shown), "{}: --{option} is missing", command.get_name());
        }
    }
    let version = format!("\"hushwire {}\"", env!("CARGO_PKG_VERSION"));
    for page in [PROGRAM, CONFIGURATION] {
        let title = page.lines().find(|line| line.starts_with(".TH ")).unwrap();
        assert!(title.contains(&version), "{title}");
    }

    let names = environment_variables();
    assert!(["LOG_LEVEL", "MAINPID"].iter().all(|name| names.contains(*name)), "{names:?}");
    let words: Vec<_> = section("ENVIRONMENT").split_whitespace().collect();
    for name in names {
        assert!(words.contains(&&*name), "${name} is not in config/man/hushwire.8");
    }
}

/// Returns the variables that any file of `src/` reads, by `std::env` or by the functions of
/// `cli/variables.rs`.
fn environment_variables() -> BTreeSet<String> {
    let is_name = |word: &&str| {
        !word.is_empty() && word.bytes().all(|c| matches!(c, b'A'..=b'Z' | b'0'..=b'9' | b'_'))
    };

    let mut names = BTreeSet::new();
    for path in files_below(&Path::new(ROOT).join("src")) {
        let source = String::from_utf8_lossy(&fs::read(path).unwrap()).into_owned();
        for call in ["var(\"", "var_os(\"", "variable(\"", "text(\""] {
            let arguments = source.split(call).skip(1).filter_map(|rest| rest.split('"').next());
            names.extend(arguments.filter(is_name).map(str::to_owned));
        }
    }
    names
}
