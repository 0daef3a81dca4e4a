//! The commands and options that version 0.3 does not have.
//!
//! [`Command`](super::Command) and its argument types are public and exhaustive, so a new variant or field would break
//! code that uses them. These private types extend the same clap definition instead.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgMatches, Args, CommandFactory, FromArgMatches, Subcommand};
use ipnet::IpNet;

use super::{Arguments, ConfigFile, seconds, single_address};
use crate::alertmanager::flags::Migration;
use crate::config::PeerEndpoint;

/// The parsed command line, for main.rs.
#[doc(hidden)]
#[derive(Debug)]
pub struct CommandLine {
    /// The part that version 0.3 has.
    pub arguments: Arguments,
    matches: ArgMatches,
}

impl CommandLine {
    /// Parses the command line, as [`Arguments::read`] does.
    ///
    /// # Errors
    /// A usage error, or the text of `--help` and `--version`.
    pub fn read(for_device: bool) -> Result<Self, clap::Error> {
        let matches = Arguments::command().try_get_matches()?;
        Ok(Self { arguments: Arguments::from_arg_matches(&matches)?.check(for_device)?, matches })
    }

    /// Returns the command, if it is defined in this file.
    pub(crate) fn added_command(&self) -> Option<AddedCommand> {
        AddedCommand::from_arg_matches(&self.matches).ok()
    }

    /// Returns the options that were added to the command.
    pub(crate) fn added_options<T: FromArgMatches + Default>(&self) -> T {
        let options = self.matches.subcommand().map(|(_, matches)| T::from_arg_matches(matches));
        options.and_then(Result::ok).unwrap_or_default()
    }
}

/// Returns the definitions of the added commands.
pub(super) fn commands() -> Vec<clap::Command> {
    let all = AddedCommand::augment_subcommands(clap::Command::new(""));
    all.get_subcommands().map(|command| command.clone().display_order(None)).collect()
}

/// Returns the definitions of added options.
pub(super) fn options<T: Args>() -> Vec<clap::Arg> {
    let all = T::augment_args(clap::Command::new(""));
    all.get_arguments().map(|option| option.clone().display_order(None)).collect()
}

#[derive(Debug, Subcommand)]
pub(crate) enum AddedCommand {
    /// Run an Alertmanager on the overlay
    ///
    /// Replaces the listen, advertise and peer flags with the overlay's, adds the
    /// cluster timers for a WAN that you have not set, keeps all other arguments, and
    /// execs. Needs no privilege and no key.
    ///
    /// Alertmanager always starts. If its overlay address is unknown or cannot be
    /// bound, it runs alone with the gossip port closed, and is restarted once when
    /// the overlay is up.
    #[command(
        verbatim_doc_comment,
        after_long_help = "\
Example:
  hushwire exec -- alertmanager --config.file=alertmanager.yml

Exit codes:
  0  with --dry-run; otherwise, the exit status is Alertmanager's
  1  the command cannot be executed
  2  invalid arguments"
    )]
    Exec(Exec),

    /// Put the Alertmanager of a systemd service on the overlay
    ///
    /// From now on the service starts through `hushwire exec`. If it is running, it is
    /// restarted. None of its files is edited, and your later changes to them take
    /// effect. For a wrapper script, this prints the line to change.
    #[command(
        verbatim_doc_comment,
        after_long_help = "\
Example:
  hushwire attach alertmanager.service

Exit codes:
  0  done
  1  refused, or rolled back because Alertmanager did not come up or join
  2  the configuration has errors, and there is no last good one"
    )]
    Attach(Attach),

    /// Take the Alertmanager of a systemd service off the overlay
    ///
    /// It runs alone from now on, with its gossip port closed, also after hushwire is
    /// uninstalled. If it is running, it is restarted.
    #[command(
        verbatim_doc_comment,
        after_long_help = "\
Example, to return to the cluster that it had before:
  hushwire detach alertmanager.service --restore

