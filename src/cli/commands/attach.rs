//! `hushwire attach` and `hushwire detach`: put the Alertmanager of a systemd service on the overlay, and take it off.

use std::io::{self, Write};
use std::net::SocketAddr;

use clap::Args;
use ipnet::IpNet;

use super::{Environment, Failure, enable_command, read_or_last_known_good, remark, running_with};
use crate::alertmanager::flags::Migration;
use crate::alertmanager::install::attach::{self, Applied, Restart};
use crate::alertmanager::install::debian;
use crate::alertmanager::install::verify::Peers;
use crate::alertmanager::systemd::record::{self, Mode};
use crate::alertmanager::systemd::{self, Service};
use crate::cli::ConfigFile;
use crate::config::model::Config;
use crate::config::parser;
use crate::health::warning::switch_advice;
use crate::text::wrap;

/// Put the Alertmanager of a systemd service on the overlay
///
/// From now on the service starts through `hushwire exec`. If it is running, it is
/// restarted. None of its files is edited, and your later changes to them take
/// effect. For a wrapper script, this prints the line to change.
#[derive(Debug, Args)]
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
pub(crate) struct AttachArgs {
    #[command(flatten)]
    unit: UnitChoice,
    /// Temporarily keep plaintext gossip, while a live cluster migrates
    #[arg(long, value_name = "STEP")]
    migrate: Option<Migration>,
    /// Keep Alertmanager's default timers, and send no leave after a crash
    #[arg(long)]
    no_timers: bool,
    /// Attach it even if that splits a live cluster
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    file: ConfigFile,
}

/// Take the Alertmanager of a systemd service off the overlay
///
/// It runs alone from now on, with its gossip port closed, also after hushwire is
/// uninstalled. If it is running, it is restarted.
#[derive(Debug, Args)]
#[command(
    verbatim_doc_comment,
    after_long_help = "\
Example, to return to the cluster that it had before:
  hushwire detach alertmanager.service --restore

Exit codes:
  0  done
  1  refused, or rolled back because the service did not stay up"
)]
pub(crate) struct DetachArgs {
    #[command(flatten)]
    unit: UnitChoice,
    /// Use the service's own cluster flags again, which may mean plaintext gossip
    #[arg(long)]
    restore: bool,
}

#[derive(Debug, Args)]
struct UnitChoice {
    /// The service, such as alertmanager or prometheus-alertmanager
    unit: String,
    /// Do not restart it; the change takes effect at its next start
    #[arg(long)]
    no_restart: bool,
}

pub(super) fn attach(
    arguments: &AttachArgs,
    environment: &Environment,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let (service, path) = (load(&arguments.unit)?, arguments.file.path());
    let config =
        read_or_last_known_good(path, environment, |text| parser::parse_for_all(text, path))?;
    let outside = attach::members_outside(&service, &config);
    if !arguments.force && arguments.migrate.is_none() && !outside.is_empty() {
        return Err(Failure::failed(format_args!(
            "{} is in a live cluster with {}, outside the overlay. Nothing was changed.\n\
             {}\n\
             With --force, expect duplicate notifications until all members are attached.",
            service.name(),
            outside.join(" and "),
            switch_advice(),
        )));
    }
    if !arguments.force
        && arguments.migrate.is_some()
        && let Some(port) = attach::gossip_port(&service).filter(|it| *it != config.gossip_port())
    {
        return Err(Failure::failed(format_args!(
            "{} gossips on port {port}, and must keep it while it migrates.\n\
             On all machines, set `port = {port}` in [gossip], allow it in [filter], and reload.",
            service.name()
        )));
    }
    if !arguments.force && arguments.migrate.is_some() && config.is_strict() {
        return Err(Failure::failed(format_args!(
            "strict blocks the gossip of the old cluster: remove it from {} on all machines, and reload",
            path.display()
        )));
    }
    let running = running_with(path);
    let is_running = running.is_some();
    let own = running.iter().flat_map(|status| &status.interface.address).map(IpNet::addr);
    let block = config
        .peers
        .iter()
        .position(|peer| own.clone().any(|ip| config.address_of(peer) == Some(ip)));
    let own = config.clone().for_block(block).own_address().filter(|_| is_running);
    if !is_running {
        let start = enable_command(path);
        remark(format_args!(
            "hushwire: the tunnel is not running, so there is no cluster until `{start}`"
        ));
    }
    let state = match arguments.migrate {
        None => "attached to the overlay",
        Some(_) => "migrating, with its gossip port open",
    };
    // Without the tunnel, it is expected to run alone for now. That would split a migrating cluster, though.
    let must_join = !arguments.force && (is_running || arguments.migrate.is_some());
    let restart = if must_join { Restart::OnOverlay } else { Restart::Yes };
    change(
        &service,
        Some(Mode::Overlay {
            config: path,
            migration: arguments.migrate,
            adds_timers: !arguments.no_timers,
            published: own.map(|ip| (ip, config.gossip_port()).into()),
        }),
        &arguments.unit,
        restart,
        state,
        Some(&config),
        out,
    )?;
    // A migration keeps the old transport for now.
    if let Some(warning) = attach::tls_warning(&service).filter(|_| arguments.migrate.is_none()) {
        remark(format_args!("warning: {warning}"));
    }
    Ok(())
}

