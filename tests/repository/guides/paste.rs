//! Pastes the commands of the Kubernetes guides into an interactive shell, with and without the
//! reader's `hushwire.env`, after a change of sites, and in another site's clone.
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

const PAGES: [&str; 6] = [
    "kubernetes/README",
    "kubernetes/gitops",
    "kubernetes/migration",
    "kubernetes/operations",
    "kubernetes/setups",
    "kubernetes/sites",
];

/// The beginnings of the calls that need no names. They only read, or change only Helm's settings.
const HARMLESS: [&str; 3] =
    ["helm list --all-namespaces", "helm repo add ", "kubectl get statefulsets --all-namespaces"];

/// The beginnings of the other calls that are not for the site's namespace.
const OUTSIDE_NAMESPACE: [&str; 2] = ["kubectl --context WEST_CONTEXT ", "kubectl drain NODE "];

/// Records each call with kubectl's current context; the contexts are `west` and `east`.
///
/// Prints nothing, so a loop that waits for output would never end: `sleep` kills its shell.
const STAND_IN: &str = r#"#!/bin/sh
case "${0##*/} $*" in
    'kubectl config use-context west' | 'kubectl config use-context east')
        echo "$3" >"$HOME/context"
        exit ;;
    'kubectl config use-context '*) exit 1 ;;
esac
context=default
[ ! -e "$HOME/context" ] || read -r context <"$HOME/context"
echo "$context ${0##*/} $*" >>"$HOME/calls"
[ "${0##*/}" != sleep ] || kill -KILL "$PPID"
"#;

#[test]
fn commands_do_no_harm_without_the_file() {
    assert_commands_do_no_harm(&[]);
}

/// The shell still has the names of `west`, and kubectl its context.
#[test]
fn commands_do_no_harm_after_a_failed_switch() {
    assert_commands_do_no_harm(&[&site_file("west", "west"), &site_file("east", "misspelt")]);
}

