//! Checks the pages and the map of the code in src/lib.rs.
//!
//! The quick start runs in a temporary directory. It makes new keys, which differ from the printed
//! ones.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use clap::CommandFactory;
use clap::builder::ValueParser;
use hushwire::internals::cli::Cli;
use hushwire::internals::config::parse_for_all;
use pulldown_cmark::{CodeBlockKind, Event, Options, Parser, Tag, TagEnd};
use tempfile::TempDir;

use super::blocks::{self, ROOT, files_below};
use super::manual_pages::section;
use super::shell;

const HUSHWIRE: &str = env!("CARGO_BIN_EXE_hushwire");
const README: &str = include_str!("../../../README.md");
const SECURITY: &str = include_str!("../../../config/docs/security.md");

/// Also for the tests that plain `cargo test` does not run.
#[test]
fn every_block_that_a_test_names_is_in_one_guide() {
    let folders = ["config", "scripts", "src", "tests"].map(|it| Path::new(ROOT).join(it));
    let mut names = BTreeSet::new();
    // The guides are among the files, so each name in them must be unique and precede a block.
    for path in folders.iter().flat_map(|it| files_below(it)).chain(blocks::guides()) {
        let bytes = fs::read(path).unwrap();
        names.extend(block_names(&String::from_utf8_lossy(&bytes)).map(str::to_owned));
    }
    assert!(!names.is_empty());
    for name in names {
        blocks::block(&name);
    }
}

/// Procedures repeat commands, and the tests type only the named block.
#[test]
fn every_copy_of_a_block_equals_it() {
    let mut count = 0;
    for path in blocks::guides() {
        let page = fs::read_to_string(&path).unwrap();
        for marked in page.split("<!-- copy of ").skip(1) {
            let (name, _) = marked.split_once(" -->").unwrap();
            for copy in blocks::marked_blocks(&page, &format!("<!-- copy of {name} -->")) {
                assert_eq!(copy, blocks::block(name), "{}: a copy of {name}", path.display());
                count += 1;
            }
        }
    }
    assert!(count > 0, "no copies found");
}

#[test]
fn every_command_in_a_code_block_is_accepted() {
    let mut count = 0;
    for (path, page) in pages() {
        let sessions = blocks(&page, "console").into_iter().map(|block| typed_lines(&block));
        let scripts = blocks(&page, "sh").into_iter().chain(sessions);
        for arguments in scripts.flat_map(|script| shell::calls(&script)) {
            let mut parser = Cli::command().no_binary_name(true);
            // The shell or the reader fills these in.
            if arguments.iter().any(|word| word.contains('$') || word == "ADDRESS") {
                parser = with_any_values(parser);
            }
            // --help and --version are errors too, but print to standard output.
            if let Err(error) = parser.try_get_matches_from(&arguments) {
                assert!(!error.use_stderr(), "{}: {arguments:?}: {error}", path.display());
            }
            count += 1;
        }
    }
    assert!(count > 0, "no commands found");
}

#[test]
fn every_configuration_in_a_code_block_is_accepted() {
    let blocks: Vec<_> = pages().iter().flat_map(|(_, page)| blocks(page, "toml")).collect();
    assert!(!blocks.is_empty());
    for block in blocks {
        if let Err(errors) = parse_for_all(&block, Path::new("a page")) {
            panic!("{errors}\n{block}");
        }
    }
}

#[test]
fn diagram_is_that_of_the_demo() {
    let is_diagram =
        |it: &String| it.contains("hush0") && include_str!("../../../scripts/demo.sh").contains(it);
    assert!(blocks(README, "text").iter().any(is_diagram));
}

/// Types the `init` commands of setup.md, and returns their standard output. Each machine
/// is a folder of `directory`, and gets all that the two terminals show as its shared file.
fn create_shared_file(directory: &Path) -> String {
    const FUNCTION: &str = r#"hushwire() { "$0" "$@" --config "$CONFIG"; }"#;
    let machines = [("machine1", "block:init-first"), ("machine2", "block:init-other")]
        .map(|(machine, block)| (directory.join(machine).join("hushwire.toml"), block));

    let (mut printed, mut pasted) = (Vec::new(), Vec::new());
    for (config, block) in &machines {
        let script = format!("{FUNCTION}\n{}", blocks::block(block));
        let mut shell = Command::new("sh");
        let output = shell.args(["-ec", &script, HUSHWIRE]).env("CONFIG", config).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        printed.extend_from_slice(&output.stdout);
        pasted.extend([output.stdout, output.stderr].concat());
    }
    for (config, _) in &machines {
        fs::write(config, &pasted).unwrap();
    }
    String::from_utf8(printed).unwrap()
}

