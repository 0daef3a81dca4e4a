//! Each page and heading that a message, an alert or an example cites is installed.

use std::fs;
use std::path::Path;

use super::blocks::{ROOT, files_below};
use super::installer::Tree;
use super::readme::{anchors, headings};

const INSTALLED: &str = "/usr/share/doc/hushwire/";

#[test]
fn cited_pages_and_headings_are_installed() {
    let tree = Tree::installed();
    let mut sections = Vec::new();
    for text in messages() {
        for (end, extension) in text.match_indices(".md") {
            let is_in_path = |c: char| c.is_ascii_alphanumeric() || "/-_.".contains(c);
            let before = text[..end].trim_end_matches(is_in_path);
            let (cited, after) =
                text[before.len()..].split_at(end + extension.len() - before.len());
            let path = cited.split_once(INSTALLED).map(|(_, path)| path);
            let Some(path) = path.or(cited.strip_prefix("config/")) else { continue };

            let path = tree.documentation().join(path);
            let page = read(&path);
            let title = before.strip_suffix("\" in ").and_then(|it| it.rsplit_once('"'));
            if let Some((_, title)) = title {
                assert!(headings(&page).iter().any(|it| it == title), "{cited} lacks \"{title}\"");
                sections.push(title.to_owned());
            }
            if let Some(anchor) = after.strip_prefix('#').and_then(|it| it.split(' ').next()) {
                assert!(anchors(&page).contains(anchor), "{cited} lacks #{anchor}");
                sections.push(anchor.to_owned());
            }

            let mut lead = title.map_or(before, |(lead, _)| lead).split_whitespace().rev().take(4);
            assert!(!lead.any(|it| it.starts_with("step")), "a step of {cited} is cited");
        }
    }
    // One for each way to cite: an installed page, one in a clone, the role, an example, an alert,
    // and an alert of the chart.
    for section in [
        "I was paged twice",
        "If a replica has no key",
        "When a rolling restart isn't possible",
        "Roll back",
        "hushwirepeerdown",
        "hushwiresidecarsmissing",
    ] {
        assert!(sections.iter().any(|it| it == section), "the search has missed \"{section}\"");
    }
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Returns each file of the code and the examples as one line, with the names of pages replaced by
/// paths.
fn messages() -> Vec<String> {
    let files = ["src", "config"].iter().flat_map(|it| files_below(&Path::new(ROOT).join(it)));
    let files = files.filter(|file| file.extension().is_none_or(|extension| extension != "md"));
    let mut texts = Vec::from_iter(files.map(|file| {
        let text = read(&file).replace("\\\n", "").replace("\\n", " ").replace("\\\"", "\"");
        let words = text.split_whitespace().filter(|word| !["///", "#"].contains(word));
        Vec::from_iter(words).join(" ")
    }));

    let mut names = vec![("the Ansible guide".to_owned(), "config/docs/ansible.md".to_owned())];
    for definition in include_str!("../../../src/pages.rs").split("const ").skip(1) {
        if let Some((name, rest)) = definition.split_once(": Page = Page(\"") {
            let (path, _) = rest.split_once('"').unwrap();
            names.push((format!("{{{name}}}"), format!("{INSTALLED}docs/{path}")));
            names.push((format!("{{{name}:#}}"), format!("config/docs/{path}")));
        }
    }
    for text in &mut texts {
        names.iter().for_each(|(name, path)| *text = text.replace(name, path));
    }
    texts
}
