//! `hushwire check`: prints every error of the configuration, or a summary for this machine.
//!
//! It changes nothing and sends nothing: names of peers are not resolved.

use std::fmt::Display;
use std::io::Write;
use std::path::Path;

use super::unit::Unit;
use super::{Environment, Failure, remark, running_with};
use crate::alertmanager::strict;
use crate::cli::{ConfigFile, DEFAULT_CONFIG};
use crate::config::strict::Strict;
use crate::config::{self, Config, DEFAULT_NAME, Errors, Interface, Keys, Mtu, Rule};
use crate::doctor::{conflicts, missing_forwarding};
use crate::health::status::Status;
use crate::overlay;
use crate::process::{Kept, Removed, rights_elsewhere};
use crate::text::wrap;

/// The column at which the values begin.
const INDENT: usize = 12;

pub(super) fn run(
    arguments: &ConfigFile,
    environment: &Environment,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    // The file may be a pipe, which can be read only once.
    let loaded = config::read(arguments.path()).and_then(|text| {
        let loaded = parse(&text, arguments.path(), environment)?;
        Ok((loaded, config::parse_with_additions(&text, arguments.path())?.1.strict))
    });
    let kept = Kept::of(arguments.path(), environment.state_directory.as_deref());
    if loaded.is_err() && kept.read().is_some() {
        remark(format_args!(
            "hushwire: with these errors, a start uses the last configuration that worked, {}",
            kept.path().display()
        ));
    }
    let ((config, keys), strict) = loaded?;
    config.warnings.iter().for_each(remark);
    let place = place_of(arguments.path(), &config);
    let running = running_with(place);
    let without_right = without_right(&config, place, running.as_ref());
    let conflicts = conflicts(&config, running.as_ref()).into_iter().chain(without_right);
    for conflict in conflicts.chain(strict::warnings(&strict, &config)) {
        remark(wrap::words("warning: ".to_owned(), 2, &conflict).trim_end());
    }
    let mut text = summary(&config, &keys, &strict);
    let removed = Removed::listed(&kept);
    if !removed.is_empty() {
        let path = Removed::path_beside(&kept);
        text += &row("closed", format_args!("{}, see {}", list(&removed), path.display()));
    }
    Ok(out.write_all(text.as_bytes())?)
}

/// Reads a configuration as the service does.
pub(super) fn load(path: &Path, environment: &Environment) -> Result<(Config, Keys), Errors> {
    parse(&config::read(path)?, path, environment)
}

fn parse(text: &str, path: &Path, environment: &Environment) -> Result<(Config, Keys), Errors> {
    let parse = |place: Option<&Path>| {
        let service = place.and_then(Unit::find).as_ref().map(Unit::user);
        let environment = config::Environment { service, ..environment.config.clone() };
        config::parse(text, path, &environment)
    };
    if !path.starts_with("/dev") {
        return parse(Some(path));
    }
    let (config, _) = parse(None)?;
    parse(Some(place_of(path, &config)))
}

/// Returns the error with which hushwire would refuse a network namespace, because it may not enter another one.
fn without_right(config: &Config, place: &Path, running: Option<&Status>) -> Option<String> {
    let given = match running {
        Some(status) => status.parent.as_ref().map(|parent| parent.capabilities.clone()),
        None => Unit::find(place).and_then(|unit| unit.capabilities()),
    };
    rights_elsewhere(config, &given?).err().map(|error| error.to_string())
}

/// Returns the path at which the service will read a configuration: for one from standard input, the default path.
fn place_of<'a>(path: &'a Path, config: &Config) -> &'a Path {
    let place = Path::new(DEFAULT_CONFIG);
    // A second hushwire has another interface. A new machine has no file yet.
    let interface = config::interface_name(place).unwrap_or_else(|_| DEFAULT_NAME.to_owned());
    let is_for_default = path.starts_with("/dev") && config.interface.name == interface;
    if is_for_default { place } else { path }
}

