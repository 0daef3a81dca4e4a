//! The command line of the built program: help texts, exit codes, written files.
//!
//! No test starts a tunnel. Keys are compared with those of the real `wg`.

use std::io::Write;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::process::{Command, Output, Stdio};

use tempfile::TempDir;

use crate::in_service::state_directory;

const COMMANDS: [&str; 17] = [
    "up",
    "check",
    "reload",
    "status",
    "wait",
    "doctor",
    "init",
    "init-site",
    "exec",
    "attach",
    "detach",
    "install-launcher",
    "alertmanager-flags",
    "firewall",
    "genkey",
    "pubkey",
    "genpsk",
];

/// A directory that is removed on drop.
struct Scratch(TempDir);

impl Scratch {
    fn new() -> Self {
        Self(TempDir::new().unwrap())
    }

    fn path(&self, name: &str) -> String {
        self.0.path().join(name).to_str().unwrap().to_owned()
    }
}

fn run(program: &str, arguments: &[&str], input: &[u8]) -> Output {
    let mut child = Command::new(program)
        .args(arguments)
        .env_remove("CREDENTIALS_DIRECTORY")
        .env_remove("LOG_LEVEL")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap_or_else(|error| panic!("{program}: {error}"));
    // A program that needs no input may have ended without reading it.
    let _ = child.stdin.take().unwrap().write_all(input);
    child.wait_with_output().unwrap()
}

fn hushwire(arguments: &[&str]) -> Output {
    run(env!("CARGO_BIN_EXE_hushwire"), arguments, b"")
}

/// Runs `hushwire check` on a file that has been in service.
fn check_in_service(config: &str) -> Output {
    let state = state_directory(config);
    let variable = format!("STATE_DIRECTORY={}", state.path().display());
    run("env", &[&variable, env!("CARGO_BIN_EXE_hushwire"), "check", "--config", config], b"")
}

fn hushwire_with_input(arguments: &[&str], input: &[u8]) -> Output {
    run(env!("CARGO_BIN_EXE_hushwire"), arguments, input)
}

#[track_caller]
fn text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).unwrap()
}

#[track_caller]
fn assert_code(output: &Output, code: i32) {
    let (out, err) = (text(&output.stdout), text(&output.stderr));
    assert_eq!(output.status.code(), Some(code), "stdout:\n{out}\nstderr:\n{err}");
}

#[test]
fn help_texts_fit_80_columns_and_have_examples() {
    let mut pages = vec![hushwire(&["--help"]), hushwire(&["-h"])];
    pages.extend(COMMANDS.map(|command| hushwire(&[command, "--help"])));
    pages.extend(COMMANDS.map(|command| hushwire(&[command, "-h"])));
    for page in &pages {
        assert_code(page, 0);
        for line in text(&page.stdout).lines() {
            assert!(line.chars().count() <= 80, "{} columns: {line}", line.chars().count());
        }
    }
    let overview = text(&pages[0].stdout);
    for command in COMMANDS {
        assert!(overview.contains(&format!("\n  {command} ")), "{command} is not in the overview");
        let page = hushwire(&[command, "--help"]);
        assert!(text(&page.stdout).contains("\nExample"), "{command} has no example");
    }
    assert!(overview.contains("Exit codes:"));
}

#[test]
fn help_groups_the_commands_from_the_setup_to_the_bare_device() {
    for option in ["--help", "-h"] {
        let output = hushwire(&[option]);
        let help = text(&output.stdout);
        let order = ["\nSet up:\n  init ", "\n  doctor ", "\n  alertmanager-flags ", "\n  [NAME]"];
        let places = order.map(|part| help.find(part).expect(part));
        assert!(places.is_sorted(), "{help}");
    }
}

#[test]
fn each_line_has_its_priority_only_if_standard_error_is_the_journal() {
    let scratch = Scratch::new();
    let config = scratch.path("hushwire.toml");
    std::fs::write(&config, "[filter]\nalow = []\n").unwrap();
    let said = |command: &str, is_journal: bool| {
        let log = std::fs::File::create(scratch.path("log")).unwrap();
        let file = log.metadata().unwrap();
        let stream = format!("{}:{}", file.dev(), file.ino() + u64::from(!is_journal));
        let mut hushwire = Command::new(env!("CARGO_BIN_EXE_hushwire"));
        hushwire.args([command, "--config", &config]).stderr(log);
        hushwire.envs([("JOURNAL_STREAM", &stream[..]), ("LOG_LEVEL", "loud")]);
        assert_eq!(hushwire.status().unwrap().code(), Some(2));
        std::fs::read_to_string(scratch.path("log")).unwrap()
    };

    for command in ["up", "check"] {
        let plain = said(command, false);
        assert_eq!(plain.contains("WARN unknown level"), command == "up", "{plain}");
        let prefixed =
            |line: &str| format!("<{}>{line}\n", if line.contains("WARN") { 4 } else { 3 });
        assert_eq!(said(command, true), plain.lines().map(prefixed).collect::<String>());
    }
}

#[test]
fn version_is_that_of_the_package() {
    let output = hushwire(&["--version"]);
    assert_code(&output, 0);
    assert_eq!(text(&output.stdout), concat!("hushwire ", env!("CARGO_PKG_VERSION"), "\n"));
}

#[test]
fn bad_usage_exits_2() {
    for arguments in [
        &[][..],
        &["stauts"],
        &["no such command"],
        &["wg0", "status"],
        &["--foreground"],
        &["--foreground", "up"],
        &["up", "--no-such-option"],
        &["up", "--log-level", "loud"],
        &["status", "--interface", "../../etc/passwd"],
        &["status", "--interface", "sixteen-letters1"],
        &["wait", "--peers", "-1"],
        &["wait", "--timeout", "soon"],
        &["init"],
        &["genkey", "extra"],
    ] {
        let output = hushwire(arguments);
        assert_code(&output, 2);
        assert!(output.stdout.is_empty(), "{arguments:?}");
        assert!(!output.stderr.is_empty(), "{arguments:?}");
    }
}

#[test]
fn unknown_word_starts_no_daemon() {
    for word in ["logs", "peers", "why", "test", "bad name"] {
        let output = hushwire(&[word]);
        assert_code(&output, 2);
        let said = text(&output.stderr);
        assert!(said.contains(&format!("unrecognized subcommand '{word}'")), "{said}");
        assert_eq!(said.contains(&format!("hushwire --foreground {word}")), word != "bad name");
    }
}

