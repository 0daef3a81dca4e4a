//! The words for each cause, with the names of the machines: two people on the phone read the same on both machines.

use super::cluster::{Cluster, Machine};
use super::correlate::{Cause, Kind, witness};

/// Returns what was found, as a sentence without its end.
pub fn found(cluster: &Cluster, cause: &Cause) -> String {
    let [one, other] = names(cluster, cause);
    let others = cause.others.iter().filter_map(|index| cluster.machines.get(*index));
    let others = others.map(Machine::label).collect::<Vec<_>>().join(" and ");
    let detail = cause.detail.as_deref();
    match cause.kind {
        Kind::OneDirection => {
            let witness = match cause.at[..] {
                [from, to] => witness(cluster, &[from], to),
                _ => None,
            };
            let but = witness.map(|it| format!(", but {} does", it.label()));
            format!(
                "{other} does not hear {one}{}: a firewall on the way drops UDP from {one} to {other}",
                but.unwrap_or_default()
            )
        }
        Kind::BothDirections => {
            let but = witness(cluster, &cause.at, usize::MAX);
            let but = but.map(|it| format!(", but {} hears both", it.label()));
            format!(
                "{one} and {other} do not hear each other{}: a firewall on the way drops UDP between them",
                but.unwrap_or_default()
            )
        }
        Kind::NoAnswer if cause.at.len() == 2 => format!(
            "{other} does not hear {one}, and no third machine can tell why: {one} is off, or the way is closed"
        ),
        Kind::NoAnswer => {
            format!(
                "no machine hears {one}: it is off, hushwire does not run there, or its network is closed"
            )
        }
        Kind::Alone => format!(
            "{one} hears no other machine: its network is down or closed, or all others are off"
        ),
        Kind::NoRoute => format!("{one} has no route to {others}"),
        Kind::LeadsHere => format!("on {one}, the endpoint of {others} leads to {one} itself"),
        Kind::NoEndpoint => {
            format!("neither machine has an endpoint, so {one} and {other} cannot connect")
        }
        Kind::OtherFile if cause.at.len() == 2 => {
            format!("{one} and {other} run with different configuration files")
        }
        Kind::OtherFile => format!("{one} runs with another configuration file than the others"),
        Kind::NewKey => format!(
            "{one} uses a public key that is not in the file of {others}: {}",
            detail.unwrap_or_default()
        ),
        Kind::PresharedKey if cause.at.len() == 2 => {
            format!("{one} and {other} have different preshared keys")
        }
        Kind::PresharedKey => format!("{one} has another preshared key than the others"),
        Kind::CopiedKey => {
            let place = detail.map(|address| format!(", at {address}"));
            format!("another machine has the private key of {one}{}", place.unwrap_or_default())
        }
        Kind::Clock => {
            format!("the clock of {one} was set back by {}", detail.unwrap_or_default())
        }
        Kind::FirewallIn => format!("{one}'s own firewall drops what comes out of the tunnel"),
        Kind::FirewallOut => format!("{one}'s own firewall drops what goes into the tunnel"),
        Kind::NoInterface => format!("the interface of the overlay is not up on {one}"),
        Kind::NoAlertmanager => format!("no Alertmanager listens on {one}"),
    }
}

/// Returns where and how a cause is corrected, and the paragraph of hushwire(8).
///
/// A host firewall takes another rule on each machine, see [`crate::doctor::host_firewall`].
pub(crate) fn cure(cluster: &Cluster, cause: &Cause) -> (String, &'static str) {
    let [one, other] = names(cluster, cause);
    match cause.kind {
        Kind::OneDirection => (
            format!("let UDP from {one} to {other} pass, on both machines and between them"),
            "One direction",
        ),
        Kind::BothDirections => (
            format!("let UDP between {one} and {other} pass, on both machines and between them"),
            "No answer",
        ),
        Kind::NoAnswer => (
            format!("start {one}, or let UDP pass; if it runs, `hushwire doctor` there tells more"),
            "No answer",
        ),
        Kind::Alone => {
            (format!("connect {one} to its network, and let UDP pass there"), "No answer")
        }
        Kind::NoRoute => (
            format!(
                "connect {one} to its network, or add the route; `ip route` there shows those that it has"
            ),
            "No route",
        ),
        Kind::LeadsHere => (
            format!(
                "if {one} has the private key of another machine, give each its own. Else correct the endpoint, or \
                 its name in /etc/hosts on {one}"
            ),
            "Name of a peer",
        ),
        Kind::NoEndpoint => (
            "give one of the two an endpoint on all machines: a port that its router forwards, or an IPv6 address"
                .into(),
            "Behind NAT",
        ),
        Kind::OtherFile => (
            "copy the right file to all machines, then run `hushwire reload` on them".into(),
            "Different files",
        ),
        Kind::NewKey => (
            format!(
                "run `hushwire reload` on {one}, which applies the key in its private.key. If the new one is right, \
                 write it into the [[peer]] block of {one} on all machines, and reload them"
            ),
            "Old key",
        ),
        Kind::PresharedKey => (
            "give all machines the same preshared key, then run `hushwire reload` on them".into(),
            "Preshared key",
        ),
        Kind::CopiedKey => (
            "on the copy, remove private.key and run `hushwire init`, which makes a new one".into(),
            "Copied key",
        ),
        Kind::Clock => (
            format!("set the clock of {one} right; `hushwire reload` on the others accepts the present time"),
            "Clock",
        ),
        Kind::FirewallIn | Kind::FirewallOut => {
            (format!("let the interface of the overlay pass on {one}"), "Host firewall")
        }
        Kind::NoInterface => {
            (format!("run `hushwire doctor` on {one}, which has the reason"), "Interface")
        }
        Kind::NoAlertmanager => (
            format!("start it on {one}, through `hushwire attach UNIT` or `hushwire exec`"),
            "Gossip port",
        ),
    }
}

/// Returns the names of the machines at which a cause is corrected. The second one may be empty.
fn names<'a>(cluster: &'a Cluster, cause: &Cause) -> [&'a str; 2] {
    let name = |index: Option<&usize>| {
        index.and_then(|index| cluster.machines.get(*index)).map_or("", Machine::label)
    };
    [name(cause.at.first()), name(cause.at.get(1))]
}
