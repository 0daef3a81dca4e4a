//! Runs the scripts of the packages in a directory that stands for the machine's root, with a
//! `systemctl` that only writes down what it is asked. tests/boot/steps/attach.sh tests the
//! removal, which needs a real systemd.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Command, Output};

use tempfile::TempDir;

const FLAGS: &str = "--cluster.listen-address=10.99.0.1:9094 --cluster.peer=10.99.0.2:9094";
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

const ALERTMANAGER_ARGS: &str = include_str!("../config/systemd/alertmanager-args");
/// A file with the name of its first argument has the answer.
const SYSTEMCTL: &str = r#"echo "$@" >>"$ROOT/asked"
[ "$2" = --value ] && keep="s/^$4=//p" || keep=p
sed -n "$keep" "$ROOT/$1" 2>/dev/null || true"#;

/// The root of a machine.
struct Root {
    directory: TempDir,
    /// The environment of Alertmanager's unit, besides $ARGS.
    variables: &'static [(&'static str, &'static str)],
}

impl Root {
    /// Makes the root of machine1, with Debian's Alertmanager.
    fn new() -> Self {
        let root = Self { directory: TempDir::new().unwrap(), variables: &[] };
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
        let key = root.run(pubkey, &[], "").stdout;
        let key = String::from_utf8(key).unwrap();
        root.write("etc/hushwire/hushwire.toml", &CONFIGURATION.replace("KEY", key.trim()));
        root
    }

    /// Makes a root whose unit has flags in further variables and files.
    fn with_variables() -> Self {
        let variables = &[
            ("CLUSTER", "--log.level=warn '--cluster.listen-address' 192.0.2.1:9094"),
            ("LISTEN", "--cluster.listen-address=192.0.2.1:9094"),
            ("FILE", "@/etc/flags"),
            ("STATE_DIRECTORY", "/etc"),
            ("OTHERS", "--web.listen-address=:9093 --cluster.peer-timeout=1s --cluster.peer=a:1"),
        ];
        let root = Self { variables, ..Self::new() };
        fs::copy("/bin/true", root.path("run/alertmanager")).unwrap();
        root.write("etc/flags", "--cluster.listen-address=192.0.2.1:9094\n");
        root.write("etc/sourced", "MORE=--cluster.listen-address=192.0.2.1:9094\n");
        fs::create_dir(root.path("etc/more")).unwrap();
        root.write("etc/more/a.env", "MORE=--cluster.listen-address=192.0.2.1:9094\n");
        root
    }

    /// Sets the unit's `ExecStart`, and the text of the script /etc/start. The unit has no
    /// `Restart=`.
    fn start_with(&self, command: &str, script: &str) {
        self.program("../etc/start", script);
        self.write("etc/unit", &format!("[Service]\nExecStart={command}\n"));
        let program = command.split(' ').next().unwrap();
        let shown = format!("{{ path={program} ; argv[]={} ; }}", command.replace('\'', ""));
        let unit = "Id=a.service\nLoadState=loaded\nFragmentPath=/etc/unit";
        self.write("show", &format!("{unit}\nExecStart={shown}\n"));
    }

    /// Adds properties of the unit.
    fn show(&self, properties: &str) {
        self.write("show", &(fs::read_to_string(self.path("show")).unwrap() + properties));
    }

    /// Starts the unit by hand, and then as systemd does after a failure that has logged `journal`.
    /// Returns the $ARGS of that second start.
    fn flags_after_restart(&self, script: &str, journal: &str) -> String {
        self.start_with("/etc/start", script);
        self.show("Restart=on-failure\nNRestarts=0\n");
        assert_eq!(self.flags_after_start("-x"), format!("{FLAGS} -x"), "{script}");

        self.write("journal", journal);
        self.program("journalctl", "[ $1 = --sync ] || cat \"$ROOT/journal\"");
        self.start_with("/etc/start", script);
        self.show("Restart=on-failure\nNRestarts=1\n");
        self.flags_after_start("-x")
    }

