//! The names in `names.txt` are still defined. A mention, as in a comment or a description, does
//! not count.

use std::fs;
use std::path::Path;
use std::process::Command;

use saphyr::{LoadableYamlNode, Yaml};

use crate::entries;
use crate::support::Scratch;
use crate::support::process::succeed;
use crate::support::tunnel::HUSHWIRE;

const INSTALLER: &str = "scripts/install.sh";

#[test]
fn names_of_earlier_versions_still_exist() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let installed = Scratch::new("installed");
    let mut install = Command::new(root.join(INSTALLER));
    succeed(install.env("DESTDIR", installed.path()).env("PREFIX", "/usr").env("BINARY", HUSHWIRE));

    let mut missing = String::new();
    for (file, version, name) in entries(include_str!("names.txt")) {
        let text = fs::read_to_string(root.join(file)).expect("a file of the repository");
        let is_yaml = [".yml", "values.yaml"].iter().any(|end| file.ends_with(end));
        let exists = if file == INSTALLER {
            installed.path().join("usr").join(name).exists()
        } else if is_yaml {
            let (key, value) = name.split_once(':').expect("a key");
            has_entry(&Yaml::load_from_str(&text).expect("YAML")[0], key, value.trim())
        } else {
            begins_a_line(&text, name)
        };
        if !exists {
            missing += &format!("{file} lacks {name}, which users of version {version} wrote\n");
        }
    }
    assert!(missing.is_empty(), "{missing}");
}

/// Returns true if a mapping at any depth has this key, and this value unless it is empty.
fn has_entry(node: &Yaml<'_>, key: &str, value: &str) -> bool {
    let found = node.as_mapping_get(key);
    let values = node.as_mapping().into_iter().flat_map(|mapping| mapping.values());
    let mut children = values.chain(node.as_sequence().into_iter().flatten());
    found.is_some_and(|found| value.is_empty() || found.as_str() == Some(value))
        || children.any(|child| has_entry(child, key, value))
}

/// Returns true if a line begins with a definition, outside the block comments of Rust and of
/// Helm's templates.
fn begins_a_line(text: &str, definition: &str) -> bool {
    let code = text.split("*/").filter_map(|part| part.split("/*").next());
    code.flat_map(str::lines)
        .any(|line| line.trim_start().trim_start_matches("pub(crate) ").starts_with(definition))
}
