//! The command line, as types. Their documentation is the help text, which fits 80 columns.
//!
//! Values are parsed here, by the rules of the configuration, so that a command never gets an invalid one.

pub(crate) mod additions;
pub mod commands;
mod mistyped;
mod render;
#[cfg(test)]
mod tests;

use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::error::ErrorKind;
use clap::{Args, CommandFactory, Parser, Subcommand, ValueEnum};
use ipnet::IpNet;

use crate::config::{PeerEndpoint, ValueError, values};
use crate::net::ip::is_single;

pub use additions::CommandLine;

/// The configuration file, unless `--config` names another one.
pub const DEFAULT_CONFIG: &str = "/etc/hushwire/hushwire.toml";

/// Private overlay addresses for Prometheus Alertmanager
///
/// hushwire gives each Alertmanager a private address in an overlay network. Its
/// cluster gossip crosses the network between the machines encrypted and
/// authenticated by WireGuard. Alertmanager only has to listen on that address.
#[derive(Debug, Parser)]
#[command(name = "hushwire", version, max_term_width = 80, after_long_help = OVERVIEW)]
#[command(args_conflicts_with_subcommands = true, arg_required_else_help = true)]
#[command(verbatim_doc_comment, subcommands = additions::commands())]
#[command(mut_subcommands = everyday_commands_first)]
pub struct Arguments {
    #[command(subcommand)]
    pub command: Option<Command>,
    /// Instead of a command: create this interface, for `wg` and `wg-quick`
    ///
    /// Creates a bare device, as `wireguard-go NAME` does. Use `wg` to set its key and
    /// peers, and `ip` to set its address. It runs in the background until the
    /// interface is deleted.
    #[arg(value_name = "NAME", value_parser = values::interface_name)]
    pub name: Option<String>,
    /// With NAME: stay in the foreground
    #[arg(short, long, requires = "name")]
    pub foreground: bool,
}

impl Arguments {
    /// Parses the command line.
    ///
    /// `for_device` is true if the environment variables are those of a bare device. Then any name is treated as an
    /// interface, even if it resembles a command.
    ///
    /// # Errors
    /// A usage error, or the text of `--help` and `--version`.
    pub fn read(for_device: bool) -> Result<Self, clap::Error> {
        Self::try_parse()?.check(for_device)
    }

    /// Refuses a repeated address, and an interface name that resembles a command.
    fn check(self, for_device: bool) -> Result<Self, clap::Error> {
        if let Some(Command::Init(init)) = &self.command {
            init.refuse_repeated()?;
        }
        let Some(name) = &self.name else { return Ok(self) };
        let hint = if self.foreground || for_device { None } else { mistyped::hint(name) };
        let message = match hint {
            // After an option, clap reads a command as a name.
            _ if mistyped::is_command(name) => {
                format!("'{name}' is a command, and cannot be the name of an interface")
            }
            Some(hint) => format!(
                "there is no command '{name}'; {hint}\n\n  To create an interface with this name: \
                 hushwire --foreground {name}"
            ),
            None => return Ok(self),
        };
        Err(Self::command().error(ErrorKind::InvalidSubcommand, message))
    }
}

/// The commands that `--help` lists first, in the order in which a new user needs them.
const EVERYDAY_COMMANDS: [&str; 5] = ["init", "check", "attach", "doctor", "status"];

fn everyday_commands_first(command: clap::Command) -> clap::Command {
    let rank = EVERYDAY_COMMANDS.iter().position(|name| *name == command.get_name());
    let order = rank.unwrap_or(EVERYDAY_COMMANDS.len() + command.get_display_order());
    command.display_order(order)
}

const OVERVIEW: &str = "\
Start here, on each machine. It prints the next steps:
  hushwire init --name machine1 --address 10.99.0.1 \\
    --endpoint machine1.example.org:51820 \\
    --endpoint tcp:machine1.example.org:51820

Or create a bare interface and configure it with the WireGuard tools:
  hushwire wg0
  WG_QUICK_USERSPACE_IMPLEMENTATION=hushwire wg-quick up ./wg0.conf

Exit codes:
  0  done
  1  failed; the reason is on standard error
  2  invalid arguments or configuration; nothing was done

`hushwire COMMAND --help` shows the options of a command and an example.";

/// A subcommand and its arguments.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run the tunnel, in the foreground
    ///
    /// Creates the overlay interface, listens on the UDP port, and maintains sessions
    /// with all peers until SIGTERM or SIGINT. Needs root, or CAP_NET_ADMIN and
    /// /dev/net/tun. `hushwire reload` or SIGHUP reloads the configuration; an invalid
    /// file changes nothing. A start with an invalid file falls back to the last good
    /// configuration. Logs to standard error.
    #[command(
        verbatim_doc_comment,
        after_long_help = "\
Example:
  hushwire up --config ./hushwire.toml --log-level debug

