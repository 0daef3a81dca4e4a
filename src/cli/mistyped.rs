//! Detects that a supposed interface name is really a mistyped command, or a command of another
//! program.
//!
//! Nearly any word can be the name of an interface. Without this check, `hushwire stauts` would
//! create one.

use clap::CommandFactory;

use super::Cli;

/// Commands of other programs, each with a hint at hushwire's equivalent.
const FOREIGN_COMMANDS: [(&[&str], &str); 9] = [
    (&["version"], "did you mean '--version'?"),
    (&["start"], "did you mean 'up'?"),
    (&["show", "list", "ps"], "did you mean 'status'?"),
    (&["config"], "did you mean 'check'?"),
    (&["keygen"], "did you mean 'init' or 'genkey'?"),
    (&["stop", "down", "quit"], "SIGTERM stops a running hushwire"),
    (&["restart"], "'reload' reads the configuration again"),
    (&["remove"], "'ip link delete' removes an interface"),
    (&["uninstall"], "remove hushwire the way it was installed"),
];

/// Returns true if a command has this name.
pub(super) fn is_command(name: &str) -> bool {
    commands().any(|command| command == name)
}

/// Returns a hint if the name resembles a command, or is a command of another program.
pub(super) fn hint(name: &str) -> Option<String> {
    let foreign = || FOREIGN_COMMANDS.iter().find(|(words, _)| words.contains(&name));
    match similar_command(name) {
        Some(command) => Some(format!("did you mean '{command}'?")),
        None => foreign().map(|(_, hint)| (*hint).to_owned()),
    }
}

/// Returns the most similar command: within an edit distance of 1, or 2 if the command has more
/// than four letters.
fn similar_command(name: &str) -> Option<String> {
    let similar = commands()
        .map(|command| (strsim::osa_distance(name, &command), command))
        .filter(|(distance, command)| *distance <= if command.len() > 4 { 2 } else { 1 });
    similar.min().map(|(_, command)| command)
}

/// Returns the commands that an interface's name must not resemble.
///
/// `run` is not among them, because `tun`, `run0` and `run` itself were valid names before that
/// command existed.
fn commands() -> impl Iterator<Item = String> {
    let commands = Cli::command();
    let names: Vec<_> =
        commands.get_subcommands().map(|command| command.get_name().to_owned()).collect();
    // clap adds `help` only when it parses.
    names.into_iter().filter(|name| name != "run").chain(["help".to_owned()])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mistyped_commands_are_found_and_interface_names_are_not() {
        for (typed, command) in [
            ("stauts", "status"),
            ("chek", "check"),
            ("upp", "up"),
            ("pu", "up"),
            ("wiat", "wait"),
            ("pubky", "pubkey"),
            ("hepl", "help"),
        ] {
            assert_eq!(similar_command(typed).as_deref(), Some(command), "{typed}");
        }
        for name in ["wg0", "wg", "hush0", "tun0", "utun", "wg-office", "vpn", "wgX_1"] {
            assert_eq!(hint(name), None, "{name}");
        }
    }
}
