//! Parses TOML, and explains the first error.
//!
//! The parser's messages use TOML jargon, so each common mistake gets a hint in plain words.

use toml::de::{DeTable, Error};

use super::error::{Errors, Report, ValueError, contains_key_material};

const WG_QUICK_HINT: &str =
    "write one file for all machines, with a block for each, this one included";
const SECOND_FILTER_HINT: &str = "delete this section with its settings, and keep the [[peer]] \
    blocks. If the first [filter] lacks one of those settings, such as strict, move it there";
/// wg-quick settings and their equivalents.
const WG_QUICK: [[&str; 2]; 8] = [
    ["[Peer]", "[[peer]]"],
    ["PublicKey = KEY", "public_key = \"KEY\""],
    ["Endpoint = HOST:PORT", "endpoint = \"HOST:PORT\""],
    ["AllowedIPs = ADDRESS", "allowed_ips = [\"ADDRESS\"]"],
    ["Address = ADDRESS", "allowed_ips in the block of this machine"],
    ["ListenPort = PORT", "the port of endpoint in the same block"],
    ["PrivateKey = KEY", "only the key, in a file private.key with mode 0600"],
    ["PresharedKey = KEY", "preshared_key_file = \"FILE\" with the key in it"],
];

/// Parses TOML. Reports only the first error, because the parser can misread everything after it.
pub(super) fn parse<'a>(text: &'a str, report: &Report<'_>) -> Result<DeTable<'a>, Errors> {
    let (document, errors) = DeTable::parse_recoverable(text);
    // The parser can report a follow-up error first. The root cause has the lowest position.
    let Some(first) = errors.iter().min_by_key(|error| start(error)) else {
        return Ok(document.into_inner());
    };

    let (at, error) = if let Some(at) = text.find('\0') {
        (at, ValueError::zero_byte("the file"))
    } else if let Some(at) = wg_quick_line(text) {
        let problem = "this is written for wg-quick, and hushwire reads TOML";
        (at, ValueError::new(problem).hint(WG_QUICK_HINT).table(&WG_QUICK))
    } else if contains_key_material(text) && text.trim().lines().count() == 1 {
        let hint = "name the configuration file with --config";
        (0, ValueError::new("this is a key file").hint(hint))
    } else {
        explain(text, start(first), first.message())
    };
    report.add(Some(at), error);
    report.result(None)
}

fn start(error: &Error) -> usize {
    error.span().unwrap_or_default().start
}