#[test]
fn invalid_interface_name_is_reported_as_an_argument() {
    for arguments in
        [&["-f", ""][..], &["-f", "lo"], &["bad name 0"], &["status", "--interface", "a/b"]]
    {
        let output = hushwire(arguments);
        assert_code(&output, 2);
        let error = text(&output.stderr);
        assert!(error.contains("invalid value") && !error.contains("line"), "{error}");
    }
}

/// The text that `init` prints above the `[[peer]]` block.
const FILTER: &str = "\
# Shared by all machines: the traffic allowed between them, and the overlay
# subnet. The firewall blocks gossip to this subnet outside the tunnel.
[filter]
allow = [\"tcp/9094\", \"udp/9094\", \"icmp\"]
network = [\"10.99.0.0/24\", \"fd99::/64\"]

";

fn init(config: &str, more: &[&str]) -> Output {
    let mut arguments = vec!["init", "--config", config];
    arguments.extend(more);
    hushwire(&arguments)
}

#[test]
fn init_writes_a_key_and_prints_a_peer_block() {
    let scratch = Scratch::new();
    let config = scratch.path("new/directory/hushwire.toml");
    let key_file = scratch.path("new/directory/private.key");
    let output = init(
        &config,
        &[
            "--name",
            "machine1",
            "--address",
            "10.99.0.1",
            "--address",
            "fd99::1/128",
            "--endpoint",
            "machine1.example.org:51820",
            "--endpoint",
            "tcp:machine1.example.org:443",
        ],
    );
    assert_code(&output, 0);
    assert_eq!(std::fs::metadata(&key_file).unwrap().permissions().mode() & 0o7777, 0o600);
    let key = std::fs::read(&key_file).unwrap();
    let public_key = hushwire_with_input(&["pubkey"], &key);
    assert_code(&public_key, 0);
    assert_eq!(
        text(&output.stdout),
        format!(
            "{FILTER}[[peer]]\n\
             name = \"machine1\"\n\
             public_key = \"{}\"\n\
             endpoint = [\"machine1.example.org:51820\", \"tcp:machine1.example.org:443\"]\n\
             allowed_ips = [\"10.99.0.1/32\", \"fd99::1/128\"]\n",
            text(&public_key.stdout).trim()
        )
    );
    assert!(
        text(&output.stderr).contains(&key_file) && text(&output.stderr).contains("docs/setup.md")
    );
    assert!(
        !text(&output.stderr).contains(text(&key).trim()),
        "init must not print the private key"
    );

    std::fs::write(&config, &output.stdout).unwrap();
    let check = check_in_service(&config);
    assert_code(&check, 0);
    let filter = "\nfilter      tcp/9094 udp/9094 icmp\n";
    for part in ["machine1", "hush0", "10.99.0.1/32 fd99::1/128", "51820", filter] {
        assert!(text(&check.stdout).contains(part), "{part}:\n{}", text(&check.stdout));
    }

    let beside = std::fs::read_dir(scratch.0.path().join("new/directory")).unwrap().count();
    assert_eq!(beside, 2, "the directory must hold only key and configuration");

    let again = init(&config, &["--name", "machine1", "--address", "10.99.0.1"]);
    assert_code(&again, 1);
    let public_key = text(&public_key.stdout).trim();
    let filter = FILTER.replace("[\"10.99.0.0/24\", \"fd99::/64\"]", "\"10.99.0.0/24\"");
    assert_eq!(
        text(&again.stdout),
        format!(
            "{filter}[[peer]]\nname = \"machine1\"\npublic_key = \"{public_key}\"\nallowed_ips = [\"10.99.0.1/32\"]\n"
        )
    );
    assert!(text(&again.stderr).contains("private.key exists"));
    assert_eq!(std::fs::read(&key_file).unwrap(), key);
}

#[test]
fn init_derives_the_name_and_both_endpoints_from_the_host() {
    for (arguments, name, endpoint) in [
        (&["machine1.example.org"][..], "machine1", "machine1.example.org:51820"),
        (&["machine1.example.org.:443"], "machine1", "machine1.example.org.:443"),
        (&["machine1"], "machine1", "machine1:51820"),
        (&["am.example.org", "--name", "west"], "west", "am.example.org:51820"),
        (&["192.0.2.1", "--name", "a"], "a", "192.0.2.1:51820"),
        (&["2001:db8::1", "--name", "a"], "a", "[2001:db8::1]:51820"),
        (&["[2001:db8::1]", "--name", "a"], "a", "[2001:db8::1]:51820"),
        (&["[2001:db8::1]:443", "--name", "a"], "a", "[2001:db8::1]:443"),
    ] {
        let scratch = Scratch::new();
        let config = scratch.path("hushwire.toml");
        let output = init(&config, &[arguments, &["--address", "10.99.0.1"]].concat());
        assert_code(&output, 0);
        let block = text(&output.stdout);
        assert!(block.contains(&format!("\nname = \"{name}\"\n")), "{block}");
        assert!(
            block.contains(&format!("\nendpoint = [\"{endpoint}\", \"tcp:{endpoint}\"]\n")),
            "{block}"
        );
    }
}

#[test]
fn init_names_what_is_wrong_with_a_host() {
    let scratch = Scratch::new();
    let config = scratch.path("hushwire.toml");
    let no_host = "no host that other machines can reach";
    for (host, problem) in [
        ("192.0.2.1", "an IP address gives this machine no name: add --name"),
        ("_a.example.org", "add --name"),
        ("root@machine1", no_host),
        ("tcp:machine1:443", no_host),
        ("machine1:0", no_host),
        ("machine1:", no_host),
        ("0.0.0.0", no_host),
        ("192.0.2.256", no_host),
        ("a\"b", no_host),
        ("", no_host),
    ] {
        let output = init(&config, &[host, "--address", "10.99.0.1"]);
        assert_code(&output, 2);
        assert!(text(&output.stderr).contains(problem), "{}", text(&output.stderr));
    }
    assert_eq!(std::fs::read_dir(scratch.0.path()).unwrap().count(), 0);
}

#[test]
fn repeated_init_prints_the_same_output_unless_the_key_is_invalid() {
    let scratch = Scratch::new();
    let config = scratch.path("hushwire.toml");
    let arguments = ["--name", "machine1", "--address", "10.99.0.1", "--strict", "54321"];
    let first = init(&config, &arguments);
    assert!(!text(&first.stderr).contains("warning"), "{}", text(&first.stderr));
    std::fs::write(&config, &first.stdout).unwrap();
    let again = init(&config, &arguments);
    assert_code(&again, 1);
    assert_eq!(text(&again.stdout), text(&first.stdout));
    assert!(!text(&again.stderr).contains("strict"), "the output has it: {}", text(&again.stderr));
    assert!(text(&init(&config, &arguments[..4]).stderr).contains("such as strict"));

    std::fs::write(scratch.path("private.key"), "no key").unwrap();
    let invalid = init(&config, &arguments);
    assert_code(&invalid, 1);
    assert!(invalid.stdout.is_empty() && !text(&invalid.stderr).contains("block above"));
    assert_eq!(std::fs::read_to_string(scratch.path("private.key")).unwrap(), "no key");
}

#[test]
fn local_time_is_refused_in_a_zone_that_is_not_installed() {
    let output = Command::new(env!("CARGO_BIN_EXE_hushwire"))
        .args(["doctor", "--interface", "no-such0", "--at", "03:12"])
        .env("TZ", "Not/Installed")
        .output()
        .unwrap();
    assert_code(&output, 2);
    assert!(text(&output.stderr).contains("\"Not/Installed\", which is not installed"));
}

#[test]
fn doctor_without_a_file_says_where_to_get_one() {
    let scratch = Scratch::new();
    let output =
        hushwire(&["doctor", "--interface", "no-such0", "--config", &scratch.path("none.toml")]);
    assert_code(&output, 1);
    let said = text(&output.stdout).split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(
        said.contains("copy the shared file there") && said.contains("`hushwire init`"),
        "{said}"
    );
    assert!(said.contains("next start: unknown; "), "{said}");
}

#[test]
fn suggested_commands_work_with_a_space_and_a_quote_in_the_path() {
    let scratch = Scratch::new();
    let config = scratch.path("Zoe's files/hushwire.toml");
    let arguments = ["--name", "machine1", "--address", "10.99.0.1"];
    let first = init(&config, &arguments);
    let interface = "[interface]\nname = \"not-running\"\n";
    std::fs::write(&config, format!("{interface}{}", text(&first.stdout))).unwrap();
    // Types the command that begins with these words. `hushwire` is defined by a shell function.
    let type_in = |said: &Output, start: &str, definition: &str| {
        let said = text(&said.stderr);
        let command = said[said.find(start).expect(said)..].split(['`', '\n']).next().unwrap();
        let script = format!("hushwire() {{ {definition}; }}; {command}");
        let output = run("sh", &["-c", &script, env!("CARGO_BIN_EXE_hushwire")], b"");
        assert_code(&output, 0);
        text(&output.stdout).to_owned()
    };
    let (real, last_argument) = ("\"$0\" \"$@\"", "shift $(($# - 1)); printf %s \"$1\"");
    let summary = text(&check_in_service(&config).stdout).to_owned();
    let public_key = type_in(&init(&config, &arguments), "hushwire pubkey", real);
    assert!(summary.contains(&format!("\npublic key  {public_key}")), "{summary}");
    let status = hushwire(&["status", "--config", &config]);
    assert_eq!(type_in(&status, "hushwire up", last_argument), config);
}

/// The service runs as another user, which must be able to read the configuration.
#[test]
fn init_makes_directories_that_the_service_can_read() {
    let scratch = Scratch::new();
    let mode =
        |name: &str| std::fs::metadata(scratch.path(name)).unwrap().permissions().mode() & 0o7777;
    std::fs::create_dir(scratch.path("there")).unwrap();
    let closed = std::fs::Permissions::from_mode(0o700);
    std::fs::set_permissions(scratch.path("there"), closed).unwrap();
    for file in ["there/new/directory/hushwire.toml", "bare/hushwire.toml"] {
        let output = Command::new("sh")
            .args(["-c", "umask 077; exec \"$0\" \"$@\"", env!("CARGO_BIN_EXE_hushwire")])
            .args(["init", "--name", "machine1", "--address", "10.99.0.1", "--config", file])
            .current_dir(scratch.0.path())
            .output()
            .unwrap();
        assert_code(&output, 0);
    }
    for (name, expected) in [
        ("there", 0o700),
        ("there/new", 0o755),
        ("there/new/directory", 0o755),
        ("there/new/directory/private.key", 0o600),
        ("bare", 0o755),
    ] {
        assert_eq!(mode(name), expected, "{name}");
    }
}

/// One file holds the blocks of all machines, and may have a section only once.
#[test]
fn init_prints_no_filter_if_the_file_has_one() {
    let scratch = Scratch::new();
    let mut file = String::new();
    for (number, more) in [(1, &[][..]), (2, &["--block-only"]), (3, &["--block-only"])] {
        let config = scratch.path(&format!("machine{number}/hushwire.toml"));
        let (name, address) = (format!("machine{number}"), format!("10.99.0.{number}"));
        let arguments = [&["--name", &name, "--address", &address], more].concat();
        let output = init(&config, &arguments);
        assert_code(&output, 0);
        file += text(&output.stdout);
    }
    assert_eq!(file.matches("[filter]").count(), 1);
    let config = scratch.path("machine1/hushwire.toml");
    std::fs::write(&config, &file).unwrap();
    assert_code(&check_in_service(&config), 0);
    // For a new key, `init` finds the section in the file.
    std::fs::remove_file(scratch.path("machine1/private.key")).unwrap();
    let output = init(&config, &["--name", "machine1", "--address", "10.99.0.1"]);
    assert_code(&output, 0);
    assert!(text(&output.stdout).starts_with("[[peer]]\n"), "{}", text(&output.stdout));
    assert!(text(&output.stderr).contains("[filter] was left out"), "{}", text(&output.stderr));
    let again = init(&config, &["--name", "machine1", "--address", "10.99.0.1", "--block-only"]);
    assert_eq!(text(&again.stdout), text(&output.stdout));
}

#[test]
fn all_that_init_shows_can_be_pasted_and_a_second_filter_is_explained() {
    let scratch = Scratch::new();
    let config = |number: u8| scratch.path(&format!("machine\n{number}/hushwire.toml"));
    let shown = |number: u8, more: &[&str]| {
        let (name, address) = (format!("machine{number}"), format!("10.99.0.{number}"));
        let arguments = [&["--name", &name, "--address", &address], more].concat();
        let output = init(&config(number), &arguments);
        assert_code(&output, 0);
        assert!(text(&output.stderr).starts_with("# Wrote the secret key"), "{output:?}");
        [text(&output.stdout), text(&output.stderr)].concat()
    };
    let check = |file: &str| {
        std::fs::write(config(1), file).unwrap();
        check_in_service(&config(1))
    };

    let mut file = shown(1, &[]) + &shown(2, &["--block-only"]);
    // A machine that has the file already gets a further note.
    std::fs::create_dir(scratch.path("machine\n3")).unwrap();
    std::fs::write(config(3), &file).unwrap();
    file += &shown(3, &[]);
    assert!(file.contains("\n# note: "), "{file}");
    assert_code(&check(&file), 0);

    let refused = check(&(file + &shown(4, &["--strict", "65534"])));
    assert_code(&refused, 2);
    let cause = "a second [filter], as `hushwire init` prints without --block-only";
    assert!(text(&refused.stderr).contains(cause), "{refused:?}");
}

#[test]
fn init_checks_its_values_before_it_writes() {
    let scratch = Scratch::new();
    let config = scratch.path("hushwire.toml");
    for arguments in [
        &["--name", "", "--address", "10.99.0.1"][..],
        &["--name", "a\"b", "--address", "10.99.0.1"],
        &["--name", "machine1"],
        &["--name", "machine1", "--address", "10.99.0.0/24"],
        &["--name", "machine1", "--address", "10.99.0"],
        &["--name", "machine1", "--address", "10.99.0.1", "--endpoint", "machine1"],
        &["--name", "machine1", "--address", "10.99.0.1", "--endpoint", "machine1:0"],
        &["--name", "machine1", "--address", "10.99.0.1", "--endpoint", "fd00::1:51820"],
        &["--name", "machine1", "--address", "10.99.0.1", "--endpoint", "a:1", "--endpoint", "a:1"],
    ] {
        assert_code(&init(&config, arguments), 2);
    }
    assert_eq!(std::fs::read_dir(scratch.0.path()).unwrap().count(), 0);
}

/// Runs `init` in a directory, so that `config` can be a relative path.
fn init_in(scratch: &Scratch, config: &str) -> Output {
    Command::new(env!("CARGO_BIN_EXE_hushwire"))
        .args(["init", "--name", "machine1", "--address", "10.99.0.1", "--config", config])
        .current_dir(scratch.0.path())
        .output()
        .unwrap()
}

#[test]
fn init_refuses_a_directory_and_names_a_file_in_it() {
    let scratch = Scratch::new();
    std::fs::create_dir_all(scratch.path("keys/a")).unwrap();
    std::os::unix::fs::symlink("a", scratch.path("keys/link")).unwrap();
    let absolute = scratch.path("keys/a");
    for config in
        ["keys/a", "keys/a/", "keys/a/..", "keys/link", "keys/b/", "keys/b/.", "b/..", &absolute]
    {
        let output = init_in(&scratch, config);
        assert_code(&output, 2);
        let advice = format!("use --config {}/hushwire.toml\n", config.trim_end_matches('/'));
        assert!(text(&output.stderr).ends_with(&advice), "{}", text(&output.stderr));
        assert!(output.stdout.is_empty());
    }
    let _socket = std::os::unix::net::UnixListener::bind(scratch.path("keys/socket")).unwrap();
    assert!(text(&init_in(&scratch, "keys/socket").stderr).contains("not a regular file"));
    let count = |name| std::fs::read_dir(scratch.path(name)).unwrap().count();
    assert_eq!([".", "keys", "keys/a"].map(count), [1, 3, 0]);

    for config in [".", "./"] {
        assert_code(&init_in(&scratch, config), 0);
        std::fs::remove_file(scratch.path("private.key")).unwrap();
    }
}

#[test]
fn init_never_advises_to_move_the_key_of_another_instance() {
    let scratch = Scratch::new();
    assert_code(&init_in(&scratch, "hushwire.toml"), 0);
    let output = init_in(&scratch, "office.toml");
    assert_code(&output, 1);
    let said = text(&output.stderr);
    assert!(said.contains("hushwire genkey --out office.key") && !said.contains("move"), "{said}");
}

#[test]
fn init_refuses_a_file_that_names_another_key() {
    let scratch = Scratch::new();
    std::fs::create_dir(scratch.path("etc")).unwrap();
    let init_with = |key: &str, rest: &str| {
        let file = format!("[interface]\nprivate_key_file = \"{key}\"\n{rest}");
        std::fs::write(scratch.path("etc/office.toml"), file).unwrap();
        init_in(&scratch, "etc/office.toml")
    };
    let assert_refused = |key: &str, rest: &str| {
        let output = init_with(key, rest);
        assert_code(&output, 1);
        let said = text(&output.stderr);
        assert!(said.contains(&format!("hushwire genkey --out etc/{key}\n")), "{said}");
        assert!(said.contains(&format!("hushwire pubkey < etc/{key}\n")), "{said}");
        assert!(output.stdout.is_empty() && !said.contains("move"), "{said}");
    };

    assert_refused("office.key", "");
    assert_refused("office/private.key", "");
    assert_refused("office.key", "mtu = \"wrong\"\n[[peer]\n");
    assert_eq!(std::fs::read_dir(scratch.path("etc")).unwrap().count(), 1);

    let default_key = scratch.path("etc/private.key");
    for key in ["private.key", "./private.key", "../etc/private.key", &default_key] {
        assert_code(&init_with(key, ""), 0);
        // Now private.key exists, as it does beside another instance.
        assert_refused("office.key", "");
        std::fs::remove_file(&default_key).unwrap();
    }
}

/// Otherwise the public key would be lost.
#[test]
fn init_writes_no_key_if_its_block_cannot_be_printed() {
    let scratch = Scratch::new();
    let (reader, closed) = std::io::pipe().unwrap();
    drop(reader);
    let full = std::fs::File::options().write(true).open("/dev/full").unwrap();
    for output in [Stdio::from(full), Stdio::from(closed)] {
        let output = Command::new(env!("CARGO_BIN_EXE_hushwire"))
            .args(["init", "--name", "machine1", "--address", "10.99.0.1"])
            .args(["--config", &scratch.path("hushwire.toml")])
            .stdout(output)
            .output()
            .unwrap();
        assert_code(&output, 1);
        let error = text(&output.stderr);
        assert!(error.starts_with("hushwire: cannot write to standard output: "), "{error}");
        assert!(error.ends_with("; no key was written\n"), "{error}");
        assert_eq!(std::fs::read_dir(scratch.0.path()).unwrap().count(), 0);
    }
}

/// `hushwire --help | head` must not fail, and output to a full disk must.
#[test]
fn only_a_closed_pipe_may_lose_output() {
    for arguments in [&["--help"][..], &["-h"], &["--version"], &["up", "--help"], &["genkey"]] {
        let run = |out: Stdio| {
            Command::new(env!("CARGO_BIN_EXE_hushwire"))
                .args(arguments)
                .stdout(out)
                .output()
                .unwrap()
        };
        let full = run(std::fs::File::options().write(true).open("/dev/full").unwrap().into());
        assert_code(&full, 1);
        let error = text(&full.stderr);
        assert!(error.starts_with("hushwire: cannot write to standard output: "), "{error}");
        let (reader, closed) = std::io::pipe().unwrap();
        drop(reader);
        let closed = run(closed.into());
        assert_code(&closed, 0);
        assert!(closed.stderr.is_empty(), "{arguments:?}: {}", text(&closed.stderr));
    }
}

#[test]
#[ignore = "needs wg: scripts/test.sh runs it"]
fn keys_match_those_of_wg() {
    let key = hushwire(&["genkey"]);
    assert_code(&key, 0);
    assert_eq!(key.stdout.len(), 45);
    let ours = hushwire_with_input(&["pubkey"], &key.stdout);
    let theirs = run("wg", &["pubkey"], &key.stdout);
    assert_code(&theirs, 0);
    assert_eq!(ours, theirs);
    let psk = hushwire(&["genpsk"]);
    assert_code(&psk, 0);
    assert_eq!((psk.stdout.len(), psk.stdout.last()), (45, Some(&b'\n')));
    assert_ne!(psk.stdout, hushwire(&["genpsk"]).stdout);
    // Private keys are clamped, as those of `wg genkey`.
    let clamped = run("sh", &["-c", "base64 -d | od -An -tu1 -v"], key.stdout.trim_ascii_end());
    let bytes: Vec<u8> =
        text(&clamped.stdout).split_whitespace().map(|byte| byte.parse().unwrap()).collect();
    assert_eq!((bytes.len(), bytes[0] & 7, bytes[31] & 0xc0), (32, 0, 0x40));
}

#[test]
fn key_files_are_private_and_never_overwritten() {
    let scratch = Scratch::new();
    for command in ["genkey", "genpsk"] {
        let file = scratch.path(command);
        let script = format!("umask 0; exec \"$0\" {command} --out {file}");
        let write = || run("sh", &["-c", &script, env!("CARGO_BIN_EXE_hushwire")], b"");
        assert_code(&write(), 0);
        assert_eq!(std::fs::metadata(&file).unwrap().permissions().mode() & 0o7777, 0o600);
        let key = std::fs::read(&file).unwrap();
        assert_eq!(key.len(), 45);
        assert_code(&write(), 1);
        assert_eq!(std::fs::read(&file).unwrap(), key);
    }
}

#[test]
fn key_file_loads_as_powershell_saves_it() {
    let scratch = Scratch::new();
    let (config, file) = (scratch.path("hushwire.toml"), scratch.path("private.key"));
    std::fs::write(&config, "[interface]\naddress = [\"10.99.0.1/24\"]\n").unwrap();
    assert!(hushwire(&["genkey", "--out", &file]).status.success());
    let key = std::fs::read_to_string(&file).unwrap();
    let public = hushwire_with_input(&["pubkey"], key.as_bytes()).stdout;
    let line = key.replace('\n', "\r\n");
    let marked = format!("\u{feff}{line}");
    let utf_16 =
        |text: &str, order: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(order).collect();
    let encodings: [Vec<u8>; 3] = [
        utf_16(&marked, u16::to_le_bytes),
        utf_16(&marked, u16::to_be_bytes),
        marked.clone().into(),
    ];
    for bytes in encodings {
        std::fs::write(&file, &bytes).unwrap();
        let checked = check_in_service(&config);
        assert!(text(&checked.stdout).contains(text(&public).trim()), "{checked:?}");
        assert_eq!(hushwire_with_input(&["pubkey"], &bytes).stdout, public);
    }
}

#[test]
fn utf_16_without_a_byte_order_mark_is_an_error_about_a_zero_byte() {
    let unmarked = |text: &str| Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes));
    let is_refused = |stderr: &[u8], name: &str| {
        let said = text(stderr);
        assert!(
            said.contains(&format!("{name} has a zero byte")) && said.contains("iconv"),
            "{said}"
        );
    };
    for (name, named) in [
        ("hushwire.toml", "the file"),
        ("private.key", "private.key"),
        ("hushwire.netns", ".netns"),
    ] {
        let scratch = Scratch::new();
        let config = scratch.path("hushwire.toml");
        std::fs::write(&config, "[interface]\naddress = [\"10.99.0.1/24\"]\n").unwrap();
        std::fs::write(scratch.path("hushwire.netns"), "# none\n").unwrap();
        assert!(hushwire(&["genkey", "--out", &scratch.path("private.key")]).status.success());

        let file = scratch.path(name);
        std::fs::write(&file, unmarked(&std::fs::read_to_string(&file).unwrap())).unwrap();
        let checked = hushwire(&["check", "--config", &config]);
        assert_eq!(checked.status.code(), Some(2), "{checked:?}");
        is_refused(&checked.stderr, named);
    }

    let key = unmarked(text(&hushwire(&["genkey"]).stdout));
    is_refused(&hushwire_with_input(&["pubkey"], &key).stderr, "the key");
}

