//! `hushwire init`: writes the private key of this machine and prints its `[[peer]]` block.
//!
//! The key file stays only if its block was printed. An existing key is the identity of this machine and is never
//! changed: its block is printed again.

use std::collections::HashSet;
use std::fmt::Display;
use std::io::{self, Write};
use std::path::Path;

use clap::Args;
use clap::error::ErrorKind;
use ipnet::IpNet;

use super::keyfile::{KeyFile, NotWritten, parent_directory};
use super::keys::new_private_key;
use super::{Failure, enable_command};
use crate::alertmanager::live_cluster;
use crate::cli::{ConfigFile, DEFAULT_CONFIG, single_address};
use crate::config::model::Config;
use crate::config::strict::Strict;
use crate::config::{self, PeerEndpoint, ValueError, network, parser, values};
use crate::overlay;
use crate::process::unit::Unit;
use crate::sys::file::create_readable_directory;
use crate::text::{shell, wrap};
use crate::tunnel::{PrivateKey, PublicKey};

/// Generate this machine's key, and print its `[[peer]]` block
///
/// Writes private.key (mode 0600) into the directory of the configuration file.
/// Prints a `[filter]` section that allows only gossip, and the `[[peer]]` block of
/// this machine. Neither is secret. Put `[filter]` once and the blocks of all
/// machines into one configuration file, the same on every machine. An existing key
/// is never overwritten.
#[derive(Debug, Default, Args)]
#[command(
    verbatim_doc_comment,
    after_long_help = "\
Examples, for the first machine and for all others:
  hushwire init --name machine1 --address 10.99.0.1 \\
    --endpoint machine1.example.org:51820 \\
    --endpoint tcp:machine1.example.org:51820 > machines.toml
  hushwire init --name machine2 --address 10.99.0.2 \\
    --endpoint machine2.example.org:51820 \\
    --endpoint tcp:machine2.example.org:51820 --block-only >> machines.toml

Exit codes:
  0  the key is written and the block is printed
  1  a key exists, or key or block cannot be written; nothing was changed
  2  invalid arguments; nothing was changed"
)]
pub(crate) struct InitArgs {
    /// The name of this machine, for people and for Alertmanager
    #[arg(long, value_name = "NAME", value_parser = values::machine_name)]
    pub(crate) name: String,
    /// An overlay address that no other machine has; may be repeated
    #[arg(long, value_name = "ADDRESS", required = true, value_parser = single_address)]
    pub(crate) address: Vec<IpNet>,
    /// The host name or address, and the UDP port, at which peers reach this machine; may
    /// be repeated; omit it behind NAT
    #[arg(long, value_name = "HOST:PORT", value_parser = endpoint)]
    pub(crate) endpoint: Vec<String>,
    /// Print no `[filter]`, because the configuration file has one
    #[arg(long)]
    pub(crate) block_only: bool,
    #[command(flatten)]
    pub(crate) file: ConfigFile,
    /// Block gossip outside the tunnel for this user, who runs Alertmanager
    #[arg(long, value_name = "USER", value_parser = config::strict::user)]
    #[arg(conflicts_with = "block_only")]
    pub(crate) strict: Option<String>,
}

impl InitArgs {
    /// Refuses a value that is given twice, because `check` would refuse the printed block.
    pub(crate) fn refuse_repeated(&self) -> Result<(), clap::Error> {
        let addresses: Vec<_> =
            self.address.iter().map(|address| address.addr().to_string()).collect();
        let options =
            [("--address <ADDRESS>", &addresses), ("--endpoint <HOST:PORT>", &self.endpoint)];

        for (option, values) in options {
            let mut earlier = HashSet::new();
            if let Some(value) = values.iter().find(|value| !earlier.insert(*value)) {
                let message = format!(
                    "invalid value '{value}' for '{option}': it is given twice\n\n\
                     For more information, try '--help'.\n"
                );
                return Err(clap::Error::raw(ErrorKind::ValueValidation, message));
            }
        }
        Ok(())
    }
}

/// Checks an endpoint by the rules of the configuration, and returns it unchanged.
fn endpoint(text: &str) -> Result<String, ValueError> {
    text.parse::<PeerEndpoint>().map(|_| text.to_owned())
}