/// Returns a parser error in an operator's terms, with its position.
fn explain(text: &str, at: usize, message: &str) -> (usize, ValueError) {
    let (before, after) = text.split_at_checked(at).unwrap_or((text, ""));
    let start_of_line = before.rfind('\n').map_or(0, |newline| newline + 1);
    let line = text.get(start_of_line..).and_then(|rest| rest.lines().next()).unwrap_or_default();
    let problem = message.split(", expected").next().unwrap_or_default();

    if ["<<<<<<<", "=======", ">>>>>>>"].iter().any(|mark| line.starts_with(mark)) {
        return not_toml(
            start_of_line,
            "a git conflict marker",
            "finish the merge, and remove the markers",
        );
    }

    // Do not quote a pasted prompt in the error, because the command after the prompt may contain a
    // secret.
    if begins_with_prompt(line) {
        let hint = "delete this line, and keep only what the commands have printed";
        return not_toml(start_of_line, "it looks like a pasted shell prompt", hint);
    }

    // The parser reports "invalid boolean" for any unquoted value that begins with t or f, so check
    // whether a boolean was really meant.
    let word = after.split(|c: char| !c.is_ascii_alphabetic()).next().unwrap_or_default();
    let is_boolean =
        ["true", "false"].into_iter().any(|boolean| word.eq_ignore_ascii_case(boolean));

    match problem {
        _ if starts_with_several_numbers(after) => {
            not_toml(at, "numbers without a comma between them", "write a list: key = [1, 2]")
        }
        "duplicate key" if !line.trim_start().starts_with('[') => {
            not_toml(at, problem, "remove one; the block of another machine begins with [[peer]]")
        }
        "duplicate key" if after.starts_with("peer") => {
            not_toml(at, problem, "write [[peer]], with two brackets, before each machine")
        }
        "duplicate key" if is_filter_header(line) => {
            let problem = "a second [filter], as `hushwire init` prints without --block-only";
            (at, ValueError::new(problem).hint(SECOND_FILTER_HINT))
        }
        "duplicate key" => not_toml(
            at,
            problem,
            "merge the two sections, or delete one; only [[peer]] may be repeated",
        ),
        // For a list without its `]`, the parser points at the next line. Point at the end of the
        // last value instead.
        "missing comma between array elements" => {
            let hint = "write a comma between two values, and ] after the last";
            not_toml(before.trim_end().len(), problem, hint)
        }
        "unclosed array table" | "unquoted keys cannot be empty" if line.contains("peer") => {
            not_toml(at, problem, "write [[peer]]")
        }
        "invalid boolean" if is_boolean => {
            not_toml(at, problem, "write true or false, in lowercase")
        }
        "string values must be quoted" | "missing opening quote" | "invalid boolean" => not_toml(
            at,
            "text without quotes",
            "write key = \"text\" or key = [\"text\", \"text\"]",
        ),
        // The parser takes an unquoted IP address for a malformed number.
        "invalid float" => {
            let at = before.trim_end_matches(|c: char| c.is_ascii_alphanumeric() || c == '.').len();
            not_toml(
                at,
                "text without quotes",
                "write key = \"text\" or key = [\"text\", \"text\"]",
            )
        }
        "invalid basic string" | "invalid literal string" => {
            not_toml(at, problem, "write a quote at both ends of a text, in one line")
        }
        "missing escaped value" | "invalid escape sequence" => {
            not_toml(at, problem, "write a text with \\ in single quotes: '…'")
        }
        "unexpected key or value" if after.starts_with([',', ';']) => {
            not_toml(at, problem, "end the line after the value")
        }
        "invalid unquoted key" if line.trim_start().starts_with(['/', ';']) => {
            not_toml(at, problem, "begin a comment with #")
        }
        _ => not_toml(at, problem, "write key = \"text\", key = 1 or key = [\"text\", \"text\"]"),
    }
}

fn not_toml(at: usize, problem: &str, hint: &str) -> (usize, ValueError) {
    (at, ValueError::new(format!("this is not TOML: {problem}")).hint(hint))
}

/// Returns true if a line begins like `$ `, `host# `, `user@host:~$ ` or `[root@host ~]# `.
fn begins_with_prompt(line: &str) -> bool {
    let line = line.trim_start();
    let ends_prompt = |(at, sign): &(usize, &str)| {
        line[at + sign.len()..].chars().next().is_none_or(char::is_whitespace)
    };
    let Some((at, sign)) = line.match_indices(['$', '#', '%', '>', '❯']).find(ends_prompt) else {
        return line.starts_with('➜');
    };

    // The text before the sign must look like a prompt. Otherwise the line may be a setting or a
    // section header, followed by a comment.
    let prompt = &line[..at];
    let is_one_word = !prompt.contains(char::is_whitespace) && !prompt.starts_with(['[', ']']);
    let is_comment = ["#", ">"].contains(&sign)
        && !prompt.starts_with(|c: char| c.is_alphabetic() || "[(/~".contains(c));
    !prompt.contains(['=', '"', '\''])
        && !is_comment
        && (is_one_word || prompt.contains(['@', '~']) || prompt == "/ ")
}

fn is_filter_header(line: &str) -> bool {
    line.split_whitespace().collect::<String>().starts_with("[filter]")
}

