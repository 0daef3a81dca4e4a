//! Checks that the manual pages list the commands, keys and environment variables of the program.
//!
//! These tests read the Markdown. tests/cli/manual.rs generates the options in it and the roff,
//! and scripts/test.sh checks the format of the roff (mandoc, man).

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use clap::CommandFactory;
use hushwire::internals::cli::Cli;
use hushwire::internals::config::{Environment, load};
use hushwire::internals::deployment::Deployment;
use hushwire::internals::tunnel::DropReason;
use tempfile::TempDir;

use super::blocks::{ROOT, files_below};
use super::manual_pages::{CONFIGURATION, PROGRAM, section, settings, subsections};

#[test]
fn configuration_manual_lists_exactly_the_keys_of_the_loader() {
    let sections = keys("x = 1\n", "unknown key at the top level");
    let headings = subsections(CONFIGURATION);
    assert_eq!(headings.len(), sections.len(), "{headings:?} are not the sections {sections:?}");
    for heading in headings {
        let name = heading.trim_matches(['[', ']']);
        assert!(sections.contains(name), "config/man/hushwire.toml.5.md has a section {heading}");
        let known = keys(&format!("{heading}\nx = 1\n"), &format!("unknown key in {heading}"));
        let listed = settings().into_iter().filter(|(section, _)| *section == heading);
        let listed: BTreeSet<_> = listed.map(|(_, key)| key.to_owned()).collect();
        assert_eq!(listed, known, "config/man/hushwire.toml.5.md, {heading}");
    }
}

/// The start of a continuation line in a list of allowed keys.
const GOES_ON: &str = "\n           ";

/// Returns the allowed keys, from the loader's error about an unknown one.
fn keys(text: &str, error: &str) -> BTreeSet<String> {
    let directory = TempDir::new().unwrap();
    let path = directory.path().join("hushwire.toml");
    fs::write(&path, text).unwrap();
    let errors = load(&path, &Environment::default(), &Deployment::Host).unwrap_err().to_string();
    let (_, known) = errors.split_once(&format!("{error}\n  allowed: ")).unwrap();
    let known = known.replace(GOES_ON, " ");
    known.lines().next().unwrap().split(", ").map(str::to_owned).collect()
}

/// Returns the code spans before the colon of each list item.
fn terms(text: &str) -> BTreeSet<&str> {
    let items = text.split("\n- `").skip(1).filter_map(|item| item.split_once("`:"));
    items.flat_map(|(terms, _)| terms.split('`').step_by(2)).collect()
}

#[test]
fn program_manual_is_complete() {
    let command = Cli::command();
    let shown = command.get_subcommands().filter(|command| !command.is_hide_set());
    let names = shown.map(|command| command.get_name()).chain(["INTERFACE"]);
    let known: Vec<_> = names.map(|name| format!("hushwire {name}")).collect();
    let known = known.iter().map(String::as_str).collect();
    assert_eq!(subsections(section(PROGRAM, "COMMANDS")), known);
    let reasons = DropReason::ALL.iter().map(|reason| reason.label()).collect();
    assert_eq!(terms(section(PROGRAM, "DROPPED PACKETS")), reasons);

    let names = environment_variables();
    assert!(["LOG_LEVEL", "MAINPID"].iter().all(|name| names.contains(*name)), "{names:?}");
    let listed = terms(section(PROGRAM, "ENVIRONMENT"));
    for name in names {
        assert!(listed.contains(&*name), "${name} is not in config/man/hushwire.8.md");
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
