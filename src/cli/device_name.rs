//! Tells the name of a bare device from an unknown command.
//!
//! Nearly any word can name an interface. So a word without a digit does that only on request, or
//! `hushwire logs` would start a daemon.

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Command, CommandFactory};

use super::Cli;
use crate::config::values;

/// Refuses a word that is no name for a bare device. `is_requested` is true if an option, the
/// environment or the program's name asks for such a device.
pub(super) fn check(word: &str, is_requested: bool) -> Result<(), clap::Error> {
    // If a command follows an option, clap parses the command as an interface name.
    if is_command(word) {
        let message = format!("'{word}' is a command, and cannot be the name of an interface");
        return Err(Cli::command().error(ErrorKind::InvalidSubcommand, message));
    }
    if is_requested || word.contains(|c: char| c.is_ascii_digit()) {
        return Ok(());
    }

    // Parse the word where only a command fits, so that clap suggests a similar one.
    let cli = Cli::command();
    let visible = cli.get_subcommands().filter(|command| !command.is_hide_set()).cloned();
    let parsed =
        Command::new("hushwire").subcommands(visible).try_get_matches_from(["hushwire", word]);
    parsed.map(drop).map_err(|mut error| {
        if values::interface_name(word).is_ok() {
            let tip = format!("for an interface with this name: hushwire --foreground {word}");
            error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
        }
        error
    })
}

pub(super) fn is_command(word: &str) -> bool {
    // clap adds `help` only when it parses.
    word == "help" || Cli::command().find_subcommand(word).is_some()
}