#[test]
#[ignore = "needs wg: scripts/test.sh runs it"]
fn pubkey_accepts_the_same_input_as_wg() {
    let key = "yAnz5TF+lXXJte14tji3zlMNq+hd2rYUIgJBgB3fBmk=";
    let long = format!("{key}{}x", "\n".repeat(5000));
    for input in [
        key,
        &format!("{key}\n"),
        &format!("{key} \t\r\n\x0b\x0c\0\n"),
        &format!("{key}{}", "\n".repeat(5000)),
        "",
        "x",
        &key[1..],
        &format!("{key}x"),
        &format!("{key}\n{key}\n"),
        &format!(" {key}"),
        &key.replace("mk=", "ml="),
        &key.replace('y', "!"),
        &"é".repeat(22),
        &long,
    ] {
        let ours = hushwire_with_input(&["pubkey"], input.as_bytes());
        let theirs = run("wg", &["pubkey"], input.as_bytes());
        assert_eq!(ours.status.code(), theirs.status.code(), "{input:?}");
        assert_eq!(text(&ours.stdout), text(&theirs.stdout), "{input:?}");
        let expected = text(&theirs.stderr).replace("wg: ", "hushwire: ");
        assert_eq!(text(&ours.stderr), expected, "{input:?}");
    }
}

