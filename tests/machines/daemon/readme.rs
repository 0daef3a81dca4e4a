//! Types the README's "Try the tunnel alone" on two machines.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use nix::sys::signal::Signal;

use crate::support::guides::block;
use crate::support::lab::Lab;
use crate::support::machine::Machine;
use crate::support::process::{Process, finish, succeed};
use crate::support::tunnel::HUSHWIRE;
use crate::support::{Scratch, seconds, wait_for};

/// The user who owns the home.
const USER: u32 = 1000;

/// A root shell on a machine, in `~/trial` of another user. That directory has only the binary.
struct Terminal<'lab> {
    machine: &'lab Machine,
    home: Scratch,
}

impl<'lab> Terminal<'lab> {
    fn open(machine: &'lab Machine) -> Self {
        // The reader has no `$STATE_DIRECTORY`, so the state goes to /var/lib/hushwire.
        machine.run("mount", &["-t", "tmpfs", "-o", "mode=755", "state", "/var/lib"]);
        let terminal = Self { machine, home: Scratch::new("home") };
        fs::create_dir(terminal.directory()).unwrap();
        terminal.type_in(&format!("chown {USER} . .. && chmod 700 .. && cp '{HUSHWIRE}' ."));
        terminal
    }

    fn directory(&self) -> PathBuf {
        self.home.path().join("trial")
    }

    fn shell(&self, commands: &str) -> Command {
        let mut shell = self.machine.command("sh");
        // As in a terminal, a failed command does not stop the next one.
        shell.args(["-c", &format!("cd \"$0\" || exit; {commands}")]).arg(self.directory());
        shell.env_remove("STATE_DIRECTORY");
        shell
    }

    #[track_caller]
    fn type_in(&self, commands: &str) -> String {
        succeed(&mut self.shell(commands))
    }

    /// Returns the error of commands that must fail, on one line.
    #[track_caller]
    fn type_failing(&self, commands: &str) -> String {
        let output = finish(&mut self.shell(commands));
        assert!(!output.status.success(), "{commands} succeeds");
        String::from_utf8_lossy(&output.stderr).split_whitespace().collect::<Vec<_>>().join(" ")
    }
}

/// Returns the README's file with these public keys in place of the examples.
fn with_keys(keys: [String; 2]) -> String {
    let file = block("block:alone-file");
    let examples = file.lines().filter_map(|line| line.strip_prefix("public_key = "));
    let replace = |file: String, (example, key): (&str, String)| {
        file.replace(example.trim_matches('"'), key.trim())
    };
    examples.zip(keys).fold(file.clone(), replace)
}

#[test]
fn tunnel_alone_carries_a_ping_and_leaves_nothing() {
    let lab = Lab::new(2);
    let terminals = [1, 2].map(|number| Terminal::open(lab.machine(number)));
    let file = with_keys(terminals.each_ref().map(|it| it.type_in(&block("block:alone-keys"))));
    let tunnels = terminals.each_ref().map(|terminal| {
        fs::write(terminal.directory().join("hushwire.toml"), &file).unwrap();
        let up = format!("exec {}", block("block:alone-up"));
        Process::start("hushwire up", &mut terminal.shell(&up))
    });

    for terminal in &terminals {
        terminal.type_in("./hushwire wait --config hushwire.toml --timeout 60");
    }
    terminals[0].type_in("ping -c 3 10.99.0.2");

    // The cleanup, pasted before Ctrl-C, must leave the files that the next commands need.
    terminals[0].type_failing(&block("block:alone-remove"));
    terminals[0].type_in("test -d /var/lib/hushwire && ./hushwire reload --config hushwire.toml");
    let doctor = terminals[0].type_in("cd /; \"$0/hushwire\" doctor || true");
    let doctor = doctor.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(doctor.contains("/trial/hushwire.toml has no errors"), "{doctor}");
    terminals[0].machine.wait_for_echo("10.99.0.2");

    for (terminal, mut tunnel) in terminals.iter().zip(tunnels) {
        tunnel.signal(Signal::SIGINT);
        wait_for("hushwire to exit", seconds(20), || tunnel.ended());
        terminal.type_in(&block("block:alone-remove"));
        assert_eq!(terminal.type_in("nft list tables; find . /var/lib -mindepth 1"), "");
        assert!(!terminal.machine.has_interface("hush0"));
        assert!(!terminal.machine.ip("rule").contains("10.99."));
    }
}

#[test]
fn error_says_how_to_make_a_key_readable() {
    let lab = Lab::new(1);
    let terminal = Terminal::open(lab.machine(1));
    let own = terminal.type_in(&block("block:alone-keys"));
    let other = terminal.type_in("./hushwire genkey | ./hushwire pubkey");
    let file = format!("[interface]\npreshared_key_file = \"psk\"\n{}", with_keys([own, other]));
    fs::write(terminal.directory().join("hushwire.toml"), file).unwrap();
    terminal.type_in("umask 077; ./hushwire genpsk >psk");

    let up = "timeout 60 ./hushwire up --config hushwire.toml";
    let as_service = "setpriv --reuid 1001 --regid 1001 --clear-groups ./hushwire";
    let absolute = "sed \"1a private_key_file = '$PWD/private.key'\" hushwire.toml >other.toml";
    for (commands, file, hint) in [
        (format!("{as_service} check --config hushwire.toml"), "private.key", "LoadCredential="),
        (
            format!("{absolute}; {}", up.replace("hushwire.toml", "other.toml")),
            "private.key",
            "home",
        ),
        (format!("cp -p * .. && cd .. && {up}"), "hushwire.toml:", "move the files out of"),
        (format!("chown {USER} psk; {up}"), "psk", "`chown root`"),
        (format!("chown {USER} private.key; {up}"), "private.key", "`chown root`"),
    ] {
        let error = terminal.type_failing(&commands);
        assert!(
            error.contains(&format!("{file} cannot be read")) && error.contains(hint),
            "{error}"
        );
    }

    // Root can read that key, but `check` knows that the worker cannot.
    let said = terminal.type_in("./hushwire check --config hushwire.toml 2>&1");
    assert!(said.contains("`up` cannot read") && !said.contains("toml: good"), "{said}");
}

#[test]
fn error_never_advises_opening_a_private_directory() {
    let lab = Lab::new(1);
    let terminal = Terminal::open(lab.machine(1));
    let as_service = "setpriv --reuid 1001 --regid 1001 --clear-groups /var/lib/binary";
    // Only this machine sees the mounts.
    terminal.type_in(&format!(
        "install hushwire /var/lib/binary && mount -t tmpfs -o mode=700 root /root &&
        mount -t tmpfs -o mode=755 etc /etc && ln -s /root /etc/link &&
        install -d -m 700 /root/trial /var/lib/site &&
        install -d -m 700 -o {USER} /etc/hushwire && install -d -m 700 -o 110 /var/lib/prometheus"
    ));
    for (directory, advice) in [
        ("/root", "move the files out of /root,"),
        ("/root/trial", "move the files out of /root,"),
        ("/etc/link", "move the files out of /root,"),
        ("/var/lib/prometheus", "move the files out of /var/lib/prometheus,"),
        ("/etc/hushwire", "`chmod a+x /etc/hushwire`"),
        ("/var/lib/site", "`chmod a+x /var/lib/site`"),
    ] {
        let file = format!("{directory}/hushwire.toml");
        let error =
            terminal.type_failing(&format!("touch {file}; {as_service} check --config {file}"));
        assert!(error.contains(advice), "{error}");
        assert_eq!(error.contains("chmod"), advice.contains("chmod"), "{error}");
    }
}
