//! This machine's own value of `netns`: for `NAME.toml`, the one line of `NAME.netns`.
//!
//! The configuration is the same on all machines, and their containers need not be. The value is appended to the text of
//! the configuration as a comment, so the worker and the last good copy get it too, and older versions ignore it.

use std::path::{Path, PathBuf};

use super::error::{ValueError, quoted};
use super::netns::Netns;
use super::text::{self, OWN_NETNS};
use crate::sys::file;

impl Netns {
    /// Returns the path of the file with this machine's own value.
    pub(crate) fn path_beside(config: &Path) -> PathBuf {
        config.with_extension("netns")
    }
}

/// Returns the text of the configuration at `config`, with this machine's value.
pub(super) fn append(shared: &str, config: &Path) -> Result<String, ValueError> {
    // A last good copy that was copied back has the value of that time.
    let mut parts = shared.split(OWN_NETNS);
    let mut whole = parts.next().unwrap_or_default().to_owned();
    whole.extend(parts.filter_map(|part| Some(part.split_once('\n')?.1)));

    let path = Netns::path_beside(config);
    if !path.exists() {
        return Ok(whole);
    }

    let bytes = file::read(&path, file::MAX_LEN).map_err(|error| {
        ValueError::new(format!("{} cannot be read: {error}", path.display()))
            .hint("it holds no secret, so all users may read it")
    })?;
    for line in text::plain(&text::decode(&bytes)).lines().map(text::plain_value) {
        if !line.is_empty() && !line.starts_with('#') {
            whole += OWN_NETNS;
            whole += &line;
            whole += "\n";
        }
    }
    Ok(whole)
}

/// Parses the value that [`append`] has added to a text; `None` if there is none.
pub(super) fn parse(text: &str, config: &Path, socket: &Path) -> Result<Option<Netns>, ValueError> {
    let values: Vec<_> = text.split(OWN_NETNS).skip(1).map(str::trim).collect();
    let problem = match values[..] {
        [] => return Ok(None),
        [value] => match Netns::parse(value, socket) {
            Ok(netns) => return Ok(Some(netns)),
            Err(_) => format!("{} is not a valid namespace", quoted(value)),
        },
        _ => format!("{} namespaces, and the interface can be in only one", values.len()),
    };
    Err(ValueError::new(format!("{}: {problem}", Netns::path_beside(config).display()))
        .allowed("one line with a value of netns, such as docker:alertmanager"))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::config;

    const SHARED: &str = "[interface]\nnetns = \"pid:1\"";

    fn read(shared: &str, own: &str) -> String {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("office.toml");
        fs::write(&path, shared).unwrap();
        fs::write(directory.path().join("office.netns"), own).unwrap();
        config::read(&path).unwrap()
    }

    /// Returns the namespace of a text whose files are gone, or its errors.
    fn netns(text: &str) -> String {
        match config::parse_for_all(text, Path::new("office.toml")) {
            Ok(config) => config.interface.netns.unwrap().to_string(),
            Err(errors) => Vec::from_iter(errors.to_string().split_whitespace()).join(" "),
        }
    }

    #[test]
    fn own_value_overrides_the_shared_one_in_any_spelling() {
        for own in
            ["docker:am", "\u{feff}docker:am\r\n", "# Ansible\n\n \"docker:am\" \n", "“docker:am”"]
        {
            assert_eq!(netns(&read(SHARED, own)), "docker:am", "{own:?}");
        }
        assert_eq!(netns(&read(&SHARED.replace('\n', "\r"), "docker:am")), "docker:am");
        assert_eq!(netns(&read(SHARED, "#docker:am\n")), "pid:1");
    }

    #[test]
    fn error_names_the_file_of_the_machine() {
        for (own, error) in [("am", "\"am\" is not"), ("docker:a\ndocker:b", "2 namespaces")] {
            let said = netns(&read(SHARED, own));
            assert!(said.contains(&format!("office.netns: {error}")), "{said}");
        }
    }

    #[test]
    fn machines_with_different_values_have_the_same_hash() {
        assert_eq!(config::hash(&read(SHARED, "docker:am")), config::hash(SHARED));
    }

    #[test]
    fn restored_copy_keeps_later_lines_and_gets_the_current_value() {
        let copy = read(SHARED, "docker:old") + "\nmtu = 1400\n";
        assert_eq!(read(&copy, ""), format!("{SHARED}\nmtu = 1400\n"));
        assert_eq!(netns(&read(&copy, "docker:new")), "docker:new");
    }
}
