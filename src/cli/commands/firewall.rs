//! `hushwire firewall`: installs or removes the nftables table that keeps gossip in the overlay.
//!
//! hushwire-firewall.service runs this at boot, before the network. It needs no key: the configuration has the
//! addresses of all machines.

use std::io::Write;
use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

use clap::Args;

use super::{Environment, Failure, read_or_last_known_good, remark};
use crate::alertmanager::strict;
use crate::cli::ConfigFile;
use crate::config::{self, parser, strict::Strict, values};
use crate::container::engine;
use crate::control::uapi;
use crate::net::ip::is_single;
use crate::overlay;
use crate::process::parent::{blocked_while_stopped, declared};
use crate::process::{LastKnownGood, Removed};

/// How often to poll for the table of a running hushwire, which reinstalls it if another process has deleted it.
const REPAIR_POLLS: u32 = 50;
const REPAIR_INTERVAL: Duration = Duration::from_millis(20);

/// Install the firewall table that keeps gossip in the overlay
///
/// The table drops packets for overlay addresses that do not go through the
/// overlay. `up` installs it, too, and leaves it in place when it exits.
/// hushwire-firewall.service runs this command at boot, before the network starts.
/// It needs no key. `nft list ruleset` shows the table.
#[derive(Debug, Default, Args)]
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
pub(crate) struct FirewallArgs {
    /// Remove the tables of all interfaces
    #[arg(long)]
    pub(crate) remove: bool,
    #[command(flatten)]
    pub(crate) file: ConfigFile,
}

pub(super) fn run(
    arguments: &FirewallArgs,
    environment: &Environment,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let path = arguments.file.path();
    if arguments.remove {
        let config = config::read(path).and_then(|text| parser::parse_for_all(&text, path));
        let netns = config.ok().and_then(|config| config.interface.netns);
        let there = netns.as_ref().and_then(engine::namespace);
        let removed = overlay::remove_firewalls(there, is_running);
        let removed = removed.map_err(Failure::failed)?;
        let what =
            if removed.is_empty() { "no table is there".to_owned() } else { removed.join(", ") };
        return Ok(writeln!(out, "removed: {what}")?);
    }
    install(path, environment, out)
}

/// Installs the table of a configuration, unless a running hushwire manages it.
pub(super) fn install(
    path: &Path,
    environment: &Environment,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let read = |text: &str| parser::parse_for_all(text, path);
    let last_known_good = LastKnownGood::of(path, environment.state_directory.as_deref());
    let config = read_or_last_known_good(path, environment, read)
        .inspect_err(|_| block_addresses_in_invalid_file(path, &last_known_good))?;
    let mut overlay = declared(&config, None);
    overlay.closed = blocked_while_stopped(&config, &last_known_good);
    let table = overlay::table_name(&overlay.interface);
    if is_managed(&overlay.interface) {
        return Ok(writeln!(out, "kept by the running hushwire: table inet {table}")?);
    }
    // Only the daemon knows whose namespace this is: a drop-in can make it Docker's network driver.
    let strict = if config.strict == Strict::Namespace { &Strict::Off } else { &config.strict };
    let confined = strict::confined_now(strict, &config);
    overlay::install_confining(&overlay, confined).map_err(Failure::failed)?;
    overlay::remove_legacy(&overlay::Place::Own).map_err(Failure::failed)?;
    Ok(writeln!(out, "installed: table inet {table}")?)
}

/// Returns true if a running hushwire manages the table, which is more precise than one for all machines.
fn is_managed(interface: &str) -> bool {
    if !is_running(interface) {
        return false;
    }
    for _ in 0..REPAIR_POLLS {
        if matches!(overlay::has_firewall(interface), Ok(true)) {
            // A hushwire that has exited in the meantime leaves a deleted table to this command.
            return is_running(interface);
        }
        sleep(REPAIR_INTERVAL);
    }
    false
}

/// Returns true if a hushwire runs for this interface, and not another WireGuard, which has no firewall.
fn is_running(interface: &str) -> bool {
    uapi::fetch_status(interface).is_ok_and(|status| status.configuration.is_some())
}

/// Drops packets to every address that an invalid file names, and to those of removed machines, because Alertmanager
/// may run without hushwire.
fn block_addresses_in_invalid_file(path: &Path, last_known_good: &LastKnownGood) {
    let text = config::read(path).unwrap_or_default();
    let text = config::plain(&text);
    let networks = text.split('"').filter_map(|word| values::allowed_ip(word.trim()).ok());
    // Leave networks out: with a wrong prefix length, the table would cut the machine off.
    let addresses = networks.filter(is_single);
    if let Err(error) =
        overlay::close_addresses(addresses.chain(Removed::listed(last_known_good)).collect())
    {
        remark(format_args!("hushwire: {error}"));
    }
}