Exit codes:
  0  stopped by a signal
  1  the tunnel could not be set up or maintained
  2  the configuration has errors; nothing was touched"
    )]
    #[command(args = additions::options::<additions::UpOptions>())]
    Up(Up),

    /// Run the tunnel as a Docker network driver
    ///
    /// Does the same as `up` with `plugin = true` in `[docker]`. A container on a
    /// hushwire network gets the overlay address of this machine. The interface is up
    /// before the first process of the container runs, also after a restart. Only one
    /// container at a time can have it. Keys, sessions and the UDP port stay on the
    /// machine. Without a container there is no interface, and `status` says so.
    #[command(
        verbatim_doc_comment,
        after_long_help = "\
Example:
  hushwire docker-plugin &
  docker network create -d hushwire --ipam-driver hushwire gossip
  hushwire install-launcher /opt/hushwire
  docker run --network gossip --entrypoint /opt/hushwire/hushwire \\
    -v /opt/hushwire:/opt/hushwire:ro \\
    -v /var/lib/hushwire:/var/lib/hushwire:ro \\
    prom/alertmanager exec -- /bin/alertmanager --config.file=...

Exit codes:
  0  stopped by a signal
  1  the tunnel could not be set up or maintained
  2  the configuration has errors; nothing was touched"
    )]
    DockerPlugin(Up),

    /// Run the worker, which `up` starts to handle keys and packets
    #[command(hide = true)]
    Worker(Up),

    /// Resolve a host name; `up` and `doctor` run this for each DNS lookup
    #[command(hide = true, name = "resolve-endpoint")]
    #[command(args = additions::options::<additions::ResolveOptions>())]
    Resolve(Resolve),

    /// Follow a container; `up` runs this for `netns`
    #[command(hide = true, name = "follow-container")]
    Container(Container),

    /// Install the firewall table that keeps gossip in the overlay
    ///
    /// The table drops packets for overlay addresses that do not go through the
    /// overlay. `up` installs it, too, and leaves it in place when it exits.
    /// hushwire-firewall.service runs this command at boot, before the network starts.
    /// It needs no key. `nft list ruleset` shows the table.
    #[command(
        verbatim_doc_comment,
        after_long_help = "\
Example, when hushwire is no longer used:
  hushwire firewall --remove

Exit codes:
  0  done
  1  the kernel refused the change, or hushwire still runs and keeps its table
  2  the configuration has errors, and there is no last good one"
    )]
    Firewall(Firewall),

    /// Validate the configuration; changes nothing
    ///
    /// Prints a summary for this machine, or every error in the file with its line.
    /// Also finds files that the systemd service cannot read. Needs no root, only
    /// permission to read the key files.
    #[command(
        verbatim_doc_comment,
        after_long_help = "\
Example, before a restart:
  hushwire check && systemctl restart hushwire

Exit codes:
  0  the configuration has no errors
  2  the configuration has errors"
    )]
    Check(ConfigFile),

    /// Reload the configuration of the running hushwire
    ///
    /// Checks the configuration, restarts the tunnel with it, and prints the result.
    /// This takes one new handshake with each peer, and no gossip is lost. A systemd
    /// service with a new key is restarted. Only root and the owner of the running
    /// hushwire may use this.
    #[command(
        verbatim_doc_comment,
        after_long_help = "\
Example, after adding a machine to the file:
  hushwire reload

Exit codes:
  0  done
  1  refused, or no hushwire runs for that interface; nothing was changed
  2  the configuration has errors; nothing was changed"
    )]
    Reload(Running),

    /// Show which peers are up, their traffic and dropped packets
    ///
    /// The last lines show connectivity across the cluster, and the causes of failures.
    /// Only root and the owner of the running hushwire may use this.
    #[command(
        verbatim_doc_comment,
        after_long_help = "\
Examples:
  hushwire status
  hushwire status --json | jq -r '.peers[] | [.name, .up] | @tsv'

Exit codes:
  0  done
  1  no hushwire runs for that interface, or it does not answer
  2  the file given with --config cannot be read"
    )]
    Status(Status),

    /// Wait until the overlay is ready: for start scripts and health checks
    ///
    /// Returns when the interface is up with its addresses, and the given number of
    /// peers are up. With --cluster, it also waits until the next Alertmanager may
    /// restart. After the timeout, prints the conditions that are not met.
    #[command(
        verbatim_doc_comment,
        after_long_help = "\
Examples, in a start script, and between two restarts of Alertmanager:
  hushwire wait --timeout 10 && exec alertmanager ...
  hushwire wait --cluster --alert-resend --timeout 300

