//! Checks the READMEs and the map of the code in src/lib.rs.
//!
//! The quick start runs in a temporary directory. It makes new keys, which differ from the printed ones.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use clap::Parser;
use hushwire::cli::Arguments;
use hushwire::config::parse_for_all;
use tempfile::TempDir;

const HUSHWIRE: &str = env!("CARGO_BIN_EXE_hushwire");
const README: &str = include_str!("../README.md");
const MIGRATION: &str = include_str!("../config/migration/README.md");
const SECURITY: &str = include_str!("../config/security/README.md");

/// All README files with their folders.
const PAGES: &[(&str, &str)] = &[
    ("", README),
    ("config", include_str!("../config/README.md")),
    ("config/ansible", include_str!("../config/ansible/README.md")),
    ("config/docker", include_str!("../config/docker/README.md")),
    ("config/kubernetes", include_str!("../config/kubernetes/README.md")),
    ("config/kubernetes/chart", include_str!("../config/kubernetes/chart/README.md")),
    ("config/kubernetes/operations", include_str!("../config/kubernetes/operations/README.md")),
    ("config/migration", MIGRATION),
    ("config/network", include_str!("../config/network/README.md")),
    ("config/operations", include_str!("../config/operations/README.md")),
    ("config/pod", include_str!("../config/pod/README.md")),
    ("config/prometheus", include_str!("../config/prometheus/README.md")),
    ("config/protocol", include_str!("../config/protocol/README.md")),
    ("config/security", SECURITY),
    ("config/systemd", include_str!("../config/systemd/README.md")),
    ("config/timers", include_str!("../config/timers/README.md")),
    ("config/troubleshooting", include_str!("../config/troubleshooting/README.md")),
    ("config/upgrading", include_str!("../config/upgrading/README.md")),
    ("tests", include_str!("README.md")),
    ("tests/bench", include_str!("bench/README.md")),
    ("tests/notifications", include_str!("notifications/README.md")),
];

#[test]
fn every_command_in_a_code_block_is_accepted() {
    let blocks = PAGES.iter().flat_map(|(_, page)| blocks(page, "sh"));
    let commands: Vec<_> = blocks.flat_map(|block| joined(&block)).collect();
    let mut count = 0;
    for command in commands.into_iter().chain(console_commands()) {
        for arguments in invocations(&command) {
            if let Err(error) = Arguments::try_parse_from(&arguments) {
                panic!("{arguments:?}: {error}");
            }
            count += 1;
        }
    }
    assert!(count >= 5, "only {count} commands found");
}

#[test]
fn every_configuration_in_a_code_block_is_accepted() {
    let blocks: Vec<_> = PAGES.iter().flat_map(|(_, page)| blocks(page, "toml")).collect();
    assert!(blocks.len() >= 3, "only {} configurations found", blocks.len());
    for block in blocks {
        if let Err(errors) = parse_for_all(&block, Path::new("a page")) {
            panic!("{errors}\n{block}");
        }
    }
}

#[test]
fn diagram_is_that_of_the_demo() {
    let diagram = &blocks(README, "text")[0];
    assert!(diagram.contains("hush0") && include_str!("../scripts/demo.sh").contains(diagram));
}

/// Types step 1 of a guide, and returns the shared file. Each machine is a folder of `directory`, and gets a copy.
fn create_shared_file(steps: &str, directory: &Path) -> String {
    const SSH: &str =
        r#"ssh() { host=${1#root@}; shift 2; "$0" "$@" --config "${host%%.*}/hushwire.toml"; }"#;
    let script = format!("{SSH}\n{}", blocks(steps, "sh")[0]);
    run(Command::new("sh").args(["-ec", &script, HUSHWIRE]).current_dir(directory));

    let file = fs::read_to_string(directory.join("hushwire.toml")).unwrap();
    for machine in ["machine1", "machine2"] {
        fs::write(directory.join(machine).join("hushwire.toml"), &file).unwrap();
    }
    file
}

#[test]
fn quick_start_creates_a_valid_file_with_strict() {
    let directory = TempDir::new().unwrap();
    let hushwire = |machine: &str, subcommand: &str| {
        let mut command = Command::new(HUSHWIRE);
        let config = directory.path().join(machine).join("hushwire.toml");
        run(command.args([subcommand, "--config"]).arg(config).env_remove("CREDENTIALS_DIRECTORY"))
    };
    let file = create_shared_file(section(README, "Quick start"), directory.path());
    assert!(file.contains("\nstrict = \"prometheus\"\n"), "{file}");

    for machine in ["machine1", "machine2"] {
        let summary = hushwire(machine, "check");
        assert!(!summary.contains("version"), "a note about an upgrade:\n{summary}");
    }
    let flags = hushwire("machine1", "alertmanager-flags");
    assert!(README.contains(flags.trim()), "{flags}");
    for peer in parse_for_all(&file, Path::new("the quick start")).unwrap().peers {
        assert_eq!((peer.udp_endpoints().count(), peer.tcp_endpoints().count()), (1, 1));
    }
}

#[test]
fn careful_order_creates_the_shown_file() {
    let steps = section(MIGRATION, "The careful order");
    let file = create_shared_file(steps, TempDir::new().unwrap().path());
    assert_eq!(without_keys(&file), without_keys(&blocks(steps, "toml")[0]));
}