#[test]
#[ignore = "needs wg: scripts/test.sh runs it"]
fn genkey_warns_of_a_readable_file_as_wg_does() {
    let scratch = Scratch::new();
    for (mode, command) in
        [(0o644, "genkey"), (0o600, "genkey"), (0o606, "genpsk"), (0o640, "genpsk")]
    {
        let warning = |program: &str| {
            let path = scratch.path("key");
            let _ = std::fs::remove_file(&path);
            let file =
                std::fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path);
            let file = file.unwrap();
            // Set the mode again, because the umask limits that of a new file.
            file.set_permissions(std::fs::Permissions::from_mode(mode)).unwrap();
            let output = Command::new(program).arg(command).stdout(file).output().unwrap();
            assert_code(&output, 0);
            assert_eq!(std::fs::metadata(&path).unwrap().len(), 45);
            text(&output.stderr).to_owned()
        };
        assert_eq!(warning(env!("CARGO_BIN_EXE_hushwire")), warning("wg"), "{mode:o} {command}");
    }
}

fn write_cluster(scratch: &Scratch, interface: &str) -> String {
    let config = scratch.path("hushwire.toml");
    let output = init(
        &config,
        &["--name", "machine1", "--address", "10.99.0.1", "--endpoint", "192.0.2.1:51820"],
    );
    assert_code(&output, 0);
    let other = hushwire_with_input(&["pubkey"], &hushwire(&["genkey"]).stdout);
    let other = text(&other.stdout).trim();
    std::fs::write(
        &config,
        format!(
            "{interface}{}\n[[peer]]\nname = \"machine2\"\npublic_key = \"{other}\"\n\
             endpoint = \"machine2.example.org:51820\"\nallowed_ips = [\"10.99.0.2/32\"]\n",
            text(&output.stdout)
        ),
    )
    .unwrap();
    config
}

