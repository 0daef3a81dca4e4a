//! The list of commands in `hushwire --help`, grouped by task. clap alone would list all commands
//! under one heading.

use clap::Subcommand;

use super::commands::Command;
use crate::text::wrap;

/// Each heading with its commands, in the order in which a new user needs them.
const GROUPS: [(&str, &[&str]); 5] = [
    ("Set up", &["init", "init-site", "check", "attach", "detach"]),
    ("Check and diagnose", &["doctor", "status", "wait"]),
    ("Run", &["run", "up", "reload", "firewall", "exec", "install-launcher"]),
    ("Keys", &["genkey", "pubkey", "genpsk"]),
    ("Special setups", &["alertmanager-flags"]),
];

/// Returns clap's template for the help of the program.
pub(super) fn template() -> String {
    let commands = Command::augment_subcommands(clap::Command::new("hushwire"));
    let names = GROUPS.iter().flat_map(|(_, names)| *names);
    let width = names.map(|name| name.len()).max().unwrap_or_default();

    let mut list = String::new();
    for (heading, names) in GROUPS {
        list += &format!("{heading}:\n");
        for name in names {
            let about = commands.find_subcommand(name).and_then(clap::Command::get_about);
            let about = about.map(ToString::to_string).unwrap_or_default();
            list += &wrap::words(format!("  {name:width$}  "), width + 4, &about);
        }
        list.push('\n');
    }

    format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{list}\
         A bare WireGuard device:\n{{positionals}}\n\nOptions:\n{{options}}{{after-help}}"
    )
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn each_visible_command_is_in_one_group() {
        let commands = crate::cli::Cli::command();
        let visible = commands.get_subcommands().filter(|command| !command.is_hide_set());
        let mut visible: Vec<_> = visible.map(clap::Command::get_name).collect();
        let mut grouped: Vec<_> = GROUPS.iter().flat_map(|(_, names)| *names).copied().collect();
        visible.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, visible);
    }
}
