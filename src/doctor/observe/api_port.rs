//! Finds another program on the port of a missing member's API. Alertmanager exits if it cannot
//! bind that port, and Kafka's controller has the same default.

use std::net::{Ipv6Addr, SocketAddr};

use crate::alertmanager::find_member;
use crate::alertmanager::flags::{parse_address, web_address_in};
use crate::alertmanager::observe::discover::Process;
use crate::alertmanager::observe::listeners::{self, Listener};
use crate::alertmanager::observe::observed::DEFAULT_API_PORT;
use crate::alertmanager::systemd::{Service, record};
use crate::config::model::Config;
use crate::doctor::facts::containers::Containers;
use crate::setup::port_holder::PortHolder;

/// Returns which program listens where, if that keeps a member in this network namespace from
/// opening its API.
pub(super) fn holder(config: &Config, containers: &Containers) -> Option<String> {
    let mut listeners = listeners::all();
    listeners.retain(|listener| listener.is_tcp);
    // An Alertmanager with a listener has started, wherever it has its API.
    if listeners.iter().filter_map(|listener| listener.process).any(|owner| owner.may_gossip()) {
        return None;
    }

    let api = api_address(config, containers)?;
    let blocked_address = |listener: &Listener| match api.ip().is_unspecified() {
        true => SocketAddr::new(listener.address.ip(), api.port()),
        false => api,
    };
    // A container with its own network may publish its API on this port.
    let serves_alertmanager = |owner: Process| {
        find_member::is_forwarder(owner)
            && !find_member::processes().iter().all(Process::is_in_this_namespace)
    };
    let holder = listeners.iter().find_map(|listener| {
        let own = blocked_address(listener);
        PortHolder::find(std::slice::from_ref(listener), own, serves_alertmanager)
    });
    Some(holder?.describe())
}

/// Returns the API's address in the member's container or unit; `None` if it is not literal there.
fn api_address(config: &Config, containers: &Containers) -> Option<SocketAddr> {
    let lines: Vec<_> = match containers.member() {
        Some(member) => vec![member.details.command().join(" ")],
        None => {
            let units = record::attached_with(&config.path);
            let services = units.iter().filter_map(|unit| Service::load(unit).ok());
            services.flat_map(|service| service.lines()).map(|line| line.text).collect()
        }
    };
    match lines.iter().rev().find_map(|line| web_address_in(line)) {
        Some(text) => parse_value(text),
        None => Some((Ipv6Addr::UNSPECIFIED, DEFAULT_API_PORT).into()),
    }
}

/// Parses the text that follows the flag's name, such as `=":9093" \`.
fn parse_value(text: &str) -> Option<SocketAddr> {
    let value = text.split(['=', ' ', '"', '\'']).find(|word| !word.is_empty())?;
    match value.strip_prefix(':') {
        Some(port) => Some((Ipv6Addr::UNSPECIFIED, port.parse().ok()?).into()),
        None => parse_address(value),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_literal_address_is_read() {
        for (text, expected) in [
            ("=:9193 ", Some("[::]:9193")),
            (" '127.0.0.1:9093'\"", Some("127.0.0.1:9093")),
            ("=\"[::1]:80\" \\", Some("[::1]:80")),
            ("=:${PORT}", None),
        ] {
            assert_eq!(parse_value(text), expected.map(|it| it.parse().unwrap()), "{text}");
        }
    }
}
