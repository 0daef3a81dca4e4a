//! The `Name=value` lines of a systemd unit, from its files or from `systemctl show`.
//!
//! Sections are ignored, and nothing is expanded. `generator.sh` has its own parser, since it must
//! work without the hushwire binary.

use crate::alertmanager::words;

/// The assignments of a unit, in their order.
pub(crate) struct Settings(Vec<(String, String)>);

impl Settings {
    /// Parses a unit file and its drop-ins, by the rules of systemd.syntax(7).
    pub(crate) fn parse(text: &str) -> Self {
        let lines = text.lines().map(str::trim).filter(|line| !is_comment(line));
        let text = lines.collect::<Vec<_>>().join("\n").replace("\\\n", " ");
        let pairs = text.lines().filter_map(|line| line.split_once('='));
        Self(pairs.map(|(name, value)| (name.trim().into(), value.trim().into())).collect())
    }

    /// Parses the output of `systemctl show`, which has neither comments nor continuation lines.
    pub(crate) fn parse_properties(text: &str) -> Self {
        let pairs = text.lines().filter_map(|line| line.split_once('='));
        Self(pairs.map(|(name, value)| (name.into(), value.into())).collect())
    }

    /// Returns the values of a setting. An empty value resets the list.
    pub(crate) fn values(&self, name: &str) -> impl Iterator<Item = &str> + use<'_> {
        let assigned = self.0.iter().filter(|(key, _)| key == name);
        let values: Vec<_> = assigned.map(|(_, value)| value.as_str()).collect();
        let reset = values.iter().rposition(|value| value.is_empty()).map_or(0, |last| last + 1);
        values.into_iter().skip(reset)
    }

    /// Returns the value of a setting that is not a list.
    pub(crate) fn value(&self, name: &str) -> Option<&str> {
        self.values(name).last()
    }

    /// Returns the words of all values of a setting, without their quotes.
    pub(crate) fn words(&self, name: &str) -> Vec<String> {
        self.values(name).flat_map(words::unquoted).collect()
    }
}

/// Returns true if a trimmed line is a comment.
pub(super) fn is_comment(line: &str) -> bool {
    line.starts_with(['#', ';'])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unit_file_has_comments_continuations_quotes_and_resets() {
        let settings = Settings::parse(
            "[Service]\nUser=a\n  User = b\n#User=c\nGroup=a\nGroup=\nBindPaths=/old\nBindPaths=\n\
             BindPaths=/a \\\n; between \\\n  \"/b c\"\nBindPaths=/d=e\n",
        );
        assert_eq!((settings.value("User"), settings.value("Group")), (Some("b"), None));
        assert_eq!(settings.words("BindPaths"), ["/a", "/b c", "/d=e"]);
    }

    #[test]
    fn property_may_end_with_a_backslash() {
        let properties = Settings::parse_properties("Environment=A=\\\nId=a.service\n");
        assert_eq!(properties.value("Id"), Some("a.service"));
    }
}
