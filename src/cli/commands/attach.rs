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
use crate::health::status::Status;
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
    let service = load(&arguments.unit)?;
    let path = arguments.file.path();
    let config =
        read_or_last_known_good(path, environment, |text| parser::parse_for_all(text, path))?;
    if !arguments.force {
        match arguments.migrate {
            None => refuse_live_cluster(&service, &config)?,
            Some(_) => refuse_blocked_migration(&service, &config)?,
        }
    }

    let running = running_with(path);
    if running.is_none() {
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
    let must_join = !arguments.force && (running.is_some() || arguments.migrate.is_some());
    let restart = if must_join { Restart::OnOverlay } else { Restart::Yes };
    let mode = Mode::Overlay {
        config: path,
        migration: arguments.migrate,
        adds_timers: !arguments.no_timers,
        published: running.and_then(|status| member_address(&status, &config)),
    };
    change(&service, Some(mode), &arguments.unit, restart, state, Some(&config), out)?;

    // A migration keeps the old transport for now.
    if arguments.migrate.is_none()
        && let Some(warning) = attach::tls_warning(&service)
    {
        remark(format_args!("warning: {warning}"));
    }
    Ok(())
}

/// Fails if attaching the service would split its cluster.
fn refuse_live_cluster(service: &Service, config: &Config) -> Result<(), Failure> {
    let outside = attach::members_outside(service, config);
    if outside.is_empty() {
        return Ok(());
    }

    Err(Failure::failed(format_args!(
        "{} is in a live cluster with {}, outside the overlay. Nothing was changed.\n\
         {}\n\
         With --force, expect duplicate notifications until all members are attached.",
        service.name(),
        outside.join(" and "),
        switch_advice(),
    )))
}

/// Fails if the configuration would cut the service off from its old cluster.
fn refuse_blocked_migration(service: &Service, config: &Config) -> Result<(), Failure> {
    if let Some(port) = attach::gossip_port(service)
        && port != config.gossip_port()
    {
        return Err(Failure::failed(format_args!(
            "{} gossips on port {port}, and must keep it while it migrates.\n\
             In your copy of the configuration, set `port = {port}` in [gossip], and allow it in [filter]. \
             Then copy the file to all machines, and reload.",
            service.name()
        )));
    }

    if config.is_strict() {
        return Err(Failure::failed(format_args!(
            "strict blocks the gossip of the old cluster: remove it from your copy of the configuration. \
             Then copy the file to {} on all machines, and reload",
            config.path.display()
        )));
    }
    Ok(())
}

/// Returns the gossip address of this machine, whose block is found by the addresses of the running hushwire.
fn member_address(status: &Status, for_all: &Config) -> Option<SocketAddr> {
    let own: Vec<_> = status.interface.address.iter().map(IpNet::addr).collect();
    let block = for_all
        .peers
        .iter()
        .position(|peer| for_all.address_of(peer).is_some_and(|address| own.contains(&address)));

    let address = for_all.clone().for_block(block).own_address()?;
    Some(SocketAddr::new(address, for_all.gossip_port()))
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
        let known: Vec<_> =
            Service::all().iter().map(|service| format!("\n  {}", service.name())).collect();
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
            let verb = match service.should_run() {
                true => "restart",
                false if systemd::systemctl(&["is-enabled", name]).is_err() => "enable --now",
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

    let mut text = String::new();
    if !joined.is_empty() {
        text += &format!("\njoined: {}", names(&joined, config));
    }

    let others = [apart, absent].concat();
    if !others.is_empty() {
        let advice = "once they are attached and running, run `hushwire doctor`";
        text += &format!("\nnot joined yet: {}; {advice}", names(&others, config));
    }
    text
}

/// Returns the names of members, or the address of a member without a name.
fn names(members: &[SocketAddr], config: &Config) -> String {
    let names = members.iter().map(|address| {
        let peer = config.peers.iter().find(|peer| config.address_of(peer) == Some(address.ip()));
        peer.and_then(|peer| peer.name.clone()).unwrap_or_else(|| address.to_string())
    });
    names.collect::<Vec<_>>().join(", ")
}