/// Returns true if the text begins with numbers separated only by whitespace.
fn starts_with_several_numbers(text: &str) -> bool {
    let value = text.split([',', ']', '#', '\n']).next().unwrap_or_default();
    let mut numbers = value.split_whitespace();
    numbers.clone().count() > 1
        && numbers.all(|word| word.bytes().all(|byte| byte.is_ascii_digit()))
}

/// Returns the position of the first wg-quick line: a known key with an unquoted value.
fn wg_quick_line(text: &str) -> Option<usize> {
    let mut at = 0;
    for line in text.split_inclusive('\n') {
        if is_for_wg_quick(line) {
            return Some(at);
        }
        at += line.len();
    }
    None
}

fn is_for_wg_quick(line: &str) -> bool {
    let Some((key, value)) = line.split_once('=') else { return false };
    let keys = ["PrivateKey", "PublicKey", "PresharedKey", "AllowedIPs", "Address"];
    keys.iter().any(|known| key.trim().eq_ignore_ascii_case(known))
        && !value.trim_start().starts_with(['"', '\'', '['])
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn pasted_prompt_is_named_and_not_quoted() {
        let error = |line: &str| {
            let text = format!("[gossip]\n{line}\n[filter]\n");
            parse(&text, &Report::new(Path::new("t.toml"), &text)).unwrap_err().to_string()
        };
        for prompt in [
            "root@machine1:~#",
            "(venv) me@machine1:/etc/hushwire$",
            "[root@machine1 ~]#",
            "machine1:~ #",
            "machine1#",
            "bash-5.2$",
            "me@laptop ~ %",
            "me@laptop ~>",
            "/ #",
            "$",
            "➜  ~",
        ] {
            for command in ["", " TOKEN=secret hushwire init --address 10.99.0.1"] {
                let error = error(&format!("{prompt}{command}"));
                assert!(error.starts_with("t.toml:2:1: "), "{prompt}: {error}");
                assert!(error.contains("shell prompt") && !error.contains("secret"), "{error}");
            }
        }
        for line in [
            "[gossip]# again",
            "port = 90 94 # me@home",
            "port # none",
            "a = $ b",
            "9094# x",
            "> [filter]",
        ] {
            assert!(!error(line).contains("prompt"), "{line}");
        }
    }

    #[test]
    fn hint_is_about_the_mistake() {
        for (text, place, hint) in [
            ("name = hush0", "1:8", "write key = \"text\" or"),
            ("a = [192.0.2.1/32]", "1:6", "write key = \"text\" or"),
            ("allow = [tcp/9094]", "1:10", "write key = \"text\" or"),
            ("port = [9094 9095]", "1:9", "write a list: key = [1, 2]"),
            ("name = \"hush0", "1:14", "a quote at both ends"),
            ("name = \"hush0\",", "1:15", "end the line after the value"),
            ("name = \"C:\\hush\"", "1:12", "in single quotes"),
            ("strict = True", "1:10", "in lowercase"),
            ("// hush", "1:1", "begin a comment with #"),
            ("a = 1\n<<<<<<< HEAD\n", "2:1", "finish the merge"),
            ("[peer]\n[peer]", "2:2", "write [[peer]], with two brackets"),
            ("[gossip]\n[gossip]", "2:2", "only [[peer]] may be"),
            ("[filter]\n[filter]", "2:2", "without --block-only"),
            ("[[peer]]\nname = \"a\"\nname = \"b\"", "3:1", "begins with [[peer]]"),
            ("[[peer]\n", "1:8", "write [[peer]]"),
            ("EBEREREREREREREREREREREREREREREREREREREREVE=\n", "1:1", "with --config"),
        ] {
            let report = Report::new(Path::new("t.toml"), text);
            let error = parse(text, &report).unwrap_err().to_string();
            assert!(error.starts_with(&format!("t.toml:{place}: ")), "{text}: {error}");
            assert!(error.contains(hint), "{text}: {error}");
        }
    }
}
