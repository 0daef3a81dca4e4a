//! Conflicts of a configuration with this machine: names, ports and addresses that are already in use.
//!
//! They are not errors in the file, which all machines share. They make a reload fail or degrade a start, so the
//! operator needs to know in advance.

use std::fs;
use std::io;
use std::path::Path;

use crate::alertmanager::observe::listeners;
use crate::config::Netns;
use crate::config::model::Config;
use crate::container::engine::{self, Absent};
use crate::control::metrics;
use crate::health::state::DaemonState;
use crate::health::warning::{Kind, Warning};
use crate::overlay::{self, Error};
use crate::process::{open_network_warnings, without_metrics, without_tcp};
use crate::sys::namespace::Namespace;
use crate::sys::tcp;
use crate::sys::udp::Udp;

/// Returns the conflicts, each with its fix. `running` is the hushwire that runs with this file.
pub(crate) fn find_conflicts(config: &Config, running: Option<&DaemonState>) -> Vec<Warning> {
    let (metrics, tcp) = (metrics(config, running), tcp(config, running));
    let running = running.map(|status| &status.interface);
    let name = &config.interface.name;
    let mut found = Vec::new();
    if running.is_none_or(|running| running.name != *name) {
        found.extend(overlay::name_conflict(name));
    }
    found.extend(ipv6(config));
    let mut found: Vec<_> = found.iter().map(ToString::to_string).collect();
    found.extend(namespace(config));
    if running.is_none_or(|running| running.listen_port != config.interface.listen_port) {
        found.extend(port(config.interface.listen_port));
    }
    let mut found: Vec<_> = found.into_iter().map(Warning::other).collect();
    found.extend(metrics);
    found.extend(tcp);
    let names = [Some(&config.interface.name), running.map(|running| &running.name)];
    found.extend(open_network_warnings(
        config,
        &names.iter().flatten().copied().cloned().collect::<Vec<_>>(),
    ));
    let others = overlay::addresses_of_others(|other, group| {
        // Another process may have renamed the interface, which keeps its group.
        let is_ours = |name: &&String| overlay::is_hushwires(name, group) || **name == *other;
        names.iter().flatten().any(is_ours)
    });
    found.extend(
        others.iter().filter_map(|(address, other)| Warning::overlap(config, *address, other)),
    );
    found
}

/// Returns a conflict if the configured namespace is missing. A permission error does not count.
fn namespace(config: &Config) -> Option<String> {
    match config.interface.netns.as_ref()? {
        Netns::At(path) => {
            let error = Namespace::open(path).err()?;
            let is_known = error.kind() != io::ErrorKind::PermissionDenied;
            is_known.then(|| Error::Namespace { path: path.clone(), error }.to_string())
        }
        Netns::Process(number) => engine::find_process(*number).err(),
        Netns::Container(container) => match engine::find(container, engine::LIMIT) {
            Ok(_) | Err(Absent::Denied(_)) => None,
            Err(absent) => Some(absent.to_string()),
        },
    }
}

/// Returns an error if the interface would have no address, because IPv6 is disabled.
fn ipv6(config: &Config) -> Option<Error> {
    let interface = &config.interface;
    let network = *interface.address.first()?;
    let is_elsewhere = interface.netns.is_some() || config.docker_plugin;
    if is_elsewhere || interface.address.iter().any(|own| own.addr().is_ipv4()) {
        return None;
    }
    let read = |interface: &str| {
        let settings = Path::new("/proc/sys/net/ipv6/conf").join(interface);
        fs::read_to_string(settings.join("disable_ipv6"))
    };
    // A new interface gets the default.
    let disabled = read(&interface.name).or_else(|_| read("default"));
    let is_enabled = disabled.is_ok_and(|disabled| disabled.trim() == "0");
    (!is_enabled).then(|| Error::Ipv6Disabled { interface: interface.name.clone(), network })
}

/// Returns the conflict if a process other than the running hushwire holds the metrics port.
fn metrics(config: &Config, running: Option<&DaemonState>) -> Option<Warning> {
    let address = config.metrics?;
    // The socket closes at once.
    let error = metrics::listen(address, None).err()?;
    let port = address.port();
    is_taken(&error, port, running)
        .then(|| Warning::new(Kind::TcpPort(port), without_metrics(&error)))
}

/// Returns a conflict for each TCP fallback port that another process holds.
fn tcp(config: &Config, running: Option<&DaemonState>) -> Vec<Warning> {
    let conflict = |port: &u16| {
        let error = tcp::listen(*port, 0).err()?;
        is_taken(&error, *port, running)
            .then(|| Warning::new(Kind::TcpPort(*port), without_tcp(&error)))
    };
    config.interface.tcp_ports.iter().filter_map(conflict).collect()
}

/// Returns true if a bind failed because a process other than the running hushwire holds the TCP port.
fn is_taken(error: &io::Error, port: u16, running: Option<&DaemonState>) -> bool {
    let is_in_use = error.kind() == io::ErrorKind::AddrInUse;
    let Some(running) = running.filter(|_| is_in_use) else { return is_in_use };
    let mut listeners = listeners::all().into_iter();
    let owner = listeners.find(|it| it.is_tcp && it.address.port() == port).map(|it| it.process);
    if owner == Some(None) {
        // Without CAP_SYS_PTRACE, as in a container, the owner is hidden. hushwire reports a port that it did not get.
        return running.warnings.iter().any(|warning| warning.kind == Kind::TcpPort(port));
    }
    // Version 0.2 gives its worker as `pid`.
    let ours = [running.pid, running.worker_pid, running.parent.as_ref().map_or(0, |it| it.pid)];
    owner.flatten().is_none_or(|owner| ours.iter().all(|pid| owner.pid != *pid))
}

fn port(port: u16) -> Option<String> {
    // The sockets close at once.
    let error = Udp::bind(port, 0).err()?;
    (error.kind() == io::ErrorKind::AddrInUse).then(|| error.to_string())
}
