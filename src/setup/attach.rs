//! Changes how a systemd service starts its Alertmanager, and rolls back if it does not come up.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use super::advice::{cannot_wrap_message, wrapper_advice};
use super::uninstall::overlay_addresses;
use super::verify;
use crate::alertmanager::launch_mode::LaunchMode;
use crate::alertmanager::local_member::{LocalMember, Trust};
use crate::alertmanager::observe::discover::Process;
use crate::alertmanager::systemd::Service;
use crate::alertmanager::systemd::record::{self, Mode};
use crate::readiness::peer_flags::Peers;
use crate::sys::poll::poll_until;
use crate::sys::systemd::systemctl;
use crate::text::shell;

/// How long to wait for the API of a restarted Alertmanager. Without the launcher's flags,
/// Alertmanager first waits 10 s for each absent peer.
const START_TIMEOUT: Duration = Duration::from_mins(2);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How many different Alertmanager processes during one start indicate a crash loop. Two are
/// normal, because the launcher may restart Alertmanager once.
const CRASH_LOOP_THRESHOLD: usize = 3;

/// The effect of a change on a service.
pub(crate) enum Applied {
    Unchanged,
    /// Alertmanager was restarted, and its API answers again. `gossip` is `None` if Alertmanager
    /// runs without a cluster. `peers` is `None` if we have not checked which peers have joined.
    Restarted {
        gossip: Option<SocketAddr>,
        peers: Option<Peers>,
    },
    /// The change takes effect at the service's next start.
    Pending,
}

/// Whether to restart a service that should be running, and what counts as success.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Restart {
    No,
    /// Alertmanager must come up, and its gossip port must be closed or on the expected address.
    Yes,
    /// Alertmanager must come up on the overlay. If any peer answers, Alertmanager must also join
    /// at least one peer.
    OnOverlay,
    /// Alertmanager must come up on the overlay. The caller checks that it joins the cluster.
    IntoCluster,
}

/// Writes or deletes a service's [`record`], and restarts the service if it should be running.
///
/// `verify` is the caller's own check after a restart. An error from `verify` causes a rollback
/// too.
pub(crate) fn apply(
    service: &Service,
    mode: Option<Mode<'_>>,
    restart: Restart,
    verify: impl FnOnce() -> io::Result<()>,
) -> io::Result<Applied> {
    let name = service.name();
    if service.is_container() && mode.is_some() {
        return Err(io::Error::other(format!(
            "{name} runs in a container or in a root directory of its own; use `hushwire exec` as the entrypoint there"
        )));
    }
    if mode.is_some() && !service.obeys_record() {
        // Install the launch script before we fail. The error advises calling the script from the
        // wrapper, and the service may restart with the edited wrapper before `attach` runs again.
        record::install_launch_script().map_err(|error| write_error(name, mode, &error))?;
        return Err(io::Error::other(wrapper_advice(service)));
    }

    let was_applied = is_applied(service, mode);
    let previous_record = record::read(name);
    let rollback_record = record_of_running_flags(service, mode)?;
    service.set_mode(mode).map_err(|error| write_error(name, mode, &error))?;

    let restore_after = |error| match restore(service, previous_record.as_deref()) {
        Ok(()) => io::Error::other(format!("{error}\nNothing was changed.")),
        Err(rollback_error) => rollback_failure(&error, &rollback_error),
    };
    let reloaded_service = load_record(service, mode).map_err(restore_after)?;
    if was_applied {
        return Ok(Applied::Unchanged);
    }
    if restart == Restart::No || !service.should_run() {
        return Ok(Applied::Pending);
    }
    if let Some(error) = reloaded_service.restart_error(matches!(mode, Some(Mode::Overlay { .. })))
    {
        let error = io::Error::other(format!("{name} runs, but would not start again: {error}"));
        return Err(restore_after(error));
    }

    let applied = restart_and_verify(service, mode, restart);
    applied
        .and_then(|applied| verify().map(|()| applied))
        .map_err(|error| roll_back(service, rollback_record.as_deref(), &error))
}

/// Loads a service, after waiting for any restart in progress. systemd continues a restart even if
/// the command that requested it was killed.
pub(crate) fn load_settled(name: &str) -> io::Result<Service> {
    let is_settled =
        |loaded: &io::Result<Service>| !loaded.as_ref().is_ok_and(Service::is_in_transition);
    poll_until(START_TIMEOUT, POLL_INTERVAL, |_| Some(Service::load(name)).filter(is_settled))
        .unwrap_or_else(|| Service::load(name))
}

/// Returns true if an earlier `attach`, finished or not, has put a service's record or its process
/// on the overlay.
pub(crate) fn has_begun(service: &Service) -> bool {
    let running = service.alertmanager().and_then(|process| process.launch_mode());
    [record::launch_mode(service.name()), running].contains(&Some(LaunchMode::Overlay))
}

