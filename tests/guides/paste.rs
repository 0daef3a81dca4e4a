//! Pastes the commands of the Kubernetes guides into an interactive shell, with and without the
//! reader's `hushwire.env`.
//!
//! scripts/kubernetes.sh runs them with `-e` and `-u`, which a reader's shell lacks. Here they run
//! against stand-ins that record their calls, and must never reach a cluster.

#![allow(clippy::disallowed_methods, reason = "a test reads the environment")]

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use pulldown_cmark::{CodeBlockKind, Event, Parser, Tag};
use tempfile::TempDir;

use crate::guides::{self, ROOT};

const PAGES: [&str; 7] = [
    "kubernetes",
    "kubernetes/gitops",
    "kubernetes/migration",
    "kubernetes/operations",
    "kubernetes/setups",
    "kubernetes/sites",
    "upgrading",
];

/// The beginnings of the calls that need no names. They only read, change only Helm's settings, or
/// fail until the reader replaces a placeholder.
const HARMLESS: [&str; 5] = [
    "helm list --all-namespaces",
    "helm repo add ",
    "kubectl get statefulsets --all-namespaces",
    "kubectl --context WEST_CONTEXT ",
    "kubectl drain NODE ",
];

/// Prints nothing, so a loop that waits for output would never end: `sleep` kills its shell.
const STAND_IN: &str = r#"#!/bin/sh
echo "${0##*/} $*" >>"$HOME/calls"
[ "${0##*/}" != sleep ] || kill -KILL "$PPID"
"#;

#[test]
fn commands_do_no_harm_without_the_file() {
    let terminal = Terminal::new();
    for command in commands() {
        let outcome = terminal.paste("", &command);
        assert!(outcome.has_ended, "this does not end:\n{command}");
        assert!(outcome.changed.is_empty(), "this changes {:?}:\n{command}", outcome.changed);
        for call in outcome.calls {
            assert!(is_harmless(&call), "this calls `{call}`:\n{command}");
        }
    }
}

#[test]
fn commands_use_the_names_from_the_file() {
    let terminal = Terminal::new();
    let file = names("own-release");
    for command in commands() {
        let has_example = command.contains("alerting") || command.contains("monitoring");
        assert!(!has_example, "this has a name of the examples:\n{command}");
        let outcome = terminal.paste(&file, &command);
        let has_namespace = outcome.calls.iter().any(|call| call.contains(" own-namespace "))
            || outcome.changed.iter().any(|(_, text)| text.contains("\"own-namespace\""));
        let needs_none =
            !outcome.calls.is_empty() && outcome.calls.iter().all(|it| is_harmless(it));
        assert!(has_namespace || needs_none, "this calls only {:?}:\n{command}", outcome.calls);
    }
}

/// The setups without the stack leave `AM_RELEASE` empty.
#[test]
fn stack_is_not_deployed_without_a_release() {
    const STACK: &str = "/kube-prometheus-stack ";
    let terminal = Terminal::new();
    let deployments = Vec::from_iter(commands().into_iter().filter(|it| it.contains(STACK)));
    assert!(!deployments.is_empty());
    for command in deployments {
        let outcome = terminal.paste(&names(""), &command);
        assert!(!outcome.calls.iter().any(|call| call.contains(STACK)), "{command}");
    }
}

#[test]
fn pages_load_the_file_before_they_use_it() {
    let load = guides::block("block:kubernetes-load-names");
    for name in PAGES {
        let page = page(name);
        let (before, _) = page.split_once("-n ${AM_NAMESPACE:?}").expect(name);
        assert!(before.contains(load.trim()), "{name} does not load the file");
        assert!(before.contains("#create-hushwireenv)"), "{name} does not say how to create it");
    }
}

fn is_harmless(call: &str) -> bool {
    HARMLESS.iter().any(|start| call.starts_with(start))
}

