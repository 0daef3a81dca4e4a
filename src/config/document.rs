//! The one reader of a configuration file.
//!
//! It decodes and repairs the text once. Everything else asks the resulting [`Document`], so no two
//! callers can disagree about what a file says. The privileged parent runs this code, so it must
//! never open a key file.

use std::io;
use std::path::{Path, PathBuf};

use ipnet::IpNet;
use toml::de::DeTable;
use toml_parser::Source;

use super::error::{Errors, MISSING_FILE_HINT, Report, ValueError};
use super::model::Config;
use super::parser::{self, DEFAULT_NAME};
use super::section::{Section, items};
use super::service::access_hint;
use super::{own_netns, strict, syntax, text, values};
use crate::net::ip::is_single;
use crate::sys::file;

/// The contents of a configuration file, which may be invalid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Document {
    /// The file that errors name, and beside which the keys are.
    path: PathBuf,
    /// The text as the operator wrote it, followed by this machine's own `netns`.
    original: String,
    /// The part that all machines share, repaired for the TOML parser.
    toml: String,
}

impl Document {
    /// Reads a configuration file, and this machine's `NAME.netns` beside it.
    ///
    /// # Errors
    /// One of the two cannot be read.
    pub fn read(path: &Path) -> Result<Self, Errors> {
        let text = read_shared_text(path).and_then(|shared| own_netns::append(shared, path));
        Self::or_errors(text, path)
    }

    /// Like [`Self::read`], but ignores `NAME.netns`, which may be invalid.
    pub(crate) fn read_shared(path: &Path) -> Result<Self, Errors> {
        Self::or_errors(read_shared_text(path), path)
    }

    /// Returns the document of the file at `path` from its text, or from [`Self::original`].
    pub fn new(text: &str, path: &Path) -> Self {
        let original = strict::reveal(text);
        let toml = text::plain(own_netns::shared_part(&original)).into_owned();
        Self { path: path.to_owned(), original, toml }
    }

    fn or_errors(text: Result<String, ValueError>, path: &Path) -> Result<Self, Errors> {
        let report = Report::new(path, "");
        let text = text.map_err(|error| report.add(None, error)).ok();
        report.result(text.map(|text| Self::new(&text, path)))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the text to store as the last good copy, or to pass to another process.
    pub(crate) fn original(&self) -> &str {
        &self.original
    }

    /// Returns the text to which the positions of errors refer.
    pub fn toml(&self) -> &str {
        &self.toml
    }

    /// Returns the hash of the shared text, including its comments and layout.
    pub(crate) fn text_hash(&self) -> u64 {
        text::hash(own_netns::shared_part(&self.original))
    }

    /// Returns the settings and their hash, without any key. All machines are peers until
    /// [`Config::for_block`] selects one.
    ///
    /// # Errors
    /// All errors of the file. Key files are not checked.
    pub fn settings(&self) -> Result<Config, Errors> {
        let report = self.report();
        let table = self.table(&report)?;

        let config = report.result(parser::read_document(self, &table, &report).shared_config)?;
        Ok(Config { warnings: report.warnings(), ..config })
    }

    /// Returns the name of the interface, even if other values have errors.
    ///
    /// # Errors
    /// The file is not TOML, or has an invalid name.
    pub(crate) fn interface_name(&self) -> Result<String, Errors> {
        let report = self.report();
        let table = self.table(&report)?;

        let mut interface = Section::root(&table, &report).section("interface");
        let name = interface.text("name", values::interface_name);
        report.result(Some(name.unwrap_or_else(|| DEFAULT_NAME.to_owned())))
    }

    /// Returns a valid `private_key_file`, even if the file is not TOML.
    pub(crate) fn private_key_file(&self) -> Option<PathBuf> {
        let (report, table) = (self.report(), self.recovered_table());
        let mut interface = Section::root(&table, &report).section("interface");
        interface.text("private_key_file", values::key_file)
    }

    /// Returns true if the file has this section, even if the file is not TOML.
    pub(crate) fn has_section(&self, name: &str) -> bool {
        self.recovered_table().contains_key(name)
    }

    /// Returns the strings outside comments, even if the file is not TOML.
    pub(super) fn strings(&self) -> Vec<String> {
        strings(&self.toml)
    }

    /// Returns the single overlay addresses that the file names, even if it is not TOML.
    pub(crate) fn overlay_addresses(&self) -> Vec<IpNet> {
        // An endpoint without its port looks like an overlay address, but is a real one.
        let lines = self.toml.lines().filter(|line| !line.trim_start().starts_with("endpoint"));
        let strings = strings(&lines.collect::<Vec<_>>().join("\n"));
        // Leave out subnets: one with a mistyped prefix length could cover the real network.
        let networks = strings.iter().filter_map(|string| values::allowed_ip(string).ok());
        let mut addresses: Vec<_> = networks.filter(is_single).collect();
        addresses.sort();
        addresses.dedup();
        addresses
    }

    /// Returns the gossip ports, even if the file is not TOML.
    pub(crate) fn gossip_ports(&self) -> Vec<u16> {
        let (report, table) = (self.report(), self.recovered_table());
        let rules: Vec<_> = self.strings().iter().flat_map(|string| values::rule(string)).collect();
        parser::gossip(Section::root(&table, &report).section("gossip"), Some(&rules)).ports
    }

    pub(super) fn report(&self) -> Report<'_> {
        Report::new(&self.path, &self.toml)
    }

