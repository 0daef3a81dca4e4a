//! Each page and heading that a message cites exists.

use std::fs;
use std::path::Path;

use crate::guides::{ROOT, files_below};
use crate::readme::headings;

const INSTALLED: &str = "/usr/share/doc/hushwire/";

#[test]
fn cited_pages_and_headings_exist() {
    let mut titles = Vec::new();
    for text in messages() {
        for (end, name) in text.match_indices("README.md") {
            let is_in_path = |c: char| c.is_ascii_alphanumeric() || "/-_.".contains(c);
            let before = text[..end].trim_end_matches(is_in_path);
            let cited = &text[before.len()..end + name.len()];
            let Some(path) = cited.strip_prefix(INSTALLED).or(cited.strip_prefix("config/")) else {
                continue;
            };

            let page = page(path);
            let title = before.strip_suffix("\" in ").and_then(|it| it.rsplit_once('"'));
            if let Some((_, title)) = title {
                assert!(headings(&page).iter().any(|it| it == title), "{cited} lacks \"{title}\"");
                titles.push(title.to_owned());
            }

            let mut lead = title.map_or(before, |(lead, _)| lead).split_whitespace().rev().take(4);
            assert!(!lead.any(|it| it.starts_with("step")), "a step of {cited} is cited");
        }
    }
    // One for each way to cite: a literal, a constant, a help text, and the role.
    for title in [
        "Firewall rules",
        "Without attach",
        "I was paged twice",
        "When a rolling restart isn't possible",
    ] {
        assert!(titles.iter().any(|it| it == title), "the search has missed \"{title}\"");
    }
}

/// A container or a role can be older than the pages beside it.
#[test]
fn titles_that_version_0_14_prints_are_still_on_their_pages() {
    for (path, title) in [
        ("docker", "A live cluster"),
        ("docker", "A new cluster"),
        ("docker", "Without attach"),
        ("docker", "Your own entrypoint"),
        ("docker/driver", "Leave the driver"),
        ("kubernetes/operations", "If a replica has no key"),
        ("migration", "Behind HAProxy and socat"),
        ("pod", "TLS, or a proxy on the gossip port"),
        ("pod", "Your own entrypoint"),
        ("troubleshooting", "I was paged twice"),
        ("upgrading", "Repair a container of 0.6 or 0.7"),
    ] {
        assert!(page(&format!("{path}/README.md")).contains(title), "{path} lacks \"{title}\"");
    }
}

fn page(below_config: &str) -> String {
    let path = Path::new(ROOT).join("config").join(below_config);
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Returns each file that prints messages as one line, with the names of pages replaced by paths.
fn messages() -> Vec<String> {
    let directories =
        ["src", "config/ansible/roles", "config/debian", "config/kubernetes/chart/templates"];
    let files = directories.iter().flat_map(|it| files_below(&Path::new(ROOT).join(it)));
    let mut texts = Vec::from_iter(files.map(|file| {
        let text = fs::read_to_string(file).unwrap().replace("\\\n", "").replace("\\\"", "\"");
        Vec::from_iter(text.split_whitespace().filter(|word| *word != "///")).join(" ")
    }));

    let mut names = vec![("the Ansible guide".to_owned(), "config/ansible/README.md".to_owned())];
    for definition in texts.iter().flat_map(|text| text.split("const ").skip(1)) {
        if let Some((name, rest)) = definition.split_once(": &str = \"")
            && let Some((path, _)) = rest.split_once('"').filter(|it| it.0.ends_with("README.md"))
        {
            names.push((format!("{{{name}}}"), path.to_owned()));
        }
    }
    for text in &mut texts {
        names.iter().for_each(|(name, path)| *text = text.replace(name, path));
    }
    texts
}
