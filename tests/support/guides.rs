//! Finds the guides, and their code blocks by name. tests/support/guides.sh does the same for
//! scripts.
//!
//! A guide names a block with an HTML comment on the line above it, which holds "block:" and the
//! name. Tests spell each name out in the same way, so that tests/repository/guides/readme.rs finds
//! those that no guide has.

use std::fs;
use std::path::{Path, PathBuf};

/// The top of the source tree.
pub(crate) const ROOT: &str = env!("CARGO_MANIFEST_DIR");

/// Returns the block with this name, without the indentation of a list item.
///
/// Panics unless the guides have exactly one such block, and it is not empty.
#[track_caller]
pub(crate) fn block(name: &str) -> String {
    let mark = format!("<!-- {name} -->");
    let mut found = Vec::new();
    for path in guides() {
        let text = fs::read_to_string(&path).expect("cannot read a guide");
        found.extend(marked_blocks(&text, &mark));
    }
    assert!(found.len() == 1, "the guides have {} blocks named {name}", found.len());
    assert!(!found[0].is_empty(), "{name} is empty");
    found.remove(0)
}

/// Returns the code block below each line of a page that consists of `mark`.
#[track_caller]
pub(crate) fn marked_blocks(page: &str, mark: &str) -> Vec<String> {
    let mut found = Vec::new();
    let mut lines = page.lines();
    while lines.any(|line| line.trim_start() == mark) {
        let indent = lines.next().and_then(fence_indent);
        let indent = indent.unwrap_or_else(|| panic!("no code block follows {mark}"));
        let code = lines.by_ref().take_while(|line| fence_indent(line).is_none());
        let code = code.map(|line| line.get(indent..).unwrap_or_default().to_owned() + "\n");
        found.push(String::from_iter(code));
    }
    found
}

/// Returns the paths of the README and of all pages in config/, except the manual pages.
pub(crate) fn guides() -> Vec<PathBuf> {
    let config = Path::new(ROOT).join("config");
    let mut paths = files_below(&config);
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "md"));
    paths.retain(|path| !path.starts_with(config.join("man")));
    paths.push(Path::new(ROOT).join("README.md"));
    paths
}

/// Returns the files in a directory and its subdirectories, except what builds and tools leave
/// there.
pub(crate) fn files_below(directory: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory).expect("cannot read a directory") {
        let entry = entry.expect("cannot read a directory");
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.starts_with('.') || ["target", "node_modules", "__pycache__"].contains(&&*name) {
            continue;
        }
        match entry.path() {
            path if path.is_dir() => files.extend(files_below(&path)),
            path => files.push(path),
        }
    }
    files.sort();
    files
}

fn fence_indent(line: &str) -> Option<usize> {
    line.find("```").filter(|&indent| line[..indent].trim().is_empty())
}
