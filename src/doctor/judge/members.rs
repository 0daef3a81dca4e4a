//! Compares Alertmanager's member list with the configuration, and says why a reachable peer's
//! member is missing.
//!
//! Two members do not join if their labels differ, if only one uses TLS, or if they have the same
//! name. We cannot see a remote member's flags, but each of these causes shows in how its gossip
//! port responds.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use super::check::{Check, THIS_MACHINE};
use super::{firewall, launcher};
use crate::alertmanager::flags::parse_address;
use crate::alertmanager::observe::observed::stale;
use crate::config::model::Config;
use crate::doctor::facts::alertmanager::ExpectedMember;
use crate::doctor::facts::gossip::{MissingMember, Response};
use crate::doctor::facts::{Facts, Observations};
use crate::health::cause::{Cause, Context};

pub(super) fn checks(
    facts: &Facts,
    config: &Config,
    seen: &Observations,
    member: &ExpectedMember,
) -> Vec<Check> {
    let (Some(listing), Some(listed)) = (&seen.gossip.listing, &member.member_list) else {
        return Vec::new();
    };

    let mut checks = Vec::new();
    for machine in stale(listed).iter().filter_map(|address| machine_at(config, address.ip())) {
        checks.push(Check::failed_here(Cause::StaleMember, &machine));
    }
    // Report unknown addresses only if all peers are healthy. Otherwise, such an address may belong
    // to an unhealthy peer.
    if listing.has_all_peers {
        let addresses: BTreeSet<_> = listed.iter().map(|(address, _)| *address).collect();
        for unknown in addresses.iter().filter(|address| machine_at(config, address.ip()).is_none())
        {
            checks.push(Check::failed_here(Cause::UnknownMember, &unknown.to_string()));
        }
    }

    checks.extend(listing.missing.iter().map(|missing| explain_missing(facts, member, missing)));
    if let Some(error) = &listing.error {
        checks.push(Check::skipped(format!("members not checked: {error}")));
    } else if listing.missing.is_empty() && !listing.present.is_empty() {
        let present = listing.present.join(", ");
        checks.push(Check::passed(format!("its cluster has every healthy peer: {present}")));
    }

    if !listing.reached_by_udp.is_empty() {
        checks.push(Check::passed(format!(
            "UDP gossip reaches {}",
            listing.reached_by_udp.join(", ")
        )));
    }
    if let Some(status) = facts.status().filter(|_| !listing.udp_blocked.is_empty()) {
        let peer = &listing.udp_blocked.join(", ");
        let failure = Check::failed(Cause::NoUdpGossip, Context { peer, ..Context::default() });
        checks.push(failure.with_host_fix(firewall::udp_fix(facts, status, &seen.firewalls, peer)));
    }
    checks
}

/// Returns the failure for a member that the local Alertmanager does not list.
fn explain_missing(facts: &Facts, member: &ExpectedMember, missing: &MissingMember) -> Check {
    let MissingMember { name: peer, address, here, there, has_no_label } = missing;
    let failure =
        |cause, detail: &str| Check::failed(cause, Context { machine: THIS_MACHINE, peer, detail });

    match (here, there) {
        (Response::Tls, Response::Tls) => failure(
            Cause::MissingMember,
            "both gossip over TLS, so compare their certificates and cluster labels",
        ),
        (Response::Tls, Response::State(_) | Response::Closed) => failure(Cause::OneSidedTls, THIS_MACHINE),
        (Response::State(_) | Response::Closed, Response::Tls) => failure(Cause::OneSidedTls, peer),
        (Response::State(_), Response::Closed) => {
            let detail = match member.label.as_str() {
                "" => "none here, and it refuses gossip without one".to_owned(),
                label if *has_no_label => format!("{label:?} here, and none there"),
                label => format!("{label:?} here, which it refuses"),
            };
            failure(Cause::DifferentLabel, &detail)
        }
        // The peer accepts the label that we tried, and the local member rejects it. So the local
        // member has a different label, which we cannot see.
        (Response::Closed, Response::State(_)) => failure(Cause::DifferentLabel, ""),
        (_, Response::State(name)) => {
            if let Some(holder) = name.as_ref().and_then(|name| describe_member_named(member, name)) {
                failure(Cause::DuplicateName, &holder)
            } else if !lacks_peer_flag(member, *address) {
                failure(Cause::MissingMember, "it accepts our gossip, and has not joined")
            } else if member.is_in_container() {
                let fix = launcher::fix(&facts.deployment, &member.starter);
                failure(Cause::NotAPeer, &address.to_string())
                    .with_fix(format!("restart the container. If that does not help, {fix}"))
            } else {
                failure(Cause::NotAPeer, &address.to_string())
            }
        }
        (_, Response::Nothing) => {
            failure(Cause::MissingMember, "its gossip port does not respond to a state request")
                .with_fix(format!(
                    "read Alertmanager's log on {peer}, and run `hushwire doctor` there: it may be \
                     out of file descriptors, or another program may have the port"
                ))
        }
        _ => failure(Cause::MissingMember, "").with_fix(
            "compare --cluster.label and --cluster.tls-config of both. They log the reason with --log.level=debug",
        ),
    }
}

