//! Types the README's "Try the tunnel alone" on two machines.

use std::fs;
use std::process::Command;

use nix::sys::signal::Signal;

use crate::support::guides::block;
use crate::support::lab::Lab;
use crate::support::machine::Machine;
use crate::support::process::{Process, succeed};
use crate::support::tunnel::HUSHWIRE;
use crate::support::{Scratch, seconds, wait_for};

/// A root shell on a machine, in a directory that has only the binary.
struct Terminal<'lab> {
    machine: &'lab Machine,
    directory: Scratch,
}

impl<'lab> Terminal<'lab> {
    fn open(machine: &'lab Machine) -> Self {
        // The reader has no `$STATE_DIRECTORY`, so the state goes to /var/lib/hushwire.
        machine.run("mount", &["-t", "tmpfs", "-o", "mode=755", "state", "/var/lib"]);
        let terminal = Self { machine, directory: Scratch::new("trial") };
        terminal.type_in(&format!("cp '{HUSHWIRE}' ."));
        terminal
    }

    fn shell(&self, commands: &str) -> Command {
        let mut shell = self.machine.command("sh");
        shell.args(["-ec", &format!("cd \"$0\"; {commands}")]).arg(self.directory.path());
        shell.env_remove("STATE_DIRECTORY");
        shell
    }

    #[track_caller]
    fn type_in(&self, commands: &str) -> String {
        succeed(&mut self.shell(commands))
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
        fs::write(terminal.directory.path().join("hushwire.toml"), &file).unwrap();
        let up = format!("exec {}", block("block:alone-up"));
        Process::start("hushwire up", &mut terminal.shell(&up))
    });

    for terminal in &terminals {
        terminal.type_in("./hushwire wait --config hushwire.toml --timeout 60");
    }
    terminals[0].type_in(&block("block:alone-ping"));

    for (terminal, mut tunnel) in terminals.iter().zip(tunnels) {
        tunnel.signal(Signal::SIGINT);
        wait_for("hushwire to exit", seconds(20), || tunnel.ended());
        terminal.type_in(&block("block:alone-remove"));
        assert_eq!(terminal.type_in("nft list tables; find . /var/lib -mindepth 1"), "");
        assert!(!terminal.machine.has_interface("hush0"));
        assert!(!terminal.machine.ip("rule").contains("10.99."));
    }
}