pub(super) fn run(arguments: &InitArgs, out: &mut dyn Write) -> Result<(), Failure> {
    let config = arguments.file.path();
    let directory = parent_directory(config);
    create_readable_directory(directory).map_err(|error| {
        Failure::failed(format_args!(
            "cannot create the directory {}: {error}; run this as root, or choose another directory \
             with --config",
            directory.display()
        ))
    })?;

    let key = new_private_key()?;
    let path = directory.join("private.key");
    let file = match KeyFile::write(&path, &key.to_base64()) {
        Ok(file) => file,
        Err(NotWritten::Exists) => return repeat(&path, arguments, out),
        Err(NotWritten::Failed(error)) => {
            return Err(Failure::failed(format_args!(
                "cannot write {}: {error}; run this as root, or choose another directory with --config",
                path.display()
            )));
        }
    };

    let text = output(key.public_key(), arguments, !has_filter(config));
    // Here a closed standard output is an error: without its block the key is of no use.
    out.write_all(text.as_bytes()).and_then(|()| out.flush()).map_err(|error| {
        Failure::failed(format_args!(
            "cannot write to standard output: {error}; no key was written"
        ))
    })?;

    let wrote = format!(
        "Wrote {}: the identity of this machine. Keep it here, and keep it secret.",
        path.display()
    );
    let mut notes = wrap::words(String::new(), 0, &wrote);
    if let Some(warning) = strict_warning(arguments, &text, config) {
        // Nothing is cut yet, and the next steps prevent it.
        notes += &wrap::words("\nnote: ".to_owned(), 2, &warning);
    }

    let steps = next_steps(config, &enable_command(config), Unit::find(config).is_some());
    // The commands stay on one line, so that they can be copied. A closed standard error is ignored.
    let _ = write!(io::stderr(), "\n{notes}\n{steps}");
    file.keep();
    Ok(())
}

/// Prints the block of an existing key, since the shell has just emptied the file with the first output. It still fails.
fn repeat(path: &Path, arguments: &InitArgs, out: &mut dyn Write) -> Result<(), Failure> {
    let wants_filter = arguments.strict.is_some() || !has_filter(arguments.file.path());
    // The command fails either way, and its message mentions the block only if that was printed.
    let is_printed = config::read_key::<PrivateKey>(path).is_ok_and(|key| {
        let text = output(key.public_key(), arguments, wants_filter);
        out.write_all(text.as_bytes()).and_then(|()| out.flush()).is_ok()
    });

    let printed =
        if is_printed { "It was kept, and the block above has its public key.\n" } else { "" };
    Err(Failure::failed(format_args!(
        "{} exists: it is the identity of this machine, which its peers know.\n{printed}\
         To see only its public key, run `hushwire pubkey < {}`.\n\
         For a new identity, move that file away and run this again.",
        path.display(),
        shell::quote(path)
    )))
}

/// Returns this machine's part of the configuration.
fn output(key: PublicKey, arguments: &InitArgs, wants_filter: bool) -> String {
    let filter = (wants_filter && !arguments.block_only).then(|| filter(arguments));
    let InitArgs { name, endpoint, address, .. } = arguments;
    filter.unwrap_or_default() + &block(name, &[key], endpoint, address)
}

/// Returns a warning if `--strict` meets a live cluster. `text` is the configuration that was printed.
fn strict_warning(arguments: &InitArgs, text: &str, path: &Path) -> Option<String> {
    let strict = Strict::Users(vec![arguments.strict.clone()?]);
    // `hushwire check`, a later step, reports arguments that conflict with each other.
    let printed = parser::parse_for_all(text, path).ok()?;
    live_cluster::warning(&Config { strict, ..printed })
}

/// Returns the steps of the README's quick start. `start` is the command that starts hushwire.
///
/// Without a service, this may be the image, whose user starts containers and sees no Alertmanager.
fn next_steps(config: &Path, start: &str, has_service: bool) -> String {
    let option = match config == Path::new(DEFAULT_CONFIG) {
        true => String::new(),
        false => format!(" --config {}", shell::quote(config)),
    };
    let (container, attach) = match has_service {
        true => (
            "",
            format!(
                "a systemd service: hushwire attach UNIT{option}\n       and then: systemctl enable --now UNIT\n     "
            ),
        ),
        false => (" (with Compose, its container)", String::new()),
    };

    format!(
        "Next:
  1. run `hushwire init` on the other machines; all but one take --block-only.
     Put all outputs into one file, and keep it. In each firewall,
     open the ports of the endpoints, and allow the interface hush0
  2. stop Alertmanager on all machines but the first, and disable it there
  3. copy the file to
     {}
     on each machine. Then start hushwire there{container}:
     hushwire check{option}
     {start}
  4. on each machine in turn, start Alertmanager through the launcher:
     hushwire wait --peers 1 --timeout 30{option}
     {attach}a container or a command: hushwire exec{option} -- alertmanager FLAGS
     --peers is the number of other machines. If a member does not join, stop
     and disable it at once, or it pages on its own
  5. hushwire doctor{option}
The README has these commands. For a container, follow its guide instead.
",
        config.display()
    )
}