#[test]
fn quick_start_creates_the_shown_file() {
    let directory = TempDir::new().unwrap();
    let hushwire = |machine: &str, subcommand: &str| {
        let mut command = Command::new(HUSHWIRE);
        let config = directory.path().join(machine).join("hushwire.toml");
        let state = super::in_service::state_directory(&config);
        command.env("STATE_DIRECTORY", state.path());
        run(command.args([subcommand, "--config"]).arg(config).env_remove("CREDENTIALS_DIRECTORY"))
    };
    let file = create_shared_file(directory.path());
    assert_eq!(without_keys(&file), without_keys(&blocks::block("block:shared-file")));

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

/// A single mounted file keeps its old content when it is replaced, and the project's directory
/// has `.env`.
#[test]
fn every_shipped_compose_file_mounts_a_directory_of_its_own_for_the_configuration() {
    let folders = ["config/docker", "config/pod"].map(|folder| Path::new(ROOT).join(folder));
    let files = folders.iter().flat_map(|folder| files_below(folder));
    let mut count = 0;
    for path in files.filter(|path| path.extension().is_some_and(|extension| extension == "yml")) {
        let text = fs::read_to_string(&path).unwrap();
        let mounts: Vec<_> = text.lines().filter(|it| it.contains(":/etc/alertmanager")).collect();
        assert_eq!(mounts, ["      - ./alertmanager:/etc/alertmanager:ro"], "{}", path.display());
        count += 1;
    }
    assert!(count > 0, "no files found");
}

/// A published port bypasses the host's firewall.
#[test]
fn new_cluster_publishes_no_port() {
    for file in [
        include_str!("../../../config/docker/compose.yml"),
        include_str!("../../../config/ansible/playbook.yml"),
    ] {
        assert!(file.contains(" network_mode: host") && !file.contains("ports:"), "{file}");
    }
}

#[test]
fn every_page_that_publishes_the_api_says_how_to_restrict_it() {
    let pages = files_below(&Path::new(ROOT).join("config/docs"));
    let mut count = 0;
    for path in pages.iter().filter(|path| !path.ends_with("security.md")) {
        let text = fs::read_to_string(path).unwrap();
        if text.contains("9093:9093") && !path.to_string_lossy().contains("/docs/kubernetes/") {
            assert!(text.contains("security.md#restrict-the-api"), "{}", path.display());
            count += 1;
        }
    }
    assert!(count > 0, "no pages found");
}

/// Without a stop signal, a reload by SIGHUP cancels the restart after a crash.
#[test]
fn every_shipped_compose_service_that_restarts_has_a_stop_signal() {
    let folders = ["config/docker", "config/pod"].map(|folder| Path::new(ROOT).join(folder));
    let files = folders.iter().flat_map(|folder| files_below(folder));
    let mut count = 0;
    for path in files.filter(|path| path.extension().is_some_and(|extension| extension == "yml")) {
        for rest in fs::read_to_string(&path).unwrap().split("\n    restart: ").skip(1) {
            assert!(rest.starts_with("always\n    stop_signal: SIGTERM\n"), "{}", path.display());
            count += 1;
        }
    }
    assert!(count > 0, "no services found");
}

/// Molecule runs the shipped files.
#[test]
fn ansible_guide_shows_the_shipped_files() {
    let playbook = include_str!("../../../config/ansible/playbook.yml");
    assert_eq!(blocks::block("block:ansible-playbook"), playbook);
    let inventory = include_str!("../../../config/ansible/inventory.yml");
    assert_eq!(blocks::block("block:ansible-inventory"), inventory);
}

#[test]
fn every_dependency_is_explained() {
    let (_, manifest) =
        include_str!("../../../Cargo.toml").split_once("\n[dependencies]\n").unwrap();
    let lines = manifest.lines().take_while(|line| !line.starts_with('['));
    let names: BTreeSet<_> = lines.filter_map(|line| Some(line.split_once(" = ")?.0)).collect();
    let rows = section(SECURITY, "Dependencies").lines().filter(|line| line.starts_with("| `"));
    let explained = rows.flat_map(|row| row.split('`').skip(1).step_by(2)).collect();
    assert_eq!(names, explained);
}

#[test]
fn map_of_the_code_names_existing_functions() {
    let source = Path::new(ROOT).join("src");
    let map = fs::read_to_string(source.join("lib.rs")).unwrap();
    let mut steps = 0;
    for line in map.lines().filter(|line| line.contains(".rs`, `")) {
        let words: Vec<_> = line.split('`').collect();
        let text = fs::read_to_string(source.join(words[1])).unwrap();
        let is_defined = |next| text.contains(&format!("fn {}{next}", words[3]));
        assert!(is_defined("(") || is_defined("<"), "{line}");
        steps += 1;
    }
    assert!(steps > 0, "no steps found");
}

#[test]
fn linked_files_and_sections_exist() {
    for (path, page) in pages() {
        for link in links(&page).iter().filter(|link| !link.contains("://")) {
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let file = if file.is_empty() { path.clone() } else { path.with_file_name(file) };
            assert!(file.exists(), "{}: broken link to {link}", path.display());
            if !anchor.is_empty() {
                let exists = anchors(&fs::read_to_string(file).unwrap()).contains(anchor);
                assert!(exists, "{}: no section {link}", path.display());
            }
        }
        let words = page.split(|c: char| c.is_whitespace() || c == '`');
        for script in words.filter(|word| word.starts_with("scripts/")) {
            assert!(Path::new(ROOT).join(script).exists(), "{script} does not exist");
        }
    }
}

#[test]
fn index_lists_every_page() {
    let docs = Path::new(ROOT).join("config/docs");
    let index = fs::read_to_string(docs.join("README.md")).unwrap();
    let (tables, _) = index.split_once("\n## Glossary\n").expect("the glossary");
    let listed = BTreeSet::from_iter(links(tables).iter().map(|link| docs.join(link)));
    let pages = files_below(&docs);
    assert!(pages.len() > 1, "no pages found");
    for page in pages.iter().filter(|page| **page != docs.join("README.md")) {
        assert!(listed.contains(page), "config/docs/README.md lacks {}", page.display());
    }
}

/// Returns the path and text of each guide and manual page, and of the pages about the tests.
fn pages() -> Vec<(PathBuf, String)> {
    let tests = files_below(&Path::new(ROOT).join("tests"));
    let tests = tests.into_iter().filter(|it| it.ends_with("README.md"));
    let paths = blocks::guides().into_iter().chain(tests).chain(manual_pages());
    paths.map(|path| (path.clone(), fs::read_to_string(path).unwrap())).collect()
}

/// Returns the paths of the manual pages in Markdown.
pub(crate) fn manual_pages() -> [PathBuf; 2] {
    ["hushwire.8.md", "hushwire.toml.5.md"].map(|it| Path::new(ROOT).join("config/man").join(it))
}

/// Returns the words that name a code block.
fn block_names(text: &str) -> impl Iterator<Item = &str> {
    text.match_indices("block:").filter_map(|(at, prefix)| {
        let rest = &text[at + prefix.len()..];
        let length = rest.find(|c| !is_in_word(c) && c != '-').unwrap_or(rest.len());
        let is_name = !text[..at].ends_with(is_in_word) && rest.starts_with(is_in_word);
        is_name.then(|| &text[at..][..prefix.len() + length])
    })
}

fn is_in_word(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

/// Makes a command accept any value, since that of a shell variable is unknown.
fn with_any_values(command: clap::Command) -> clap::Command {
    command.mut_subcommands(with_any_values).mut_args(|argument| {
        let has_value = argument.get_action().takes_values();
        if has_value { argument.value_parser(ValueParser::string()) } else { argument }
    })
}

fn markdown(page: &str) -> Parser<'_> {
    Parser::new_ext(page, Options::ENABLE_TABLES)
}

/// Returns the targets of a page's links and images.
fn links(page: &str) -> Vec<String> {
    let targets = markdown(page).filter_map(|event| match event {
        Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => Some(dest_url),
        _ => None,
    });
    targets.map(String::from).collect()
}

/// Returns the headings of all levels.
pub(crate) fn headings(page: &str) -> Vec<String> {
    contents(page, |tag| matches!(tag, Tag::Heading { .. }))
}

/// Returns the code blocks in a language, including those in lists.
fn blocks(page: &str, language: &str) -> Vec<String> {
    contents(page, |tag| *tag == Tag::CodeBlock(CodeBlockKind::Fenced(language.into())))
}

/// Returns the text of each element that `is_wanted` selects.
fn contents(page: &str, is_wanted: impl Fn(&Tag) -> bool) -> Vec<String> {
    let mut found = Vec::new();
    let mut open: Option<(TagEnd, String)> = None;
    for event in markdown(page) {
        match (event, &mut open) {
            (Event::Start(tag), None) if is_wanted(&tag) => {
                open = Some((tag.to_end(), String::new()))
            }
            (Event::Text(part) | Event::Code(part), Some((_, text))) => text.push_str(&part),
            (Event::End(tag), Some((end, _))) if tag == *end => {
                found.extend(open.take().map(|it| it.1))
            }
            _ => {}
        }
    }
    found
}

/// Returns the anchors that GitHub gives to a page's headings. It numbers those that repeat.
pub(crate) fn anchors(page: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    for title in headings(page) {
        let mut slug = title.to_lowercase().replace(' ', "-");
        slug.retain(|c| c.is_alphanumeric() || "-_".contains(c));
        let (mut anchor, mut number) = (slug.clone(), 0);
        while !anchors.insert(anchor) {
            number += 1;
            anchor = format!("{slug}-{number}");
        }
    }
    anchors
}

/// Returns the commands of a console block: what follows a prompt such as `machine1# ` or `$ `.
fn typed_lines(block: &str) -> String {
    let block = block.replace("\\\n", " ");
    let lines = block.lines().filter_map(|line| line.split_once(' '));
    let typed = lines.filter(|(prompt, _)| prompt.ends_with(['#', '$']));
    typed.map(|(_, command)| command.to_owned() + "\n").collect()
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