#[test]
fn quick_start_has_one_order_with_at_most_12_remote_calls() {
    let commands = blocks(section(README, "Quick start"), "sh").concat();
    let count = commands.split_whitespace().filter(|word| ["ssh", "scp"].contains(word)).count();
    assert!((8..=12).contains(&count), "{count} commands");
    assert!(!commands.contains('#') && !commands.contains("sed "), "{commands}");
}

#[test]
fn every_dependency_is_explained() {
    let (_, manifest) = include_str!("../Cargo.toml").split_once("\n[dependencies]\n").unwrap();
    let lines = manifest.lines().take_while(|line| !line.starts_with('['));
    let names: BTreeSet<_> = lines.filter_map(|line| Some(line.split_once(" = ")?.0)).collect();
    let rows = section(SECURITY, "Dependencies").lines().filter(|line| line.starts_with("| `"));
    let explained = rows.flat_map(|row| row.split('`').skip(1).step_by(2)).collect();
    assert_eq!(names, explained);
}

#[test]
fn map_of_the_code_names_existing_functions() {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let map = fs::read_to_string(source.join("lib.rs")).unwrap();
    let mut steps = 0;
    for line in map.lines().filter(|line| line.contains(".rs`, `")) {
        let words: Vec<_> = line.split('`').collect();
        let text = fs::read_to_string(source.join(words[1])).unwrap();
        let is_defined = |next| text.contains(&format!("fn {}{next}", words[3]));
        assert!(is_defined("(") || is_defined("<"), "{line}");
        steps += 1;
    }
    assert!(steps > 20, "only {steps} steps found");
}

#[test]
fn linked_files_and_sections_exist() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    for (folder, page) in PAGES {
        for link in page.split("](").skip(1).map(|rest| rest.split(')').next().unwrap()) {
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let file = root.join(folder).join(if file.is_empty() { "README.md" } else { file });
            assert!(file.exists(), "{} does not exist", file.display());
            if !anchor.is_empty() {
                let text = fs::read_to_string(file).unwrap();
                let mut titles = text.lines().filter_map(|line| line.strip_prefix("## "));
                assert!(
                    titles.any(|title| anchor_of(title) == anchor),
                    "{folder}: no section {link}"
                );
            }
        }
        let words = page.split(|c: char| c.is_whitespace() || c == '`');
        for script in words.filter(|word| word.starts_with("scripts/")) {
            assert!(root.join(script).exists(), "{script} does not exist");
        }
    }
}

/// Returns the anchor that GitHub gives to a heading.
fn anchor_of(title: &str) -> String {
    let slug = title.to_lowercase().replace(' ', "-");
    slug.chars().filter(|c| c.is_alphanumeric() || *c == '-').collect()
}

/// Returns the text below a heading of the second level.
fn section<'a>(page: &'a str, title: &str) -> &'a str {
    let (_, rest) = page.split_once(&format!("\n## {title}\n")).unwrap();
    rest.split("\n## ").next().unwrap()
}

/// Returns the code blocks in a language, including those in a numbered list.
fn blocks(page: &str, language: &str) -> Vec<String> {
    let page = page.replace("\n   ```", "\n```");
    let start = format!("\n```{language}\n");
    let blocks = page.split(&start).skip(1);
    blocks.map(|rest| rest.split("\n```").next().unwrap().to_owned() + "\n").collect()
}

/// Returns the lines of a block, with continuation lines joined.
fn joined(block: &str) -> Vec<String> {
    block.replace("\\\n", " ").lines().map(str::to_owned).collect()
}

/// Returns the steps of a console block: machine, command line, output.
fn transcript(block: &str) -> Vec<(String, String, String)> {
    let mut steps: Vec<(String, String, String)> = Vec::new();
    for line in joined(block) {
        match line.split_once("# ") {
            Some((machine, command)) if machine.starts_with("machine") => {
                steps.push((machine.to_owned(), command.to_owned(), String::new()));
            }
            _ => {
                let (_, _, printed) =
                    steps.last_mut().expect("a console block begins with a command");
                *printed += &format!("{line}\n");
            }
        }
    }
    steps
}

fn console_commands() -> Vec<String> {
    let blocks = PAGES.iter().flat_map(|(_, page)| blocks(page, "console"));
    blocks.flat_map(|block| transcript(&block)).map(|(_, command, _)| command).collect()
}

/// Returns the calls of hushwire in a shell line: at its start, in `$(...)`, or run by another program.
fn invocations(line: &str) -> Vec<Vec<String>> {
    let line = line.split(" # ").next().unwrap();
    // Not in `inet hushwire input` or in the path of an installed file.
    let starts = line.match_indices("hushwire ").map(|(at, _)| at).filter(|&at| {
        let before = line[..at].trim_end();
        before.is_empty()
            || before == "until"
            || before.trim_end_matches([' ', '\'']).ends_with(".example.org")
            || before.ends_with("$(")
            || before.ends_with("/ns/net\"")
    });
    let ends = |c| matches!(c, ')' | '|' | '<' | '>' | '&' | ';' | '\'');
    starts
        .map(|at| line[at..].split(ends).next().unwrap())
        .map(|call| call.split_whitespace().map(str::to_owned).collect())
        .collect()
}

/// Returns the words that look like keys.
fn keys(text: &str) -> Vec<&str> {
    let words = text.split(|c: char| c.is_whitespace() || c == '"');
    words.filter(|word| word.len() == 44 && word.ends_with('=')).collect()
}

fn without_keys(text: &str) -> String {
    keys(text).into_iter().fold(text.to_owned(), |text, key| text.replace(key, "KEY"))
}

/// Runs a command and returns its output; panics unless it succeeds.
fn run(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}
