//! Installs and removes the firewall while hushwire is not running. hushwire-firewall.service
//! installs it at boot.
//!
//! This needs no key, because the configuration has the addresses of all machines. It never touches
//! the table of a running hushwire.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use crate::alertmanager::observe::discover;
use crate::alertmanager::strict;
use crate::config::model::Config;
use crate::config::strict::Strict;
use crate::config::{self, Document};
use crate::container::engine;
use crate::control::uapi;
use crate::daemon::parent::{InService, LastKnownGood, Removed, blocked_while_stopped, declared};
use crate::overlay::{self, NetnsTarget, Removal};
use crate::sys::poll::poll_until;

/// How long to wait for the firewall table of a running hushwire. If another process has
/// deleted the table, that hushwire needs a moment to reinstall it.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(1);
const REPAIR_INTERVAL: Duration = Duration::from_millis(20);

/// The process that has installed the firewall table.
pub(crate) enum Installed {
    Now,
    ByRunningHushwire,
}

/// Installs the firewall table, unless a running hushwire manages it. `config` is the configuration
/// that all machines share.
pub(crate) fn install(
    config: &Config,
    last_known_good: &LastKnownGood,
) -> Result<Installed, overlay::Error> {
    let mut overlay = declared(config, None);
    overlay.closed = blocked_while_stopped(config, last_known_good);
    if is_managed(&overlay.interface) {
        return Ok(Installed::ByRunningHushwire);
    }

    // An address that has never been in service may be a real address of a machine, which does not
    // show before the network is up. So block only gossip to it.
    let in_service = InService::read(last_known_good);
    let known = in_service.addresses();
    let new: BTreeSet<_> = config.single_addresses().filter(|net| !known.contains(net)).collect();
    overlay.routes.retain(|route| !new.contains(route));
    overlay.addresses.retain(|own| !new.contains(&own.addr().into()));
    overlay.closed.extend(new);
    if in_service.is_empty() {
        (overlay.allow, overlay.exceptions) = (Some(Vec::new()), Vec::new());
    }

    // Leave out a `strict` that applies to the whole namespace. It is only safe if Alertmanager has
    // this namespace to itself, and only the daemon knows that.
    let strict = if config.strict == Strict::Namespace { &Strict::Off } else { &config.strict };
    overlay::install_firewall(&overlay, strict::confined_now(strict, config))?;
    overlay::remove_stale_rules(&NetnsTarget::Own)?;
    Ok(Installed::Now)
}

/// Removes the firewall tables of all interfaces, in this namespace and in the `netns` of the
/// configuration file at `path`. Leaves a remnant wherever an Alertmanager still gossips.
pub(crate) fn remove(path: &Path) -> Result<Removal, overlay::Error> {
    // During an uninstall, the file may be gone. The tables in this namespace must be removed
    // anyway.
    let config = config::load_for_all(path).ok();
    let netns = config.and_then(|config| config.interface.netns);
    overlay::remove_firewalls(netns.as_ref().and_then(engine::namespace), has_member, is_running)
}

/// Removes an interface's table from this namespace. Leaves a remnant if an Alertmanager still
/// gossips here.
pub(crate) fn retire(interface: &str) {
    match has_member() {
        true => overlay::reduce_firewall(interface),
        false => overlay::remove_firewall(interface, &NetnsTarget::Own),
    }
}

/// Returns true if an Alertmanager gossips in this namespace. Whatever its flags say, it may have
/// learned overlay addresses from other members, and redials those for hours.
fn has_member() -> bool {
    let mut members = discover::processes().filter(|process| process.is_in_this_namespace());
    members.any(|process| process.may_gossip() && process.flags().gossip_port().is_some())
}

/// Drops gossip to every address that an invalid file names, and to the addresses of removed
/// machines, because Alertmanager may run without hushwire.
pub(crate) fn block_addresses_in_invalid_file(
    path: &Path,
    last_known_good: &LastKnownGood,
) -> Result<(), overlay::Error> {
    // The caller reports a file that cannot be read.
    let file = Document::read_shared(path).unwrap_or_else(|_| Document::new("", path));
    let addresses = file.overlay_addresses().into_iter().chain(Removed::listed(last_known_good));
    overlay::close_addresses(addresses.collect(), file.gossip_ports())
}

/// Returns true if a running hushwire manages the table. The daemon's table is more precise than
/// this command's would be, because the daemon knows which `[[peer]]` is this machine.
fn is_managed(interface: &str) -> bool {
    let has_table = |_| matches!(overlay::has_firewall(interface), Ok(true)).then_some(());
    // Check twice: if hushwire has exited meanwhile, this command must install the table.
    is_running(interface)
        && poll_until(REPAIR_TIMEOUT, REPAIR_INTERVAL, has_table).is_some()
        && is_running(interface)
}

/// Returns true if a hushwire runs for this interface, as opposed to another WireGuard
/// implementation, which has no firewall.
fn is_running(interface: &str) -> bool {
    match uapi::fetch_status(interface) {
        Ok(status) => status.configuration.is_some(),
        // A hushwire that is too slow to respond counts as running, because it still relies on its
        // table.
        Err(error) => matches!(error, uapi::ClientError::Silent(..)),
    }
}
