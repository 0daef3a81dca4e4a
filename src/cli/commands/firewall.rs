//! `hushwire firewall`: installs or removes the nftables table that keeps gossip in the overlay.
//!
//! hushwire-firewall.service runs this at boot, before the network.

use std::path::Path;
use std::time::Duration;

use clap::Args;

use super::{Environment, Failure, read_or_last_known_good, remark};
use crate::cli::ConfigFile;
use crate::cli::output::{Output, OutputError};
use crate::config::load_for_all;
use crate::daemon::{InService, LastKnownGood};
use crate::overlay::{self, Removal};
use crate::setup::unit;
use crate::setup::unit::firewall::{self, Installed};
use crate::sys::command::TimeLimit;

/// How long to wait for systemd's answer. At a boot, the network waits for this command.
const SYSTEMD_TIMEOUT: Duration = Duration::from_secs(10);

/// Install the firewall table that keeps gossip in the overlay
///
/// The table drops packets for overlay addresses that do not go through the
/// overlay. `up` installs it, too, and leaves it in place when it exits.
/// hushwire-firewall.service runs this command at boot, before the network starts.
/// It needs no key. `nft list ruleset` shows the table.
///
/// Beside a running Alertmanager, --remove leaves a table that drops only gossip to
/// the overlay's addresses, until the next boot.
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
    /// Remove the tables of all interfaces, and turn off a strict that has turned itself on
    #[arg(long)]
    pub(crate) remove: bool,
    #[command(flatten)]
    pub(crate) file: ConfigFile,
}

pub(super) fn run(
    arguments: &FirewallArgs,
    environment: &Environment,
    out: &mut Output,
) -> Result<(), Failure> {
    let path = arguments.file.path();
    if arguments.remove {
        LastKnownGood::delete_all_latches(environment.state_directory.as_deref())
            .map_err(|error| Failure::failed(format_args!("cannot turn strict off: {error}")))?;
        return Ok(print_removal(&firewall::remove(path).map_err(Failure::failed)?, out)?);
    }

    install(path, environment, out)
}

fn print_removal(
    Removal { deleted, reduced }: &Removal,
    out: &mut Output,
) -> Result<(), OutputError> {
    if !deleted.is_empty() {
        writeln!(out, "removed: {}", deleted.join(", "))?;
    } else if reduced.is_empty() {
        writeln!(out, "removed: no table is there")?;
    }
    if !reduced.is_empty() {
        writeln!(
            out,
            "left: {}, because an Alertmanager still runs.\n\
             It drops only gossip to the overlay's addresses, until the next boot or the\n\
             end of its container.",
            reduced.join(", ")
        )?;
    }
    Ok(())
}

/// Installs the table of a configuration, unless a running hushwire manages it.
pub(super) fn install(
    path: &Path,
    environment: &Environment,
    out: &mut Output,
) -> Result<(), Failure> {
    let last_known_good = LastKnownGood::of(path, environment.state_directory.as_deref());
    let in_service = InService::read(&last_known_good);
    let config = read_or_last_known_good(path, environment, |file| {
        let config = file.settings()?;
        in_service.refuse_real_address(&config).map(|()| config)
    });
    // Block nothing for a file with real addresses: a live cluster may gossip on those.
    if config.is_err()
        && load_for_all(path).is_err()
        && let Err(error) = firewall::block_addresses_in_invalid_file(path, &last_known_good)
    {
        remark(format_args!("hushwire: {error}"));
    }
    let mut config = last_known_good.with_latch(config?);

    // A retired machine may serve other clusters now, and no hushwire would spare their sockets.
    let _limit = TimeLimit::start(SYSTEMD_TIMEOUT);
    let retired = config.latch.and_then(|_| unit::retired_service(path));
    if retired.is_some() {
        config.set_latch(None);
    }

    let installed = firewall::install(&config, &last_known_good).map_err(Failure::failed)?;
    if let (Some(name), Installed::Now) = (retired, &installed) {
        writeln!(out, "{name}.service is not enabled, so strict stays off until it starts")?;
    }
    let outcome = match installed {
        Installed::Now => "installed",
        Installed::ByRunningHushwire => "kept by the running hushwire",
    };
    Ok(writeln!(out, "{outcome}: table inet {}", overlay::table_name(&config.interface.name))?)
}
