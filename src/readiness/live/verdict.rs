//! Decides whether a member is in a live cluster outside the overlay. Nothing here does I/O.

use std::net::{IpAddr, SocketAddr};

use crate::alertmanager::flags::{Flags, parse_address};
use crate::alertmanager::local_member::LocalMember;
use crate::config::model::Config;
use crate::readiness::strays;

/// The live cluster of a local Alertmanager, in which a member has not moved to the overlay.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct LiveCluster {
    /// Why the cluster cannot move by an ordinary rolling restart.
    pub(crate) exception: Option<Exception>,
    /// True if the cluster's members reach each other through local proxies.
    pub(crate) is_proxied: bool,
    /// True if the member does not answer yet, so that we infer the cluster from its
    /// `--cluster.peer` flags.
    pub(crate) is_inferred_from_flags: bool,
}

/// A setup in which members do not answer through the tunnel before they have moved.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Exception {
    Tls,
    /// The member listens on loopback, or its proxy holds the gossip port of the host.
    Proxy,
    OtherPort(u16),
    OneAddress(IpAddr),
}

/// The part of a member's cluster that is outside the overlay.
#[derive(Default)]
pub(super) struct Outside {
    /// The other members that are outside the overlay.
    pub(super) others: Vec<String>,
    /// True if this member advertises an address outside the overlay, and all others have moved.
    is_last_to_move: bool,
    pub(super) exception: Option<Exception>,
    /// True if this member lists another at a loopback address, which indicates a local proxy.
    pub(super) is_proxied: bool,
}

impl LiveCluster {
    /// Returns the cluster of a member; `None` if it is alone, `strict` cuts it off, or all members
    /// have moved.
    pub(crate) fn of(local: &LocalMember, config: &Config) -> Option<Self> {
        let flags = local.flags.as_ref().filter(|flags| flags.gossip_port().is_some())?;
        let Some(outside) = Outside::of(local, config) else {
            return Self::inferred(flags, config);
        };

        let Outside { others, is_last_to_move, exception, is_proxied } = outside;
        // An exception does not matter for the last member to move. That member will join the
        // others on the overlay, wherever it listened before.
        let is_live = !others.is_empty() || is_last_to_move && exception.is_none();
        let cluster = Self { exception, is_proxied, is_inferred_from_flags: false };
        (is_live && !local.is_cut_off()).then_some(cluster)
    }

    /// Returns the cluster of a member that does not answer, whose configured peers may be alive.
    pub(super) fn inferred(flags: &Flags, config: &Config) -> Option<Self> {
        flags.gossip_port()?;
        let inferred = Self { is_inferred_from_flags: true, ..Self::default() };
        has_peer_flag_outside(flags, config).then_some(inferred)
    }
}

impl Outside {
    /// Returns `None` if the member's gossip port is closed, or does not answer yet.
    pub(super) fn of(local: &LocalMember, config: &Config) -> Option<Self> {
        let gossip = local.gossip?;
        let exception = exception(gossip, local.has_tls(), config);
        let alone = Self { exception, ..Self::default() };
        // The overlay's addresses have changed since Alertmanager started. It still lists its peers
        // but cannot reach them.
        if local.is_address_gone {
            return Some(alone);
        }
        if local.has_tls() && !local.api.is_readable() {
            let clients = local.tls_clients.iter().filter(|ip| !config.is_in_overlay(**ip));
            return Some(Self { others: clients.map(ToString::to_string).collect(), ..alone });
        }

        let listed = local.listed.as_ref().ok()?;
        let has_moved_member = local.lists_moved_member(config);
        // In a new cluster, the first member on the overlay joins all others through the tunnel, so
        // they list each other although they never had a peer flag.
        let had_no_peer =
            local.flags.as_ref().is_some_and(|flags| !has_peer_flag_outside(flags, config));
        if listed.len() == 1 || local.is_cut_off() && had_no_peer && has_moved_member {
            return Some(alone);
        }

        // Separate the member's own entries, including any under a former name, from the others. An
        // advertised loopback address does not identify the member: behind HAProxy, all members
        // advertise the local proxy.
        let is_own = |address: &SocketAddr| {
            Some(*address) == local.advertised && !address.ip().is_loopback()
                || address.port() == gossip.port() && local.assigned.contains(address)
        };
        let (own, others): (Vec<_>, Vec<_>) =
            strays::listed(config, [listed]).into_iter().partition(is_own);

        let is_proxied = others.iter().any(|address| address.ip().is_loopback());
        let may_use_host_port =
            is_proxied || own.iter().any(|address| address.port() == config.gossip_port());
        let is_port_held = may_use_host_port && local.has_proxy_on_host;
        Some(Self {
            others: others.iter().map(ToString::to_string).collect(),
            is_last_to_move: !own.is_empty() && others.is_empty() && has_moved_member,
            exception: if is_port_held { Some(Exception::Proxy) } else { exception },
            is_proxied,
        })
    }
}