#[test]
fn check_and_alertmanager_flags_read_the_shared_file() {
    let scratch = Scratch::new();
    let config = write_cluster(&scratch, "");
    let check = check_in_service(&config);
    assert_code(&check, 0);
    let peer = "machine2, 10.99.0.2/32, machine2.example.org:51820";
    assert!(text(&check.stdout).contains(peer), "{}", text(&check.stdout));

    let flags = hushwire(&["alertmanager-flags", "--config", &config]);
    assert_code(&flags, 0);
    let expected = "--cluster.listen-address=10.99.0.1:9094 --cluster.peer=10.99.0.2:9094";
    assert_eq!(text(&flags.stdout), format!("{expected}\n"));
    let arguments = ["alertmanager-flags", "--peer-name", "--one-per-line", "--config", &config];
    let flags = hushwire(&arguments);
    assert_code(&flags, 0);
    let lines = expected.replace(' ', "\n");
    assert_eq!(text(&flags.stdout), format!("{lines}\n--cluster.peer-name=machine1\n"));
}

#[test]
fn invalid_configuration_exits_2_with_all_errors() {
    let scratch = Scratch::new();
    let config = write_cluster(&scratch, "[interface]\nmtu = 9\nno_such_key = 1\n");
    let commands = ["check", "alertmanager-flags", "up"];
    for command in commands {
        let output = hushwire(&[command, "--config", &config]);
        assert_code(&output, 2);
        assert!(output.stdout.is_empty());
        let errors = text(&output.stderr);
        assert!(errors.contains(&format!("{config}:2:")), "{errors}");
        assert!(errors.contains(&format!("{config}:3:")), "{errors}");
    }
    for command in commands {
        let output = hushwire(&[command, "--config", &scratch.path("missing.toml")]);
        assert_code(&output, 2);
        assert!(text(&output.stderr).contains("missing.toml"));
    }
}

