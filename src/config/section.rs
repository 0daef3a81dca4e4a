//! Reads the sections of a TOML document key by key.
//!
//! A section allows the keys that were read from it; [`Section::end`] reports all others. Every
//! error goes to the [`Report`] and reading continues, so that one run finds all errors.
//!
//! serde's derive would stop at the first error, and quote values, which may be a pasted key.

use std::fmt::Display;
use std::ops::RangeInclusive;

use toml::de::{DeTable, DeValue};

use super::error::{Report, ValueError, printable, quoted};
use super::text::plain_value;

/// The keys that belong in each section, for the hint about a line in the wrong section.
const SECTIONS: [(&str, &[&str]); 6] = [
    ("[interface]", &["private_key_file", "listen_port", "mtu", "fwmark", "netns"]),
    ("[filter]", &["allow", "network", "strict"]),
    ("[gossip]", &["resend"]),
    ("[docker]", &["socket"]),
    ("[metrics]", &["listen"]),
    ("[[peer]]", &["public_key", "endpoint", "allowed_ips", "alertmanager"]),
];

/// One section of the file. A section that the file does not have is empty.
pub(super) struct Section<'a> {
    /// The location for error messages, such as `in [interface]`.
    name: String,
    table: Option<&'a DeTable<'a>>,
    /// The byte offset of the section header in the file.
    at: Option<usize>,
    /// The keys that were read.
    known_keys: Vec<&'static str>,
    /// The legacy keys that were read. Errors do not suggest them.
    legacy_keys: Vec<&'static str>,
    report: &'a Report<'a>,
}

impl<'a> Section<'a> {
    /// Opens the top level of the file.
    pub(super) fn root(table: &'a DeTable<'a>, report: &'a Report<'a>) -> Self {
        let name = "at the top level".to_owned();
        Self {
            name,
            table: Some(table),
            at: None,
            known_keys: Vec::new(),
            legacy_keys: Vec::new(),
            report,
        }
    }

    fn open(&self, name: String, table: Option<&'a DeTable<'a>>, at: Option<usize>) -> Self {
        Self {
            name,
            table,
            at,
            known_keys: Vec::new(),
            legacy_keys: Vec::new(),
            report: self.report,
        }
    }

    /// Opens the section `[key]`.
    pub(super) fn section(&mut self, key: &'static str) -> Self {
        let table = self.read(key, |value| {
            let only =
                value.as_array().filter(|list| list.len() == 1).and_then(|list| list.first());
            let table = value.as_table().or_else(|| only?.get_ref().as_table());
            table.ok_or_else(|| wrong_type(value, format!("one section [{key}]")))
        });

        let at = table.and_then(|_| self.offset(key));
        self.open(format!("in [{key}]"), table, at)
    }

    /// Opens every section `[[key]]`, in file order.
    pub(super) fn sections(&mut self, key: &'static str) -> Vec<Self> {
        // Also accept `[peer]` with single brackets, which is valid TOML if there is only one
        // machine.
        let at = self.offset(key).unwrap_or_default();
        let tables = self.read(key, |value| {
            if let Some(table) = value.as_table().filter(|table| table.contains_key("public_key")) {
                return Ok(vec![(table, at)]);
            }

            let tables: Option<Vec<_>> = value.as_array().and_then(|list| {
                list.iter()
                    .map(|item| Some((item.get_ref().as_table()?, item.span().start)))
                    .collect()
            });
            tables
                .ok_or_else(|| wrong_type(value, format!("sections [[{key}]], with two brackets")))
        });

        let tables = tables.into_iter().flatten();
        tables
            .map(|(table, at)| self.open(format!("in [[{key}]]"), Some(table), Some(at)))
            .collect()
    }

    /// Reads the value of a key. Returns `None` if it is missing or invalid.
    pub(super) fn read<T>(
        &mut self,
        key: &'static str,
        read: impl FnOnce(&'a DeValue<'a>) -> Result<T, ValueError>,
    ) -> Option<T> {
        self.known_keys.push(key);
        self.value(key, read)
    }

