//! Changes how a systemd service starts its Alertmanager, and rolls back if it does not come up.

use std::io;
use std::net::SocketAddr;
use std::thread::sleep;
use std::time::Duration;

use super::discover::{self, Process};
use super::flags::{self, LISTEN};
use super::launcher::shell_line;
use super::systemd::record::{self, LAUNCH, Mode};
use super::systemd::{Service, systemctl};
use super::{api, debian};
use crate::config::Config;
use crate::sys::command::run;

/// A restarted Alertmanager counts as running once it is seen this many times in a row, within the maximum.
const STABLE_POLLS: usize = 10;
const MAX_POLLS: usize = 200;
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The effect of a change on a service.
pub(crate) enum Applied {
    Unchanged,
    Restarted,
    /// The change takes effect at its next start.
    Pending,
}

/// Whether to restart a service that should be running, and what counts as success.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Restart {
    No,
    /// Alertmanager must stay up.
    Yes,
    /// Alertmanager must stay up, and must not have fallen back to running alone.
    OnOverlay,
}

/// Replaces or deletes the record of a service, and restarts it if it should be running.
pub(crate) fn apply(
    service: &Service,
    mode: Option<Mode<'_>>,
    restart: Restart,
) -> io::Result<Applied> {
    let name = service.name();
    if service.is_container() && mode.is_some() {
        return Err(io::Error::other(format!(
            "{name} runs in a container or in a root directory of its own; use `hushwire exec` as the entrypoint there"
        )));
    }
    let before = record::read(name);
    service.set_mode(mode)?;
    if !service.obeys_record() && mode.is_some() {
        // The record stays: the changed wrapper needs it.
        return Err(io::Error::other(wrapper_advice(service)));
    }
    let is_same = before == record::read(name);
    activate(service, mode, restart, is_same).or_else(|error| {
        record::write(name, before.as_deref())?;
        systemctl(&["daemon-reload"])?;
        if restart != Restart::No && service.should_run() && service.process().is_none_or(is_alone)
        {
            let _ = service.restart();
        }
        Err(io::Error::other(format!("{error}\nIt was rolled back; see `journalctl -u {name}`.")))
    })
}

fn activate(
    service: &Service,
    mode: Option<Mode<'_>>,
    restart: Restart,
    is_same: bool,
) -> io::Result<Applied> {
    let name = service.name();
    systemctl(&["daemon-reload"])?;
    if mode.is_some() && service.is_direct() && !Service::load(name)?.is_generated() {
        return Err(io::Error::other(format!("the generator cannot wrap the ExecStart of {name}")));
    }
    let expected = match mode {
        Some(Mode::Overlay { migration, .. }) => {
            Some(migration.map_or("overlay", flags::Migration::name))
        }
        Some(Mode::Alone) => Some("alone"),
        _ => None,
    };
    if is_same && service.process().is_some_and(|it| it.launch_mode().as_deref() == expected) {
        return Ok(Applied::Unchanged);
    }
    if restart == Restart::No || !service.should_run() {
        return Ok(Applied::Pending);
    }
    if name == debian::UNIT {
        let _ = std::fs::remove_file(debian::GENERATED);
    }
    service.restart()?;
    let (mut last, mut count) = (None, 0);
    for _ in 0..MAX_POLLS {
        sleep(POLL_INTERVAL);
        let now = Service::load(name)?;
        let process = now.process();
        count = if process.is_some() && process == last { count + 1 } else { 0 };
        last = process;
        if count == STABLE_POLLS {
            if restart == Restart::OnOverlay && process.is_some_and(is_alone) {
                let reason =
                    reason_for_running_alone(name).map(|it| format!(" ({it})")).unwrap_or_default();
                return Err(io::Error::other(format!("{name} cannot join the overlay{reason}")));
            }
            return Ok(Applied::Restarted);
        } else if now.has_failed() {
            break;
        }
    }
    Err(io::Error::other(format!("{name} does not stay up")))
}

fn is_alone(process: Process) -> bool {
    process.launch_mode().is_some_and(|mode| mode == "alone")
}