Exit codes:
  0  ready
  1  not ready in time, or no hushwire runs for that interface
  2  the file given with --config cannot be read"
    )]
    #[command(args = additions::options::<additions::WaitOptions>())]
    Wait(Wait),

    /// Diagnose why gossip fails, and suggest a fix
    ///
    /// Checks this machine, the tunnel to each peer, and the Alertmanager here, and
    /// queries the other machines for their view. Prints a line for each check, and
    /// under each failure the fix and the paragraph of the manual that explains it. The
    /// heading names the machine to fix. Changes nothing, and takes a few seconds.
    /// Some checks need root.
    #[command(
        verbatim_doc_comment,
        after_long_help = "\
Examples:
  hushwire doctor
  hushwire doctor --json | jq '.[] | select(.result == \"failed\")'
  hushwire doctor --at 03:12

Exit codes:
  0  no check has failed, though there may be warnings (!); with --at, there
     was no outage around that time
  1  a check has failed, or this user may not query the running hushwire
  2  --at is not a time in the past"
    )]
    Doctor(Doctor),

    /// Generate this machine's key, and print its `[[peer]]` block
    ///
    /// Writes private.key (mode 0600) into the directory of the configuration file.
    /// Prints a `[filter]` section that allows only gossip, and the `[[peer]]` block of
    /// this machine. Neither is secret. Put `[filter]` once and the blocks of all
    /// machines into one configuration file, the same on every machine. An existing key
    /// is never overwritten.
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
    #[command(args = additions::options::<additions::InitOptions>())]
    Init(Init),

    /// Print the Alertmanager flags for this machine
    ///
    /// Prints one line with the overlay address of this machine, to listen on, and
    /// those of all peers with an Alertmanager. The port is the first one in
    /// `[gossip]`. For dual-stack machines, it uses the address family that all
    /// machines share. Debian's Alertmanager gets these flags automatically at each
    /// start.
    #[command(
        verbatim_doc_comment,
        after_long_help = "\
Examples:
  alertmanager $(hushwire alertmanager-flags) --config.file=...
  hushwire alertmanager-flags --remove-from /etc/default/prometheus-alertmanager

Exit codes:
  0  done
  1  this machine has no name for --peer-name, or the file cannot be changed
  2  the configuration has errors"
    )]
    AlertmanagerFlags(AlertmanagerFlags),

    /// Print a new private key, as `wg genkey` does
    #[command(after_long_help = "\
Example:
  hushwire genkey --out private.key

Exit codes:
  0  done
  1  the key could not be generated or written")]
    Genkey(KeyOutput),

    /// Read a private key and print its public key, as `wg pubkey` does
    #[command(after_long_help = "\
Example:
  hushwire pubkey < private.key

Exit codes:
  0  done
  1  the input is not a key")]
    Pubkey,

    /// Print a new preshared key, as `wg genpsk` does
    #[command(after_long_help = "\
Example:
  hushwire genpsk --out cluster.psk

Exit codes:
  0  done
  1  the key could not be generated or written")]
    Genpsk(KeyOutput),
}

#[derive(Debug, Args)]
pub struct KeyOutput {
    /// Write the key to this new file, with mode 0600, instead of printing it
    ///
    /// An existing file is never overwritten.
    #[arg(long, value_name = "FILE")]
    pub out: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub struct ConfigFile {
    /// The configuration file [default: /etc/hushwire/hushwire.toml]
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
}

impl ConfigFile {
    pub fn path(&self) -> &Path {
        self.config.as_deref().unwrap_or(Path::new(DEFAULT_CONFIG))
    }
}

#[derive(Debug, Args)]
pub struct Up {
    #[command(flatten)]
    pub file: ConfigFile,
    /// The log level [default: $LOG_LEVEL, else info]
    ///
    /// verbose, the name in wireguard-go, means debug.
    #[arg(long, value_name = "LEVEL", ignore_case = true)]
    pub log_level: Option<LogLevel>,
}

#[derive(Debug, Args)]
pub struct Resolve {
    /// The host name to resolve
    pub name: String,
}

#[derive(Debug, Args)]
pub struct Container {
    /// The socket of Docker or podman
    pub socket: PathBuf,
    /// The container, as in the configuration
    pub netns: String,
}

#[derive(Debug, Args)]
pub struct Firewall {
    /// Remove the tables of all interfaces
    #[arg(long)]
    pub remove: bool,
    #[command(flatten)]
    pub file: ConfigFile,
}

/// The least important lines that are logged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum LogLevel {
    /// No lines
    Silent,
    /// Fatal errors
    Error,
    /// Problems that do not stop hushwire
    Warn,
    /// Peers and the overlay going up or down
    Info,
    /// The reason why something was not done
    #[value(alias = "verbose")]
    Debug,
    /// Single packets
    Trace,
}

impl std::fmt::Display for LogLevel {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.to_possible_value().as_ref().map_or("info", |value| value.get_name()))
    }
}