Exit codes:
  0  done
  1  refused, or rolled back because the service did not stay up"
    )]
    Detach(Detach),

    /// Generate the keys and peer blocks of a Kubernetes site
    ///
    /// Writes a private key for each replica to the directory NAME, which becomes the
    /// Secret "hushwire". Prints the public peer blocks, for the Helm chart at all
    /// sites. Existing keys are kept, so run it again to add a replica or to change an
    /// endpoint.
    #[command(
        verbatim_doc_comment,
        after_long_help = "\
Example, for two replicas:
  hushwire init-site west --address 172.29.94.10 \\
      west.example.org:31820 west.example.org:31821 > west.toml

Exit codes:
  0  done
  1  the arguments conflict, or a key cannot be read or written"
    )]
    InitSite(InitSite),

    /// Run a step of the package's maintainer scripts
    #[command(hide = true, subcommand)]
    MaintainerScript(Script),

    /// Decode a response of Alertmanager; other commands run this for each one
    #[command(hide = true)]
    DecodeInSandbox { format: String },

    /// Copy this binary into a directory, for a container
    ///
    /// Alertmanager's container mounts the copy and uses `hushwire exec` as its
    /// entrypoint. The copy outlives an upgrade, a rollback or a removal of hushwire.
    #[command(
        verbatim_doc_comment,
        after_long_help = "\
Example:
  hushwire install-launcher /opt/hushwire