#[test]
fn check_reports_files_that_the_service_cannot_read() {
    let scratch = Scratch::new();
    let config = write_cluster(&scratch, "[interface]\npreshared_key_file = \"cluster.psk\"\n");
    let mode = |mode| std::fs::set_permissions(&config, std::fs::Permissions::from_mode(mode));
    mode(0o644).unwrap();
    std::fs::set_permissions(scratch.0.path(), std::fs::Permissions::from_mode(0o755)).unwrap();
    let key = scratch.path("cluster.psk");
    assert_code(&hushwire(&["genpsk", "--out", &key]), 0);
    // Replaces `systemctl cat`, which prints a unit with its drop-ins.
    let unit = include_str!("../../config/systemd/hushwire.service");
    let unit = unit.replace("/etc/hushwire", scratch.0.path().to_str().unwrap());
    std::fs::write(scratch.path("unit"), &unit).unwrap();
    let script =
        format!("#!/bin/sh\n[ \"$*\" = 'cat hushwire' ] && cat {}\n", scratch.path("unit"));
    run("install", &["/dev/stdin", &scratch.path("systemctl")], script.as_bytes());
    let path = format!("PATH={}:/usr/bin:/bin", scratch.0.path().display());
    let program = env!("CARGO_BIN_EXE_hushwire");
    let state = state_directory(&config);
    let in_service = format!("STATE_DIRECTORY={}", state.path().display());
    let check = || run("env", &[&path, &in_service, program, "check", "--config", &config], b"");

    let output = check();
    assert_code(&output, 2);
    let error = format!(
        "{config}:2:22: preshared_key_file: hushwire.service cannot read {key}\n  allowed: \"cluster.psk\""
    );
    assert!(text(&output.stderr).starts_with(&error), "{}", text(&output.stderr));
    let line = format!("LoadCredential=cluster.psk:{key}");
    assert!(text(&output.stderr).contains(&line), "{}", text(&output.stderr));

    // The Ansible role checks a file by standard input before it writes it to the default path.
    std::fs::write(scratch.path("unit"), include_str!("../../config/systemd/hushwire.service"))
        .unwrap();
    let keys = format!("CREDENTIALS_DIRECTORY={}", scratch.0.path().display());
    let arguments = [&path, &keys, program, "check", "--config", "/dev/stdin"];
    let output = run("env", &arguments, &std::fs::read(&config).unwrap());
    assert_code(&output, 2);
    let error = "/dev/stdin:2:22: preshared_key_file: hushwire.service cannot read";
    assert!(text(&output.stderr).starts_with(error), "{}", text(&output.stderr));

    std::fs::write(scratch.path("unit"), format!("{unit}\n[Service]\n{line}\n")).unwrap();
    assert_code(&check(), 0);

    mode(0o600).unwrap();
    let output = check();
    assert_code(&output, 2);
    let error = format!("hushwire.service cannot read {config}: ");
    assert!(text(&output.stderr).starts_with(&error), "{}", text(&output.stderr));
    let fix = format!("`chmod a+r {config}`");
    let words =
        |output: &Output| text(&output.stderr).split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(words(&output).contains(&fix), "{}", words(&output));
    // A user who cannot read it, such as that of the service, gets the same advice.
    mode(0).unwrap();
    let without_rights = ["--bounding-set=-all", program, "check", "--config", &config];
    let is_root = nix::unistd::geteuid().is_root();
    let output = if is_root { run("setpriv", &without_rights, b"") } else { check() };
    assert_code(&output, 2);
    assert!(words(&output).contains(&fix), "{}", words(&output));
    mode(0o644).unwrap();
    assert_code(&check(), 0);

    // A real hushwire may serve hush0 here.
    let file = std::fs::read_to_string(&config).unwrap();
    std::fs::write(&config, file.replace("[interface]", "[interface]\nname = \"hwnobody\""))
        .unwrap();
    let output = run("env", &[&path, program, "status", "--config", &config], b"");
    assert_code(&output, 1);
    let advice = "start it with `systemctl start hushwire`";
    assert!(text(&output.stderr).contains(advice), "{}", text(&output.stderr));
}