/// The choice of a running hushwire.
#[derive(Debug, Args)]
pub struct Running {
    /// The interface of the running hushwire [default: as configured, else hush0]
    #[arg(long, value_name = "NAME", value_parser = values::interface_name)]
    pub interface: Option<String>,
    #[command(flatten)]
    pub file: ConfigFile,
}

#[derive(Debug, Args)]
pub struct Status {
    /// Print JSON, for scripts
    #[arg(long)]
    pub json: bool,
    /// With --json, also query the peers for their view
    #[arg(long, requires = "json")]
    pub cluster: bool,
    /// Print the status each second until interrupted; with --json, as one line
    #[arg(long)]
    pub watch: bool,
    #[command(flatten)]
    pub running: Running,
}

#[derive(Debug, Args)]
pub struct Doctor {
    /// Print JSON, for scripts
    #[arg(long)]
    pub json: bool,
    /// Print the outages around an earlier time, and their causes
    ///
    /// Such as 03:12, "yesterday 03:12", "2026-12-22 03:12", or a time as Alertmanager,
    /// amtool, journalctl or Grafana print it. Without a zone, it is local time.
    #[arg(long, value_name = "TIME", num_args = 1..=8, allow_negative_numbers = true)]
    pub at: Vec<String>,
    #[command(flatten)]
    pub running: Running,
}

#[derive(Debug, Args)]
pub struct Wait {
    /// The number of peers that must be up
    #[arg(long, value_name = "N", default_value_t = 0)]
    #[arg(value_parser = count, allow_negative_numbers = true)]
    pub peers: usize,
    /// Also wait until all Alertmanagers have settled, reach each other, and have the
    /// same silences
    #[arg(long)]
    pub cluster: bool,
    /// Fail after this many seconds, such as 30 or 0.5. With this option, also wait for
    /// hushwire to start. Without it, fail at once if no hushwire runs, else after 30 s
    /// plus --alert-resend
    #[arg(long, value_name = "SECONDS", value_parser = seconds, allow_negative_numbers = true)]
    pub timeout: Option<Duration>,
    #[command(flatten)]
    pub running: Running,
}

#[derive(Debug, Args)]
pub struct Init {
    /// The name of this machine, for people and for Alertmanager
    #[arg(long, value_name = "NAME", value_parser = values::machine_name)]
    pub name: String,
    /// An overlay address that no other machine has; may be repeated
    #[arg(long, value_name = "ADDRESS", required = true, value_parser = single_address)]
    pub address: Vec<IpNet>,
    /// The host name or address, and the UDP port, at which peers reach this machine; may
    /// be repeated; omit it behind NAT
    #[arg(long, value_name = "HOST:PORT", value_parser = endpoint)]
    pub endpoint: Vec<String>,
    /// Print no `[filter]`, because the configuration file has one
    #[arg(long)]
    pub block_only: bool,
    #[command(flatten)]
    pub file: ConfigFile,
}

impl Init {
    /// Refuses a value that is given twice, because `check` would refuse the printed block.
    fn refuse_repeated(&self) -> Result<(), clap::Error> {
        let addresses: Vec<_> = self.address.iter().map(|it| it.addr().to_string()).collect();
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

#[derive(Debug, Args)]
pub struct AlertmanagerFlags {
    /// Add --cluster.peer-name, for Alertmanager 0.30 and later only
    ///
    /// Earlier versions, such as 0.25 in Debian 12, exit on an unknown flag.
    #[arg(long)]
    pub peer_name: bool,
    /// Print each flag on a line of its own
    #[arg(long)]
    pub one_per_line: bool,
    /// Remove the flags from this file instead of printing them
    ///
    /// Keeps all other flags, and a backup. A file with another cluster stays as it is.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["peer_name", "one_per_line"])]
    pub remove_from: Option<PathBuf>,
    #[command(flatten)]
    pub file: ConfigFile,
}

fn count(text: &str) -> Result<usize, String> {
    text.parse().map_err(|_| "give a number of peers, such as 0 or 2".to_owned())
}

fn seconds(text: &str) -> Result<Duration, String> {
    text.parse()
        .ok()
        .and_then(|seconds| Duration::try_from_secs_f64(seconds).ok())
        .ok_or_else(|| "give a number of seconds, such as 30 or 0.5".to_owned())
}

fn single_address(text: &str) -> Result<IpNet, ValueError> {
    let net = values::overlay_address(text)?;
    if is_single(&net) {
        return Ok(net);
    }
    let problem = format!("{net} is an address with a prefix length");
    Err(ValueError::new(problem).hint(format!("write \"{}\"", net.addr())))
}

/// Checks an endpoint by the rules of the configuration, and returns it unchanged.
fn endpoint(text: &str) -> Result<String, ValueError> {
    text.parse::<PeerEndpoint>().map(|_| text.to_owned())
}
