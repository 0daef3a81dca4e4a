//! Checks that all members reach each other: by their member lists, and by the tunnel between each
//! pair.
//!
//! The member lists alone do not prove connectivity. memberlist also probes through a third member,
//! so two members that cannot reach each other stay listed until the third member restarts.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use crate::alertmanager::memberlist::{Alive, Member};
use crate::alertmanager::observe::observed;
use crate::health::cluster::Machine;
use crate::text;
use crate::tunnel::Trouble;

/// Returns how the member lists differ.
pub(crate) fn list_differences(lists: &[(&Member, &Alive)]) -> Vec<String> {
    // Each member lists itself, so if all lists are equal, no member is missing from any list.
    let all: BTreeSet<_> = lists.iter().flat_map(|(_, alive)| *alive).collect();
    let label = |address: SocketAddr| {
        let known = lists.iter().find(|(member, _)| member.address == address);
        known.map_or_else(|| address.to_string(), |(member, _)| member.name.clone())
    };

    let mut differences = Vec::new();
    for (Member { name, address }, alive) in lists {
        let others = all.iter().filter(|(advertised, _)| advertised != address);
        let unlisted = others.filter(|identity| !alive.contains(identity));
        let unlisted: BTreeSet<_> = unlisted.map(|(advertised, _)| label(*advertised)).collect();
        if !unlisted.is_empty() {
            let names = text::list(unlisted);
            differences.push(format!("{name}'s Alertmanager does not list {names}"));
        }

        let stale: BTreeSet<_> = observed::stale(alive).into_iter().map(label).collect();
        if !stale.is_empty() {
            let names = text::list(stale);
            differences.push(format!(
                "{name}'s Alertmanager still lists the previous instance of {names}"
            ));
        }
    }
    differences
}

/// The pairs of machines whose tunnel is not known to carry gossip.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Pairs {
    pub(super) broken: Vec<String>,
    /// The pairs in which neither machine has sent a report. Another WireGuard sends none.
    pub(super) unknown: Vec<String>,
}

/// Checks the tunnel between each pair of machines, using the reports of both ends.
pub(super) fn pairs(machines: &[&Machine]) -> Pairs {
    let is_detached =
        |machine: &Machine| machine.report.as_ref().is_some_and(|report| !report.attached);

    let mut pairs = Pairs::default();
    for (index, a) in machines.iter().enumerate() {
        for b in &machines[index + 1..] {
            let both = format!("{} and {}", a.label(), b.label());
            let views: Vec<_> = a.view_of(b).into_iter().chain(b.view_of(a)).collect();
            let is_down = views.iter().any(|view| view.down_for.is_some());
            let has = |trouble| views.iter().any(|view| view.trouble == Some(trouble));

            if is_down || a.hears(b) == Some(false) || b.hears(a) == Some(false) {
                pairs.broken.push(format!("the tunnel between {both} is down"));
            } else if let Some(machine) = [a, b].into_iter().find(|machine| is_detached(machine)) {
                let text = format!("the overlay interface is not up on {}", machine.label());
                if !pairs.broken.contains(&text) {
                    pairs.broken.push(text);
                }
            } else if has(Trouble::FirewallIn) || has(Trouble::FirewallOut) {
                pairs.broken.push(format!("a host firewall drops gossip between {both}"));
            } else if has(Trouble::FirewallThere) {
                // Do not blame a firewall here. Only the machine that drops the connections can
                // tell a firewall from another cause.
                pairs.broken.push(format!("gossip connections between {both} get no response"));
            } else if views.is_empty() {
                pairs.unknown.push(both);
            }
        }
    }
    pairs
}

#[cfg(test)]
mod tests {
    use super::super::tests::members;
    use super::*;
    use crate::health::cluster::Cluster;
    use crate::health::cluster::tests::{numbered, say};

    #[test]
    fn restarted_member_must_replace_its_old_name_in_all_lists() {
        let members = members(2);
        let differences = |names: [&[u8]; 2]| {
            let lists = names.map(|names| {
                let second = names.iter().map(|name| (members[1].address, vec![*name]));
                second.chain([(members[0].address, vec![1])]).collect::<Alive>()
            });
            list_differences(&Vec::from_iter(members.iter().zip(&lists)))
        };
        assert_eq!(differences([&[2], &[3]]), ["machine1's Alertmanager does not list machine2"]);
        assert_eq!(
            differences([&[2, 3], &[3]]),
            ["machine1's Alertmanager still lists the previous instance of machine2"]
        );
        assert_eq!(differences([&[3], &[3]]), [""; 0]);
    }

    #[test]
    fn report_of_one_end_decides_a_pair() {
        let judge = |cluster: &Cluster| pairs(&Vec::from_iter(&cluster.machines));
        let mut cluster = numbered(3);
        cluster.machines[2].report = None;
        assert_eq!(judge(&cluster), Pairs::default());
        say(&mut cluster, 2, 3, Trouble::Silent);
        assert_eq!(judge(&cluster).broken, ["the tunnel between machine2 and machine3 is down"]);
        say(&mut cluster, 2, 3, Trouble::FirewallThere);
        let unanswered = ["gossip connections between machine2 and machine3 get no response"];
        assert_eq!(judge(&cluster).broken, unanswered);
        say(&mut cluster, 2, 3, Trouble::FirewallIn);
        let firewall = ["a host firewall drops gossip between machine2 and machine3"];
        assert_eq!(judge(&cluster).broken, firewall);
        cluster.machines[1].report = None;
        let unknown = vec!["machine2 and machine3".to_owned()];
        assert_eq!(judge(&cluster), Pairs { broken: vec![], unknown });
    }
}