    /// Reads the value of a key that stored files may have, although it has no effect.
    pub(super) fn read_legacy<T>(
        &mut self,
        key: &'static str,
        read: impl FnOnce(&'a DeValue<'a>) -> Result<T, ValueError>,
    ) -> Option<T> {
        self.legacy_keys.push(key);
        self.value(key, read)
    }

    fn value<T>(
        &self,
        key: &'static str,
        read: impl FnOnce(&'a DeValue<'a>) -> Result<T, ValueError>,
    ) -> Option<T> {
        let value = self.table?.get(key)?.get_ref();
        self.report(key, read(value))
    }

    /// Returns the value in `result`, or reports its error for `key` and returns `None`.
    pub(super) fn report<T>(&self, key: &str, result: Result<T, ValueError>) -> Option<T> {
        match result {
            Ok(value) => Some(value),
            Err(error) => {
                self.error(key, error);
                None
            }
        }
    }

    /// Reads a string.
    pub(super) fn text<T>(
        &mut self,
        key: &'static str,
        read: impl Fn(&str) -> Result<T, ValueError>,
    ) -> Option<T> {
        self.read(key, |value| string(value, read))
    }

    /// Reads a list of strings. Returns the valid values with their byte offsets. Returns `None` if
    /// the key is missing, or if the list has only invalid values.
    ///
    /// A single string needs no brackets, and commas may separate values within a string.
    pub(super) fn list<T>(
        &mut self,
        key: &'static str,
        read: impl Fn(&str) -> Result<T, ValueError>,
    ) -> Option<Vec<(usize, T)>> {
        let at = self.offset(key).unwrap_or_default();
        let list = self.read(key, |value| match value.as_array() {
            Some(list) => Ok(list.iter().map(|item| (item.span().start, item.get_ref())).collect()),
            None if value.is_str() => Ok(vec![(at, value)]),
            None => Err(wrong_type(value, "text in quotes, or a list: [\"…\", \"…\"]")),
        })?;

        let is_empty = list.is_empty();
        let mut valid = Vec::new();
        for (at, value) in list {
            let values: Result<Vec<_>, _> = string(value, |text| items(text).map(&read).collect());
            match values {
                Ok(values) => valid.extend(values.into_iter().map(|value| (at, value))),
                Err(error) => self.error_at(at, key, error),
            }
        }
        (is_empty || !valid.is_empty()).then_some(valid)
    }

    /// Reports a required key if it is missing.
    pub(super) fn require(&self, key: &str, allowed: &str) {
        if self.table.is_some_and(|table| !table.contains_key(key)) {
            let error = ValueError::new(format!("missing {}", self.name)).allowed(allowed);
            self.error(key, error);
        }
    }

    /// Reports an error for a key. A missing key is reported at the header of its section.
    pub(super) fn error(&self, key: &str, error: ValueError) {
        self.report.add(self.offset(key).or(self.at), format_args!("{key}: {error}"));
    }

    /// Warns about a value that is still usable.
    pub(super) fn warn(&self, key: &str, warning: ValueError) {
        self.report.warn(self.offset(key).or(self.at), format_args!("{key}: {warning}"));
    }

    /// Reports a warning at a byte offset within the value of a key.
    pub(super) fn warn_at(&self, at: usize, key: &str, warning: ValueError) {
        self.report.warn(Some(at), format_args!("{key}: {warning}"));
    }

    /// Reports an error at a byte offset within the value of a key.
    pub(super) fn error_at(&self, at: usize, key: &str, error: ValueError) {
        self.report.add(Some(at), format_args!("{}: {error}", printable(key)));
    }

    /// Returns the line of the section's header.
    pub(super) fn line(&self) -> usize {
        let (line, _) = self.report.line_and_column(self.at.unwrap_or_default());
        line
    }

    /// Reports all unknown keys.
    pub(super) fn end(&self) {
        for key in self.table.into_iter().flat_map(|table| table.keys()) {
            let at = key.span().start;
            let key = key.get_ref().as_ref();
            if !self.known_keys.contains(&key) && !self.legacy_keys.contains(&key) {
                let error = ValueError::new(format!("unknown key {}", self.name));
                let mut error = error.allowed(self.known_keys.join(", "));
                if let Some(hint) = self.hint(key) {
                    error = error.hint(hint);
                }
                self.error_at(at, key, error);
            }
        }
    }