    fn install_launch_script(&self) {
        fs::create_dir_all(self.path("etc/systemd/hushwire")).unwrap();
        let script = include_str!("../src/alertmanager/systemd/launch.sh");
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

    /// Runs a shell script, for which this root has /etc, /run and /var/lib. `flags` is $ARGS, as
    /// systemd sets it.
    fn run(&self, script: &str, arguments: &[&str], flags: &str) -> Output {
        let root = self.directory.path().to_str().unwrap();
        let mounts =
            "for it in etc run var/lib; do mount --bind \"$ROOT/$it\" /$it || exit; done\n";
        let script = mounts.to_owned() + &script.replace("/usr/bin/hushwire", "hushwire");
        let path = format!("{root}/bin:{}", "/usr/bin:/bin");
        let mut shell = Command::new("unshare");
        shell.args(["--mount", "--net", "--pid", "--fork", "--mount-proc", "sh"]);
        shell.args(["-c", &script, "script"]).args(arguments).env_clear().env("PATH", path);
        shell.env("ROOT", root).env("ARGS", flags).envs(self.variables.iter().copied());
        shell.output().unwrap()
    }

    /// Returns the $ARGS with which Alertmanager starts. The shell reads the file for systemd by
    /// the same rules.
    fn flags_after_start(&self, flags: &str) -> String {
        let _ = fs::remove_file(self.path("run/hushwire-alertmanager"));
        let output = self.run(ALERTMANAGER_ARGS, &[], flags);
        assert!(output.status.success(), "{output:?}");
        let read = "file=$ROOT/run/hushwire-alertmanager; [ ! -e \"$file\" ] || . \"$file\"; printf %s \"$ARGS\"";
        String::from_utf8(self.run(read, &[], flags).stdout).unwrap()
    }
}

#[test]
fn alertmanager_gets_the_flags_of_the_overlay_before_its_own() {
    let root = Root::new();
    for own in [
        "",
        "--log.level=debug --cluster.peer-timeout=1s",
        "--web.external-url='http://a b/' \"--x=\\\\d$1`ls`$(ls)\"\n  --y=%i\\",
    ] {
        assert_eq!(root.flags_after_start(own), format!("{FLAGS} {own}"));
    }
}

#[test]
fn cluster_of_the_operator_stays_as_it_is() {
    let root = Root::new();
    for own in [
        "--cluster.listen-address=",
        "--cluster.listen-address 10.99.0.1:9094",
        "--log.level=debug --cluster.peer=192.0.2.2:9094",
        "--cluster.advertise-address=192.0.2.1:9094",
    ] {
        assert_eq!(root.flags_after_start(own), own);
    }
    root.write("show", "Id=a.service\nLoadState=loaded\nExecStart={ path=am ; argv[]=am --cluster.peer=a:9094 $ARGS ; }");
    assert_eq!(root.flags_after_start("--log.level=debug"), "--log.level=debug");
}

/// A failed first start would make `systemctl restart` fail, and with it `detach --restore`.
#[test]
fn listen_address_in_a_variable_of_the_command_is_seen_before_the_first_start() {
    let root = Root::with_variables();
    for (words, has_address) in [
        ("$CLUSTER", true),
        ("${LISTEN}", true),
        ("$FILE", true),
        ("@${STATE_DIRECTORY}/flags", true),
        ("$OTHERS $UNSET", false),
    ] {
        root.start_with(&format!("/run/alertmanager $ARGS {words}"), "");
        for restart in ["", "Restart=on-failure\nNRestarts=0\n"] {
            root.show(restart);
            let expected = if has_address { "-x".to_owned() } else { format!("{FLAGS} -x") };
            assert_eq!(root.flags_after_start("-x"), expected, "{words}, {restart}");
        }
    }
}

/// Each case has `ExecStart`, the script /etc/start, and whether they set a listen address.
const INDIRECT_FLAGS: [(&str, &str, bool); 17] = [
    ("/bin/sh -c 'exec /run/alertmanager $$ARGS \"$$LISTEN\"'", "", true),
    ("/etc/start $ARGS", "exec /run/alertmanager --cluster.listen-address=:9094 \"$@\"", true),
    ("/etc/start", "exec /run/alertmanager $ARGS $CLUSTER", true),
    ("/usr/bin/nice /etc/start", ". /etc/sourced; exec /run/alertmanager $ARGS $MORE", true),
    ("/etc/start /run/alertmanager $ARGS", "exec \"$@\" \"$LISTEN\"", true),
    ("/etc/start", ". \"$(dirname \"$0\")/sourced\"; exec /run/alertmanager $ARGS $MORE", true),
    ("/etc/start", "D=/etc/more\n. $D/a.env\nexec /run/alertmanager $ARGS $MORE", true),
    ("/etc/start", "for f in /etc/more/*.env; do\n. $f\ndone; exec /run/alertmanager $MORE", true),
    ("/etc/start", "A=:1\nexec /run/alertmanager ${A:+--cluster.listen-address=$A}", true),
    ("/etc/start", "f() {\necho --cluster.listen-address=\n}\nexec /run/alertmanager $(f)", true),
    ("/bin/sh -c 'exec /run/alertmanager $$ARGS'", "", false),
    ("/etc/start $ARGS", "exec /run/alertmanager \"$@\"", false),
    ("/etc/start", "exec /run/alertmanager $ARGS $OTHERS", false),
    ("/etc/start", "# --cluster.listen-address=\nexec /run/alertmanager $ARGS # $LISTEN", false),
    ("/etc/start", "exec /run/alertmanager $ARGS # without --cluster.listen-address", false),
    ("/etc/start", "exec /run/alertmanager $ARGS >/etc/flags", false),
    ("/etc/start", "for f in /etc/more/*.env; do ls $f; done\nexec /run/alertmanager $ARGS", false),
];

const MENTIONS_FLAG: &str = "OLD=--cluster.listen-address=:9094\nexec /run/alertmanager $ARGS";
const REFUSAL: &str =
    "prometheus-alertmanager: error: flag 'cluster.listen-address' cannot be repeated, try --help";

#[test]
fn restart_omits_our_flags_only_after_alertmanager_has_refused_them() {
    let root = Root::with_variables();
    let script = "exec /run/alertmanager $ARGS $(sed /^#/d /etc/flags)";
    let journal = format!("starting\n{REFUSAL}\nchecking the configuration\n");
    assert_eq!(root.flags_after_restart(script, &journal), "-x");
    // That start had none of our flags, so the next one tries them again.
    assert_eq!(root.flags_after_start("-x"), format!("{FLAGS} -x"));

    for journal in [
        "ts=2027-01-01T00:00:00Z caller=coordinator.go:118 level=error msg=\"Loading failed\"",
        "time=2027-01-01T00:00:00Z level=ERROR source=main.go:559 msg=\"Listen error\"",
        r#"{"level":"ERROR","source":"coordinator.go:117","msg":"Loading failed"}"#,
        "prometheus-alertmanager: error: flag 'web.external-url' cannot be repeated, try --help",
        &format!("caller=notify.go:732 level=warn err=\"{REFUSAL}\""),
    ] {
        let flags = root.flags_after_restart(MENTIONS_FLAG, journal);
        assert_eq!(flags, format!("{FLAGS} -x"), "{journal}");
    }
}

#[test]
fn script_is_searched_if_the_journal_has_no_line_of_alertmanager() {
    let root = Root::with_variables();
    let journal = "amtool: error: no such file, try --help\n\
        prometheus-alertmanager.service: Failed with result 'exit-code'.\n";
    assert_eq!(root.flags_after_restart(MENTIONS_FLAG, journal), "-x");
    let flags = root.flags_after_restart("exec /run/alertmanager $ARGS", journal);
    assert_eq!(flags, format!("{FLAGS} -x"));
}

#[test]
fn member_that_has_run_for_long_is_not_searched_after_a_failure() {
    let root = Root::with_variables();
    root.program("journalctl", "");
    root.start_with("/etc/start", MENTIONS_FLAG);
    root.show("Restart=always\nNRestarts=1\n");
    assert_eq!(root.flags_after_start("-x"), format!("{FLAGS} -x"));

    let stop = format!("touch -d -1hour /run/hushwire-alertmanager.started\n{ALERTMANAGER_ARGS}");
    assert!(root.run(&stop, &["--stopped"], "").status.success());
    assert_eq!(root.flags_after_start("-x"), format!("{FLAGS} -x"));
}

#[test]
fn script_is_searched_at_once_if_no_restart_would_follow_a_refusal() {
    let root = Root::with_variables();
    let endless = "while :; do\n/run/alertmanager $ARGS $LISTEN\ndone\n# The end.";
    let waiting = ": $LISTEN\nuntil [ -e /etc/start ]; do sleep 1; done; exec /run/alertmanager";
    for (script, properties, is_searched) in [
        (MENTIONS_FLAG, "Restart=always\nRestartPreventExitStatus=10\nStartLimitBurst=10", false),
        (waiting, "Restart=always\nFailureAction=none", false),
        (MENTIONS_FLAG, "Restart=no", true),
        (MENTIONS_FLAG, "Restart=on-abnormal", true),
        (MENTIONS_FLAG, "Restart=always\nRestartPreventExitStatus=1 6", true),
        (MENTIONS_FLAG, "Restart=always\nStartLimitBurst=1", true),
        (MENTIONS_FLAG, "Restart=on-failure\nRemainAfterExit=yes", true),
        (MENTIONS_FLAG, "Restart=always\nExecStartPost={ path=/bin/wait ; }", true),
        (MENTIONS_FLAG, "Restart=always\nFailureAction=reboot", true),
        (endless, "Restart=always", true),
        ("/run/alertmanager $ARGS $LISTEN &\nsocat &\nwait", "Restart=always", true),
        ("cd / && /run/alertmanager $ARGS $LISTEN 2>&1 | logger", "Restart=always", false),
    ] {
        root.start_with("/etc/start", script);
        root.show(&format!("NRestarts=0\n{properties}\n"));
        assert_eq!(root.flags_after_start("-x") == "-x", is_searched, "{properties}: {script}");
    }
}

#[test]
fn search_finds_a_listen_address_from_a_variable_or_a_script() {
    let root = Root::with_variables();
    for (command, script, has_address) in INDIRECT_FLAGS {
        root.start_with(command, script);
        let expected = if has_address { "-x".to_owned() } else { format!("{FLAGS} -x") };
        assert_eq!(root.flags_after_start("-x"), expected, "{command}: {script}");
    }
}

#[test]
fn search_without_the_binary_reads_the_script_and_the_variables() {
    let mut root = Root::new();
    fs::remove_file(root.path("bin/hushwire")).unwrap();
    root.start_with("/etc/start", "# --cluster.listen-address=\nexec /run/alertmanager $ARGS");
    assert_eq!(root.flags_after_start("-x"), "--cluster.listen-address= -x");
    for command in ["/etc/start", "/usr/bin/nice /etc/start"] {
        root.start_with(command, MENTIONS_FLAG);
        assert_eq!(root.flags_after_start("-x"), "-x", "{command}");
    }

    root.variables = &[("LISTEN", "--cluster.listen-address=192.0.2.1:9094")];
    root.start_with("/run/alertmanager $ARGS $LISTEN", "");
    assert_eq!(root.flags_after_start("-x"), "-x");
}

#[test]
fn log_names_the_line_that_keeps_a_unit_off_the_overlay() {
    let root = Root::with_variables();
    root.start_with("/etc/start", MENTIONS_FLAG);
    let output = root.run(ALERTMANAGER_ARGS, &[], "");
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(said.contains("/etc/start, line 2 may set --cluster.listen-address"), "{said}");
}

#[test]
fn script_that_calls_hushwire_gets_one_listen_address() {
    let root = Root::with_variables();
    root.start_with("/etc/start", "exec /run/alertmanager $(hushwire alertmanager-flags) $ARGS");
    assert_eq!(root.flags_after_start("-x"), "-x");

    root.install_launch_script();
    root.start_with("/etc/start", "exec /etc/systemd/hushwire/launch a /run/alertmanager $ARGS");
    assert_eq!(root.flags_after_start("-x"), format!("{FLAGS} -x"));
}

#[test]
fn early_reload_does_not_kill_an_attached_unit() {
    let root = Root::with_variables();
    root.install_launch_script();
    // The launch script sources the record, and so sends itself the signal. The stand-in for
    // hushwire sends another in its place.
    let record = "mode=overlay hushwire=$ROOT/bin/launcher; kill -HUP $$";
    root.write("etc/systemd/hushwire/a", record);
    root.program(
        "launcher",
        "[ $2 = --dry-run ] && exit; trap 'echo trapped' HUP; kill -HUP $$; echo alive",
    );
    root.start_with("/etc/start", "exec \"$@\"");

    for (command, expected) in [
        ("/run/alertmanager", "alive\n"),
        ("/usr/bin/nice /run/alertmanager", "alive\n"),
        // A wrapper must not inherit an ignored signal.
        ("/etc/start /run/alertmanager", "trapped\nalive\n"),
        ("$ROOT/bin/launcher a b", "trapped\nalive\n"),
    ] {
        // Under `nohup`, the test itself inherits an ignored signal.
        let launch = "env --default-signal=HUP sh /etc/systemd/hushwire/launch";
        let output = root.run(&format!("{launch} a {command}; :"), &[], "");
        assert_eq!(String::from_utf8_lossy(&output.stdout), expected, "{command}: {output:?}");
    }
}

#[test]
fn alertmanager_runs_alone_without_a_good_configuration() {
    let root = Root::new();
    root.write("etc/hushwire/hushwire.toml", "[interface]\nmtu = 1\n");
    let alone = "--cluster.listen-address= --log.level=debug";
    assert_eq!(root.flags_after_start("--log.level=debug"), alone);
    fs::remove_file(root.path("bin/hushwire")).unwrap();
    assert_eq!(root.flags_after_start("--log.level=debug"), alone);
    fs::remove_file(root.path("etc/hushwire/hushwire.toml")).unwrap();
    assert_eq!(root.flags_after_start(""), "");
}

#[test]
fn alertmanager_gets_the_last_good_addresses_only_behind_the_firewall() {
    let root = Root::new();
    fs::create_dir(root.path("var/lib/hushwire")).unwrap();
    let copy = root.path("var/lib/hushwire/etc-hushwire-hushwire.toml");
    fs::rename(root.path("etc/hushwire/hushwire.toml"), copy).unwrap();
    assert_eq!(root.flags_after_start("-x"), format!("{FLAGS} -x"));
    let script = format!("({ALERTMANAGER_ARGS}); /usr/sbin/nft list tables");
    let tables = root.run(&script, &[], "").stdout;
    assert_eq!(String::from_utf8(tables).unwrap(), "table inet hushwire_hush0\n");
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
        let output = root.run(script, &[&directory], "");
        let said = String::from_utf8(output.stderr).unwrap();
        let said = said.split_whitespace().collect::<Vec<_>>().join(" ");
        assert_eq!(output.status.code(), Some(1), "{said}");
        let left = root.run("find /etc/systemd -mindepth 1", &[], "").stdout;
        assert_eq!(String::from_utf8(left).unwrap(), format!("/{directory}\n"));
        assert!(said.contains(&format!("cannot write /{directory}/{file}: Read-only")), "{said}");
        let advice = "hushwire exec --config /etc/hushwire/hushwire.toml --no-timers --";
        assert!(said.ends_with(advice), "{said}");
    }
}

