//! `strict` in `[filter]`: whose gossip must stay in the tunnel.
//!
//! Version 0.3 rejects this key. So that it can still start after a rollback, the last good configuration is
//! stored with the key behind a special comment mark, which later versions remove when they read any file.

use toml::de::{DeTable, DeValue};

use super::error::{ValueError, quoted};
use super::section::{boolean, string};
use super::text;

/// The prefix of the lines that are hidden from version 0.3.
const HIDDEN: &str = "#since-0.4# ";

/// The value of `strict`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Strict {
    #[default]
    Off,
    /// The sockets of these users, each a name or a uid. Machines may differ in Alertmanager's user.
    Users(Vec<String>),
    /// All sockets in the network namespace of the interface.
    Namespace,
}

impl Strict {
    pub(super) fn read(value: &DeValue<'_>) -> Result<Self, ValueError> {
        if let Ok(is_on) = boolean(value) {
            return Ok(if is_on { Self::Namespace } else { Self::Off });
        }
        let values = match value.as_array() {
            Some(list) if list.is_empty() => return Err(invalid("this list is empty".into())),
            Some(list) => list.iter().map(|item| item.get_ref()).collect(),
            None => vec![value],
        };
        let mut users = Vec::new();
        for value in values {
            let split = |text: &str| text.split(',').map(|name| user(name.trim())).collect();
            users.extend::<Vec<_>>(string(value, split)?);
        }
        Ok(Self::Users(users))
    }
}

/// Validates a user name or a uid.
pub(crate) fn user(text: &str) -> Result<String, ValueError> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "_-.@$".contains(c);
    let is_switch = ["yes", "no", "on", "off"].iter().any(|it| text.eq_ignore_ascii_case(it));
    if text.is_empty() || text.starts_with('-') || is_switch || !text.chars().all(is_allowed) {
        return Err(invalid(format!("{} is not a user", quoted(text))));
    }
    Ok(text.to_owned())
}

fn invalid(problem: String) -> ValueError {
    ValueError::new(problem).allowed(
        "the name or uid of Alertmanager's user, such as \"prometheus\"; true if Alertmanager has a \
         network namespace of its own; false",
    )
}

/// Returns a configuration with `strict` commented out. A key within an inline table stays.
pub(crate) fn hide(text: &str) -> String {
    let lines_of_key = || {
        let plain = text::plain(text);
        let document = DeTable::parse(&plain).ok()?;
        let filter = document.get_ref().get("filter")?.get_ref().as_table()?;
        let span = filter.get("strict")?.span();
        let line_at = |at| Some(plain.get(..at)?.matches('\n').count());
        let first = line_at(span.start)?;
        let (key, _) = text.lines().nth(first)?.split_once('=')?;
        key.contains("strict").then_some(first..=line_at(span.end)?)
    };
    let Some(hidden) = lines_of_key() else { return text.to_owned() };
    let lines = text.split_inclusive('\n').enumerate();
    lines
        .flat_map(|(number, line)| [if hidden.contains(&number) { HIDDEN } else { "" }, line])
        .collect()
}

/// Undoes [`hide`].
pub(crate) fn reveal(text: &str) -> String {
    text.split_inclusive('\n').map(|line| line.strip_prefix(HIDDEN).unwrap_or(line)).collect()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::config::parser::parse_for_all;

    fn read(text: &str) -> Result<Strict, String> {
        let parsed = parse_for_all(text, Path::new("t.toml"));
        parsed.map(|config| config.strict).map_err(|errors| errors.to_string())
    }

    #[test]
    fn each_spelling_is_read_and_can_be_hidden_from_version_0_3() {
        let users = |all: &[&str]| Strict::Users(all.iter().map(|it| (*it).to_owned()).collect());
        for (line, expected) in [
            ("strict = true", Strict::Namespace),
            ("strict = \"False\"", Strict::Off),
            ("  \"strict\"='prometheus' # a comment\r", users(&["prometheus"])),
            ("strict = “prometheus”", users(&["prometheus"])),
            ("strict = 65534", users(&["65534"])),
            ("strict = \"a, b\"", users(&["a", "b"])),
            ("strict = [\n  \"a\",\n  7,\n]", users(&["a", "7"])),
        ] {
            let text = format!("[filter]\n{line}\nallow = [\"all\"]\n");
            assert_eq!(read(&text), Ok(expected), "{line}");
            assert_eq!(read(&hide(&text)), Ok(Strict::Off), "{line}");
            assert_eq!(reveal(&hide(&text)), text);
        }
    }

    #[test]
    fn value_that_names_no_user_is_refused() {
        for value in ["\"\"", "[]", "\"yes\"", "-1", "\"a b\"", "\"--help\""] {
            let error = read(&format!("[filter]\nallow = []\nstrict = {value}\n")).unwrap_err();
            assert!(error.contains("allowed: the name or uid"), "{value}: {error}");
        }
    }
}
