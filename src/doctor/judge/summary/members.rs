//! Answers how many members Alertmanager lists, and whether gossip can make an alert page twice.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use super::LocalMember;
use crate::config::Peer;
use crate::config::model::Config;
use crate::doctor::facts::cluster_view::ClusterView;
use crate::doctor::facts::{Facts, Observations};
use crate::text;

pub(super) fn answer(
    facts: &Facts,
    config: &Config,
    seen: &Observations,
    local: &Result<LocalMember<'_>, &str>,
) -> String {
    let listed =
        local.as_ref().map_err(|reason| *reason).and_then(|local| Ok((local, local.member_list?)));
    let (local, listed) = match listed {
        Ok(both) => both,
        Err(reason) => return format!("unknown; {reason}"),
    };

    // Without a cluster, Alertmanager does not even list itself.
    let count = listed.len().max(1);
    let expected = config.member_count();
    let missing = missing_members_problem(config, seen, local, count);
    let has_stale_entry = count > expected || count == expected && missing.is_some();

    let mut answer = format!("{count} of {expected}");
    if let Some(problem) = missing.or_else(|| gossip_problem(facts, config, seen, local)) {
        answer += &format!("; {problem}, so alerts can page twice");
    }
    if has_stale_entry {
        answer += "; it lists a stale or unknown member, so pages can be late";
    }
    answer
}

/// Returns true if Alertmanager does not list a member of the configuration.
pub(super) fn is_any_missing(
    config: &Config,
    seen: &Observations,
    local: &LocalMember<'_>,
) -> bool {
    missing_members_problem(config, seen, local, local.addresses().count()).is_some()
}

/// Returns a clause that names the missing members. The clause gives only their number if the
/// member list has addresses outside the overlay that cannot be matched to peers.
fn missing_members_problem(
    config: &Config,
    seen: &Observations,
    local: &LocalMember<'_>,
    count: usize,
) -> Option<String> {
    let is_at = |peer: &Peer, address: SocketAddr| {
        let mut strays = seen.alertmanager.strays.iter();
        config.address_of(peer) == Some(address.ip())
            || strays.any(|stray| {
                stray.address == address && stray.machine == peer.name && peer.name.is_some()
            })
    };
    let peers = config
        .peers
        .iter()
        .filter(|peer| peer.has_alertmanager && config.address_of(peer).is_some());
    let (found, unlisted): (Vec<_>, Vec<_>) =
        peers.partition(|peer| local.addresses().any(|address| is_at(peer, address)));

    // Of the list entries that match no peer, one is the local member. Each of the others may
    // belong to any peer in `unlisted`.
    let is_on_overlay = local.addresses().all(|address| config.is_in_overlay(address.ip()));
    let unidentified_count = if is_on_overlay { 0 } else { count.saturating_sub(found.len() + 1) };
    let missing_count = unlisted.len().saturating_sub(unidentified_count);
    let verb = if missing_count == 1 { "is" } else { "are" };
    match (missing_count, unidentified_count) {
        (0, _) => None,
        (_, 0) => {
            Some(format!("{} {verb} missing", text::list(unlisted.iter().map(|peer| peer.label()))))
        }
        _ => Some(format!("{missing_count} {verb} missing")),
    }
}

/// Says why gossip does not reach a member that is still listed.
fn gossip_problem(
    facts: &Facts,
    config: &Config,
    seen: &Observations,
    local: &LocalMember<'_>,
) -> Option<String> {
    let is_listed = |ip| local.addresses().any(|address| address.ip() == ip);
    let Ok(daemon) = &facts.daemon else {
        let needs_tunnel =
            config.peers.iter().filter_map(|peer| config.address_of(peer)).any(is_listed);
        return needs_tunnel.then(|| "hushwire is not running".to_owned());
    };

    let view = ClusterView::new(facts, daemon, &seen.tunnels.peers);
    let mut failing = BTreeSet::new();
    for probe in &seen.tunnels.peers {
        let address = facts.configured(&probe.peer).and_then(|(_, block)| config.address_of(block));
        if address.is_some_and(is_listed) && view.is_gossip_failing(probe) {
            failing.insert(probe.peer.label().to_owned());
        }
    }
    failing.extend(seen.gossip.listing.iter().flat_map(|listing| listing.udp_blocked.clone()));

    let alertmanager = &seen.alertmanager;
    if alertmanager.strict.covers_member() && !local.has_tls {
        let blocked =
            alertmanager.strays.iter().filter(|stray| stray.may_be_live() && !stray.is_proxied());
        failing.extend(blocked.map(|stray| stray.label()));
    }
    (!failing.is_empty()).then(|| format!("gossip with {} fails", text::list(failing)))
}