fn assert_commands_do_no_harm(files: &[&str]) {
    let terminal = Terminal::new();
    for command in commands() {
        let outcome = terminal.paste(files, &command);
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
    for command in commands_for_the_cluster() {
        let has_example = command.contains("alerting") || command.contains("monitoring");
        assert!(!has_example, "this has a name of the examples:\n{command}");
        let outcome = terminal.paste(&[&file], &command);
        assert!(outcome.uses("own-namespace"), "this calls only {:?}:\n{command}", outcome.calls);
    }
}

#[test]
fn commands_go_to_the_site_whose_file_was_loaded_last() {
    let terminal = Terminal::new();
    let files = [site_file("west", "west"), site_file("east", "east")];
    for command in commands_for_the_cluster() {
        let outcome = terminal.paste(&[&files[0], &files[1]], &command);
        assert!(outcome.uses("east-namespace"), "this calls only {:?}:\n{command}", outcome.calls);
        let contexts = &outcome.contexts;
        assert!(contexts.iter().all(|it| it == "east"), "this goes to {contexts:?}:\n{command}");
    }
}

/// Without the directory `west`, `init-site` would give each replica of that site a new key.
#[test]
fn keys_are_not_created_in_the_clone_of_another_site() {
    let for_new_sites = [
        "block:kubernetes-keys",
        "block:kubernetes-sites-keys",
        "block:kubernetes-second-alertmanager",
    ]
    .map(blocks::block);
    let mut blocks = snippets();
    blocks.retain(|it| it.contains("hushwire init-site ") && !for_new_sites.contains(it));
    assert!(!blocks.is_empty());

    let (west, east) = (Terminal::new(), Terminal::in_clone_of("east"));
    for block in blocks {
        let outcome = east.paste(&[&site_file("east", "east")], &block);
        assert!(outcome.has_ended, "this does not end:\n{block}");
        assert!(outcome.changed.is_empty(), "this changes {:?}:\n{block}", outcome.changed);
        assert!(outcome.calls.is_empty(), "this calls {:?}:\n{block}", outcome.calls);

        let calls = west.paste(&[&site_file("west", "west")], &block).calls;
        let has_run = calls.iter().any(|call| call.starts_with("hushwire init-site west "));
        assert!(has_run, "this stops in the right clone too:\n{block}");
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
        let outcome = terminal.paste(&[&names("")], &command);
        assert!(!outcome.calls.iter().any(|call| call.contains(STACK)), "{command}");
    }
}

#[test]
fn pages_load_the_file_before_they_use_it() {
    let load = blocks::block("block:kubernetes-load-names");
    for name in PAGES {
        let page = page(name);
        let (before, _) = page.split_once("-n ${AM_NAMESPACE:?}").expect(name);
        assert!(before.contains(load.trim()), "{name} does not load the file");
        assert!(before.contains("#create-hushwireenv)"), "{name} does not say how to create it");
        assert!(before.contains("#with-several-sites)"), "{name} omits the other form");
    }
}

fn is_harmless(call: &str) -> bool {
    HARMLESS.iter().any(|start| call.starts_with(start))
}

/// Returns the guide's `hushwire.env`, with other names than its examples.
fn names(release: &str) -> String {
    let file = blocks::block("block:kubernetes-names");
    let lines = file.lines().zip(["own-namespace", release, "own-statefulset"]);
    lines.map(|(line, name)| format!("{}={name}\n", line.split_once('=').expect(line).0)).collect()
}

/// Returns the guide's `hushwire.env` for a site, with the namespace `SITE-namespace`.
fn site_file(site: &str, context: &str) -> String {
    let file = blocks::block("block:kubernetes-site-names");
    file.replace("CONTEXT", context).replace("=alerting", &format!("={site}-namespace"))
}

fn page(name: &str) -> String {
    fs::read_to_string(Path::new(ROOT).join(format!("config/docs/{name}.md"))).expect(name)
}

/// Returns the shell blocks that use kubectl, Helm or a name, and the inline commands with a name.
fn commands() -> Vec<String> {
    let mut commands = snippets();
    commands.retain(|it| ["kubectl ", "helm ", "$AM_"].iter().any(|word| it.contains(word)));
    // This one is a file to save.
    commands.retain(|it| *it != blocks::block("block:kubernetes-site-names"));
    assert!(!commands.is_empty());
    commands
}

/// Omits the commands that only write the release's name into a file.
fn commands_for_the_cluster() -> Vec<String> {
    let copies = ["block:kubernetes-copy", "block:kubernetes-gitops-copy"].map(blocks::block);
    commands().into_iter().filter(|command| !copies.contains(command)).collect()
}

/// Returns all shell blocks, and the inline commands with a name.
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
                // Other inline code only mentions a command, as in `helm rollback`, or is for
                // Argo CD's own namespace.
                Event::Code(code) if code.contains(" -n ") && !code.contains(" -n argocd ") => {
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
    /// The command lines that the stand-ins got.
    calls: Vec<String>,
    /// kubectl's current context at each of those calls.
    contexts: Vec<String>,
    /// The files that were changed or deleted, and their new text.
    changed: Vec<(PathBuf, String)>,
}

impl Outcome {
    /// Returns true if the command has used this namespace, or has made only calls that need none.
    fn uses(&self, namespace: &str) -> bool {
        let needs_none = |call: &String| {
            is_harmless(call) || OUTSIDE_NAMESPACE.iter().any(|start| call.starts_with(start))
        };
        self.calls.iter().any(|call| call.contains(&format!(" {namespace} ")))
            || self.changed.iter().any(|(_, text)| text.contains(&format!("\"{namespace}\"")))
            || !self.calls.is_empty() && self.calls.iter().all(needs_none)
    }
}

/// Starts shells whose `PATH` begins with the stand-ins.
struct Terminal {
    stand_ins: TempDir,
    /// The site whose directory of keys is in the clone.
    site: &'static str,
}

impl Terminal {
    fn new() -> Self {
        Self::in_clone_of("west")
    }

    fn in_clone_of(site: &'static str) -> Self {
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
        Self { stand_ins, site }
    }

    /// Pastes a command into a new shell, which first loads each of these texts as `hushwire.env`.
    fn paste(&self, env_files: &[&str], command: &str) -> Outcome {
        const INTACT: &str = "intact\n";
        let home = TempDir::new().unwrap();
        let (home, clone) = (home.path(), home.path().join("clone"));
        fs::create_dir_all(clone.join(self.site)).unwrap();
        let is_in_clone = |name: &&str| self.site == "west" || !name.starts_with("west/");
        let files =
            Vec::from_iter(file_names(command).filter(is_in_clone).map(|it| clone.join(it)));
        for file in &files {
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, INTACT).unwrap();
        }

        let mut input = String::new();
        for (number, text) in env_files.iter().enumerate() {
            fs::write(home.join(number.to_string()), text).unwrap();
            input += &format!("cp ~/{number} hushwire.env\n");
            input += &blocks::block("block:kubernetes-load-names");
        }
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
        let (contexts, calls) = calls.map(|(at, call)| (at.to_owned(), call.to_owned())).unzip();
        let texts = files.iter().map(|it| (it.clone(), fs::read_to_string(it).unwrap_or_default()));
        Outcome {
            has_ended: home.join("ended").exists(),
            calls,
            contexts,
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
