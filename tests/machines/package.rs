//! Runs the scripts of the packages in a directory that stands for the machine's root, with a
//! `systemctl` that only writes down what it is asked. tests/boot tests the removal and
//! the upgrade from the last release, which need a real systemd.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Command, Output};

use tempfile::TempDir;

const CONFIGURATION: &str = "\
[[peer]]
name = \"machine1\"
public_key = \"KEY\"
endpoint = \"192.0.2.1:51820\"
allowed_ips = [\"10.99.0.1/32\"]
[[peer]]
name = \"machine2\"
public_key = \"Bn2v43Bk2iy/n1AVpHE8JcS+GfQohgd3xW+gqi++HzM=\"
allowed_ips = ['10.99.0.2']
";

/// A file with the name of its first argument has the answer.
const SYSTEMCTL: &str = r#"echo "$@" >>"$ROOT/asked"
[ "$2" = --value ] && keep="s/^$4=//p" || keep=p
sed -n "$keep" "$ROOT/$1" 2>/dev/null || true"#;

/// The root of a machine.
struct Root {
    directory: TempDir,
}

impl Root {
    /// Makes the root of machine1, with Debian's Alertmanager.
    fn new() -> Self {
        let root = Self { directory: TempDir::new().unwrap() };
        let hushwire = env!("CARGO_BIN_EXE_hushwire");
        for folder in ["bin", "run", "var/lib", "etc/hushwire", "etc/default"] {
            fs::create_dir_all(root.path(folder)).unwrap();
        }
        std::os::unix::fs::symlink(hushwire, root.path("bin/hushwire")).unwrap();
        root.program("systemctl", SYSTEMCTL);
        root.program("firewall-cmd", "exit 1");
        root.program("docker", "exit 1");
        root.program("prometheus-alertmanager", "");
        let key = root.path("etc/hushwire/private.key");
        let output = Command::new(hushwire).args(["genkey", "--out"]).arg(&key).output().unwrap();
        assert!(output.status.success());
        let pubkey = "hushwire pubkey <\"$ROOT/etc/hushwire/private.key\"";
        let key = root.run(pubkey, &[]).stdout;
        let key = String::from_utf8(key).unwrap();
        root.write("etc/hushwire/hushwire.toml", &CONFIGURATION.replace("KEY", key.trim()));
        root
    }

    fn install_launch_script(&self) {
        fs::create_dir_all(self.path("etc/systemd/hushwire")).unwrap();
        let script = include_str!("../../src/alertmanager/systemd/launch.sh");
        self.program("../etc/systemd/hushwire/launch", script);
    }

    fn path(&self, path: &str) -> PathBuf {
        self.directory.path().join(path)
    }

    fn write(&self, path: &str, text: &str) {
        fs::write(self.path(path), text).unwrap();
    }

    fn program(&self, name: &str, text: &str) {
        let path = self.path("bin").join(name);
        fs::write(&path, format!("#!/bin/sh\n{text}\n")).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
    }

    /// Runs a shell script, for which this root has /etc, /run and /var/lib.
    fn run(&self, script: &str, arguments: &[&str]) -> Output {
        let root = self.directory.path().to_str().unwrap();
        let mounts =
            "for it in etc run var/lib; do mount --bind \"$ROOT/$it\" /$it || exit; done\n";
        let script = mounts.to_owned() + &script.replace("/usr/bin/hushwire", "hushwire");
        let path = format!("{root}/bin:{}", "/usr/bin:/bin");
        let mut shell = Command::new("unshare");
        shell.args(["--mount", "--net", "--pid", "--fork", "--mount-proc", "sh"]);
        shell.args(["-c", &script, "script"]).args(arguments).env_clear().env("PATH", path);
        shell.env("ROOT", root);
        shell.output().unwrap()
    }
}

#[test]
fn early_reload_does_not_kill_an_attached_unit() {
    let root = Root::new();
    fs::copy("/bin/true", root.path("run/alertmanager")).unwrap();
    root.install_launch_script();
    // The launch script sources the record, and so sends itself the signal. The stand-in for
    // hushwire sends another in its place.
    let record = "mode=overlay hushwire=$ROOT/bin/launcher; kill -HUP $$";
    root.write("etc/systemd/hushwire/a", record);
    root.program(
        "launcher",
        "[ $2 = --dry-run ] && exit; trap 'echo trapped' HUP; kill -HUP $$; echo alive",
    );
    root.program("../etc/start", "exec \"$@\"");

    for (command, expected) in [
        ("/run/alertmanager", "alive\n"),
        ("/usr/bin/nice /run/alertmanager", "alive\n"),
        // A wrapper must not inherit an ignored signal.
        ("/etc/start /run/alertmanager", "trapped\nalive\n"),
        ("$ROOT/bin/launcher a b", "trapped\nalive\n"),
    ] {
        // Under `nohup`, the test itself inherits an ignored signal.
        let launch = "env --default-signal=HUP sh /etc/systemd/hushwire/launch";
        let output = root.run(&format!("{launch} a {command}; :"), &[]);
        assert_eq!(String::from_utf8_lossy(&output.stdout), expected, "{command}: {output:?}");
    }
}

#[test]
fn attach_that_cannot_write_leaves_nothing_and_names_the_path() {
    for (read_only, file) in [("system-generators", "hushwire"), ("hushwire", "launch")] {
        let (root, directory) = (Root::new(), format!("etc/systemd/{read_only}"));
        for folder in ["run/systemd/system", &directory] {
            fs::create_dir_all(root.path(folder)).unwrap();
        }
        fs::copy("/bin/true", root.path("run/alertmanager")).unwrap();
        let command = "path=/run/alertmanager ; argv[]=/run/alertmanager";
        root.write("show", &format!("Id=a.service\nLoadState=loaded\nExecStart={{ {command} ; }}"));

        let script = "mount -o bind,ro \"/$1\" \"/$1\" && hushwire attach a --no-timers";
        let output = root.run(script, &[&directory]);
        let said = String::from_utf8(output.stderr).unwrap();
        let said = said.split_whitespace().collect::<Vec<_>>().join(" ");
        assert_eq!(output.status.code(), Some(1), "{said}");
        let left = root.run("find /etc/systemd -mindepth 1", &[]).stdout;
        assert_eq!(String::from_utf8(left).unwrap(), format!("/{directory}\n"));
        assert!(said.contains(&format!("cannot write /{directory}/{file}: Read-only")), "{said}");
        let advice = "hushwire exec --config /etc/hushwire/hushwire.toml --no-timers --";
        assert!(said.ends_with(advice), "{said}");
    }
}

const PRERM: &str = include_str!("../../config/debian/prerm");

#[test]
fn upgrade_restarts_hushwire_only_if_the_new_version_can_start() {
    let root = Root::new();
    fs::create_dir_all(root.path("run/systemd/system")).unwrap();
    let file = root.path("etc/hushwire/hushwire.toml").display().to_string();
    let show = |option: &str| {
        let command = format!("path=/usr/bin/hushwire ; argv[]=/usr/bin/hushwire up {option}");
        let unit = "Id=hushwire.service\nLoadState=loaded";
        root.write("show", &format!("{unit}\nExecStart={{ {command} ; ignore_errors=no }}"));
    };
    root.write("list-units", "hushwire.service loaded active running A text\n");
    show(&format!("--config {file}"));
    let upgrade = || {
        let _ = fs::remove_file(root.path("asked"));
        let output = root.run(include_str!("../../config/debian/postinst"), &["configure"]);
        assert!(output.status.success(), "{output:?}");
        let asked = fs::read_to_string(root.path("asked")).unwrap();
        (asked.contains("restart hushwire.service"), String::from_utf8(output.stderr).unwrap())
    };
    assert!(upgrade().0);
    root.program("policy-rc.d", "exit 101");
    let (is_restarted, said) = upgrade();
    assert!(!is_restarted && said.contains("policy-rc.d forbids"), "{said}");
    root.program("policy-rc.d", "exit 0");

    let good = fs::read_to_string(&file).unwrap();
    root.write("etc/hushwire/hushwire.toml", &format!("{good}no_such_key = 1\n"));
    let (is_restarted, said) = upgrade();
    assert!(!is_restarted);
    assert!(said.contains("no_such_key"), "{said}");
    assert!(said.contains("run `systemctl restart hushwire.service`"), "{said}");

    // The copy of the last configuration that worked.
    let copy = file.trim_start_matches('/').replace('/', "-");
    fs::create_dir_all(root.path("var/lib/hushwire")).unwrap();
    root.write(&format!("var/lib/hushwire/{copy}"), &good);
    assert!(upgrade().0);
    show(&format!("--config={file}"));
    assert!(upgrade().0);
    // The default path has no such copy.
    show("");
    let (is_restarted, said) = upgrade();
    let names_default = said.lines().any(|line| line.starts_with("/etc/hushwire/hushwire.toml:"));
    assert!(!is_restarted && names_default, "{said}");
}

#[test]
fn install_prints_a_runtime_rule_for_firewalld() {
    let root = Root::new();
    fs::create_dir_all(root.path("run/systemd/system")).unwrap();
    let answers =
        "case $1 in --state) ;; --info-zone=*) test -e /run/zone ;; *) : >/run/changed ;; esac";
    root.program("firewall-cmd", answers);
    let script = include_str!("../../config/debian/postinst");
    let install = || {
        let output = root.run(script, &["configure"]);
        assert!(output.status.success() && !root.path("run/changed").exists(), "{output:?}");
        let said = String::from_utf8(output.stderr).unwrap();
        said.lines().filter(|line| line.contains("firewall")).collect::<String>()
    };
    let said = install();
    assert!(said.ends_with(" firewall-cmd --zone=trusted --change-interface=hush0"), "{said}");
    root.write("run/zone", "");
    assert_eq!(install(), "");
}

#[test]
fn removal_waits_for_a_process_on_the_overlay_that_no_unit_runs() {
    let root = Root::new();
    for (address, is_refused) in [("10.99.0.1", true), ("10.99.0.11", false), ("192.0.2.1", false)]
    {
        let flag = format!("--cluster.listen-address={address}:9094");
        let start = format!(
            "sh -c ': >/run/{address}; sleep 600; :' {flag} & until [ -e /run/{address} ]; do :; done"
        );
        let output = root.run(&format!("{start}\n{PRERM}"), &["remove"]);
        assert_eq!(!output.status.success(), is_refused, "{output:?}");
        assert_eq!(String::from_utf8(output.stderr).unwrap().contains(&flag), is_refused);
    }
}

#[test]
fn removal_waits_for_a_container_that_mounts_the_binary() {
    let root = Root::new();
    root.program("docker", "case $* in ps*volume=*/hushwire*) cat \"$ROOT/containers\" ;; esac");
    root.write("containers", "am\n");
    let refused = root.run(PRERM, &["remove"]);
    let said = String::from_utf8(refused.stderr).unwrap();
    assert!(!refused.status.success() && said.contains("container am mounts"), "{said}");

    root.write("containers", "");
    assert!(root.run(PRERM, &["remove"]).status.success());
}

#[test]
fn removal_waits_for_a_saved_ruleset_with_our_table() {
    const OURS: &str = "table inet site {\n}\ntable inet hushwire_hush0 {\n}\n";
    let root = Root::new();
    for directory in ["etc/sysconfig", "etc/nftables/rules", "etc/site rules"] {
        fs::create_dir_all(root.path(directory)).unwrap();
    }
    let command = "path=/usr/sbin/nft ; argv[]=/usr/sbin/nft -f /etc/own.nft";
    root.write("show", &format!("Id=a.service\nLoadState=loaded\nExecStart={{ {command} ; }}"));
    let harmless = "# table inet hushwire_hush0 {\ndelete table inet hushwire_hush0\n\
        include \"/etc/site rules/*.nft\"\ninclude \"relative.nft\"\ninclude \"/etc/nftables.conf\"\n";
    root.write("etc/nftables.conf", harmless);
    root.write("etc/site rules/backup.txt", OURS);

    for file in [
        "etc/sysconfig/nftables.conf",
        "etc/nftables/rules/main.nft",
        "etc/own.nft",
        "etc/site rules/saved.nft",
        "etc/relative.nft",
        "etc/nftables.conf",
    ] {
        root.write(file, OURS);
        let refused = root.run(PRERM, &["remove"]);
        let said = String::from_utf8(refused.stderr).unwrap();
        let place = format!("/{file}:3: table inet hushwire_hush0");
        assert!(!refused.status.success() && said.contains(&place), "{file}: {said}");

        root.write(file, harmless);
        let output = root.run(PRERM, &["remove"]);
        assert!(output.status.success(), "{file}: {output:?}");
    }
}

#[test]
fn upgrade_returns_the_directories_of_the_dynamic_user() {
    let root = Root::new();
    let directories = [("var/lib", "hushwire"), ("run", "hushwire"), ("run", "wireguard")];
    for (parent, name) in directories {
        fs::create_dir_all(root.path(&format!("{parent}/private/{name}"))).unwrap();
        root.write(&format!("{parent}/private/{name}/file"), name);
        std::os::unix::fs::symlink(format!("private/{name}"), root.path(parent).join(name))
            .unwrap();
    }
    let output = root.run("hushwire maintainer-script post-install", &[]);
    assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
    for (parent, name) in directories {
        let directory = root.path(parent).join(name);
        assert!(!directory.is_symlink());
        assert_eq!(fs::read_to_string(directory.join("file")).unwrap(), name);
    }
}

#[test]
fn service_gets_copies_of_its_keys_only_from_a_systemd_that_makes_none() {
    let root = Root::new();
    fs::create_dir(root.path("run/hushwire")).unwrap();
    let drop_in =
        "LoadCredential=cluster.psk:/etc/other.psk\nLoadCredential=missing.psk:/etc/missing\n";
    root.write(
        "cat",
        &format!("{}{drop_in}", include_str!("../../config/systemd/hushwire.service")),
    );
    root.write("etc/other.psk", "secret");
    let hook = |environment: &str, name: &str| {
        let script = format!("{environment} hushwire maintainer-script {name} hushwire.service");
        let output = root.run(&script, &[]);
        assert!(output.status.success(), "{output:?}");
    };
    let copies = root.path("run/hushwire-keys/hushwire.service");
    hook("CREDENTIALS_DIRECTORY=/run/credentials/hushwire.service", "pre-start");
    assert!(!copies.exists());
    // The second start follows a crash that has left the copies.
    for _ in 0..2 {
        hook("HUSHWIRE_KEY_COPIES=/run/hushwire-keys/hushwire.service", "pre-start");
        assert_eq!(fs::read_to_string(copies.join("cluster.psk")).unwrap(), "secret");
        assert_eq!(
            copies.join("private.key").metadata().unwrap().permissions().mode() & 0o777,
            0o400
        );
    }
    hook("", "post-stop");
    assert!(!copies.exists());
}