/// Returns true if the service has the record for a mode, and its Alertmanager runs in that mode.
pub(crate) fn is_applied(service: &Service, mode: Option<Mode<'_>>) -> bool {
    let expected = mode.and_then(Mode::launch_mode);
    let is_in_effect = |process: Process| {
        let listen =
            process.flags().listen_address().filter(|address| !address.ip().is_unspecified());
        process.launch_mode() == expected
            && (expected != Some(LaunchMode::Overlay)
                || listen.is_some_and(|address| !differs_from_published(address, mode)))
    };

    service.record_for(mode).is_ok_and(|text| text == record::read(service.name()))
        && service.alertmanager().is_some_and(is_in_effect)
}

/// Returns the mode in which a service starts with its own cluster flags; `None` if deleting the
/// service's record achieves that.
pub(crate) fn own_flags_mode(service: &Service) -> Option<Mode<'static>> {
    let is_wrapped = service.obeys_record() && !service.probe_is_direct();
    // For a wrapped service, deleting the record does not restore the service's own flags.
    is_wrapped.then_some(Mode::Unchanged)
}

/// Returns the record to roll back to, which restarts the service with the cluster flags that it is
/// running with now.
///
/// That is normally the current record. But the next start may already differ from the running
/// process, because of an earlier `--no-restart`. A record is then built for the running mode, with
/// the remaining settings from `new_mode`.
fn record_of_running_flags(
    service: &Service,
    new_mode: Option<Mode<'_>>,
) -> io::Result<Option<String>> {
    let current_record = record::read(service.name());
    let recorded_mode = record::launch_mode(service.name());
    let Some(process) = service.alertmanager() else { return Ok(current_record) };
    let running_mode = process.launch_mode();
    if running_mode.is_some() && running_mode == recorded_mode {
        return Ok(current_record);
    }

    let is_on_overlay = || {
        let listen = process.flags().listen_address();
        listen.is_some_and(|address| overlay_addresses().contains(&address.ip()))
    };
    let migration = match running_mode {
        // It runs on the overlay without the launcher. Its unit may no longer have those flags, and
        // would then start in plaintext.
        None if is_on_overlay() => return Ok(current_record),
        None | Some(LaunchMode::Unchanged) if recorded_mode.is_some() => {
            return service.record_for(own_flags_mode(service));
        }
        Some(LaunchMode::Overlay) => None,
        Some(LaunchMode::Migrating(step)) => Some(step),
        _ => return Ok(current_record),
    };
    match new_mode {
        Some(Mode::Overlay { config, adds_timers, published, .. }) if recorded_mode.is_some() => {
            service.record_for(Some(Mode::Overlay { config, migration, adds_timers, published }))
        }
        _ => Ok(current_record),
    }
}

/// Restarts a service with an earlier record. Returns `error`, extended with the outcome of the
/// rollback.
fn roll_back(service: &Service, record: Option<&str>, error: &io::Error) -> io::Error {
    let name = service.name();
    if let Err(rollback_error) = restore(service, record) {
        return rollback_failure(error, &rollback_error);
    }

    // Ignore a failed restart: the message below points to the journal, which has the reason.
    let _ = service.restart();
    io::Error::other(format!("{error}\nIt was rolled back; see `journalctl -u {name}`."))
}

fn restore(service: &Service, record: Option<&str>) -> io::Result<()> {
    service.write_record(record)?;
    systemctl(&["daemon-reload"]).map(drop)
}

fn rollback_failure(error: &io::Error, rollback_error: &io::Error) -> io::Error {
    io::Error::other(format!("{error}\nThe rollback failed too: {rollback_error}"))
}

/// Returns the error for a record or script that cannot be written. For `attach`, it also explains
/// how to add the launcher to the unit by hand.
fn write_error(name: &str, mode: Option<Mode<'_>>, error: &io::Error) -> io::Error {
    let mut message = format!("{error}\nNothing was changed.");
    if let Some(Mode::Overlay { config, migration, adds_timers, .. }) = mode {
        let binary = std::env::current_exe().unwrap_or_else(|_| "hushwire".into());
        let config = std::path::absolute(config).unwrap_or_else(|_| config.to_owned());
        message += &format!(
            " If that path must stay read-only, put this in front of Alertmanager's binary in {name}:\n    \
             {} exec --config {}",
            shell::line(&[binary]),
            shell::line(&[config]),
        );
        if let Some(step) = migration {
            message += &format!(" --migrate {}", step.name());
        }
        if !adds_timers {
            message += " --no-timers";
        }
        message += " --";
    }
    io::Error::other(message)
}

