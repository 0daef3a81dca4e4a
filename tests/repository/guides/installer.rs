//! Checks what `scripts/install.sh` installs and removes, in a temporary directory.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use super::blocks::{ROOT, guides};
use super::readme::{anchors, manual_pages};

/// A directory to install into.
pub(crate) struct Tree(TempDir);

impl Tree {
    fn new() -> Self {
        Self(TempDir::new().unwrap())
    }

    /// Returns a tree with the files of the packages.
    pub(crate) fn installed() -> Self {
        let tree = Self::new();
        run(tree.installer("/usr", &[]));
        tree
    }

    /// Returns the directory of the pages and examples, in a tree that was installed below /usr.
    pub(crate) fn documentation(&self) -> PathBuf {
        self.path().join("usr/share/doc/hushwire")
    }

    fn path(&self) -> &Path {
        self.0.path()
    }

    /// Returns mode and path of everything of this type, as `find -type` names it.
    fn all(&self, kind: &str) -> Vec<String> {
        let mut find = Command::new("find");
        find.arg(self.path()).args(["-mindepth", "1", "-type", kind, "-printf", "%m %P\n"]);
        let found = String::from_utf8(find.output().unwrap().stdout).unwrap();
        found.lines().map(str::to_owned).collect()
    }

    /// Returns the command that installs into this directory.
    fn installer(&self, prefix: &str, arguments: &[&str]) -> Command {
        let sources = env!("CARGO_MANIFEST_DIR");
        let mut command = Command::new(format!("{sources}/scripts/install.sh"));
        command.args(arguments).current_dir(sources);
        command.env("DESTDIR", self.path()).env("PREFIX", prefix);
        command.env("BINARY", env!("CARGO_BIN_EXE_hushwire"));
        command
    }
}