/// Returns the shared `[filter]` section, with the subnet that contains this machine's addresses.
fn filter(arguments: &InitArgs) -> String {
    let others = overlay::addresses_of_others(overlay::is_hushwires);
    let others = others.into_iter().map(|(address, _)| address);
    // The argument parser has validated them.
    let endpoints =
        arguments.endpoint.iter().filter_map(|endpoint| endpoint.parse::<PeerEndpoint>().ok());
    let addresses = endpoints.filter_map(|endpoint| Some(endpoint.address()?.ip()));
    let others: Vec<_> = others.chain(addresses).collect();
    let networks = network::around(arguments.address.iter().copied(), &others);

    let line = if networks.is_empty() { String::new() } else { network::line(&networks) + "\n" };
    let strict = arguments.strict.as_ref().map(|user| format!("strict = \"{user}\"\n"));
    let strict = strict.unwrap_or_default();
    format!(
        "# Shared by all machines: the traffic allowed between them, and the overlay\n\
         # subnet. The firewall blocks this subnet outside the tunnel.\n\
         [filter]\n\
         allow = [\"tcp/9094\", \"udp/9094\", \"icmp\"]\n\
         {line}{strict}\n"
    )
}

/// Returns true if the configuration file has `[filter]`, which may be in it only once.
fn has_filter(config: &Path) -> bool {
    // On a new machine, there is no file yet.
    let text = config::read(config).unwrap_or_default();
    config::plain(&text).lines().any(|line| line.trim_start().starts_with("[filter]"))
}

/// Returns a `[[peer]]` block. No value needs escaping: the parsers of the arguments allow no such character.
pub(super) fn block(
    name: &str,
    public_keys: &[PublicKey],
    endpoints: &[String],
    addresses: &[IpNet],
) -> String {
    let endpoint = match endpoints {
        [] => String::new(),
        _ => format!("endpoint = {}\n", one_or_list(endpoints)),
    };
    let (public_key, allowed_ips) = (one_or_list(public_keys), list(addresses));
    format!(
        "[[peer]]\n\
         name = \"{name}\"\n\
         public_key = {public_key}\n\
         {endpoint}\
         allowed_ips = {allowed_ips}\n"
    )
}

fn one_or_list(values: &[impl Display]) -> String {
    match values {
        [one] => format!("\"{one}\""),
        _ => list(values),
    }
}

fn list(values: &[impl Display]) -> String {
    let quoted: Vec<_> = values.iter().map(|value| format!("\"{value}\"")).collect();
    format!("[{}]", quoted.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn next_steps_use_the_commands_of_the_readme() {
        let steps = next_steps(Path::new(DEFAULT_CONFIG), "systemctl enable --now hushwire", true);
        assert!(steps.lines().all(|line| line.len() <= wrap::WIDTH), "{steps}");
        let readme = include_str!("../../../README.md");
        for command in
            ["--block-only", "enable --now hushwire", "hushwire attach ", "hushwire doctor"]
        {
            assert!(steps.contains(command) && readme.contains(command), "{command}");
        }
    }

    #[test]
    fn next_steps_without_a_service_use_the_file_and_the_launcher() {
        let config = Path::new("ci/hushwire.toml");
        let steps = next_steps(config, &enable_command(config), false);
        for command in ["check", "up", "exec", "doctor"] {
            let command = format!("hushwire {command} --config ci/hushwire.toml");
            assert!(steps.contains(&command), "{steps}");
        }
        assert!(!steps.contains("systemctl") && !steps.contains("attach"), "{steps}");
        let in_image = next_steps(Path::new(DEFAULT_CONFIG), "hushwire up", false);
        assert!(in_image.contains("with Compose, its container"), "{in_image}");
        assert!(in_image.lines().all(|line| line.len() <= wrap::WIDTH), "{in_image}");
    }
}
