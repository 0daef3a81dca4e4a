//! Pastes the commands of the Kubernetes guides into an interactive shell, before the reader has
//! chosen a site, after a change of sites, and after a misspelt one.
//!
//! scripts/kubernetes.sh runs them with `-e` and `-u`, which a reader's shell lacks. Here they run
//! against stand-ins that record their calls, and must never reach a cluster.

#![allow(clippy::disallowed_methods, reason = "a test reads the environment")]

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use pulldown_cmark::{CodeBlockKind, Event, Parser, Tag};
use tempfile::TempDir;

use super::blocks::{self, ROOT};

const PAGES: [&str; 4] =
    ["kubernetes/README", "kubernetes/gitops", "kubernetes/operations", "kubernetes/setups"];

/// The script that the guides run from the clone.
const SCRIPT: &str = "config/kubernetes/chart/files/wait-for-sidecars.sh";

/// Records each call with the context that it names, and fails unless that is `west` or `east`.
///
/// Prints nothing but a context's namespace, so a loop that waits for output would never end:
/// `sleep` kills its shell.
const STAND_IN: &str = r#"#!/bin/sh
context=current previous=
for word; do
    case $previous in --context | --kube-context) context=$word ;; esac
    previous=$word
done
case "${0##*/} $context $*" in
    'sleep '*) kill -KILL "$PPID" ;;
    'hushwire '* | 'sops '*) exit ;;
    'kubectl west '*' config view '* | 'kubectl east '*' config view '*)
        echo "$context-namespace"
        exit ;;
esac
echo "$context ${0##*/} $*" >>"$HOME/calls"
[ "$context" = west ] || [ "$context" = east ]
"#;

#[test]
fn commands_do_no_harm_before_a_site_is_chosen() {
    let terminal = Terminal::new();
    for command in commands() {
        let outcome = terminal.paste(&[], &command);
        outcome.assert_reaches_no_cluster(&command);
        assert!(outcome.changed.is_empty(), "this changes {:?}:\n{command}", outcome.changed);
    }
}

/// The shell has worked on `west` before.
#[test]
fn commands_reach_no_cluster_after_a_misspelt_site() {
    let terminal = Terminal::new();
    for command in commands() {
        terminal.paste(&["west", "misspelt"], &command).assert_reaches_no_cluster(&command);
    }
}

#[test]
fn commands_go_to_the_site_that_was_chosen_last() {
    let terminal = Terminal::new();
    for command in commands() {
        let outcome = terminal.paste(&["west", "east"], &command);
        assert!(outcome.has_ended, "this does not end:\n{command}");
        assert!(!outcome.calls.is_empty(), "this calls nothing:\n{command}");
        for (context, call) in outcome.calls {
            assert_eq!(context, "east", "`{call}` goes elsewhere:\n{command}");
            // Each site's chart needs the peers of all.
            let call = call.replace("west=west.toml", "");
            assert!(!call.contains("west"), "`{call}` is for the previous site:\n{command}");
        }
        let of_west = outcome.changed.iter().find(|it| it.to_string_lossy().contains("west"));
        assert_eq!(of_west, None, "{command}");
    }
}

#[test]
fn commands_have_no_name_of_the_examples() {
    for command in commands() {
        let has_example = command.contains("alerting") || command.contains("monitoring");
        assert!(!has_example, "this has a name of the examples:\n{command}");
    }
}

/// The setups without the stack must not get it by a pasted command.
#[test]
fn stack_is_not_deployed_without_a_release() {
    let mut deployments = commands();
    deployments.retain(|it| it.contains("/kube-prometheus-stack "));
    assert!(!deployments.is_empty());
    for command in deployments {
        assert!(command.contains(" RELEASE prometheus-community/"), "{command}");
    }
}

#[test]
fn reader_types_no_loop() {
    for snippet in snippets() {
        let is_loop = |word| ["for", "until", "while"].contains(&word);
        assert!(!snippet.split_whitespace().any(is_loop), "{snippet}");
    }
}

#[test]
fn pages_say_how_to_choose_the_site_before_they_use_it() {
    for name in PAGES {
        let page = page(name);
        let (before, _) = page.split_once("$SITE").expect(name);
        let has_step = ["### Choose the site\n", "#choose-the-site)"].map(|it| before.contains(it));
        assert!(has_step.contains(&true), "{name} does not say how to choose the site");
    }
}

fn page(name: &str) -> String {
    fs::read_to_string(Path::new(ROOT).join(format!("config/docs/{name}.md"))).expect(name)
}

/// Returns the commands for a site's cluster.
fn commands() -> Vec<String> {
    let preparations = ["block:kubernetes-contexts", "block:kubernetes-names"].map(blocks::block);
    let mut commands = snippets();
    commands.retain(|it| {
        let mut words = it.split_whitespace();
        words.any(|word| ["am", "helm", "kubectl", SCRIPT].contains(&word))
    });
    commands.retain(|it| !preparations.contains(it));
    assert!(!commands.is_empty());
    commands
}