    /// Returns the byte offset of a key's value in the file.
    pub(super) fn offset(&self, key: &str) -> Option<usize> {
        Some(self.table?.get(key)?.span().start)
    }

    /// Returns a hint for an unknown key.
    fn hint(&self, key: &str) -> Option<String> {
        // The key may belong in another section, as happens when an operator appends a line to the
        // file.
        if let Some((section, _)) = SECTIONS.iter().find(|(_, keys)| keys.contains(&key)) {
            return Some(format!("write this line below {section}"));
        }

        let meant = self.known_keys.iter().find(|known| is_similar(key, known))?;
        Some(format!("did you mean {meant}?"))
    }
}

/// Returns true for a misspelling or a substring: `port` can mean `listen_port`.
fn is_similar(given: &str, known: &str) -> bool {
    // Ignore case and separators, so that wg-quick's `ListenPort` matches `listen_port`.
    let [given, known] = [given, known].map(|key| key.replace(['_', '-'], "").to_lowercase());

    let shorter = given.len().min(known.len());
    let is_substring = given.contains(&known) || known.contains(&given);
    strsim::osa_distance(&given, &known) <= shorter / 4 || is_substring && shorter > 2
}

/// Reads a string. Surrounding whitespace is trimmed, and a number needs no quotes.
pub(super) fn string<T>(
    value: &DeValue<'_>,
    read: impl Fn(&str) -> Result<T, ValueError>,
) -> Result<T, ValueError> {
    let number =
        value.as_integer().filter(|number| number.radix() == 10).map(|number| number.as_str());
    let given = value.as_str().or(number).ok_or_else(|| wrong_type(value, "text in quotes"))?;
    let given = given.trim();

    // Retry with look-alike characters replaced. If that fails too, report the first error, which
    // quotes the value as the operator wrote it.
    read(given).or_else(|error| read(&plain_value(given)).map_err(|_| error))
}

/// Splits a string that stands for a list at its commas.
pub(super) fn items(text: &str) -> impl Iterator<Item = &str> {
    text.trim_end_matches(',').split(',').map(str::trim)
}

/// Reads an integer in decimal, hexadecimal, octal or binary notation. It may be quoted.
pub(super) fn number<T: TryFrom<i64> + PartialOrd + Display>(
    value: &DeValue<'_>,
    range: RangeInclusive<T>,
) -> Result<T, ValueError> {
    let allowed = format!("a number, {} to {}", range.start(), range.end());
    let (number, given) = match (value.as_integer(), value.as_str()) {
        (Some(integer), _) => {
            let number = i64::from_str_radix(integer.as_str(), integer.radix());
            // Escape the text for the error message: the TOML parser accepts anything that begins
            // like a number, even with control characters.
            (number.ok(), printable(&integer.to_string()))
        }
        (None, Some(text)) => {
            let text = plain_value(text);
            let number = match text.strip_prefix("0x") {
                Some(digits) => i64::from_str_radix(digits, 16),
                None => text.parse(),
            };
            (Some(number.map_err(|_| wrong_type(value, &allowed))?), printable(&text))
        }
        _ => return Err(wrong_type(value, &allowed)),
    };

    let number = number.and_then(|number| T::try_from(number).ok());
    number
        .filter(|number| range.contains(number))
        .ok_or_else(|| ValueError::new(format!("{given} is out of range")).allowed(allowed))
}

/// Reads `true` or `false`. It may be quoted.
pub(super) fn boolean(value: &DeValue<'_>) -> Result<bool, ValueError> {
    let quoted = value.as_str().and_then(|text| plain_value(text).to_lowercase().parse().ok());
    value.as_bool().or(quoted).ok_or_else(|| wrong_type(value, "true or false"))
}

fn wrong_type(value: &DeValue<'_>, allowed: impl AsRef<str>) -> ValueError {
    let given = value.as_str().map_or_else(|| "this".to_owned(), quoted);
    ValueError::new(format!("{given} is of type {}", value.type_str())).allowed(allowed)
}
