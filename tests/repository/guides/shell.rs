//! Finds the calls of hushwire in a shell script, also behind ssh, Docker, podman and kubectl.
//!
//! It expands nothing: a variable stays in its word, and a command substitution becomes `$`.

use std::iter::Peekable;
use std::str::Chars;

/// Words that run the rest of the command.
const PREFIXES: &[&str] =
    &["!", "{", "do", "elif", "else", "exec", "if", "sudo", "then", "time", "until", "while"];

/// Options of ssh, Docker and podman that take no value. `OPTIONS` stands for the reader's own.
const SWITCHES: &str = "-d -i -it -n -q -t -T OPTIONS --detach --init --interactive --no-deps \
    --no-healthcheck --no-TTY --privileged --quiet --read-only --replace --rm --tty";

/// Returns the arguments of each call of hushwire.
pub(crate) fn calls(script: &str) -> Vec<Vec<String>> {
    let mut commands = Vec::new();
    let mut script = script.chars().peekable();
    // The patterns of `case` end with a parenthesis too.
    while script.peek().is_some() {
        split(&mut script, &mut commands);
    }
    let calls = commands.iter().flat_map(|command| {
        calls_in(&Vec::from_iter(command.iter().map(String::as_str).filter(|word| *word != "$@")))
    });
    calls.filter(|arguments| !arguments.is_empty()).collect()
}

fn calls_in(command: &[&str]) -> Vec<Vec<String>> {
    match command {
        [first, rest @ ..] if PREFIXES.contains(first) || first.contains('=') => calls_in(rest),
        [program, rest @ ..] if is_hushwire(program) => vec![owned(rest)],
        ["sh" | "bash", option, script, ..] if option.ends_with('c') => calls(script),
        ["nsenter", rest @ ..] => calls_in(operands(rest)),
        ["ssh", rest @ ..] => calls(&operands(rest).get(1..).unwrap_or_default().join(" ")),
        ["kubectl", rest @ ..] => {
            rest.splitn(2, |word| *word == "--").nth(1).map(calls_in).unwrap_or_default()
        }
        ["docker", "compose", rest @ ..] | ["docker" | "docker-compose" | "podman", rest @ ..] => {
            calls_in_container(operands(rest))
        }
        _ => Vec::new(),
    }
}

fn calls_in_container(command: &[&str]) -> Vec<Vec<String>> {
    let [verb @ ("create" | "exec" | "run"), rest @ ..] = command else { return Vec::new() };
    let [target, arguments @ ..] = operands(rest) else { return Vec::new() };
    let options = rest[..rest.len() - arguments.len()].iter().flat_map(|word| word.split('='));
    let entrypoint = options.skip_while(|word| *word != "--entrypoint").nth(1);
    let image = target.rsplit('/').next().and_then(|name| name.split(':').next());
    match entrypoint {
        Some(program) => calls_in(&[&[program], arguments].concat()),
        None if *verb != "exec" && image == Some("hushwire") => vec![owned(arguments)],
        None => calls_in(arguments),
    }
}

fn is_hushwire(program: &str) -> bool {
    program.rsplit('/').next() == Some("hushwire")
}

/// Returns the words that follow the leading options.
fn operands<'a>(words: &'a [&'a str]) -> &'a [&'a str] {
    match words {
        [first, rest @ ..] if SWITCHES.split(' ').any(|it| it == *first) => operands(rest),
        [option, rest @ ..] if option.starts_with('-') => {
            let has_value =
                !option.contains('=') && rest.first().is_some_and(|it| !it.starts_with('-'));
            operands(&rest[usize::from(has_value)..])
        }
        _ => words,
    }
}

fn owned(words: &[&str]) -> Vec<String> {
    words.iter().map(|&word| word.to_owned()).collect()
}

/// Appends the words of each simple command, without redirections, up to an unmatched `)`.
fn split(script: &mut Peekable<Chars>, commands: &mut Vec<Vec<String>>) {
    let mut command = Vec::new();
    let mut depth = 0;
    while let Some(&next) = script.peek() {
        match next {
            ' ' | '\t' => _ = script.next(),
            '#' => while script.next_if(|&c| c != '\n').is_some() {},
            '<' | '>' => {
                while script.next_if(|c| "<>& ".contains(*c)).is_some() {}
                word(script, commands);
            }
            ')' if depth == 0 => break,
            '\n' | ';' | '&' | '|' | '(' | ')' => {
                depth += i32::from(next == '(') - i32::from(next == ')');
                commands.push(std::mem::take(&mut command));
                script.next();
            }
            _ => {
                let word = word(script, commands);
                let is_descriptor = word == "2" && script.peek() == Some(&'>');
                if !word.is_empty() && !is_descriptor {
                    command.push(word);
                }
            }
        }
    }
    commands.push(command);
    script.next();
}

/// Reads one word, without its quotes, and appends the commands that it substitutes.
fn word(script: &mut Peekable<Chars>, commands: &mut Vec<Vec<String>>) -> String {
    let mut word = String::new();
    let mut quote = None;
    while let Some(next) = script.next_if(|c| quote.is_some() || !" \t\n;&|()<>".contains(*c)) {
        match (next, quote) {
            (_, Some(open)) if next == open => quote = None,
            (_, Some('\'')) => word.push(next),
            ('\'' | '"', None) => quote = Some(next),
            ('\\', _) => word.extend(script.next().filter(|&c| c != '\n')),
            ('$', _) if script.next_if_eq(&'(').is_some() => {
                split(script, commands);
                word.push('$');
            }
            _ => word.push(next),
        }
    }
    word
}

#[test]
fn calls_are_found_behind_other_programs() {
    for script in [
        "hushwire wait --peers 1 >log 2>&1 # hushwire's log",
        "ssh -t root@host hushwire wait \\\n    --peers 1",
        "for m in a b; do ssh root@$m 'true &&\n  hushwire wait --peers 1' || break; done",
        "until sudo /usr/bin/hushwire wait --peers 1 \"$@\"; do sleep $((1 + 1)); done",
        "case $1 in a) true ;; b) hushwire wait --peers 1 ;; esac",
        "echo \"ARGS='$(hushwire wait --peers 1)'\" | tee /etc/hushwire",
        "nsenter --net=\"/proc/$(pidof am)/ns/net\" hushwire wait --peers 1",
        "docker run --rm --name hushwire -v /etc/hushwire:/etc/hushwire example.org/hushwire:1 wait --peers 1",
        "podman create OPTIONS --entrypoint /opt/hushwire/hushwire IMAGE wait --peers 1",
        "docker exec -it hushwire /hushwire wait --peers 1",
        "docker compose -f a.yml exec hushwire /hushwire wait --peers 1",
        "ssh root@host docker compose run --rm hushwire wait --peers 1",
        "kubectl -n hushwire exec pod -c hushwire -- sh -c '/hushwire wait --peers 1'",
    ] {
        assert_eq!(calls(script), [["wait", "--peers", "1"]], "{script}");
    }
}

#[test]
fn other_things_of_that_name_are_no_calls() {
    let script = "systemctl enable hushwire --now; nft list chain inet hushwire input
        docker exec hushwire ls; docker network create -d hushwire gossip
        kubectl create secret generic hushwire --from-file west";
    assert!(calls(script).is_empty());
}