/// Returns all shell blocks, and the inline commands for the chosen site.
fn snippets() -> Vec<String> {
    let mut snippets = Vec::new();
    for page in PAGES.map(page) {
        let mut events = Parser::new(&page);
        while let Some(event) = events.next() {
            match event {
                Event::Start(Tag::CodeBlock(CodeBlockKind::Fenced(it))) if &*it == "sh" => {
                    let lines = events.by_ref().map_while(|event| match event {
                        Event::Text(text) => Some(text.into_string()),
                        _ => None,
                    });
                    snippets.push(lines.collect());
                }
                // Other inline code only mentions a command, as in `helm get values`.
                Event::Code(code) if code.contains("$SITE ") || code.starts_with("am ") => {
                    snippets.push(code.into_string());
                }
                _ => {}
            }
        }
    }
    snippets.sort();
    snippets.dedup();
    snippets
}

/// The effects of a pasted command.
struct Outcome {
    /// The shell has gone on to the next line.
    has_ended: bool,
    /// The context and the command line of each call of kubectl, Helm or kubeseal.
    calls: Vec<(String, String)>,
    /// The files that were changed or deleted, relative to the clone.
    changed: Vec<PathBuf>,
}

impl Outcome {
    /// Asserts that each call names a context, and that no such context exists.
    fn assert_reaches_no_cluster(&self, command: &str) {
        assert!(self.has_ended, "this does not end:\n{command}");
        for (context, call) in &self.calls {
            let exists = ["current", "west", "east"].contains(&context.as_str());
            assert!(!exists, "this calls `{call}`:\n{command}");
        }
    }
}

/// Starts shells whose `PATH` begins with the stand-ins.
struct Terminal {
    stand_ins: TempDir,
}

impl Terminal {
    fn new() -> Self {
        let stand_ins = TempDir::new().unwrap();
        let source = stand_ins.path().join("source");
        fs::write(&source, STAND_IN).unwrap();
        for name in ["helm", "hushwire", "kubectl", "kubeseal", "sleep", "sops"] {
            // A file that this process has written can be busy, if another thread has forked.
            let status =
                Command::new("install").arg(&source).arg(stand_ins.path().join(name)).status();
            assert!(status.unwrap().success());
        }

        // The directory may forbid execution, and the shell would then find the real programs.
        let mut trial = Command::new(stand_ins.path().join("kubectl"));
        trial.env("HOME", stand_ins.path()).status().expect("$TMPDIR must allow execution");
        Self { stand_ins }
    }

    /// Pastes a command into a new shell, which first chooses each of these sites.
    fn paste(&self, sites: &[&str], command: &str) -> Outcome {
        const INTACT: &str = "intact\n";
        // Both sites are in the middle of a key rotation, and have sealed their keys.
        const FILES: [&str; 4] = [
            "west/0.private.key.old",
            "east/0.private.key.old",
            "../gitops/hushwire/west-keys.yaml",
            "../gitops/hushwire/east-keys.yaml",
        ];
        let home = TempDir::new().unwrap();
        let (home, clone) = (home.path(), home.path().join("clone"));
        let write = |name: &str, text: &str| {
            fs::create_dir_all(clone.join(name).parent().unwrap()).unwrap();
            fs::write(clone.join(name), text).unwrap();
        };
        // An export goes to silences.new first, so that a failure empties only that file.
        let named = file_names(command).filter(|it| ![SCRIPT, "silences.new"].contains(it));
        let files = Vec::from_iter(FILES.into_iter().chain(named));
        files.iter().for_each(|name| write(name, INTACT));
        write(SCRIPT, &fs::read_to_string(Path::new(ROOT).join(SCRIPT)).unwrap());

        let choice = blocks::block("block:kubernetes-names");
        let input: String = sites.iter().map(|site| choice.replace("west", site)).collect();
        fs::write(home.join("input"), format!("{input}{command}\n: >~/ended\n")).unwrap();
        fs::write(home.join("calls"), "").unwrap();

        let path =
            format!("{}:{}", self.stand_ins.path().display(), std::env::var("PATH").unwrap());
        // setsid keeps the shell from taking over the terminal. The timeout only ends a hung test.
        let mut shell = Command::new("setsid");
        shell.args(["--wait", "timeout", "--signal=KILL", "120", "bash", "--norc", "-i"]);
        shell.env_clear().env("HOME", home).env("PATH", path).current_dir(&clone);
        shell.stdin(File::open(home.join("input")).unwrap()).output().expect("setsid");

        let calls = fs::read_to_string(home.join("calls")).unwrap();
        let calls = calls.lines().map(|line| line.split_once(' ').expect(line));
        let is_changed =
            |name: &&str| !fs::read_to_string(clone.join(name)).is_ok_and(|text| text == INTACT);
        Outcome {
            has_ended: home.join("ended").exists(),
            calls: calls.map(|(context, call)| (context.to_owned(), call.to_owned())).collect(),
            changed: files.into_iter().filter(is_changed).map(PathBuf::from).collect(),
        }
    }
}

/// Returns the words of a command that could be relative paths of files, such as `west.toml`.
fn file_names(command: &str) -> impl Iterator<Item = &str> {
    let is_in_path = |c: char| c.is_ascii_alphanumeric() || "./-_".contains(c);
    let words = command.split_whitespace().filter(move |word| word.chars().all(is_in_path));
    words.filter(|word| Path::new(word).is_relative() && Path::new(word).extension().is_some())
}