#[cfg(test)]
mod tests {
    use super::super::super::scene::{Scene, address, after, listed};
    use crate::doctor::facts::alertmanager::{OffOverlayMember, StrayState, StrictRule};

    fn listing(addresses: &[&str], change: impl FnOnce(&mut Scene)) -> String {
        let findings = after(|scene| {
            scene.member().member_list = listed(addresses);
            change(scene);
        });
        findings.summary.members
    }

    const BOTH: [&str; 2] = ["10.99.0.1:9094", "10.99.0.2:9094"];

    #[test]
    fn missing_member_is_named() {
        let alone = "1 of 2; machine2 is missing, so alerts can page twice";
        assert_eq!(listing(&BOTH, |_| ()), "2 of 2");
        assert_eq!(listing(&BOTH[..1], |_| ()), alone);
        assert_eq!(listing(&[], |_| ()), alone);
    }

    #[test]
    fn stale_member_hides_no_other_problem() {
        let stale = "it lists a stale or unknown member, so pages can be late";
        let three = [BOTH[0], BOTH[1], BOTH[1]];
        assert_eq!(listing(&three, |_| ()), format!("3 of 2; {stale}"));
        assert_eq!(
            listing(&[BOTH[0]; 2], |_| ()),
            format!("2 of 2; machine2 is missing, so alerts can page twice; {stale}")
        );
        assert!(listing(&three, Scene::cut_tunnel).contains("gossip with machine2 fails"));
    }

    #[test]
    fn member_outside_the_overlay_counts() {
        assert_eq!(listing(&["127.0.0.1:9095"; 2], |_| ()), "2 of 2");
        let midway = |scene: &mut Scene| {
            scene.seen.alertmanager.strict.rule = StrictRule::Off;
            scene.add_stray("192.0.2.2:9094", StrayState::Live);
        };
        assert_eq!(listing(&[BOTH[0], "192.0.2.2:9094"], midway), "2 of 2");
    }

    #[test]
    fn listed_member_without_gossip_can_still_page_twice() {
        let fails = "2 of 2; gossip with machine2 fails, so alerts can page twice";
        assert_eq!(listing(&BOTH, Scene::cut_tunnel), fails);
        assert_eq!(
            listing(&BOTH, |scene| scene.listing().udp_blocked.push("machine2".into())),
            fails
        );
        assert_eq!(
            listing(&[BOTH[0], "192.0.2.2:9094"], |scene| scene
                .add_stray("192.0.2.2:9094", StrayState::Live)),
            fails
        );

        let stopped = |scene: &mut Scene| {
            scene.stop();
            scene.seen.alertmanager.off_overlay = Some(OffOverlayMember {
                address: Some(address(BOTH[0])),
                has_tls: false,
                member_list: listed(&BOTH),
                blocking_table: None,
            });
        };
        assert_eq!(
            listing(&BOTH, stopped),
            "2 of 2; hushwire is not running, so alerts can page twice"
        );
    }

    #[test]
    fn unreadable_list_is_unknown() {
        assert!(
            listing(&BOTH, |scene| scene.member().member_list = None)
                .starts_with("unknown; Alertmanager's member list")
        );
        assert!(listing(&BOTH, Scene::stop).starts_with("unknown; hushwire is not running"));
    }
}