Exit codes:
  0  done
  1  the copy cannot be written"
    )]
    InstallLauncher {
        /// The directory, which is created if necessary
        directory: PathBuf,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Exec {
    /// Print the command instead of running it
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// The name of this machine in the configuration
    ///
    /// By default, the launcher uses what hushwire has published in its state directory.
    /// Without that, it finds this machine in the configuration by its overlay address or
    /// its host name.
    #[arg(long, value_name = "NAME")]
    pub(crate) name: Option<String>,
    /// Replace the value of --cluster.peer-name with this machine's name
    ///
    /// For pods that have the same name in two Kubernetes clusters. The flag is never added.
    #[arg(long)]
    pub(crate) replace_peer_name: bool,
    /// Keep Alertmanager's default timers, and send no leave after a crash
    #[arg(long)]
    pub(crate) no_timers: bool,
    /// hushwire's state directory [default: /var/lib/hushwire]
    #[arg(long, value_name = "DIR")]
    pub(crate) state_directory: Option<PathBuf>,
    /// How long to wait for the overlay address before starting without it
    #[arg(long, value_name = "SECONDS", default_value = "2")]
    #[arg(value_parser = seconds, allow_negative_numbers = true)]
    pub(crate) wait: Duration,
    /// Temporarily keep plaintext gossip, while a live cluster migrates
    #[arg(long, value_name = "STEP")]
    pub(crate) migrate: Option<Migration>,
    #[command(flatten)]
    pub(crate) file: ConfigFile,
    /// Alertmanager's binary and its flags
    #[arg(required = true, trailing_var_arg = true, value_name = "COMMAND")]
    pub(crate) command: Vec<OsString>,
}

#[derive(Debug, Args)]
pub(crate) struct UnitChoice {
    /// The service, such as alertmanager or prometheus-alertmanager
    pub(crate) unit: String,
    /// Do not restart it; the change takes effect at its next start
    #[arg(long)]
    pub(crate) no_restart: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Attach {
    #[command(flatten)]
    pub(crate) unit: UnitChoice,
    /// Temporarily keep plaintext gossip, while a live cluster migrates
    #[arg(long, value_name = "STEP")]
    pub(crate) migrate: Option<Migration>,
    /// Keep Alertmanager's default timers, and send no leave after a crash
    #[arg(long)]
    pub(crate) no_timers: bool,
    /// Attach it even if that splits a live cluster
    #[arg(long)]
    pub(crate) force: bool,
    #[command(flatten)]
    pub(crate) file: ConfigFile,
}

#[derive(Debug, Args)]
pub(crate) struct Detach {
    #[command(flatten)]
    pub(crate) unit: UnitChoice,
    /// Use the service's own cluster flags again, which may mean plaintext gossip
    #[arg(long)]
    pub(crate) restore: bool,
}

#[derive(Debug, Args)]
pub(crate) struct InitSite {
    /// The name of the site; its peers are NAME-0, NAME-1 and so on
    #[arg(value_parser = site_name)]
    pub(crate) name: String,
    /// The endpoint of each replica, in order, as all peers reach it
    #[arg(required = true, value_name = "HOST:PORT")]
    pub(crate) endpoints: Vec<PeerEndpoint>,
    /// The overlay address of the first replica; the others count up from it
    #[arg(long, value_parser = single_address)]
    pub(crate) address: IpNet,
    /// Add no TCP fallback, for a load balancer that cannot mix UDP and TCP
    #[arg(long)]
    pub(crate) udp_only: bool,
    /// Start a key rotation: generate new keys, and rename the current ones to *.old
    ///
    /// The blocks list both public keys until you delete those files.
    #[arg(long)]
    pub(crate) rotate: bool,
}

/// Checks a name that becomes part of the names of Services.
fn site_name(text: &str) -> Result<String, &'static str> {
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    let has_valid_ends = text.starts_with(|c: char| c.is_ascii_lowercase()) && !text.ends_with('-');
    match has_valid_ends && text.len() <= 40 && text.chars().all(is_allowed) {
        true => Ok(text.to_owned()),
        false => Err("use up to 40 lowercase letters, digits and inner hyphens, a letter first"),
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum Script {
    /// Migrate the directories of older versions, and update the scripts of attached services
    PostInstall,
    /// Fail unless this version accepts the configuration of a service, or its last good one
    CheckRestart { unit: String },
    /// Take every Alertmanager off the overlay, and stop hushwire
    PreRemove,
    /// Prepare for a version before 0.3, and print the overlay addresses
    PreDowngrade,
    /// Copy the keys for the service, if systemd is too old to do so
    PreStart { unit: String },
    /// Link the control sockets of the service into /run/wireguard
    LinkSockets,
    /// Delete the copies of the keys and stale links
    PostStop { unit: String },
    /// Start the containers that failed without the network driver
    StartContainers,
    /// Write the environment file of the drop-in for Debian's Alertmanager
    AlertmanagerArgs { args: String },
}

#[derive(Debug, Default, Args)]
pub(crate) struct ResolveOptions {
    /// A file that the resolver must not be able to read
    #[arg(long)]
    pub(crate) key_file: Vec<PathBuf>,
}

#[derive(Debug, Default, Args)]
pub(crate) struct UpOptions {
    /// Reload when the configuration file or a key file changes
    #[arg(long)]
    pub(crate) watch: bool,
    /// Run in Alertmanager's own network namespace, such as a pod
    ///
    /// Implies --watch. hushwire waits for a missing or invalid configuration or key to be
    /// fixed instead of exiting, and `strict` applies to all sockets.
    #[arg(long)]
    pub(crate) sidecar: bool,
}

#[derive(Debug, Default, Args)]
pub(crate) struct InitOptions {
    /// Block gossip outside the tunnel for this user, who runs Alertmanager
    #[arg(long, value_name = "USER", value_parser = crate::config::strict::user)]
    #[arg(conflicts_with = "block_only")]
    pub(crate) strict: Option<String>,
}

#[derive(Debug, Default, Args)]
pub(crate) struct WaitOptions {
    /// The Alertmanagers' --cluster.label [default: that of the Alertmanager here]
    #[arg(long, value_name = "LABEL", requires = "cluster")]
    pub(crate) label: Option<String>,
    /// Also wait until each Alertmanager has run this long, so that Prometheus has resent
    /// its alerts [default: 130, enough for an evaluation interval of up to 2m]
    #[arg(long, value_name = "SECONDS", requires = "cluster", num_args = 0..=1)]
    #[arg(default_missing_value = "130", value_parser = seconds, allow_negative_numbers = true)]
    pub(crate) alert_resend: Option<Duration>,
}