#[track_caller]
fn run(mut command: Command) {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn installer_removes_the_files_that_it_installed() {
    for prefix in ["/usr", "/opt/hushwire"] {
        let tree = Tree::new();
        // Links as `systemctl enable` makes them, one of them for another program.
        let wants = tree.path().join("etc/systemd/system/multi-user.target.wants");
        fs::create_dir_all(&wants).unwrap();
        for unit in ["hushwire.service", "hushwire@office.service", "other.service"] {
            std::os::unix::fs::symlink("/nowhere", wants.join(unit)).unwrap();
        }
        run(tree.installer(prefix, &[]));
        let place = tree.path().join(prefix.trim_start_matches('/'));
        let version = Command::new(place.join("bin/hushwire")).arg("--version").output().unwrap();
        assert!(version.status.success());
        run(tree.installer(prefix, &["--remove"]));
        assert_eq!(tree.all("f"), Vec::<String>::new());
        let links = tree.all("l");
        assert!(links.len() == 1 && links[0].ends_with("/other.service"), "{links:?}");
        let ours: Vec<_> =
            tree.all("d").into_iter().filter(|name| name.contains("hushwire")).collect();
        assert_eq!(ours, Vec::<String>::new());
    }
}

#[test]
fn installer_keeps_only_an_edited_zone() {
    let tree = Tree::new();
    let zone = tree.path().join("etc/firewalld/zones/hushwire.xml");
    let shipped = include_str!("../../../config/firewalld/hushwire.xml");
    fs::create_dir_all(zone.parent().unwrap()).unwrap();
    let settings = shipped.split_inclusive('\n').filter(|line| !line.contains("<!--"));
    fs::write(&zone, settings.collect::<String>().replace("hush0+", "hush0")).unwrap();
    run(tree.installer("/usr/local", &[]));
    assert_eq!(fs::read_to_string(&zone).unwrap(), shipped);

    let edited = shipped.replace("</zone>", "<port port=\"9093\" protocol=\"tcp\"/></zone>");
    fs::write(&zone, &edited).unwrap();
    for arguments in [&["--remove"][..], &[]] {
        run(tree.installer("/usr/local", arguments));
        assert_eq!(fs::read_to_string(&zone).unwrap(), edited, "{arguments:?}");
    }
}

#[test]
fn every_page_is_installed_with_working_links() {
    let tree = Tree::installed();
    let (installed, config) = (tree.documentation(), Path::new(ROOT).join("config"));
    // The README of config/ is not installed, and the project's README takes its place.
    let sources = [guides(), manual_pages().into()].concat();
    for source in sources.iter().filter_map(|path| path.strip_prefix(&config).ok()) {
        let path = installed.join(source);
        let page =
            fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        for link in page.split("](").skip(1).filter(|link| !link.starts_with("https://")) {
            let link = link.split(')').next().unwrap();
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() { path.clone() } else { path.with_file_name(file) };
            assert!(target.exists(), "{}: broken link to {link}", path.display());
            assert!(file.is_empty() || target != path, "{} links to itself", path.display());
            let has_anchor = || anchors(&fs::read_to_string(&target).unwrap()).contains(anchor);
            assert!(anchor.is_empty() || has_anchor(), "{}: no section {link}", path.display());
        }
    }
}

/// Minimal images leave /usr/share/doc out.
#[test]
fn examples_are_installed_outside_the_manual() {
    let tree = Tree::installed();
    let examples =
        ["docker/compose.yml", "examples/hushwire.service.d/container.conf", "pod/run.yml"];
    let linked = examples.map(|name| fs::read(tree.documentation().join(name)).unwrap());
    fs::remove_dir_all(tree.path().join("usr/share/doc")).unwrap();
    for (name, text) in examples.iter().zip(linked) {
        assert_eq!(fs::read(tree.path().join("usr/share/hushwire").join(name)).unwrap(), text);
    }
}

#[test]
fn installer_removes_a_version_that_lacks_some_directories() {
    let tree = Tree::installed();
    fs::remove_dir_all(tree.documentation().join("docs")).unwrap();
    run(tree.installer("/usr", &["--remove"]));
    assert!(!tree.documentation().exists());
}

#[test]
fn installer_deletes_the_pages_of_another_version_and_only_pages() {
    for arguments in [&[][..], &["--remove"]] {
        let tree = Tree::installed();
        let pages = tree.documentation().join("docs");
        fs::create_dir(pages.join("old")).unwrap();
        for file in ["old/README.md", "private.key"] {
            fs::write(pages.join(file), "text").unwrap();
        }
        run(tree.installer("/usr", arguments));
        assert!(!pages.join("old").exists(), "{arguments:?}");
        assert!(pages.join("private.key").exists(), "{arguments:?}");
    }
}

/// On Arch Linux, /usr/local/share/man is such a link.
#[test]
fn installer_follows_links_to_directories() {
    let tree = Tree::new();
    let place = tree.path().join("usr/local");
    for directory in ["man", "share"] {
        fs::create_dir_all(place.join(directory)).unwrap();
    }
    std::os::unix::fs::symlink("../man", place.join("share/man")).unwrap();
    run(tree.installer("/usr/local", &[]));
    assert!(place.join("man/man8/hushwire.8").exists());
    run(tree.installer("/usr/local", &["--remove"]));
    assert_eq!(tree.all("f"), Vec::<String>::new());
    assert_eq!(tree.all("l"), ["777 usr/local/share/man"]);
}

#[test]
fn installed_pages_lack_the_names_of_their_blocks() {
    let tree = Tree::installed();
    let mut grep = Command::new("grep");
    grep.args(["--recursive", "<!--"]).arg(tree.path().join("usr/share/doc"));
    let found = grep.output().unwrap();
    assert_eq!(found.status.code(), Some(1), "{}", String::from_utf8_lossy(&found.stdout));
}

#[test]
fn units_have_a_template_for_other_configurations() {
    let tree = Tree::new();
    run(tree.installer("/opt/hushwire", &[]));
    for (unit, command) in [("hushwire@", "up"), ("hushwire-firewall@", "firewall")] {
        let path = tree.path().join(format!("opt/hushwire/lib/systemd/system/{unit}.service"));
        let text = fs::read_to_string(path).unwrap();
        let start = format!(
            "\nExecStart=/opt/hushwire/bin/hushwire {command} --config /etc/hushwire/%i.toml\n"
        );
        assert!(text.contains(&start), "{text}");
        let settings = text.lines().filter(|line| !line.starts_with('#'));
        for line in settings {
            let is_default = ["/hushwire.toml", "private.key", "hushwire-firewall.service"];
            assert!(!is_default.iter().any(|name| line.contains(name)), "{unit}.service: {line}");
        }
    }
}

#[test]
fn installer_refuses_unknown_arguments() {
    let tree = Tree::new();
    for arguments in
        [&["--remove", "--dry-run"][..], &["--dry-run"], &[""], &["--help", "--remove"]]
    {
        let output = tree.installer("/usr", arguments).output().unwrap();
        assert_eq!(output.status.code(), Some(2), "{arguments:?}");
        assert!(output.stderr.starts_with(b"usage: "), "{arguments:?}");
    }
    assert_eq!(tree.all("f"), Vec::<String>::new());
}

#[test]
fn installer_resolves_relative_paths_from_the_current_directory() {
    let tree = Tree::new();
    fs::copy(env!("CARGO_BIN_EXE_hushwire"), tree.path().join("built")).unwrap();
    let mut command = tree.installer("own", &[]);
    command.current_dir(tree.path()).env("DESTDIR", "stage").env("BINARY", "built");
    run(command);
    let place = tree.path().join("stage").join(tree.path().strip_prefix("/").unwrap()).join("own");
    assert!(place.join("bin/hushwire").is_file());
}

#[test]
fn installed_directories_are_open_to_all_users() {
    let tree = Tree::new();
    let installer = tree.installer("/usr/local", &[]);
    let mut command = Command::new("sh");
    command.args(["-c", "umask 077; exec \"$0\""]).arg(installer.get_program());
    command.current_dir(installer.get_current_dir().unwrap());
    command.envs(installer.get_envs().filter_map(|(name, value)| Some((name, value?))));
    run(command);
    let closed: Vec<_> =
        tree.all("d").into_iter().filter(|found| !found.starts_with("755 ")).collect();
    assert_eq!(closed, Vec::<String>::new());
}