#[test]
#[ignore = "needs namespaces: scripts/test.sh runs it"]
fn check_reports_files_that_the_sandbox_of_the_service_hides() {
    let scratch = Scratch::new();
    let config = write_cluster(&scratch, "");
    let directory = scratch.0.path().to_str().unwrap();
    let unit =
        include_str!("../../config/systemd/hushwire.service").replace("/etc/hushwire", directory);
    let script = format!("#!/bin/sh\ncat {}\n", scratch.path("unit"));
    run("install", &["/dev/stdin", &scratch.path("systemctl")], script.as_bytes());
    // The file is a link into a directory that only this check sees, with a copy of it.
    std::fs::rename(&config, scratch.path("original")).unwrap();
    let check = |namespace: &[&str], place: &str, setup: &str, drop_in: &str| {
        std::fs::write(scratch.path("unit"), format!("{unit}[Service]\nPrivateTmp=no\n{drop_in}"))
            .unwrap();
        let script = format!(
            "mount -t tmpfs -o mode=755 files {place}; cp original {place}/f; ln -sf {place}/f {config}; {setup}
             PATH={directory}:$PATH exec \"$0\" check --config {config}"
        );
        // The binary may be in that directory.
        let script = format!(
            "cd {directory}; exec 3<\"$0\"; {}",
            script.replace("\"$0\"", "/proc/self/fd/3")
        );
        let arguments = ["--mount", "sh", "-ec", &script, env!("CARGO_BIN_EXE_hushwire")];
        let output = run("unshare", &[namespace, &arguments].concat(), b"");
        (output.status.code(), format!("{}{}", text(&output.stdout), text(&output.stderr)))
    };
    let (good, closed) = ("hushwire.toml: good", "chmod 700 /mnt");
    let is_real_root = run("setpriv", &["--reuid=65519", "true"], b"").status.success();
    if !is_real_root {
        // The test harness captures the output of `eprintln!`.
        writeln!(std::io::stderr(), "\nNOT RUN, because it needs root: check of a file mode")
            .expect("cannot write to standard error");
    }
    for (place, setup, drop_in, code, expected) in [
        ("/mnt", "", "", 0, good),
        ("/home", "", "", 2, "a link to /home/f: ProtectHome= hides /home"),
        ("/home", "", "ProtectHome=read-only", 0, good),
        ("/home", "", "ProtectHome=tmpfs\nBindReadOnlyPaths=/home/f", 0, good),
        ("/mnt", "", "InaccessiblePaths=-/mnt", 2, "InaccessiblePaths= hides /mnt"),
        ("/var/tmp", "", "PrivateTmp=yes", 0, "valid, but gossip may fail"),
        ("/mnt", closed, "", 2, "the mode of /mnt denies that user"),
        ("/mnt", closed, "User=root", 0, good),
        ("/mnt", "chmod 750 /mnt", "", 2, "the mode of /mnt denies that user"),
        ("/mnt", "chmod 750 /mnt", "Group=root", 0, good),
        ("/mnt", "chmod 750 /mnt", "SupplementaryGroups=7 0", 0, good),
        ("/mnt", "chmod 750 /mnt", "SupplementaryGroups=no-such-group", 0, good),
        ("/mnt", "chmod 0 /mnt/f", "User=root", 2, "the mode of /mnt/f denies"),
        ("/mnt", "", "LoadCredential=a.psk:/mnt/a.psk", 0, "does not start without"),
    ] {
        let assert_result = |namespace, (code, expected): (i32, &str)| {
            let (status, said) = check(namespace, place, setup, drop_in);
            assert!(status == Some(code) && said.contains(expected), "{setup} {drop_in}: {said}");
        };
        if is_real_root {
            assert_result(&[], (code, expected));
        }
        // Here, check cannot assume the ids of the service, and so does not judge modes.
        let is_about_mode = expected.contains("the mode of");
        assert_result(
            &["--map-root-user"],
            if is_about_mode { (0, good) } else { (code, expected) },
        );
    }
}