/// Returns the guide's `hushwire.env`, with other names than its examples.
fn names(release: &str) -> String {
    let file = guides::block("block:kubernetes-names");
    let lines = file.lines().zip(["own-namespace", release, "own-statefulset"]);
    lines.map(|(line, name)| format!("{}={name}\n", line.split_once('=').expect(line).0)).collect()
}

fn page(name: &str) -> String {
    fs::read_to_string(Path::new(ROOT).join("config").join(name).join("README.md")).expect(name)
}

/// Returns the shell blocks that use kubectl, Helm or a name, and the inline commands with a name.
fn commands() -> Vec<String> {
    let mut commands = Vec::new();
    for page in PAGES.map(page) {
        let mut events = Parser::new(&page);
        while let Some(event) = events.next() {
            match event {
                Event::Start(Tag::CodeBlock(CodeBlockKind::Fenced(it))) if &*it == "sh" => {
                    let lines = events.by_ref().map_while(|event| match event {
                        Event::Text(text) => Some(text.into_string()),
                        _ => None,
                    });
                    commands.push(lines.collect());
                }
                // Other inline code only mentions a command, as in `helm rollback`, or is for
                // Argo CD's own namespace.
                Event::Code(code) if code.contains(" -n ") && !code.contains(" -n argocd ") => {
                    commands.push(code.into_string());
                }
                _ => {}
            }
        }
    }
    commands
        .retain(|it: &String| ["kubectl ", "helm ", "$AM_"].iter().any(|word| it.contains(word)));
    commands.sort();
    commands.dedup();
    assert!(!commands.is_empty());
    commands
}

/// The effects of a pasted command.
struct Outcome {
    /// The shell has gone on to the next line.
    has_ended: bool,
    /// The command lines that the stand-ins got.
    calls: Vec<String>,
    /// The files that were changed or deleted, and their new text.
    changed: Vec<(PathBuf, String)>,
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

    /// Pastes a command into a new shell, which first loads `names` unless that is empty.
    fn paste(&self, names: &str, command: &str) -> Outcome {
        const INTACT: &str = "intact\n";
        let home = TempDir::new().unwrap();
        let (home, clone) = (home.path(), home.path().join("clone"));
        fs::create_dir(&clone).unwrap();
        let files = Vec::from_iter(file_names(command).map(|name| clone.join(name)));
        for file in &files {
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, INTACT).unwrap();
        }

        let mut input = format!("{command}\n: >~/ended\n");
        if !names.is_empty() {
            fs::write(clone.join("hushwire.env"), names).unwrap();
            input.insert_str(0, &guides::block("block:kubernetes-load-names"));
        }
        fs::write(home.join("input"), input).unwrap();
        fs::write(home.join("calls"), "").unwrap();

        let path =
            format!("{}:{}", self.stand_ins.path().display(), std::env::var("PATH").unwrap());
        // setsid keeps the shell from taking over the terminal. The timeout only ends a hung test.
        let mut shell = Command::new("setsid");
        shell.args(["--wait", "timeout", "--signal=KILL", "120", "bash", "--norc", "-i"]);
        shell.env_clear().env("HOME", home).env("PATH", path).current_dir(&clone);
        shell.stdin(File::open(home.join("input")).unwrap()).output().expect("setsid");

        let calls = fs::read_to_string(home.join("calls")).unwrap();
        let texts = files.iter().map(|it| (it.clone(), fs::read_to_string(it).unwrap_or_default()));
        Outcome {
            has_ended: home.join("ended").exists(),
            calls: calls.lines().map(str::to_owned).collect(),
            changed: texts.filter(|(_, text)| text != INTACT).collect(),
        }
    }
}

/// Returns the words of a command that could be relative paths of files, such as `west.toml`.
fn file_names(command: &str) -> impl Iterator<Item = &str> {
    let is_in_path = |c: char| c.is_ascii_alphanumeric() || "./-_".contains(c);
    let words = command.split_whitespace().filter(move |word| word.chars().all(is_in_path));
    words.filter(|word| Path::new(word).is_relative() && Path::new(word).extension().is_some())
}