fn summary(config: &Config, keys: &Keys, strict: &Strict) -> String {
    let interface = &config.interface;
    let mtu = match interface.mtu {
        Mtu::Auto => "auto".to_owned(),
        Mtu::Fixed(bytes) => bytes.to_string(),
    };
    let machine = match &interface.machine {
        Some(name) => name,
        None if interface.block.is_some() => "(no name)",
        None => "(not in the list of peers)",
    };
    let mut text = format!("{}: good\n", config.path.display());
    text += &row("machine", machine);
    text += &row("public key", keys.private.public_key());
    text += &row("interface", format_args!("{}, mtu {mtu}", interface.name));
    text += &row("address", list(&interface.address));
    text += &describe_behind(interface);
    let tcp = interface.tcp_ports.iter().map(|port| format!(", TCP {port}")).collect::<String>();
    text += &row("port", format_args!("{}{tcp}", interface.listen_port));
    text += &row("filter", describe_filter(config, config.filter.as_deref()));
    text += &describe_network(config);
    match strict {
        Strict::Off => {}
        Strict::Users(users) => {
            text += &row("strict", format_args!("for user {}", users.join(", ")))
        }
        Strict::Namespace => text += &row("strict", "for all users"),
    }
    if let Some(netns) = &interface.netns {
        text += &row("namespace", netns);
    }
    for peer in &config.peers {
        let key = peer.public_key.to_string();
        let name = peer.name.as_deref().unwrap_or(&key);
        let endpoint = match &peer.endpoints[..] {
            [] if interface.is_unreachable() => "no endpoint".to_owned(),
            [] => "no endpoint: the peer must connect first".to_owned(),
            endpoints => list(endpoints),
        };
        let kind = if peer.has_alertmanager { "" } else { ", no Alertmanager" };
        text += &row("peer", format_args!("{name}, {}, {endpoint}{kind}", list(&peer.allowed_ips)));
        if let Some(allow) = &peer.allow {
            text += &row("", format_args!("filter {}", describe_filter(config, Some(allow))));
        }
    }
    if config.has_new_endpoints {
        let order = "on all machines, because 0.2 refuses these endpoints: install it everywhere before you \
            roll out this file. A machine with 0.2 goes on with its last configuration";
        text += &row("version", format_args!("0.3.0 {order}"));
    }
    if config.peers.is_empty() {
        text += &row("peer", "(none)");
    }
    text
}

fn row(label: &str, text: impl Display) -> String {
    wrap::words(format!("{label:<INDENT$}"), INDENT, &text.to_string())
}

/// Returns the networks behind this machine, and the setting without which nobody reaches them.
fn describe_behind(interface: &Interface) -> String {
    if interface.behind.is_empty() {
        return String::new();
    }
    let mut text = list(&interface.behind);
    for setting in missing_forwarding(interface) {
        text += &format!("; to forward packets there, run `sysctl {setting}=1`");
    }
    row("behind", text)
}

/// Returns rules of a filter, with a warning if they refuse gossip.
fn describe_filter(config: &Config, rules: Option<&[Rule]>) -> String {
    let Some(rules) = rules else { return "none: everything may pass".to_owned() };
    let refused = config.gossip_refused_by(rules);
    match rules {
        [] => "nothing".to_owned(),
        _ if refused.is_empty() => list(rules),
        _ => format!("{} (gossip also needs {})", list(rules), list(&refused)),
    }
}

/// Returns the networks that are closed beside the tunnel, or the lines to add to a file without.
fn describe_network(config: &Config) -> String {
    let mut text = String::new();
    let others = overlay::addresses_of_others(overlay::is_hushwires);
    let others: Vec<_> = others.iter().map(|(address, _)| *address).collect();
    if let Some(advice) = config.proposal(&others) {
        let (sentence, lines) = advice.split_once('\n').unwrap_or_default();
        let problem = "none: gossip to machines that this file lacks can leave in clear";
        text += &row("network", format_args!("{problem}; {sentence}"));
        lines.lines().for_each(|line| text += &format!("{:INDENT$}{line}\n", ""));
    } else if !config.network.is_empty() {
        text += &row("network", list(&config.network));
    }
    text
}

fn list(items: &[impl Display]) -> String {
    items.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
}