/// A wrong path can lead to a file of any size and kind.
#[test]
fn files_beyond_the_limit_are_refused() {
    let scratch = Scratch::new();
    let config = write_cluster(&scratch, "");
    let grow = |path: &str| {
        std::fs::File::options().write(true).open(path).unwrap().set_len(80 << 20).unwrap();
    };
    let refused = |file: &str, expected: &str| {
        let output = hushwire(&["check", "--config", file]);
        assert_code(&output, 2);
        assert!(text(&output.stderr).contains(expected), "{}", text(&output.stderr));
    };
    let limit = "cannot be read: it is larger than 1 MiB, the limit";
    refused("/dev/zero", &format!("/dev/zero: {limit}"));
    refused(scratch.0.path().to_str().unwrap(), "cannot be read: Is a directory");
    let key = scratch.path("private.key");
    grow(&key);
    refused(&config, &format!("{key} cannot be read: it is larger than 4096 bytes"));
    grow(&config);
    refused(&config, &format!("{config}: {limit}"));

    let mut pubkey = Command::new(env!("CARGO_BIN_EXE_hushwire"));
    let endless = std::fs::File::open("/dev/zero").unwrap();
    let output = pubkey.arg("pubkey").stdin(endless).output().unwrap();
    assert_code(&output, 1);
    let error = "hushwire: cannot read standard input: it is larger than 1 MiB, the limit";
    assert!(text(&output.stderr).starts_with(error), "{}", text(&output.stderr));
}

#[test]
fn check_shows_whether_the_machine_has_a_name() {
    let scratch = Scratch::new();
    let config = write_cluster(&scratch, "");
    let machine = |file: &str| {
        std::fs::write(&config, file).unwrap();
        let check = check_in_service(&config);
        assert_code(&check, 0);
        text(&check.stdout).lines().nth(1).unwrap().to_owned()
    };
    let file = std::fs::read_to_string(&config).unwrap();
    let unnamed = file.replace("name = \"machine1\"\n", "");
    assert_eq!(machine(&unnamed), "machine     (no name)");
    let (_, others) = unnamed.split_once("allowed_ips = [\"10.99.0.1/32\"]\n").unwrap();
    let outsider = format!("[interface]\naddress = [\"10.99.0.1\"]\n{others}");
    assert_eq!(machine(&outsider), "machine     (not in the list of peers)");
}

#[test]
fn check_and_its_errors_fit_80_columns() {
    let scratch = Scratch::new();
    let rules: Vec<_> = (1..=20).map(|n| format!("\"tcp/{n}00-{n}99\"")).collect();
    let rules = format!("allow = [{}]\n", rules.join(", "));
    let nets: Vec<_> = (1..=9).map(|n| format!("\"fd00:99:1234:5678::{n}/128\"")).collect();
    let config = write_cluster(&scratch, "");
    let peer = format!("allowed_ips = [\"10.99.0.2/32\", {}]\n", nets.join(", "));
    let file = std::fs::read_to_string(&config).unwrap();
    let file = file.replace("allow = [\"tcp/9094\", \"udp/9094\", \"icmp\"]\n", &rules);
    let file = file.replace("allowed_ips = [\"10.99.0.2/32\"]\n", &peer);
    std::fs::write(&config, &file).unwrap();
    let check = check_in_service(&config);
    assert_code(&check, 0);
    std::fs::write(&config, format!("{file}[interface]\ntypo = 1\n")).unwrap();
    let errors = hushwire(&["check", "--config", &config]);
    assert_code(&errors, 2);
    let (check, errors) = (text(&check.stdout), text(&errors.stderr));
    assert!(check.contains("\n            fd00:99:1234:5678::4/128 "), "{check}");
    assert!(errors.contains("\n           mtu, fwmark, netns\n"), "{errors}");
    // Lines with the path of the file may be longer.
    for line in check.lines().chain(errors.lines()).filter(|line| !line.starts_with(&config)) {
        assert!(line.chars().count() <= 80, "{} columns: {line}", line.chars().count());
    }
}

#[test]
fn status_and_wait_fail_if_no_hushwire_runs() {
    let scratch = Scratch::new();
    let config = write_cluster(&scratch, "[interface]\nname = \"hwnobody\"\n");
    let missing = scratch.path("missing.toml");
    for command in ["status", "wait"] {
        for (arguments, interface) in [
            (&["--config", &config][..], "hwnobody"),
            (&["--config", &config, "--interface", "hwother"], "hwother"),
            (&["--config", &missing, "--interface", "hwother"], "hwother"),
        ] {
            let output = hushwire(&[&[command], arguments].concat());
            assert_code(&output, 1);
            assert!(output.stdout.is_empty());
            let error = text(&output.stderr);
            let expected = format!(
                "hushwire: no hushwire runs for interface {interface}: no process listens on \
                 /var/run/wireguard/{interface}.sock"
            );
            assert!(error.starts_with(&expected), "{error}");
        }
    }
}

/// Answers come from the network, so the program that reads them can reach no other process.
#[test]
fn name_is_resolved_with_and_without_getent_and_without_privileges() {
    let (getent, none) = (Scratch::new(), Scratch::new());
    let script = format!(
        "#!/bin/sh\n\
        kill -0 {} 2>/dev/null && echo 192.0.2.2 STREAM\n\
        echo \"192.0.2.3 STREAM $*\"\n",
        std::process::id()
    );
    let program = getent.path("getent");
    std::fs::write(&program, script).unwrap();
    std::fs::set_permissions(&program, std::fs::Permissions::from_mode(0o755)).unwrap();
    let resolve = |path: &str, name: &str| {
        let output = Command::new(env!("CARGO_BIN_EXE_hushwire"))
            .args(["resolve-endpoint", name])
            .env("PATH", path)
            .output();
        let output = output.unwrap();
        (String::from_utf8(output.stdout).unwrap(), output.status.code())
    };
    let path = format!("{}:/bin", getent.path(""));
    let expected = "192.0.2.3 STREAM ahosts machine2.local\n".to_owned();
    assert_eq!(resolve(&path, "machine2.local"), (expected, Some(0)));
    let (addresses, code) = resolve(&none.path(""), "localhost");
    assert!(addresses.lines().any(|line| line == "127.0.0.1"), "{addresses}");
    assert_eq!(code, Some(0));
    // No label of a name may be so long.
    assert_eq!(resolve(&none.path(""), &"a".repeat(64)), (String::new(), Some(1)));
}