pub(super) fn detach(arguments: &DetachArgs, out: &mut dyn Write) -> Result<(), Failure> {
    let service = load(&arguments.unit)?;
    let is_wrapped = service.obeys_record() && !service.is_direct();
    let (mode, state) = match arguments.restore {
        false => (Some(Mode::Alone), "detached, with its gossip port closed"),
        // Debian's drop-in would put a unit without cluster flags back on the overlay.
        true => {
            let needs_record = is_wrapped || debian::is_automatic(&service);
            (needs_record.then_some(Mode::Unchanged), "back on its own cluster flags")
        }
    };
    change(&service, mode, &arguments.unit, Restart::Yes, state, None, out)
}

fn load(choice: &UnitChoice) -> Result<Service, Failure> {
    if !systemd::is_booted() {
        return Err(Failure::failed(
            "systemd does not run here; start Alertmanager through `hushwire exec`",
        ));
    }
    if !rustix::process::geteuid().is_root() {
        return Err(Failure::failed("only root can change a systemd service"));
    }
    // The operator may just have edited the unit.
    systemd::systemctl(&["daemon-reload"]).map_err(Failure::failed)?;
    // A record would make the generator wrap whatever service was named by mistake.
    let service = Service::load(&choice.unit).and_then(|service| {
        if service.may_run_alertmanager() || record::read(service.name()).is_some() {
            return Ok(service);
        }
        Err(io::Error::other(format!("{} runs no Alertmanager", service.name())))
    });
    service.map_err(|error| {
        let known: Vec<_> = Service::all().iter().map(|it| format!("\n  {}", it.name())).collect();
        let hint = if known.is_empty() { "" } else { "; these run an Alertmanager:" };
        Failure::failed(format_args!("{error}{hint}{}", known.concat()))
    })
}

fn change(
    service: &Service,
    mode: Option<Mode<'_>>,
    choice: &UnitChoice,
    restart: Restart,
    state: &str,
    config: Option<&Config>,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let name = service.name();
    let restart = if choice.no_restart { Restart::No } else { restart };
    let text = match attach::apply(service, mode, restart).map_err(Failure::failed)? {
        Applied::Unchanged => format!("{name} is already {state}"),
        Applied::Restarted { gossip: None, .. } if matches!(mode, Some(Mode::Overlay { .. })) => {
            format!("restarted {name}: it is attached, and runs alone until the overlay is up")
        }
        Applied::Restarted { peers, .. } => {
            let members =
                config.filter(|_| matches!(mode, Some(Mode::Overlay { migration: None, .. })));
            let members = members.map(|config| describe_peers(peers, config));
            format!("restarted {name}: it is {state}{}", members.unwrap_or_default())
        }
        Applied::Pending => {
            let is_disabled = || systemd::systemctl(&["is-enabled", name]).is_err();
            let verb = match service.should_run() {
                true => "restart",
                false if is_disabled() => "enable --now",
                false => "start",
            };
            format!("{name} is {state}, from its next start: `systemctl {verb} {name}`")
        }
    };
    Ok(out.write_all(wrap::lines(&text).as_bytes())?)
}

/// Returns a line for the peers that have joined, and one for the others.
fn describe_peers(peers: Option<Peers>, config: &Config) -> String {
    let Some(Peers { joined, apart, absent }) = peers else {
        return "\nmembers not checked, because of TLS".to_owned();
    };
    let name = |address: &SocketAddr| {
        let peer = config.peers.iter().find(|peer| config.address_of(peer) == Some(address.ip()));
        peer.and_then(|peer| peer.name.clone()).unwrap_or_else(|| address.to_string())
    };
    let line = |label: &str, peers: &[SocketAddr], advice: &str| {
        let names = peers.iter().map(name).reduce(|all, name| format!("{all}, {name}"));
        names.map(|names| format!("\n{label}: {names}{advice}")).unwrap_or_default()
    };
    let advice = "; once they are attached and running, run `hushwire doctor`";
    line("joined", &joined, "") + &line("not joined yet", &[apart, absent].concat(), advice)
}