/// Makes systemd use the new record, and returns the service as it will start.
fn load_record(service: &Service, mode: Option<Mode<'_>>) -> io::Result<Service> {
    let name = service.name();
    systemctl(&["daemon-reload"])?;
    let wrapped = Service::load(name)?;
    if mode.is_some() && service.probe_is_direct() && !wrapped.is_generated() {
        return Err(io::Error::other(cannot_wrap_message(name)));
    }

    // Compare the commands without the program's directory. systemd expands a bare name to a path
    // only in the first word, and in the wrapped command, the first words run our launch script.
    let words = |service: &Service| {
        let command = service.command();
        let program = command.first().and_then(|path| path.rsplit('/').next());
        let words = program.iter().chain(command.iter().skip(1));
        words.map(|word| word.to_string()).collect::<Vec<_>>()
    };
    if words(&wrapped) != words(service) {
        let [shown, generated] = [service, &wrapped].map(|service| service.command().join(" "));
        return Err(io::Error::other(format!(
            "{name} runs\n    {shown}\nbut the generator has found another command in its files:\n    {generated}"
        )));
    }
    Ok(wrapped)
}

/// Returns true if hushwire has published an address other than `listen` for the member.
fn differs_from_published(listen: SocketAddr, mode: Option<Mode<'_>>) -> bool {
    let Some(Mode::Overlay { published, .. }) = mode else { return false };
    published.is_some_and(|own| own != listen)
}

/// Restarts a service, and waits until its Alertmanager runs as the service's record specifies.
fn restart_and_verify(
    service: &Service,
    mode: Option<Mode<'_>>,
    restart: Restart,
) -> io::Result<Applied> {
    let name = service.name();
    service.restart()?;
    let (process, gossip) = wait_for_start(name)?;
    if let Some((message, fix)) = process.refusal() {
        return Err(io::Error::other(format!("{name}: {message}; {fix}")));
    }

    let failure = |text: &str| Err(io::Error::other(format!("{name} {text}")));
    let needs_overlay = matches!(restart, Restart::OnOverlay | Restart::IntoCluster);
    let is_wildcard = gossip.is_some_and(|address| address.ip().is_unspecified());
    match (mode, gossip) {
        (Some(Mode::Overlay { .. }), None) if needs_overlay => {
            let reason = process.reason_for_running_alone().map(|reason| format!(" ({reason})"));
            failure(&format!("cannot join the overlay{}", reason.unwrap_or_default()))
        }
        (Some(Mode::Alone), Some(address)) => failure(&format!("still gossips on {address}")),
        (Some(Mode::Overlay { migration: None, .. }), Some(address)) => {
            if is_wildcard || differs_from_published(address, mode) {
                return failure(&format!("gossips on {address}, not on its overlay address"));
            }
            if needs_overlay && verify::is_unreachable(process, address) {
                return failure(&format!(
                    "listens on {address}, but nothing reaches it there; if it has IPAddressDeny=, add the overlay's \
                     subnet to IPAddressAllow="
                ));
            }
            if restart == Restart::IntoCluster {
                return Ok(Applied::Restarted { gossip, peers: None });
            }

            let peers = verify::wait_for_peers(process);
            if restart == Restart::OnOverlay
                && let Some(peers) = &peers
                && peers.joined.is_empty()
                && let Some(peer) = peers.apart.first()
            {
                return failure(&format!(
                    "does not join {peer}, which answers other programs on this machine; check its \
                     IPAddressDeny= and --cluster.peer-name"
                ));
            }
            Ok(Applied::Restarted { gossip, peers })
        }
        _ => Ok(Applied::Restarted { gossip, peers: None }),
    }
}

/// Returns the service's Alertmanager once its API answers, and the address of its gossip port.
fn wait_for_start(name: &str) -> io::Result<(Process, Option<SocketAddr>)> {
    let mut processes = BTreeSet::new();
    let mut check = || {
        let service = Service::load(name)?;
        let process = service.alertmanager();
        if let Some(process) = process
            && let Some(local) = LocalMember::of_started(process, Trust::Member, None)
        {
            return Ok(Some((process, local.gossip)));
        }

        processes.extend(process.map(|process| process.pid));
        match service.has_exited() || processes.len() >= CRASH_LOOP_THRESHOLD {
            true => Err(io::Error::other(format!("{name} does not stay up"))),
            false => Ok(None),
        }
    };
    poll_until(START_TIMEOUT, POLL_INTERVAL, |_| check().transpose())
        .unwrap_or_else(|| Err(io::Error::other(format!("the API of {name} does not answer"))))
}

/// Returns the port on which a service's Alertmanager gossips now.
pub(crate) fn gossip_port(service: &Service) -> Option<u16> {
    service.process()?.flags().gossip_port()
}