#[test]
fn remove_from_that_cannot_write_leaves_no_backup() {
    let root = Root::new();
    root.write("etc/flags", &format!("ARGS=\"{FLAGS}\"\n"));
    let script = "mount --bind /etc/flags /etc/flags && hushwire alertmanager-flags --remove-from /etc/flags";
    let output = root.run(script, &[], "");
    assert!(String::from_utf8_lossy(&output.stderr).contains("busy"), "{output:?}");
    assert!(!root.path("etc/flags.hushwire-backup").exists());
}

const PRERM: &str = include_str!("../config/debian/prerm");

#[test]
fn remove_from_keeps_mode_link_and_backups_and_leaves_an_invalid_file_alone() {
    let root = Root::new();
    let before = format!("# Flags\nARGS=\"{FLAGS} --log.level=debug\"\n");
    let read = |name: &str| fs::read_to_string(root.path(name)).unwrap();
    std::os::unix::fs::symlink("../flags", root.path("etc/default/prometheus-alertmanager"))
        .unwrap();
    let remove = || {
        root.run(
            "hushwire alertmanager-flags --remove-from /etc/default/prometheus-alertmanager",
            &[],
            "",
        )
    };
    for backup in ["etc/flags.hushwire-backup", "etc/flags.hushwire-backup~"] {
        root.write("etc/flags", &before);
        fs::set_permissions(root.path("etc/flags"), fs::Permissions::from_mode(0o750)).unwrap();
        assert_eq!(String::from_utf8(remove().stderr).unwrap(), "");
        assert_eq!(read("etc/flags"), "# Flags\nARGS=\"--log.level=debug\"\n");
        assert_eq!(read(backup), before);
        assert_eq!(root.path("etc/flags").metadata().unwrap().permissions().mode() & 0o777, 0o750);
    }
    let invalid = before.replace("debug\"", "debug");
    root.write("etc/flags", &invalid);
    let refused = remove();
    assert_eq!((refused.status.code(), read("etc/flags")), (Some(1), invalid));
    assert!(String::from_utf8(refused.stderr).unwrap().contains("line 2: a quote is not closed"));
}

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
        let output = root.run(include_str!("../config/debian/postinst"), &["configure"], "");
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
fn install_leaves_the_reload_of_firewalld_to_the_operator() {
    let root = Root::new();
    fs::create_dir_all(root.path("run/systemd/system")).unwrap();
    let answers =
        "case $1 in --state) ;; --info-zone=*) test -e /run/zone ;; *) : >/run/changed ;; esac";
    root.program("firewall-cmd", answers);
    // Only the root's programs count as installed, whatever this machine has.
    let script = format!(
        "command() {{ test -e \"$ROOT/bin/$2\"; }}\n{}",
        include_str!("../config/debian/postinst")
    );
    let install = || {
        let output = root.run(&script, &["configure"], "");
        assert!(output.status.success() && !root.path("run/changed").exists(), "{output:?}");
        let said = String::from_utf8(output.stderr).unwrap();
        said.lines().filter(|line| line.contains("firewall")).collect::<String>()
    };
    let start = "hushwire: firewalld has not loaded hush0's zone. Only an Alertmanager on the host's \
        network needs it; for that, run `firewall-cmd --reload";
    assert_eq!(install(), format!("{start}`."));
    root.program("podman", ": >/run/changed");
    assert_eq!(install(), format!("{start} && podman network reload --all`."));
    root.write("run/zone", "");
    assert_eq!(install(), "");
}