    pub(super) fn table(&self, report: &Report<'_>) -> Result<DeTable<'_>, Errors> {
        syntax::parse(&self.toml, report)
    }

    fn recovered_table(&self) -> DeTable<'_> {
        DeTable::parse_recoverable(&self.toml).0.into_inner()
    }
}

/// Reads a configuration file without the `netns` at its end, which it has if the operator has
/// restored it from the last good copy.
fn read_shared_text(path: &Path) -> Result<String, ValueError> {
    let text = file::read_text(path, file::MAX_LEN).map_err(|error| {
        let hint = match error.kind() {
            io::ErrorKind::PermissionDenied => access_hint(path),
            io::ErrorKind::NotFound => Some(MISSING_FILE_HINT.to_owned()),
            _ => None,
        };
        let hint = hint.unwrap_or_else(|| "name the configuration file with --config".to_owned());
        ValueError::new(format!("cannot be read: {error}")).hint(hint)
    })?;
    Ok(own_netns::strip(&text))
}

fn strings(toml: &str) -> Vec<String> {
    let toml = toml.replace('\0', "");
    let mut strings = Vec::new();

    // A string has many spellings, such as with escapes or over several lines. The lexer goes on
    // after an error, unlike the parser.
    let source = Source::new(&toml);
    let tokens = source.lex().filter(|token| token.kind().encoding().is_some());
    for raw in tokens.filter_map(|token| source.get(token)) {
        let mut string = String::new();
        let _ = raw.decode_scalar(&mut string, &mut ());
        strings.extend(items(&text::plain_value(&string)).map(str::to_owned));
    }

    // A mistake in the quotes hides a string from the lexer, so also take each word.
    let code = toml.lines().filter_map(|line| line.split('#').next());
    let is_delimiter = |c: char| c.is_whitespace() || "\"',=".contains(c);
    let words = code.flat_map(|line| line.split(is_delimiter));
    strings.extend(words.map(|word| word.trim_matches(['[', ']']).to_owned()));
    strings
}

#[cfg(test)]
mod tests {
    use super::*;

    fn document(text: &str) -> Document {
        Document::new(text, Path::new("t.toml"))
    }

    #[test]
    fn overlay_address_is_found_in_any_spelling_and_despite_any_typo() {
        for line in [
            "allowed_ips = ['10.99.0.2/32']",
            "allowed_ips = [“10.99.0.2”]",
            "allowed_ips='10.99.0.2, 10.98.0.0/16'",
            "allowed_ips = [\n  '''\n10.99.0.2/32''',\n]",
            "allowed_ips = [\"10.99.0.\\u0032/32\"]",
            "allowed_ips = ['10.99.0.2/32]",
            "allowed_ips = [10.99.0.2/32]",
            "allowed_ips ['10.99.0.2/32\"",
            "name = '''two\nallowed_ips = ['10.99.0.2/32']",
            "allowed_ips = ['10.99.0.2/32'] # not \"10.99.0.3\"",
            "endpoint = '192.0.2.2'\nallowed_ips = ['10.99.0.2/32']",
            "endpont = [2001:db8::2]:51820\nallowed_ips = ['10.99.0.2/32']\0",
        ] {
            let found = document(&format!("[[peer]\n{line}\n")).overlay_addresses();
            assert_eq!(found, ["10.99.0.2/32".parse::<IpNet>().unwrap()], "{line}");
        }
    }

    #[test]
    fn section_is_found_in_any_spelling() {
        for text in ["\u{feff}[filter]", "[ filter ]\n[broken", "filter.allow = []", "［filter］"]
        {
            assert!(document(text).has_section("filter"), "{text}");
        }
        assert!(!document("# [filter]\n[gossip]").has_section("filter"));
    }
}