/// Describes the member of the local cluster that has this name.
fn describe_member_named(member: &ExpectedMember, name: &str) -> Option<String> {
    let (address, _) =
        member.member_list.iter().flatten().find(|(_, listed)| listed == name.as_bytes())?;
    let place =
        if *address == member.expected_address { THIS_MACHINE } else { &address.to_string() };
    Some(format!("{place}: {name:?}"))
}

/// Returns true if no `--cluster.peer` flag can refer to this address. Returns false if any of
/// these flags has a host name, which might resolve to the address.
fn lacks_peer_flag(member: &ExpectedMember, address: SocketAddr) -> bool {
    let is_other = |flag: &String| parse_address(flag).is_some_and(|peer| peer != address);
    member.flags.as_ref().is_some_and(|flags| flags.peers().iter().all(is_other))
}

/// Returns the name of the machine that has an overlay address; `None` if the configuration has no
/// such machine.
fn machine_at(config: &Config, ip: IpAddr) -> Option<String> {
    match config.peers.iter().find(|peer| peer.allowed_ips.iter().any(|net| net.contains(&ip))) {
        Some(peer) => Some(peer.name.clone().unwrap_or_else(|| ip.to_string())),
        None => config.own_addresses().contains(&ip).then(|| THIS_MACHINE.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::super::scene::{Findings, Scene, address, after, flags, listed};
    use super::*;
    use Response::{Closed, Nothing, State, Tls};

    fn lacking(here: Response, there: Response, change: impl FnOnce(&mut Scene)) -> Findings {
        after(|scene| {
            let name = "machine2".into();
            let missing = MissingMember {
                name,
                address: address("10.99.0.2:9094"),
                here,
                there,
                has_no_label: true,
            };
            scene.listing().missing.push(missing);
            change(scene);
        })
    }

    #[test]
    fn responses_of_both_ports_show_why_a_member_is_missing() {
        for (here, there, cause, words) in [
            (Tls, Tls, Cause::MissingMember, "compare their certificates"),
            (Tls, State(None), Cause::OneSidedTls, "of this machine gossips over TLS"),
            (State(None), Tls, Cause::OneSidedTls, "of machine2 gossips over TLS"),
            (State(None), Closed, Cause::DifferentLabel, "none here"),
            (Closed, State(None), Cause::DifferentLabel, "the same --cluster.label"),
            (State(None), State(Some("a".into())), Cause::DuplicateName, "as this machine: \"a\""),
            (State(None), State(None), Cause::MissingMember, "has not joined"),
            (State(None), Nothing, Cause::MissingMember, "out of file descriptors"),
            (Closed, Closed, Cause::MissingMember, "compare --cluster.label"),
        ] {
            lacking(here, there, |_| ()).fails(cause, words).omits("every healthy peer");
        }
    }

    #[test]
    fn own_flags_show_why_a_member_is_missing() {
        lacking(State(None), Closed, |scene| scene.member().label = "a".into())
            .fails(Cause::DifferentLabel, "\"a\" here, and none there");
        lacking(State(None), State(None), |scene| scene.member().flags = Some(flags("")))
            .fails(Cause::NotAPeer, "--cluster.peer=10.99.0.2:9094");
    }

    #[test]
    fn surplus_entry_is_stale_or_unknown() {
        let with = |extra, has_all_peers| {
            after(|scene| {
                scene.member().member_list = listed(&["10.99.0.1:9094", "10.99.0.2:9094", extra]);
                scene.listing().has_all_peers = has_all_peers;
            })
        };
        with("10.99.0.2:9094", true).fails(Cause::StaleMember, "previous instance of machine2");
        with("10.99.0.9:9094", true).fails(Cause::UnknownMember, "10.99.0.9:9094");
        with("10.99.0.9:9094", false).passes("");
    }

    #[test]
    fn gossip_must_pass_over_udp_too() {
        after(|scene| scene.listing().udp_blocked.push("machine2".into()))
            .fails(Cause::NoUdpGossip, "allow hush0 on machine2 and here");
    }

    #[test]
    fn members_that_were_not_probed_do_not_pass() {
        after(|scene| scene.listing().error = Some("gone".into()))
            .skips("gone")
            .omits("every healthy peer");
    }
}