/// Returns why the member's listen address, or its use of TLS, rules out an ordinary rolling
/// restart.
fn exception(gossip: SocketAddr, has_tls: bool, config: &Config) -> Option<Exception> {
    let ip = gossip.ip();
    if has_tls {
        Some(Exception::Tls)
    } else if ip.is_loopback() {
        Some(Exception::Proxy)
    } else if gossip.port() != config.gossip_port() {
        Some(Exception::OtherPort(gossip.port()))
    } else {
        (!ip.is_unspecified() && !config.is_in_overlay(ip)).then_some(Exception::OneAddress(ip))
    }
}

fn has_peer_flag_outside(flags: &Flags, config: &Config) -> bool {
    let is_in_overlay = |address: SocketAddr| config.is_in_overlay(address.ip());
    flags.peers().iter().any(|peer| !parse_address(peer).is_some_and(is_in_overlay))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::alertmanager::local_member::ApiState;
    use crate::readiness::fixtures::{
        Change, config, list, moved, not_moved, old_member, set_flags, stall, with_tls,
    };

    fn live(exception: Option<Exception>) -> Option<LiveCluster> {
        Some(LiveCluster { exception, ..LiveCluster::default() })
    }

    #[test]
    fn each_member_has_its_cluster() {
        let inferred = Some(LiveCluster { is_inferred_from_flags: true, ..LiveCluster::default() });
        let proxied = Some(LiveCluster { is_proxied: true, ..LiveCluster::default() });
        let one_address = Exception::OneAddress(not_moved(1).0.ip());
        let rows: [(Change, _); _] = [
            (|_| {}, live(None)),
            (|it| list(it, &[not_moved(1)]), None),
            // The last member to move, and the end of the move.
            (|it| list(it, &[not_moved(1), moved(2)]), live(None)),
            (|it| list(it, &[moved(1), moved(2)]), None),
            (|it| it.is_covered_by_strict = true, None),
            (|it| it.is_address_gone = true, None),
            (|it| set_flags(it, "--cluster.listen-address="), None),
            (stall, inferred),
            (
                |it| {
                    stall(it);
                    set_flags(it, "");
                },
                None,
            ),
            (|it| it.gossip = Some(not_moved(1).0), live(Some(one_address))),
            (
                |it| {
                    it.gossip = Some(not_moved(1).0);
                    list(it, &[not_moved(1), moved(2)]);
                },
                None,
            ),
            (|it| it.gossip = "[::]:6783".parse().ok(), live(Some(Exception::OtherPort(6783)))),
            (|it| it.gossip = "127.0.0.1:9094".parse().ok(), live(Some(Exception::Proxy))),
            (|it| it.has_proxy_on_host = true, live(Some(Exception::Proxy))),
            (|it| list(it, &[not_moved(1), (([127, 0, 0, 1], 8084).into(), vec![2])]), proxied),
            (with_tls, live(Some(Exception::Tls))),
            (
                |it| {
                    with_tls(it);
                    it.api = ApiState::Protected;
                },
                None,
            ),
            (
                |it| {
                    with_tls(it);
                    (it.api, it.tls_clients) = (ApiState::Protected, vec![not_moved(2).0.ip()]);
                },
                live(Some(Exception::Tls)),
            ),
        ];
        for (index, (change, expected)) in rows.into_iter().enumerate() {
            assert_eq!(LiveCluster::of(&old_member(change), &config()), expected, "row {index}");
        }
    }
}