/// Returns the reason in the launcher's last log line, if the service logs to the journal.
fn reason_for_running_alone(name: &str) -> Option<String> {
    let log = run("journalctl", &["--output=cat", "--lines=200", "--unit", name]).ok()?;
    let line = log.lines().rfind(|line| line.starts_with("hushwire: "))?;
    let (reason, _) = line.split_once('(')?.1.split_once("): set ")?;
    Some(reason.to_owned())
}

/// Returns the line to change in a wrapper, whose arguments for Alertmanager nobody else can see.
fn wrapper_advice(service: &Service) -> String {
    let prefix = shell_line(&[LAUNCH, service.name()]);
    let change = match service.wrapper_line() {
        Some((line, at)) => {
            let (before, command) = line.text.split_at(at);
            let before = before.split_once("hushwire exec ").map_or(before, |(head, _)| {
                head.trim_end_matches(|c: char| !c.is_whitespace() && !"'\"=".contains(c))
            });
            format!(
                "In {}, line {}, replace\n    {}\nwith\n    {before}{prefix} {command}\nThen run `hushwire attach {}`.",
                line.file.display(),
                line.number,
                line.text,
                shell_line(&[service.name()]),
            )
        }
        None => {
            // The changed line may be in a file that is not scanned, so repeating the command would fail again.
            format!(
                "Where it starts Alertmanager, put this in front of the binary:\n    {prefix}\nThen restart the service."
            )
        }
    };
    format!(
        "{} does not start Alertmanager directly.\n{change}\nThe launch script runs `hushwire exec`, \
         and also works without hushwire.",
        service.name()
    )
}

/// Returns the other members outside the overlay with which a service's Alertmanager forms a cluster now.
pub(crate) fn members_outside(service: &Service, config: &Config) -> Vec<String> {
    let Some(flags) = service.process().map(|process| process.flags()) else { return Vec::new() };
    let web = flags.value("--web.listen-address").unwrap_or_else(|| ":9093".to_owned());
    let web = if web.starts_with(':') {
        format!("0.0.0.0{web}")
    } else {
        web.replace("localhost", "127.0.0.1")
    };
    let mut members = match web.parse().ok().and_then(|address| api::ask(address).ok()) {
        Some(api::Api { cluster, .. }) => cluster
            .peers
            .into_iter()
            .filter(|it| it.name != cluster.name)
            .map(|it| it.address)
            .collect(),
        None if flags.value(LISTEN).is_some_and(|address| address.is_empty()) => Vec::new(),
        // The API needs a password or TLS, so assume that the configured peers are alive.
        None => flags.peers(),
    };
    members.retain(|it| !it.parse().is_ok_and(|it: SocketAddr| config.is_in_overlay(it.ip())));
    members
}

/// Returns the port on which a service's Alertmanager gossips now.
pub(crate) fn gossip_port(service: &Service) -> Option<u16> {
    let address = service.process()?.flags().value(LISTEN);
    address.as_deref().unwrap_or(":9094").rsplit_once(':')?.1.parse().ok()
}

/// Explains why no Alertmanager of this machine is on the overlay, with the command or the line that fixes it.
pub(crate) fn explain() -> Option<String> {
    let mut here = discover::alertmanagers().filter(Process::is_in_this_namespace);
    if let Some(advice) = here.find_map(|process| process.wrapper_advice()) {
        return Some(format!("the launcher's flags have not reached Alertmanager, so {advice}"));
    }
    let explain = |service: &Service| {
        let name = service.name();
        let command = format!("run `hushwire attach {}`", shell_line(&[name]));
        let start = if service.should_run() { "" } else { ", then start it" };
        match service.address_flag() {
            _ if record::is_attached(name) && service.obeys_record() => {
                format!("{name} is attached: run `systemctl restart {name}`, and read its log")
            }
            _ if record::is_attached(name) => wrapper_advice(service),
            Some((flag, line)) => format!(
                "{}, line {}, sets {flag}, and Alertmanager refuses a repeated flag: {command}, which replaces it{start}",
                line.file.display(),
                line.number
            ),
            None => command + start,
        }
    };
    let mut services = Service::all();
    services.retain(|service| !service.is_container());
    if services.iter().any(Service::should_run) {
        services.retain(Service::should_run);
    }
    (!services.is_empty()).then(|| services.iter().map(explain).collect::<Vec<_>>().join("\n"))
}