#[test]
fn flags_of_the_overlay_replace_the_one_of_a_removal_of_version_0_3() {
    let root = Root::new();
    let mark = "# With hushwire, its flags replace --cluster.listen-address= here.";
    let left = "--cluster.listen-address= --log.level=debug";
    assert_eq!(root.flags_after_start(left), left);
    root.write("etc/default/prometheus-alertmanager", &format!("ARGS=\"{left}\"\n{mark}\n"));
    assert_eq!(root.flags_after_start(left), format!("{FLAGS}  --log.level=debug"));
    fs::remove_file(root.path("etc/hushwire/hushwire.toml")).unwrap();
    assert_eq!(root.flags_after_start(left), left);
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
        let output = root.run(&format!("{start}\n{PRERM}"), &["remove"], "");
        assert_eq!(!output.status.success(), is_refused, "{output:?}");
        assert_eq!(String::from_utf8(output.stderr).unwrap().contains(&flag), is_refused);
    }
}

#[test]
fn removal_takes_the_networks_out_of_docker() {
    let root = Root::new();
    let answers = "echo \"$@\" >>\"$ROOT/docker\"
        case \"$*\" in
          'network ls'*) printf 'unused\\ngossip\\n' ;;
          ps*=gossip*) cat \"$ROOT/containers\" ;;
        esac";
    root.program("docker", answers);
    root.write("containers", "am\n");
    let refused = root.run(PRERM, &["remove"], "");
    let said = String::from_utf8(refused.stderr).unwrap();
    assert_eq!(refused.status.code(), Some(1), "{said}");
    assert!(said.ends_with("\ndocker network disconnect gossip am\n"), "{said}");
    let asked = || fs::read_to_string(root.path("docker")).unwrap();
    assert!(!asked().contains("network rm"), "{}", asked());

    root.write("containers", "");
    assert!(root.run(PRERM, &["remove"], "").status.success());
    assert!(asked().ends_with("network rm gossip\n"), "{}", asked());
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
    let output = root.run("hushwire maintainer-script post-install", &[], "");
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
    root.write("cat", &format!("{}{drop_in}", include_str!("../config/systemd/hushwire.service")));
    root.write("etc/other.psk", "secret");
    let hook = |environment: &str, name: &str| {
        let script = format!("{environment} hushwire maintainer-script {name} hushwire.service");
        let output = root.run(&script, &[], "");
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
